import { expect } from 'chai';
import { stableAfterMsOf } from '../../src/model/stable.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import type { AnyOperation } from '../../src/verify/history.ts';
import { violation } from '../harness/violation.ts';
import { showEarly } from './early-reader.ts';
import { type Fault, type FaultKind, MOVE_FAULTS } from './fault-kinds.ts';
import { OnlineCheck } from './online-check.ts';
import { drawOptions, type SimOptions, type SyncOptions } from './options.ts';
import { clusterOf, ORDINARY } from './ordinary.ts';
import { type SimResult, simulate } from './run.ts';
import type { StoreHost } from './store-host.ts';

const SYNC: SyncOptions = {
  writeTimeoutMs: 2_000,
  writesPerSecond: 2,
  plainShare: 0,
  troubleShare: 0,
  readers: ['watch', 'watch'],
  faults: [],
};

/** Two attempts that go to the wrong store take 250 ms each. The rest is for the queues of starved processes. */
const FIRST_RENEWAL_MAX_MS = 600;
const SHOWN_WITHIN_MS = 500;

describe('fixed scenarios of a simulated cluster', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  it(`starved CPU, leader killed: all renew within ${FIRST_RENEWAL_MAX_MS} ms of the new leader`, async () => {
    for (const isSilent of [false, true]) {
      for (let seed = 1; seed <= 4; seed++) {
        const tookMs = await firstRenewalsAfterMs(seed, { isSilent });
        expect(tookMs, `seed ${seed}, silent: ${isSilent}`).to.be.at.most(FIRST_RENEWAL_MAX_MS);
      }
    }
  });

  it('a live owner is reported dead: no repeat, STRICT stays in order, and the checkers find the rest', async () => {
    for (let seed = 1; seed <= 3; seed++) {
      const operations = await cutOffOwner(seed, { isReportedDead: true });
      expect(faultsIn(operations, isStrict), violation(`uniqueness or STRICT order, seed ${seed}`)).to.deep.equal([]);
      expect(
        faultsIn(operations, () => true),
        `seed ${seed}`,
      ).to.deep.equal(['order']);
      const kinds = checkHistory(operations).violations.map(({ kind }) => kind);
      expect(kinds, violation(`uniqueness, seed ${seed}`)).not.to.include('uniqueness');
      expect(kinds, `seed ${seed}`).to.include('order');
    }
  });

  it('the same owner is only cut off: all calls stay in order', async () => {
    const operations = await cutOffOwner(1, { isReportedDead: false });
    expect(
      faultsIn(operations, () => true),
      violation('order'),
    ).to.deep.equal([]);
  });

  it('all stores replaced: AllocSvrs learn the new addresses, and find them again after a restart', async () => {
    const { situations } = await play('replaceStores', 10_000);
    expect(situations.get('stores.foundBySavedAddress')).to.be.at.least(1);
  });

  it('a store missed the addition of the leader: it catches up', async () => {
    const { away, reach, hasCaughtUp } = await missAddition();
    away.start();
    await reach('it has caught up', hasCaughtUp);
  });

  it('a store missed the addition of the only possible leader: it votes for it', async () => {
    const { cluster, away, others, added, reach, stop, hasCaughtUp } = await missAddition();
    for (const host of others) stop(host);
    // This entry makes the new store's log the longest.
    cluster.setArbiterPaused(true);
    await reach('no leader', () => cluster.leader === undefined);
    for (const host of [away, others[0]]) host.start();
    await reach('it has caught up', hasCaughtUp);
    expect(cluster.leader).to.equal(added.node);
  });

  it('a store missed an addition and has no live peer address: it waits for one in its config', async () => {
    const { cluster, away, others, added, reach, stop, hasCaughtUp } = await missAddition();
    await cluster.world.run(1_000, () => false);
    cluster.ask('remove', (leader) => leader.members.remove(others[0].name));
    await reach('three voters', () => others[0].isRemoved);
    stop(others[1]);
    away.start();
    await cluster.world.run(5_000, () => false);
    expect(cluster.leader).to.equal(undefined);
    away.kill();
    away.members = added.node!.state.members;
    away.start();
    await reach('it has caught up', hasCaughtUp);
  });

  it('all seeds of another set dead: clients learn the new ones from the home set', async () => {
    expect((await play('seedsChange', 4_000)).situations.get('sets.servedAtNewSeed')).to.be.at.least(1);
  });

  it('a suspect section is sealed while its owner queries the store: the owner keeps running', async () => {
    const { situations } = await play('falseFloor', 1_500);
    expect(situations.get('sections.suspectSealed')).to.be.at.least(1);
    expect(situations.get('alloc.fatal')).to.equal(undefined);
  });

  it('neighbouring sections with equal ceilings keep their own bases', async () => {
    const { situations } = await play('equalCeilings', 1_500, {
      allocCount: 2,
      raiseBy: 3,
      rangeShare: 0.3,
      sectionCount: 12,
      uidCount: 12,
    });
    expect(situations.get('sections.equalCeilings')).to.be.at.least(1);
  });

  it('prompt writers: readers do not wait for the write timeout', async () => {
    const { readerLagMs } = await play('transfer', 3_000, {
      sync: SYNC,
      allocCount: 1,
      uidCount: 1,
      keys: { slotCount: 100_000, slotsPerSection: 50_000 },
    });
    // The readers start before the cluster serves, and may then be in a backoff of up to 500 ms.
    expect(readerLagMs).to.be.within(1, 600);
  });

  for (const [kind, everyMs, situation] of [
    ['inboxMove', 250, 'move.withReservation'],
    ['ownerRestart', 700, 'alloc.handoffInstalled'],
    ['allRestart', 2_500, 'file.withReservation'],
  ] as const) {
    it(`planned moves (${kind}) with open writes: readers do not wait for the write timeout`, async () => {
      const sync = { ...SYNC, writeTimeoutMs: 10_000, writesPerSecond: 20 };
      const { readerLagMs, situations } = await play(kind, everyMs, {
        sync,
        keys: { slotCount: 100_000, slotsPerSection: 50_000 },
      });
      expect(situations.get(situation)).to.be.at.least(1);
      // No node serves while all AllocSvrs restart, and readers must then wait for their backoff to end.
      expect(readerLagMs).to.be.within(1, kind === 'allRestart' ? 2_000 : 500);
    });
  }

  it('planned moves among crashes, slow writers and plain numbers: readers miss nothing', async () => {
    const sync = {
      ...SYNC,
      writesPerSecond: 3,
      plainShare: 0.1,
      troubleShare: 0.3,
      readers: ['watch', 'stability'],
    } as const;
    const moves = { faults: ['inboxMove', ...MOVE_FAULTS], everyMs: 1_000 } as const;
    const { violations, situations } = await simulate(
      drawOptions(1, { ...ORDINARY, safetyMs: 40_000, sync: { ...sync, moves } }),
    );
    expect(violations, violation('the simulator found a broken invariant')).to.deep.equal([]);
    expect([...situations.keys()]).to.include.members([
      'move.withReservation',
      'move.withPlainNumbers',
      'move.withGrantWait',
      'file.withReservation',
    ]);
  });

  it('owners change faster than the write timeout: plain numbers trail by about one timeout', async () => {
    const { readerLagMs, situations } = await play('rebalance', 300, {
      sync: { ...SYNC, plainShare: 1 },
      sectionCount: 1,
    });
    expect(situations.get('move.withPlainNumbers')).to.be.at.least(10);
    expect(readerLagMs).to.be.within(SYNC.writeTimeoutMs, stableAfterMsOf({ ...ORDINARY, ...SYNC }) + 500);
  });

  for (const trouble of ['a dead writer', 'a killed owner'] as const) {
    it(`behind ${trouble}: an early reader shows every record within ${SHOWN_WITHIN_MS} ms`, async () => {
      const { shownAfterMs, earlyCount } = await showEarly(clusterOf(1, { uidsPerSection: 200 }), trouble);
      expect(earlyCount).to.be.above(100);
      expect(Math.max(...shownAfterMs)).to.be.at.most(SHOWN_WITHIN_MS);
    });
  }

  it('write timeout changes while owners are cut off: no record is missed, and lowerings end', async () => {
    const sync: SyncOptions = {
      ...SYNC,
      writeTimeoutMs: 200,
      writesPerSecond: 6,
      troubleShare: 0.5,
      faults: ['writeTimeoutLower'],
    };
    // These seeds give small raises early and late in a lowering. The last seed cuts the owner off.
    const dice = [4, 8, 9, 3];
    const schedule = [500, 2_000, 10_000, 23_000].map(
      (atMs, at): Fault => ({ kind: 'writeTimeoutLower', atMs, dice: dice[at]! }),
    );
    const { violations, situations } = await simulate(
      drawOptions(1, { ...ORDINARY, sync, safetyMs: 35_000 }),
      schedule,
    );
    expect(violations, violation('the simulator found a broken invariant')).to.deep.equal([]);
    expect([...situations.keys()]).to.include.members([
      'timeout.raisedWhileLowering',
      'timeout.raisedAfterLowering',
      'timeout.missedByOwner',
    ]);
  });

  it('detects a missed record when clock drift exceeds the bound', async () => {
    const sync = { ...SYNC, troubleShare: 0.5 };
    const { violations } = await simulate(
      drawOptions(1, { ...ORDINARY, sync, skewPpm: 500_000, driftPpm: 0, marginMs: 0 }),
    );
    expect(violations[0]?.kind).to.equal('reading');
  });
});

