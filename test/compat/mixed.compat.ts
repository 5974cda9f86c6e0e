import { expect } from 'chai';
import { systemRandom } from '../../src/base/random.ts';
import { SeqClient } from '../../src/client/client.ts';
import { decodeCommand } from '../../src/store/state/command-codec.ts';
import { findIdentity, openDataDir } from '../../src/store/storage/data-dir.ts';
import { DiskStorage } from '../../src/store/storage/raft-storage.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { failedOf } from '../harness/history/history-figures.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { until } from '../harness/until.ts';
import { projectRoot } from '../harness/project-root.ts';
import { figure } from '../harness/figure.ts';
import { describePreviousRelease, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { markViolations, violation } from '../harness/violation.ts';
import { LARGE_SEQ } from './own-ceilings.ts';
import { operate } from './usage.ts';

const SECTIONS = 12;
const UIDS_PER_SECTION = 100;
const GEOMETRY = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
const RAISE_BY = 20;
/** Raises under each leader, one entry each. Stores compare their states after every hundredth entry. */
const RAISES = 100;
const AGREED_LIMIT_MS = 20_000;

/** Every kind of entry that the released program writes into its log. */
const KINDS = [
  'init',
  'member',
  'register',
  'assign',
  'raise',
  'planMove',
  'release',
  'drain',
  'resume',
  'reportDeath',
  'removeAlloc',
  'pin',
  'setPolicy',
  'setLease',
  'settleWait',
  'setSets',
];

/**
 * StoreSvrs of both versions in one group, each leading for a while: whatever one writes, the others must apply as it
 * does.
 */
describePreviousRelease('a group of stores of both versions', function (release) {
  this.timeout(120_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS }, (_, at) => BigInt(at * UIDS_PER_SECTION));
  const history = new History();
  let released: Released;
  let old: Seqctl;
  let current: Seqctl;
  let cluster: TestCluster;
  let load: CallLoad | undefined;
  let hasFailed = false;

  before(async function () {
    released = await releasedOrSkip(this, release);
    old = await Seqctl.of(released.root);
    current = await Seqctl.of(projectRoot);
    cluster = await TestCluster.prepare({ allocs: 2, storeConfig: { geometry: GEOMETRY, raiseBy: RAISE_BY } });
    for (const name of ['store-1', 'alloc-1']) cluster.useProgram(name, released.main);
    await cluster.startAll();
    load = await CallLoad.start({ pattern: ONE_CALLER_EACH, endpoints: cluster.endpoints, uids, history, clients: 2 });
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
  });

  after(async () => {
    await load?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it('replicates with one released store among three, whichever leads', async function () {
    await leadBy('store-2');
    await operate({ cluster, seqctl: old, geometry: GEOMETRY });
    await raise(RAISES);
    await leadBy('store-1');
    await raise(RAISES);
    figure(this, await agreed());
  });

  it('replicates with two released stores among three, whichever leads', async function () {
    expect(await cluster.stop('store-2')).to.equal(0);
    cluster.useProgram('store-2', released.main);
    await cluster.start('store-2');
    await leadBy('store-2');
    await operate({ cluster, seqctl: current, geometry: GEOMETRY });
    await raise(RAISES);
    await leadBy('store-3');
    await raise(RAISES);
    figure(this, await agreed());
  });

  it('adds and removes a member of either version', async function () {
    for (const [name, program] of [
      ['store-4', released.main],
      ['store-5', PROGRAM],
    ] as const) {
      const address = await cluster.startJoiner(name, program);
      await current.ok(`member add ${name} ${address}`, cluster.storeEndpoints);
      await agreed();
      await current.ok(`member remove ${name} --yes`, cluster.storeEndpoints);
      await cluster.ended(name, AGREED_LIMIT_MS);
      cluster.forget(name);
    }
    figure(this, await agreed());
  });

  it('replicated every entry type, and no call failed or jumped', async function () {
    await load!.close();
    const { operations } = history;
    const { jumps, gaps } = load!.skips();
    await cluster.stopAll();
    const kinds = await kindsIn(cluster.dataDirOf('store-3'));
    expect([...kinds.keys()]).to.include.members(KINDS);
    expect([failedOf(operations), jumps]).to.deep.equal([[], []]);
    const { violations } = checkHistory(operations);
    expect(violations.length, markViolations(violations)).to.equal(0);
    // At least one for each raise that was made for its entry.
    expect(kinds.get('raise')).to.be.above(4 * RAISES);
    const entries = [...kinds.values()].reduce((sum, count) => sum + count, 0);
    const calls = `${operations.length} calls, 0 failed, 0 jumps, ${gaps.length} gaps after timeouts`;
    figure(this, `${entries} entries of ${kinds.size} kinds; ${calls}`);
  });

  async function leadBy(name: string): Promise<void> {
    if ((await cluster.leader()) !== name) await current.ok(`leader transfer ${name}`, cluster.storeEndpoints);
    expect(await cluster.leader()).to.equal(name);
  }

  /** An advance beyond its window makes the owner raise first: one entry each. On uids that nobody else calls. */
  async function raise(count: number): Promise<void> {
    const client = await SeqClient.connect({ endpoints: cluster.endpoints });
    try {
      // Each leader also replicates an own ceiling.
      await client.key(`large/${await cluster.leader()}`).advance(LARGE_SEQ);
      for (let raised = 0; raised < count; raised += 1) {
        const uid = BigInt((raised % SECTIONS) * UIDS_PER_SECTION + 1);
        const { seq } = await client.current(uid);
        await client.advance(uid, seq + BigInt(RAISE_BY * 1_000));
      }
    } finally {
      await client.close();
    }
  }

  /**
   * Every store is seen at an index of another one with its very state, none was ever found to differ, and none is
   * quarantined.
   */
  async function agreed(): Promise<string> {
    const hashes = await until('every store was compared', AGREED_LIMIT_MS, async () => {
      const { endpoints } = await current.ok('endpoint hash', cluster.storeEndpoints);
      const lines = endpoints as { readonly name: string; readonly verdict: string; readonly appliedIndex: string }[];
      return lines.every(({ verdict }) => verdict !== 'alone') && lines.length === cluster.storeNames.length
        ? lines
        : undefined;
    });
    expect(
      hashes.map(({ verdict }) => verdict),
      violation('the replicas differ'),
    ).not.to.include('differs');
    expect(hashes.map(({ name, verdict }) => `${name} ${verdict}`)).to.deep.equal(
      cluster.storeNames.map((name) => `${name} same`),
    );
    for (const name of cluster.storeNames) {
      expect(cluster.logHas(name, 'stateDiffers'), violation(`${name} reported another state`)).to.equal(false);
      expect((await cluster.storeStatus(name)).quarantine, name).to.equal(undefined);
    }
    return `same state at entry ${hashes[0]?.appliedIndex}`;
  }
});

/** How many entries of each kind the log of a stopped store has. */
async function kindsIn(folder: string): Promise<ReadonlyMap<string, number>> {
  const identity = await findIdentity(folder);
  if (identity === undefined) throw new Error(`${folder} is no data directory`);
  const dataDir = await openDataDir(folder, { ...identity, random: systemRandom });
  const fail = (error: unknown): never => {
    throw error;
  };
  const { storage } = await DiskStorage.open(dataDir, { type: 'joining' }, fail);
  try {
    const kinds = new Map<string, number>();
    for (const { type, data } of storage.entries(storage.firstIndex, storage.lastIndex, Number.MAX_SAFE_INTEGER)) {
      const kind = type !== 'normal' ? type : data.length === 0 ? 'noop' : decodeCommand(data).type;
      kinds.set(kind, (kinds.get(kind) ?? 0) + 1);
    }
    return kinds;
  } finally {
    await storage.close();
  }
}
