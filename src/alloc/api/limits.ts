import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { TokenBucket } from '../../base/token-bucket.ts';
import { type Seq, SEQ_MAX, type Slot } from '../../model/ids.ts';
import { type Cost, RANGE_COUNT_MAX } from '../../model/operation.ts';
import { ADVANCE_MAX, DEFAULT_ADVANCE_MAX } from '../counters/counters.ts';
import type { SectionAllocator } from '../counters/section-allocator.ts';

/** Maximum number of tracked callers. Above it, the least recently seen caller is evicted and starts afresh. */
export const CALLERS_MAX = 10_000;
/** Upper bound on retry hints, however large the debt, because an operator may relax the limits meanwhile. */
export const RETRY_AFTER_MAX_MS = 10_000;

/** Ranges up to this size are not limited. Two million of them a second would take 146 years to exhaust a counter. */
export const FREE_COUNT_MAX = 1_000;
/** The default rate at which a uid or a section may advance. At this rate a counter lasts 136 years. */
const DEFAULT_LIFT_PER_SECOND = 2 ** 31;
/** The allowance of this period may be used in one burst. By default that is 2^46, the most that an import adds. */
export const LIFT_BURST_MS = 2 ** 15 * 1_000;
/** Maximum number of tracked uids. An evicted uid starts afresh but is still bound by its section's limit. */
export const UIDS_MAX = 10_000;

/** The rate limits of each caller. A rate of 0 means unlimited. */
export interface QuotaLimits {
  readonly operationsPerSecond: number;
  /** Counts every number of a range. */
  readonly numbersPerSecond: number;
  /** A caller may use the allowance of this period in one burst. */
  readonly burstMs: number;
}

/** The usage of one caller over all protocols and connections. */
export class Quota {
  readonly #caller: string;
  readonly #limits: QuotaLimits;
  readonly #operations: TokenBucket | undefined;
  readonly #numbers: TokenBucket | undefined;

  constructor(caller: string, limits: QuotaLimits, nowMs: number) {
    const bucket = (perSecond: number): TokenBucket | undefined =>
      perSecond === 0 ? undefined : new TokenBucket({ perSecond, burst: (perSecond * limits.burstMs) / 1_000 }, nowMs);
    this.#caller = caller;
    this.#limits = limits;
    this.#operations = bucket(limits.operationsPerSecond);
    this.#numbers = bucket(limits.numbersPerSecond);
  }

  /** Charges the operations and returns `undefined`, or charges nothing and returns RESOURCE_EXHAUSTED. */
  refusal(opCount: number, nowMs: number): SeqError | undefined {
    const { operationsPerSecond, numbersPerSecond } = this.#limits;
    const opsWaitMs = this.#operations?.waitMs(nowMs) ?? 0;
    if (opsWaitMs > 0) return this.#exhausted(`${operationsPerSecond} operations`, opsWaitMs);
    const numbersWaitMs = this.#numbers?.waitMs(nowMs) ?? 0;
    if (numbersWaitMs > 0) return this.#exhausted(`${numbersPerSecond} numbers`, numbersWaitMs);
    this.#operations?.take(opCount);
    return undefined;
  }

  /** Charges numbers that the caller has received or is waiting for. */
  chargeNumbers(numberCount: number): void {
    this.#numbers?.take(numberCount);
  }

  #exhausted(what: string, waitMs: number): SeqError {
    const message = `${this.#caller} must not exceed ${what} a second`;
    return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: Math.min(waitMs, RETRY_AFTER_MAX_MS) });
  }
}

/** The quotas of all callers of one AllocSvr. */
export class Quotas {
  /** Operations that charge() has rejected. */
  refusedCount = 0;
  readonly #limits: QuotaLimits;
  /** Ordered from least to most recently used. */
  readonly #quotas = new Map<string, Quota>();

  constructor(limits: QuotaLimits) {
    this.#limits = limits;
  }

  of(caller: string, nowMs: number): Quota {
    const quota = this.#quotas.get(caller) ?? new Quota(caller, this.#limits, nowMs);
    this.#quotas.delete(caller);
    this.#quotas.set(caller, quota);
    if (this.#quotas.size > CALLERS_MAX) this.#evictOldest();
    return quota;
  }

  /** Charges a call to its caller. Throws RESOURCE_EXHAUSTED over quota. */
  charge(caller: string, { opCount, numberCount }: Cost, nowMs: number): void {
    const quota = this.of(caller, nowMs);
    const refusal = quota.refusal(opCount, nowMs);
    if (refusal === undefined) return quota.chargeNumbers(Math.min(numberCount, RANGE_COUNT_MAX));
    this.refusedCount += opCount;
    throw refusal;
  }

  #evictOldest(): void {
    const [first] = this.#quotas.keys();
    if (first !== undefined) this.#quotas.delete(first);
  }
}

/** Returns `undefined` if no rate is limited. */
export function callerQuotas(limits: QuotaLimits): Quotas | undefined {
  return limits.operationsPerSecond === 0 && limits.numbersPerSecond === 0 ? undefined : new Quotas(limits);
}

/** Limits how much of a counter is used up by one call, and by all calls together. */
export interface AdvanceLimits {
  /** Numbers in one range, in [FREE_COUNT_MAX, RANGE_COUNT_MAX]. */
  readonly rangeMax: number;
  /** The largest step of one advance, at most ADVANCE_MAX. */
  readonly advanceMax: number;
  /** The rate at which ranges and advances may move the counter of one uid. 0 means unlimited. */
  readonly uidLiftPerSecond: number;
  /** The rate limit for a section's highest counter. After a crash, all its uids continue above that counter. */
  readonly sectionLiftPerSecond: number;
}

