import { assert } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { UnderWay } from '../../base/under-way.ts';
import type { OwnCeiling } from '../../model/ceilings.ts';
import { type Epoch, type SectionId, type Seq, SEQ_MAX, type Slot, toSeq } from '../../model/ids.ts';
import {
  type CounterPages,
  type CountersView,
  type CurrentValue,
  type SealedCounters,
  sealedFrom,
  SectionCounters,
} from './counters.ts';
import type { HotCounters } from './hot-counters.ts';
import { type Need, OwnCeilings } from './own-ceilings.ts';
import { CallRate, DEFAULT_RAISE_AHEAD_MS, max, min, Preallocator } from './preallocator.ts';

/** Maximum number of calls waiting for one section's window. Further calls are rejected with a retry hint. */
export const WAITERS_PER_SECTION_MAX = 2_000;
/** Retry hint when the queue is full: a few commits. */
const QUEUE_FULL_RETRY_AFTER_MS = 50;

interface RaiseWaiter extends Need {
  wake(): void;
  fail(error: SeqError): void;
}

/** Shared by the many allocators for which no call ever waits. Nothing is added to it. */
const NO_WAITERS = new Set<RaiseWaiter>();

export interface AllocatorOptions {
  readonly section: SectionId;
  readonly epoch: Epoch;
  /** The number of uids or key slots. */
  readonly uidCount: number;
  readonly isKeySection?: boolean | undefined;
  readonly base: Seq;
  readonly maxSeq: Seq;
  /** The own ceilings of a key section. */
  readonly ceilings?: readonly OwnCeiling[] | undefined;
  readonly raiseBy: bigint;
  /** How long one raise should last at the recent rate. Defaults to DEFAULT_RAISE_AHEAD_MS. */
  readonly raiseAheadMs?: number | undefined;
  /** The previous owner's counters. Without them, every counter starts at `base`. */
  readonly installed?: CounterPages | undefined;
  readonly clock: Clock;
  readonly raiser: RaiseScheduler;
}

/** Performs raises on behalf of allocators. */
export interface RaiseScheduler {
  /** A raise is due. The scheduler calls takeRaise() when it is ready to send. */
  due(allocator: SectionAllocator): void;
  /** The allocator is in use again. The scheduler calls sample() about once a second until that returns false. */
  active(allocator: SectionAllocator): void;
}

/**
 * Hands out the numbers of one section in one epoch. The same object serves the whole epoch and survives an expired
 * lease. The states `sealed` and `lost` are final: the allocator never serves or raises again.
 */
export class SectionAllocator {
  readonly section: SectionId;
  readonly epoch: Epoch;
  readonly #counters: SectionCounters;
  readonly #prealloc: Preallocator;
  /** `undefined` for uids, and for keys until the cluster level allows own ceilings. */
  readonly #own: OwnCeilings | undefined;
  readonly #clock: Clock;
  readonly #raiser: RaiseScheduler;
  #state: 'open' | 'sealed' | 'lost' = 'open';
  #sealed: SealedCounters | undefined;
  #isHandedOff = false;
  /** Calls served on the slow path. */
  #slowCallCount = 0;
  #sampledCallCount = 0;
  readonly #callRate: CallRate;
  /** In order of arrival. */
  #waiters = NO_WAITERS;
  /** The target of the raise in flight. It is kept after an unknown outcome, because the retry must be identical. */
  #raisingTo: Seq | undefined;
  #raisingCeilings: readonly OwnCeiling[] | undefined;
  #isInFlight = false;
  /** Set after a failed raise. No raise starts until resumeRaising(). */
  #isHeld = false;
  #isActive = false;
  /** The next raise of maxSeq is due when sharedMax reaches this value. */
  #dueAt = 0n;

