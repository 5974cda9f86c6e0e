import { isDeepStrictEqual } from 'node:util';
import { expect } from 'chai';
import * as fc from 'fast-check';
import { toEpoch, toSeq } from '../../../../src/model/ids.ts';
import { encodeBlock, recordOf } from '../../../../src/store/state/records.ts';
import { type Section, SectionTable } from '../../../../src/store/state/section-table.ts';
import { SECTIONS_PER_BLOCK } from '../../../../src/store/state/frozen-block.ts';
import { StoreState } from '../../../../src/store/state/state.ts';
import { run, TestReplica } from '../../../harness/fixtures/store.ts';

const [A, B] = [run('a1'), run('a2')];
const PLAIN: Section = {
  owner: A,
  epoch: toEpoch(2),
  base: toSeq(1n),
  maxSeq: toSeq(5n),
  next: undefined,
  handoff: undefined,
  isPinned: false,
};
/** Each variant differs from the first in one field. */
const VARIANTS: readonly Partial<Section>[] = [
  {},
  { owner: B },
  { owner: run('a1', 2) },
  { owner: undefined },
  { epoch: toEpoch(3) },
  { base: toSeq(2n) },
  { maxSeq: toSeq(6n) },
  { next: B },
  { handoff: { epoch: toEpoch(1), digest: 'ab'.repeat(32), from: B.allocId } },
  { isPinned: true },
];

/** Sizes around the ends of a bitmap word and of a block, and writes of both short and long ranges. */
const scripts = fc.constantFrom(1, 31, 32, 33, 64, 65, 200).chain((size) => {
  const range = fc
    .tuple(fc.nat(size - 1), fc.oneof(fc.nat(2), fc.nat(size)))
    .map(([firstSection, extra]) => ({ firstSection, sectionCount: Math.min(1 + extra, size - firstSection) }));
  const value = fc.constantFrom(...VARIANTS).map((variant): Section => ({ ...PLAIN, ...variant }));
  return fc.record({
    size: fc.constant(size),
    steps: fc.array(fc.record({ range, value, query: range }), { maxLength: 20, size: 'max' }),
  });
});

describe('SectionTable', function () {
  this.timeout(30_000);

  it('finds the same ranges as a walk over every section', async () => {
    await fc.assert(
      fc.property(scripts, ({ size, steps }) => {
        const table = new SectionTable(size);
        const plain = [...table.values];
        for (const { range, value, query } of steps) {
          table.fill(range, value);
          plain.fill(value, range.firstSection, range.firstSection + range.sectionCount);
          expect(table.values).to.deep.equal(plain);
          expect(table.ranges()).to.deep.equal(walk(plain));
          expect(table.ranges(query)).to.deep.equal(
            walk(plain.slice(query.firstSection, query.firstSection + query.sectionCount), query.firstSection),
          );
        }
      }),
      { numRuns: 60 },
    );
  });

  it('keeps frozen blocks as they were, through changes, growth and later freezes', async () => {
    await fc.assert(
      fc.property(scripts, ({ size, steps }) => {
        const table = new SectionTable(size);
        const frozen = [{ blocks: table.freeze(), values: [...table.values] }];
        for (const { range, value, query } of steps) {
          table.fill(range, value);
          if (query.firstSection % 2 === 0) frozen.push({ blocks: table.freeze(), values: [...table.values] });
          if (query.sectionCount % 3 === 0) table.growTo(table.values.length + query.sectionCount);
        }
        for (const { blocks, values } of frozen)
          expect(blocks.flatMap(({ sections }) => sections)).to.have.ordered.members(values);
      }),
    );
  });

  it('replaces only the frozen blocks that change', () => {
    const table = new SectionTable(3 * SECTIONS_PER_BLOCK);
    const before = table.freeze();
    const rangeAt = (firstSection: number) => ({ firstSection, sectionCount: 1 });
    table.fill(rangeAt(SECTIONS_PER_BLOCK), PLAIN);
    expect(table.freeze().map((block, at) => block === before[at])).to.deep.equal([true, false, true]);
  });

  it('gives the state the same routing table, windows and records as a walk over every section', async () => {
    const cluster = TestReplica.with(A).state.cluster!;
    await fc.assert(
      fc.property(scripts, ({ size, steps }) => {
        const state = new StoreState();
        state.setCluster({
          ...cluster,
          geometry: { firstUid: 0n, lastUid: BigInt(size * 10 - 1), uidsPerSection: 10 },
        });
        state.takeTouched();
        for (const { range, value } of steps) {
          state.setSections(range, value);
          const blocks = new Set(
            Array.from({ length: range.sectionCount }, (_, offset) =>
              Math.floor((range.firstSection + offset) / SECTIONS_PER_BLOCK),
            ),
          );
          // Copies bypass the encoder's caches.
          const records = [...blocks].map((block) =>
            encodeBlock(state.block(block).map((section) => ({ ...section }))),
          );
          expect(state.takeTouched().map((key) => recordOf(state, key).value)).to.deep.equal(records);
        }
        const epochs = walk(state.sections.map(({ epoch }) => epoch));
        expect(state.table()!.runs.map(({ sectionCount, epoch }) => [sectionCount, epoch])).to.deep.equal(
          epochs.map(({ sectionCount, value }) => [sectionCount, value]),
        );
        const owned = walk(state.sections.map((section) => section.owner === A && { ...section, isPinned: false }));
        expect(
          state.windowsOf(A).map(({ firstSection, sectionCount, maxSeq }) => [firstSection, sectionCount, maxSeq]),
        ).to.deep.equal(
          owned.flatMap(({ firstSection, sectionCount, value }) =>
            value ? [[firstSection, sectionCount, value.maxSeq]] : [],
          ),
        );
      }),
      { numRuns: 40 },
    );
  });

  it('rejects a range that is empty or leaves the set', () => {
    const table = new SectionTable(10);
    for (const range of [
      { firstSection: 3, sectionCount: 0 },
      { firstSection: 9, sectionCount: 2 },
      { firstSection: -1, sectionCount: 2 },
    ]) {
      expect(table.ranges(range)).to.deep.equal([]);
      expect(() => table.fill(range, PLAIN)).to.throw('the sections lie within the set');
    }
  });
});

/** The reference, which compares every value with its neighbour. */
function walk<Value>(values: readonly Value[], firstSection = 0) {
  const ranges: { firstSection: number; sectionCount: number; value: Value }[] = [];
  for (const [offset, value] of values.entries()) {
    const last = ranges.at(-1);
    if (last !== undefined && isDeepStrictEqual(last.value, value)) last.sectionCount += 1;
    else ranges.push({ firstSection: firstSection + offset, sectionCount: 1, value });
  }
  return ranges;
}
