import { expect } from 'chai';
import { makeKeySlots, servedKeySlotsOf } from '../../../../src/model/keys.ts';
import { DEFAULT_POLICY } from '../../../../src/model/policy.ts';
import { diffTables, forEachChange, patchTable } from '../../../../src/model/routing-delta.ts';
import { keyRouteRowsOf, routeRowsOf } from '../../../../src/model/routing.ts';
import { deltaFromWire, deltaToWire, tableFromWire, tableToWire } from '../../../../src/rpc/codec/model.ts';
import { RoutingDelta, RoutingTable } from '../../../../src/rpc/gen/seqsvr/v1/common.ts';
import { expiredCountOf, pauseOf } from '../../../../src/store/api/admin-service.ts';
import { RouteHistory } from '../../../../src/store/api/route-history.ts';
import {
  isRecovered,
  mayHaveLostEntries,
  recoverState,
  restoreState,
} from '../../../../src/store/snapshot/restart-state.ts';
import type { Command } from '../../../../src/store/state/command.ts';
import { AUDIT_MAX } from '../../../../src/store/state/state.ts';
import { CLUSTER_ID, dump, GENERATION, INIT, MOTIVE, run, show, TestReplica } from '../../../harness/fixtures/store.ts';

const [A, B] = [run('a1'), run('b2')];
/** Sections 70 to 139, which begin inside the last block of the uids. */
const SLOTS = makeKeySlots(70 * 16, Buffer.alloc(16, 7));
const ENABLE = { type: 'enableKeys', keySlots: SLOTS, bump: 0n, ...MOTIVE } as const;
const RETIRE = { type: 'retireKeys', ...MOTIVE } as const;
const RESTART = { generation: GENERATION + 1, bump: 5_000n };
const memberOf = (id: number) => ({
  id,
  name: `s${id}`,
  nodeUuid: String(id).padStart(32, '0'),
  peerAddress: 's:2',
  address: 's:1',
});
const timeout = (writeTimeoutMs: number): Command => ({ type: 'raiseWriteTimeout', writeTimeoutMs, ...MOTIVE });
const recover = ({ state }: TestReplica) => recoverState(state, { ...RESTART, member: memberOf(70_000) });
const restore = ({ state }: TestReplica) =>
  restoreState(state, { wallMs: 0, ...RESTART, clusterId: 'e'.repeat(32), members: [memberOf(1)], isRehearsal: false });

function joinMap(home: 'own' | 'other'): Command {
  const own = { name: 'own', firstUid: 0n, lastUid: 699n, seeds: ['s:1'], clusterId: CLUSTER_ID };
  const other = { name: 'other', firstUid: 700n, lastUid: 799n, seeds: ['o:1'], clusterId: 'd'.repeat(32) };
  return {
    type: 'setSets',
    basedOn: 0,
    isCopy: home === 'other',
    sets: { version: 1, home, sets: [own, other] },
    ...MOTIVE,
  };
}

function storeAfter(commands: readonly Command[], level = 2): TestReplica {
  const store = new TestReplica();
  for (const command of [{ ...INIT, level, members: [memberOf(1)] }, ...commands])
    expect(store.run(command).type).to.equal('done');
  for (const caller of [A, B]) store.register(caller);
  return store;
}

function expectRefused(store: TestReplica, command: Command, why: string): void {
  const before = dump(store.state);
  expect(store.run(command)).to.have.property('why').that.includes(why);
  expect(dump(store.state)).to.deep.equal(before);
}

