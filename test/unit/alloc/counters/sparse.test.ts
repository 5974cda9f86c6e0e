import { expect } from 'chai';
import { SectionCounters } from '../../../../src/alloc/counters/counters.ts';
import { digestOf, hashPage, KEY_PAGES, SPARSE_UID_PAGES, UID_PAGES } from '../../../../src/alloc/counters/page.ts';
import { CounterAssembler } from '../../../../src/alloc/handoff/receiver.ts';
import { type Epoch, type SectionId, type Seq, SEQ_MAX, type Slot } from '../../../../src/model/ids.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

describe('sparse counters', () => {
  for (const isKeySection of [false, true]) {
    describe(isKeySection ? 'of keys' : 'of uids', () => {
      it('keep every counter while pages grow, move, widen, become dense and change owner', () => {
        const random = new SeededRandom(1);
        let section = open({ uidCount: 20_000, isKeySection });
        const expected = Array.from({ length: section.uidCount }, () => 0n);
        const [taken, wanted]: [bigint[], bigint[]] = [[], []];
        for (let step = 1; step <= 6_000; step++) {
          const slot = random.below(random.pick([20, 1_500, 20_000, 20_000]));
          const count = step % 700 === 5 ? 2 ** 33 : 1 + random.below(200);
          taken.push(take(section, slot, count));
          wanted.push((expected[slot]! += BigInt(count)));
          // A digest caches hashes, which later writes must invalidate.
          if (step % 500 === 490) section.digest();
          if (step % 1_000 === 0) section = handOff(section);
        }
        expect(taken.findIndex((seq, at) => seq !== wanted[at])).to.equal(-1);
        expect(expected.findIndex((seq, slot) => seq !== section.current(slot as Slot).seq)).to.equal(-1);
      });

      it('use at most 64 bytes each plus the page table, before and after a handoff', () => {
        for (const stride of [262_144, 1_024, 512, 67]) {
          const section = open({ uidCount: 262_144, isKeySection });
          for (let slot = 0; slot < section.uidCount; slot += stride) take(section, slot, 1);
          const count = Math.ceil(section.uidCount / stride);
          for (const { hot, residentUidCount } of [section, handOff(section)]) {
            expect(residentUidCount).to.equal(count);
            expect(hot.sizeBytes - 4 * hot.pageCount).to.be.at.most(64 * count);
          }
        }
      });
    });
  }

  it('never take more than 4 bytes for each slot and page', () => {
    const section = open({ uidCount: 16_384 });
    let largestBytes = 0;
    for (let at = 0; at < section.uidCount; at++) {
      take(section, (at * 7_919) % section.uidCount, 1);
      largestBytes = Math.max(largestBytes, section.hot.sizeBytes);
    }
    expect(largestBytes).to.equal(4 * (16_384 + 16));
  });

  it('take the slow path only for the first number of a page', () => {
    const section = open({ uidCount: 102_400 });
    for (let round = 0; round < 2; round++)
      for (let slot = 0; slot < section.uidCount; slot += 100) take(section, slot, 1);
    expect(section.hot.takenCount).to.equal(2 * 1_024 - 100);
  });

  it('have different digests for the same bytes in different page formats', () => {
    const counters = { defaultSeq: 0n as Seq, uidCount: 10, hashes: [[0, hashPage(Uint8Array.of(1, 1))] as const] };
    expect(new Set([KEY_PAGES, UID_PAGES, SPARSE_UID_PAGES].map((format) => digestOf(counters, format))).size).to.equal(
      3,
    );
  });

  describe('in sparse uid pages', () => {
    const scattered = (): SectionCounters => {
      const section = open({ uidCount: 100_000 });
      for (let slot = 400; slot < section.uidCount; slot += 431) take(section, slot, 1);
      return section;
    };
    const sizesOf = (section: SectionCounters): number[] =>
      [...section.touchedPages()].map((page) => section.copyPage(page).bytes.length);

    it('take one page of 3 bytes a counter', () => {
      expect(sizesOf(scattered())).to.deep.equal([3 * 232]);
    });

    it('use 16 bytes each plus the page table after a handoff', () => {
      const { hot } = handOff(scattered());
      expect(hot.sizeBytes - 4 * hot.pageCount).to.equal(16 * 232);
    });

    it('keep every counter across owners that choose different formats', () => {
      const random = new SeededRandom(2);
      let section = open({ uidCount: 300_000 });
      const expected = new Map<number, bigint>();
      const formats: boolean[] = [];
      for (const stepCount of [300, 300, 30_000, 1]) {
        for (let step = 0; step < stepCount; step++) {
          const [slot, count] = [random.below(section.uidCount), step === 7 ? 2 ** 33 : 1 + random.below(200)];
          expected.set(slot, (expected.get(slot) ?? 0n) + BigInt(count));
          take(section, slot, count);
          // The first digest fixes the format, however many counters follow.
          if (step === 100) section.digest();
        }
        formats.push(section.isSparse);
        section = handOff(section);
      }
      expect(formats).to.deep.equal([true, true, true, false]);
      expect([...expected].find(([slot, seq]) => section.current(slot as Slot).seq !== seq)).to.equal(undefined);
    });

    it('are rejected if mixed with pages of another format, and in a key section', () => {
      const assemblerOf = (isKeySection: boolean) =>
        new CounterAssembler({ section: 0 as SectionId, epoch: 1 as Epoch, uidCount: 5_000, isKeySection });
      const page = { page: 0, bytes: Uint8Array.of(1, 1) };
      const mixed = assemblerOf(false);
      mixed.add({ ...page, page: 1 });
      for (const assembler of [mixed, assemblerOf(true)])
        expect(() => assembler.add({ ...page, isSparse: true })).to.throw('in the wrong format');
    });
  });
});

function open(
  options: Partial<ConstructorParameters<typeof SectionCounters>[0]> & { readonly uidCount: number },
): SectionCounters {
  const section = new SectionCounters({ base: 0n as Seq, maxSeq: SEQ_MAX, ...options });
  section.hot.limit = section.limitUpTo(SEQ_MAX);
  return section;
}

/** Takes numbers as an allocator does, and returns the last. */
function take(section: SectionCounters, slot: number, count: number): bigint {
  const last = section.hot.take(slot as Slot, count, -1);
  return last >= 0 ? BigInt(last) : section.next(slot as Slot, count)! + BigInt(count - 1);
}

function handOff(from: SectionCounters): SectionCounters {
  const { uidCount, isKeySection, defaultSeq, trueMax } = from;
  const installed = new CounterAssembler({ section: 0 as SectionId, epoch: 1 as Epoch, uidCount, isKeySection });
  for (const page of from.touchedPages())
    installed.add({ page, bytes: from.copyPage(page).bytes, isSparse: from.isSparse });
  installed.end({ epoch: installed.epoch, defaultSeq, trueMax, digest: from.digest() });
  return open({ uidCount, isKeySection, base: trueMax, installed });
}
