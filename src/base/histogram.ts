/** Buckets per power of two. With 64, a bucket's midpoint is within 0.8 % of any value in it. */
const PER_DOUBLING = 64;
/** The buckets cover 1 us to 2^26 us (about 67 s). Values outside are clamped, but the maximum is kept exactly. */
const DOUBLINGS = 26;
const US_END = 2 ** DOUBLINGS;
const US_PER_MS = 1_000;

/** A latency histogram from 1 us to 67 s with a fixed size of 13 kB. Recording does not allocate. */
export class Histogram {
  readonly #counts = new Float64Array(DOUBLINGS * PER_DOUBLING);
  #count = 0;
  #maxMs = 0;

  get count(): number {
    return this.#count;
  }

  /** The exact maximum, or 0 if nothing was recorded. */
  get maxMs(): number {
    return this.#maxMs;
  }

  record(ms: number): void {
    const index = indexOf(ms * US_PER_MS);
    this.#counts[index] = (this.#counts[index] ?? 0) + 1;
    this.#count += 1;
    if (ms > this.#maxMs) this.#maxMs = ms;
  }

  merge(other: Histogram): void {
    for (const [index, count] of other.#counts.entries()) this.#counts[index] = (this.#counts[index] ?? 0) + count;
    this.#count += other.#count;
    this.#maxMs = Math.max(this.#maxMs, other.#maxMs);
  }

  /** Returns the latency at `quantile`, which is in [0, 1], or 0 if nothing was recorded. */
  percentileMs(quantile: number): number {
    let left = Math.ceil(this.#count * quantile);
    if (left >= this.#count) return this.#maxMs;
    for (const [index, count] of this.#counts.entries()) {
      left -= count;
      if (left <= 0 && count > 0) return Math.min(this.#maxMs, midpointOf(index) / US_PER_MS);
    }
    return this.#maxMs;
  }
}

function indexOf(us: number): number {
  if (us < 1) return 0;
  if (us >= US_END) return DOUBLINGS * PER_DOUBLING - 1;
  // clz32 truncates to whole microseconds. A logarithm is ten times slower and may be off by one at the boundaries.
  const doubling = 31 - Math.clz32(us);
  return doubling * PER_DOUBLING + Math.floor((us / (1 << doubling) - 1) * PER_DOUBLING);
}

function midpointOf(index: number): number {
  const doubling = Math.floor(index / PER_DOUBLING);
  return (1 + ((index % PER_DOUBLING) + 0.5) / PER_DOUBLING) * (1 << doubling);
}

/** Upper bounds of the duration buckets, in seconds, doubling from 50 us to 6.5 s. An overflow bucket follows. */
export const DURATION_BUCKETS: readonly number[] = Array.from({ length: 18 }, (_, power) => 0.00005 * 2 ** power);

/** Returns the index of a duration in DURATION_BUCKETS, or the length of that array if it exceeds all bounds. */
export function bucketOf(ms: number): number {
  let bucket = 0;
  while (bucket < DURATION_BUCKETS.length && ms > (DURATION_BUCKETS[bucket] ?? 0) * 1000) bucket += 1;
  return bucket;
}

/** A coarse duration histogram for metrics. Its buckets are preallocated, so recording does not allocate. */
export class DurationCounts {
  /** One count per bucket of DURATION_BUCKETS, plus the overflow bucket. The counts are not cumulative. */
  readonly counts = new Float64Array(DURATION_BUCKETS.length + 1);
  sumMs = 0;

  add(ms: number): void {
    const bucket = bucketOf(ms);
    this.counts[bucket] = (this.counts[bucket] ?? 0) + 1;
    this.sumMs += ms;
  }
}
