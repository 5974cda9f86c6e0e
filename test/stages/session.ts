import { mkdtempSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { closingLineOf } from '../harness/counts.ts';
import { Attempts, isFailure } from './attempts.ts';
import { runJobProcess } from './job-process.ts';
import { failureOf, notesOf, slowestFilesOf, type Status, tableOf } from './report.ts';
import { sumOf } from './result.ts';
import type { Runner } from './runner.ts';
import { openViolations, saveViolation } from './violations.ts';

export const EXIT = { passed: 0, failed: 1, usage: 2, incomplete: 3, interrupted: 130 } as const;

const interruption = new AbortController();
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => interruption.abort());

interface RunnerSettings extends Partial<Pick<Runner, 'repeatsFailures' | 'signal'>> {
  /** The default is a temporary folder. */
  readonly folder?: string;
  readonly savesViolations?: boolean;
}

/** Returns a runner that starts real processes and prints to the terminal. SIGINT and SIGTERM stop it too. */
export function runnerOf({
  folder = mkdtempSync(join(tmpdir(), 'seqsvr-logs-')),
  repeatsFailures = false,
  savesViolations = false,
  signal = interruption.signal,
}: RunnerSettings = {}): Runner {
  const stop = AbortSignal.any([signal, interruption.signal]);
  return {
    attempts: new Attempts(folder),
    coreCount: availableParallelism(),
    signal: stop,
    repeatsFailures,
    print: console.log,
    runJob: (task, options) => runJobProcess(task, { ...options, signal: stop }),
    onAttempt: (attempt) => {
      if (savesViolations) saveViolation(attempt);
      if (isFailure(attempt) && !stop.aborted) console.log(failureOf(attempt));
    },
  };
}

/** Prints the table and what stands below it. The last line is the one for scripts. */
export function report(statuses: readonly Status[], furtherNotes: readonly string[] = []): void {
  const slowest = slowestFilesOf(statuses);
  if (slowest.length > 0) console.log(['', 'The slowest files:', ...slowest].join('\n'));
  console.log(`\n${tableOf(statuses)}\n`);
  const notes = [...statuses.flatMap(notesOf), ...furtherNotes, ...violationNotes()];
  if (notes.length > 0) console.log(`${notes.join('\n')}\n`);
  const sum = sumOf(statuses);
  console.log(closingLineOf({ ...sum, failed: Math.max(sum.failed, openViolations().length) }));
}

export function violationNotes(): string[] {
  return openViolations().map((path) => `OPEN violation: ${path}. Commit this file, and delete it with the fix.`);
}

/** Skipped tests and jobs that have not run make the run incomplete. */
export function exitCodeOf(statuses: readonly Status[]): number {
  if (interruption.signal.aborted) return EXIT.interrupted;
  if (openViolations().length > 0 || statuses.some(({ verdict }) => verdict === 'FAILED')) return EXIT.failed;
  return statuses.length > 0 && statuses.every(({ verdict }) => verdict === 'passed') ? EXIT.passed : EXIT.incomplete;
}

/** Deletes the temporary folder of a run, unless the report has named a log in it. */
export function removeLogs({ attempts }: Runner, statuses: readonly Status[]): void {
  const hasFailure = statuses.some(({ attemptsByJob }) => attemptsByJob.flat().some(isFailure));
  if (!hasFailure) rmSync(attempts.folder, { recursive: true });
}
