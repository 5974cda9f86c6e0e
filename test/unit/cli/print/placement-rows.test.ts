import { expect } from 'chai';
import { moveRow, parseSectionRange, progressOf, sectionRow } from '../../../../src/cli/print/placement-rows.ts';
import { SEQ_MAX } from '../../../../src/model/ids.ts';

const GEOMETRY = { firstUid: 1000n, lastUid: 1024n, uidsPerSection: 10 };
const SECTION = {
  firstSection: 0,
  sectionCount: 2,
  allocId: 'a1',
  epoch: 4n,
  base: 5n,
  maxSeq: 105n,
  nextAllocId: '',
  isPinned: true,
};

describe('section rows and ranges', () => {
  it('sectionRow reports the uid range and headroom, including for a short last section', () => {
    expect(sectionRow(SECTION, GEOMETRY)).to.deep.equal({
      firstSection: 0,
      lastSection: 1,
      firstUid: 1000n,
      lastUid: 1019n,
      alloc: 'a1',
      epoch: 4n,
      base: 5n,
      maxSeq: 105n,
      headroom: SEQ_MAX - 105n,
      next: '',
      isPinned: true,
    });
    expect(sectionRow({ ...SECTION, firstSection: 2, sectionCount: 1 }, GEOMETRY)).to.include({
      firstUid: 1020n,
      lastUid: 1024n,
      lastSection: 2,
    });
    expect(sectionRow({ ...SECTION, maxSeq: SEQ_MAX }, GEOMETRY).headroom).to.equal(0n);
  });

  it('moveRow reports the section range, source, target and reason', () => {
    const move = { firstSection: 3, sectionCount: 2, fromAllocId: 'a1', toAllocId: 'b2', reason: 'operator' };
    expect(moveRow(move)).to.deep.equal({
      firstSection: 3,
      lastSection: 4,
      sectionCount: 2,
      from: 'a1',
      to: 'b2',
      reason: 'operator',
    });
  });

  for (const [text, firstSection, sectionCount] of [
    ['0', 0, 1],
    ['7..7', 7, 1],
    ['3..12', 3, 10],
  ] as const) {
    it(`parseSectionRange accepts '${text}'`, () => {
      expect(parseSectionRange(text)).to.deep.equal({ firstSection, sectionCount });
    });
  }

  for (const text of ['', '-1', '1..', '..1', '2..1', '1-2', '1.5', '0x1', '12345678']) {
    it(`parseSectionRange rejects '${text}'`, () => {
      expect(() => parseSectionRange(text)).to.throw('sections must be ID or FIRST..LAST');
    });
  }
});

describe('progressOf', () => {
  const moves = [moveRow({ firstSection: 2, sectionCount: 4, fromAllocId: 'a1', toAllocId: 'b2', reason: '' })];
  const at = (firstSection: number, sectionCount: number, allocId: string, nextAllocId = '') => ({
    firstSection,
    sectionCount,
    allocId,
    nextAllocId,
  });

  it('counts completed and in-flight sections regardless of range boundaries', () => {
    expect(progressOf(moves, [at(0, 3, 'b2'), at(3, 1, 'a1', 'b2'), at(4, 6, 'a1')])).to.deep.equal({
      total: 4,
      done: 1,
      inFlight: 1,
    });
    expect(progressOf(moves, [at(0, 10, 'b2')])).to.deep.equal({ total: 4, done: 4, inFlight: 0 });
    expect(progressOf(moves, [at(0, 10, 'c3', 'b2')])).to.deep.equal({ total: 4, done: 0, inFlight: 4 });
  });

  it('counts a section at its target as done even if it moves on, and ignores one moving elsewhere', () => {
    expect(progressOf(moves, [at(0, 4, 'b2', 'c3'), at(4, 6, 'a1', 'c3')])).to.deep.equal({
      total: 4,
      done: 2,
      inFlight: 0,
    });
  });
});
