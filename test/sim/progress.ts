import { appendFileSync, existsSync, readFileSync, truncateSync } from 'node:fs';
import type { RunSummary } from './summary.ts';

/** A seed that has passed, and the CPU time that the process has used since the entry before it. */
export interface Entry {
  readonly summary: RunSummary;
  readonly cpuMinutes: number;
}

/** Returns the entries of a progress file, and removes a last line that an interruption has cut off. */
export function readProgress(file: string): Entry[] {
  if (!existsSync(file)) return [];
  const text = readFileSync(file, 'utf8');
  const whole = text.slice(0, text.lastIndexOf('\n') + 1);
  truncateSync(file, Buffer.byteLength(whole));
  return whole
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line) as Entry);
}

/** Leaves out a seed that failed, so that the next run plays it again. */
export function addProgress(file: string, entry: Entry): void {
  if (entry.summary.failure === undefined) appendFileSync(file, `${JSON.stringify(entry)}\n`);
}
