import { type Seq, SEQ_MAX } from '../../model/ids.ts';
import { RAISE_AHEAD_MAX, RAISE_DELTA_MAX } from '../../model/window.ts';
import { LOADS_MAX } from '../../rpc/limits.ts';
import type { RenewalLoad } from '../../store/client/client.ts';

/** The rest of a window must last this long at the peak rate, which is longer than two election rounds. */
const LOW_WATER_MS = 2_500;
/** How long one raise should last at the recent rate. Less means more log entries; more, a larger gap after a crash. */
export const DEFAULT_RAISE_AHEAD_MS = 60_000;
/** Twice the low-water time, so that a raise is not due again as soon as it completes. */
export const RAISE_AHEAD_MIN_MS = 2 * LOW_WATER_MS;
export const RAISE_AHEAD_MAX_MS = 600_000;
/** At low rates, a raise starts when raiseBy divided by this value is left. */
const LOW_WATER_DIVISOR = 4n;
/** A shorter sample gives no meaningful rate. */
const SAMPLE_MIN_MS = 10;
/** Time constant of the moving averages. */
const RECENT_MS = 10_000;
const PEAK_HALF_LIFE_MS = 30_000;

/**
 * Decides when and how far to raise one ceiling: the maxSeq of a section, or the own ceiling of a key. Pure: the caller
 * passes the monotonic time.
 *
 * The uids of a section share maxSeq but count independently, so only the highest counter, trueMax, uses up the window.
 */
export class Preallocator {
  readonly #raiseBy: bigint;
  readonly #aheadMs: number;
  #sampledSeq: Seq;
  #sampledAtMs: number;
  /** Numbers per ms. */
  #recentRate = 0;
  #peakRate = 0;
  #lowWater: bigint;

  /** `aheadMs` is how long one raise should last at the recent rate. */
  constructor(options: {
    readonly raiseBy: bigint;
    readonly aheadMs: number;
    readonly trueMax: Seq;
    readonly nowMs: number;
  }) {
    this.#aheadMs = options.aheadMs;
    this.#raiseBy = options.raiseBy < RAISE_AHEAD_MAX ? options.raiseBy : RAISE_AHEAD_MAX;
    this.#sampledSeq = options.trueMax;
    this.#sampledAtMs = options.nowMs;
    this.#lowWater = this.#lowWaterAt(0);
  }

  /** Updates the rates from the progress of trueMax. */
  sample({ trueMax, nowMs }: { readonly trueMax: Seq; readonly nowMs: number }): void {
    const passedMs = nowMs - this.#sampledAtMs;
    if (passedMs < SAMPLE_MIN_MS) return;
    const rate = Number(trueMax - this.#sampledSeq) / passedMs;
    const weight = 1 - Math.exp(-passedMs / RECENT_MS);
    this.#recentRate += (rate - this.#recentRate) * weight;
    this.#peakRate = Math.max(rate, this.#peakRate * 0.5 ** (passedMs / PEAK_HALF_LIFE_MS));
    this.#lowWater = this.#lowWaterAt(this.#peakRate);
    this.#sampledSeq = trueMax;
    this.#sampledAtMs = nowMs;
  }

  /** Excludes an advance of trueMax from the rates, because it handed out no numbers. */
  excludeAdvance(by: bigint): void {
    this.#sampledSeq = (this.#sampledSeq + by) as Seq;
  }

  /** A raise is due when no more than this is left of the window. At most half of the largest raise. */
  get lowWater(): bigint {
    return this.#lowWater;
  }

  /**
   * Returns the maxSeq to request, or `undefined` if the window is large enough or has reached SEQ_MAX. `needed` is the
   * highest number that a waiting call needs, and may be far beyond the window.
   */
  target({
    trueMax,
    maxSeq,
    needed,
  }: {
    readonly trueMax: Seq;
    readonly maxSeq: Seq;
    readonly needed: Seq;
  }): Seq | undefined {
    if (needed <= maxSeq && maxSeq - trueMax > this.lowWater) return undefined;
    const from = needed > trueMax ? needed : trueMax;
    // Stay within the store's limit for one raise. A longer advance keeps waiting, and so causes the next.
    const to = min(SEQ_MAX, min(from + this.#ahead, maxSeq + RAISE_DELTA_MAX));
    return to > maxSeq ? (to as Seq) : undefined;
  }

  #lowWaterAt(peakRate: number): bigint {
    return min(RAISE_AHEAD_MAX / 2n, max(toCount(peakRate * LOW_WATER_MS), this.#raiseBy / LOW_WATER_DIVISOR));
  }

  /** In [raiseBy, RAISE_AHEAD_MAX] and at least twice the low water, so that raises do not follow back to back. */
  get #ahead(): bigint {
    const byRate = toCount(this.#recentRate * this.#aheadMs);
    const least = max(this.#raiseBy, this.lowWater * 2n);
    return min(RAISE_AHEAD_MAX, max(byRate, least));
  }
}

function toCount(amount: number): bigint {
  return BigInt(Math.ceil(Math.min(amount, Number(RAISE_AHEAD_MAX))));
}

export function min(one: bigint, other: bigint): bigint {
  return one < other ? one : other;
}

export function max(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}

/** A moving average of the calls per second to one section. Pure: the caller passes the monotonic time. */
export class CallRate {
  #perMs = 0;
  #sampledAtMs: number;

  constructor(nowMs: number) {
    this.#sampledAtMs = nowMs;
  }

  get perSecond(): number {
    return this.#perMs * 1000;
  }

  /** Resumes after an idle period. It decays the old rate and excludes that period from the next sample. */
  begin(nowMs: number): void {
    this.#perMs *= Math.exp((this.#sampledAtMs - nowMs) / RECENT_MS);
    this.#sampledAtMs = nowMs;
  }

  /** `calls` is the number of calls since the previous sample. */
  sample({ calls, nowMs }: { readonly calls: number; readonly nowMs: number }): void {
    const passedMs = nowMs - this.#sampledAtMs;
    if (passedMs <= 0) return;
    this.#perMs += (calls / passedMs - this.#perMs) * (1 - Math.exp(-passedMs / RECENT_MS));
    this.#sampledAtMs = nowMs;
  }
}

/** Returns the loads of up to LOADS_MAX hottest sections for a renewal. The arbiter treats all others as idle. */
export function hottest(sections: Iterable<Pick<RenewalLoad, 'section' | 'callsPerSecond'>>): RenewalLoad[] {
  const loads: RenewalLoad[] = [];
  for (const { section, callsPerSecond } of sections) {
    const rounded = Math.min(Math.round(callsPerSecond), 2 ** 32 - 1);
    if (rounded > 0) loads.push({ section, callsPerSecond: rounded });
  }
  if (loads.length <= LOADS_MAX) return loads;
  return loads
    .sort((one, other) => other.callsPerSecond - one.callsPerSecond || one.section - other.section)
    .slice(0, LOADS_MAX);
}
