import { expect } from 'chai';
import { atOnce } from '../../../src/base/slices.ts';
import { SectionAllocator } from '../../../src/alloc/counters/section-allocator.ts';
import { sectionStatsOf } from '../../../src/alloc/counters/section-stats.ts';
import type { Epoch, SectionId, Seq, Slot } from '../../../src/model/ids.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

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

  it('aggregates many sections in short steps', () => {
    const sections = Array.from({ length: 2_600 }, (_, section) => open(section));
    for (const [at, count] of [
      [1_300, 90],
      [2_599, 50],
    ] as const)
      sections[at]?.take(0 as Slot, count);
    expect(atOnce(sectionStatsOf(sections))).to.include({ residentUidCount: 2, headroomRatioMin: 10 / 25 });
    expect([...sectionStatsOf(sections)].length).to.be.at.least(40);
    for (const at of [7, 2_599]) sections[at]?.take(1 as Slot, 1);
    const { residentUidCount, largest } = atOnce(sectionStatsOf(sections.toReversed(), 2));
    expect([residentUidCount, largest.map(({ section }) => section)]).to.deep.equal([4, [2_599, 7]]);
  });

  it('counts the memory but not the headroom of a sealed section, and defaults the ratio to 1', () => {
    const sealed = open(0);
    sealed.take(0 as Slot, 99);
    sealed.seal();
    expect(atOnce(sectionStatsOf([sealed]))).to.include({ residentUidCount: 1, headroomRatioMin: 1 });
    expect(atOnce(sectionStatsOf([]))).to.include({ residentUidCount: 0, headroomRatioMin: 1 });
  });
});
