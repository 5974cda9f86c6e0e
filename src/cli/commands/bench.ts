import type { Argv } from 'yargs';
import { Stopper, type StopSignal } from '../../base/cancellation.js';
import { type Clock, every, systemClock } from '../../base/clock.js';
import { parseDurationMs } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { SeqClient } from '../../client/client.js';
import { EXIT } from '../../daemon/exit.js';
import { UIDS_PER_REQUEST_MAX } from '../../rpc/limits.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { type BenchClient, LoadFigures, type LoadOptions, NextCalls, NextManyCalls, runLoad } from '../bench/load.js';
import { Monotony } from '../bench/order-checker.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CALLING_OPTIONS, type ConnectionArgs, type ConnectionFlags, parseConnection, parseWhole, YES } from '../connection.js';
import { wireOf } from '../dial.js';
import { knock } from '../inspect.js';
import { print } from '../output.js';
import { confirm, type Voices } from '../terminal.js';
import { addMachineChecks } from './doctor.js';

const RATE_MAX = 10_000_000;
const CALLERS_MAX = 10_000;
/** Each takes 8 bytes here. */
const UIDS_MAX = 10_000_000;
/** Of all callers together. */
const UIDS_UNDER_WAY_MAX = 1_000_000;
const DURATION_MAX_MS = 24 * 3_600_000;

const LOAD_OPTIONS = {
  uids: { type: 'string', describe: 'drawn at random from the first so many of the cluster (default 100000, or all)', requiresArg: true },
  'warm-up': { type: 'string', default: '1s', describe: 'the same load before anything is measured; its order is checked', requiresArg: true },
  duration: { type: 'string', default: '10s', describe: 'for how long, such as 10s or 5m', requiresArg: true },
  strict: { type: 'boolean', default: false, describe: 'ownership is confirmed by a quorum for each call' },
  yes: YES,
} as const;

/** `seqctl bench` */
export function addBench(program: Argv, voices: Voices, choose: Choose): void {
  program.command(
    'bench',
    'take numbers at a rate, and say how long that took: latency counts from when a call was due',
    (command) =>
      asLeaf(command)
        .options(CALLING_OPTIONS)
        .options(LOAD_OPTIONS)
        .option('rate', { type: 'string', default: '0', describe: 'calls a second; 0: as fast as the callers go', requiresArg: true })
        .option('callers', {
          type: 'string',
          default: '256',
          describe: 'each waits for its number before it asks again; for --rate 0',
          requiresArg: true,
        })
        .option('many', { type: 'string', default: '1', describe: 'uids in one call: nextMany instead of next', requiresArg: true })
        .example('$0 bench --yes', '256 callers for ten seconds')
        .example('$0 bench --rate 20000 --duration 1m --yes -o json', 'whether a rate is held, for a program'),
    (args) =>
      choose(async () => {
        const own = {
          rate: within('--rate', args.rate, 0, RATE_MAX),
          callers: within('--callers', args.callers, 1, CALLERS_MAX),
          many: within('--many', args.many, 1, UIDS_PER_REQUEST_MAX),
        };
        if (own.rate === 0 && own.callers * own.many > UIDS_UNDER_WAY_MAX)
          throw new SeqError('INVALID_ARGUMENT', `--callers times --many must be at most ${UIDS_UNDER_WAY_MAX}, got ${own.callers * own.many}`);
        return bench({ ...loadArgs(args), ...own }, voices);
      }),
  );
}

/** `seqctl check perf` */
export function addCheck(program: Argv, voices: Voices, choose: Choose): void {
  program.command('check', 'check a running cluster, or the machine for one', (group) => {
    addMachineChecks(group, voices, choose);
    return group
      .demandCommand(1, needOf('check'))
      .command(
        'perf',
        'whether it holds a load: throughput, latency, order, each with PASS or FAIL',
        (command) =>
          asLeaf(command)
            .options(CALLING_OPTIONS)
            .options({ ...LOAD_OPTIONS, duration: { ...LOAD_OPTIONS.duration, default: '60s' } })
            .option('load', {
              type: 'string',
              default: 's',
              describe: 's, m, l or xl: 1,000, 20,000, 100,000 or 500,000 numbers a second; Sizing in OPERATIONS.md has the machines for each',
              requiresArg: true,
            })
            .example('$0 check perf --yes', 'exit code 0 when all of it passes')
            .example('$0 check perf --load l --duration 5m --yes', 'a higher rate for longer'),
        (args) =>
          choose(async () => {
            const levels = parseLoad(args.load);
            return checkPerf({ ...loadArgs(args), rate: levels.rate, callers: 1, many: 1 }, levels, voices);
          }),
      )
      .example('$0 check perf --yes', 'does it hold 1,000 numbers a second?');
  });
}

