import { existsSync, readFileSync } from 'node:fs';
import type { Ledger } from './ledger.js';
import { type Result, sumOf, type Verdict, verdictOf } from './result.js';
import { type Job, jobsOf, type Stage } from './stage.js';

const SLOWEST_FILES_SHOWN = 10;
const LOG_LINES_SHOWN = 150;

/** A stage has passed only if every one of its jobs has. */
export function verdictOfStage(stage: Stage, ledger: Ledger): Verdict | 'unfinished' | 'not run' {
  const verdicts = resultsOf(stage, ledger).map(verdictOf);
  if (verdicts.length === 0 && ledger.secondsOf(stage) === 0) return 'not run';
  if (verdicts.includes('FAILED')) return 'FAILED';
  if (verdicts.length < jobsOf(stage).length) return 'unfinished';
  return verdicts.includes('skipped') ? 'skipped' : 'passed';
}

/** Returns the results of the jobs that have ended. */
export function resultsOf(stage: Stage, ledger: Ledger): Result[] {
  return jobsOf(stage).flatMap((job) => ledger.resultOf(job) ?? []);
}

/** Returns one row for each stage. */
export function tableOf(stages: readonly Stage[], ledger: Ledger): string {
  const rows = stages.map((stage) => {
    const { passed, failed, skipped } = sumOf(resultsOf(stage, ledger));
    const minutes = (ledger.secondsOf(stage) / 60).toFixed(1);
    return [stage.name, verdictOfStage(stage, ledger), `${passed}`, `${failed}`, `${skipped}`, minutes];
  });
  const columns = ['stage', 'result', 'passed', 'failed', 'skipped', 'minutes'];
  const widths = columns.map((_, at) => Math.max(...[columns, ...rows].map((row) => row[at]?.length ?? 0)));
  return [columns, widths.map((width) => '-'.repeat(width)), ...rows]
    .map((row) => `| ${row.map((cell, at) => cell.padEnd(widths[at] ?? 0)).join(' | ')} |`)
    .join('\n');
}

/** Returns lines for the test files that took longest, from what the reporter has written for each job. */
export function slowestFilesOf(jobs: readonly Job[], ledger: Ledger): string[] {
  return jobs
    .map((job) => ledger.fileOf(job, 'times'))
    .filter((file) => existsSync(file))
    .flatMap((file) => Object.entries(JSON.parse(readFileSync(file, 'utf8')) as Record<string, number>))
    .sort(([, one], [, other]) => other - one)
    .slice(0, SLOWEST_FILES_SHOWN)
    .map(([file, ms]) => `${(ms / 1_000).toFixed(0).padStart(6)} s  ${file}`);
}

/** Returns the end of a failed job's log, which begins at Mocha's list of failures if it has one. */
export function failureOf(job: Job, ledger: Ledger): string {
  const logFile = ledger.fileOf(job, 'log');
  const lines = readFileSync(logFile, 'utf8').trimEnd().split('\n');
  const listAt = lines.findLastIndex((line) => /^ {2}\d+ failing$/.test(line));
  return [`--- ${job.name} failed; its log is ${logFile}`, ...lines.slice(listAt < 0 ? -LOG_LINES_SHOWN : listAt)].join(
    '\n',
  );
}
