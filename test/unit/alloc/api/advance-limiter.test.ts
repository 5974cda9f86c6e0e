import { expect } from 'chai';
import {
  AdvanceLimiter,
  type AdvanceLimits,
  DEFAULT_ADVANCE_LIMITS,
  FREE_COUNT_MAX,
  LIFT_BURST_MS,
  UIDS_MAX,
} from '../../../../src/alloc/api/limits.ts';
import { DEFAULT_ADVANCE_MAX } from '../../../../src/alloc/counters/counters.ts';
import { SectionAllocator } from '../../../../src/alloc/counters/section-allocator.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { type Epoch, type SectionId, type Seq, SEQ_MAX, type Slot } from '../../../../src/model/ids.ts';
import { RANGE_COUNT_MAX } from '../../../../src/model/operation.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const BURST = BigInt(DEFAULT_ADVANCE_LIMITS.sectionLiftPerSecond) * BigInt(LIFT_BURST_MS / 1_000);

describe('AdvanceLimiter', () => {
  let clock: VirtualClock;
  let guard: AdvanceLimiter;

  const begin = (limits: Partial<AdvanceLimits> = {}): void => {
    clock = new VirtualClock();
    guard = new AdvanceLimiter(clock, { ...DEFAULT_ADVANCE_LIMITS, ...limits });
  };
  beforeEach(() => begin());

  /** With a window that never ends. */
  const sectionOf = (section: number): SectionAllocator =>
    new SectionAllocator({
      section: section as SectionId,
      epoch: 1 as Epoch,
      uidCount: 100_000,
      base: 0n as Seq,
      maxSeq: SEQ_MAX,
      raiseBy: 10_000n,
      clock,
      raiser: { due: () => undefined, active: () => undefined },
    });
  const slot = (at: number): Slot => at as Slot;
  /** Lifts a counter as far as it is let in one go, and returns where it stands. */
  const burn = (allocator: SectionAllocator, at = 0): bigint => {
    for (;;) {
      const { seq } = allocator.current(slot(at));
      if (refusalOf(() => guard.advance(allocator, slot(at), seq + DEFAULT_ADVANCE_MAX)) !== undefined) return seq;
    }
  };

  it('lets advance() use the whole burst immediately, then limits it to uidLiftPerSecond', async () => {
    const section = sectionOf(0);
    expect(burn(section)).to.equal(BURST);
    const refusal = refusalOf(() => guard.advance(section, slot(0), BURST + 1n));
    expect(refusal).to.include({ code: 'RESOURCE_EXHAUSTED', definite: true });
    expect(refusal?.message)
      .to.include(`the uid stands at ${BURST}`)
      .and.to.include('limits.uidLiftPerSecond')
      .and.to.include('raise the limit');
    expect(refusal?.retryAfterMs).to.be.within(1, 10_000);
    expect(guard.refusedCount).to.equal(2);
    expect(guard.advance(section, slot(0), BURST)).to.equal(BURST);
    await clock.elapse(3_600_000);
    // One more step is let in whole, whatever is left.
    expect(
      burn(section) - BURST <= BigInt(DEFAULT_ADVANCE_LIMITS.uidLiftPerSecond) * 3_600n + DEFAULT_ADVANCE_MAX,
    ).to.equal(true);
  });

  it('enforces sectionLiftPerSecond when the per-uid state of a counter is repeatedly evicted', () => {
    begin({ uidLiftPerSecond: 1_000, sectionLiftPerSecond: 4_000 });
    const [attacked, other] = [sectionOf(0), sectionOf(1)];
    const takeOf = (at: number, count: number): string | undefined =>
      refusalOf(() => guard.take(attacked, slot(at), count))?.message;
    let why: string | undefined;
    for (let round = 0; why?.startsWith('section 0 stands at') !== true; round++) {
      expect(round, 'the section is never refused').to.be.below(10);
      while ((why = takeOf(0, RANGE_COUNT_MAX)) === undefined);
      for (let at = 1; at <= UIDS_MAX; at++) takeOf(at, FREE_COUNT_MAX + 1);
    }
    const burstOfUid = (1_000 * LIFT_BURST_MS) / 1_000;
    expect(Number(attacked.current(slot(0)).seq)).to.be.greaterThan(2 * (burstOfUid + RANGE_COUNT_MAX));
    expect(Number(attacked.trueMax)).to.be.at.most((4_000 * LIFT_BURST_MS) / 1_000 + RANGE_COUNT_MAX);
    expect(refusalOf(() => guard.take(other, slot(0), RANGE_COUNT_MAX))).to.equal(undefined);
  });

  it('charges a section only for the growth of its highest counter, not for each advanced uid', () => {
    begin({ sectionLiftPerSecond: 1_000_000 });
    const section = sectionOf(0);
    for (let at = 0; at < 1_000; at++) guard.advance(section, slot(at), DEFAULT_ADVANCE_MAX / 64n);
    expect(section.current(slot(999)).seq).to.equal(DEFAULT_ADVANCE_MAX / 64n);
  });

  it('charges nothing for a range that must wait for a raise', () => {
    begin({ uidLiftPerSecond: 1, sectionLiftPerSecond: 1 });
    const small = new SectionAllocator({
      section: 0 as SectionId,
      epoch: 1 as Epoch,
      uidCount: 10,
      base: 0n as Seq,
      maxSeq: 10_000n as Seq,
      raiseBy: 10_000n,
      clock,
      raiser: { due: () => undefined, active: () => undefined },
    });
    for (let tries = 0; tries < 100; tries++) expect(guard.take(small, slot(0), RANGE_COUNT_MAX)).to.equal(undefined);
    small.learnMaxSeq(SEQ_MAX);
    expect(guard.take(small, slot(0), RANGE_COUNT_MAX)).to.equal(1n);
    expect(refusalOf(() => guard.take(small, slot(0), RANGE_COUNT_MAX))?.code).to.equal('RESOURCE_EXHAUSTED');
  });

  it('rejects a request above rangeMax or advanceMax, naming the value, limit and setting', () => {
    begin({ rangeMax: 5_000, advanceMax: 1_000_000 });
    const section = sectionOf(0);
    expect(guard.take(section, slot(0), 5_000)).to.equal(1n);
    const range = refusalOf(() => guard.take(section, slot(0), 5_001));
    expect([range?.code, range?.message]).to.deep.equal([
      'INVALID_ARGUMENT',
      'a range must have at most 5000 numbers (limits.rangeMax), got 5001: split the request',
    ]);
    expect(guard.advance(section, slot(0), 1_005_000n)).to.equal(1_005_000n);
    const advance = refusalOf(() => guard.advance(section, slot(0), 2_005_001n));
    expect(advance).to.include({ code: 'INVALID_ARGUMENT' });
    expect(advance?.message).to.include(
      'by at most 1000000 at a time (limits.advanceMax): it stands at 1005000, got 2005001',
    );
  });

  it('applies no rate limit when uidLiftPerSecond and sectionLiftPerSecond are 0', () => {
    begin({ uidLiftPerSecond: 0, sectionLiftPerSecond: 0 });
    const section = sectionOf(0);
    for (let step = 1n; step <= 1_000n; step++) guard.advance(section, slot(0), step * DEFAULT_ADVANCE_MAX);
    expect(section.trueMax).to.equal(1_000n * DEFAULT_ADVANCE_MAX);
  });

  it('has default limits under which a counter lasts more than 100 years', () => {
    const yearSeconds = 365.25 * 86_400;
    expect(2 ** 63 / DEFAULT_ADVANCE_LIMITS.sectionLiftPerSecond / yearSeconds).to.be.greaterThan(100);
    expect(2 ** 63 / (FREE_COUNT_MAX * 2_000_000) / yearSeconds).to.be.greaterThan(100);
  });
});

function refusalOf(run: () => unknown): SeqError | undefined {
  try {
    run();
    return undefined;
  } catch (error) {
    if (SeqError.is(error)) return error;
    throw error;
  }
}
