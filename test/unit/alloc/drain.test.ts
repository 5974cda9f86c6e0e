import { expect } from 'chai';
import { sealedFrom, SectionCounters } from '../../../src/alloc/counters/counters.ts';
import type { AllocEvent } from '../../../src/alloc/events.ts';
import { SeqError } from '../../../src/base/errors.ts';
import type { Epoch, SectionId, Seq, Slot } from '../../../src/model/ids.ts';
import { HandoffFixture, type TestAlloc } from './handoff/fixture.ts';

describe('a graceful shutdown with AllocNode.drain()', () => {
  let fixture: HandoffFixture;
  let a: TestAlloc;
  let b: TestAlloc;

  const typesOf = (alloc: TestAlloc): AllocEvent['type'][] => alloc.events.map(({ type }) => type);
  const give = (alloc: TestAlloc, ...sections: number[]) =>
    expect(fixture.assign(fixture.caller(alloc), ...sections).type).to.equal('decided');
  const plan = (alloc: TestAlloc, ...sections: number[]) =>
    expect(fixture.planMove(fixture.caller(alloc), ...sections).type).to.equal('decided');
  const takes = (alloc: TestAlloc, section: number, slot: number, count: number): void =>
    void expect(fixture.next(alloc, section, { slot, count })).to.be.a('bigint');
  /** Drains, and says when it was done, in ms from now. */
  const drain = (alloc: TestAlloc, withinMs = 20_000): { readonly doneMs: () => number | undefined } => {
    const sinceMs = fixture.clock.nowMs();
    let doneMs: number | undefined;
    void alloc.node.drain({ withinMs }).then(() => {
      doneMs = fixture.clock.nowMs() - sinceMs;
      alloc.node.stop();
      alloc.isUp = false;
    });
    return { doneMs: () => doneMs };
  };

  beforeEach(async () => {
    fixture = new HandoffFixture();
    a = await fixture.start('a', { file: true });
    b = await fixture.start('b', { file: true });
    give(a, 0, 1, 2);
    takes(a, 0, 5, 7);
    takes(a, 1, 5, 9);
  });
  afterEach(() => fixture.expectRecoveryAndStop());

  describe('with a successor available', () => {
    it('hands over in the planned batches, serves the rest meanwhile, and ends when none is left', async () => {
      const stop = drain(a);
      await fixture.clock.elapse(1000);
      expect([fixture.next(a, 0, { slot: 5 }), fixture.next(a, 1, { slot: 5 })]).to.deep.equal([8n, 10n]);
      plan(b, 0);
      await fixture.clock.elapse(1000);
      expect([fixture.next(b, 0, { slot: 5 }), fixture.next(a, 1, { slot: 5 }), fixture.next(a, 0)]).to.deep.equal([
        9n,
        11n,
        'NOT_OWNER',
      ]);
      plan(b, 1, 2);
      await fixture.clock.elapse(200);
      expect(fixture.next(b, 1, { slot: 5 })).to.equal(12n);
      expect(stop.doneMs()).to.be.within(2000, 2200);
      expect(typesOf(b)).to.not.include('handoffFellBack');
      expect(a.file, 'nothing needs a file').to.equal(undefined);
    });

    it('continues beyond 20 s while sections keep leaving, if its limit allows that', async () => {
      const stop = drain(a, 100_000);
      for (const section of [2, 1, 0]) {
        await fixture.clock.elapse(15_000);
        takes(a, 0, 5, 1);
        plan(b, section);
      }
      await fixture.clock.elapse(200);
      expect(stop.doneMs()).to.be.within(45_000, 45_200);
      expect(fixture.next(b, 0, { slot: 5 })).to.equal(11n);
      expect(typesOf(a)).to.not.include('handoffUnfinished');
    });

    it('saves and releases the rest 18 s after a section last left, however long its limit is', async () => {
      drain(a, 100_000);
      await fixture.clock.elapse(5_000);
      plan(b, 1);
      await fixture.clock.elapse(17_900);
      expect(fixture.next(a, 0, { slot: 5 })).to.equal(8n);
      await fixture.clock.elapse(300);
      expect(fixture.section(0).owner).to.equal(undefined);
      expect(typesOf(a)).to.include('countersSaved');
    });

    it('keeps its lease and serves while it waits for a move', async () => {
      drain(a);
      await fixture.clock.elapse(10_000);
      expect(fixture.next(a, 0, { slot: 5 })).to.equal(8n);
    });

    it('does not end before the counters were fetched', async () => {
      const stop = drain(a);
      await fixture.clock.settle();
      fixture.faults.isBrokenAtSeal = true;
      plan(b, 0, 1, 2);
      await fixture.clock.elapse(100);
      fixture.faults.isDown = true;
      await fixture.clock.elapse(400);
      expect([fixture.section(0).epoch, stop.doneMs()]).to.deep.equal([2, undefined]);
      Object.assign(fixture.faults, { isDown: false, isBrokenAtSeal: false });
      await fixture.clock.elapse(400);
      expect(stop.doneMs()).to.be.within(500, 900);
      expect(fixture.next(b, 0, { slot: 5 })).to.equal(8n);
    });

    it('seals, saves and releases the remaining sections 2 s before withinMs ends', async () => {
      const stop = drain(a, 4000);
      await fixture.clock.elapse(1999);
      expect(fixture.next(a, 0, { slot: 5 })).to.equal(8n);
      await fixture.clock.elapse(1);
      await fixture.clock.settle();
      expect(fixture.section(0)).to.deep.include({ owner: undefined, epoch: 1, maxSeq: 8n });
      expect(typesOf(a)).to.include('countersSaved');
      give(b, 0);
      await fixture.clock.elapse(100);
      expect(fixture.next(b, 0, { slot: 5 }), 'still served to whoever gets it now').to.equal(9n);
      await fixture.clock.elapse(3000);
      expect(stop.doneMs()).to.equal(4000);
    });

    it('keeps serving if later drain requests fail after the first succeeded', async () => {
      const stop = drain(a);
      await fixture.clock.elapse(300);
      fixture.failures.set('drain', new SeqError('UNAVAILABLE', 'no leader'));
      await fixture.clock.elapse(3000);
      expect([fixture.next(a, 0, { slot: 5 }), stop.doneMs()]).to.deep.equal([8n, undefined]);
    });

    it('keeps serving and retries if the first drain request times out', async () => {
      fixture.failures.set('drain', new SeqError('TIMEOUT', 'no answer'));
      const stop = drain(a);
      await fixture.clock.elapse(100);
      fixture.failures.clear();
      await fixture.clock.elapse(3000);
      expect([stop.doneMs(), fixture.next(a, 0, { slot: 5 })]).to.deep.equal([undefined, 8n]);
    });

    it('keeps handing off while sections leave, even if every drain request times out', async () => {
      fixture.failures.set('drain', new SeqError('TIMEOUT', 'no answer'));
      const stop = drain(a);
      await fixture.clock.elapse(100);
      plan(b, 1);
      await fixture.clock.elapse(3000);
      plan(b, 0, 2);
      await fixture.clock.elapse(1000);
      expect([stop.doneMs() !== undefined, fixture.next(b, 0, { slot: 5 })]).to.deep.equal([true, 8n]);
    });

    it('releases its sections after two drain requests time out without a new routing table', async () => {
      fixture.failures.set('drain', new SeqError('TIMEOUT', 'no answer'));
      drain(a);
      await fixture.clock.elapse(1000);
      expect(typesOf(a).filter((type) => type === 'drainFailed')).to.have.length(2);
      expect(fixture.section(0)).to.deep.include({ owner: undefined, maxSeq: 7n });
    });

    it('ends early when a new incarnation supersedes this one', async () => {
      const stop = drain(a);
      await fixture.clock.elapse(300);
      await fixture.start('a');
      await fixture.clock.elapse(1000);
      expect(stop.doneMs()).to.be.lessThan(1400);
    });
  });

  describe('of all AllocSvrs', () => {
    /** Both stop; nobody takes over. */
    const stopAll = async (): Promise<void> => {
      const [one, other] = [drain(a), drain(b)];
      await fixture.clock.elapse(500);
      expect([one.doneMs(), other.doneMs()].every((ms) => ms !== undefined)).to.equal(true);
      expect(fixture.state.sections.every(({ owner }) => owner === undefined)).to.equal(true);
    };

    // Checks rule 16a.
    it('saves the counters BEFORE the release, so a restart causes no jump', async () => {
      fixture.failures.set('release', new SeqError('UNAVAILABLE', 'no leader'));
      drain(a);
      drain(b);
      await fixture.clock.elapse(500);
      expect([a.file?.sealed.length, fixture.section(0).owner?.allocId]).to.deep.equal([2, 'a']);
      fixture.failures.clear();
      await fixture.clock.elapse(1000);
      expect(fixture.section(0)).to.deep.include({ owner: undefined, epoch: 1, maxSeq: 7n });
      a = await fixture.start('a', { file: true });
      give(a, 0, 1, 2);
      await fixture.clock.settle();
      expect([fixture.current(a, 0, 5), fixture.next(a, 1, { slot: 5 }), fixture.next(a, 2)]).to.deep.equal([
        { seq: 7n, exact: true, epoch: 2 },
        10n,
        1n,
      ]);
      expect(typesOf(a)).to.include('handoffInstalled');
    });

    // Checks rule 16a.
    it('delays the release until the counters are on disk', async () => {
      fixture.saveMs = 300;
      drain(a);
      drain(b);
      await fixture.clock.elapse(450);
      expect([a.file, fixture.section(0).owner?.allocId, fixture.section(1).owner?.allocId]).to.deep.equal([
        undefined,
        'a',
        'a',
      ]);
      await fixture.clock.elapse(250);
      expect([a.file?.sealed.length, fixture.section(0).owner, fixture.section(1).owner]).to.deep.equal([
        2,
        undefined,
        undefined,
      ]);
    });

    it('lets another AllocSvr fetch the saved counters after the restart', async () => {
      await stopAll();
      b = await fixture.start('b', { file: true });
      a = await fixture.start('a', { file: true });
      give(b, 0, 1, 2);
      await fixture.clock.settle();
      expect([fixture.next(b, 0, { slot: 5 }), fixture.next(b, 1, { slot: 5 })]).to.deep.equal([8n, 10n]);
    });

    it('makes a new owner wait for the former owner to restart, and then install its counters', async () => {
      await stopAll();
      b = await fixture.start('b', { file: true });
      give(b, 0);
      await fixture.clock.elapse(500);
      expect(fixture.next(b, 0, { slot: 5 })).to.equal('waits');
      a = await fixture.start('a', { file: true });
      await fixture.clock.elapse(100);
      expect(fixture.current(b, 0, 5)).to.deep.equal({ seq: 9n - 1n, exact: true, epoch: 2 });
    });

    // Checks rule 16a.
    it('ignores a stale counters file', async () => {
      await stopAll();
      const old = a.file;
      a = await fixture.start('a', { file: true });
      b = await fixture.start('b', { file: true });
      give(a, 0);
      await fixture.clock.settle();
      takes(a, 0, 5, 1);
      await stopAll();
      a.file = old;
      a = await fixture.start('a', { file: true });
      give(a, 0);
      await fixture.clock.elapse(1100);
      expect(fixture.current(a, 0, 6)).to.deep.equal({ seq: 8n, exact: false, epoch: 3 });
      expect(typesOf(a)).to.include('handoffFellBack');
    });

    // Checks rule 16a.
    it('ignores a counters file with the right epoch but the wrong digest', async () => {
      await stopAll();
      const counters = new SectionCounters({ uidCount: 3000, base: 0n as Seq, maxSeq: 100n as Seq });
      counters.next(5 as Slot, 3);
      a.file = { ...a.file!, sealed: [sealedFrom(0 as SectionId, 1 as Epoch, counters)] };
      a = await fixture.start('a', { file: true });
      give(a, 0);
      await fixture.clock.elapse(1100);
      expect(fixture.current(a, 0, 5)).to.deep.equal({ seq: 7n, exact: false, epoch: 2 });
    });

    it('waits for counters that are still coming in, and saves them', async () => {
      await stopAll();
      b = await fixture.start('b', { file: true });
      give(b, 0);
      const stop = drain(b);
      await fixture.clock.elapse(300);
      expect(stop.doneMs()).to.equal(undefined);
      a = await fixture.start('a', { file: true });
      await fixture.clock.elapse(1000);
      expect(stop.doneMs()).to.be.within(300, 1300);
      b = await fixture.start('b', { file: true });
      give(b, 0);
      await fixture.clock.settle();
      expect(fixture.current(b, 0, 5)).to.deep.equal({ seq: 7n, exact: true, epoch: 3 });
    });

    it('rejects the counters file of another cluster and emits countersRefused', async () => {
      await stopAll();
      a.file = { ...a.file!, clusterId: 'd'.repeat(32) };
      a = await fixture.start('a', { file: true });
      expect(a.events.flatMap((event) => (event.type === 'countersRefused' ? [event.why] : []))[0]).to.include('dddd');
      give(a, 0);
      await fixture.clock.elapse(1100);
      expect(fixture.current(a, 0, 5)).to.deep.equal({ seq: 7n, exact: false, epoch: 2 });
    });

    it('without a data directory releases without a digest, warns once, and starts without waiting', async () => {
      fixture.crash(a);
      a = await fixture.start('a');
      give(a, 0, 1, 2);
      takes(a, 0, 5, 7);
      takes(a, 1, 5, 7);
      await stopAll();
      expect(typesOf(a).filter((type) => type === 'countersNotSaved')).to.have.length(1);
      expect(fixture.section(0).handoff).to.equal(undefined);
      const { base } = fixture.section(0);
      a = await fixture.start('a');
      give(a, 0);
      expect(fixture.current(a, 0, 5)).to.deep.equal({ seq: base, exact: false, epoch: 3 });
    });

    it('releases without a digest and reports the reason if the counters cannot be saved', async () => {
      fixture.saveError = new Error('no space left on device');
      await stopAll();
      expect(a.events.find(({ type }) => type === 'countersNotSaved')).to.include({ why: 'no space left on device' });
      expect(fixture.section(0).handoff).to.equal(undefined);
      a = await fixture.start('a', { file: true });
      give(a, 0);
      expect(fixture.current(a, 0, 5)).to.deep.equal({ seq: 7n, exact: false, epoch: 2 });
    });

    it('saves loaded counters again if it stops before their sections are assigned', async () => {
      await stopAll();
      a = await fixture.start('a', { file: true });
      b = await fixture.start('b', { file: true });
      give(a, 3);
      takes(a, 3, 0, 4);
      await stopAll();
      a = await fixture.start('a', { file: true });
      give(a, 0, 3);
      await fixture.clock.settle();
      expect([fixture.next(a, 0, { slot: 6 }), fixture.next(a, 3)]).to.deep.equal([1n, 5n]);
    });

    it('saves the counters of sections whose planned successor also stops', async () => {
      const stop = drain(a);
      await fixture.clock.settle();
      fixture.faults.isDown = true;
      plan(b, 0, 1);
      const other = drain(b);
      await fixture.clock.elapse(6000);
      expect([stop.doneMs() !== undefined, other.doneMs() !== undefined]).to.deep.equal([true, true]);
      fixture.faults.isDown = false;
      a = await fixture.start('a', { file: true });
      give(a, 0);
      await fixture.clock.settle();
      expect(fixture.next(a, 0, { slot: 5 })).to.equal(8n);
    });

    it('saves counters that were fetched by a successor that stopped before the release', async () => {
      const stop = drain(a);
      await fixture.clock.settle();
      fixture.failures.set('release', new SeqError('UNAVAILABLE', 'no leader'));
      plan(b, 0, 1);
      await fixture.clock.settle();
      expect(typesOf(a)).to.include('sectionsSealed');
      const other = drain(b);
      await fixture.clock.elapse(500);
      expect(other.doneMs()).to.not.equal(undefined);
      fixture.failures.clear();
      await fixture.clock.elapse(1000);
      expect([stop.doneMs() !== undefined, fixture.section(0).owner]).to.deep.equal([true, undefined]);
      a = await fixture.start('a', { file: true });
      give(a, 0, 1);
      await fixture.clock.settle();
      expect([fixture.current(a, 0, 5), fixture.next(a, 1, { slot: 5 })]).to.deep.equal([
        { seq: 7n, exact: true, epoch: 2 },
        10n,
      ]);
    });

    it('removes the counters file a second after its sections are reassigned', async () => {
      await stopAll();
      a = await fixture.start('a', { file: true });
      give(a, 0, 1);
      await fixture.clock.elapse(900);
      expect(a.file).to.not.equal(undefined);
      await fixture.clock.elapse(200);
      expect(a.file).to.equal(undefined);
    });
  });

  it('emits drainFailed and releases its sections immediately if the first drain request fails', async () => {
    fixture.failures.set('drain', new SeqError('UNAVAILABLE', 'no leader'));
    const stop = drain(a);
    await fixture.clock.elapse(100);
    expect(stop.doneMs()).to.equal(0);
    expect(fixture.section(0)).to.deep.include({ owner: undefined, maxSeq: 7n });
    expect(typesOf(a)).to.include('drainFailed');
  });
});
