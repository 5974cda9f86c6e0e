import { closingLineOf } from '../harness/counts.ts';
import { type Attempt, type Attempts, isFailure, isPass } from './attempts.ts';
import { outcomeOf, type Result } from './result.ts';
import { type Job, jobsOf, type Stage } from './stage.ts';

/**
 * The sum of the waiting jobs' `cores` for each core of the machine. Far above it, starved nodes lose their leases.
 * It exceeds 1 because a job that starts one command after another measures 1.1 with V8's background threads.
 */
export const WAITING_LOAD_MAX = 1.1;
const LANES_MAX = 8;

/** A job that is to run. */
export interface Task {
  readonly stage: Stage;
  readonly job: Job;
  readonly seed: number;
}

export interface JobOptions {
  readonly logFile: string;
  readonly progressFile: string;
  readonly hasLowPriority: boolean;
}

export interface Runner {
  readonly attempts: Attempts;
  readonly coreCount: number;
  /** No job begins after the abort, and a job that it cuts short has no result. */
  readonly signal: AbortSignal;
  /** Whether a job that fails is repeated once, alone. */
  readonly repeatsFailures: boolean;
  readonly runJob: (task: Task, options: JobOptions) => Promise<Result>;
  readonly onAttempt: (attempt: Attempt) => void;
  readonly print: (line: string) => void;
}

/** Runs the jobs that have not passed yet: stage by stage, then the waiting jobs of all stages, then the repeats. */
export async function runStages(stages: readonly Stage[], seed: number, runner: Runner): Promise<void> {
  const { attempts, coreCount, signal } = runner;
  const lastOf = ({ job }: Task): Attempt | undefined => attempts.of(job).at(-1);
  const tasksOf = (stage: Stage, jobs: readonly Job[] = []): Task[] => jobs.map((job) => ({ stage, job, seed }));
  const all = stages.flatMap((stage) => tasksOf(stage, jobsOf(stage)));
  // A job that failed before an interruption has its second attempt with the other repeats.
  const isFirstDue = (task: Task): boolean => !isPass(lastOf(task)) && !needsRepeat(lastOf(task));
  const run = (task: Task) => attempt(task, runner);

  for (const stage of stages) {
    const [serial = [], parallel = []] = [stage.serial, stage.parallel].map((jobs) =>
      tasksOf(stage, jobs).filter(isFirstDue),
    );
    if (signal.aborted || serial.length + parallel.length === 0) continue;
    runner.print(`${stage.name}:`);
    await Promise.all([
      runAll(serial, { capacity: 1, run }),
      // One more than there are cores, because many tests wait for sockets and child processes.
      runAll(parallel, { capacity: coreCount + 1, run: (task) => attempt(task, runner, serial.length > 0) }),
    ]);
  }

  const waiting = stages.flatMap((stage) => tasksOf(stage, stage.waiting)).filter(isFirstDue);
  if (waiting.length > 0 && !signal.aborted) runner.print('side by side:');
  const longestFirst = waiting.toSorted((one, other) => (other.job.minutes ?? 0) - (one.job.minutes ?? 0));
  await runAll(longestFirst, { capacity: coreCount * WAITING_LOAD_MAX, sizeOf: ({ job }) => job.cores ?? 1, run });

  const failed = all.filter((task) => runner.repeatsFailures && needsRepeat(lastOf(task)));
  if (failed.length > 0 && !signal.aborted) runner.print('repeated alone:');
  await runAll(failed, { capacity: 1, run });
}

/**
 * Runs one job at a time, in a random order and each with a fresh seed, until no job fits into the remaining time.
 * Every job that fits has its turn before any has a second. A job that has begun may finish late.
 */
export async function runRandomly(
  stages: readonly Stage[],
  { minutesLeft, random }: { readonly minutesLeft: () => number; readonly random: (count: number) => number },
  runner: Runner,
): Promise<void> {
  const all = stages.flatMap((stage) => jobsOf(stage).map((job) => ({ stage, job })));
  const fits = ({ job }: Pick<Task, 'job'>): boolean => (job.minutes ?? 1) <= minutesLeft();
  // Another turn of a job that was skipped, or has failed, would show nothing new.
  const isUseful = ({ job }: Pick<Task, 'job'>): boolean => runner.attempts.of(job).every(isPass);
  while (!runner.signal.aborted) {
    const candidates = all.filter(fits).filter(isUseful);
    const fewest = Math.min(...candidates.map(({ job }) => runner.attempts.of(job).length));
    const due = candidates.filter(({ job }) => runner.attempts.of(job).length === fewest);
    if (due.length === 0) return;
    await attempt({ ...due[random(due.length)]!, seed: freshSeed(random) }, runner);
  }
}

/** The seeds below the first are those of a whole soak. The last leaves room for a job's further seeds below 2^31. */
export function freshSeed(random: (count: number) => number): number {
  return 10_000 + random(2_000_000_000);
}

/** A violation is never repeated, because a pass would prove nothing. */
function needsRepeat(attempt: Attempt | undefined): boolean {
  return attempt !== undefined && isFailure(attempt) && attempt.findings.violation === undefined;
}

/** Always starts the first job that fits beside the running ones. A job above the capacity runs alone. */
async function runAll(
  tasks: readonly Task[],
  {
    capacity,
    sizeOf = () => 1,
    run,
  }: { capacity: number; sizeOf?: (task: Task) => number; run: (task: Task) => Promise<void> },
): Promise<void> {
  const queue = new Set(tasks);
  const running = new Map<Task, Promise<void>>();
  while (queue.size + running.size > 0) {
    for (const task of queue) {
      const load = [task, ...running.keys()].reduce((sum, each) => sum + sizeOf(each), 0);
      if (running.size === LANES_MAX || (running.size > 0 && load > capacity)) continue;
      queue.delete(task);
      running.set(
        task,
        run(task).finally(() => running.delete(task)),
      );
    }
    await Promise.race(running.values());
  }
}

async function attempt(task: Task, runner: Runner, hasLowPriority = false): Promise<void> {
  const { attempts, signal, print } = runner;
  if (signal.aborted) return;
  const begun = attempts.begin(task.job, task.seed);
  const progressFile = attempts.progressFileOf(begun);
  const result = await runner.runJob(task, { hasLowPriority, logFile: begun.logFile, progressFile });
  const ended = attempts.end(begun, signal.aborted ? undefined : result);
  if (ended === undefined) return;
  const outcome = isFailure(ended) ? 'FAILED' : outcomeOf(result);
  const seconds = result.seconds.toFixed(0).padStart(4);
  const cores = (result.cpuSeconds / result.seconds || 0).toFixed(1);
  print(`  ${outcome.padEnd(7)} ${seconds} s ${cores} cores  ${task.job.name} (${closingLineOf(ended.result)})`);
  runner.onAttempt(ended);
}
