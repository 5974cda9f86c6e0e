import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { delimiter, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.js';
import { closingLineOf } from '../harness/counts.js';
import { projectRoot } from '../harness/project-root.js';
import { fingerprintOf } from './inputs.js';
import { filesOf, mochaCommandOf, runJobProcess } from './job-process.js';
import { Ledger } from './ledger.js';
import { failureOf, notesOf, resultsOf, slowestFilesOf, type StageRecord, tableOf, verdictOfStage } from './report.js';
import { sumOf } from './result.js';
import { runStage } from './runner.js';
import { jobsOf, type Stage } from './stage.js';
import { PLANS } from './table.js';

const USAGE = `npm run release -- [STAGE...] [--again | --status]

Runs what the gate leaves out, or the named stages, and ends with a table of all stages.
A job that has passed runs again only after a change to a file that its stage depends on.
  STAGE     ${PLANS.release.map(({ name }) => name).join(', ')}
  --again   run the chosen stages even if they have passed; earlier failures stay on record
  --status  run nothing, and print the table

The exit code is 0 if the chosen stages have passed, 1 if one failed, 2 for bad usage,
3 if one has skipped tests or has not run, and 130 after an interruption.`;

const CACHE = join(projectRoot, 'node_modules', '.cache');
/** One more than there are cores, because many tests wait for sockets and child processes. */
const LANE_COUNT = Math.min(availableParallelism() + 1, 8);
const INTERRUPTED = 130;

/** What was asked for cannot be done as it is. */
class UsageError extends Error {}

const interruption = new AbortController();
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => interruption.abort());
// `.ci/install` puts Helm, kubectl, a control plane and actionlint there.
const toolFolders = ['kubernetes-1.34', 'actionlint'].map((name) => join(CACHE, name, 'bin'));
process.env['PATH'] = [...toolFolders, process.env['PATH']].join(delimiter);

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
  const folder = mkdtempSync(join(tmpdir(), 'seqsvr-logs-'));
  const records = stages.map((stage) => ({ stage, ledger: new Ledger(join(folder, stage.name)) }));
  for (const record of records) await run(record);
  report(records);
  if (interruption.signal.aborted) return INTERRUPTED;
  if (records.map(verdictOfStage).includes('FAILED')) return 1;
  rmSync(folder, { recursive: true });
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
  const stages = positionals.length === 0 ? PLANS.release : positionals.map(stageCalled);
  const folder = releaseFolder();
  const recordOf = (stage: Stage) => {
    const { code, all } = fingerprintOf(stage, projectRoot);
    const isUnchanged = (): boolean => fingerprintOf(stage, projectRoot).all === all;
    return { stage, ledger: new Ledger(join(folder, stage.name, code), all), isUnchanged };
  };
  console.log(`The logs are in ${folder}`);

  // All fingerprints are taken BEFORE the first job, so that they describe the sources of the build.
  const chosen = values.status ? [] : stages.map(recordOf);
  if (values.again) for (const { ledger } of chosen) ledger.forgetResults();
  for (const record of chosen) await run(record, record.isUnchanged);

  const records = PLANS.release.map(recordOf);
  report(records);
  if (interruption.signal.aborted) return INTERRUPTED;
  const verdicts = records.filter(({ stage }) => stages.includes(stage)).map(verdictOfStage);
  if (verdicts.includes('FAILED')) return 1;
  return verdicts.every((verdict) => verdict === 'passed') ? 0 : 3;
}

/** The whole run stops as soon as the stage's files change, because a result would prove other code. */
async function run(record: StageRecord, isUnchanged = (): boolean => true): Promise<void> {
  const { stage, ledger } = record;
  const { signal } = interruption;
  if (signal.aborted || verdictOfStage(record) === 'passed') return;
  const stop = (): void => {
    console.error(`Stopped, because a file that ${stage.name} depends on changed during the run.`);
    interruption.abort();
  };
  if (!isUnchanged()) return stop();
  console.log(`${stage.name}:`);
  const startMs = performance.now();
  await runStage(stage, {
    ledger,
    laneCount: LANE_COUNT,
    signal,
    print: console.log,
    runJob: async (job, options) => {
      const result = await runJobProcess(job, { ledger, signal, ...options });
      if (!isUnchanged()) {
        rmSync(ledger.fileOf(job, 'progress'), { force: true });
        stop();
      }
      if (result.failed > 0 && !signal.aborted) console.log(failureOf(job, options.logFile));
      return result;
    },
  });
  ledger.addSeconds((performance.now() - startMs) / 1_000);
}

function report(records: readonly StageRecord[]): void {
  const slowest = slowestFilesOf(records);
  if (slowest.length > 0) console.log(['', 'The slowest files:', ...slowest].join('\n'));
  console.log(`\n${tableOf(records)}\n`);
  const notes = records.flatMap(notesOf);
  if (notes.length > 0) console.log(`${notes.join('\n')}\n`);
  console.log(closingLineOf(sumOf(records.flatMap(resultsOf))));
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

/** The results are in Git's own folder, which all worktrees share and which `npm ci` and `git clean` leave alone. */
function releaseFolder(): string {
  const { status, stdout } = spawnSync('git', ['rev-parse', '--git-common-dir'], {
    cwd: projectRoot,
    encoding: 'utf8',
  });
  if (status !== 0) throw new UsageError(`a release must run in a Git clone, and ${projectRoot} is not one`);
  return resolve(projectRoot, stdout.trim(), 'release-results');
}
