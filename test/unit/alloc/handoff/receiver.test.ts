import { expect } from 'chai';
import { HandoffReceiver } from '../../../../src/alloc/handoff/receiver.ts';
import { parseAllocId, type SectionId, toEpoch } from '../../../../src/model/ids.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('HandoffReceiver', () => {
  it('pulls the first sections of each owner, even from a range too long to list', async () => {
    const pulls: unknown[] = [];
    const receiver = new HandoffReceiver({
      clock: new VirtualClock(),
      random: new SeededRandom(1),
      uidCountOf: () => 1,
      onStreamError: (_, error) => expect.fail(error.message),
      pull: async (address, wanted) =>
        void pulls.push([address, wanted.length, wanted[0]?.section, wanted.at(-1)?.section]),
    });
    const range = (from: string, first: number, sectionCount: number) => ({
      firstSection: first as SectionId,
      sectionCount,
      epoch: toEpoch(1),
      from: parseAllocId(from),
      fromAddress: from,
    });
    receiver.expect([range('a', 0, 2), range('b', 2, 3), range('a', 100, 2 ** 30)], () => false);
    await Promise.resolve();
    receiver.stop();
    expect(pulls).to.deep.equal([
      ['a', 32, 0, 129],
      ['b', 3, 2, 4],
    ]);
  });
});
