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
import {
  failureOf,
  notesOf,
  resultsOf,
  slowestFilesOf,
  type StageRecord,
  summaryOf,
  tableOf,
  verdictOfStage,
  violationNotesOf,
} from './report.js';
import { sumOf } from './result.js';
import { runStage } from './runner.js';
import { readSavedPasses, SAVED_PASSES_FILE, type SavedPass, writeSavedPasses } from './saved-passes.js';
import { jobsOf, type Stage } from './stage.js';
import { PLANS, STAGES } from './table.js';
import { UsageError } from './usage-error.js';
import { type RecordedViolation, ViolationRecord } from './violations.js';

const USAGE = `npm run release -- [STAGE...] [--again | --status | --save]
npm run release -- --fixed-by COMMIT LOG...

Runs the release stages, or the named ones, and ends with a table of all stages.
A job that has passed runs again only after a change to a file that its stage depends on.
  STAGE       ${PLANS.release.map(({ name }) => name).join(', ')}
  --again     run the chosen stages even if they have passed; earlier failures stay on record
  --status    run nothing, and print the table
  --save      as --status, and write the passed stages to ${SAVED_PASSES_FILE} for other clones
  --fixed-by  run nothing, and record that COMMIT fixes the violations in these logs

The exit code is 0 if the chosen stages have passed, 1 if one failed, 2 for bad usage,
3 if one has skipped tests or has not run, and 130 after an interruption.`;

const CACHE = join(projectRoot, 'node_modules', '.cache');
/** One more than there are cores, because many tests wait for sockets and child processes. */
const LANE_COUNT = Math.min(availableParallelism() + 1, 8);
const INTERRUPTED = 130;

/** A stage whose results stay in the clone. */
interface KeptStage extends StageRecord {
  readonly fingerprint: string;
  readonly isUnchanged: () => boolean;
}

const interruption = new AbortController();
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => interruption.abort());
// `.ci/install` puts Helm, kubectl, a control plane and actionlint there.
const toolFolders = ['kubernetes-clients-1.34', 'kubernetes-1.34', 'actionlint'].map((name) =>
  join(CACHE, name, 'bin'),
);
process.env['PATH'] = [...toolFolders, process.env['PATH']].join(delimiter);