interface LoadFlags extends ConnectionFlags {
  readonly uids: string | undefined;
  readonly 'warm-up': string;
  readonly duration: string;
  readonly strict: boolean;
  readonly yes: boolean;
}

function loadArgs(flags: LoadFlags): Omit<BenchArgs, 'rate' | 'callers' | 'many'> {
  const durationMs = parseTime('--duration', flags.duration, 1);
  const warmUpMs = parseTime('--warm-up', flags['warm-up'], 0);
  const uids = flags.uids === undefined ? undefined : within('--uids', flags.uids, 1, UIDS_MAX);
  return { ...parseConnection(flags), uids, warmUpMs, durationMs, strict: flags.strict, isConfirmed: flags.yes };
}

function parseTime(flag: string, text: string, minMs: number): number {
  const ms = parseDurationMs(text);
  if (ms < minMs || ms > DURATION_MAX_MS)
    throw new SeqError('INVALID_ARGUMENT', `${flag} must be ${minMs}ms to ${DURATION_MAX_MS / 3_600_000}h, got ${text}`);
  return ms;
}

function within(flag: string, text: string, min: number, max: number): number {
  const value = parseWhole(flag, text);
  if (value < min || value > max) throw new SeqError('INVALID_ARGUMENT', `${flag} must be in [${min}, ${max}], got ${value}`);
  return value;
}

/** How often a terminal shows how far it is, in ms. */
const PROGRESS_EVERY_MS = 1_000;
/** Uids of all calls that are under way in an open loop, at most, but for a single call that has more. */
const BENCH_UIDS_UNDER_WAY_MAX = 100_000;
/** Calls under way in an open loop, at most: the client takes twice as many for one set. */
export const CALLS_UNDER_WAY_MAX = 10_000;
/** How many uids are asked for when nobody says so, if there are as many. */
const UIDS_DEFAULT = 100_000;

/** What is asked of the cluster, checked. */
export interface BenchArgs extends ConnectionArgs {
  /** Calls a second; 0: as fast as the callers go. */
  readonly rate: number;
  readonly callers: number;
  /** Drawn from the first so many. Undefined: UIDS_DEFAULT, or all when there are fewer. */
  readonly uids: number | undefined;
  /** At the same rate before anything is measured: then the program is compiled and connected. The order is checked from the beginning. */
  readonly warmUpMs: number;
  readonly durationMs: number;
  /** Uids in one call; 1: next(), more: nextMany(). */
  readonly many: number;
  readonly strict: boolean;
  readonly isConfirmed: boolean;
}

export type BenchReport = ReturnType<typeof reportOf>;

/** `seqctl bench`: takes numbers as fast as it is told to, and says how that went. Exit code 1 when a number was not above one before. */
export async function bench(args: BenchArgs, voices: Voices): Promise<number> {
  const report = await load(args, voices, 'bench');
  print(voices.output, args.output, { kind: 'Bench', body: report, table: benchText(report) });
  if (report.violationCount > 0) return EXIT.failed;
  return report.isInterrupted ? EXIT.interrupted : EXIT.ok;
}

/** `seqctl check perf`: the same at one of a few rates, with a verdict. Exit code 1 when it fails. */
export async function checkPerf(args: BenchArgs, levels: Levels, voices: Voices): Promise<number> {
  const report = await load(args, voices, 'check perf');
  const verdict = judge(report, levels);
  print(voices.output, args.output, { kind: 'PerformanceCheck', body: { ...verdict, bench: report }, table: perfText(verdict) });
  if (report.isInterrupted) return EXIT.interrupted;
  return verdict.isPassed ? EXIT.ok : EXIT.failed;
}

