import { createHash, randomInt } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { projectRoot } from '../harness/project-root.ts';
import { RELEASES } from '../harness/releases/released.ts';
import { isPass } from './attempts.ts';
import { git } from './git.ts';
import { listOf, type Status, statusOf } from './report.ts';
import { freshSeed, type Runner, runStages } from './runner.ts';
import { EXIT, exitCodeOf, report, runnerOf } from './session.ts';
import { filterJobs, jobsOf, type Stage } from './stage.ts';
import { PLANS } from './table.ts';
import { choose, FLAG, parseCommand, TEXT, UsageError } from './usage.ts';

/** A release is one pass of its jobs on the same contents of these paths. */
const CODE_PATHS = ['src', 'clients', 'deploy', 'package-lock.json', ':(exclude,glob)**/*.md'];

export const RELEASE_USAGE = `npm run release -- [NAME...] [--again] [--passed STAGE,... [--code ID]]
npm run release -- [NAME...] --status | --list

Runs each job of the release once, repeats those that failed alone, and ends with a table of all stages.
It continues an earlier run, unless src, clients, deploy or the lockfile has changed since.
  NAME      a stage or a job. Default: all
  --again   runs them even if they have passed, here or in another clone
  --passed  the stages that have passed in another clone
  --code    the id that the other clone printed for its code, which must be this clone's too
  --status  runs nothing, and prints the table
  --list    runs nothing, and prints the stages and jobs with their estimated minutes

The exit code is 0 if the chosen stages have passed, 1 if one failed, 2 for bad usage,
3 if one has skipped tests or has not run, and 130 after an interruption.`;

/** What a clone keeps of its release, besides the attempts. */
interface Run {
  readonly code: string;
  readonly seed: number;
  readonly passedElsewhere: readonly string[];
}

/** Runs `npm run release`, and returns its exit code. */
export async function release(args: readonly string[]): Promise<number> {
  const options = { again: FLAG, passed: TEXT, code: TEXT, status: FLAG, list: FLAG, help: FLAG };
  const { values, positionals } = parseCommand(args, options);
  const stages = withWatchedJobs(PLANS.release);
  const chosen = choose(positionals, stages);
  if (values.help || values.list) {
    console.log(values.help ? RELEASE_USAGE : listOf(chosen));
    return EXIT.passed;
  }
  if (values.status && (values.again || values.passed !== undefined))
    throw new UsageError('--status changes nothing, so it cannot be combined with --again or --passed');
  const listed = values.passed?.split(',').map((name) => name.trim()) ?? [];
  const unknown = listed.find((name) => !stages.some((stage) => stage.name === name));
  if (unknown !== undefined) throw new UsageError(`--passed must name stages of the release, got '${unknown}'`);
  const { folder, run } = openRun({ code: values.code, listed, withdrawn: values.again ? chosen : [] });
  console.log(
    `The release of the code ${run.code} runs on Node ${process.versions.node}. Its results are in ${folder}`,
  );

  const edited = new AbortController();
  const runner = runnerOf({ folder, repeatsFailures: true, savesViolations: true, signal: edited.signal });
  const isElsewhere = ({ name }: { readonly name: string }): boolean => run.passedElsewhere.includes(name);
  if (!values.status) {
    for (const attempt of runner.attempts.endAbandoned()) runner.onAttempt(attempt);
    if (values.again) runner.attempts.forgetPasses(chosen.flatMap(jobsOf), run.seed);
    const passedCount = chosen.flatMap(jobsOf).filter((job) => isPass(runner.attempts.of(job).at(-1))).length;
    if (passedCount > 0) console.log(`Jobs that have already passed, and run only with --again: ${passedCount}`);
    const runJob: Runner['runJob'] = (task, jobOptions) =>
      runner.runJob(task, jobOptions).finally(() => codeId() === run.code || edited.abort());
    await runStages(
      chosen.filter((stage) => !isElsewhere(stage)),
      run.seed,
      { ...runner, runJob },
    );
  }

  const statusesOf = (some: readonly Stage[]): Status[] =>
    some
      .map((stage) => statusOf(stage, runner.attempts))
      .map((each) => (isElsewhere(each) ? asPassedElsewhere(each) : each));
  const statuses = statusesOf(stages);
  const stopped = 'The release has stopped, because its code was edited. Undo the edit to continue, or start again.';
  report(statuses, edited.signal.aborted ? [stopped] : handOverNotesOf(statuses, run));
  return exitCodeOf(statusesOf(chosen));
}