/** Injects one kind of fault at a fixed interval, and expects no violation. */
async function play(kind: FaultKind, everyMs: number, overrides: Partial<SimOptions> = {}): Promise<SimResult> {
  const schedule = Array.from(
    { length: ORDINARY.safetyMs / everyMs },
    (_, at): Fault => ({ kind, atMs: (at + 0.5) * everyMs, dice: at }),
  );
  const result = await simulate(drawOptions(1, { ...ORDINARY, faults: [kind], ...overrides }), schedule);
  expect(result.violations, violation('the simulator found a broken invariant')).to.deep.equal([]);
  return result;
}

/**
 * Returns the time from a leader's election until the last AllocSvr has renewed its lease. Every event of a server
 * takes 5 ms, and STRICT calls and raises search for the leader too. With `isSilent`, the old leader's machine drops
 * connections instead of refusing them.
 */
async function firstRenewalsAfterMs(seed: number, { isSilent }: { readonly isSilent: boolean }): Promise<number> {
  const { cluster, bugs } = clusterOf(seed, { clientCount: 5, strictShare: 0.5, raiseBy: 3 });
  const { world, net, stores, allocs } = cluster;
  cluster.start();
  cluster.startClients();
  await world.run(3_000, () => false);
  for (const { process } of [...stores, ...allocs]) process?.busy({ turnMs: 5, forMs: 60_000 });
  await world.run(1_000, () => false);
  const old = stores.find(({ node }) => node?.isLeading === true)!;
  for (const { name } of isSilent ? [...stores, ...allocs] : []) net.cut(old.name, name);
  cluster.down(old, 60_000, () => old.kill());
  await world.run(20_000, () => cluster.leader !== undefined);
  const electedMs = world.nowMs;
  const waiting = new Set(allocs);
  cluster.allocObservers.push((host, { type }) => type === 'leaseRenewed' && waiting.delete(host));
  await world.run(20_000, () => waiting.size === 0);
  expect(bugs).to.deep.equal([]);
  return world.nowMs - electedMs;
}

