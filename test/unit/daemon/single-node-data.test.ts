import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { readLastRunMs, removeLastRun, requireSoleMember } from '../../../src/daemon/single-node-data.ts';
import type { OpenedStorage } from '../../../src/store/storage/raft-storage.ts';
import { INIT, MEMBER, TestReplica } from '../../harness/fixtures/store.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

describe('the data of a single node', () => {
  it('is refused if it belongs to several stores', () => {
    const openedWith = (ids: readonly number[]): OpenedStorage => {
      const store = new TestReplica();
      store.run({ ...INIT, members: ids.map((id) => ({ ...MEMBER, id })) });
      const state = store.replica.parseSnapshot(store.replica.snapshot());
      return { state, appliedIndex: 1, storage: { lastIndex: 1 } } as never;
    };
    requireSoleMember(openedWith([1]));
    expect(() => requireSoleMember(openedWith([1, 2]))).to.throw('a cluster of 2 stores');
  });

  it('takes its age from last-run, unless that is missing, damaged or in the future', async () => {
    const [scratch, clock] = [temporaryFolder({ isInProject: true }), new VirtualClock()];
    const path = join(scratch, 'last-run');
    const ageWith = async (text?: string): Promise<number> => {
      if (text !== undefined) writeFileSync(path, text);
      return clock.wallMs() - (await readLastRunMs(scratch, clock));
    };
    const dated = (ageMs: number): string => `${new Date(clock.wallMs() - ageMs).toISOString()}\n`;
    const ages = [await ageWith(), await ageWith('1'), await ageWith(dated(-60_000)), await ageWith(dated(3_630_000))];
    expect(ages).to.deep.equal([0, 0, 0, 3_600_000]);
    await removeLastRun(scratch);
    expect(existsSync(path)).to.equal(false);
  });
});
