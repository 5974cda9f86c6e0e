import { expect } from 'chai';
import { ADVANCE_MAX } from '../../../../src/alloc/counters/counters.ts';
import type { CounterPages } from '../../../../src/alloc/counters/counters.ts';
import { SectionAllocator } from '../../../../src/alloc/counters/section-allocator.ts';
import { toRanges } from '../../../../src/alloc/handoff/releaser.ts';
import { LONG_AGO, Timeline } from '../../../../src/alloc/readers/timeline.ts';
import { optional } from '../../../../src/base/errors.ts';
import { CEILINGS_PER_SECTION_MAX } from '../../../../src/model/ceilings.ts';
import type { Slot } from '../../../../src/model/ids.ts';
import { DEFAULT_KEY_SLOT_COUNT, makeKeySlots } from '../../../../src/model/keys.ts';
import { INIT, run, section, TestReplica } from '../../../harness/fixtures/store.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const OWNER = run('a1');
const SECTION = section(70);
const KEY_SLOTS = makeKeySlots(DEFAULT_KEY_SLOT_COUNT, Buffer.alloc(16, 7));
const RAISE_BY = 10_000n;
const QUIET = 200_000 as Slot;
const LARGE = 7 as Slot;

/** One key section with the default sizes: a real allocator, and a real store that commits each raise when asked. */
class KeySection {
  readonly clock = new VirtualClock();
  readonly store = new TestReplica();
  allocator: SectionAllocator;
  raiseCount = 0;
  waitCount = 0;
  #isDue = false;

  constructor() {
    this.store.run({ ...INIT, raiseBy: RAISE_BY, keySlots: KEY_SLOTS });
    this.store.register(OWNER);
    this.allocator = this.crash();
  }

  get committed() {
    return this.store.section(SECTION);
  }

  /** Starts the next epoch without a release. */
  crash(installed?: CounterPages): SectionAllocator {
    this.store.assign(OWNER, SECTION);
    const raiser = { due: () => void (this.#isDue = true), active: () => undefined };
    const options = {
      section: SECTION,
      uidCount: KEY_SLOTS.slotsPerSection,
      isKeySection: true,
      raiseBy: RAISE_BY,
      clock: this.clock,
      raiser,
    };
    this.allocator = new SectionAllocator({
      ...this.committed,
      ...options,
      installed,
    });
    return this.allocator;
  }

  move(): void {
    this.allocator.seal({ handsOff: true });
    expect(this.store.release(OWNER, ...toRanges([this.allocator]))).to.include({ releasedCount: 1 });
    this.crash(this.allocator.sealedCounters());
  }

  commit(): void {
    const to = this.#isDue ? this.allocator.takeRaise() : undefined;
    this.#isDue = false;
    if (to === undefined) return;
    this.raiseCount += 1;
    const { epoch, raisingCeilings } = this.allocator;
    const result = this.store.raise(OWNER, { section: SECTION, epoch, to, ...optional('ceilings', raisingCeilings) });
    expect(result).to.have.nested.property('outcomes[0].type', 'raised');
    this.allocator.raised(this.committed.maxSeq);
  }

  take(slot: number, count = 1): bigint {
    const call = { slot: slot as Slot, count, deadlineMs: Number.MAX_SAFE_INTEGER };
    return this.#serve(
      () => this.allocator.take(call.slot, count),
      () => this.allocator.waitForWindow(call),
    );
  }

  advance(slot: number, to: bigint): bigint {
    const call = { slot: slot as Slot, to, deadlineMs: Number.MAX_SAFE_INTEGER };
    return this.#serve(
      () => this.allocator.advance(call.slot, to),
      () => this.allocator.waitForAdvance(call),
    );
  }

  /** Takes numbers for `seconds`, in ten calls a second for each slot. */
  serve(
    slots: readonly number[],
    { perSecond, seconds }: { readonly perSecond: number; readonly seconds: number },
  ): void {
    for (let tenth = 1; tenth <= 10 * seconds; tenth++) {
      for (const slot of slots) this.take(slot, perSecond / 10);
      this.clock.advance(100);
      if (tenth % 10 === 0) this.allocator.sample();
      this.commit();
    }
  }

  #serve(attempt: () => bigint | undefined, wait: () => Promise<void>): bigint {
    const seq = attempt();
    if (seq !== undefined) return seq;
    this.waitCount += 1;
    void wait();
    this.commit();
    return attempt() ?? expect.fail('one raise did not serve the call');
  }
}

