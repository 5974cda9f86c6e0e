import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { renameSync } from 'node:fs';
import { join } from 'node:path';
import yargs from 'yargs';
import { systemClock } from '../../src/base/clock.ts';
import * as thisClient from '../../src/client/client.ts';
import { keySlotOf } from '../../src/model/keys.ts';
import { ChannelPool } from '../../src/rpc/client/channel-pool.ts';
import { tableFromWire } from '../../src/rpc/codec/model.ts';
import { RouteServiceService } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import { checkHistory, showViolations } from '../../src/verify/check-history.ts';
import { replaceAllocs, replaceStores, type Roll, seqctl, untilHealthy } from '../harness/cluster/rolling.ts';
import { CallLoad, EVERY_CLIENT, keyOf, keysAsUids } from '../harness/load/call-load.ts';
import { WatchedClient } from '../harness/load/watched-client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { pause, until } from '../harness/until.ts';
import { environmentOfUnit } from '../harness/cluster/unit-environment.ts';
import { Population, scatter, Tally } from './population.ts';

const SETS = ['home', 'second'] as const;
type SetName = (typeof SETS)[number];
type BySet<Value> = Readonly<Record<SetName, Value>>;

/**
 * Counters that two clients call at once, for the history checker: so many uids of each set, and up to so many keys.
 */
const HOT_COUNT = 50;
/**
 * This share of the counters starts one ahead. If all were equal, a section that fell back to its maximum would show no
 * jump.
 */
const AHEAD_SHARE = 0.1;
/** Long enough for every hot counter to be called after a step. */
const SETTLE_MS = 1_000;
const ASK_LIMIT_MS = 5_000;
const TAKEOVER_LIMIT_MS = 60_000;

const args = await yargs(process.argv.slice(2))
  .scriptName('node test/scale/two-sets.ts')
  .usage(
    'Loads two sets with the settings of the systemd units through a rolling restart, ' +
      'a kill -9 and the restore of one set. Exits with 1 if a promise broke.',
  )
  .option('uids', { type: 'number', default: 10_000_000, describe: 'Random uids, half of them in each set' })
  .option('keys', { type: 'number', default: 1_000_000, describe: 'Keys, which the home set serves' })
  .option('bits', {
    type: 'number',
    default: 32,
    describe: 'Each set has 2^bits uids. 32 is the default geometry; 24 gives 168 sections',
  })
  .option('rate', { type: 'number', default: 30_000, describe: 'Numbers a second during the steps' })
  .option('restore', { choices: SETS, default: SETS[1], describe: 'The set that is lost and restored' })
  .check(
    ({ uids, keys, rate }) =>
      [uids / 2, keys, rate].every((value) => Number.isSafeInteger(value) && value > 0) ||
      '--uids, --keys and --rate must be whole numbers above 0, and --uids even',
  )
  .check(
    ({ bits, uids }) =>
      (Number.isInteger(bits) && bits <= 32 && uids / 2 + HOT_COUNT <= 2 ** bits) ||
      '--bits must be at most 32, and leave room for the uids',
  )
  .strict()
  .version(false)
  .parse();

const UIDS_PER_SET = 2n ** BigInt(args.bits);
const FIRST_UID: BySet<bigint> = { home: 0n, second: UIDS_PER_SET };
const history = new History();
const clusters: TestCluster[] = [];
const misses: string[] = [];
const startMs = performance.now();
let hasPassed = false;
try {
  await run();
  hasPassed = misses.length === 0;
} finally {
  for (const miss of misses) console.log(`MISS  ${miss}`);
  for (const cluster of clusters) await cluster.dispose({ keep: !hasPassed });
}
console.log(`${hasPassed ? 'PASS' : 'FAIL'} after ${secondsSince(startMs)} s`);
process.exit(hasPassed ? 0 : 1);

interface Job {
  readonly sets: BySet<Roll>;
  readonly populations: readonly {
    readonly set: SetName;
    readonly population: Population<bigint> | Population<string>;
  }[];
  readonly hot: CallLoad;
}

