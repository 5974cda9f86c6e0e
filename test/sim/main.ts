import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { projectRoot } from '../harness/project-root.ts';
import { violation } from '../harness/violation.ts';
import { printFinding } from '../harness/counts.ts';
import type { Fault } from './fault-kinds.ts';
import { drawOptions, MODES, type SimOptions } from './options.ts';
import { runSeeds } from './pool.ts';
import { addProgress, readProgress } from './progress.ts';
import { simulate, type SimResult } from './run.ts';
import { shrink } from './shrink.ts';
import { MISTAKE_SITUATIONS, SITUATIONS, SLOW_SITUATIONS } from './situations.ts';
import { neverReached, Tally } from './tally.ts';
import type { Failure } from './summary.ts';

const USAGE = `node test/sim/main.ts OPTIONS
  --seed S [--log] [--no-shrink] [--save FILE]
                one seed, with the end of its trace
  --file FILE   a seed that was saved, with its options and faults
  --seeds N [--first S] [--minutes M] [--workers W] [--fail-fast] [--nightly] [--progress FILE]
                many seeds; --nightly fails if a situation never arose,
                and --progress continues the run that wrote FILE
  --part        with --seeds: lists the situations left to other seeds
  --mistakes    with --seed or --seeds: operators' mistakes instead of faults
  --slow        with --seed or --seeds: disks and links that stay slow
  --speed       simulated hours per CPU-minute of 5 StoreSvr, 4 AllocSvr, 20 clients`;

/** Thrown when the command-line arguments are invalid. */
class UsageError extends Error {}

/** The number of recent events that are printed for a failure. */
const RECENT_SHOWN = 40;

const TIMED_SEEDS = 12;
const TIMED: Partial<SimOptions> = {
  storeCount: 5,
  allocCount: 4,
  clientCount: 20,
  sectionCount: 8,
  uidsPerSection: 1_000,
  uidCount: 40,
  callsPerSecond: 0.3,
  raiseBy: 10_000,
  raiseAheadMs: 60_000,
  leaseMs: 3_000,
  driftPpm: 10_000,
  marginMs: 100,
  renewEveryMs: 500,
  skewPpm: 5_000,
  heartbeatMs: 100,
  electionMinMs: 500,
  keepLogEntries: 200,
  safetyMs: 180_000,
  isBeyondDrift: false,
  isPrimaryStandby: false,
  keys: undefined,
  sync: undefined,
};

