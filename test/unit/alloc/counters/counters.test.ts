import { expect } from 'chai';
import { SectionCounters } from '../../../../src/alloc/counters/counters.ts';
import { SLOTS_PER_PAGE, SPARSE_UID_PAGES } from '../../../../src/alloc/counters/page.ts';
import { type Seq, SEQ_MAX, type Slot } from '../../../../src/model/ids.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const seq = (value: bigint): Seq => value as Seq;
const slot = (value: number): Slot => value as Slot;
const counters = (base: bigint, maxSeq: bigint, uidCount = 3000) =>
  new SectionCounters({ uidCount, base: seq(base), maxSeq: seq(maxSeq) });

describe('SectionCounters', () => {
  it('allocates base + 1 as the first number of each uid', () => {
    const section = counters(500n, 600n);
    expect(section.next(slot(0), 1)).to.equal(501n);
    expect(section.next(slot(2999), 1)).to.equal(501n);
    expect(section.next(slot(0), 1)).to.equal(502n);
  });

  it('allocates consecutive numbers for a count above 1', () => {
    const section = counters(0n, 100n);
    expect(section.next(slot(7), 10)).to.equal(1n);
    expect(section.next(slot(7), 1)).to.equal(11n);
  });

  // Checks invariant 2.
  it('allocates up to and including maxSeq, then returns undefined', () => {
    const section = counters(0n, 2n);
    expect(section.next(slot(0), 2)).to.equal(1n);
    expect(section.next(slot(0), 1)).to.equal(undefined);
    expect(section.current(slot(0)).seq).to.equal(2n);
  });

  it('allocates no part of a range that would exceed maxSeq', () => {
    const section = counters(0n, 10n);
    expect(section.next(slot(0), 11)).to.equal(undefined);
    expect(section.next(slot(0), 1)).to.equal(1n);
  });

  it('continues without a gap after raiseTo(), which never lowers maxSeq', () => {
    const section = counters(0n, 1n);
    section.next(slot(0), 1);
    section.raiseTo(seq(3n));
    section.raiseTo(seq(2n));
    expect(section.maxSeq).to.equal(3n);
    expect(section.next(slot(0), 1)).to.equal(2n);
    expect(section.next(slot(0), 1)).to.equal(3n);
    expect(section.next(slot(0), 1)).to.equal(undefined);
  });

  it('reports exact: true only for a uid that was used since base', () => {
    const section = counters(500n, 600n);
    expect(section.current(slot(3))).to.deep.equal({ seq: 500n, exact: false });
    section.next(slot(4), 1);
    expect(section.current(slot(3)), 'a neighbour on the same page').to.deep.equal({ seq: 500n, exact: false });
    section.next(slot(3), 1);
    expect(section.current(slot(3))).to.deep.equal({ seq: 501n, exact: true });
  });

  it('reports an exact 0 for an unused uid when base is 0', () => {
    expect(counters(0n, 10n).current(slot(3))).to.deep.equal({ seq: 0n, exact: true });
  });

  it('uses memory only for uids that were written to', () => {
    const section = counters(0n, 10n);
    expect(section.residentUidCount).to.equal(0);
    section.current(slot(1));
    expect(section.residentUidCount).to.equal(0);
    section.next(slot(1), 1);
    section.next(slot(2), 1);
    expect(section.residentUidCount).to.equal(2);
    section.next(slot(SLOTS_PER_PAGE), 1);
    expect(section.residentUidCount).to.equal(3);
    for (let uid = 0; uid < 128; uid++) section.next(slot(uid), 1);
    expect(section.residentUidCount, 'dense pages count in full').to.equal(2 * SLOTS_PER_PAGE);
  });

  it('uses no memory when next() cannot allocate', () => {
    const section = counters(0n, 0n);
    section.next(slot(1), 1);
    expect(section.residentUidCount).to.equal(0);
  });

  it('reports the highest number allocated for any uid as trueMax', () => {
    const section = counters(5n, 100n);
    expect(section.trueMax).to.equal(5n);
    section.next(slot(0), 20);
    section.next(slot(1), 3);
    expect(section.trueMax).to.equal(25n);
  });

  it('allocates 2^63-1 and then throws OUT_OF_RANGE instead of wrapping', () => {
    const section = counters(SEQ_MAX - 2n, SEQ_MAX);
    expect(() => section.next(slot(0), 3))
      .to.throw()
      .with.property('code', 'OUT_OF_RANGE');
    expect(section.next(slot(0), 2)).to.equal(SEQ_MAX - 1n);
    expect(() => section.next(slot(0), 1))
      .to.throw(/2\^63-1/)
      .with.property('definite', true);
    expect(section.current(slot(0)).seq).to.equal(SEQ_MAX);
  });

  it('fails an assertion for a slot outside the section', () => {
    expect(() => counters(0n, 10n, 100).next(slot(100), 1)).to.throw('the slot lies within its section');
  });

  it('fails an assertion for a base above maxSeq', () => {
    expect(() => counters(11n, 10n)).to.throw('base <= maxSeq');
  });

  it('opens a section of 100,000 untouched uids without allocating for them', () => {
    const opened = Array.from({ length: 1000 }, () => counters(7n, 8n, 100_000));
    expect(opened.every((section) => section.residentUidCount === 0)).to.equal(true);
  });

  describe('the fast path, hot.take()', () => {
    const takeAtOnce = (
      { hot: near }: SectionCounters,
      at: Slot,
      count: number,
      floor: number,
      limit: number,
    ): number => {
      near.limit = limit;
      return near.take(at, count, floor);
    };

    it('yields the same numbers, digest and trueMax as next(), up to its limit', () => {
      for (const base of [0n, 7n, 2n ** 32n - 50n, 2n ** 53n - 10n, SEQ_MAX - 400n]) {
        const [fast, slow] = [counters(base, base + 300n), counters(base, base + 300n)];
        const limit = fast.limitUpTo(base + 250n);
        const random = new SeededRandom(1);
        let takenCount = 0;
        for (let call = 0; call < 2_000; call++) {
          const [at, count, floor] = [slot(random.below(4) * 900), 1 + random.below(3), random.below(40) - 30];
          const current = Number(slow.current(at).seq - base);
          const last = takeAtOnce(fast, at, count, floor, limit);
          if (last >= 0) {
            takenCount += 1;
            expect([current >= floor, last]).to.deep.equal([true, current + count]);
            expect(slow.next(at, count)).to.equal(base + BigInt(last - count + 1));
          } else if (current + count <= 200 || current + count > limit) {
            // Untouched, too far, or below its floor: whatever it is, next() says.
            if (current >= floor && current > 0) expect(current + count).to.be.above(limit);
            expect(fast.next(at, count)).to.equal(slow.next(at, count));
          }
          expect([fast.trueMax, fast.digest()]).to.deep.equal([slow.trueMax, slow.digest()]);
          const distance = fast.hot.current(at, 0);
          const { seq: told, exact } = slow.current(at);
          expect(distance >= 0 ? [base + BigInt(distance), true] : [told, exact && told > base]).to.deep.equal([
            told,
            distance >= 0,
          ]);
        }
        expect(takenCount).to.be.above(100);
      }
    });

    it('declines an untouched page, a floor above the counter, and a range past its limit', () => {
      const section = counters(10n, 100n);
      const limit = section.limitUpTo(100n);
      expect([limit, section.limitUpTo(9n)]).to.deep.equal([90, -1]);
      expect(takeAtOnce(section, slot(0), 1, -1, limit), 'untouched').to.be.below(0);
      section.next(slot(0), 5);
      expect(takeAtOnce(section, slot(0), 1, -1, -1), 'closed').to.be.below(0);
      expect(takeAtOnce(section, slot(0), 1, 6, limit), 'a floor above it').to.be.below(0);
      expect(takeAtOnce(section, slot(0), 86, -1, limit), 'past the limit').to.be.below(0);
      expect(takeAtOnce(section, slot(0), 85, 5, limit), 'up to it').to.equal(90);
      expect(section.trueMax).to.equal(100n);
      expect([
        section.hot.current(slot(0), 90),
        section.hot.current(slot(0), 91),
        section.hot.current(slot(1), -1),
      ]).to.deep.equal([90, -1, -1]);
    });

    it('declines every slot of a page once a counter in it has outgrown 4 bytes', () => {
      const section = counters(0n, 2n ** 40n);
      expect(section.limitUpTo(2n ** 40n)).to.equal(2 ** 32 - 1);
      section.next(slot(0), 1);
      expect(takeAtOnce(section, slot(0), 2 ** 32 - 2, -1, section.limitUpTo(2n ** 40n))).to.equal(2 ** 32 - 1);
      expect(takeAtOnce(section, slot(0), 1, -1, section.limitUpTo(2n ** 40n))).to.be.below(0);
      expect(section.next(slot(0), 1)).to.equal(2n ** 32n);
      expect(takeAtOnce(section, slot(1), 1, -1, section.limitUpTo(2n ** 40n)), 'its whole page has').to.be.below(0);
      expect(section.current(slot(0)).seq).to.equal(2n ** 32n);
    });
  });

  describe('in a handoff', () => {
    const installed = (from: SectionCounters): SectionCounters =>
      new SectionCounters({
        uidCount: from.uidCount,
        base: from.trueMax,
        maxSeq: (from.trueMax + 1000n) as Seq,
        installed: from,
      });
    /** Counters as a life of their own makes them: small and huge distances, dense and sparse pages. */
    const randomCounters = (random: SeededRandom): SectionCounters => {
      const uidCount = random.pick([1, 7, 1023, 1024, 1025, 3000]);
      const base = random.pick([0n, 1n, 500n, 2n ** 40n, 2n ** 62n]);
      const section = counters(base, SEQ_MAX, uidCount);
      for (let step = random.below(60); step > 0; step--) {
        section.next(
          slot(random.below(uidCount)),
          random.pick([1, 1, 2, 127, 128, 2 ** 31, 2 ** 32, 2 ** 40, 2 ** 52]),
        );
      }
      return section;
    };

    const all = (section: SectionCounters): string =>
      Array.from({ length: section.uidCount }, (_, uid) => section.current(slot(uid)))
        .map(({ seq: value, exact }) => `${value} ${exact}`)
        .join();

    it('preserves every counter, exact flag and the digest, for random histories', () => {
      const random = new SeededRandom(1);
      for (let round = 0; round < 80; round++) {
        const from = randomCounters(random);
        const to = installed(from);
        expect(all(to)).to.equal(all(from));
        expect(to.digest()).to.equal(from.digest());
        expect(installed(installed(from)).digest(), 'twice over').to.equal(from.digest());
      }
    });

    it('continues each counter without a gap, and changes its digest after a write', () => {
      const from = counters(500n, 900n);
      from.next(slot(7), 20);
      const to = installed(from);
      expect(to.trueMax).to.equal(520n);
      expect(to.next(slot(7), 1)).to.equal(521n);
      expect(to.next(slot(8), 1), 'untouched: from the default of the former epoch, below base').to.equal(501n);
      expect(to.trueMax).to.equal(521n);
      expect(to.digest()).to.not.equal(from.digest());
    });

    // Checks rule 16.
    it('changes its digest when any counter, flag, default, page or size changes', () => {
      const random = new SeededRandom(2);
      for (let round = 0; round < 150; round++) {
        const from = randomCounters(random);
        const before = from.digest();
        const changed = installed(from);
        changed.next(slot(random.below(from.uidCount)), 1);
        expect(changed.digest()).to.not.equal(before);
      }
      const digestOf = (base: bigint, uidCount: number, ...slots: number[]): string | undefined => {
        const section = counters(base, base + 100n, uidCount);
        for (const uid of slots) section.next(slot(uid), 1);
        return section.digest();
      };
      const digests = [
        digestOf(5n, 3000, 1),
        digestOf(6n, 3000, 1),
        digestOf(5n, 2999, 1),
        digestOf(5n, 3000, 2),
        digestOf(5n, 3000, 1025),
        digestOf(5n, 3000, 1, 1025),
        // These differ only in the index of their sparse page.
        digestOf(5n, 300_000, 1),
        digestOf(5n, 300_000, SPARSE_UID_PAGES.slotsPerPage + 1),
      ];
      expect(new Set(digests).size).to.equal(digests.length);
    });

    it('has no digest while no page was touched', () => {
      expect(counters(5n, 100n).digest()).to.equal(undefined);
    });

    it('caches the hash of a page until the page is written to', () => {
      const section = counters(0n, 100n);
      for (let at = 0; at <= 1024; at++) section.next(slot(at), 1);
      const hashes = [0, 1].map((page) => section.copyPage(page).hash);
      section.next(slot(1025), 1);
      expect(section.hashOf(0), 'not computed again').to.equal(hashes[0]);
      expect(section.hashOf(1)).to.not.deep.equal(hashes[1]);
      expect([...section.touchedPages()]).to.deep.equal([0, 1]);
    });

    it('fails an assertion if the installed default is above base', () => {
      expect(
        () => new SectionCounters({ uidCount: 1, base: seq(5n), maxSeq: seq(6n), installed: counters(6n, 7n) }),
      ).to.throw('at or below base');
    });
  });
});
