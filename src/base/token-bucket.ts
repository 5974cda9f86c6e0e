/** The refill rate and capacity of a token bucket. */
export interface Rate {
  readonly perSecond: number;
  /** The capacity, i.e. the tokens available after an idle period. */
  readonly burst: number;
}

/**
 * A token bucket that can go into debt. Debt is needed because a frame is never served in part, and because the cost of
 * a reply may be known only after it is built. The average rate stays within the limit, however large each request is.
 */
export class TokenBucket {
  readonly #rate: Rate;
  #tokens: number;
  /** When `#tokens` was last refilled. */
  #refilledAtMs: number;

  constructor(rate: Rate, nowMs: number) {
    this.#rate = rate;
    this.#tokens = rate.burst;
    this.#refilledAtMs = nowMs;
  }

  /** Returns the time until tokens are available, or 0 if some are available now. */
  waitMs(nowMs: number): number {
    const { perSecond, burst } = this.#rate;
    this.#tokens = Math.min(burst, this.#tokens + ((nowMs - this.#refilledAtMs) / 1_000) * perSecond);
    this.#refilledAtMs = nowMs;
    return this.#tokens > 0 ? 0 : Math.max(1, Math.ceil((-this.#tokens / perSecond) * 1_000));
  }

  take(count: number): void {
    this.#tokens -= count;
  }
}
