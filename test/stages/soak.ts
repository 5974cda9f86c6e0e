import { randomInt } from 'node:crypto';
import { listOf, statusOf } from './report.ts';
import { runRandomly, runStages } from './runner.ts';
import { EXIT, exitCodeOf, removeLogs, report, runnerOf } from './session.ts';
import { filterJobs, jobsOf } from './stage.ts';
import { PLANS, STAGES } from './table.ts';
import { choose, FLAG, parseCommand, TEXT, UsageError } from './usage.ts';

export const SOAK_USAGE = `npm run soak -- [NAME...] [--minutes N | --seed S] [--list]

Runs the tests that neither the gate nor a release runs, and prints how to repeat each failure.
  NAME       one of its stages, or any job, also of the gate or the release. Default: all of its stages
  --minutes  runs jobs in a random order with fresh seeds, as long as one is expected to end within N minutes
  --seed     the first seed of the simulator and of the live runs. Default: 1
  --list     runs nothing, and prints the stages and jobs with their estimated minutes

The exit code is 0 if the jobs have passed, 1 if one failed, 2 for bad usage, 3 if tests were skipped,
and 130 after an interruption.`;

const SEED_MAX = 2_100_000_000;

/** Runs `npm run soak`, and returns its exit code. */
export async function soak(args: readonly string[]): Promise<number> {
  const { values, positionals } = parseCommand(args, { minutes: TEXT, seed: TEXT, list: FLAG, help: FLAG });
  const stages = choose(positionals, PLANS.soak, STAGES);
  if (values.help || values.list) {
    console.log(values.help ? SOAK_USAGE : listOf(stages));
    return EXIT.passed;
  }
  const seed = Number(values.seed ?? 1);
  if (!Number.isInteger(seed) || seed < 1 || seed > SEED_MAX)
    throw new UsageError(`--seed must be a whole number in [1, ${SEED_MAX}], got '${values.seed}'`);
  const minutes = values.minutes === undefined ? undefined : Number(values.minutes);
  const shortest = Math.min(...stages.flatMap(jobsOf).map((job) => job.minutes ?? 1));
  if (minutes !== undefined && !(minutes > shortest && Number.isFinite(minutes)))
    throw new UsageError(
      `--minutes must be a number above ${shortest}, which the shortest job takes, got '${values.minutes}'`,
    );
  if (minutes !== undefined && values.seed !== undefined)
    throw new UsageError('--minutes takes fresh seeds, so it cannot be combined with --seed');

  // A job that had the machine to itself gains nothing from a second attempt.
  const runner = runnerOf({ repeatsFailures: stages.flatMap(jobsOf).length > 1, savesViolations: true });
  console.log(`The soak runs on Node ${process.versions.node}. Its logs are in ${runner.attempts.folder}`);
  if (minutes === undefined) await runStages(stages, seed, runner);
  else {
    const endMs = performance.now() + minutes * 60_000;
    await runRandomly(stages, { minutesLeft: () => (endMs - performance.now()) / 60_000, random: randomInt }, runner);
  }

  const shown = minutes === undefined ? stages : filterJobs(stages, (job) => runner.attempts.of(job).length > 0);
  const isSample =
    minutes !== undefined || positionals.some((name) => !PLANS.soak.some((stage) => stage.name === name));
  const statuses = shown.map((stage) => statusOf(stage, runner.attempts, { isSample }));
  report(statuses);
  removeLogs(runner, statuses);
  return exitCodeOf(statuses);
}
