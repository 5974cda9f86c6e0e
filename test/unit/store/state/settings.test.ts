import { expect } from 'chai';
import { toSectionId } from '../../../../src/model/ids.ts';
import { DEFAULT_LEASE_TERMS, waitMsOf } from '../../../../src/model/lease.ts';
import { DEFAULT_POLICY } from '../../../../src/model/policy.ts';
import type { SetEntry, SetMap } from '../../../../src/model/sets.ts';
import { AUDIT_MAX } from '../../../../src/store/state/state.ts';
import { CLUSTER_ID, dump, INIT, MOTIVE, releaseOf, run, TestReplica } from '../../../harness/fixtures/store.ts';

const A = run('a1');
const B = run('b2');
const OWN = { name: 'main', firstUid: 0n, lastUid: 699n, seeds: ['h:1'], clusterId: CLUSTER_ID, isConfirmed: true };
const OTHER = {
  name: 'more',
  firstUid: 700n,
  lastUid: 999n,
  seeds: ['i:1'],
  clusterId: 'd'.repeat(32),
  isConfirmed: true,
};

function restarted(store: TestReplica): TestReplica {
  const before = dump(store.state);
  store.restart();
  expect(dump(store.state)).to.deep.equal(before);
  return store;
}

describe('state machine: the cluster level', () => {
  it('starts at the level of the init command, and has no stored record at level 0', () => {
    const store = new TestReplica();
    store.run({ ...INIT, level: 0 });
    expect([store.state.level, store.disk.has('level')]).to.deep.equal([0, false]);
    expect(TestReplica.with(A).state.level).to.equal(INIT.level);
  });

  it('rises with an audit record, refuses a repeated raise, and survives a restart', () => {
    const store = new TestReplica();
    store.run({ ...INIT, level: 0 });
    expect(store.run({ type: 'raiseLevel', level: 1, ...MOTIVE })).to.deep.equal({ type: 'done' });
    expect(store.run({ type: 'raiseLevel', level: 1, ...MOTIVE })).to.include({ type: 'refused' });
    expect(store.state.audit.map(({ kind, reason }) => [kind, reason])).to.deep.equal([['raiseLevel', MOTIVE.reason]]);
    expect(restarted(store).state.level).to.equal(1);
  });

  it('refuses a lower level', () => {
    const store = new TestReplica();
    store.run({ ...INIT, level: 2 });
    expect(store.run({ type: 'raiseLevel', level: 1, ...MOTIVE })).to.include({ type: 'refused' });
    expect(restarted(store).state.level).to.equal(2);
  });
});

describe('state machine: the audit trail', () => {
  it('merges the parts of a planned move into one record at level 1, but not at level 0', () => {
    for (const level of [0, 1]) {
      const store = new TestReplica();
      store.run({ ...INIT, level });
      for (const caller of [A, B]) store.register(caller);
      store.assign(A, 0, 10);
      for (const first of [0, 3, 6]) store.planMove(B, first, 3);
      const lines = store.state.audit.map(({ kind, sectionCount }) => [kind, sectionCount]);
      const parts = level === 0 ? Array.from({ length: 3 }, () => ['planMove', 3]) : [['planMove', 9]];
      expect(lines, `level ${level}`).to.deep.equal([['assign', 10], ...parts]);
      expect(store.state.cluster?.auditCount).to.equal(lines.length);
      restarted(store);
    }
  });
});

describe('state machine: the lease', () => {
  const lease = (leaseMs: number) => ({ ...DEFAULT_LEASE_TERMS, leaseMs });
  const set = (store: TestReplica, leaseMs: number) =>
    store.run({ type: 'setLease', lease: lease(leaseMs), ...MOTIVE });
  const settle = (store: TestReplica, arbiterTerm: number, leaseNumber: number, term = arbiterTerm) =>
    store.run({ type: 'settleWait', arbiterTerm, leaseNumber }, term);

  it('applies a longer lease and its wait immediately', () => {
    const store = TestReplica.with(A);
    set(store, 9_000);
    expect(store.state.cluster).to.deep.include({
      lease: lease(9_000),
      waitMs: waitMsOf(lease(9_000)),
      leaseNumber: 1,
    });
    restarted(store);
  });

  // Checks rule 23.
  it('keeps the longer wait after the lease is lowered, until a leader has waited that long', () => {
    const store = TestReplica.with(A);
    set(store, 1_000);
    expect(store.state.cluster).to.deep.include({ lease: lease(1_000), waitMs: waitMsOf(DEFAULT_LEASE_TERMS) });
    restarted(store);
    expect(settle(store, 1, 1)).to.deep.equal({ type: 'done' });
    expect(store.state.cluster?.waitMs).to.equal(waitMsOf(lease(1_000)));
  });

  // Checks rule 23.
  it('refuses settleWait for another term or leaseNumber, and keeps the wait', () => {
    const store = TestReplica.with(A);
    set(store, 1_000);
    expect(settle(store, 1, 1, 2), 'of a former term').to.include({ type: 'refused' });
    set(store, 9_000);
    set(store, 1_000);
    expect(settle(store, 2, 1), 'leases of 9 s were given meanwhile').to.include({ type: 'refused' });
    expect(store.state.cluster?.waitMs).to.equal(waitMsOf(lease(9_000)));
    expect(settle(store, 2, 3)).to.deep.equal({ type: 'done' });
  });
});