describe('per-key ceilings in SectionAllocator', () => {
  const expectQuietStaysLow = (keys: KeySection): void => {
    keys.crash();
    expect(Number(keys.take(QUIET))).to.be.at.most(12 * Number(RAISE_BY));
  };

  // Checks rule 39.
  it('keep a key at 10^12 from lifting its neighbours, and start it above its ceiling after a crash', () => {
    const keys = new KeySection();
    keys.advance(LARGE, 10n ** 12n);
    const last = keys.take(LARGE);
    expectQuietStaysLow(keys);
    expect(Number(keys.take(LARGE) - last)).to.be.within(1, Number(RAISE_BY));
  });

  it('allow an advance by ADVANCE_MAX within 64 raises, without lifting neighbouring keys', () => {
    const keys = new KeySection();
    const to = ADVANCE_MAX;
    void keys.allocator.waitForAdvance({ slot: LARGE, to, deadlineMs: 1_000 });
    for (let count = 0; count < 64; count++) keys.commit();
    expect(keys.allocator.advance(LARGE, to)).to.equal(to);
    expectQuietStaysLow(keys);
    expect(keys.take(LARGE) > to).to.equal(true);
  });

  for (const perSecond of [1_000, 30_000, 1_000_000]) {
    it(`keep a key at ${perSecond} numbers a second from lifting its neighbours, and raise it early`, () => {
      const keys = new KeySection();
      keys.serve([LARGE], { perSecond, seconds: 5 });
      keys.waitCount = 0;
      keys.serve([LARGE], { perSecond, seconds: 130 });
      expect(keys.waitCount).to.equal(0);
      expect(keys.raiseCount).to.be.below(40);
      expect(keys.allocator.headroomRatio).to.be.above(0.5);
      const last = keys.take(LARGE);
      expectQuietStaysLow(keys);
      expect(keys.take(LARGE) > last).to.equal(true);
    });
  }

  it('preserve exact counters through planned moves, without raising the shared ceiling', () => {
    const keys = new KeySection();
    keys.advance(LARGE, 10n ** 12n);
    for (let move = 1; move <= 60; move++) {
      expect([keys.take(LARGE), keys.take(8, 6_000), keys.take(QUIET)]).to.deep.equal([
        10n ** 12n + BigInt(move),
        BigInt(move * 6_000 - 5_999),
        BigInt(move),
      ]);
      keys.commit();
      keys.move();
    }
    expectQuietStaysLow(keys);
  });

  // Checks rule 39.
  it('serve no number above the shared ceiling before their raise is committed', () => {
    const { allocator } = new KeySection();
    void allocator.waitForAdvance({ slot: LARGE, to: 10n ** 12n, deadlineMs: 1_000 });
    allocator.takeRaise();
    const asked = allocator.raisingCeilings;
    allocator.raiseFailed();
    expect(allocator.advance(LARGE, 10n ** 12n)).to.equal(undefined);
    allocator.resumeRaising();
    expect([allocator.takeRaise(), allocator.raisingCeilings]).to.deep.equal([RAISE_BY, asked]);
  });

  it('are not created for many equally busy keys, which stay on the fast path', () => {
    const keys = new KeySection();
    const crowd = Array.from({ length: 3 * CEILINGS_PER_SECTION_MAX }, (_, slot) => slot);
    keys.serve(crowd, { perSecond: 20_000, seconds: 20 });
    expect(keys.committed.ceilings).to.equal(undefined);
    expect(keys.allocator.hot.takenCount / keys.allocator.callCount).to.be.above(0.9);
  });

  it("are not created for more keys of similar size once the section's ceilings have overflowed", () => {
    const keys = new KeySection();
    for (let slot = 0; slot <= CEILINGS_PER_SECTION_MAX; slot++) keys.take(slot, 900_000);
    keys.clock.advance(1_000);
    keys.allocator.sample();
    keys.commit();
    const { ceilings } = keys.committed;
    for (let slot = 1_000; slot < 2_000; slot++) {
      keys.take(slot, 899_999);
      keys.commit();
    }
    expect(keys.committed.ceilings).to.equal(ceilings);
    expect(Number(keys.committed.maxSeq)).to.be.at.most(900_000 + 11 * Number(RAISE_BY));
  });

  it('are kept for the largest keys when more than CEILINGS_PER_SECTION_MAX need one', () => {
    const keys = new KeySection();
    const values = Array.from(
      { length: 3 * CEILINGS_PER_SECTION_MAX },
      (_, slot) => BigInt(((slot * 101) % 384) + 1) * 10n ** 9n,
    );
    for (const [slot, to] of values.entries()) keys.advance(slot, to);
    keys.crash();
    expect(keys.take(QUIET) / 10n ** 9n).to.equal(BigInt(2 * CEILINGS_PER_SECTION_MAX));
    for (const [slot, to] of values.entries()) expect(keys.take(slot) > to).to.equal(true);
  });

  // Checks rule 42.
  it('make readers wait for earlier writers although the base is 0', () => {
    const keys = new KeySection();
    keys.advance(LARGE, 10n ** 12n);
    keys.move();
    const timeline = new Timeline();
    timeline.adopt({}, keys.store.state.windowsOf(OWNER), keys.clock.now());
    expect([keys.committed.base, timeline.grantOf(SECTION) === LONG_AGO]).to.deep.equal([0n, false]);
  });
});
