import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.js';
import { closingLineOf } from '../harness/counts.js';
import { projectRoot } from '../harness/project-root.js';
import { filesOf, mochaCommandOf, runJobProcess } from './job-process.js';
import { Ledger } from './ledger.js';
import { failureOf, resultsOf, slowestFilesOf, tableOf, verdictOfStage } from './report.js';
import { sumOf } from './result.js';
import { runStage } from './runner.js';
import { jobsOf, type Stage } from './stage.js';
import { PLANS } from './table.js';

const USAGE = `npm run release -- [STAGE...] [--again | --status]

Runs what the gate leaves out, or the named stages, and ends with a table of all stages.
It remembers for each commit which jobs have passed, and runs only the others.
  STAGE     ${PLANS.release.map(({ name }) => name).join(', ')}
  --again   forget what this commit has passed
  --status  run nothing, and print the table

The exit code is 0 if the chosen stages have passed, 1 if one failed, 2 for bad usage,
3 if one was skipped for lack of a tool or has not run, and 130 after an interruption.`;

const CACHE = join(projectRoot, 'node_modules', '.cache');
/** One more than there are cores, because many tests wait for sockets and child processes. */
const LANE_COUNT = Math.min(availableParallelism() + 1, 8);
const INTERRUPTED = 130;

/** What was asked for cannot be done as it is. */
class UsageError extends Error {}

const interruption = new AbortController();
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => interruption.abort());
// `.ci/install` puts Helm, kubectl and a control plane there.
process.env['PATH'] = [join(CACHE, 'kubernetes-1.34', 'bin'), process.env['PATH']].join(delimiter);

try {
  const [plan = '', ...args] = process.argv.slice(2);
  if (!Object.hasOwn(PLANS, plan)) throw new UsageError(`no plan is called '${plan}'`);
  const stages = PLANS[plan as keyof typeof PLANS];
  if (plan === 'release') process.exitCode = await release(args);
  else process.exitCode = args.length === 0 ? await runOnce(stages) : runMocha(stages, args);
} catch (error) {
  if (!(error instanceof UsageError)) throw error;
  console.error(`${error.message}\n\n${USAGE}`);
  process.exitCode = 2;
}

/** Runs stages without a memory. Skipped tests are shown, but do not fail the run. */
async function runOnce(stages: readonly Stage[]): Promise<number> {
  const ledger = new Ledger(mkdtempSync(join(tmpdir(), 'seqsvr-logs-')));
  await run(stages, ledger);
  report(stages, ledger);
  if (interruption.signal.aborted) return INTERRUPTED;
  if (stages.some((stage) => verdictOfStage(stage, ledger) === 'FAILED')) return 1;
  rmSync(ledger.folder, { recursive: true });
  return 0;
}

/** Passes arguments such as `--grep` to one Mocha process, with the files of the stages unless they name files. */
function runMocha(stages: readonly Stage[], args: readonly string[]): number {
  const namesFiles = args.some((arg) => arg.endsWith('.test.js') && !arg.startsWith('-'));
  const [command, ...rest] = mochaCommandOf([...(namesFiles ? [] : stages.flatMap(jobsOf).flatMap(filesOf)), ...args]);
  return spawnSync(command, rest, { cwd: projectRoot, stdio: 'inherit' }).status ?? INTERRUPTED;
}

async function release(args: readonly string[]): Promise<number> {
  const { values, positionals } = parse(args);
  if (values.help) {
    console.log(USAGE);
    return 0;
  }
  const chosen = positionals.length === 0 ? PLANS.release : positionals.map(stageCalled);
  const commit = cleanCommit();
  const folder = join(CACHE, 'release', commit ?? 'uncommitted');
  if (!values.status && (values.again || commit === undefined)) rmSync(folder, { recursive: true, force: true });
  const ledger = new Ledger(folder);
  console.log(commit === undefined ? 'This tree is no clean commit, so nothing is remembered.' : `Commit ${commit}`);
  console.log(`The logs are in ${folder}`);

  if (!values.status) await run(chosen, ledger, commit);
  report(PLANS.release, ledger);
  if (interruption.signal.aborted) return INTERRUPTED;
  const verdicts = chosen.map((stage) => verdictOfStage(stage, ledger));
  if (verdicts.includes('FAILED')) return 1;
  return verdicts.every((verdict) => verdict === 'passed') ? 0 : 3;
}

/** If a commit is given, the run stops as soon as the tree differs from it: a result would prove other code. */
async function run(stages: readonly Stage[], ledger: Ledger, commit?: string): Promise<void> {
  const { signal } = interruption;
  for (const stage of stages) {
    if (signal.aborted || verdictOfStage(stage, ledger) === 'passed') continue;
    console.log(`${stage.name}:`);
    const startMs = performance.now();
    await runStage(stage, {
      ledger,
      laneCount: LANE_COUNT,
      signal,
      print: console.log,
      runJob: async (job, priority) => {
        const result = await runJobProcess(job, { ledger, signal, ...priority });
        if (commit !== undefined && cleanCommit() !== commit) {
          console.error(`The tree changed during ${job.name}, so its result does not count.`);
          rmSync(ledger.fileOf(job, 'progress'), { force: true });
          interruption.abort();
        }
        if (result.failed > 0 && !signal.aborted) console.log(failureOf(job, ledger));
        return result;
      },
    });
    ledger.addSeconds(stage, (performance.now() - startMs) / 1_000);
  }
}

function report(stages: readonly Stage[], ledger: Ledger): void {
  const slowest = slowestFilesOf(stages.flatMap(jobsOf), ledger);
  if (slowest.length > 0) console.log(['', 'The slowest files:', ...slowest].join('\n'));
  console.log(`\n${tableOf(stages, ledger)}\n`);
  console.log(closingLineOf(sumOf(stages.flatMap((stage) => resultsOf(stage, ledger)))));
}

function parse(args: readonly string[]) {
  const flag = { type: 'boolean', default: false } as const;
  try {
    return parseArgs({ args: [...args], options: { again: flag, status: flag, help: flag }, allowPositionals: true });
  } catch (cause) {
    throw new UsageError(messageOf(cause), { cause });
  }
}

function stageCalled(name: string): Stage {
  const stage = PLANS.release.find((each) => each.name === name);
  if (stage === undefined) throw new UsageError(`unknown stage '${name}'`);
  return stage;
}

/** Returns `undefined` if the tree has uncommitted changes, or is no clone. */
function cleanCommit(): string | undefined {
  const { status, stdout } = spawnSync('git', ['status', '--porcelain'], { cwd: projectRoot, encoding: 'utf8' });
  if (status !== 0 || stdout !== '') return undefined;
  return execFileSync('git', ['rev-parse', 'HEAD'], { cwd: projectRoot, encoding: 'utf8' }).trim();
}
