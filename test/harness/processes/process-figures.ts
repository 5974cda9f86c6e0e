import { readdirSync, readFileSync } from 'node:fs';

/** What the kernel counts of a process in /proc/PID/stat, on every Linux that Node runs on. */
const TICKS_PER_SECOND = 100;

/** Whether this system tells what other processes use. Elsewhere these figures are left out. */
const TELLS_OF_PROCESSES = process.platform === 'linux';

/** A process and everything below it, as of now. One that is gone has nobody. */
export function familyOf(pid: number): number[] {
  const threads = namesIn(`/proc/${pid}/task`);
  const children = threads.flatMap((thread) =>
    (textOf(`/proc/${pid}/task/${thread}/children`) ?? '').split(' ').filter((text) => text !== ''),
  );
  return threads.length === 0 ? [] : [pid, ...children.flatMap((child) => familyOf(Number(child)))];
}

/**
 * Time on a processor of all threads of these processes, in us, since they began; NaN where the system does not tell.
 */
export function cpuMicrosOf(pids: readonly number[]): number {
  return TELLS_OF_PROCESSES ? pids.reduce((sum, pid) => sum + cpuMicrosOfOne(pid), 0) : Number.NaN;
}

/** The CPU time of a process and all below it, including children that have ended. It is 0 except on Linux. */
export function familyCpuSecondsOf(pid: number): number {
  return familyOf(pid).reduce((sum, each) => sum + ticksOf(each, { withEnded: true }), 0) / TICKS_PER_SECOND;
}

/** How often the threads of these processes have gone to sleep since they began. */
export function wakeupsOf(pids: readonly number[]): number {
  const threads = pids.flatMap((pid) => namesIn(`/proc/${pid}/task`).map((thread) => `${pid}/task/${thread}`));
  return threads.reduce((sum, thread) => sum + statusOf(thread, 'voluntary_ctxt_switches'), 0);
}

export function residentBytesOf(pids: readonly number[]): number {
  return pids.reduce((sum, pid) => sum + 1024 * statusOf(String(pid), 'VmRSS'), 0);
}

function statusOf(task: string, field: string): number {
  return Number(new RegExp(`^${field}:\\s*(\\d+)`, 'm').exec(textOf(`/proc/${task}/status`) ?? '')?.[1] ?? 0);
}

/** schedstat is exact to the last tick of each thread; utime and stime, where there is none, to 10 ms. */
function cpuMicrosOfOne(pid: number): number {
  let nanos = 0;
  for (const thread of namesIn(`/proc/${pid}/task`)) {
    const text = textOf(`/proc/${pid}/task/${thread}/schedstat`);
    if (text === undefined) return ticksOf(pid) * (1_000_000 / TICKS_PER_SECOND);
    nanos += Number(text.slice(0, text.indexOf(' ')));
  }
  return nanos / 1_000;
}

/** utime, stime, cutime and cstime are fields 12 to 15 after the name, which may itself have spaces and brackets. */
function ticksOf(pid: number, { withEnded = false } = {}): number {
  const text = textOf(`/proc/${pid}/stat`) ?? '';
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return fields.slice(11, withEnded ? 15 : 13).reduce((sum, ticks) => sum + Number(ticks), 0);
}

/** Undefined: it is not there, or no longer; processes end while they are looked at. */
function textOf(file: string): string | undefined {
  try {
    return readFileSync(file, 'latin1');
  } catch {
    return undefined;
  }
}

function namesIn(folder: string): string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}
