import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { TokenBucket } from '../../base/token-bucket.js';
import { type Seq, SEQ_MAX, type Slot } from '../../model/ids.js';
import { RANGE_COUNT_MAX } from '../../rpc/limits.js';
import { ADVANCE_MAX } from '../counters/counters.js';
import type { SectionAllocator } from '../counters/section-allocator.js';

/** Callers whose use is remembered; beyond it the one that came longest ago begins anew. */
export const CALLERS_MAX = 10_000;
/** No caller is told to wait longer than this, in ms, however deep its debt: limits may be lifted meanwhile. */
export const QUOTA_RETRY_AFTER_MAX_MS = 10_000;

/** What each caller may do. 0: as much as it likes. */
export interface Limits {
  readonly operationsPerSecond: number;
  /** Numbers handed out, which a range takes many of at once. */
  readonly numbersPerSecond: number;
  /** As much as this time brings may come at once, in ms. */
  readonly burstMs: number;
}

/** What one caller uses, whatever it calls by. */
export class Quota {
  readonly #caller: string;
  readonly #limits: Limits;
  readonly #operations: TokenBucket | undefined;
  readonly #numbers: TokenBucket | undefined;

  constructor(caller: string, limits: Limits, nowMs: number) {
    const bucket = (perSecond: number): TokenBucket | undefined =>
      perSecond === 0 ? undefined : new TokenBucket({ perSecond, burst: (perSecond * limits.burstMs) / 1_000 }, nowMs);
    this.#caller = caller;
    this.#limits = limits;
    this.#operations = bucket(limits.operationsPerSecond);
    this.#numbers = bucket(limits.numbersPerSecond);
  }

  /** Undefined: so many operations may go on, and are counted. Otherwise RESOURCE_EXHAUSTED, and nothing is counted. */
  refusal(opCount: number, nowMs: number): SeqError | undefined {
    const { operationsPerSecond, numbersPerSecond } = this.#limits;
    const opsWaitMs = this.#operations?.waitMs(nowMs) ?? 0;
    if (opsWaitMs > 0) return this.#exhausted(`${operationsPerSecond} operations`, opsWaitMs);
    const numbersWaitMs = this.#numbers?.waitMs(nowMs) ?? 0;
    if (numbersWaitMs > 0) return this.#exhausted(`${numbersPerSecond} numbers`, numbersWaitMs);
    this.#operations?.take(opCount);
    return undefined;
  }

  /** So many numbers went to it, or will. */
  took(numberCount: number): void {
    this.#numbers?.take(numberCount);
  }

  #exhausted(what: string, waitMs: number): SeqError {
    const message = `${this.#caller} may take ${what} a second, and has taken more`;
    return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: Math.min(waitMs, QUOTA_RETRY_AFTER_MAX_MS) });
  }
}

/** The quotas of all callers of one AllocSvr. */
export class Quotas {
  readonly #limits: Limits;
  /** In the order in which they were last looked up. */
  readonly #quotas = new Map<string, Quota>();

  constructor(limits: Limits) {
    this.#limits = limits;
  }

  of(caller: string, nowMs: number): Quota {
    const quota = this.#quotas.get(caller) ?? new Quota(caller, this.#limits, nowMs);
    this.#quotas.delete(caller);
    this.#quotas.set(caller, quota);
    if (this.#quotas.size > CALLERS_MAX) this.#forgetFirst();
    return quota;
  }

  #forgetFirst(): void {
    const [first] = this.#quotas.keys();
    if (first !== undefined) this.#quotas.delete(first);
  }
}

/** Undefined: nothing is limited. */
export function quotasOf(limits: Limits): Quotas | undefined {
  return limits.operationsPerSecond === 0 && limits.numbersPerSecond === 0 ? undefined : new Quotas(limits);
}

/** Ranges up to here are not looked at: two million of them a second would need 146 years to end a counter. */
export const FREE_COUNT_MAX = 1_000;
/** By how much ranges and advances lift a uid or a section in a second unless configured: a counter lasts 136 years then. */
export const DEFAULT_LIFT_PER_SECOND = 2 ** 31;
/** After a rest they may lift it at once as far as this time brings, in ms: by default 2^46, the furthest that an import lifts a counter. */
export const LIFT_BURST_MS = 2 ** 15 * 1_000;
/** Uids that are remembered. One that is forgotten begins anew, and still never gets above what its section may. */
export const UIDS_MAX = 10_000;
/** Nobody is told to wait longer than this, in ms, however far a counter was lifted: limits may be raised meanwhile. */
const RETRY_AFTER_MAX_MS = 10_000;

/** How much of a counter one call may use up, and all calls together. */
export interface BurnLimits {
  /** Numbers in one range, in [FREE_COUNT_MAX, RANGE_COUNT_MAX]. */
  readonly rangeMax: number;
  /** How far one advance lifts a counter, at most ADVANCE_MAX. */
  readonly advanceMax: number;
  /** Numbers a second by which ranges and advances lift the counter of one uid. 0: as many as they like. */
  readonly uidLiftPerSecond: number;
  /** The same for the highest counter of one section, for a crash lifts all others up to it. */
  readonly sectionLiftPerSecond: number;
}