describe('committed key slots', () => {
  it('start above the bump, leave the uids alone and survive a restart', () => {
    for (const bump of [0n, 900n]) {
      const store = storeAfter([]);
      store.assign(A, 0, 70);
      store.run({ ...ENABLE, bump });
      const before = [dump(store.state), store.state.table()];
      store.restart();
      expect([dump(store.state), store.state.table()]).to.deep.equal(before);
      store.assign(B, 70, 70);
      expect([69, 70, 139].map((section) => store.section(section).base)).to.deep.equal([0n, bump, bump]);
    }
  });

  // Checks rule 46.
  it('cannot be changed by a second enableKeys', () => {
    expectRefused(
      storeAfter([ENABLE]),
      { ...ENABLE, keySlots: { ...SLOTS, secret: new Uint8Array(16) } },
      'never change',
    );
  });

  it('need cluster level 2, like the write timeout', () => {
    for (const command of [ENABLE, timeout(20_000)]) expectRefused(storeAfter([], 1), command, 'level 2');
  });

  // Checks rule 46.
  it('are kept and bumped by a restore and by a recovery, with the write timeout', () => {
    for (const restart of [restore, recover]) {
      const store = storeAfter([ENABLE, timeout(20_000)]);
      store.assign(A, 70);
      restart(store);
      store.replica.restore(store.replica.parseSnapshot(store.replica.snapshot())!);
      expect(store.state.table()).to.deep.include({ keySlots: SLOTS, writeTimeoutMs: 20_000 });
      expect([70, 139].map((section) => show(store.section(section)))).to.deep.equal([
        'nobody e2 (5100, 5100]',
        'nobody e1 (5000, 5000]',
      ]);
    }
  });

  // Checks rule 46.
  it('are retired permanently when the set joins another set map', () => {
    for (const command of [RETIRE, joinMap('other')]) {
      const store = storeAfter([ENABLE, command]);
      store.restart();
      expect(servedKeySlotsOf(tableFromWire(tableToWire(store.state.table()!)))).to.equal(undefined);
      expectRefused(store, ENABLE, 'set');
    }
  });

  // Checks rule 46.
  it('can be enabled only in the home set, and cannot be retired there', () => {
    expectRefused(storeAfter([joinMap('other')]), ENABLE, 'enable them in other');
    const home = storeAfter([ENABLE, joinMap('own')]);
    expectRefused(home, RETIRE, 'home set');
    expect(servedKeySlotsOf(home.state.table()!)).to.deep.equal(SLOTS);
  });
});

describe('the committed write timeout', () => {
  it('can only be raised', () => {
    expectRefused(storeAfter([]), timeout(9_999), 'only be raised');
    expectRefused(storeAfter([timeout(30_000), timeout(30_000)]), timeout(20_000), 'it is 30000ms');
  });

  it('leaves the routing version of an older cluster level alone when the drift changes', () => {
    const changed = storeAfter([{ type: 'setLease', lease: { ...INIT.lease, driftPpm: 0 }, ...MOTIVE }], 0);
    expect(changed.state.version).to.deep.equal(storeAfter([], 0).state.version);
  });
});

describe('a routing table with key slots', () => {
  it('is sent whole, as a new version, when its slots or write terms change', () => {
    const store = storeAfter([]);
    const setLease = (change: object): Command => ({
      type: 'setLease',
      lease: { ...INIT.lease, ...change },
      ...MOTIVE,
    });
    for (const command of [
      ENABLE,
      timeout(20_000),
      setLease({ driftPpm: 0 }),
      setLease({ driftPpm: 0, marginMs: 0 }),
      RETIRE,
    ]) {
      const before = store.state.table()!;
      store.run(command);
      const after = store.state.table()!;
      expect([after.version.value, diffTables(before, after)]).to.deep.equal([before.version.value + 1, undefined]);
      expect(tableFromWire(RoutingTable.decode(RoutingTable.encode(tableToWire(after)).finish()))).to.deep.equal(after);
    }
  });

  // Checks rule 46.
  it('shows only uids to a reader that skips the new fields, in deltas too', () => {
    const store = storeAfter([ENABLE]);
    const withoutKeys = () => tableFromWire({ ...tableToWire(store.state.table()!), keys: undefined });
    for (const [to, first, count] of [
      [A, 0, 140],
      [B, 68, 5],
      [A, 70, 1],
      [A, 69, 1],
      [B, 139, 1],
    ] as const) {
      const [before, oldBefore] = [store.state.table()!, withoutKeys()];
      store.assign(to, first, count);
      const after = store.state.table()!;
      const wire = RoutingDelta.decode(RoutingDelta.encode(deltaToWire(diffTables(before, after)!)).finish());
      expect(patchTable(before, deltaFromWire(wire))).to.deep.equal(after);
      expect(patchTable(oldBefore, deltaFromWire({ ...wire, keys: undefined }))).to.deep.equal(withoutKeys());
      expect(routeRowsOf(after)).to.deep.equal(routeRowsOf(withoutKeys()));
      expect(keyRouteRowsOf(after)[0]?.firstSection).to.equal(70);
    }
  });

  it('is refused unless it covers every key section', () => {
    const wire = tableToWire(storeAfter([ENABLE]).state.table()!);
    expect(() => tableFromWire({ ...wire, keys: { ...wire.keys, runs: [] } })).to.throw('covers 0 of 70');
    expect(() => tableFromWire({ ...wire, keys: { runs: [] } })).to.throw('key slots are missing');
  });

  it('can be compared with a table from before the slots', () => {
    const store = storeAfter([]);
    const before = store.state.table()!;
    store.run(ENABLE);
    store.assign(A, 75, 2);
    const changes: object[] = [];
    forEachChange(before, store.state.table()!, (range) => changes.push(range));
    expect(changes).to.deep.equal([{ firstSection: 75, sectionCount: 2 }]);
  });
});

