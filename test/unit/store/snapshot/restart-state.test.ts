import { expect } from 'chai';
import { atOnce } from '../../../../src/base/slices.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { SEQ_MAX } from '../../../../src/model/ids.ts';
import { makeKeySlots, servedKeySlotsOf } from '../../../../src/model/keys.ts';
import { NO_SETS } from '../../../../src/model/sets.ts';
import { recoverState, restoreState } from '../../../../src/store/snapshot/restart-state.ts';
import { allRecordsOf, stateFrom } from '../../../../src/store/state/records.ts';
import type { StoreState } from '../../../../src/store/state/state.ts';
import { GENERATION, INIT, raiseOf, run, TestReplica } from '../../../harness/fixtures/store.ts';

const A = run('a1');
const member = { id: 70_000, name: 's1', nodeUuid: '7'.repeat(32), peerAddress: 's1:1', address: 's1:2' };
const founder = { id: 1, name: 's1', nodeUuid: '1'.repeat(32), peerAddress: 's1:1', address: 's1:2' };
const recovery = { generation: GENERATION + 5, bump: 1_000_000n, member };

describe('forced recovery', () => {
  function used(): TestReplica {
    const store = new TestReplica();
    store.run({ ...INIT, members: [founder] });
    store.register(A);
    store.assign(A, 0, 2);
    store.raise(A, raiseOf(0, 1, 5_000n));
    return store;
  }

  // Checks rule 8.
  it('raises every section above its old ceiling, with a new epoch and no owner', () => {
    const { state } = used();
    expect(recoverState(state, recovery)).to.equal(70);
    expect(state.sections[0]).to.deep.equal({
      owner: undefined,
      epoch: 2,
      base: 1_005_000n,
      maxSeq: 1_005_000n,
      next: undefined,
      handoff: undefined,
      isPinned: false,
    });
    expect(state.sections[2], 'somebody may have had a number of it since').to.include({
      epoch: 1,
      base: 1_000_000n,
      maxSeq: 1_000_000n,
    });
  });

  it('sets a higher generation and replaces the members with the recovered node', () => {
    const { state } = used();
    recoverState(state, recovery);
    expect(state.version).to.deep.equal({ generation: GENERATION + 5, value: 1 });
    expect(state.members.map(({ id }) => id)).to.deep.equal([70_000]);
    expect(state.wasMember({ id: 1, nodeUuid: founder.nodeUuid })).to.equal(true);
  });

  // Checks rule 8.
  it('retires every incarnation, so only new ones can register and raise', () => {
    const store = used();
    recoverState(store.state, recovery);
    expect(store.state.isCurrent(A)).to.equal(false);
    expect(store.register(A)).to.include({ type: 'refused', code: 'NOT_OWNER' });
    expect(store.register(run('a1', 2)).type).to.equal('done');
  });

  it('drops the record of an AllocSvr that was removed', () => {
    const store = used();
    store.register(run('a2'));
    store.run({ type: 'removeAlloc', allocId: run('a2').allocId, reason: '', atMs: 1 });
    recoverState(store.state, recovery);
    expect(store.state.allocs.map(({ id }) => id)).to.deep.equal([A.allocId]);
  });

  it('throws for a generation that is not higher, a bump past SEQ_MAX, or an uninitialised state', () => {
    expect(() => recoverState(used().state, { ...recovery, generation: GENERATION })).to.throw(
      SeqError,
      'must be above',
    );
    expect(() => recoverState(used().state, { ...recovery, bump: SEQ_MAX })).to.throw(SeqError, 'would pass');
    expect(() => recoverState(new TestReplica().state, recovery)).to.throw(SeqError, 'never founded');
  });
});