interface Step {
  readonly name: string;
  /** The set whose calls may fail and whose numbers may jump. Absent in a planned step. */
  readonly hurts?: SetName;
  readonly act: (tallies: BySet<Tally>) => Promise<void>;
}

async function run(): Promise<void> {
  const sets = { home: await startSet('home'), second: await startSet('second') };
  await link(sets);
  const { endpoints } = sets.home.cluster;
  const watched = await WatchedClient.connect(thisClient, { endpoints });
  await using client = watched.client;
  const job = await startJob(sets, watched);
  const [lost, snapshot] = [sets[args.restore], sets[args.restore].cluster.path('backup.snap')];
  const loaded = (act: () => Promise<unknown>) => (tallies: BySet<Tally>) => underLoad(job, tallies, act);
  const steps: readonly Step[] = [
    { name: 'first use', act: (tallies) => sweep(job, tallies, AHEAD_SHARE) },
    {
      name: 'rolling restart',
      act: loaded(() => restartAll(sets).then(() => seqctl(lost, 'snapshot', 'save', snapshot))),
    },
    { name: 'kill -9', hurts: 'home', act: loaded(() => crash(sets.home)) },
    { name: 'restore', hurts: args.restore, act: loaded(() => restore(sets, lost, snapshot)) },
  ];
  console.log(
    `2 sets of 3 stores and 2 AllocSvrs; ${shown(args.uids)} uids and ${shown(args.keys)} keys. ` +
      'Each step ends with a call on every counter.\n',
  );
  printRow('step', [
    'set',
    'step s',
    'sweep s',
    'calls',
    'failed',
    'jumps',
    'gaps',
    'repeats',
    'disorder',
    'slowest ms',
    'store MB',
    'alloc MB',
  ]);
  try {
    for (const step of steps) await runStep(job, step);
  } finally {
    await job.hot.close();
  }
  const retries = client.metrics().retries.map(({ reason, count }) => `${reason} ${shown(count)}`);
  console.log(
    `\nRetries: ${retries.join(', ') || 'none'}. ` +
      'A gap is a skip that an attempt which timed out accounts for. Any other skip is a jump.',
  );
  console.log(
    `The history checker saw ${shown(history.operations.length)} of the calls. ` +
      `Memory is the RSS of the set's largest node after the step.`,
  );
}

async function startSet(set: SetName): Promise<Roll> {
  const geometry = { firstUid: String(FIRST_UID[set]), lastUid: String(FIRST_UID[set] + UIDS_PER_SET - 1n) };
  const storeConfig = set === 'home' ? { geometry } : { geometry, keySlots: 0 };
  const cluster = await TestCluster.start({
    allocs: 2,
    storeConfig,
    placeOf: (name) => ({
      host: '127.0.0.1',
      env: { ...environmentOfUnit(`deploy/systemd/seqsvr-${name.split('-')[0]}.service`), SEQSVR_RUNTIME_DIR: '' },
    }),
  });
  clusters.push(cluster);
  return { cluster, program: PROGRAM };
}

async function link({ home, second }: BySet<Roll>): Promise<void> {
  await seqctl(home, 'set', 'add', 'second', '--home', 'home', '--seeds', second.cluster.storeEndpoints, '--yes');
}

