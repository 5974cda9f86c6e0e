import { existsSync, readFileSync } from 'node:fs';
import type { Counts } from '../harness/counts.js';
import { type Attempt, isFailure } from './ledger.js';
import { sumOf, type Verdict, verdictOf } from './result.js';
import { isSlow, type StageRecord } from './runner.js';
import { type Job, jobsOf } from './stage.js';
import type { Violation } from './violations.js';

const SLOWEST_FILES_SHOWN = 10;
const FINDINGS_SHOWN = 10;
const LOG_LINES_SHOWN = 150;

/** What the ledger says about a stage on the current files. */
export interface Status extends Counts {
  readonly name: string;
  readonly verdict: Verdict | 'unfinished' | 'not run';
  /** The result in words, such as "passed on attempt 2" or "passed, 16 skipped". */
  readonly summary: string;
  /** Both include retries. */
  readonly seconds: number;
  readonly cpuSeconds: number;
}

/** A stage has passed only if every one of its jobs has, and if it has no open violation. */
export function statusOf(record: StageRecord, violations: readonly Violation[] = []): Status {
  const { stage, ledger, taskOf } = record;
  const tasks = jobsOf(stage).map(taskOf);
  const byJob = tasks.map((task) => ledger.attemptsOf(task));
  const last = lastAttemptsOf(record);
  const results = last.flatMap((attempt) => (isSlow(attempt) ? [] : (attempt.result ?? [])));
  const isViolated =
    byJob.flat().some(({ findings }) => findings.violation !== undefined) ||
    violations.some((each) => each.stage === stage.name && each.fix === undefined);
  const { passed, skipped, ...sum } = sumOf(results);
  const failed = Math.max(sum.failed + uncoveredOf(record).length, isViolated ? 1 : 0);
  const spent = byJob.flatMap((attempts) =>
    attempts.filter((each) => last.includes(each) || isFailure(each) || isSlow(each)),
  );
  const cpuSeconds = spent.reduce((total, { result }) => total + (result?.cpuSeconds ?? 0), 0);
  const figures = { name: stage.name, passed, failed, skipped, seconds: elapsedSecondsOf(spent), cpuSeconds };
  const status = (verdict: Status['verdict'], summary: string = verdict): Status => ({ ...figures, verdict, summary });

  if (isViolated) return status('FAILED', 'FAILED: violated a guarantee');
  if (failed > 0) return status('FAILED');
  if (results.length < tasks.length) return status(last.length === 0 ? 'not run' : 'unfinished');
  const number = 1 + Math.max(...byJob.map((attempts) => attempts.filter(isFailure).length));
  const summary = number > 1 ? `passed on attempt ${number}` : 'passed';
  if (!results.map(verdictOf).includes('skipped')) return status('passed', summary);
  return passed > 0 && skipped > 0 ? status('skipped', `${summary}, ${skipped} skipped`) : status('skipped');
}

function lastAttemptsOf({ stage, ledger, taskOf }: StageRecord): Attempt[] {
  return jobsOf(stage).flatMap((job) => ledger.lastOf(taskOf(job)) ?? []);
}

/** Returns what every job of a stage has left to the others, such as a situation that no seed reached. */
function uncoveredOf(record: StageRecord): string[] {
  const lists = lastAttemptsOf(record).map(({ findings }) => findings['not covered'] ?? []);
  if (lists.length < jobsOf(record.stage).length) return [];
  return (lists[0] ?? []).filter((name) => lists.every((list) => list.includes(name)));
}

/** Returns the time during which at least one of the attempts ran. */
function elapsedSecondsOf(attempts: readonly Attempt[]): number {
  let [elapsedMs, reachedMs] = [0, 0];
  for (const { startedAt, result } of attempts.toSorted((one, other) => one.startedAt.localeCompare(other.startedAt))) {
    const startMs = Date.parse(startedAt);
    const endMs = Math.max(reachedMs, startMs + 1_000 * (result?.seconds ?? 0));
    elapsedMs += endMs - Math.max(reachedMs, startMs);
    reachedMs = endMs;
  }
  return elapsedMs / 1_000;
}

/**
 * Returns the lines below the table: unsuccessful attempts with their tests, and the reasons for skipped tests.
 * `withEarlierCode` adds the attempts on all earlier code of the same version.
 */