describe('restoreState', () => {
  const members = [1, 2, 3].map((id) => ({ ...member, id, name: `n${id}`, nodeUuid: String(id + 3).repeat(32) }));
  const restoration = {
    wallMs: 0,
    generation: GENERATION + 5,
    bump: 500n,
    clusterId: 'd'.repeat(32),
    members,
    isRehearsal: false,
  };

  it('sets a new cluster id, generation and members, and allows old node ids to be reused', () => {
    const store = new TestReplica();
    store.run({ ...INIT, members: [founder] });
    store.register(A);
    store.assign(A, 0, 2);
    expect(restoreState(store.state, restoration)).to.equal(70);
    const { state } = store;
    expect(state.cluster).to.include({ clusterId: 'd'.repeat(32) });
    expect(state.version).to.deep.equal({ generation: GENERATION + 5, value: 1 });
    expect(state.members.map(({ id, nodeUuid }) => [id, nodeUuid])).to.deep.equal(
      members.map(({ id, nodeUuid }) => [id, nodeUuid]),
    );
    expect(state.removed).to.deep.equal([]);
    expect(state.sections[1]).to.deep.include({ owner: undefined, epoch: 2, base: 600n, maxSeq: 600n });
    expect(state.isCurrent(A)).to.equal(false);
  });

  it('accumulates formerClusterIds over several restores, and clears them in a rehearsal', () => {
    const store = new TestReplica();
    store.run({ ...INIT, level: 0, members: [founder] });
    expect([store.state.table()?.clusterId, store.state.table()?.formerClusterIds]).to.deep.equal([
      INIT.clusterId,
      undefined,
    ]);
    restoreState(store.state, restoration);
    expect(store.state.table()?.formerClusterIds).to.deep.equal([INIT.clusterId]);
    restoreState(store.state, { ...restoration, clusterId: 'e'.repeat(32), generation: GENERATION + 6 });
    expect(store.state.table()?.formerClusterIds).to.deep.equal(['d'.repeat(32), INIT.clusterId]);
    const records = new Map(atOnce(allRecordsOf(store.state)).map(({ key, value }) => [key, value!]));
    expect(stateFrom(records).lineage).to.deep.equal(store.state.lineage);
    restoreState(store.state, {
      ...restoration,
      clusterId: 'f'.repeat(32),
      generation: GENERATION + 7,
      isRehearsal: true,
    });
    expect(store.state.lineage).to.deep.equal([]);
  });

  const own = {
    name: 'main',
    firstUid: 0n,
    lastUid: 699n,
    seeds: [founder.address, 'balancer:1'],
    clusterId: INIT.clusterId,
    isConfirmed: true,
  };
  const other = {
    name: 'west',
    firstUid: 700n,
    lastUid: 999n,
    seeds: ['w:1'],
    clusterId: 'b'.repeat(32),
    isConfirmed: true,
  };

  function withMap(): StoreState {
    const store = new TestReplica();
    store.run({ ...INIT, members: [founder] });
    store.run({
      type: 'setSets',
      basedOn: 0,
      isCopy: false,
      sets: { version: 1, home: 'main', sets: [own, other] },
      reason: '',
      atMs: 0,
    });
    return store.state;
  }

  it('updates the cluster id, lineage and seeds in the local entry of the set map', () => {
    const state = withMap();
    restoreState(state, { ...restoration, members: [{ ...member, address: 'new:1' }] });
    const restored = {
      ...own,
      clusterId: restoration.clusterId,
      formerClusterIds: [INIT.clusterId],
      seeds: ['new:1', 'balancer:1'],
    };
    expect(state.cluster?.sets.sets).to.deep.equal([restored, other]);
  });

  // Checks rule 38.
  it('clears the set map and persists isRehearsal in a rehearsal', () => {
    const state = withMap();
    restoreState(state, { ...restoration, isRehearsal: true });
    const stored = stateFrom(new Map(atOnce(allRecordsOf(state)).map(({ key, value }) => [key, value!])));
    expect([stored.cluster?.sets, stored.isRehearsal]).to.deep.equal([NO_SETS, true]);
  });

  it("forgets production's AllocSvrs only in a rehearsal", () => {
    for (const isRehearsal of [true, false]) {
      const store = new TestReplica();
      store.run({ ...INIT, members: [founder] });
      store.register(A);
      restoreState(store.state, { ...restoration, isRehearsal });
      expect(store.state.allocs).to.have.length(isRehearsal ? 0 : 1);
    }
  });

  it('retires the key slots only if isMember is set', () => {
    for (const isMember of [true, false]) {
      const store = new TestReplica();
      store.run({ ...INIT, members: [founder], keySlots: makeKeySlots(1_000, new Uint8Array(16).fill(7)) });
      restoreState(store.state, { ...restoration, isMember });
      expect(servedKeySlotsOf(store.state.table()!) === undefined).to.equal(isMember);
    }
  });
});
