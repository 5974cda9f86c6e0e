import { expect } from 'chai';
import { FOUNDING_LEVEL } from '../../../../src/model/cluster-level.ts';
import { tableFromWire, tableToWire } from '../../../../src/rpc/codec/model.ts';
import { recoverState, restoreState } from '../../../../src/store/snapshot/restart-state.ts';
import { GENERATION, INIT, TestReplica } from '../../../harness/fixtures/store.ts';

describe('the founding id of a cluster', () => {
  const memberOf = (digit: string) => ({
    id: 1,
    name: 's1',
    nodeUuid: digit.repeat(32),
    peerAddress: 's1:1',
    address: 's1:2',
  });
  const idOf = ({ state }: TestReplica) => tableFromWire(tableToWire(state.table()!)).foundingId;

  function founded(digit: string, level = FOUNDING_LEVEL): TestReplica {
    const store = new TestReplica();
    store.run({ ...INIT, level, members: [memberOf(digit)] });
    return store;
  }

  // Checks rule 35.
  it('differs when the stores start on new directories, even within the same second', () => {
    expect(idOf(founded('1'))).to.match(/^[0-9a-f]{32}$/);
    expect(idOf(founded('1'))).to.not.equal(idOf(founded('2')));
  });

  it('is read back after a restart', () => {
    const store = founded('1');
    expect(idOf(new TestReplica(store.disk, 1))).to.equal(idOf(store));
  });

  // Checks rule 35.
  it('survives a restore and a forced recovery', () => {
    const store = founded('1');
    const before = idOf(store);
    recoverState(store.state, { generation: GENERATION + 1, bump: 1n, member: { ...memberOf('2'), id: 70_000 } });
    expect(idOf(store)).to.equal(before);
    restoreState(store.state, {
      wallMs: 0,
      generation: GENERATION + 2,
      bump: 1n,
      clusterId: 'd'.repeat(32),
      members: [memberOf('3')],
      isRehearsal: false,
    });
    expect(idOf(store)).to.equal(before);
  });

  it('is omitted below FOUNDING_LEVEL', () => {
    expect(idOf(founded('1', FOUNDING_LEVEL - 1))).to.equal(undefined);
  });
});
