import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { SectionId, Slot } from '../../../../src/model/ids.ts';
import { stableAfterMsOf } from '../../../../src/model/stable.ts';
import { HandoffFixture, type TestAlloc } from './fixture.ts';

const STABLE_AFTER_MS = stableAfterMsOf({ driftPpm: 10_000 });
/** Long enough for a move, including a second pull. */
const MOVE_MS = 300;

describe('readers of a section that moves', () => {
  let fixture: HandoffFixture;
  let a: TestAlloc;
  let b: TestAlloc;

  const counterAt = (slot: number, section = 0) => ({ section: section as SectionId, slot: slot as Slot });
  const stable = ({ node }: TestAlloc, slot: number, section = 0) =>
    node.tryServe({ type: 'stable', counter: counterAt(slot, section), after: 0n, waitMs: 0 }, fixture.clock.now())!
      .stable;
  const reserve = ({ node }: TestAlloc, slot: number) =>
    node.tryServe({ type: 'reserve', counter: counterAt(slot), id: 'w', floor: 0n }, fixture.clock.now());
  const settle = ({ node }: TestAlloc, slot: number) =>
    node.tryServe({ type: 'settle', counter: counterAt(slot), id: 'w' }, fixture.clock.now())!.outcome;
  const moveTo = async (alloc: TestAlloc, ...sections: number[]): Promise<void> => {
    fixture.planMove(fixture.caller(alloc), ...sections);
    await fixture.clock.elapse(MOVE_MS);
  };
  const drain = async (alloc: TestAlloc): Promise<void> => {
    fixture.successorCount = 0;
    await Promise.all([alloc.node.drain({ withinMs: 5_000 }), fixture.clock.elapse(MOVE_MS)]);
    fixture.crash(alloc);
  };
  /** Leaves a settled write in slot 0, an open one in slot 1 and a plain number in slot 2. */
  const write = (alloc: TestAlloc): void => {
    for (const slot of [0, 1]) reserve(alloc, slot);
    settle(alloc, 0);
    fixture.next(alloc, 0, { slot: 2 });
  };
  const stablesOf = (alloc: TestAlloc) => [0, 1, 2].map((slot) => stable(alloc, slot));

  beforeEach(async () => {
    fixture = new HandoffFixture();
    a = await fixture.start('a', { file: true });
    b = await fixture.start('b');
    fixture.assign(fixture.caller(a), 0, 1, 2);
  });
  afterEach(() => fixture.expectRecoveryAndStop());

  // Checks rule 46.
  it('wait only for the numbers that were open', async () => {
    write(a);
    await moveTo(b, 0);
    expect(stablesOf(b)).to.deep.equal([1n, 0n, undefined]);
    expect(settle(b, 1)).to.equal('unknown');
    expect(stablesOf(b)).to.deep.equal([1n, 1n, undefined]);
    await fixture.clock.elapse(STABLE_AFTER_MS);
    expect(stablesOf(b)).to.deep.equal([1n, 1n, 1n]);
  });

  it("wait for another owner's plain number, although this owner remembers an older one of the counter", async () => {
    fixture.next(a, 0, { slot: 2 });
    await moveTo(b, 0);
    await fixture.clock.elapse(STABLE_AFTER_MS / 2);
    fixture.next(b, 0, { slot: 2 });
    await moveTo(a, 0);
    const c = await fixture.start('c');
    await moveTo(c, 0);
    await fixture.clock.elapse(STABLE_AFTER_MS / 2);
    expect(stable(c, 2)).to.equal(undefined);
    await fixture.clock.elapse(STABLE_AFTER_MS / 2);
    expect(stable(c, 2)).to.equal(2n);
  });

  // Checks rule 46.
  it('get the holds recorded at the seal, even if they are pulled after the release', async () => {
    write(a);
    fixture.faults.isBrokenAtSeal = true;
    await moveTo(b, 0);
    expect(a.node.stabilityStats.openCount).to.equal(0);
    fixture.faults.isBrokenAtSeal = false;
    await fixture.clock.elapse(MOVE_MS);
    expect(stablesOf(b)).to.deep.equal([1n, 0n, undefined]);
  });

  // Checks rule 46.
  it('get the holds from the file after a restart', async () => {
    write(a);
    await drain(a);
    await fixture.start('a', { file: true });
    fixture.assign(fixture.caller(a), 0);
    await fixture.clock.elapse(MOVE_MS);
    expect(stablesOf(a)).to.deep.equal([1n, 0n, undefined]);
  });

  // Checks rule 46.
  it('wait for the write timeout if the sender sends no holds', async () => {
    write(a);
    fixture.faults.tamper = (chunk) => ({
      ...chunk,
      sealed: chunk.sealed.map((sealed) => ({ ...sealed, holds: undefined })),
    });
    await moveTo(b, 0);
    expect(stablesOf(b)).to.deep.equal([undefined, undefined, undefined]);
  });

  it('wait for the write timeout if a hold lies outside the counters', async () => {
    write(a);
    const holds = {
      grantMs: 0,
      anyPlainMs: 0,
      tracked: [{ slot: 3_000 as Slot, stable: 0n, waitMs: 1, id: 'w' }],
      plain: [],
    };
    fixture.faults.tamper = (chunk) => ({ ...chunk, sealed: chunk.sealed.map((sealed) => ({ ...sealed, holds })) });
    await moveTo(b, 0);
    await fixture.clock.elapse(1_000);
    const errors = b.events.flatMap((event) => (event.type === 'handoffBroken' ? [event.error] : []));
    expect(errors[0]).to.be.instanceOf(SeqError).and.include({ code: 'PROTOCOL' });
    expect(stablesOf(b)).to.deep.equal([undefined, undefined, undefined]);
  });

  // Checks rule 46.
  it('wait for the write timeout if the owner stopped without saving its counters', async () => {
    await moveTo(b, 0);
    write(b);
    await drain(b);
    fixture.assign(fixture.caller(a), 0);
    expect(stablesOf(a)).to.deep.equal([undefined, undefined, undefined]);
  });

  describe('without counters, after a crash', () => {
    /** Section 0 is opened by a reader, and section 1 is released as part of an unused range. */
    const bothOf = (alloc: TestAlloc) => [0, 1].map((section) => stable(alloc, 0, section));

    beforeEach(async () => {
      write(a);
      fixture.crash(a);
      fixture.assign(fixture.caller(b), 0, 1, 2);
      await fixture.start('a');
      stable(b, 0);
    });

    // Checks rule 46.
    it('do not wait again after a move once the write timeout has passed', async () => {
      await fixture.clock.elapse(STABLE_AFTER_MS + MOVE_MS);
      await moveTo(a, 0, 1);
      expect(bothOf(a)).to.deep.equal([100n, 100n]);
    });

    // Checks rule 46.
    it('still wait for the writers of the owner that crashed', async () => {
      await moveTo(a, 0, 1);
      expect(bothOf(a)).to.deep.equal([undefined, undefined]);
    });

    // Checks rule 46.
    it('do not restart the write timeout with each move', async () => {
      for (let count = 0; count * 3_000 < STABLE_AFTER_MS; count++) {
        await fixture.clock.elapse(3_000);
        await moveTo(count % 2 === 0 ? a : b, 0);
      }
      expect(stable(b, 0)).to.equal(100n);
    });

    // Checks rule 46.
    it('wait again if the new owner crashes after a move without open writes', async () => {
      await fixture.clock.elapse(STABLE_AFTER_MS + MOVE_MS);
      await moveTo(a, 0, 1);
      reserve(a, 0);
      fixture.crash(a);
      fixture.assign(fixture.caller(b), 0, 1);
      expect(bothOf(b)).to.deep.equal([undefined, undefined]);
    });
  });
});