export function notesOf(record: StageRecord, { withEarlierCode = false } = {}): string[] {
  const { stage, ledger, taskOf } = record;
  const current = jobsOf(stage).flatMap((job) => ledger.attemptsOf(taskOf(job)));
  const all = ledger.attempts.filter((each) => each.stage === stage.name && each.version === ledger.origin.version);
  const attempts = (withEarlierCode ? all : current).flatMap((attempt) => {
    if (!isFailure(attempt) && !isSlow(attempt)) return [];
    const { job, result, node, log } = attempt;
    const ending = isSlow(attempt) ? 'was too slow beside other jobs' : 'failed';
    const what = result === undefined ? 'did not finish' : ending;
    const where = `${current.includes(attempt) ? '' : 'earlier code, '}Node ${node}`;
    const place = existsSync(ledger.logFileOf(attempt)) ? '' : ', in another clone';
    const isUndone = attempt.fixes !== undefined && current.includes(attempt);
    return [
      `${job} ${what} (${where}${place}): ${log}`,
      ...findingLinesOf(attempt),
      ...(isUndone ? ['  The current code is the same as in that run: restore its fix'] : []),
    ];
  });
  const reasons = new Set(lastAttemptsOf(record).flatMap(({ findings }) => findings.skipped ?? []));
  const notes = [
    ...attempts,
    ...[...reasons].map((reason) => `skipped: ${reason}`),
    ...uncoveredOf(record).map((name) => `no job covered: ${name}`),
  ];
  return notes.length === 0 ? [] : [`${stage.name}:`, ...notes.map((note) => `  ${note}`)];
}

/** Returns the lines that list violations with their fixes, and say how to clear the open ones. */
export function violationNotesOf(violations: readonly Violation[]): string[] {
  const lines = violations.flatMap((violation) => {
    const { log, fix, fixes = [], commit = 'unknown', startedAt } = violation;
    if (fix !== undefined) return `Violation fixed by ${fix}: ${log}`;
    const reason = fixes.length === 0 ? '' : `, because HEAD lacks its fix ${fixes.at(-1)}`;
    return [`OPEN violation${reason}: ${log}`, `  commit ${commit}, at ${startedAt}`, ...findingLinesOf(violation)];
  });
  const advice = 'Commit the fix, and then name it: npm run release -- --fixed-by COMMIT LOG...';
  return violations.some(({ fix }) => fix === undefined) ? [...lines, advice] : lines;
}

function findingLinesOf({ findings }: Attempt): string[] {
  const kinds = ['failed test', 'too slow', 'violation'] as const;
  return kinds.flatMap((kind) => (findings[kind] ?? []).slice(0, FINDINGS_SHOWN).map((text) => `  ${kind}: ${text}`));
}

/** Returns one row for each stage, and one with their sums. */
export function tableOf(stages: readonly Status[]): string {
  const figuresOf = (some: readonly Status[]): string[] => {
    const { passed, failed, skipped } = sumOf(some);
    const minutesOf = (time: 'seconds' | 'cpuSeconds') =>
      (some.reduce((sum, each) => sum + each[time], 0) / 60).toFixed(1);
    return [`${passed}`, `${failed}`, `${skipped}`, minutesOf('seconds'), minutesOf('cpuSeconds')];
  };
  const rows = [
    ...stages.map((each) => [each.name, each.summary, ...figuresOf([each])]),
    ['all', '', ...figuresOf(stages)],
  ];
  const columns = ['stage', 'result', 'passed', 'failed', 'skipped', 'minutes', 'CPU minutes'];
  const widths = columns.map((_, at) => Math.max(...[columns, ...rows].map((row) => row[at]?.length ?? 0)));
  return [columns, widths.map((width) => '-'.repeat(width)), ...rows]
    .map((row) => `| ${row.map((cell, at) => cell.padEnd(widths[at] ?? 0)).join(' | ')} |`)
    .join('\n');
}

/** Returns lines for the test files that took longest, from what the reporter has written for each job. */
export function slowestFilesOf(records: readonly StageRecord[]): string[] {
  return records
    .flatMap((record) => lastAttemptsOf(record).map((attempt) => `${record.ledger.logFileOf(attempt)}.times`))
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