async function load(args: BenchArgs, voices: Voices, word: string): Promise<BenchReport> {
  const { uids, warmUpMs, durationMs } = args;
  const consequence = `takes numbers of up to ${count(uids ?? UIDS_DEFAULT)} uids for good, for ${(warmUpMs + durationMs) / 1_000} s`;
  await confirm({ consequence, word, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
  quietGrpc();
  await knock(args, systemClock);
  await using client = await SeqClient.connect({ endpoints: args.endpoints, timeoutMs: args.timeoutMs, wire: wireOf(args), strict: args.strict });
  const { first, last } = client.status().uids ?? { first: 0n, last: 0n };
  const uidCount = uids ?? Math.min(UIDS_DEFAULT, Number(last - first + 1n));
  if (BigInt(uidCount) > last - first + 1n)
    throw new SeqError('INVALID_ARGUMENT', `--uids must be at most ${last - first + 1n}, the uids of this cluster, got ${uidCount}`);
  const stop = new Stopper();
  // The first Ctrl-C ends the load and lets the report be printed; a second one ends the program.
  const onInterrupt = (): void => stop.abort(undefined);
  process.once('SIGINT', onInterrupt);
  try {
    return await runBench({ client, uids: { first, count: uidCount }, args, voices, stop, clock: systemClock });
  } finally {
    process.removeListener('SIGINT', onInterrupt);
  }
}

/** The load itself, on any client. */
export async function runBench({ client, uids, args, voices, stop, clock }: BenchOptions): Promise<BenchReport> {
  const monotony = new Monotony({ firstUid: uids.first, uidCount: uids.count });
  const { rate, callers, many, warmUpMs, durationMs } = args;
  const placeCount = rate === 0 ? callers : Math.min(CALLS_UNDER_WAY_MAX, Math.ceil(BENCH_UIDS_UNDER_WAY_MAX / many));
  const callsOptions = { client, firstUid: uids.first, uidCount: uids.count, monotony, random: systemRandom, placeCount };
  const calls: LoadOptions['calls'] = many === 1 ? new NextCalls(callsOptions) : new NextManyCalls(callsOptions, many);
  const load = { clock, calls, ratePerSecond: rate, placeCount, stop };
  if (warmUpMs > 0) await runLoad({ ...load, durationMs: warmUpMs }, new LoadFigures());
  const figures = new LoadFigures();
  const tell = (): void => voices.output.talk(progressLine(figures, many));
  const endProgress = voices.terminal.isWatched ? every(clock, PROGRESS_EVERY_MS, tell) : () => undefined;
  try {
    await runLoad({ ...load, durationMs }, figures);
  } finally {
    endProgress();
  }
  return reportOf(args, { figures, monotony, uidCount: uids.count, isInterrupted: stop.aborted });
}

export interface BenchOptions {
  readonly client: BenchClient;
  readonly uids: { readonly first: bigint; readonly count: number };
  readonly args: BenchArgs;
  readonly voices: Voices;
  readonly stop: StopSignal;
  readonly clock: Clock;
}

interface Found {
  readonly figures: LoadFigures;
  readonly monotony: Monotony;
  readonly uidCount: number;
  readonly isInterrupted: boolean;
}

function reportOf({ rate, callers, many, strict, warmUpMs, durationMs }: BenchArgs, { figures, monotony, uidCount, isInterrupted }: Found) {
  const { latency, failures, failedCount, lateCount, unmadeCount, tookMs, callsPerSecond } = figures;
  return {
    offeredPerSecond: rate === 0 ? undefined : rate * many,
    reachedPerSecond: Math.round(callsPerSecond * many),
    callers: rate === 0 ? callers : undefined,
    uids: uidCount,
    many,
    strict,
    warmUpMs,
    durationMs,
    tookMs: Math.round(tookMs),
    callCount: latency.count + failedCount,
    failedCount,
    failures: Object.fromEntries(failures),
    lateCount,
    unmadeCount,
    latencyMs: {
      p50: rounded(latency.percentileMs(0.5)),
      p90: rounded(latency.percentileMs(0.9)),
      p99: rounded(latency.percentileMs(0.99)),
      p999: rounded(latency.percentileMs(0.999)),
      max: rounded(latency.maxMs),
    },
    violationCount: monotony.violationCount,
    violations: monotony.named,
    isInterrupted,
  };
}

/** What a person reads. */
export function benchText(report: BenchReport): string {
  const { offeredPerSecond, reachedPerSecond, callCount, failedCount, failures, lateCount, unmadeCount, latencyMs, violationCount, violations } =
    report;
  const offered = offeredPerSecond === undefined ? '' : ` of ${count(offeredPerSecond)} offered`;
  const lines = [
    `numbers/s   ${count(reachedPerSecond)}${offered}`,
    `latency     p50 ${latencyMs.p50} ms, p90 ${latencyMs.p90} ms, p99 ${latencyMs.p99} ms, p99.9 ${latencyMs.p999} ms, max ${latencyMs.max} ms`,
    `calls       ${count(callCount)} in ${(report.tookMs / 1_000).toFixed(1)} s, ${count(failedCount)} failed${codesOf(failures)}`,
  ];
  if (lateCount > 0) lines.push(`late        ${count(lateCount)} calls had to wait for others to end before they could be made`);
  if (unmadeCount > 0) lines.push(`not made    ${count(unmadeCount)} calls that were due: too far behind when the time was over`);
  if (report.isInterrupted) lines.push('interrupted before its time');
  if (violationCount === 0) lines.push('order       every number was above all whose calls had returned before');
  else lines.push(`VIOLATED    ${count(violationCount)} numbers came twice, or were not above one whose call had returned before`);
  for (const { uid, seq, after } of violations) lines.push(`            uid ${uid}: ${seq} after ${after}`);
  return `${lines.join('\n')}\n`;
}

function progressLine({ tookMs, latency, failedCount, callsPerSecond }: LoadFigures, many: number): string {
  const failed = failedCount === 0 ? '' : `, ${count(failedCount)} failed`;
  return `${(tookMs / 1_000).toFixed(0)} s: ${count(Math.round(callsPerSecond * many))} numbers/s, p99 ${rounded(latency.percentileMs(0.99))} ms${failed}`;
}

function codesOf(failures: Readonly<Record<string, number>>): string {
  const codes = Object.entries(failures).map(([code, failed]) => `${code} ${count(failed)}`);
  return codes.length === 0 ? '' : ` (${codes.join(', ')})`;
}

function count(value: number): string {
  return value.toLocaleString('en-US');
}

function rounded(ms: number): number {
  return Math.round(ms * 1_000) / 1_000;
}

/** What a cluster should hold at one of the loads, for `seqctl check perf`. */
export interface Levels {
  readonly load: string;
  /** Numbers a second. */
  readonly rate: number;
}

/** Reached of what is offered, at least. */
const REACHED_MIN = 0.95;
/** Latencies at most, in ms: the article's p99.9 and what it implies. */
const P50_MAX_MS = 1;
const P999_MAX_MS = 3;
const LONGEST_MAX_MS = 50;

export const LOADS: Readonly<Record<string, number>> = { s: 1_000, m: 20_000, l: 100_000, xl: 500_000 };

/** Throws INVALID_ARGUMENT with the value and the rule. */
export function parseLoad(load: string): Levels {
  const rate = Object.hasOwn(LOADS, load) ? LOADS[load] : undefined;
  if (rate === undefined) throw new SeqError('INVALID_ARGUMENT', `--load must be one of ${Object.keys(LOADS).join(', ')}, got '${load}'`);
  return { load, rate };
}

interface Measured {
  readonly reachedPerSecond: number;
  readonly callCount: number;
  readonly failedCount: number;
  readonly violationCount: number;
  readonly latencyMs: { readonly p50: number; readonly p999: number; readonly max: number };
}

export interface Check {
  readonly name: string;
  readonly isPassed: boolean;
  readonly figure: string;
  readonly rule: string;
}

export interface PerfVerdict {
  readonly load: string;
  readonly isPassed: boolean;
  readonly checks: readonly Check[];
}

/** Pure. */
export function judge({ reachedPerSecond, callCount, failedCount, violationCount, latencyMs }: Measured, { load, rate }: Levels): PerfVerdict {
  const atMost = (name: string, ms: number, maxMs: number): Check => ({
    name,
    isPassed: callCount > failedCount && ms <= maxMs,
    figure: `${ms} ms`,
    rule: `at most ${maxMs} ms`,
  });
  const checks: Check[] = [
    {
      name: 'throughput',
      isPassed: reachedPerSecond >= rate * REACHED_MIN,
      figure: `${reachedPerSecond.toLocaleString('en-US')}/s`,
      rule: `at least ${REACHED_MIN * 100} % of ${rate.toLocaleString('en-US')}/s`,
    },
    atMost('p50', latencyMs.p50, P50_MAX_MS),
    atMost('p99.9', latencyMs.p999, P999_MAX_MS),
    atMost('slowest', latencyMs.max, LONGEST_MAX_MS),
    { name: 'failed', isPassed: failedCount === 0, figure: String(failedCount), rule: '0' },
    { name: 'order', isPassed: violationCount === 0, figure: `${violationCount} violations`, rule: '0' },
  ];
  return { load, isPassed: checks.every(({ isPassed }) => isPassed), checks };
}

export function perfText({ load, isPassed, checks }: PerfVerdict): string {
  const lines = checks.map((check) => `${check.isPassed ? 'PASS' : 'FAIL'}   ${check.name.padEnd(10)}   ${check.figure.padEnd(14)}   ${check.rule}`);
  return `${[...lines, `${isPassed ? 'PASS' : 'FAIL'}   load ${load}`].join('\n')}\n`;
}