async function startJob(sets: BySet<Roll>, watched: WatchedClient): Promise<Job> {
  const { client } = watched;
  const size = args.uids / 2;
  const uidAt = (set: SetName, index: number): bigint => FIRST_UID[set] + BigInt(scatter(index, args.bits));
  const keyAt = (index: number): string => `user/${index}`;
  const slotOf = await keyHashOf(sets.home.cluster);
  const hotKeys = keysAsUids(HOT_COUNT);
  const slots = Uint32Array.from({ length: args.keys + HOT_COUNT }, (_, at) =>
    slotOf(at < args.keys ? keyAt(at) : keyOf(hotKeys[at - args.keys]!)),
  );
  const shared = new Set(slots.toSorted().filter((slot, at, sorted) => slot === sorted[at - 1]));
  const isShared = (index: number): boolean => shared.has(slots[index]!);
  const populations = [
    ...SETS.map((set) => ({
      set,
      population: new Population({
        size,
        watched,
        idAt: (at) => uidAt(set, at),
        nextMany: (uids) => client.nextMany(uids),
      }),
    })),
    {
      set: 'home' as const,
      population: new Population({
        size: args.keys,
        watched,
        idAt: keyAt,
        nextMany: (keys) => client.nextManyKeys(keys),
        isShared,
      }),
    },
  ];
  const hotUids = SETS.flatMap((set) => Array.from({ length: HOT_COUNT }, (_, at) => uidAt(set, size + at)));
  const uids = [...hotUids, ...hotKeys.filter((_, at) => !isShared(args.keys + at))];
  const hot = await CallLoad.start({
    pattern: EVERY_CLIENT,
    clients: 2,
    endpoints: sets.home.cluster.endpoints,
    uids,
    history,
  });
  return { sets, populations, hot };
}

/** The cluster's own hash from a key to its slot. */
async function keyHashOf(cluster: TestCluster): Promise<(key: string) => number> {
  const pool = new ChannelPool({ clock: systemClock });
  try {
    const { routing } = await pool
      .to(cluster.addressOf('alloc-1'))
      .call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: ASK_LIMIT_MS });
    const keySlots = routing && tableFromWire(routing).keySlots;
    if (keySlots === undefined) throw new Error('the home set has no key slots');
    return (key) => keySlotOf(keySlots, Buffer.from(key));
  } finally {
    pool.close();
  }
}

async function runStep(job: Job, { name, hurts, act }: Step): Promise<void> {
  const tallies = { home: new Tally(), second: new Tally() };
  const [fromNs, fromMs] = [history.nowNs(), performance.now()];
  await act(tallies);
  const [stepSeconds, sweepFromMs] = [secondsSince(fromMs), performance.now()];
  const failedBefore = SETS.map((set) => tallies[set].failed);
  await sweep(job, tallies);
  const sweepSeconds = secondsSince(sweepFromMs);
  // A counter that does not answer after the step was not checked.
  for (const [at, set] of SETS.entries())
    if (set === hurts && tallies[set].failed > failedBefore[at]!)
      misses.push(`${name}, ${set}: calls still failed after the set was healthy`);
  await pause(SETTLE_MS);
  await job.hot.whileResting(async () => {
    tallyHistory(job.hot, tallies, fromNs);
    for (const set of SETS) {
      const { calls, failed, jumps, gaps, repeats, disorders, longestMs, examples } = tallies[set];
      printRow(name, [
        set,
        stepSeconds,
        sweepSeconds,
        ...[calls, failed, jumps, gaps, repeats, disorders, longestMs, ...memoryOf(job.sets[set].cluster)].map(shown),
      ]);
      for (const [kind, example] of examples)
        if (set !== hurts || kind === 'repeats' || kind === 'disorders')
          misses.push(`${name}, ${set}, ${kind}: ${example}`);
    }
  });
}

async function sweep({ populations }: Job, tallies: BySet<Tally>, share = 1): Promise<void> {
  for (const { set, population } of populations) await population.sweep(tallies[set], share);
}

async function underLoad({ populations }: Job, tallies: BySet<Tally>, act: () => Promise<unknown>): Promise<void> {
  const stop = new AbortController();
  const pace = { perSecond: args.rate / populations.length, signal: stop.signal };
  await Promise.all([
    act().finally(() => stop.abort()),
    ...populations.map(({ set, population }) => population.load(tallies[set], pace)),
  ]);
}

/**
 * Adds the calls on the hot counters since `fromNs`. The checker sees the whole history, because a repeat may span
 * steps.
 */
