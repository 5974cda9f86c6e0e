import { existsSync, readFileSync } from 'node:fs';
import type { Attempt, Ledger } from './ledger.js';
import { type Result, skipReasonsOf, sumOf, type Verdict, verdictOf } from './result.js';
import type { SavedPass } from './saved-passes.js';
import { type Job, jobsOf, type Stage } from './stage.js';
import type { RecordedViolation } from './violations.js';

const SLOWEST_FILES_SHOWN = 10;
const LOG_LINES_SHOWN = 150;

/** A stage with its ledger. */
export interface StageRecord {
  readonly stage: Stage;
  readonly ledger: Ledger;
  /** Whether a run of the stage on any version of the code violated a guarantee, and HEAD has no fix. */
  readonly hasOpenViolation?: boolean;
  /** Another clone's pass on the same files. It is present only if this clone has not run the stage on this code. */
  readonly saved?: SavedPass | undefined;
}

/** A stage has passed only if every one of its jobs has. */
export function verdictOfStage(record: StageRecord): Verdict | 'unfinished' | 'not run' {
  if (record.hasOpenViolation) return 'FAILED';
  if (record.saved !== undefined) return 'passed';
  const verdicts = resultsOf(record).map(verdictOf);
  if (verdicts.length === 0 && record.ledger.seconds === 0) return 'not run';
  if (verdicts.includes('FAILED')) return 'FAILED';
  if (verdicts.length < jobsOf(record.stage).length) return 'unfinished';
  return verdicts.includes('skipped') ? 'skipped' : 'passed';
}

/** Returns the results of the jobs that have ended, or their saved sum. */
export function resultsOf({ stage, ledger, saved }: StageRecord): Result[] {
  return saved !== undefined ? [saved] : jobsOf(stage).flatMap((job) => ledger.resultOf(job) ?? []);
}

/** Returns a stage's result in words, such as "passed on attempt 2" or "passed, 16 skipped". */
export function summaryOf(record: StageRecord): string {
  const { stage, ledger } = record;
  if (record.hasOpenViolation || jobsOf(stage).some((job) => ledger.violationOf(job) !== undefined))
    return 'FAILED: violated a guarantee';
  if (record.saved !== undefined) return `${record.saved.summary} (saved)`;
  const verdict = verdictOfStage(record);
  const { passed, skipped } = sumOf(resultsOf(record));
  const hasPassed = verdict === 'passed' || (verdict === 'skipped' && passed > 0 && skipped > 0);
  if (!hasPassed) return verdict;
  const attempt = 1 + Math.max(...jobsOf(stage).map((job) => ledger.attemptsOf(job).filter(isUnsuccessful).length));
  return `passed${attempt > 1 ? ` on attempt ${attempt}` : ''}${skipped > 0 ? `, ${skipped} skipped` : ''}`;
}

/** Returns the lines below the table: the log of every unsuccessful attempt, and the reasons for skipped tests. */
export function notesOf({ stage, ledger }: StageRecord): string[] {
  const notes = jobsOf(stage).flatMap((job) => {
    const attempts = ledger.attemptsOf(job);
    const violating = ledger.violationOf(job)?.logFile;
    const failures = attempts.flatMap((attempt) => {
      const { logFile, result } = attempt;
      if (logFile === violating) return `${job.name} violated a guarantee with the current code: ${logFile}`;
      if (!isUnsuccessful(attempt)) return [];
      return `${job.name} ${result === undefined ? 'is running or was interrupted' : 'failed'}: ${logFile}`;
    });
    const last = attempts.findLast(({ result }) => result !== undefined);
    if (last === undefined || (ledger.resultOf(job)?.skipped ?? 0) === 0) return failures;
    return [...failures, ...skipReasonsOf(readFileSync(last.logFile, 'utf8')).map((reason) => `skipped: ${reason}`)];
  });
  return notes.length === 0 ? [] : [`${stage.name}:`, ...new Set(notes.map((note) => `  ${note}`))];
}

/** Returns the lines that list violations with their fixes, and say how to clear the open ones. */
export function violationNotesOf(violations: readonly RecordedViolation[]): string[] {
  const lines = violations.map(({ logFile, fix, isOpen }) => {
    if (fix === undefined) return `OPEN violation: ${logFile}`;
    return isOpen
      ? `OPEN violation, because HEAD lacks its fix ${fix}: ${logFile}`
      : `Violation fixed by ${fix}: ${logFile}`;
  });
  const advice = 'Commit the fix, and then name it: npm run release -- --fixed-by COMMIT LOG...';
  return violations.some(({ isOpen }) => isOpen) ? [...lines, advice] : lines;
}

/** An interrupted attempt counts, because a test may have failed before the interruption. */
function isUnsuccessful({ result }: Attempt): boolean {
  return result === undefined || result.failed > 0;
}

/** Returns one row for each stage. */
export function tableOf(records: readonly StageRecord[]): string {
  const rows = records.map((record) => {
    const { passed, failed, skipped } = sumOf(resultsOf(record));
    const minutes = ((record.saved ?? record.ledger).seconds / 60).toFixed(1);
    return [record.stage.name, summaryOf(record), `${passed}`, `${failed}`, `${skipped}`, minutes];
  });
  const columns = ['stage', 'result', 'passed', 'failed', 'skipped', 'minutes'];
  const widths = columns.map((_, at) => Math.max(...[columns, ...rows].map((row) => row[at]?.length ?? 0)));
  return [columns, widths.map((width) => '-'.repeat(width)), ...rows]
    .map((row) => `| ${row.map((cell, at) => cell.padEnd(widths[at] ?? 0)).join(' | ')} |`)
    .join('\n');
}

/** Returns lines for the test files that took longest, from what the reporter has written for each job. */
export function slowestFilesOf(records: readonly StageRecord[]): string[] {
  return records
    .flatMap(({ stage, ledger }) => jobsOf(stage).map((job) => ledger.fileOf(job, 'times')))
    .filter((file) => existsSync(file))
    .flatMap((file) => Object.entries(JSON.parse(readFileSync(file, 'utf8')) as Record<string, number>))
    .sort(([, one], [, other]) => other - one)
    .slice(0, SLOWEST_FILES_SHOWN)
    .map(([file, ms]) => `${(ms / 1_000).toFixed(0).padStart(6)} s  ${file}`);
}

/** Returns the end of a failed job's log, which begins at Mocha's list of failures if it has one. */
export function failureOf(job: Job, logFile: string): string {
  const lines = readFileSync(logFile, 'utf8').trimEnd().split('\n');
  const listAt = lines.findLastIndex((line) => /^ {2}\d+ failing$/.test(line));
  return [`--- ${job.name} failed; its log is ${logFile}`, ...lines.slice(listAt < 0 ? -LOG_LINES_SHOWN : listAt)].join(
    '\n',
  );
}
