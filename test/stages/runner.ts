import { closingLineOf } from '../harness/counts.js';
import type { Ledger } from './ledger.js';
import { outcomeOf, type Result, verdictOf } from './result.js';
import type { Job, Stage } from './stage.js';

export interface JobOptions {
  readonly logFile: string;
  readonly isLowPriority: boolean;
}

export interface RunnerOptions {
  readonly ledger: Ledger;
  /** How many parallel jobs run at once. */
  readonly laneCount: number;
  /** No job begins after the abort, and the result of a job that it cut short is not recorded. */
  readonly signal: AbortSignal;
  readonly runJob: (job: Job, options: JobOptions) => Promise<Result>;
  readonly print: (line: string) => void;
}

/** Runs the jobs of a stage that the ledger does not show as passed, and records their results there. */
export async function runStage({ serial = [], parallel = [] }: Stage, options: RunnerOptions): Promise<void> {
  const queue = [...parallel];
  const isLowPriority = serial.length > 0;
  const lanes = Array.from({ length: options.laneCount }, () => work(queue, { isLowPriority }, options));
  await Promise.all([work([...serial], { isLowPriority: false }, options), ...lanes]);
}

async function work(
  queue: Job[],
  priority: { readonly isLowPriority: boolean },
  { ledger, signal, runJob, print }: RunnerOptions,
): Promise<void> {
  for (let job = queue.shift(); job !== undefined && !signal.aborted; job = queue.shift()) {
    const earlier = ledger.resultOf(job);
    if (earlier !== undefined && verdictOf(earlier) === 'passed') continue;
    const logFile = ledger.begin(job);
    const result = await runJob(job, { ...priority, logFile });
    if (signal.aborted) return;
    ledger.record(job, { logFile, result });
    const seconds = result.seconds.toFixed(0).padStart(4);
    const outcome = outcomeOf(ledger.resultOf(job) ?? result);
    print(`  ${outcome.padEnd(7)} ${seconds} s  ${job.name} (${closingLineOf(result)})`);
  }
}