describe('mayHaveLostEntries', () => {
  const flood = (store: TestReplica): void => {
    for (let count = 0; count <= AUDIT_MAX; count += 1)
      store.run({ type: 'setPolicy', policy: DEFAULT_POLICY, ...MOTIVE });
  };

  it('is true after a restore or recovery, even once the audit trail has wrapped', () => {
    for (const restart of [restore, recover]) {
      const store = storeAfter([], 0);
      restart(store);
      expect(mayHaveLostEntries(store.state)).to.equal(true);
      // A restore by release 0.1.0 records neither a lineage nor how far it lifted the counters.
      store.state.setLineage([]);
      const { age } = store.state;
      if (age !== undefined) store.state.setAge({ ...age, liftedBy: 0n });
      flood(store);
      expect(mayHaveLostEntries(store.state)).to.equal(true);
    }
  });

  it('is false after only failovers or only a wrapped audit trail', () => {
    const [crashed, aged] = [storeAfter([]), storeAfter([])];
    for (const owner of [A, B]) crashed.assign(owner, 0, 70);
    flood(aged);
    expect([
      mayHaveLostEntries(crashed.state),
      mayHaveLostEntries(aged.state),
      isRecovered(crashed.state),
    ]).to.deep.equal([false, false, false]);
    recover(crashed);
    expect(isRecovered(crashed.state)).to.equal(true);
  });
});

describe('the conditions in the status of a store', () => {
  it('pauseOf returns the start of the current pause, ignoring later policy changes', () => {
    const store = storeAfter([]);
    const pauses = ['pause: old', 'resume', 'pause: cabling', 'placement balanced'].map((what, atMs) => {
      store.run({
        type: 'setPolicy',
        policy: { ...DEFAULT_POLICY, isPaused: what !== 'resume' },
        reason: `operator: ${what}`,
        atMs,
      });
      return pauseOf(store.state)?.sinceUnixMs;
    });
    expect(pauses).to.deep.equal([0n, undefined, 2n, 2n]);
  });

  it('count unowned and expired sections separately, and track unownedSinceMs', () => {
    const store = storeAfter([]);
    const routes = new RouteHistory();
    const steps = [
      () => store.assign(A, 0, 30),
      () => store.assign(B, 30, 40),
      () => store.register(run('a1', 2)),
      () => store.assign(B, 0, 1),
    ];
    const seen = steps.map((step, atMs) => {
      step();
      routes.note(store.state.table()!, atMs);
      return [
        store.state.unownedCount,
        expiredCountOf(store.state, { waitLeftMs: (owner) => (owner === B.incarnation ? 0 : 1) }),
        routes.unownedSinceMs,
      ];
    });
    expect(seen).to.deep.equal([
      [40, undefined, 0],
      [0, 40, undefined],
      [30, 40, 2],
      [29, 41, 2],
    ]);
  });
});