/** Cuts an owner and half of the clients off from everything else for more than a lease. Returns all calls. */
async function cutOffOwner(
  seed: number,
  { isReportedDead }: { readonly isReportedDead: boolean },
): Promise<readonly AnyOperation[]> {
  const calls = { callsPerSecond: 5, strictShare: 0.1, currentShare: 0, manyShare: 0, advanceShare: 0 };
  const { cluster, bugs } = clusterOf(seed, { ...calls, clientCount: 16, sectionCount: 1, uidCount: 1 });
  const { world, net, stores, allocs, clients, recorder } = cluster;
  cluster.start();
  await world.run(5_000, () => false);
  cluster.startClients();
  await world.run(1_000, () => false);
  const owner = allocs.find(({ name }) => name === cluster.leader?.state.sections[0]?.owner?.allocId)!;
  const island = [owner, ...clients.slice(0, clients.length / 2)].map(({ name }) => name);
  for (const { name } of [...stores, ...allocs, ...clients]) {
    for (const inside of island.includes(name) ? [] : island) {
      net.cut(name, inside);
      net.cut(inside, name);
    }
  }
  const cutNs = recorder.stamp();
  if (isReportedDead) cluster.reportDeath(owner);
  await world.run(5_000, () => false);
  net.healAll();
  await world.run(2_000, () => false);
  expect(bugs).to.deep.equal([]);
  const strict = recorder.operations.filter((call) => isStrict(call) && call.invokedNs > cutNs);
  expect(strict.filter(({ outcome }) => outcome.type === 'numbers')).not.to.have.length(0);
  return recorder.operations;
}

function isStrict({ client }: AnyOperation): boolean {
  return client.endsWith('!');
}

/** The kinds of violation that the online check finds. */
function faultsIn(operations: readonly AnyOperation[], holdsOrder: (operation: AnyOperation) => boolean): string[] {
  const kinds = new Set<string>();
  const online = new OnlineCheck({ report: (kind) => void kinds.add(kind), holdsOrder });
  for (const operation of operations) online.check(operation);
  return [...kinds];
}

/** Adds a store, which then leads, while one founder is down. */
async function missAddition() {
  const { cluster, bugs } = clusterOf(1, { allocCount: 1 });
  const reach = async (what: string, isSo: () => boolean): Promise<void> => {
    await cluster.world.run(15_000, isSo);
    expect(bugs).to.deep.equal([]);
    expect(isSo(), what).to.equal(true);
  };
  const stop = (host: StoreHost): boolean => cluster.down(host, 600_000, () => host.kill());
  const [away, ...others] = cluster.founders as [StoreHost, StoreHost, StoreHost];
  cluster.start();
  await reach('the bootstrap', () => away.node?.state.cluster !== undefined);
  await cluster.world.run(3_000, () => false);
  stop(away);
  const added = cluster.addStore();
  await reach('four voters', () => added.node?.raft.confState.voters.length === 4);
  cluster.ask('transfer', (leader) => leader.transferLeader(added.name));
  await reach('the new store leads', () => added.node?.isLeading === true);
  const hasCaughtUp = (): boolean => cluster.leader !== undefined && away.node?.stateHash === cluster.leader.stateHash;
  return { cluster, away, others, added, reach, stop, hasCaughtUp };
}
