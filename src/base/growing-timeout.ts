export interface TimeoutRange {
  readonly firstMs: number;
  readonly maxMs: number;
  /** How many consecutive attempts get `firstMs`. Default 1. */
  readonly shortAttempts?: number;
}

/** A timeout that doubles each time it expires, so that a retry can succeed where an attempt was only too slow. */
export class GrowingTimeout {
  readonly #range: TimeoutRange;
  #expiredCount = 0;

  constructor(range: TimeoutRange) {
    this.#range = range;
  }

  /** The timeout of the next attempt. */
  get ms(): number {
    const { firstMs, maxMs, shortAttempts = 1 } = this.#range;
    return Math.min(maxMs, firstMs * 2 ** Math.max(0, this.#expiredCount + 1 - shortAttempts));
  }

  /** The number of expiries since the last reset. */
  get expiredCount(): number {
    return this.#expiredCount;
  }

  onExpired(): void {
    this.#expiredCount += 1;
  }

  /** Resets the timeout, unless the attempt needed the additional time. */
  onSuccess(tookMs: number): void {
    if (tookMs < this.#range.firstMs) this.reset();
  }

  reset(): void {
    this.#expiredCount = 0;
  }
}