describe('state machine: policy and audit', () => {
  it('keeps the policy, and every decision with its reason', () => {
    const store = TestReplica.with(A);
    const policy = { ...DEFAULT_POLICY, isPaused: true };
    store.run({ type: 'setPolicy', policy, reason: 'maintenance', atMs: 5 }, 7);
    store.assign(A, 0, 3);
    expect(store.state.cluster?.policy).to.deep.equal(policy);
    expect(
      store.state.audit.map(({ number, kind, term, reason, sectionCount }) => [
        number,
        kind,
        term,
        reason,
        sectionCount,
      ]),
    ).to.deep.equal([
      [1, 'setPolicy', 7, 'maintenance', 0],
      [2, 'assign', 1, 'test', 3],
    ]);
    restarted(store);
  });

  it('keeps the last AUDIT_MAX records, and truncates reasons to 300 characters', () => {
    const store = TestReplica.with(A);
    for (let count = 0; count < AUDIT_MAX + 3; count += 1)
      store.run({ type: 'setPolicy', policy: DEFAULT_POLICY, reason: 'x'.repeat(1_000), atMs: 1 });
    const { audit } = store.state;
    expect([audit.length, audit[0]?.number, audit.at(-1)?.number, audit[0]?.reason.length]).to.deep.equal([
      AUDIT_MAX,
      4,
      AUDIT_MAX + 3,
      300,
    ]);
    restarted(store);
  });
});

describe('state machine: pins', () => {
  const pin = (store: TestReplica, firstSection: number, sectionCount = 1, isPinned = true) =>
    store.run({ type: 'pin', firstSection: toSectionId(firstSection), sectionCount, isPinned, ...MOTIVE });
  const pinned = (store: TestReplica): number[] =>
    store.state.sections.flatMap(({ isPinned }, section) => (isPinned ? [section] : []));

  it('survive changes of owner and a restart', () => {
    const store = TestReplica.with(A, B);
    store.assign(A, 0, 10);
    expect(pin(store, 3, 2)).to.deep.include({ type: 'decided', sectionCount: 2 });
    store.assign(B, 3);
    store.planMove(B, 4);
    store.release(A, releaseOf(4, 1, 50n));
    expect([pinned(store), store.section(4).owner]).to.deep.equal([[3, 4], B]);
    store.release(B, releaseOf(4, 2, 60n));
    expect([pinned(restarted(store)), store.section(4).owner]).to.deep.equal([[3, 4], undefined]);
    expect(store.state.ownedRanges().filter(({ isPinned }) => isPinned)).to.have.length(2);
    pin(store, 0, 10, false);
    expect(pinned(restarted(store))).to.deep.equal([]);
  });

  it('raise the routing version and add an audit record only if they change a section', () => {
    const store = TestReplica.with(A);
    store.assign(A, 0, 10);
    const before = store.state.version.value;
    pin(store, 3);
    pin(store, 3);
    expect(store.state.version.value).to.equal(before + 1);
    expect(store.state.audit.map(({ kind, sectionCount }) => [kind, sectionCount])).to.deep.equal([
      ['assign', 10],
      ['pin', 1],
    ]);
  });

  it('are refused for an invalid range or for sections that never had an owner', () => {
    const store = TestReplica.with(A);
    store.assign(A, 0, 10);
    expect(pin(store, 69, 2)).to.include({ type: 'refused', code: 'INVALID_ARGUMENT' });
    expect(pin(store, 0, 0)).to.include({ type: 'refused', code: 'INVALID_ARGUMENT' });
    expect(pin(store, 9, 2)).to.include({ type: 'refused', code: 'UNAVAILABLE' });
    expect(pinned(store)).to.deep.equal([]);
  });

  it('leave the block record byte-identical after pinning and unpinning', () => {
    const store = TestReplica.with(A);
    store.assign(A, 0, 70);
    const before = store.disk.get('block/000000');
    pin(store, 5);
    expect(store.disk.get('block/000000')).not.to.deep.equal(before);
    pin(store, 5, 1, false);
    expect(store.disk.get('block/000000')).to.deep.equal(before);
  });
});

