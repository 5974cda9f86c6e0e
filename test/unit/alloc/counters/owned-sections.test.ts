import { expect } from 'chai';
import { SectionCounters } from '../../../../src/alloc/counters/counters.ts';
import { OwnedSections } from '../../../../src/alloc/counters/owned-sections.ts';
import { SectionAllocator } from '../../../../src/alloc/counters/section-allocator.ts';
import type { AllocId, Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.ts';
import type { WindowRange } from '../../../../src/model/window.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

function run(
  firstSection: number,
  sectionCount: number,
  epoch: number,
  options: { base?: bigint; maxSeq?: bigint; leaving?: boolean } & Pick<WindowRange, 'next' | 'handoff'> = {},
): WindowRange {
  const { base = 0n, maxSeq = base + 100n, leaving = false, ...more } = options;
  return {
    firstSection: firstSection as SectionId,
    sectionCount,
    epoch: epoch as Epoch,
    base: base as Seq,
    maxSeq: maxSeq as Seq,
    leaving,
    ...more,
  };
}

describe('OwnedSections', () => {
  let sections: OwnedSections;
  const get = (section: number) => sections.get(section as SectionId);

  beforeEach(() => {
    const clock = new VirtualClock();
    sections = new OwnedSections({
      open: ({ epoch, base, maxSeq }, section, installed) =>
        new SectionAllocator({
          section,
          epoch,
          base,
          maxSeq,
          installed,
          uidCount: 10,
          raiseBy: 100n,
          clock,
          raiser: { due: () => {}, active: () => {} },
        }),
    });
  });

  it('sums what is left in open windows, without sealed or unused sections', () => {
    sections.adopt([run(0, 3, 1)]);
    expect(sections.scanUnusedCount()).to.equal(0n);
    get(0)?.take(3 as Slot, 30);
    get(1)?.take(3 as Slot, 1);
    expect(sections.scanUnusedCount()).to.equal(70n + 99n);
    get(0)?.seal();
    expect(sections.scanUnusedCount()).to.equal(99n);
  });

  describe('giveUpIdle', () => {
    const leaving = ({ leaving: isLeaving }: WindowRange): boolean => isLeaving;
    const shown = (wanted: (window: WindowRange) => boolean = () => true): unknown[] =>
      sections
        .giveUpIdle(wanted)
        .map(({ firstSection, sectionCount, epoch, base }) => [firstSection, sectionCount, epoch, base]);

    // Checks rule 13a.
    it('releases unused sections as ranges, and never reopens them in that epoch', () => {
      sections.adopt([run(0, 10, 1, { base: 5n, leaving: true }), run(20, 5, 2), run(30, 1, 3, { leaving: true })]);
      get(3);
      get(7);
      expect(shown(leaving)).to.deep.equal([
        [0, 3, 1, 5n],
        [4, 3, 1, 5n],
        [8, 2, 1, 5n],
        [30, 1, 3, 0n],
      ]);
      expect([0, 5, 9, 30].map(get)).to.deep.equal([undefined, undefined, undefined, undefined]);
      expect([3, 20].map((section) => get(section)?.isOpen)).to.deep.equal([true, true]);
      expect(shown(leaving), 'once').to.deep.equal([]);
    });

    it('marks sections as given up until a table removes them or grants a later epoch', () => {
      sections.adopt([run(0, 10, 1)]);
      const [all] = sections.giveUpIdle(() => true);
      expect([0, 9, 10].map((section) => sections.isGivenUp(section as SectionId))).to.deep.equal([true, true, false]);
      sections.adopt([run(0, 4, 1), run(4, 1, 2)]);
      expect([3, 4, 5].map((section) => sections.isGivenUp(section as SectionId))).to.deep.equal([true, false, false]);
      expect(sections.holdsGivenUp(all!)).to.equal(true);
      expect([get(3), get(4)?.epoch]).to.deep.equal([undefined, 2]);
      sections.adopt([run(4, 1, 2)]);
      expect(sections.holdsGivenUp(all!)).to.equal(false);
    });

    it('skips a section that awaits a handoff', () => {
      const handoff = { epoch: 1 as Epoch, digest: 'd'.repeat(64), from: 'b' as AllocId };
      sections.adopt([run(0, 2, 2), run(2, 1, 2, { handoff }), run(3, 2, 2)]);
      expect(shown()).to.deep.equal([
        [0, 2, 2, 0n],
        [3, 2, 2, 0n],
      ]);
    });
  });

  it('returns an allocator for each section of the adopted ranges, and undefined for others', () => {
    sections.adopt([run(0, 2, 1), run(3, 1, 2), run(5, 1, 4), run(7, 100, 1)]);
    expect(sections.count).to.equal(104);
    expect(get(1)?.epoch).to.equal(1);
    expect(get(5)?.epoch).to.equal(4);
    expect([3, 7, 106].map((section) => get(section)?.section)).to.deep.equal([3, 7, 106]);
    expect([2, 4, 6, 107].map(get)).to.deep.equal([undefined, undefined, undefined, undefined]);
  });

  it('creates an allocator lazily on get(), from the newest window', () => {
    sections.adopt([run(0, 1_000, 1)]);
    expect([...sections.values()]).to.deep.equal([]);
    sections.adopt([run(0, 1_000, 1, { maxSeq: 900n })]);
    expect(get(5)?.maxSeq).to.equal(900n);
    expect([...sections.values()]).to.have.length(1);
  });

  it('uses no counter memory for reads, raises, samples and seals of an unused section', () => {
    sections.adopt([run(0, 500, 1, { base: 77n })]);
    for (const allocator of sections.openAllocators()) {
      expect(allocator.current(3 as Slot)).to.deep.equal({ seq: 77n, exact: false });
      expect([allocator.hot.take(3 as Slot, 1, -1), allocator.hot.current(3 as Slot, -1)]).to.deep.equal([-1, -1]);
      allocator.raised((allocator.maxSeq + 100n) as Seq);
      allocator.sample();
      expect([allocator.seal({ handsOff: true }), allocator.digest, allocator.residentUidCount]).to.deep.equal([
        77n,
        undefined,
        0,
      ]);
    }
  });

  it('returns an opened section from at(), but not an unopened, lost or unowned one', () => {
    sections.adopt([run(2, 3, 1)]);
    const at = (section: number) => sections.at(section as SectionId);
    expect([0, 2, 3, 4, 5, 1_000_000].map(at)).to.deep.equal(Array.from({ length: 6 }, () => undefined));
    const [third, second] = [get(3), get(2)];
    expect([at(2), at(3), at(4)]).to.deep.equal([second, third, undefined]);
    sections.adopt([run(2, 1, 1), run(3, 1, 2)]);
    expect([at(2), at(3)]).to.deep.equal([second, undefined]);
    expect(get(3)).to.not.equal(third);
    expect(at(3)?.epoch).to.equal(2);
    sections.adopt([]);
    expect([at(2), at(3)]).to.deep.equal([undefined, undefined]);
  });

  it('throws from check() and changes nothing if the epoch of an open section decreases', () => {
    sections.adopt([run(0, 3, 5)]);
    const open = get(1);
    expect(() => sections.check([run(0, 3, 4)])).to.throw('at epoch 4, and it is open at epoch 5');
    expect([get(1), sections.count]).to.deep.equal([open, 3]);
    sections.check([run(0, 3, 6)]);
  });

  it('lists the opened, unsealed sections in order in openAllocators()', () => {
    sections.adopt([run(0, 5, 1)]);
    for (const section of [3, 1, 0]) get(section);
    get(1)!.seal();
    expect(sections.openAllocators().map(({ section }) => section)).to.deep.equal([0, 3]);
  });

  it('keeps the same object, with its counters, as long as the epoch is the same', () => {
    sections.adopt([run(0, 1, 1)]);
    const before = get(0)!;
    before.take(0 as Slot, 9);
    sections.adopt([run(0, 2, 1, { maxSeq: 300n })]);
    expect(get(0)).to.equal(before);
    expect(before.maxSeq).to.equal(300n);
    expect(before.trueMax).to.equal(9n);
  });

  it('closes and removes a section that a newer table omits', () => {
    sections.adopt([run(0, 2, 1)]);
    const gone = get(1)!;
    expect(sections.adopt([run(0, 1, 1)]).lostCount).to.equal(1);
    expect(get(1)).to.equal(undefined);
    expect(gone.isOpen).to.equal(false);
  });

  // Checks rule 12.
  it('discards old counters when a section returns at a later epoch (A -> B -> A)', () => {
    sections.adopt([run(0, 1, 1)]);
    const old = get(0)!;
    old.take(0 as Slot, 50);
    sections.adopt([run(0, 1, 3, { base: 400n })]);
    const fresh = get(0)!;
    expect(fresh).to.not.equal(old);
    expect(old.isOpen).to.equal(false);
    expect(fresh.take(0 as Slot, 1)).to.equal(401n);
  });

  // Checks rule 4.
  it('opens an epoch at most once, so lost counters never restart from base', () => {
    sections.adopt([run(0, 1, 2)]);
    get(0);
    sections.adopt([]);
    const { refused } = sections.adopt([run(0, 1, 2)]);
    expect(refused).to.deep.equal({ section: 0, epoch: 2 });
    expect(get(0)).to.equal(undefined);
  });

  it('keeps a sealed section sealed while the table still names it', () => {
    sections.adopt([run(0, 1, 2)]);
    get(0)!.seal();
    sections.adopt([run(0, 1, 2, { maxSeq: 500n })]);
    expect(get(0)!.isOpen).to.equal(false);
    expect(get(0)!.maxSeq).to.equal(100n);
  });

  it('returns true from isLeavingTo() only for the successor of a planned move', () => {
    sections.adopt([run(0, 2, 1, { leaving: true, next: 'b' as AllocId }), run(2, 1, 1)]);
    const leaving = (section: number, to: string) => sections.isLeavingTo(section as SectionId, to as AllocId);
    expect([leaving(0, 'b'), leaving(1, 'b'), leaving(0, 'c'), leaving(2, 'b'), leaving(9, 'b')]).to.deep.equal([
      true,
      true,
      false,
      false,
      false,
    ]);
  });

  describe('sections that await a handoff', () => {
    const handoff = { epoch: 1 as Epoch, digest: 'ab'.repeat(32), from: 'b' as AllocId };
    const installed = new SectionCounters({ uidCount: 10, base: 5n as Seq, maxSeq: 5n as Seq });

    // Checks rule 16.
    it('stay closed until the handoff is installed, which happens once', () => {
      sections.adopt([run(0, 1, 2, { base: 50n, handoff })]);
      expect(get(0)).to.equal(undefined);
      expect(sections.awaitedSections()).to.deep.equal([0]);
      expect(sections.install(0 as SectionId, 2 as Epoch, installed)).to.equal(true);
      expect(get(0)?.current(0 as Slot)).to.deep.equal({ seq: 5n, exact: false });
      expect(sections.install(0 as SectionId, 2 as Epoch, installed), 'once').to.equal(false);
      expect(sections.awaitedSections()).to.deep.equal([]);
    });

    // Checks rule 16.
    it('start at base and ignore a late handoff if none arrived in time', () => {
      sections.adopt([run(0, 1, 2, { base: 50n, handoff })]);
      sections.install(0 as SectionId, 2 as Epoch, undefined);
      expect(get(0)?.take(0 as Slot, 1)).to.equal(51n);
      expect(sections.install(0 as SectionId, 2 as Epoch, installed)).to.equal(false);
      expect(get(0)?.take(0 as Slot, 1)).to.equal(52n);
    });

    // Checks rule 15.
    it('accept a handoff only from the directly preceding epoch', () => {
      sections.adopt([run(0, 1, 3, { base: 50n, handoff })]);
      expect(sections.awaitedSections()).to.deep.equal([]);
      expect(sections.install(0 as SectionId, 3 as Epoch, installed)).to.equal(false);
      expect(get(0)?.take(0 as Slot, 1)).to.equal(51n);
    });

    // Checks rule 16.
    it('reject a handoff after their epoch has ended', () => {
      sections.adopt([run(0, 1, 2, { base: 50n, handoff })]);
      sections.adopt([]);
      expect(sections.install(0 as SectionId, 2 as Epoch, installed)).to.equal(false);
      expect(get(0)).to.equal(undefined);
    });

    it('reject the handoff for an earlier epoch and keep waiting', () => {
      sections.adopt([run(0, 1, 2, { base: 50n, handoff })]);
      sections.adopt([run(0, 1, 4, { base: 90n, handoff: { ...handoff, epoch: 3 as Epoch } })]);
      expect(sections.install(0 as SectionId, 2 as Epoch, installed)).to.equal(false);
      expect(sections.awaitedSections()).to.deep.equal([0]);
    });
  });

  it('fails an assertion in adopt() if an epoch decreases', () => {
    sections.adopt([run(0, 1, 5)]);
    get(0);
    expect(() => sections.adopt([run(0, 1, 4)])).to.throw(
      'Within a generation, `epoch` and `routingVersion` never go back',
    );
  });
});
