import { expect } from 'chai';
import { SectionAllocator } from '../../../src/alloc/counters/section-allocator.js';
import { residentUidCountOf, sectionStatsOf } from '../../../src/alloc/counters/section-stats.js';
import type { Epoch, SectionId, Seq, Slot } from '../../../src/model/ids.js';
import { VirtualClock } from '../../harness/virtual-clock.js';

describe('sectionStatsOf', () => {
  const clock = new VirtualClock();
  const open = (section: number): SectionAllocator =>
    new SectionAllocator({
      section: section as SectionId,
      epoch: 1 as Epoch,
      base: 0n as Seq,
      maxSeq: 100n as Seq,
      uidCount: 10,
      raiseBy: 100n,
      clock,
      raiser: { due: () => undefined, active: () => undefined },
    });

  it('aggregates many sections over several turns of the event loop', async () => {
    const sections = Array.from({ length: 2_600 }, (_, section) => open(section));
    for (const [at, count] of [
      [1_300, 90],
      [2_599, 50],
    ] as const)
      sections[at]?.take(0 as Slot, count);
    let [turnCount, isDone] = [0, false];
    const turn = (): void => {
      turnCount += 1;
      if (!isDone) setImmediate(turn);
    };
    setImmediate(turn);
    const stats = await sectionStatsOf(sections);
    isDone = true;
    expect(stats).to.deep.equal({ residentUidCount: 2, headroomRatioMin: 10 / 25 });
    expect(residentUidCountOf(sections)).to.equal(2);
    expect(turnCount).to.be.at.least(4);
  });

  it('counts the memory but not the headroom of a sealed section, and defaults the ratio to 1', async () => {
    const sealed = open(0);
    sealed.take(0 as Slot, 99);
    sealed.seal();
    expect(await sectionStatsOf([sealed])).to.deep.equal({ residentUidCount: 1, headroomRatioMin: 1 });
    expect(await sectionStatsOf([])).to.deep.equal({ residentUidCount: 0, headroomRatioMin: 1 });
  });
});
