import { existsSync, readFileSync } from 'node:fs';
import type { Counts } from '../harness/counts.ts';
import { type Attempt, type Attempts, isFailure } from './attempts.ts';
import { outcomeOf, sumOf, type Verdict, verdictOf } from './result.ts';
import { WAITING_LOAD_MAX } from './runner.ts';
import { type Job, jobsOf, type Stage } from './stage.ts';

const SLOWEST_FILES_SHOWN = 10;
const FINDINGS_SHOWN = 10;
const LOG_LINES_SHOWN = 150;
/** The table's minutes are those of a machine with so many cores. */
const ESTIMATE_CORE_COUNT = 2;

/** What the attempts say about a stage. */
export interface Status extends Counts {
  readonly name: string;
  readonly verdict: Verdict | 'unfinished' | 'not run';
  /** The result in words, such as "passed on attempt 2" or "passed, 16 skipped". */
  readonly summary: string;
  readonly attemptsByJob: readonly (readonly Attempt[])[];
  /** What every job has left to the others, such as a situation that no seed reached. */
  readonly uncovered: readonly string[];
}

/** A stage has passed only if the last attempt of each job has. With `isSample`, it need not cover every situation. */
export function statusOf(stage: Stage, attempts: Attempts, { isSample = false } = {}): Status {
  const attemptsByJob = jobsOf(stage).map((job) => attempts.of(job));
  const last = attemptsByJob.flatMap((some) => some.at(-1) ?? []);
  const lists = last.map(({ findings }) => findings['not covered'] ?? []);
  const isWhole = last.length === attemptsByJob.length;
  const uncovered =
    isWhole && !isSample ? (lists[0] ?? []).filter((name) => lists.every((list) => list.includes(name))) : [];
  const results = (isSample ? attemptsByJob.flat() : last).map(({ result }) => result);
  const isViolated = last.some(({ findings }) => findings.violation !== undefined);
  const { passed, skipped, ...sum } = sumOf(results);
  const failed = Math.max(sum.failed + uncovered.length, isViolated ? 1 : 0);
  const figures = { name: stage.name, passed, failed, skipped, attemptsByJob, uncovered };
  const status = (verdict: Status['verdict'], summary: string = verdict): Status => ({ ...figures, verdict, summary });

  if (isViolated) return status('FAILED', 'FAILED: violated a guarantee');
  if (failed > 0) return status('FAILED');
  if (!isWhole) return status(last.length === 0 ? 'not run' : 'unfinished');
  const number = 1 + Math.max(0, ...attemptsByJob.map((some) => some.filter(isFailure).length));
  const summary = number > 1 ? `passed on attempt ${number}` : 'passed';
  if (!results.map(verdictOf).includes('skipped')) return status('passed', summary);
  return passed > 0 && skipped > 0 ? status('skipped', `${summary}, ${skipped} skipped`) : status('skipped');
}

/** Returns a row for each stage, one for each attempt of a job that has failed, and one with the sums. */
export function tableOf(statuses: readonly Status[]): string {
  const row = (labels: readonly string[], counts: Counts, attempts: readonly Attempt[]): string[] => {
    const cpuSeconds = attempts.reduce((sum, { result }) => sum + result.cpuSeconds, 0);
    const minutes = [elapsedSecondsOf(attempts), cpuSeconds].map((seconds) => (seconds / 60).toFixed(1));
    return [...labels, ...[counts.passed, counts.failed, counts.skipped].map(String), ...minutes];
  };
  const attemptRow = (attempt: Attempt, at: number): string[] =>
    row(
      [`  ${attempt.job}, attempt ${at + 1}`, isFailure(attempt) ? 'FAILED' : outcomeOf(attempt.result)],
      attempt.result,
      [attempt],
    );
  const rows = statuses.flatMap((status) => [
    row([status.name, status.summary], status, status.attemptsByJob.flat()),
    ...status.attemptsByJob.filter((some) => some.some(isFailure)).flatMap((some) => some.map(attemptRow)),
  ]);
  const all = statuses.flatMap(({ attemptsByJob }) => attemptsByJob.flat());
  const columns = ['stage', 'result', 'passed', 'failed', 'skipped', 'minutes', 'CPU minutes'];
  return showTable(columns, [...rows, row(['all', ''], sumOf(statuses), all)]);
}