export const DEFAULT_BURN_LIMITS: BurnLimits = {
  rangeMax: RANGE_COUNT_MAX,
  advanceMax: Number(ADVANCE_MAX),
  uidLiftPerSecond: DEFAULT_LIFT_PER_SECOND,
  sectionLiftPerSecond: DEFAULT_LIFT_PER_SECOND,
};

/**
 * Keeps callers from burning numbers: a counter has 2^63 and never gets one back. What takes few at a time does not come here. No counter stands above the
 * highest of its section, so the limit of the section holds for each of its uids, whichever and however many are attacked.
 */
export class BurnGuard {
  /** Ranges and advances that were refused because too much was burned. */
  refusedCount = 0;
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #limits: BurnLimits;
  /** Each goes with its allocator, which is far larger. */
  readonly #ofSection = new WeakMap<SectionAllocator, TokenBucket>();
  /** By section and slot, in the order in which they came last. */
  readonly #ofUid = new Map<string, TokenBucket>();

  constructor(clock: Pick<Clock, 'nowMs'>, limits: BurnLimits) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** As SectionAllocator.take(). Throws INVALID_ARGUMENT for a range that is too long here, RESOURCE_EXHAUSTED when too much was burned. */
  take(allocator: SectionAllocator, slot: Slot, count: number): Seq | undefined {
    const { rangeMax } = this.#limits;
    if (count > rangeMax) {
      throw new SeqError(
        'INVALID_ARGUMENT',
        `this AllocSvr hands out at most ${rangeMax} numbers at once (limits.rangeMax), got ${count}: ask several times`,
      );
    }
    return this.#watched(allocator, slot, () => allocator.take(slot, count));
  }

  /** As SectionAllocator.advance(). Throws as take() does. */
  advance(allocator: SectionAllocator, slot: Slot, to: bigint): Seq | undefined {
    const { advanceMax } = this.#limits;
    const { seq } = allocator.current(slot);
    // It stands there already: an import that is repeated burns nothing.
    if (to <= seq) return allocator.advance(slot, to);
    // Past the end of all counters the allocator has the better word.
    if (to <= SEQ_MAX && to - seq > BigInt(advanceMax)) {
      const rule = `this AllocSvr lifts a counter by at most ${advanceMax} at a time (limits.advanceMax)`;
      throw new SeqError('INVALID_ARGUMENT', `${rule}: it stands at ${seq}, got ${to}; go there in steps, or raise the limit`);
    }
    return this.#watched(allocator, slot, () => allocator.advance(slot, to));
  }

  /** Counts what `lift` does to the counter and to the top of its section. What must wait for a raise changes nothing, and comes again. */
  #watched<Answer>(allocator: SectionAllocator, slot: Slot, lift: () => Answer): Answer {
    const { uidLiftPerSecond, sectionLiftPerSecond } = this.#limits;
    const nowMs = this.#clock.nowMs();
    const seqBefore = allocator.current(slot).seq;
    const topBefore = allocator.trueMax;
    const uid = uidLiftPerSecond === 0 ? undefined : this.#bucketOfUid(`${allocator.section} ${slot}`, nowMs);
    const section = sectionLiftPerSecond === 0 ? undefined : this.#bucketOfSection(allocator, nowMs);
    const uidWaitMs = uid?.waitMs(nowMs) ?? 0;
    if (uidWaitMs > 0)
      throw this.#refusal(`the uid stands at ${seqBefore}`, `${uidLiftPerSecond} numbers a second (limits.uidLiftPerSecond)`, uidWaitMs);
    const sectionWaitMs = section?.waitMs(nowMs) ?? 0;
    if (sectionWaitMs > 0) {
      const what = `section ${allocator.section} stands at ${topBefore}`;
      throw this.#refusal(what, `${sectionLiftPerSecond} numbers a second (limits.sectionLiftPerSecond)`, sectionWaitMs);
    }
    const answer = lift();
    uid?.take(Number(allocator.current(slot).seq - seqBefore));
    section?.take(Number(allocator.trueMax - topBefore));
    return answer;
  }

  #refusal(what: string, limit: string, waitMs: number): SeqError {
    this.refusedCount += 1;
    const message = `${what}, lifted by more than ${limit}: take up to ${FREE_COUNT_MAX} at a time, wait, or raise the limit`;
    return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: Math.min(waitMs, RETRY_AFTER_MAX_MS) });
  }

  #bucketOfSection(allocator: SectionAllocator, nowMs: number): TokenBucket {
    const bucket = this.#ofSection.get(allocator) ?? bucketOf(this.#limits.sectionLiftPerSecond, nowMs);
    this.#ofSection.set(allocator, bucket);
    return bucket;
  }

  #bucketOfUid(key: string, nowMs: number): TokenBucket {
    const bucket = this.#ofUid.get(key) ?? bucketOf(this.#limits.uidLiftPerSecond, nowMs);
    this.#ofUid.delete(key);
    this.#ofUid.set(key, bucket);
    const [first] = this.#ofUid.size > UIDS_MAX ? this.#ofUid.keys() : [];
    if (first !== undefined) this.#ofUid.delete(first);
    return bucket;
  }
}

function bucketOf(perSecond: number, nowMs: number): TokenBucket {
  return new TokenBucket({ perSecond, burst: (perSecond * LIFT_BURST_MS) / 1_000 }, nowMs);
}