function tallyHistory(hot: CallLoad, tallies: BySet<Tally>, fromNs: number): void {
  const tallyOf = (uid = 0n): Tally => tallies[uid / UIDS_PER_SET === 1n ? 'second' : 'home'];
  for (const { uid, outcome, invokedNs, returnedNs } of history.operations) {
    if (returnedNs < fromNs) continue;
    const tally = tallyOf(uid);
    tally.calls += 1;
    tally.longestMs = Math.max(tally.longestMs, (returnedNs - invokedNs) / 1e6);
    if ('error' in outcome) tally.count('failed', () => `${uid}: ${outcome.error}`);
  }
  const { gaps, jumps } = hot.skips(fromNs);
  for (const { uid } of gaps) tallyOf(uid).gaps += 1;
  for (const { uid, from, to } of jumps) tallyOf(uid).count('jumps', () => `${uid} went from ${from} to ${to}`);
  for (const violation of checkHistory(history.operations).violations) {
    if (violation.operation.returnedNs < fromNs) continue;
    tallyOf(violation.uid).count(violation.kind === 'uniqueness' ? 'repeats' : 'disorders', () =>
      showViolations([violation]),
    );
  }
}

/** Restarts every node of both sets as docs/operations/changes.md says. */
async function restartAll(sets: BySet<Roll>): Promise<void> {
  for (const set of SETS) {
    await replaceStores(sets[set]);
    await replaceAllocs(sets[set]);
  }
}

/** Kills the Raft leader and an AllocSvr at once, and starts them again after the takeover. */
async function crash(roll: Roll): Promise<void> {
  const { cluster } = roll;
  const victims = [await cluster.leader(), 'alloc-1'];
  await Promise.all(victims.map((name) => cluster.kill(name)));
  await until(
    'alloc-2 has taken over',
    TAKEOVER_LIMIT_MS,
    async () => (await cluster.sectionsOf('alloc-1', 'alloc-2')).length === 0 || undefined,
  );
  await cluster.startAll();
  await untilHealthy(roll);
}

/**
 * Loses every node and disk of one set, restores it at the same addresses as the manual says, and links the sets
 * again.
 */
async function restore(sets: BySet<Roll>, lost: Roll, snapshot: string): Promise<void> {
  const { cluster } = lost;
  await cluster.killAll();
  const [id, folder] = [randomBytes(16).toString('hex'), cluster.path('restored')];
  for (const name of [...cluster.storeNames, ...cluster.allocNames]) {
    cluster.editConfig(name, (config) => ({ ...config, cluster: id }));
    renameSync(cluster.dataDirOf(name), cluster.path(`lost-${name}`));
  }
  const { code, stderr } = await cluster.run(
    'snapshot',
    'restore',
    snapshot,
    '--config',
    cluster.configOf('store-1'),
    '--data-dir',
    folder,
    '--bump',
    'auto',
    '--confirm',
    id,
  );
  if (code !== 0) throw new Error(`the restore ended with ${code}: ${stderr}`);
  for (const name of cluster.storeNames) renameSync(join(folder, name), cluster.dataDirOf(name));
  await cluster.startAll();
  await link(sets);
  for (const set of SETS) await untilHealthy(sets[set]);
}

/** The RSS of the largest store and of the largest AllocSvr, in MB. */
function memoryOf(cluster: TestCluster): number[] {
  const megabytesOf = (name: string): number =>
    Number(execFileSync('ps', ['-o', 'rss=', '-p', String(cluster.pidOf(name))], { encoding: 'utf8' })) / 1_024;
  return [cluster.storeNames, cluster.allocNames].map((names) => Math.max(...names.map(megabytesOf)));
}

function printRow(step: string, cells: readonly string[]): void {
  console.log(step.padEnd(16) + cells.map((cell) => cell.padStart(11)).join(''));
}

function shown(count: number): string {
  return Math.round(count).toLocaleString('en');
}

function secondsSince(fromMs: number): string {
  return ((performance.now() - fromMs) / 1_000).toFixed(1);
}