/** Adds the jobs of the soak whose files have changed since the newest release, or all of those without its commit. */
function withWatchedJobs(stages: readonly Stage[]): Stage[] {
  const isChanged = (paths: readonly string[]): boolean =>
    git('diff', '--name-only', RELEASES.at(-1)!.commit, '--', ...paths) !== '' ||
    git('ls-files', '--others', '--exclude-standard', '--', ...paths) !== '';
  const watched = filterJobs(PLANS.soak, ({ watches }) => watches !== undefined && isChanged(watches));
  return stages.map((stage) => {
    const { serial = [], waiting = [] } = watched.find(({ name }) => name === stage.name) ?? {};
    return { ...stage, serial: [...(stage.serial ?? []), ...serial], waiting: [...(stage.waiting ?? []), ...waiting] };
  });
}

/** Continues the run on this code, or begins it. Its folder is inside Git's own, which `git clean` leaves alone. */
function openRun(given: {
  readonly code: string | undefined;
  readonly listed: readonly string[];
  readonly withdrawn: readonly Stage[];
}): { readonly folder: string; readonly run: Run } {
  const gitPath = git('rev-parse', '--git-path', 'release');
  if (gitPath === undefined) throw new UsageError(`a release must run in a Git clone, and ${projectRoot} is not one`);
  const code = codeId();
  if (given.code !== undefined && given.code !== code)
    throw new UsageError(`the passes of the code '${given.code}' do not count here, because this clone's is ${code}`);
  const folder = resolve(projectRoot, gitPath, code);
  const file = join(folder, 'run.json');
  const earlier: Run = existsSync(file)
    ? JSON.parse(readFileSync(file, 'utf8'))
    : { code, seed: freshSeed(randomInt), passedElsewhere: [] };
  const kept = earlier.passedElsewhere.filter((name) => !given.withdrawn.some((stage) => stage.name === name));
  const run = { ...earlier, passedElsewhere: [...new Set([...kept, ...given.listed])] };
  mkdirSync(folder, { recursive: true });
  writeFileSync(file, JSON.stringify(run));
  return { folder, run };
}

/** Identifies the code in the working tree, whether it is committed or not. */
function codeId(): string {
  const paths =
    git('ls-files', '-z', '--cached', '--others', '--exclude-standard', '--', ...CODE_PATHS)?.split('\0') ?? [];
  const hash = createHash('sha256');
  for (const path of paths.filter((each) => each !== '' && existsSync(join(projectRoot, each))).sort())
    hash
      .update(`${path}\0`)
      .update(readFileSync(join(projectRoot, path)))
      .update('\0');
  return hash.digest('hex').slice(0, 12);
}

/** A failure in this clone outweighs a pass in another. */
function asPassedElsewhere(status: Status): Status {
  if (status.verdict === 'FAILED' || status.verdict === 'passed') return status;
  return { ...status, verdict: 'passed', summary: 'passed in another clone' };
}

function handOverNotesOf(statuses: readonly Status[], { code }: Run): string[] {
  const passed = statuses.filter(({ verdict }) => verdict === 'passed').map(({ name }) => name);
  if (passed.length === 0 || passed.length === statuses.length) return [];
  return [`To continue in another clone: npm run release -- --passed ${passed.join()} --code ${code}`];
}
