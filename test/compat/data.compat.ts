import { readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import * as currentClient from '../../src/client/client.ts';
import { messageOf } from '../../src/base/errors.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { lastSeqsOf, since } from '../harness/history/history-figures.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { until } from '../harness/until.ts';
import { projectRoot } from '../harness/project-root.ts';
import { figure } from '../harness/figure.ts';
import {
  MIGRATED_LEVEL,
  clientOf,
  describeEachRelease,
  hasKeys,
  hasOwnCeilings,
  PREVIOUS_RELEASE,
  type Release,
  type Released,
  releasedOrSkip,
} from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { markViolations, violation } from '../harness/violation.ts';
import { expectOwnCeilings, LARGE_SEQ } from './own-ceilings.ts';
import { operate } from './usage.ts';
import { type Decision, decisionsOf, viewOf, type ClusterView } from './view.ts';

const SECTIONS = 12;
const UIDS_PER_SECTION = 100;
const GEOMETRY = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
/** So few that the log of a used store begins with a snapshot, and numbers so few at a time that it soon does. */
const KEEP_LOG_ENTRIES = 20;
const RAISE_BY = 20;
/** Two are enough to move sections. */
const ALLOCS = 2;
const KEYS = ['inbox/ada', 'caf\u00e9', '0'];
/** Each gets a ceiling of its own, from the version that it names. */
const LARGE_KEYS = { released: 'large/released', current: 'large/current' };
const ALL_CALLED_LIMIT_MS = 20_000;
const COMPACTED_LIMIT_MS = 30_000;
const REMOVED_LIMIT_MS = 30_000;
const REFUSED_LIMIT_MS = 30_000;

for (const ending of ['a clean stop', 'kill -9'] as const) {
  describeEachRelease(`data of the released program after ${ending}`, function (release) {
    defineStory.call(this, release, ending);
  });
}

/**
 * One story on real processes: a cluster of the released program is used and ends, and this program opens its data and
 * goes on. One history of all calls from start to end shows whatever is handed out twice or out of order.
 */
function defineStory(this: Mocha.Suite, release: Release, ending: 'a clean stop' | 'kill -9'): void {
  this.timeout(120_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS * 2 }, (_, at) =>
    BigInt((at % SECTIONS) * UIDS_PER_SECTION + Math.floor(at / SECTIONS) * 70),
  );
  const history = new History();
  const clusters: TestCluster[] = [];
  let released: Released;
  let old: Seqctl;
  let current: Seqctl;
  /** The client of the program that the nodes run. */
  let library: typeof currentClient;
  let cluster: TestCluster;
  let load: CallLoad | undefined;
  let last = new Map<bigint, bigint>();
  /** The last number of each key. Empty for a release without keys. */
  let lastOfKeys = (hasKeys(release) ? KEYS : []).map(() => 0n);
  let view: ClusterView;
  let decisions: readonly Decision[];
  let hasFailed = false;

  before(async function () {
    released = await releasedOrSkip(this, release);
    old = await Seqctl.of(released.root);
    current = await Seqctl.of(projectRoot);
    library = await clientOf(released);
    cluster = await TestCluster.start({
      program: released.main,
      allocs: ALLOCS,
      storeConfig: { geometry: GEOMETRY, keepLogEntries: KEEP_LOG_ENTRIES, raiseBy: RAISE_BY },
    });
    clusters.push(cluster);
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    for (const one of clusters) console.error(one.lastWords());
  });

  after(async () => {
    await load?.close();
    for (const one of clusters) await one.dispose({ keep: hasFailed });
  });

  it('is created under load with member changes, section moves and changed settings', async function () {
    await startLoad(cluster);
    await countKeys(cluster, 'by one');
    await enlarge(LARGE_KEYS.released);
    await operate({ cluster, seqctl: old, geometry: GEOMETRY });
    const leader = await cluster.leader();
    const gone = cluster.storeNames.find((name) => name !== leader)!;
    const address = await cluster.startJoiner('store-4');
    await old.ok(`member replace ${gone} store-4 ${address} --yes`, cluster.storeEndpoints);
    await cluster.ended(gone, REMOVED_LIMIT_MS);
    cluster.forget(gone);
    let moveCount = 128;
    const starts = await until('every log begins with a snapshot', COMPACTED_LIMIT_MS, async () => {
      // The load alone may need no further raise, and so add no entry.
      await old.ok(`policy set --moves ${(moveCount += 1)} --yes`, cluster.storeEndpoints);
      const firsts = await Promise.all(
        cluster.storeNames.map(async (name) => (await cluster.storeStatus(name)).firstIndex),
      );
      return firsts.every((index) => index > KEEP_LOG_ENTRIES) ? firsts : undefined;
    });
    await old.ok(`snapshot save ${cluster.path('old.snap')}`, cluster.storeEndpoints);
    await remember(old);
    figure(this, `${decisions.length} decisions; the logs begin at entry ${starts.join(', ')}`);
  });

  if (ending === 'a clean stop') {
    it('opens all data after a clean stop, and no counter jumps', async function () {
      await stopCleanly();
      await startAs(PROGRAM);
      figure(this, await goOnByOne());
      await expectTheSame(current);
      await expectLevel();
    });
  }

  if (ending === 'a clean stop' && release === PREVIOUS_RELEASE) {
    it('rolls back to the released version, and no counter jumps', async function () {
      await enlarge(LARGE_KEYS.current);
      await operate({ cluster, seqctl: current, geometry: GEOMETRY });
      await current.ok(`snapshot save ${cluster.path('new.snap')}`, cluster.storeEndpoints);
      expect((await old.ok(`snapshot verify ${cluster.path('new.snap')}`))['verdict']).to.equal('OK');
      await remember(current);
      await stopCleanly();
      await startAs(released.main);
      figure(this, await goOnByOne());
      await expectTheSame(old);
      for (const key of Object.values(LARGE_KEYS)) {
        const { leader } = await old.ok(`route explain --key ${key}`, cluster.storeEndpoints);
        expect(leader, key).to.include({ hasOwnCeiling: true });
      }
    });
  }

  if (ending === 'kill -9') {
    it('opens all data after kill -9 of every node under load', async () => {
      await cluster.killAll();
      if (release.level < MIGRATED_LEVEL) await expectTooOld(cluster.storeNames[0]!, cluster.allocNames[0]!);
      await startAs(PROGRAM);
      await load!.close();
      await startLoad(cluster);
      await countKeys(cluster, 'above');
      await checkLarge(cluster, [LARGE_KEYS.released]);
      await expectTheSame(current);
      await expectLevel();
    });

    it('restores a released snapshot into a new cluster, above every number', async function () {
      await load!.close();
      await cluster.killAll();
      const restored = await TestCluster.prepare({ allocs: ALLOCS, storeConfig: { geometry: GEOMETRY } });
      clusters.push(restored);
      const folder = restored.path('restored');
      const config = restored.configOf('store-1');
      const restore = `snapshot restore ${cluster.path('old.snap')} --config ${config} --data-dir ${folder}`;
      const { bump } = await current.ok(`${restore} --bump auto --confirm ${restored.clusterId}`);
      for (const name of restored.storeNames) renameSync(join(folder, name), restored.dataDirOf(name));
      await restored.startAll();
      await startLoad(restored);
      await countKeys(restored, 'above');
      await checkLarge(restored, [LARGE_KEYS.released], BigInt(String(bump)));
      const { policy, pinned } = await viewOf(current, restored.storeEndpoints);
      expect([policy, pinned.map(({ section }) => section)]).to.deep.equal([
        view.policy,
        view.pinned.map(({ section }) => section),
      ]);
      figure(this, `raised by ${String(bump)}`);
    });
  }

  it('returned unique, ordered numbers throughout', async function () {
    await load!.close();
    const { violations, answeredCount } = checkHistory(history.operations);
    figure(this, `${answeredCount} calls checked, ${violations.length} violations`);
    expect(violations.length, markViolations(violations)).to.equal(0);
  });

  /** Older data is migrated, but no further than necessary. */
  async function expectLevel(): Promise<void> {
    const { level } = await cluster.storeStatus(await cluster.leader());
    expect(level).to.equal(Math.max(release.level, MIGRATED_LEVEL));
  }

  /** Starts the other stores with this program, and these nodes with the released one. Afterwards nothing runs. */
  async function expectTooOld(store: string, alloc: string): Promise<void> {
    const upgraded = cluster.storeNames.filter((name) => name !== store);
    for (const name of upgraded) cluster.useProgram(name, PROGRAM);
    await Promise.all(upgraded.map((name) => cluster.start(name)));
    for (const name of [store, alloc]) {
      const start = await cluster.start(name).then(() => '', messageOf);
      await until(`${name} is refused`, REFUSED_LIMIT_MS, () => {
        const logs = [name, ...upgraded].map((node) => readFileSync(cluster.logOf(node), 'utf8'));
        return [start, ...logs].some((text) => text.includes(`${name} is too old to run beside`)) || undefined;
      });
    }
    await cluster.killAll();
  }

  async function countKeys(on: TestCluster, growth: 'by one' | 'above'): Promise<void> {
    await using client = await library.SeqClient.connect({ endpoints: on.endpoints, timeoutMs: ALL_CALLED_LIMIT_MS });
    const numbers = await Promise.all(lastOfKeys.map((_, at) => client.key(KEYS[at]!).next()));
    const what = `keys that stood at ${lastOfKeys.join(', ')}`;
    const repeated = numbers.filter((seq, at) => seq <= lastOfKeys[at]!);
    expect(repeated, violation(what)).to.deep.equal([]);
    if (growth === 'by one') expect(numbers, what).to.deep.equal(lastOfKeys.map((seq) => seq + 1n));
    lastOfKeys = numbers;
  }

  async function enlarge(key: string): Promise<void> {
    if (!hasOwnCeilings(release)) return;
    await using client = await library.SeqClient.connect({
      endpoints: cluster.endpoints,
      timeoutMs: ALL_CALLED_LIMIT_MS,
    });
    await client.key(key).advance(LARGE_SEQ);
  }

  async function checkLarge(on: TestCluster, keys: readonly string[], bump?: bigint): Promise<void> {
    if (!hasOwnCeilings(release)) return;
    await using client = await library.SeqClient.connect({ endpoints: on.endpoints, timeoutMs: ALL_CALLED_LIMIT_MS });
    await expectOwnCeilings(client, keys, bump);
  }

  /** Resolves once every uid was called. */
  async function startLoad(on: TestCluster): Promise<void> {
    const fromNs = history.nowNs();
    const clients = { first: library, second: library };
    load = await CallLoad.start({ pattern: ONE_CALLER_EACH, endpoints: on.endpoints, uids, history, clients });
    await untilAllCalled(fromNs);
  }

  async function untilAllCalled(fromNs: number): Promise<void> {
    await until('every uid was called', ALL_CALLED_LIMIT_MS, () => {
      const calls = history.operations.filter(({ invokedNs }) => invokedNs >= fromNs);
      return lastSeqsOf(calls).size === uids.length || undefined;
    });
  }

  /**
   * A call that is under way while the last AllocSvr ends may take a number that nobody gets: so the load ends first.
   */
  async function stopCleanly(): Promise<void> {
    await load!.close();
    last = lastSeqsOf(history.operations);
    expect([...(await cluster.stopAll())].filter(([, end]) => end !== 0)).to.deep.equal([]);
  }

  async function startAs(program: string): Promise<void> {
    for (const name of [...cluster.storeNames, ...cluster.allocNames]) cluster.useProgram(name, program);
    library = program === PROGRAM ? currentClient : await clientOf(released);
    await cluster.startAll();
  }

  /**
   * Starts the load anew, and compares the first number of each uid with the one before the stop. Returns the figure.
   */
  async function goOnByOne(): Promise<string> {
    const fromNs = history.nowNs();
    await startLoad(cluster);
    const first = lastSeqsOf(since(history.operations, fromNs).reverse());
    const jumped = uids.filter((uid) => first.get(uid) !== last.get(uid)! + 1n);
    expect(jumped, 'uids whose counters jumped').to.deep.equal([]);
    await countKeys(cluster, 'by one');
    return `${jumped.length} of ${uids.length} counters jumped`;
  }

  async function remember(seqctl: Seqctl): Promise<void> {
    view = await viewOf(seqctl, cluster.storeEndpoints);
    decisions = await decisionsOf(seqctl, cluster.storeEndpoints);
  }

  /** As `seqctl` shows it, the cluster is the one that was remembered, and its history has only grown. */
  async function expectTheSame(seqctl: Seqctl): Promise<void> {
    expect(await viewOf(seqctl, cluster.storeEndpoints)).to.deep.equal(view);
    const after = await decisionsOf(seqctl, cluster.storeEndpoints);
    const kept = decisions.slice(decisions.findIndex(({ number }) => number === after[0]?.number));
    expect(after.slice(0, kept.length)).to.deep.equal(kept);
  }
}
