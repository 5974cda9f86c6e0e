import { expect } from 'chai';
import { SEQ_MAX, toEpoch, toSeq } from '../../../../src/model/ids.ts';
import { collectRanges } from '../../../../src/model/window.ts';
import { SectionBlock } from '../../../../src/rpc/gen/seqsvr/v1/log.ts';
import { type BlockCache, encodeBlock } from '../../../../src/store/state/records.ts';
import type { Section } from '../../../../src/store/state/state.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { run } from '../../../harness/fixtures/store.ts';

/** Few different values, so that neighbours are often alike without being the same object. */
function randomSection(random: SeededRandom): Section {
  const owner = random.pick([undefined, run('a1'), run('another-alloc'), run('a1', 2)]);
  const base = toSeq(random.pick([0n, 1n, 128n, SEQ_MAX - 1n]));
  const maxSeq = toSeq(base + random.pick([0n, 1n]));
  const handoff = random.pick([
    undefined,
    undefined,
    { epoch: toEpoch(299), digest: 'ab'.repeat(32), from: run('a2').allocId },
  ]);
  const next = random.pick([undefined, undefined, run('a2')]);
  return { owner, epoch: toEpoch(random.pick([0, 1, 300])), base, maxSeq, next, handoff, isPinned: random.chance(0.3) };
}

function plain(sections: readonly Section[]): Uint8Array {
  const same = (one: number, other: number): boolean => show(sections[one]!) === show(sections[other]!);
  const runs = collectRanges({
    count: sections.length,
    isAlike: same,
    make: (first, sectionCount) => {
      const { owner, epoch, base, maxSeq, next, handoff, isPinned } = sections[first]!;
      return {
        sectionCount,
        allocId: owner?.allocId ?? '',
        incarnation: owner?.incarnation ?? '',
        epoch: BigInt(epoch),
        base,
        maxSeq,
        nextAllocId: next?.allocId ?? '',
        nextIncarnation: next?.incarnation ?? '',
        handoffEpoch: BigInt(handoff?.epoch ?? 0),
        handoffDigest: Buffer.from(handoff?.digest ?? '', 'hex'),
        handoffAllocId: handoff?.from ?? '',
        isPinned,
        ceilings: [],
      };
    },
  });
  return SectionBlock.encode({ runs }).finish();
}

function show(section: Section): string {
  return JSON.stringify(section, (_, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
}

describe('section block', () => {
  it('encodeBlock produces the same bytes as the protobuf encoder, merging equal adjacent sections', () => {
    const random = new SeededRandom(11);
    for (let round = 0; round < 500; round += 1) {
      const shared = Array.from({ length: 3 }, () => randomSection(random));
      const length = random.below(65);
      const sections = Array.from({ length }, () => (random.chance(0.6) ? random.pick(shared) : randomSection(random)));
      const cache: BlockCache = {};
      expect(Buffer.compare(encodeBlock(sections, cache), plain(sections)), `round ${round}`).to.equal(0);
      // Once more, now from what is known.
      expect(Buffer.compare(encodeBlock(sections, cache), plain(sections)), `round ${round} again`).to.equal(0);
      // Changes split, merge and shift the cached ranges.
      const changed = sections.map((section) => (random.chance(0.1) ? random.pick(shared) : section));
      expect(Buffer.compare(encodeBlock(changed, cache), plain(changed)), `round ${round} changed`).to.equal(0);
    }
  });
});
