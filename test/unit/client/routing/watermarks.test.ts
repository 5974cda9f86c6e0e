import { expect } from 'chai';
import { HighWatermarks } from '../../../../src/client/routing/reply-validator.ts';
import type { SectionId } from '../../../../src/model/ids.ts';

describe('HighWatermarks', () => {
  it('keeps the highest number of each uid', () => {
    const watermarks = new HighWatermarks();
    const check = (uid: number, low: number, high = 0): void => watermarks.recordSeq(uid, 0, low, high);
    check(1, 5);
    check(1, 3);
    check(2, 7);
    expect([1, 2, 3].map((uid) => floorOf(watermarks, uid))).to.deep.equal([
      [5, 0],
      [7, 0],
      [0, 0],
    ]);
    check(1, 2, 1);
    check(1, 2 ** 32 - 1, 0);
    expect(floorOf(watermarks, 1)).to.deep.equal([2, 1]);
  });

  it('distinguishes uids that differ only in their high 32 bits', () => {
    const watermarks = new HighWatermarks();
    watermarks.recordSeq(5, 0, 9, 0);
    watermarks.recordSeq(5, 1, 4, 0);
    expect(
      [floorOf(watermarks, 5, 0), floorOf(watermarks, 5, 1), floorOf(watermarks, 5, 2)].map(([low]) => low),
    ).to.include.members([4, 0]);
    expect(floorOf(watermarks, 5, 1)).to.deep.equal([4, 0]);
  });

  it('keeps its entries as it grows, except for collisions', () => {
    const watermarks = new HighWatermarks();
    const known = (): number =>
      Array.from({ length: 2_000 }, (_, uid) => floorOf(watermarks, uid)).filter(([low], uid) => low === uid + 1)
        .length;
    for (let uid = 0; uid < 2_000; uid++) watermarks.recordSeq(uid, 0, uid + 1, 0);
    const before = known();
    expect(before).to.be.above(1_500);
    for (let uid = 1_000_000; uid < 1_000_060; uid++) watermarks.recordSeq(uid, 0, 1, 0);
    expect(known()).to.be.above(before - 61);
  });

  it('evicts uids at capacity, and never returns the floor of a different uid', () => {
    const watermarks = new HighWatermarks();
    const uids = Array.from({ length: 200_000 }, (_, uid) => uid);
    for (const uid of uids) watermarks.recordSeq(uid, 0, uid + 1, 0);
    const floors = uids.map((uid) => floorOf(watermarks, uid)[0]);
    expect(floors.every((floor, uid) => floor === 0 || floor === uid + 1)).to.equal(true);
    expect(floors.filter((floor) => floor !== 0).length).to.be.within(15_000, 32_768);
  });

  it('rejects an epoch below the highest seen for the same section', () => {
    const watermarks = new HighWatermarks();
    const check = (section: number, epoch: number) => watermarks.recordEpoch(section as SectionId, epoch);
    expect([check(1, 3), check(1, 3), check(1, 2), check(2, 1), check(1, 4), check(1, 3)]).to.deep.equal([
      true,
      true,
      false,
      true,
      true,
      false,
    ]);
  });

  it('remembers the epochs of low sections after the first answer for a higher one', () => {
    const watermarks = new HighWatermarks();
    watermarks.recordEpoch(1 as SectionId, 3);
    watermarks.recordEpoch(40_000 as SectionId, 1);
    expect(watermarks.recordEpoch(1 as SectionId, 2)).to.equal(false);
  });

  it('resets epochs on a higher generation, and ignores a lower generation', () => {
    const watermarks = new HighWatermarks();
    watermarks.recordVersion({ generation: 5, value: 9 });
    watermarks.recordEpoch(1 as SectionId, 8);
    watermarks.recordVersion({ generation: 6, value: 1 });
    expect(watermarks.recordEpoch(1 as SectionId, 2)).to.equal(true);
    watermarks.recordVersion({ generation: 5, value: 99 });
    expect(watermarks.newestVersion).to.deep.equal({ generation: 6, value: 1 });
    expect(watermarks.recordEpoch(1 as SectionId, 1)).to.equal(false);
  });
});

function floorOf(watermarks: HighWatermarks, low: number, high = 0): [number, number] {
  const at = watermarks.find(low, high);
  return [watermarks.floorLow(at), watermarks.floorHigh(at)];
}