/** Returns the time during which at least one of the attempts ran. */
function elapsedSecondsOf(attempts: readonly Attempt[]): number {
  let [elapsedMs, reachedMs] = [0, 0];
  for (const { startedAtMs, result } of attempts.toSorted((one, other) => one.startedAtMs - other.startedAtMs)) {
    const endMs = Math.max(reachedMs, startedAtMs + 1_000 * result.seconds);
    elapsedMs += endMs - Math.max(reachedMs, startedAtMs);
    reachedMs = endMs;
  }
  return elapsedMs / 1_000;
}

/** Returns the lines below the table: the failed attempts with their tests, and the reasons for skipped tests. */
export function notesOf({ name, attemptsByJob, uncovered }: Status): string[] {
  const failures = attemptsByJob.flat().filter(isFailure);
  const reasons = new Set(attemptsByJob.flatMap((some) => some.at(-1)?.findings.skipped ?? []));
  const notes = [
    ...failures.flatMap((attempt) => [
      `${attempt.job} failed: ${attempt.logFile}`,
      ...(['failed test', 'violation'] as const).flatMap((kind) =>
        (attempt.findings[kind] ?? []).slice(0, FINDINGS_SHOWN).map((text) => `  ${kind}: ${text}`),
      ),
      `  repeat it with: ${repeatCommandOf(attempt)}`,
    ]),
    ...[...reasons].map((reason) => `skipped: ${reason}`),
    ...uncovered.map((what) => `no job covered: ${what}`),
  ];
  return notes.length === 0 ? [] : [`${name}:`, ...notes.map((note) => `  ${note}`)];
}

export function repeatCommandOf({ job, seed }: Attempt): string {
  return `npm run soak -- --seed ${seed} '${job}'`;
}

/** Returns each stage and job with its estimated minutes. A job that shares the machine counts with its share. */
export function listOf(stages: readonly Stage[]): string {
  const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
  const minutesOf = ({ minutes = 0 }: Job): number => minutes;
  const estimateOf = ({ serial = [], parallel = [], waiting = [] }: Stage): number =>
    sum(serial.map(minutesOf)) +
    Math.max(sum(parallel.map(minutesOf)) / ESTIMATE_CORE_COUNT, ...parallel.map(minutesOf)) +
    sum(waiting.map((job) => minutesOf(job) * job.cores)) / (ESTIMATE_CORE_COUNT * WAITING_LOAD_MAX);
  const rows = stages.flatMap((stage) => [
    [stage.name, estimateOf(stage).toFixed(0), ''],
    ...jobsOf(stage).map((job) => [`  ${job.name}`, '', minutesOf(job).toFixed(1)]),
  ]);
  const total = ['all', sum(stages.map(estimateOf)).toFixed(0), ''];
  const table = showTable(['stage or job', 'estimated minutes', 'of the job alone'], [...rows, total]);
  return `${table}\n\nSome jobs run side by side, so a stage can add fewer minutes than its jobs take alone.`;
}

function showTable(columns: readonly string[], rows: readonly (readonly string[])[]): string {
  const widths = columns.map((_, at) => Math.max(...[columns, ...rows].map((row) => row[at]?.length ?? 0)));
  return [columns, widths.map((width) => '-'.repeat(width)), ...rows]
    .map((row) => `| ${row.map((cell, at) => cell.padEnd(widths[at] ?? 0)).join(' | ')} |`)
    .join('\n');
}

/** Returns lines for the test files that took longest, from what the reporter has written for each job. */
export function slowestFilesOf(statuses: readonly Status[]): string[] {
  return statuses
    .flatMap(({ attemptsByJob }) => attemptsByJob.flatMap((some) => some.at(-1) ?? []))
    .map(({ logFile }) => `${logFile}.times`)
    .filter((file) => existsSync(file))
    .flatMap((file) => Object.entries(JSON.parse(readFileSync(file, 'utf8')) as Record<string, number>))
    .sort(([, one], [, other]) => other - one)
    .slice(0, SLOWEST_FILES_SHOWN)
    .map(([file, ms]) => `${(ms / 1_000).toFixed(0).padStart(6)} s  ${file}`);
}

/** Returns the end of a failed job's log, which begins at Mocha's list of failures if it has one. */
export function failureOf({ job, logFile }: Attempt): string {
  const lines = readFileSync(logFile, 'utf8').trimEnd().split('\n');
  const listAt = lines.findLastIndex((line) => /^ {2}\d+ failing$/.test(line));
  return [`--- ${job} failed; its log is ${logFile}`, ...lines.slice(listAt < 0 ? -LOG_LINES_SHOWN : listAt)].join(
    '\n',
  );
}