describe('state machine: the set map', () => {
  const change = (store: TestReplica, sets: SetMap, basedOn = sets.version - 1, isCopy = false) =>
    store.run({ type: 'setSets', basedOn, sets, isCopy, ...MOTIVE });
  const map = (version: number, ...sets: SetMap['sets']): SetMap => ({ version, home: 'main', sets });

  // Checks rule 1.
  it('changes by compare-and-set in the home set, and raises the routing version', () => {
    const store = TestReplica.with(A);
    const { value } = store.state.version;
    expect(change(store, map(1, OWN))).to.deep.equal({ type: 'done' });
    expect(change(store, map(2, OWN, OTHER))).to.deep.equal({ type: 'done' });
    expect(store.state.version.value).to.equal(value + 2);
    expect(change(store, map(2, OWN, OTHER)), 'based on what is over').to.include({ code: 'ABORTED' });
    expect(store.state.cluster?.sets).to.deep.equal(map(2, OWN, OTHER));
    restarted(store);
  });

  it('accepts a newer copy, and ignores an older one', () => {
    const store = TestReplica.with(A);
    change(store, map(5, OWN, OTHER), 0, true);
    change(store, map(4, OWN), 0, true);
    expect(store.state.cluster?.sets).to.deep.equal(map(5, OWN, OTHER));
  });

  const plain = ({ name, firstUid, lastUid, seeds, clusterId }: SetEntry): SetEntry => ({
    name,
    firstUid,
    lastUid,
    seeds,
    clusterId,
  });
  const successor = { ...OTHER, clusterId: 'e'.repeat(32), formerClusterIds: [OTHER.clusterId] };

  it('lets a restored cluster take over the entry of its predecessor, and allows skipped versions', () => {
    const store = TestReplica.with(A);
    change(store, map(1, OWN, OTHER));
    expect(change(store, map(9, OWN, successor), 1)).to.deep.equal({ type: 'done' });
    expect(change(store, map(9, OWN, successor), 9)).to.include({ code: 'ABORTED' });
    expect(restarted(store).state.cluster?.sets).to.deep.equal(map(9, OWN, successor));
  });

  it('confirms sets that an older seqctl adds, and preserves the fields that it omits', () => {
    const store = TestReplica.with(A);
    change(store, map(1, plain(OWN), plain(OTHER)));
    expect(store.state.cluster?.sets).to.deep.equal(map(1, OWN, OTHER));
    change(store, map(2, OWN, successor));
    change(store, map(3, plain(OWN), plain(successor)));
    expect(store.state.cluster?.sets).to.deep.equal(map(3, OWN, successor));
  });

  it('does not confirm an old entry that comes from a copy', () => {
    for (const isCopy of [true, false]) {
      const store = TestReplica.with(A);
      change(store, map(5, OWN, plain(OTHER)), 0, isCopy);
      expect(store.state.cluster?.sets).to.deep.equal(map(5, OWN, plain(OTHER)));
    }
  });

  it('applies changes like release 0.2.0 below cluster level 3', () => {
    const store = new TestReplica();
    store.run({ ...INIT, level: 2 });
    change(store, map(1, OWN, OTHER));
    expect(change(store, map(2, OWN, successor), 0, true))
      .to.have.property('why')
      .that.includes('needs cluster level 3');
    expect(change(store, map(9, OWN, OTHER), 1)).to.include({ code: 'ABORTED' });
    expect(store.state.cluster?.sets).to.deep.equal(map(1, plain(OWN), plain(OTHER)));
  });

  it('is refused in a rehearsal', () => {
    const store = TestReplica.with(A);
    store.state.setLineage([], { isRehearsal: true });
    expect(change(store, map(1, OWN, OTHER)))
      .to.have.property('why')
      .that.includes('is a rehearsal');
  });

  const rows: readonly (readonly [string, SetMap, string])[] = [
    ['another cluster without a lineage', map(2, OWN, plain(successor)), 'must stay so'],
    // Checks rule 1.
    ['a moved range', map(2, OWN, { ...OTHER, lastUid: 2_000n }), 'must stay so'],
    ['the removal of a set', map(2, OWN), 'must stay in the map'],
    ['a map without the local set', { ...map(2, OTHER), home: 'more' }, 'must have cluster'],
    ['a change of the home set', { ...map(2, OWN, OTHER), home: 'more' }, 'home set'],
  ];
  for (const [what, sets, why] of rows) {
    it(`refuses ${what}`, () => {
      const store = TestReplica.with(A);
      change(store, map(1, OWN, OTHER));
      const result = change(store, sets);
      expect(result).to.include({ type: 'refused', code: 'INVALID_ARGUMENT' });
      expect(result).to.have.property('why').that.includes(why);
      expect(store.state.cluster?.sets.version).to.equal(1);
    });
  }
});
