import { readdirSync, readFileSync } from 'node:fs';

/** /proc/PID/stat counts CPU time in ticks of this rate, on every Linux that Node supports. */
const TICKS_PER_SECOND = 100;

/** Whether this system reports the resource usage of other processes. Other systems omit these measurements. */
const TELLS_OF_PROCESSES = process.platform === 'linux';

/** Returns the pids of a process and all its current descendants, or an empty list if the process has exited. */
export function familyOf(pid: number): number[] {
  const threads = namesIn(`/proc/${pid}/task`);
  const children = threads.flatMap((thread) =>
    (textOf(`/proc/${pid}/task/${thread}/children`) ?? '').split(' ').filter((text) => text !== ''),
  );
  return threads.length === 0 ? [] : [pid, ...children.flatMap((child) => familyOf(Number(child)))];
}

/** Returns the total CPU time of all threads of these processes in µs, or NaN if the system does not report it. */
export function cpuMicrosOf(pids: readonly number[]): number {
  return TELLS_OF_PROCESSES ? pids.reduce((sum, pid) => sum + cpuMicrosOfOne(pid), 0) : Number.NaN;
}

/** Returns the CPU time of a process and its descendants, including exited children. It is 0 except on Linux. */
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

/**
 * Prefers schedstat, which is accurate to each thread's last tick. It falls back to utime and stime, in 10 ms steps.
 */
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

/** Returns undefined if the file cannot be read, because a process may exit while it is being measured. */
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
