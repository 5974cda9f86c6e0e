import { expect } from 'chai';
import { diffTables } from '../../../../src/model/routing-delta.ts';
import { grantMsOf, writeTimeoutMsOf } from '../../../../src/model/stable.ts';
import { tableFromWire, tableToWire } from '../../../../src/rpc/codec/model.ts';
import { restoreState } from '../../../../src/store/snapshot/restart-state.ts';
import type { Command } from '../../../../src/store/state/command.ts';
import { Replica } from '../../../../src/store/state/replica.ts';
import type { StoreState } from '../../../../src/store/state/state.ts';
import { dump, GENERATION, INIT, MOTIVE, TestReplica, MEMBER } from '../../../harness/fixtures/store.ts';

const TERM = 4;
const raise = (writeTimeoutMs: number): Command => ({ type: 'raiseWriteTimeout', writeTimeoutMs, ...MOTIVE });
const lower = (writeTimeoutMs: number): Command => ({ type: 'lowerWriteTimeout', writeTimeoutMs, ...MOTIVE });
const settle = (leaseNumber: number, arbiterTerm = TERM): Command => ({
  type: 'settleWriteTimeout',
  arbiterTerm,
  leaseNumber,
});

function storeAfter(commands: readonly Command[], level = 3): TestReplica {
  const store = new TestReplica();
  for (const command of [{ ...INIT, level, members: [MEMBER] }, ...commands])
    expect(store.run(command, TERM).type).to.equal('done');
  return store;
}

/** Returns the writers' time and the timeout that readers wait for, as an AllocSvr receives them. */
function timesOf(state: StoreState): readonly number[] {
  const table = tableFromWire(tableToWire(state.table()!));
  return [grantMsOf(table), writeTimeoutMsOf(table)];
}

function stateOf(snapshot: Uint8Array): StoreState {
  const replica = new Replica(new Map(), () => undefined);
  replica.restore(replica.parseSnapshot(snapshot)!);
  return replica.state;
}

describe('lowering the write timeout', () => {
  const ROWS: readonly (readonly [string, readonly Command[], readonly number[]])[] = [
    // Checks rule 46.
    ["shortens only the writers' time at first", [lower(1_000)], [1_000, 10_000]],
    ["shortens the readers' wait on settleWriteTimeout", [lower(1_000), settle(1)], [1_000, 1_000]],
    ['is not restarted by a repeated request', [lower(1_000), lower(1_000), settle(1)], [1_000, 1_000]],
    [
      // Checks rule 46.
      'keeps the old wait for readers after a raise below the old timeout',
      [lower(1_000), raise(5_000)],
      [5_000, 10_000],
    ],
    [
      'settles at the value of a later raise below the old timeout',
      [lower(1_000), raise(5_000), settle(1)],
      [5_000, 5_000],
    ],
    ['is cancelled by a raise above the old timeout', [lower(1_000), raise(20_000)], [20_000, 20_000]],
  ];
  for (const [what, commands, times] of ROWS)
    it(what, () => expect(timesOf(storeAfter(commands).state)).to.deep.equal(times));

  const REFUSED: readonly (readonly [string, readonly Command[], Command, number?])[] = [
    ['below cluster level 3', [], lower(1_000), 2],
    ['to a higher value', [lower(1_000)], lower(2_000)],
    ['through raiseWriteTimeout', [lower(1_000)], raise(500)],
    ['at the settle step for another term', [lower(1_000)], settle(1, TERM - 1)],
    // Checks rule 46.
    ['at the settle step for an earlier lowering', [lower(1_000), raise(10_000), lower(1_000)], settle(1)],
    ['at the settle step if it was cancelled', [lower(1_000), raise(10_000)], settle(1)],
  ];
  for (const [when, commands, refused, level] of REFUSED) {
    it(`is refused ${when}`, () => {
      const store = storeAfter(commands, level);
      const before = dump(store.state);
      expect(store.run(refused, TERM).type).to.equal('refused');
      expect(dump(store.state)).to.deep.equal(before);
    });
  }

  it('sends each step as a whole table of a new version', () => {
    const store = storeAfter([]);
    for (const command of [lower(1_000), raise(2_000), settle(1)]) {
      const before = store.state.table()!;
      store.run(command, TERM);
      expect([store.state.version.value, diffTables(before, store.state.table()!)]).to.deep.equal([
        before.version.value + 1,
        undefined,
      ]);
    }
  });

  it('continues after a restore, and is left out of a snapshot for an older seqctl', () => {
    const { replica } = storeAfter([lower(1_000)]);
    const restored = stateOf(replica.snapshot());
    restoreState(restored, {
      wallMs: 0,
      generation: GENERATION + 1,
      bump: 5n,
      clusterId: 'e'.repeat(32),
      members: [MEMBER],
      isRehearsal: false,
    });
    expect(timesOf(restored)).to.deep.equal([1_000, 10_000]);
  });
});