try {
  const [plan = '', ...args] = process.argv.slice(2);
  if (!Object.hasOwn(PLANS, plan)) throw new UsageError(`no plan is called '${plan}'`);
  const stages = PLANS[plan as keyof typeof PLANS];
  if (plan === 'release') process.exitCode = await release(args);
  else if (args.length > 0) process.exitCode = runMocha(stages, args);
  else process.exitCode = await (plan === 'gate' ? gate() : runOnce(stages));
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

/** Runs every job of the gate, even if it has passed before. Outside a Git clone there is no record to add to. */
async function gate(): Promise<number> {
  const violations = ViolationRecord.of(projectRoot);
  if (violations === undefined) return runOnce(PLANS.gate);
  const records = PLANS.gate.map((stage) => keptIn(violations.folder, stage));
  for (const { ledger } of records) ledger.forgetResults();
  for (const record of records) await run(record, { violations });

  const found = violations.list().filter(({ stageName }) => PLANS.gate.some(({ name }) => name === stageName));
  const judged = records.map((record) => withViolations(record, found));
  report(judged, found);
  const hasFailed = judged.map(verdictOfStage).includes('FAILED');
  // An edit does not stop the gate, but its results then describe no single version of the files.
  for (const { ledger, isUnchanged } of records) if (!isUnchanged()) ledger.forgetResults();
  if (interruption.signal.aborted) return INTERRUPTED;
  return hasFailed ? 1 : 0;
}

async function release(args: readonly string[]): Promise<number> {
  const { values, positionals } = parse(args);
  if (values.help) {
    console.log(USAGE);
    return 0;
  }
  const violations = ViolationRecord.of(projectRoot);
  if (violations === undefined)
    throw new UsageError(`a release must run in a Git clone, and ${projectRoot} is not one`);
  if (values['fixed-by'] !== undefined) {
    if (values.again || values.status || values.save)
      throw new UsageError('--fixed-by cannot be combined with --again, --status or --save');
    violations.nameFix(
      values['fixed-by'],
      positionals.map((file) => resolve(file)),
    );
    console.log(violationNotesOf(violations.list()).join('\n'));
    return 0;
  }
  if (values.again && values.save) throw new UsageError('--save cannot be combined with --again');
  const isWhole = positionals.length === 0;
  const stages = isWhole ? PLANS.release : positionals.map(stageCalled);
  const passes = readSavedPasses(projectRoot);
  const recordOf = (stage: Stage): KeptStage => {
    const isForced = values.again && stages.includes(stage);
    return withSavedPass(keptIn(violations.folder, stage), isForced ? undefined : passes[stage.name]);
  };
  console.log(`The logs are in ${violations.folder}`);

  // All fingerprints are taken BEFORE the first job, so that they describe the sources of the build.
  const chosen = values.status || values.save ? [] : stages.map(recordOf);
  if (values.again) for (const { ledger } of chosen) ledger.forgetResults();
  for (const record of chosen) await run(record, { violations, isUnchanged: record.isUnchanged });

  const found = violations.list();
  const records = STAGES.map((stage) => withViolations(recordOf(stage), found));
  if (values.save) save(records);
  report(records, found);
  if (interruption.signal.aborted) return INTERRUPTED;
  // A whole release also answers for the gate, and for stages that were renamed or removed.
  if (isWhole && (found.some(({ isOpen }) => isOpen) || records.map(verdictOfStage).includes('FAILED'))) return 1;
  const verdicts = records.filter(({ stage }) => stages.includes(stage)).map(verdictOfStage);
  if (verdicts.includes('FAILED')) return 1;
  return verdicts.every((verdict) => verdict === 'passed') ? 0 : 3;
}

function keptIn(folder: string, stage: Stage): KeptStage {
  const { code, all } = fingerprintOf(stage, projectRoot);
  const isUnchanged = (): boolean => fingerprintOf(stage, projectRoot).all === all;
  return { stage, ledger: new Ledger(join(folder, stage.name, code), all), fingerprint: all, isUnchanged };
}

/** The clone's own attempts take precedence, so that a saved pass never hides a failure. */
function withSavedPass(record: KeptStage, saved: SavedPass | undefined): KeptStage {
  const hasRun = jobsOf(record.stage).some((job) => record.ledger.attemptsOf(job).length > 0);
  return hasRun || saved?.fingerprint !== record.fingerprint ? record : { ...record, saved };
}

/** Replaces the saved passes with those of the release stages that count now. The gate runs in every clone. */
function save(records: readonly KeptStage[]): void {
  const passed = records.filter(
    (record) => PLANS.release.includes(record.stage) && verdictOfStage(record) === 'passed',
  );
  writeSavedPasses(projectRoot, Object.fromEntries(passed.map((record) => [record.stage.name, passOf(record)])));
  console.log(`Saved ${passed.length} of ${PLANS.release.length} stages in ${SAVED_PASSES_FILE}`);
}

function passOf(record: KeptStage): SavedPass {
  const { fingerprint, ledger, saved } = record;
  const seconds = Math.round(ledger.seconds);
  return saved ?? { fingerprint, summary: summaryOf(record), ...sumOf(resultsOf(record)), seconds };
}

function withViolations(record: KeptStage, found: readonly RecordedViolation[]): KeptStage {
  const hasOpenViolation = found.some(({ stageName, isOpen }) => isOpen && stageName === record.stage.name);
  return { ...record, hasOpenViolation };
}

/** The whole run stops as soon as the stage's files change, because a result would prove other code. */
async function run(
  record: StageRecord,
  { violations, isUnchanged = () => true }: { violations?: ViolationRecord; isUnchanged?: () => boolean } = {},
): Promise<void> {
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
      violations?.beginAttempt(options.logFile);
      const result = await runJobProcess(job, { ledger, signal, ...options });
      violations?.endAttempt(options.logFile);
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

function report(records: readonly StageRecord[], violations: readonly RecordedViolation[] = []): void {
  const slowest = slowestFilesOf(records);
  if (slowest.length > 0) console.log(['', 'The slowest files:', ...slowest].join('\n'));
  console.log(`\n${tableOf(records)}\n`);
  const notes = [...records.flatMap(notesOf), ...violationNotesOf(violations)];
  if (notes.length > 0) console.log(`${notes.join('\n')}\n`);
  const sum = sumOf(records.flatMap(resultsOf));
  // Scripts read the last line, so it must not say "0 failed" while a violation is open.
  const failed = Math.max(sum.failed, violations.filter(({ isOpen }) => isOpen).length);
  console.log(closingLineOf({ ...sum, failed }));
}

function parse(args: readonly string[]) {
  const flag = { type: 'boolean', default: false } as const;
  const options = { again: flag, status: flag, save: flag, help: flag, 'fixed-by': { type: 'string' } } as const;
  try {
    return parseArgs({ args: [...args], options, allowPositionals: true });
  } catch (cause) {
    throw new UsageError(messageOf(cause), { cause });
  }
}

function stageCalled(name: string): Stage {
  const stage = PLANS.release.find((each) => each.name === name);
  if (stage === undefined) throw new UsageError(`unknown stage '${name}'`);
  return stage;
}
