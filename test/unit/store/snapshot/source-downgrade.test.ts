import { expect } from 'chai';
import { makeKeySlots } from '../../../../src/model/keys.js';
import { downgradeSnapshot } from '../../../../src/store/snapshot/source-downgrade.js';
import type { Command } from '../../../../src/store/state/command.js';
import { Replica } from '../../../../src/store/state/replica.js';
import { CLUSTER_ID, MOTIVE, type TestReplica } from '../../../harness/fixtures/store.js';
import { usedCluster } from './fixture.js';

const ENABLE_KEYS: Command = {
  type: 'enableKeys',
  keySlots: makeKeySlots(70 * 16, Buffer.alloc(16, 7)),
  bump: 0n,
  ...MOTIVE,
};
const HOME = { name: 'main', firstUid: 0n, lastUid: 699n, seeds: ['s1:1'], clusterId: CLUSTER_ID };
const SET_SETS: Command = {
  type: 'setSets',
  basedOn: 0,
  sets: { version: 1, home: 'main', sets: [HOME] },
  isCopy: false,
  ...MOTIVE,
};
const CASES: readonly (readonly [what: string, change: (store: TestReplica) => unknown, level: number])[] = [
  ['only uids', () => undefined, 0],
  ['key slots', (store) => store.run(ENABLE_KEYS), 2],
  ['a raised write timeout', (store) => store.run({ type: 'raiseWriteTimeout', writeTimeoutMs: 20_000, ...MOTIVE }), 2],
  ['a predecessor', (store) => store.state.setLineage(['d'.repeat(32)]), 2],
];

describe('a snapshot for an older seqctl', () => {
  for (const [what, change, expected] of CASES) {
    it(`has level ${expected} and loses nothing if the cluster has ${what}`, () => {
      const store = usedCluster();
      change(store);
      const { cluster, lineage } = store.state;
      const { data, level } = downgradeSnapshot(store.replica.snapshot(), {
        cluster: cluster!,
        lineage,
        block: (number) => store.state.block(number),
      });
      const read = new Replica(new Map(), () => undefined);
      read.restore(read.parseSnapshot(data)!);
      expect([level, read.state.level]).to.deep.equal([expected, expected]);
      expect(Buffer.from(read.snapshot()).equals(data), 'every release requires the canonical encoding').to.equal(true);
      read.state.setLevel(store.state.level);
      expect(Buffer.from(read.snapshot()).equals(store.replica.snapshot())).to.equal(true);
    });
  }

  it('keeps the set map without the fields that level 3 adds', () => {
    const store = usedCluster();
    store.run(SET_SETS);
    const { cluster, lineage } = store.state;
    const block = (number: number) => store.state.block(number);
    const { data } = downgradeSnapshot(store.replica.snapshot(), { cluster: cluster!, lineage, block });
    const read = new Replica(new Map(), () => undefined);
    read.restore(read.parseSnapshot(data)!);
    expect(cluster?.sets.sets).not.to.deep.equal([HOME]);
    expect(read.state.cluster?.sets).to.deep.equal({ version: 1, home: 'main', sets: [HOME] });
  });
});