  constructor(options: AllocatorOptions) {
    const {
      uidCount,
      base,
      maxSeq,
      ceilings,
      raiseBy,
      raiseAheadMs = DEFAULT_RAISE_AHEAD_MS,
      installed,
      isKeySection,
      clock,
    } = options;
    this.section = options.section;
    this.epoch = options.epoch;
    this.#counters = new SectionCounters({
      uidCount,
      base,
      maxSeq,
      ceilings,
      epoch: this.epoch,
      installed,
      isKeySection,
    });
    this.#prealloc = new Preallocator({ raiseBy, aheadMs: raiseAheadMs, trueMax: base, nowMs: clock.nowMs() });
    this.#callRate = new CallRate(clock.nowMs());
    this.#clock = clock;
    this.#raiser = options.raiser;
    this.#own = isKeySection
      ? new OwnCeilings({ counters: this.#counters, ceilings, raiseBy, aheadMs: raiseAheadMs, clock })
      : undefined;
    this.#setLimits();
  }

  /** The counters for the fast path. Their limit blocks any call that needs the slow path. */
  get hot(): HotCounters {
    return this.#counters.hot;
  }

  get isKeySection(): boolean {
    return this.#counters.isKeySection;
  }

  get isOpen(): boolean {
    return this.#state === 'open';
  }

  /** Whether a table has ended this epoch. */
  get isLost(): boolean {
    return this.#state === 'lost';
  }

  /** The shared ceiling. */
  get maxSeq(): Seq {
    return this.#counters.maxSeq;
  }

  /** The highest ceiling, shared or own. */
  get highestCeiling(): Seq {
    return max(this.maxSeq, this.#own?.highest ?? 0n) as Seq;
  }

  /** The highest number that no own ceiling covers. A release reports it. */
  get sharedMax(): Seq {
    return this.#counters.sharedMax;
  }

  get trueMax(): Seq {
    return this.#counters.trueMax;
  }

  /** Calls that took numbers since the section was opened. */
  get callCount(): number {
    return this.#slowCallCount + this.hot.takenCount;
  }

  /** The moving average at the last sample. */
  get callsPerSecond(): number {
    return this.#callRate.perSecond;
  }

  /** The remaining window divided by the low water. Below 1 a raise is due, and at 0 calls must wait. */
  get headroomRatio(): number {
    const { maxSeq, sharedMax } = this.#counters;
    const shared = this.#isCapped ? 1 : Number(maxSeq - sharedMax) / Number(maxSeq - this.#dueAt || 1n);
    // After a takeover an own ceiling has no window until the section's first call.
    return this.#own !== undefined && this.#isActive ? Math.min(shared, this.#own.headroomRatio) : shared;
  }

  get residentUidCount(): number {
    return this.#counters.residentUidCount;
  }

  get underWay(): UnderWay {
    return { windowWaiters: this.#waiters.size, raises: Number(this.#isInFlight), heldRaises: Number(this.#isHeld) };
  }

  current(slot: Slot): CurrentValue {
    return this.#counters.current(slot);
  }

  /** Takes `count` numbers and returns the first, or `undefined` if the window is too small. Throws OUT_OF_RANGE. */
  take(slot: Slot, count: number): Seq | undefined {
    assert(this.#state === 'open', 'a sealed or lost epoch never serves again');
    const last = this.hot.take(slot, count, -1);
    if (last >= 0) return toSeq(this.#counters.defaultSeq + BigInt(last - count + 1));
    if (!this.#isActive) this.#activate();
    this.#slowCallCount += 1;
    const first = this.#counters.next(slot, count, this.#own?.ceilingOf(slot));
    this.#moved(slot, first === undefined ? undefined : first + BigInt(count - 1), 0n);
    return first;
  }

  /**
   * Resolves when the window may hold `count` numbers, or when the allocator is sealed or lost. The caller must then
   * check everything again. Rejects definitely with TIMEOUT at `deadlineMs`, or with RESOURCE_EXHAUSTED if
   * WAITERS_PER_SECTION_MAX calls are already waiting. Throws OUT_OF_RANGE.
   */
  waitForWindow({
    slot,
    count,
    deadlineMs,
  }: {
    readonly slot: Slot;
    readonly count: number;
    readonly deadlineMs: number;
  }): Promise<void> {
    return this.#waitFor({ slot, needed: this.#counters.neededFor(slot, count) }, deadlineMs);
  }

  /** Waits until the window allows advance(slot, to), with the same outcomes as waitForWindow(). */
  waitForAdvance({
    slot,
    to,
    deadlineMs,
  }: {
    readonly slot: Slot;
    readonly to: bigint;
    readonly deadlineMs: number;
  }): Promise<void> {
    return this.#waitFor({ slot, needed: this.#counters.neededForAdvance(slot, to) }, deadlineMs);
  }

  #waitFor({ slot, needed }: Need, deadlineMs: number): Promise<void> {
    assert(this.#state === 'open', 'a sealed or lost epoch never raises again');
    if (this.#waiters.size >= WAITERS_PER_SECTION_MAX) {
      const message = `${WAITERS_PER_SECTION_MAX} calls are already waiting for section ${this.section}`;
      return Promise.reject(new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: QUEUE_FULL_RETRY_AFTER_MS }));
    }
    return new Promise((resolve, reject) => {
      const leftMs = deadlineMs - this.#clock.nowMs();
      const cancel = this.#clock.after(Math.max(0, leftMs), () => {
        this.#waiters.delete(waiter);
        reject(
          new SeqError('TIMEOUT', `max_seq of section ${this.section} was not raised to ${needed} in time`, {
            definite: true,
          }),
        );
      });
      const waiter: RaiseWaiter = {
        slot,
        needed,
        wake: () => {
          cancel();
          resolve();
        },
        fail: (error) => {
          cancel();
          reject(error);
        },
      };
      if (this.#waiters === NO_WAITERS) this.#waiters = new Set();
      this.#waiters.add(waiter);
      this.#requestRaise();
    });
  }

  /**
   * Returns the maxSeq to request, or `undefined` if no raise is due. The raise is in flight until raised(),
   * raiseFailed() or raiseRefused(). A retry after an unknown outcome gets the same value.
   */
  takeRaise(): Seq | undefined {
    if (this.#state !== 'open' || this.#isHeld || this.#isInFlight) return undefined;
    if (this.#raisingTo === undefined) {
      this.#measure();
      this.#raisingCeilings = this.#own?.targets(this.#waiters);
      this.#raisingTo = this.#sharedTarget() ?? (this.#raisingCeilings && this.maxSeq);
    }
    this.#isInFlight = this.#raisingTo !== undefined;
    return this.#raisingTo;
  }

  /** The own ceilings that belong to the raise that takeRaise() has just returned. */
  get raisingCeilings(): readonly OwnCeiling[] | undefined {
    return this.#raisingCeilings;
  }

  /** Samples the rates. Returns false if there was no call since the last sample, so that sampling can stop. */
  sample(): boolean {
    this.#measure();
    const { callCount } = this;
    const calls = callCount - this.#sampledCallCount;
    this.#sampledCallCount = callCount;
    this.#callRate.sample({ calls, nowMs: this.#clock.nowMs() });
    this.#isActive = this.#state === 'open' && calls > 0;
    this.#setLimits();
    if (this.#isActive && this.#isDue) this.#requestRaise();
    return this.#isActive;
  }

  /** Records a committed raise and wakes waiters in order. Only now may numbers above the old maxSeq be handed out. */
  raised(maxSeq: Seq): void {
    this.#raisingTo = undefined;
    this.#isInFlight = false;
    this.learnMaxSeq(maxSeq, this.#raisingCeilings);
  }

  /** Applies a committed maxSeq from a table or a raise. A sealed or lost allocator ignores it. */
  learnMaxSeq(maxSeq: Seq, ceilings?: readonly OwnCeiling[]): void {
    if (this.#state !== 'open') return;
    this.#counters.raiseTo(maxSeq);
    this.#own?.raised(ceilings);
    this.#setLimits();
    for (const waiter of this.#waiters) {
      if (waiter.needed > max(this.maxSeq, this.#own?.ceilingOf(waiter.slot) ?? 0n)) continue;
      this.#waiters.delete(waiter);
      waiter.wake();
    }
    if (this.#waiters.size > 0) this.#requestRaise();
  }

  /** Records an unknown outcome. maxSeq stays unchanged, and raising pauses until resumeRaising(). */
  raiseFailed(): void {
    this.#isInFlight = false;
    this.#isHeld = true;
  }

  /** Records a refusal by the store. If a (definite) `error` is given, the waiting calls fail with it. */
  raiseRefused(error: SeqError | undefined): void {
    this.#raisingTo = undefined;
    this.#raisingCeilings = undefined;
    this.#isInFlight = false;
    this.#isHeld = true;
    if (error === undefined) return;
    const waiters = this.#waiters;
    this.#waiters = NO_WAITERS;
    for (const waiter of waiters) waiter.fail(error);
  }

  /** Retries a failed raise if it is still needed. */
  resumeRaising(): void {
    this.#isHeld = false;
    const isWanted = this.#raisingTo !== undefined || this.#waiters.size > 0 || this.#isDue;
    if (this.#state === 'open' && isWanted) this.#raiser.due(this);
  }

  /**
   * Stops serving and raising for good and returns the highest number handed out. With `handsOff`, the counters stay
   * available to the successor and the release carries their digest. Sealing again changes nothing.
   */
  seal({ handsOff = false } = {}): Seq {
    if (this.#state === 'open') {
      this.#end('sealed');
      this.#isHandedOff = handsOff;
    }
    return this.#counters.trueMax;
  }

  /** The digest for the release, or `undefined` if the counters are untouched or not handed off. */
  get digest(): string | undefined {
    return this.#isHandedOff ? this.sealedCounters().digest : undefined;
  }

  /** Omits the digest from the release, because no successor can get the counters. Call it only BEFORE the release. */
  withholdCounters(): void {
    assert(this.#state !== 'open', 'the allocator is sealed or lost');
    this.#isHandedOff = false;
  }

  /** Returns the final counters. The allocator must be sealed or lost. */
  sealedCounters(): SealedCounters {
    assert(this.#state !== 'open', 'the allocator is sealed or lost');
    this.#sealed ??= sealedFrom(this.section, this.epoch, this.#counters);
    return this.#sealed;
  }

  /** The live counters, for copying to a successor. */
  get counters(): CountersView {
    return this.#counters;
  }

  /** Advances a counter. Returns `undefined` if maxSeq must be raised first. See SectionCounters.advance(). */
  advance(slot: Slot, to: bigint): Seq | undefined {
    assert(this.#state === 'open', 'a sealed or lost epoch never serves again');
    if (!this.#isActive) this.#activate();
    this.#slowCallCount += 1;
    const [sharedBefore, before] = [this.sharedMax, this.current(slot).seq];
    const seq = this.#counters.advance(slot, to, this.#own?.ceilingOf(slot));
    this.#prealloc.excludeAdvance(this.sharedMax - sharedBefore);
    this.#moved(slot, seq, (seq ?? before) - before);
    return seq;
  }

  /** Ends the epoch. These counters never serve again, even if this AllocSvr gets the section back. */
  lose(): void {
    this.#end('lost');
  }

  /** Resumes sampling after an idle period, which must not count towards the new rate. */
  #activate(): void {
    this.#isActive = true;
    this.#measure();
    this.#callRate.begin(this.#clock.nowMs());
    this.#raiser.active(this);
  }

  #measure(): void {
    const nowMs = this.#clock.nowMs();
    this.#prealloc.sample({ trueMax: this.sharedMax, nowMs });
    this.#own?.sample(nowMs);
    this.#setLimits();
  }

  /**
   * Call after the state, maxSeq, the low water or the cap changes. The number that makes a raise due must take the
   * slow path.
   */
  #setLimits(): void {
    this.#dueAt = this.#isCapped ? SEQ_MAX + 1n : this.maxSeq - this.#prealloc.lowWater;
    const slowFrom = this.#own === undefined ? this.#dueAt : min(this.#dueAt, this.#own.line);
    this.hot.limit = this.#state === 'open' && this.#isActive ? this.#counters.limitUpTo(slowFrom - 1n) : -1;
  }

  /** Whether maxSeq may rise no further for now, so that the counters near it need their own ceilings. */
  get #isCapped(): boolean {
    return this.#own !== undefined && this.maxSeq >= this.#own.cap;
  }

  get #isDue(): boolean {
    return this.sharedMax >= this.#dueAt || this.#own?.isDue === true;
  }

  /** Requests a raise if a call on the slow path made one due. `seq` is `undefined` if the call must wait. */
  #moved(slot: Slot, seq: bigint | undefined, skipped: bigint): void {
    const cap = this.#own?.cap;
    const isOwnDue = seq !== undefined && this.#own?.moved(slot, seq, skipped);
    if (cap !== this.#own?.cap) this.#setLimits();
    if (isOwnDue || this.sharedMax >= this.#dueAt) this.#requestRaise();
  }

  /** Returns the maxSeq to request, or `undefined` if it needs no raise. */
  #sharedTarget(): Seq | undefined {
    if (this.#isCapped) return undefined;
    const { sharedMax, maxSeq } = this.#counters;
    const cap = this.#own?.cap ?? SEQ_MAX;
    let needed = sharedMax;
    for (const waiter of this.#waiters) if (waiter.needed > needed && waiter.needed <= cap) needed = waiter.needed;
    const target = this.#prealloc.target({ trueMax: sharedMax, maxSeq, needed });
    return target === undefined ? undefined : (min(target, cap) as Seq);
  }

  #requestRaise(): void {
    if (this.#raisingTo === undefined && !this.#isHeld) this.#raiser.due(this);
  }

  #end(state: 'sealed' | 'lost'): void {
    this.#state = state;
    this.#setLimits();
    const waiters = this.#waiters;
    this.#waiters = NO_WAITERS;
    for (const waiter of waiters) waiter.wake();
  }
}
