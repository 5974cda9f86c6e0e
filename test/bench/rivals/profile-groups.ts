import { execFile } from 'node:child_process';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Cell } from './cells.js';
import { aligned, showFixed } from './show.js';

/** `runtime` is V8, libuv and Node where no other group called them: mostly promises and the event loop. */
const GROUPS = ['kernel', 'http2', 'gRPC', 'ours', 'garbage', 'runtime', 'generator'] as const;
type Group = (typeof GROUPS)[number];

const SAMPLES_PER_SECOND = 1_999;
const OUTPUT_BYTES_MAX = 1 << 28;
const SYMBOLS_SHOWN = 12;
const SYMBOL_LENGTH_MAX = 120;
const GARBAGE = /Scaveng|CollectGarbage|MarkCompact|(Concurrent|Incremental)Marking|Sweep|Evacuat/;
const OWNERS: readonly (readonly [Group, RegExp])[] = [
  ['gRPC', /@grpc\//],
  ['ours', /\/dist\/src\/|@bufbuild\//],
  ['generator', /\/dist\/test\//],
  ['http2', /http2|stream_base_commons|StreamBase|LibuvStreamWrap/i],
];

interface Sample {
  readonly pid: number;
  readonly group: Group;
  readonly symbol: string;
}

interface ProfileOptions {
  readonly processes: Readonly<Record<string, number>>;
  readonly folder: string;
  readonly seconds: number;
}

/**
 * Samples all threads of the given processes with perf while a load runs, and returns the tables as text. V8's own
 * profiler cannot do this: it sees neither the kernel, nor nghttp2, nor the collector's threads.
 */
export async function profileGroups(cell: Cell, { processes, folder, seconds }: ProfileOptions): Promise<string> {
  const perf = (...args: string[]) => promisify(execFile)('perf', args, { maxBuffer: OUTPUT_BYTES_MAX });
  const file = join(folder, 'perf.data');
  const sampling = ['-e', 'cpu-clock', '-F', String(SAMPLES_PER_SECOND), '-g', '-p', Object.values(processes).join(',')];
  const load = cell.run(seconds);
  const recording = perf('record', '--no-buildid', '--no-bpf-event', ...sampling, '-o', file, '--', 'sleep', String(seconds));
  await Promise.allSettled([load, recording]);
  const [{ opsPerSecond }] = await Promise.all([load, recording]);
  const namers = new Map(Object.values(processes).map((pid) => [pid, namerOf(readFileSync(`/tmp/perf-${pid}.map`, 'utf8'))]));
  const samples = parseSamples((await perf('script', '-i', file, '--no-inline', '-F', 'pid,ip,sym')).stdout, (pid, address) =>
    namers.get(pid)?.(address),
  );
  const rows = [[`profile: ${cell.work}, ${cell.name}`, 'us/op', ...GROUPS]];
  const symbols: string[][] = [];
  for (const [name, pid] of Object.entries(processes)) {
    const own = samples.filter((sample) => sample.pid === pid);
    const share = (count: number): string => `${showFixed((count / own.length) * 100, 1)} %`.padStart(7);
    const cpuUs = ((own.length / SAMPLES_PER_SECOND) * 1e6) / (opsPerSecond * seconds);
    rows.push([name, showFixed(cpuUs, 3), ...GROUPS.map((group) => share(own.filter((sample) => sample.group === group).length))]);
    symbols.push(...topSymbols(own).map(([symbol, count]) => [`  ${name}`, share(count), symbol]));
  }
  const notes = samples.some(({ group }) => group === 'kernel') ? [] : ['perf may not sample the kernel here, so its time is missing'];
  return [...aligned(rows, 1), ...notes, ...aligned(symbols, 3)].join('\n');
}

/** Parses `perf script`: a paragraph for each sample, with the pid and then the stack from its innermost frame. */
export function parseSamples(text: string, nameAt: (pid: number, address: number) => string | undefined): Sample[] {
  return text.split('\n\n').flatMap((paragraph) => {
    const [pid, ...frames] = paragraph.trim().split(/\s*\n\s*/);
    const stack = frames.map((frame) => {
      const name = / \w+:[~^*+ ]/.test(frame) ? nameAt(Number(pid), Number.parseInt(frame, 16)) : undefined;
      return name === undefined ? frame : `0 ${name}`;
    });
    const symbol = stack[0]?.replace(/^\S+ /, '').replace(/\S*\/(node_modules|dist)\//, '');
    return symbol === undefined ? [] : [{ pid: Number(pid), group: groupOf(stack), symbol }];
  });
}

/** Looks up compiled code in V8's map. V8 reuses addresses, so the latest entry counts; perf would take any. */
export function namerOf(map: string): (address: number) => string | undefined {
  const entries = [...map.matchAll(/^(\w+) (\w+) (.*)$/gm)].map(([, start = '', size = '', name]) => ({
    start: Number.parseInt(start, 16),
    size: Number.parseInt(size, 16),
    name,
  }));
  const names = new Map<number, string | undefined>();
  return (address) => {
    if (!names.has(address)) names.set(address, entries.findLast(({ start, size }) => address >= start && address < start + size)?.name);
    return names.get(address);
  };
}

/** Removes the two files that V8 writes for perf. Their places cannot be chosen in NODE_OPTIONS. */
export function removeSymbolFiles(pid: number): void {
  const logs = readdirSync('.').filter((name) => name.startsWith('isolate-') && name.endsWith(`-${pid}-v8.log`));
  for (const file of [`/tmp/perf-${pid}.map`, ...logs]) rmSync(file, { force: true });
}

/** Charges a builtin or a library function to its nearest caller that belongs to a group. */
function groupOf(stack: readonly string[]): Group {
  if (/^ffff[\da-f]{12} /.test(stack[0] ?? '')) return 'kernel';
  if (stack.some((frame) => frame.includes('v8::internal::') && GARBAGE.test(frame))) return 'garbage';
  for (const frame of stack) {
    // The code that drains the task queues did not cause the tasks in them.
    if (/RunMicrotasks|processTicksAndRejections/.test(frame)) break;
    const owner = OWNERS.find(([, pattern]) => pattern.test(frame));
    if (owner !== undefined) return owner[0];
  }
  return 'runtime';
}

function topSymbols(samples: readonly Sample[]): [string, number][] {
  const counts = new Map<string, number>();
  for (const { group, symbol } of samples) {
    const name = `${group}: ${symbol.slice(0, SYMBOL_LENGTH_MAX)}`;
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  return [...counts].sort((one, other) => other[1] - one[1]).slice(0, SYMBOLS_SHOWN);
}
