import { expect } from 'chai';
import type { AllocEvent } from '../../../../src/alloc/events.ts';
import {
  BATCH_SECTIONS_MAX,
  BATCH_SECTIONS_MIN,
  BATCH_WATCHERS,
  PAUSE_MS_PER_WATCHER,
} from '../../../../src/alloc/handoff/limits.ts';
import { INSTALL_LIMIT_MS } from '../../../../src/alloc/handoff/receiver.ts';
import type { CounterChunk } from '../../../../src/alloc/handoff/sender.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Epoch, SectionId } from '../../../../src/model/ids.ts';
import { HandoffFixture, type TestAlloc } from './fixture.ts';

const UIDS_PER_SECTION = 100_000;

describe('a handoff of many sections', () => {
  let fixture: HandoffFixture;
  let a: TestAlloc;
  let b: TestAlloc;
  let all: number[];

  /** Gives all sections to `a`. In those that `isUsed` selects, slot 5 stands at 1 and slot 6 at 3. */
  async function start(
    sectionCount: number,
    { isUsed = (section: number): boolean => section >= 0 } = {},
  ): Promise<void> {
    const geometry = {
      firstUid: 0n,
      lastUid: BigInt(sectionCount * UIDS_PER_SECTION - 1),
      uidsPerSection: UIDS_PER_SECTION,
    };
    fixture = new HandoffFixture(1, { geometry });
    [a, b] = [await fixture.start('a', { file: true }), await fixture.start('b', { file: true })];
    all = Array.from({ length: sectionCount }, (_, section) => section);
    fixture.assign(fixture.caller(a), ...all);
    for (const section of all.filter(isUsed)) {
      fixture.next(a, section, { slot: 5 });
      fixture.next(a, section, { slot: 6, count: 3 });
    }
  }
  const moveAll = () => fixture.planMove(fixture.caller(b), ...all);
  const nextNumbersAt = (alloc: TestAlloc) => [
    ...new Set(all.map((section) => fixture.next(alloc, section, { slot: 5 }))),
  ];
  const eventsOf = <Type extends AllocEvent['type']>({ events }: TestAlloc, wanted: Type) =>
    events.filter((event): event is Extract<AllocEvent, { type: Type }> => event.type === wanted);
  const unfinishedAt = (alloc: TestAlloc) =>
    eventsOf(alloc, 'handoffUnfinished').map(({ stage, sectionCount }) => [stage, sectionCount]);

  afterEach(() => fixture.expectRecoveryAndStop());

  it('grows its batches up to the limit, and keeps every counter', async () => {
    await start(2_000);
    moveAll();
    await fixture.clock.elapse(100);
    expect(eventsOf(a, 'sectionsSealed').map(({ sectionCount }) => sectionCount)).to.deep.equal([
      32,
      128,
      BATCH_SECTIONS_MAX,
      BATCH_SECTIONS_MAX,
      BATCH_SECTIONS_MAX,
      304,
    ]);
    expect(nextNumbersAt(b)).to.deep.equal([2n]);
    expect(unfinishedAt(a)).to.deep.equal([]);
  });

  it('pauses after a batch with many watchers, and serves the other sections meanwhile', async () => {
    await start(10);
    a.node.sender.watcherCountOf = () => BATCH_WATCHERS / 4;
    const batches = () => eventsOf(a, 'sectionsSealed').map(({ sectionCount }) => sectionCount);
    const pauseMs = Math.ceil(BATCH_WATCHERS * PAUSE_MS_PER_WATCHER);
    moveAll();
    await fixture.clock.elapse(pauseMs - 1);
    expect([batches(), fixture.next(a, 4, { slot: 6 })]).to.deep.equal([[4], 4n]);
    await fixture.clock.elapse(2 * pauseMs);
    expect([batches(), nextNumbersAt(b), fixture.next(b, 4, { slot: 6 })]).to.deep.equal([[4, 4, 2], [2n], 5n]);
  });

  it('seals a large pull in smaller batches if its sections have many counters', async () => {
    await start(2 * BATCH_SECTIONS_MIN);
    // With this many counters the pages are dense. Each ends with a counter, so it has 1,024 bytes.
    for (const section of all) for (let slot = 7; slot < 40 * 1_024; slot += 8) fixture.next(a, section, { slot });
    fixture.faults.isDown = true;
    moveAll();
    const chunks: CounterChunk[] = [];
    const sections = all.map((section) => ({ section: section as SectionId, epoch: 1 as Epoch, has: new Map() }));
    await a.node.sender.pull(
      { allocId: b.id, sections },
      { write: async (chunk) => void chunks.push(chunk), isCancelled: () => false },
    );
    expect(eventsOf(a, 'sectionsSealed').map(({ sectionCount }) => sectionCount)).to.deep.equal([
      BATCH_SECTIONS_MIN,
      BATCH_SECTIONS_MIN,
    ]);
    expect(Math.max(...chunks.map(({ pages }) => pages.length))).to.equal(15);
  });

  it('sends sparse pages', async () => {
    await start(4);
    const formats = new Set<boolean | undefined>();
    fixture.faults.tamper = (chunk) => {
      for (const { isSparse } of chunk.pages) formats.add(isSparse);
      return chunk;
    };
    moveAll();
    await fixture.clock.elapse(100);
    expect([[...formats], nextNumbersAt(b)]).to.deep.equal([[true], [2n]]);
  });

  it('keeps serving the later batches while a release is stuck', async () => {
    await start(2_000);
    fixture.failures.set('release', new SeqError('UNAVAILABLE', 'no leader'));
    moveAll();
    await fixture.clock.elapse(500);
    expect(fixture.next(a, 1_999)).to.equal(1n);
  });

  it('moves short unused gaps with their neighbours, so that the routing table stays short', async () => {
    await start(3_000, { isUsed: (section) => section % 2 === 0 });
    fixture.faults.delayMs = 10;
    moveAll();
    let rangeCount = 0;
    for (let step = 0; step < 80; step++) {
      await fixture.clock.elapse(10);
      rangeCount = Math.max(rangeCount, fixture.state.table()!.runs.length);
    }
    // The gaps go first only once 1,024 sections in use are left.
    expect(rangeCount).to.be.at.most(2 * 1_024 + 1);
    expect(nextNumbersAt(b)).to.deep.equal([2n, 1n]);
  });

  it('fetches saved counters from another AllocSvr in batches, for as long as they keep coming', async () => {
    await start(700);
    fixture.successorCount = 0;
    await Promise.all([a.node.drain({ withinMs: 20_000 }), fixture.clock.elapse(100)]);
    fixture.crash(a);
    a = await fixture.start('a', { file: true });
    fixture.faults.delayMs = INSTALL_LIMIT_MS / 2;
    fixture.assign(fixture.caller(b), ...all);
    await fixture.clock.elapse(8 * INSTALL_LIMIT_MS);
    expect(fixture.pulls.length).to.be.within(3, 6);
    expect(nextNumbersAt(b)).to.deep.equal([2n]);
    await fixture.clock.elapse(2_000);
    expect(a.file).to.equal(undefined);
  });

  it('waits for a planned successor even if the store has since reported that there is none', async () => {
    await start(3);
    fixture.faults.isDown = true;
    fixture.successorCount = 0;
    moveAll();
    void a.node.drain({ withinMs: 20_000 }).then(() => fixture.crash(a));
    await fixture.clock.elapse(200);
    fixture.faults.isDown = false;
    await fixture.clock.elapse(500);
    expect([a.isUp, nextNumbersAt(b)]).to.deep.equal([false, [2n]]);
  });

  it('keeps renewing its lease while it saves the counters, so that it keeps its sections', async () => {
    await start(3);
    fixture.successorCount = 0;
    fixture.saveMs = 5_000;
    void a.node.drain({ withinMs: 20_000 });
    await fixture.clock.elapse(4_500);
    expect(fixture.clock.nowMs() - fixture.heardAtMs.get(a.incarnation)!).to.be.at.most(500);
    expect(fixture.next(a, 0)).to.equal('UNAVAILABLE');
  });

  describe('whose seals each take longer than a turn', () => {
    const sealedAt = ({ node }: TestAlloc) =>
      [...node.opened].filter(({ isOpen }) => !isOpen).map(({ section }) => section);

    /** Moves all sections, and calls `between` when `afterSection` is sealed and its turn is used up. */
    async function moveSlowly(sectionCount: number, between: () => void, { afterSection = 0 } = {}): Promise<void> {
      await start(sectionCount);
      for (const allocator of a.node.opened) {
        const seal = allocator.seal.bind(allocator);
        allocator.seal = (how) => {
          if (how?.handsOff) fixture.clock.stall(10);
          if (how?.handsOff && allocator.section === afterSection) queueMicrotask(between);
          return seal(how);
        };
      }
      moveAll();
      await fixture.clock.elapse(100);
    }

    it('serves the rest of a batch between its seals, and releases the batch in one request', async () => {
      const served: unknown[] = [];
      await moveSlowly(4, () => fixture.clock.defer(() => served.push(sealedAt(a), fixture.next(a, 3, { slot: 5 }))));
      expect(served).to.deep.equal([[0], 2n]);
      expect(fixture.releases.map(({ length }) => length)).to.deep.equal([4]);
      expect(all.map((section) => fixture.next(b, section, { slot: 5 }))).to.deep.equal([2n, 2n, 2n, 3n]);
    });

    it('hands the first sections of a slow batch to their successor while it still serves the last', async () => {
      const served: unknown[] = [];
      const takeAtBothEnds = () => served.push(fixture.next(b, 0, { slot: 5 }), fixture.next(a, 9, { slot: 5 }));
      await moveSlowly(10, takeAtBothEnds, { afterSection: 8 });
      expect(served).to.deep.equal([2n, 2n]);
      expect(fixture.releases.map(({ length }) => length)).to.deep.equal([5, 5]);
    });

    it('does not seal a section whose move was cancelled since the batch began', async () => {
      await moveSlowly(4, () => fixture.planMove(fixture.caller(a), 3));
      expect([a, b].map((alloc) => fixture.next(alloc, 3, { slot: 5 }))).to.deep.equal([2n, 'NOT_OWNER']);
      expect(fixture.next(b, 2, { slot: 5 })).to.equal(2n);
    });

    it('releases an unfinished batch before a stop ends', async () => {
      await moveSlowly(1, () => {
        fixture.successorCount = 0;
        void a.node.drain({ withinMs: 20_000 }).then(() => fixture.crash(a));
      });
      expect([a.isUp, nextNumbersAt(b)]).to.deep.equal([false, [2n]]);
    });
  });

  describe('that does not finish', () => {
    const drain = () => Promise.all([a.node.drain({ withinMs: 4_000 }), fixture.clock.elapse(4_000)]);

    it('reports sections that a stop could not move in time, or whose counters were never fetched', async () => {
      await start(5, { isUsed: (section) => section < 3 });
      fixture.faults.isDown = true;
      moveAll();
      await drain();
      expect(unfinishedAt(a)).to.deep.equal([
        ['move', 3],
        ['fetch', 3],
      ]);
      expect(eventsOf(b, 'handoffFellBack')).to.have.length(3);
    });

    it('reports the sections that a stop could not release', async () => {
      await start(3);
      fixture.successorCount = 0;
      fixture.failures.set('release', new SeqError('UNAVAILABLE', 'no leader'));
      await drain();
      expect(unfinishedAt(a)).to.deep.equal([['release', 3]]);
    });
  });
});