const { values } = parseArgs({
  options: {
    seed: { type: 'string' },
    seeds: { type: 'string' },
    first: { type: 'string', default: '1' },
    minutes: { type: 'string' },
    workers: { type: 'string' },
    file: { type: 'string' },
    progress: { type: 'string' },
    part: { type: 'boolean', default: false },
    save: { type: 'string' },
    'no-shrink': { type: 'boolean', default: false },
    log: { type: 'boolean', default: false },
    'fail-fast': { type: 'boolean', default: false },
    nightly: { type: 'boolean', default: false },
    mistakes: { type: 'boolean', default: false },
    slow: { type: 'boolean', default: false },
    speed: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

const mode = (['mistakes', 'slow'] as const).find((name) => values[name]) ?? 'faults';

process.exitCode = await main();

async function main(): Promise<number> {
  try {
    if (values.mistakes && values.slow) throw new UsageError('--mistakes and --slow cannot be combined');
    if (values.seed !== undefined) return await replay(MODES[mode](whole(values.seed, 'seed')), undefined);
    if (values.file !== undefined) return await replayFile(values.file);
    if (values.speed) return await speed();
    if (values.seeds !== undefined || values.minutes !== undefined) return await many();
    console.log(USAGE);
    return 0;
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    console.error(`${error.message}\n${USAGE}`);
    return 2;
  }
}

async function many(): Promise<number> {
  const tally = new Tally();
  const failed: { readonly seed: number; readonly failure: Failure }[] = [];
  const { progress } = values;
  const earlier = progress === undefined ? [] : readProgress(progress);
  for (const { summary } of earlier) tally.add(summary);
  if (earlier.length > 0) console.log(`${earlier.length} seeds have passed before`);
  let recordedCpuMinutes = 0;
  await runSeeds({
    done: new Set(earlier.map(({ summary }) => summary.seed)),
    first: whole(values.first, 'first'),
    count: values.seeds === undefined ? Number.MAX_SAFE_INTEGER : whole(values.seeds, 'seeds'),
    minutes: values.minutes === undefined ? undefined : whole(values.minutes, 'minutes'),
    workerCount: values.workers === undefined ? availableParallelism() : whole(values.workers, 'workers'),
    mode,
    onSummary: (summary) => {
      tally.add(summary);
      const cpuMinutes = usedCpuMinutes() - recordedCpuMinutes;
      recordedCpuMinutes += cpuMinutes;
      if (progress !== undefined) addProgress(progress, { summary, cpuMinutes });
      const { seed, failure } = summary;
      if (failure === undefined) return false;
      failed.push({ seed, failure });
      printFinding('failed test', `seed ${seed} of ${mode}`);
      for (const { kind, why } of failure.violations.slice(0, 1))
        console.log(violation(`seed ${seed}: ${kind}: ${why.split('\n')[0]}`));
      return values['fail-fast'];
    },
  });
  console.log(tally.show(earlier.reduce((sum, { cpuMinutes }) => sum + cpuMinutes, usedCpuMinutes())));
  for (const [place, { failure }] of failed.slice(0, 3).entries()) await tell(failure, place === 0);
  const situations = { faults: SITUATIONS, mistakes: MISTAKE_SITUATIONS, slow: SLOW_SITUATIONS }[mode];
  const unreached = neverReached(tally.situations, situations);
  if (values.part) for (const name of unreached) printFinding('not covered', name);
  const missed = values.nightly ? unreached : [];
  for (const name of missed) console.log(`never reached: ${name}`);
  console.log(`${tally.runCount - failed.length} passed, ${failed.length} failed`);
  return failed.length === 0 && missed.length === 0 ? 0 : 1;
}

function usedCpuMinutes(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 60e6;
}

async function replay(options: SimOptions, schedule: readonly Fault[] | undefined): Promise<number> {
  const result = await simulate(options, schedule, values.log ? (line) => console.log(line) : undefined);
  show(result);
  if (result.violations.length === 0) return 0;
  await tell({ ...result });
  return 1;
}

function replayFile(file: string): Promise<number> {
  const { options, schedule } = JSON.parse(readFileSync(file, 'utf8')) as {
    options: SimOptions;
    schedule: readonly Fault[];
  };
  return replay(options, schedule);
}

function show({ options, hash, simulatedMs, eventCount, operationCount, answeredCount, situations }: SimResult): void {
  console.log(`seed ${options.seed}: ${JSON.stringify(options)}`);
  const words = [...situations]
    .sort(([one], [other]) => (one < other ? -1 : 1))
    .map(([name, count]) => `${name} ${count}`);
  console.log(`reached: ${words.join(', ')}`);
  console.log(
    `${(simulatedMs / 1000).toFixed(0)} s simulated, ${eventCount} events, ` +
      `${operationCount} operations, ${answeredCount} answered, hash ${hash}`,
  );
}

/**
 * Prints everything that is needed to debug a failure: the violations, the recent events, the options, the faults, and
 * the command that reproduces it.
 */
async function tell({ violations, options, schedule, recent }: Failure, isFirst = true): Promise<void> {
  console.log(`\nFAILED seed ${options.seed} at commit ${commit()}`);
  console.log(recent.slice(-RECENT_SHOWN).join('\n'));
  for (const { kind, why, atMs } of violations) console.log(`${kind} at ${atMs.toFixed(3)} ms: ${why}`);
  console.log(`options: ${JSON.stringify(options)}`);
  const bySeed = `${mode === 'faults' ? '' : `--${mode} `}--seed ${options.seed}`;
  console.log(`again: node test/sim/main.ts ${values.file === undefined ? bySeed : `--file ${values.file}`}`);
  const [first] = violations;
  if (values['no-shrink'] || values['fail-fast'] || !isFirst || first === undefined) return;
  Error.stackTraceLimit = 0;
  const kept = await shrink(options, schedule, first.kind);
  console.log(`shrunk from ${schedule.length} to ${kept.length} faults: ${JSON.stringify(kept)}`);
  if (values.save === undefined) return;
  writeFileSync(
    values.save,
    `${JSON.stringify({ why: first.why.split('\n')[0], options, schedule: kept }, undefined, 1)}\n`,
  );
  console.log(`saved: node test/sim/main.ts --file ${values.save}`);
}

/**
 * Measures the simulator's speed with 5 StoreSvrs, 4 AllocSvrs and 20 clients. It runs once with the product's timing,
 * and once with all intervals five times as long, which gives fewer events per simulated hour.
 */
async function speed(): Promise<number> {
  Error.stackTraceLimit = 0;
  const own = await timed(TIMED);
  console.log(`the product's own timing: ${own.words}`);
  const slow = await timed({
    ...TIMED,
    leaseMs: 15_000,
    renewEveryMs: 2_500,
    heartbeatMs: 500,
    electionMinMs: 2_500,
    callsPerSecond: 0.06,
  });
  console.log(`all of it five times as slow: ${slow.words}`);
  return own.failureCount + slow.failureCount === 0 ? 0 : 1;
}

async function timed(options: Partial<SimOptions>): Promise<{ readonly words: string; readonly failureCount: number }> {
  const tally = new Tally();
  let cpuUs = 0;
  for (let seed = 1; seed <= TIMED_SEEDS; seed++) {
    const before = process.cpuUsage();
    const { situations, violations, ...result } = await simulate(drawOptions(seed, options));
    const { user, system } = process.cpuUsage(before);
    // The first two seeds only warm up the JIT compiler.
    if (seed <= 2) continue;
    cpuUs += user + system;
    tally.add({
      ...result,
      seed,
      situations: [...situations],
      failure: violations.length === 0 ? undefined : { ...result, violations },
    });
  }
  return { words: tally.rate(cpuUs / 60e6), failureCount: tally.failureCount };
}

function commit(): string {
  try {
    return execFileSync('git', ['rev-parse', '--short', 'HEAD'], { cwd: projectRoot, encoding: 'utf8' }).trim();
  } catch (error) {
    return `unknown (${error instanceof Error ? error.message : String(error)})`;
  }
}

function whole(text: string, what: string): number {
  const value = Number(text);
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw new UsageError(`--${what} must be a whole number, got ${text}`);
}