export const DEFAULT_ADVANCE_LIMITS: AdvanceLimits = {
  rangeMax: RANGE_COUNT_MAX,
  advanceMax: Number(DEFAULT_ADVANCE_MAX),
  uidLiftPerSecond: DEFAULT_LIFT_PER_SECOND,
  sectionLiftPerSecond: DEFAULT_LIFT_PER_SECOND,
};

/**
 * Keeps callers from exhausting a counter, which has 2^63 numbers and never reuses one. Small ranges bypass it. No
 * counter exceeds the highest of its section, so the section's limit holds however many uids a caller targets.
 */
export class AdvanceLimiter {
  /** Ranges and advances rejected for exceeding a rate. */
  refusedCount = 0;
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #limits: AdvanceLimits;
  /** Needs no bound, because each bucket is freed with its much larger allocator. */
  readonly #sectionBuckets = new WeakMap<SectionAllocator, TokenBucket>();
  /** Keyed by section and slot, and ordered from least to most recently used. */
  readonly #uidBuckets = new Map<string, TokenBucket>();

  constructor(clock: Pick<Clock, 'nowMs'>, limits: AdvanceLimits) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** Limits SectionAllocator.take(). Throws INVALID_ARGUMENT above `rangeMax` and RESOURCE_EXHAUSTED above a rate. */
  take(allocator: SectionAllocator, slot: Slot, count: number): Seq | undefined {
    const { rangeMax } = this.#limits;
    if (count > rangeMax) {
      throw new SeqError(
        'INVALID_ARGUMENT',
        `a range must have at most ${rangeMax} numbers (limits.rangeMax), got ${count}: split the request`,
      );
    }
    return this.#limited(allocator, slot, () => allocator.take(slot, count));
  }

  /** Limits SectionAllocator.advance(). Throws INVALID_ARGUMENT above `advanceMax`, RESOURCE_EXHAUSTED above a rate. */
  advance(allocator: SectionAllocator, slot: Slot, to: bigint): Seq | undefined {
    const { advanceMax } = this.#limits;
    const { seq } = allocator.current(slot);
    // The counter is already there, so a repeated import costs nothing.
    if (to <= seq) return allocator.advance(slot, to);
    // Above SEQ_MAX the allocator throws a more precise error.
    if (to <= SEQ_MAX && to - seq > BigInt(advanceMax)) {
      const rule = `a counter must advance by at most ${advanceMax} at a time (limits.advanceMax)`;
      const cure =
        advanceMax < ADVANCE_MAX ? 'advance in smaller steps, or raise the limit' : 'advance in smaller steps';
      throw new SeqError('INVALID_ARGUMENT', `${rule}: it stands at ${seq}, got ${to}; ${cure}`);
    }
    return this.#limited(allocator, slot, () => allocator.advance(slot, to));
  }

  /** Charges how far `advance` moves the counter and trueMax. A call that must wait for a raise is charged on retry. */
  #limited<Answer>(allocator: SectionAllocator, slot: Slot, advance: () => Answer): Answer {
    const { uidLiftPerSecond, sectionLiftPerSecond } = this.#limits;
    const nowMs = this.#clock.nowMs();
    const seqBefore = allocator.current(slot).seq;
    const topBefore = allocator.trueMax;
    const uid = uidLiftPerSecond === 0 ? undefined : this.#bucketOfUid(`${allocator.section} ${slot}`, nowMs);
    const section = sectionLiftPerSecond === 0 ? undefined : this.#bucketOfSection(allocator, nowMs);
    const uidWaitMs = uid?.waitMs(nowMs) ?? 0;
    if (uidWaitMs > 0)
      throw this.#refusal(
        `the ${allocator.isKeySection ? 'key' : 'uid'} stands at ${seqBefore}`,
        `${uidLiftPerSecond} numbers a second (limits.uidLiftPerSecond)`,
        uidWaitMs,
      );
    const sectionWaitMs = section?.waitMs(nowMs) ?? 0;
    if (sectionWaitMs > 0) {
      const what = `section ${allocator.section} stands at ${topBefore}`;
      throw this.#refusal(
        what,
        `${sectionLiftPerSecond} numbers a second (limits.sectionLiftPerSecond)`,
        sectionWaitMs,
      );
    }
    const answer = advance();
    uid?.take(Number(allocator.current(slot).seq - seqBefore));
    section?.take(Number(allocator.trueMax - topBefore));
    return answer;
  }

  #refusal(what: string, limit: string, waitMs: number): SeqError {
    this.refusedCount += 1;
    const message =
      `${what} and has advanced by more than ${limit}: ` +
      `take up to ${FREE_COUNT_MAX} at a time, wait, or raise the limit`;
    return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: Math.min(waitMs, RETRY_AFTER_MAX_MS) });
  }

  #bucketOfSection(allocator: SectionAllocator, nowMs: number): TokenBucket {
    return this.#sectionBuckets.getOrInsertComputed(allocator, () =>
      bucketOf(this.#limits.sectionLiftPerSecond, nowMs),
    );
  }

  #bucketOfUid(key: string, nowMs: number): TokenBucket {
    const bucket = this.#uidBuckets.get(key) ?? bucketOf(this.#limits.uidLiftPerSecond, nowMs);
    this.#uidBuckets.delete(key);
    this.#uidBuckets.set(key, bucket);
    const [first] = this.#uidBuckets.size > UIDS_MAX ? this.#uidBuckets.keys() : [];
    if (first !== undefined) this.#uidBuckets.delete(first);
    return bucket;
  }
}

function bucketOf(perSecond: number, nowMs: number): TokenBucket {
  return new TokenBucket({ perSecond, burst: (perSecond * LIFT_BURST_MS) / 1_000 }, nowMs);
}
