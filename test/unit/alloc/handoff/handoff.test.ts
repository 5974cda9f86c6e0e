import { expect } from 'chai';
import { digestOf, hashPage } from '../../../../src/alloc/counters/page.ts';
import type { AllocEvent } from '../../../../src/alloc/events.ts';
import { INSTALL_LIMIT_MS } from '../../../../src/alloc/handoff/receiver.ts';
import type { CounterChunk } from '../../../../src/alloc/handoff/sender.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.ts';
import { NO_SETS } from '../../../../src/model/sets.ts';
import { HandoffFixture, type TestAlloc } from './fixture.ts';

const UNKNOWN = new SeqError('TIMEOUT', 'no answer');

describe('the handoff', () => {
  let fixture: HandoffFixture;
  let a: TestAlloc;
  let b: TestAlloc;

  const typesOf = (alloc: TestAlloc): AllocEvent['type'][] => alloc.events.map(({ type }) => type);
  const give = (alloc: TestAlloc, ...sections: number[]) =>
    expect(fixture.assign(fixture.caller(alloc), ...sections).type).to.equal('decided');
  const plan = (alloc: TestAlloc, ...sections: number[]) =>
    expect(fixture.planMove(fixture.caller(alloc), ...sections).type).to.equal('decided');
  const takes = (section: number, slot: number, count: number, alloc = a): void =>
    void expect(fixture.next(alloc, section, { slot, count }), `section ${section}, slot ${slot}`).to.be.a('bigint');
  const readsOf = (alloc: TestAlloc, section: number, ...slots: number[]) =>
    slots.map((slot) => fixture.current(alloc, section, slot));
  const settle = () => fixture.clock.settle();

  beforeEach(async () => {
    fixture = new HandoffFixture();
    a = await fixture.start('a');
    b = await fixture.start('b');
    give(a, 0, 1);
  });
  afterEach(() => fixture.expectRecoveryAndStop());

  describe('of a planned move', () => {
    it('transfers every counter and exact flag without a gap, in one release', async () => {
      takes(0, 5, 7);
      takes(0, 2999, 42);
      const before = fixture.clock.nowMs();
      plan(b, 0);
      await settle();
      expect(fixture.clock.nowMs(), 'no time passed').to.equal(before);
      expect(fixture.section(0)).to.deep.include({ epoch: 2, base: 42n, maxSeq: 142n });
      expect(fixture.section(0).owner?.allocId).to.equal('b');
      expect(readsOf(b, 0, 5, 2999, 17)).to.deep.equal([
        { seq: 7n, exact: true, epoch: 2 },
        { seq: 42n, exact: true, epoch: 2 },
        { seq: 0n, exact: true, epoch: 2 },
      ]);
      expect([fixture.next(b, 0, { slot: 5 }), fixture.next(b, 0, { slot: 17 })]).to.deep.equal([8n, 1n]);
      expect([fixture.next(a, 0), fixture.next(a, 1)]).to.deep.equal(['NOT_OWNER', 1n]);
      expect(fixture.releases).to.have.length(1);
      expect(typesOf(b)).to.include('handoffInstalled').and.not.include('handoffFellBack');
    });

    it('keeps the default of the first owner for unused uids across repeated moves', async () => {
      const c = await fixture.start('c');
      fixture.crash(a);
      give(b, 0);
      takes(0, 5, 7, b);
      const { base } = fixture.section(0);
      expect(readsOf(b, 0, 6)).to.deep.equal([{ seq: base, exact: false, epoch: 2 }]);
      // A successor that hears of the plan before the owner asks again a little later.
      plan(c, 0);
      await fixture.clock.elapse(300);
      takes(0, 8, 3, c);
      plan(b, 0);
      await fixture.clock.elapse(300);
      expect(fixture.section(0).epoch).to.equal(4);
      expect(readsOf(b, 0, 5, 6, 8)).to.deep.equal([
        { seq: base + 7n, exact: true, epoch: 4 },
        { seq: base, exact: false, epoch: 4 },
        { seq: base + 3n, exact: true, epoch: 4 },
      ]);
    });

    it('releases the sections of one stream together, after the untouched ones that need no copy', async () => {
      give(a, 2);
      takes(0, 0, 1);
      takes(1, 0, 2);
      plan(b, 0, 1, 2);
      await settle();
      expect(
        fixture.releases.map((runs) => runs.map(({ firstSection, digest }) => [firstSection, digest === undefined])),
      ).to.deep.equal([
        [[2, true]],
        [
          [0, false],
          [1, false],
        ],
      ]);
      expect([0, 1, 2].map((section) => fixture.next(b, section))).to.deep.equal([2n, 3n, 1n]);
    });

    it('keeps serving during the copy, and transfers the numbers allocated meanwhile', async () => {
      for (let slot = 0; slot < 3000; slot += 500) takes(0, slot, 1);
      fixture.faults.delayMs = 20;
      plan(b, 0);
      for (let step = 0; step < 3; step++) {
        await fixture.clock.elapse(5);
        takes(0, 500, 1);
      }
      await fixture.clock.elapse(500);
      expect(readsOf(b, 0, 500, 1000)).to.deep.equal([
        { seq: 4n, exact: true, epoch: 2 },
        { seq: 1n, exact: true, epoch: 2 },
      ]);
      expect(fixture.pulls, 'in one stream').to.have.length(1);
    });

    it('copies a large section with pauses, and transfers the numbers allocated in them', async () => {
      for (let slot = 0; slot < 3000; slot++) takes(0, slot, 1);
      plan(b, 0);
      for (let slot = 0; slot < 3000; slot += 500) {
        await fixture.clock.elapse(6);
        takes(0, slot, 1);
      }
      await fixture.clock.elapse(50);
      const seqs = Array.from({ length: 3000 }, (_, slot) => fixture.next(b, 0, { slot }));
      expect(seqs).to.deep.equal(seqs.map((_, slot) => (slot % 500 === 0 ? 3n : 2n)));
    });

    it('does not seal a large section whose move is cancelled in a pause', async () => {
      for (let slot = 0; slot < 3000; slot++) takes(0, slot, 1);
      plan(b, 0);
      await fixture.clock.elapse(30);
      plan(a, 0);
      await fixture.clock.elapse(500);
      expect([fixture.releases, fixture.next(a, 0)]).to.deep.equal([[], 2n]);
    });

    it('lets the successor pull again after the release if the stream broke at the seal', async () => {
      takes(0, 0, 9);
      fixture.faults.isBrokenAtSeal = true;
      plan(b, 0);
      await settle();
      expect(fixture.section(0).epoch).to.equal(2);
      const waiting = [fixture.later(b, 0), Promise.resolve(fixture.current(b, 0))];
      fixture.faults.isBrokenAtSeal = false;
      await fixture.clock.elapse(300);
      expect(await Promise.all(waiting)).to.deep.equal([10n, { seq: 10n, exact: true, epoch: 2 }]);
    });

    it('requests only the missing pages after a broken stream', async () => {
      takes(0, 0, 5);
      takes(0, 1024, 5);
      fixture.faults.isBrokenAtSeal = true;
      plan(b, 0);
      await settle();
      fixture.faults.isBrokenAtSeal = false;
      await fixture.clock.elapse(300);
      expect(fixture.pulls.map(({ wanted }) => wanted.map(({ has }) => has.size))).to.deep.equal([[0], [1]]);
      expect(readsOf(b, 0, 0, 1024)).to.deep.equal([
        { seq: 5n, exact: true, epoch: 2 },
        { seq: 5n, exact: true, epoch: 2 },
      ]);
    });

    it('holds calls at the old owner during the release, then fails them with NOT_OWNER', async () => {
      takes(0, 0, 9);
      fixture.failures.set('release', UNKNOWN);
      plan(b, 0);
      await settle();
      const waiting = [fixture.later(a, 0), Promise.resolve(fixture.current(a, 0))];
      await fixture.clock.elapse(100);
      expect(fixture.next(a, 1), 'others are served').to.equal(1n);
      fixture.failures.clear();
      await fixture.clock.elapse(500);
      expect(await Promise.all(waiting)).to.deep.equal(['NOT_OWNER', 'NOT_OWNER']);
      expect(fixture.next(b, 0)).to.equal(10n);
    });

    it('completes if the successor receives the plan before the owner does', async () => {
      takes(0, 0, 9);
      fixture.isPushing = false;
      plan(b, 0);
      b.node.adopt(fixture.assignmentOf(b));
      await fixture.clock.elapse(50);
      expect([fixture.pulls.length > 0, fixture.next(a, 0)]).to.deep.equal([true, 10n]);
      fixture.isPushing = true;
      fixture.push();
      await fixture.clock.elapse(300);
      expect(fixture.next(b, 0)).to.equal(11n);
    });

    it('answers an advance that waited for the counters without waiting for a needless raise', async () => {
      takes(0, 0, 9);
      fixture.faults.isBrokenAtSeal = true;
      plan(b, 0);
      await settle();
      const advanced = b.node.serve(
        { type: 'advance', counter: { section: 0 as SectionId, slot: 0 as Slot }, to: 20n },
        fixture.context(),
      );
      expect(advanced).to.be.instanceOf(Promise);
      fixture.faults.isBrokenAtSeal = false;
      const [answer] = await Promise.all([advanced, fixture.clock.elapse(3_000)]);
      expect(answer).to.include({ seq: 20n, epoch: 2 });
    });

    it('refuses a pull from an AllocSvr that is not the successor', async () => {
      takes(0, 0, 9);
      plan(b, 0);
      fixture.faults.isDown = true;
      const seen: CounterChunk[] = [];
      await a.node.sender.pull(
        {
          allocId: 'x' as never,
          sections: [0, 1].map((section) => ({ section: section as SectionId, epoch: 1 as Epoch, has: new Map() })),
        },
        { write: async (chunk) => void seen.push(chunk), isCancelled: () => false },
      );
      expect(seen).to.deep.equal([{ pages: [], sealed: [], refused: [0, 1] }]);
    });
  });

  describe('sealing', () => {
    // Checks rule 13.
    it('never serves or raises a sealed epoch, even if the release fails', async () => {
      takes(0, 0, 42);
      fixture.failures.set('release', UNKNOWN);
      plan(b, 0);
      await settle();
      expect(fixture.next(a, 0)).to.equal('waits');
      const { maxSeq } = fixture.section(0);
      for (let ms = 0; ms < 20_000; ms += 500) {
        await fixture.clock.elapse(500);
        expect(fixture.next(a, 0)).to.equal('waits');
      }
      expect(fixture.section(0), 'no raise').to.deep.include({ epoch: 1, maxSeq });
      expect(await fixture.later(a, 1)).to.equal(1n);
    });

    // Checks rule 13.
    it('retries a failed release with the same trueMax and digest', async () => {
      takes(0, 0, 42);
      fixture.failures.set('release', UNKNOWN);
      plan(b, 0);
      await fixture.clock.elapse(3000);
      expect(fixture.asked.length).to.be.greaterThan(3);
      expect(
        new Set(fixture.asked.map((runs) => runs.map(({ trueMax, digest }) => `${trueMax} ${digest}`).join())).size,
      ).to.equal(1);
    });

    // Checks rule 14.
    it('ends the process when the release is refused and the table still names this owner', async () => {
      takes(0, 0, 42);
      fixture.isPushing = false;
      // Behind its back: a true maximum above max_seq is impossible.
      fixture.state.setSection(0, { ...fixture.section(0), maxSeq: 10n as never });
      plan(b, 0);
      fixture.push();
      await settle();
      expect(a.fatal.map(({ message }) => message)).to.deep.equal([
        'the release of section 0 at epoch 1 was refused, but the section is still ours',
      ]);
      expect(await fixture.later(a, 1)).to.equal('UNAVAILABLE');
    });

    // Checks rule 14.
    it('keeps running if a retried release is refused because the first succeeded', async () => {
      takes(0, 0, 42);
      fixture.isPushing = false;
      fixture.lost.add('release');
      plan(b, 0);
      fixture.push();
      await fixture.clock.elapse(40);
      expect(fixture.section(0).epoch).to.equal(2);
      fixture.lost.clear();
      await fixture.clock.elapse(1000);
      expect(a.fatal).to.deep.equal([]);
      expect(fixture.next(b, 0)).to.equal(43n);
    });

    it('keeps the sealed counters available to pulls for 1 s after the move', async () => {
      const sealedAfter = async (section: number, waitMs: number): Promise<number> => {
        takes(section, 0, 42);
        plan(b, section);
        await fixture.clock.elapse(waitMs);
        let count = 0;
        await a.node.sender.pull(
          { allocId: b.id, sections: [{ section: section as SectionId, epoch: 1 as Epoch, has: new Map() }] },
          { write: async ({ sealed }) => void (count += sealed.length), isCancelled: () => false },
        );
        return count;
      };
      expect(await sealedAfter(0, 900)).to.equal(1);
      expect(await sealedAfter(1, 1100)).to.equal(0);
    });
  });

  describe('installing', () => {
    /** Section 0 is sealed and b's, and b cannot get at the counters. */
    const arrived = async (): Promise<void> => {
      takes(0, 0, 42);
      takes(0, 1, 7);
      fixture.faults.isBrokenAtSeal = true;
      plan(b, 0);
      await settle();
      fixture.faults.isDown = true;
      expect(fixture.section(0)).to.deep.include({ epoch: 2, base: 42n });
    };
    const free = (): void => {
      Object.assign(fixture.faults, { isDown: false, isBrokenAtSeal: false });
    };
    const openedAtBase = async (): Promise<void> => {
      expect(fixture.current(b, 0, 1)).to.deep.equal({ seq: 42n, exact: false, epoch: 2 });
      expect(fixture.next(b, 0, { slot: 1 })).to.equal(43n);
      expect(typesOf(b)).to.include('handoffFellBack').and.not.include('handoffInstalled');
    };

    // Checks rule 16.
    it('happens before the first answer, including for current', async () => {
      await arrived();
      const reading = fixture.current(b, 0, 1);
      expect(reading).to.be.instanceOf(Promise);
      free();
      await fixture.clock.elapse(400);
      expect(await reading).to.deep.equal({ seq: 7n, exact: true, epoch: 2 });
    });

    // Checks rule 16.
    it('times out permanently and ignores a late handoff', async () => {
      await arrived();
      await fixture.clock.elapse(INSTALL_LIMIT_MS - 10);
      expect(fixture.next(b, 0)).to.equal('waits');
      await fixture.clock.elapse(20);
      expect(fixture.current(b, 0, 1)).to.deep.equal({ seq: 42n, exact: false, epoch: 2 });
      free();
      fixture.apply({ type: 'register', ...fixture.caller(a), address: 'a:2', zone: '' });
      await fixture.clock.elapse(5000);
      await openedAtBase();
    });

    it('falls back to base if the former owner lost the counters in a crash', async () => {
      await arrived();
      fixture.crash(a);
      free();
      a = await fixture.start('a');
      await fixture.clock.elapse(INSTALL_LIMIT_MS);
      await openedAtBase();
    });

    /** What a liar sends: slot 1 of section 0 at 14, with a digest that goes with it. */
    const lie = (chunk: CounterChunk): CounterChunk => {
      const bytes = Buffer.from([42, 14]);
      const digest = digestOf({ defaultSeq: 0n as Seq, uidCount: 3000, hashes: [[0, hashPage(bytes)]] });
      return {
        ...chunk,
        pages: chunk.pages.map((page) => ({ ...page, bytes, isSparse: false })),
        sealed: chunk.sealed.map((seal) => ({ ...seal, digest })),
      };
    };
    const lies: Record<string, (chunk: CounterChunk) => CounterChunk> = {
      'counters whose digest differs from the committed one': lie,
      'a page outside the section': (chunk) => ({ ...chunk, pages: chunk.pages.map((page) => ({ ...page, page: 3 })) }),
      'a malformed page': (chunk) => ({
        ...chunk,
        pages: chunk.pages.map((page) => ({ ...page, bytes: Buffer.alloc(100) })),
      }),
      'a counter above the true maximum': (chunk) => ({
        ...chunk,
        sealed: chunk.sealed.map((seal) => ({ ...seal, trueMax: 41n as Seq })),
      }),
      'a true maximum above the one that was committed': (chunk) => ({
        ...chunk,
        sealed: chunk.sealed.map((seal) => ({ ...seal, trueMax: 43n as Seq })),
      }),
      'a wrong defaultSeq': (chunk) => ({
        ...chunk,
        sealed: chunk.sealed.map((seal) => ({ ...seal, defaultSeq: 1n as Seq })),
      }),
      'the seal of another epoch': (chunk) => ({
        ...chunk,
        sealed: chunk.sealed.map((seal) => ({ ...seal, epoch: 2 as Epoch })),
      }),
      'too few pages': (chunk) => ({ ...chunk, pages: [] }),
      'a section that was not requested': (chunk) => ({
        ...chunk,
        pages: chunk.pages.map((page) => ({ ...page, section: 1 as SectionId })),
        sealed: chunk.sealed.map((seal) => ({ ...seal, section: 1 as SectionId })),
      }),
    };
    for (const [what, tamper] of Object.entries(lies)) {
      // Checks rule 16.
      it(`is refused if the sender sends ${what}`, async () => {
        takes(0, 0, 42);
        takes(0, 1, 7);
        fixture.faults.tamper = tamper;
        plan(b, 0);
        for (let ms = 0; ms < 2 * INSTALL_LIMIT_MS; ms += 50) {
          await fixture.clock.elapse(50);
          const found = fixture.current(b, 0, 1);
          if (typeof found === 'object' && 'exact' in found)
            expect(found).to.deep.equal({ seq: 42n, exact: false, epoch: 2 });
        }
        expect(typesOf(b)).to.not.include('handoffInstalled');
      });
    }

    it('succeeds if a valid pull follows a corrupt one within INSTALL_LIMIT_MS', async () => {
      await arrived();
      free();
      const page = { section: 0 as SectionId, page: 0, bytes: Buffer.from([1]) };
      fixture.faults.tamper = (chunk) => ({ ...chunk, pages: [page] });
      await fixture.clock.elapse(300);
      expect(fixture.next(b, 0)).to.equal('waits');
      fixture.faults.tamper = undefined;
      await fixture.clock.elapse(600);
      expect(fixture.current(b, 0, 1)).to.deep.include({ seq: 7n, exact: true });
    });

    // Checks rule 15.
    it('starts at base if another owner came in between', async () => {
      await arrived();
      fixture.crash(b);
      const c = await fixture.start('c');
      free();
      give(c, 0);
      await fixture.clock.elapse(50);
      expect(fixture.section(0)).to.deep.include({ epoch: 3, base: 142n });
      expect(fixture.current(c, 0, 1)).to.deep.equal({ seq: 142n, exact: false, epoch: 3 });
    });

    // Checks rule 15.
    it('ignores a handoff that is not from the preceding epoch', async () => {
      await arrived();
      const old = fixture.assignmentOf(b).windows[0]!.handoff!;
      const c = await fixture.start('c');
      free();
      fixture.isPushing = false;
      give(c, 0);
      const { table, windows } = fixture.assignmentOf(c);
      c.node.adopt({
        table: { ...table, version: { ...table.version, value: 999 } },
        windows: windows.map((run) => ({ ...run, handoff: old })),
        incoming: [],
        sets: NO_SETS,
      });
      expect(fixture.current(c, 0, 1)).to.deep.equal({ seq: 142n, exact: false, epoch: 3 });
    });

    // Checks rule 16.
    it('never overwrites a section that is already open in that epoch', async () => {
      await arrived();
      await fixture.clock.elapse(INSTALL_LIMIT_MS + 10);
      expect(fixture.next(b, 0, { slot: 1 })).to.equal(43n);
      free();
      for (let version = 50; version < 55; version++) {
        const { table, windows } = fixture.assignmentOf(b);
        b.node.adopt({
          table: { ...table, version: { ...table.version, value: version } },
          windows,
          incoming: [],
          sets: NO_SETS,
        });
        await fixture.clock.elapse(100);
      }
      expect(fixture.next(b, 0, { slot: 1 })).to.equal(44n);
    });

    // Checks rule 12.
    it('is cancelled if the section is lost meanwhile', async () => {
      await arrived();
      const waiting = fixture.later(b, 0);
      give(a, 0);
      free();
      await fixture.clock.elapse(400);
      expect(await waiting).to.equal('NOT_OWNER');
      expect(fixture.next(a, 0, { slot: 1 }), 'A -> B -> A: from base, never from old memory').to.equal(143n);
    });
  });

  // Checks rule 11.
  it('keeps handed-off counters while the lease is expired, and resumes them', async () => {
    takes(0, 0, 9);
    plan(b, 0);
    await settle();
    expect(fixture.next(b, 0)).to.equal(10n);
    fixture.failures.set('renew', UNKNOWN);
    await fixture.clock.elapse(3100);
    expect(fixture.next(b, 0)).to.equal('UNAVAILABLE');
    fixture.failures.clear();
    await fixture.clock.elapse(500);
    expect(fixture.next(b, 0)).to.equal(11n);
  });
});
