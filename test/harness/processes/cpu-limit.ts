import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { pause } from '../until.ts';

/** The default period of a container's CPU quota. */
const PERIOD_MS = 100;
const POLL_EVERY_MS = 2;

export function whyNoCpuLimit(): string | undefined {
  return existsSync('/proc/self/schedstat') ? undefined : 'a CPU limit needs the scheduler statistics of Linux';
}

/**
 * Limits a process to `share` of one core for `durationMs`, as a container's quota does, but with signals, so that it
 * needs no root. A share of 0 pauses the process. Resolves with the number of periods in which it was stopped.
 */
export async function limitCpu(
  pid: number,
  { share, durationMs }: { readonly share: number; readonly durationMs: number },
): Promise<number> {
  let allowedMs = cpuMsOf(pid);
  let throttledCount = 0;
  try {
    for (const untilMs = performance.now() + durationMs; performance.now() < untilMs;) {
      const endMs = performance.now() + PERIOD_MS;
      // Unused CPU time does not carry over to the next period, but an overrun is deducted from it.
      allowedMs = Math.min(allowedMs, cpuMsOf(pid)) + share * PERIOD_MS;
      if (cpuMsOf(pid) < allowedMs) process.kill(pid, 'SIGCONT');
      while (performance.now() < endMs && cpuMsOf(pid) < allowedMs) await pause(POLL_EVERY_MS);
      if (performance.now() >= endMs) continue;
      process.kill(pid, 'SIGSTOP');
      throttledCount += 1;
      await pause(endMs - performance.now());
    }
  } finally {
    process.kill(pid, 'SIGCONT');
  }
  return throttledCount;
}

/** Reads schedstat, because /proc/PID/stat counts in steps of 10 ms, which is most of a period's quota. */
function cpuMsOf(pid: number): number {
  const nanosOf = (task: string): number => parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8'), 10);
  return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => sum + nanosOf(task), 0) / 1e6;
}
