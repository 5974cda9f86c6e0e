import type { SectionId, Slot } from '../../model/ids.ts';
import { ChainedRing, chainOf, LINK_WORDS } from './chained-ring.ts';
import { type Bucket, LONG_AGO, type Timeline } from './timeline.ts';

/** One entry covers the numbers that a counter gets within this share of the write timeout. */
const PERIOD_SHARE = 1 / 8;
/** A lookup inspects at most this many entries. A full log has 8 counters in a chain, with up to 10 entries each. */
const STEPS_MAX = 256;
/** After its links, an entry has two words, and then its first and its last number in the same cache line. */
const SLOT = LINK_WORDS;
const BUCKET = LINK_WORDS + 1;
const WORDS_PER_ENTRY = 8;
/** The numbers take two words each, so these offsets count from half the index of the entry. */
const FIRST = 2;
const LAST = 3;

/** The numbers [first, last] of a counter, until `bucket` expires. */
export interface LoggedRange {
  readonly first: bigint;
  readonly last: bigint;
  readonly bucket: Bucket;
}

/** The entries that were added within a short time. */
interface Period {
  readonly firstEntry: number;
  readonly endsAtMs: number;
  readonly firstBucket: Bucket;
  lastBucket: Bucket;
}

/**
 * Remembers ranges of numbers for each counter until their buckets expire. Its ring doubles while the entries are
 * needed, at 32 bytes each.
 */
export class RangeLog {
  readonly #timeline: Timeline;
  readonly #capacityMax: number;
  readonly #ring = new ChainedRing({ wordsPerEntry: WORDS_PER_ENTRY });
  #seqs = new BigUint64Array(this.#ring.words.buffer);
  /** Oldest first. */
  readonly #periods: Period[] = [];
  #newestPeriod: Period | undefined;

  constructor(timeline: Timeline, capacityMax: number) {
    this.#timeline = timeline;
    this.#capacityMax = capacityMax;
  }

  /**
   * Adds a number in the current bucket. It extends the counter's entry of this period if it follows that directly, and
   * with `maySkip` also over the numbers in between.
   */
  add(section: SectionId, slot: Slot, seq: bigint, { nowMs, maySkip }: { nowMs: number; maySkip: boolean }): void {
    const { firstEntry, firstBucket } = this.#periodAt(nowMs);
    const ring = this.#ring;
    const { words } = ring;
    let entry = ring.newestInChain(chainOf(section, slot));
    for (let step = 0; entry >= firstEntry && !ring.isOverwritten(entry) && step < STEPS_MAX; step++) {
      const at = ring.indexOf(entry);
      if (words[at + SLOT] === slot) {
        const last = this.#seqs[at / 2 + LAST] ?? 0n;
        if (this.#bucketAt(at) < firstBucket || (maySkip ? seq <= last : seq !== last + 1n)) break;
        this.#seqs[at / 2 + LAST] = seq;
        words[at + BUCKET] = this.#timeline.current;
        return;
      }
      entry = ring.previousInChain(entry);
    }
    this.#append(section, slot, { first: seq, last: seq, bucket: this.#timeline.current });
  }

  /** Adds a range as an entry of its own. Its bucket must not be after the current one. */
  addRange(section: SectionId, slot: Slot, range: LoggedRange, nowMs: number): void {
    this.#periodAt(nowMs);
    this.#append(section, slot, range);
  }

  /**
   * Pushes the unexpired ranges of a counter onto `ranges`, newest first. Returns the bucket until which further ones
   * may exist that the log has lost, or LONG_AGO.
   */
  collect(section: SectionId, slot: Slot, ranges: LoggedRange[]): Bucket {
    const firstNeeded = this.#firstNeeded();
    const ring = this.#ring;
    let entry = ring.newestInChain(chainOf(section, slot));
    for (let step = 0; entry >= firstNeeded; step++) {
      if (ring.isOverwritten(entry) || step === STEPS_MAX) return this.#lastBucketOf(entry);
      const at = ring.indexOf(entry);
      const bucket = this.#bucketAt(at);
      if (ring.words[at + SLOT] === slot && !this.#timeline.isExpired(bucket))
        ranges.push({
          first: this.#seqs[at / 2 + FIRST] ?? 0n,
          last: this.#seqs[at / 2 + LAST] ?? 0n,
          bucket,
        });
      entry = ring.previousInChain(entry);
    }
    return LONG_AGO;
  }

  /** Lists the counters of a section that may have ranges. Others may have some until `omitted` expires. */
  slotsOf(section: SectionId, countMax: number): { readonly slots: ReadonlySet<Slot>; readonly omitted: Bucket } {
    const firstNeeded = this.#firstNeeded();
    const ring = this.#ring;
    const slots = new Set<Slot>();
    for (let entry = ring.newestInSection(section); entry >= firstNeeded;) {
      if (ring.isOverwritten(entry) || slots.size === countMax) return { slots, omitted: this.#lastBucketOf(entry) };
      const at = ring.indexOf(entry);
      slots.add((ring.words[at + SLOT] ?? 0) as Slot);
      entry = ring.previousInSection(entry);
    }
    return { slots, omitted: LONG_AGO };
  }

  #append(section: SectionId, slot: Slot, { first, last, bucket }: LoggedRange): void {
    const ring = this.#ring;
    if (ring.growFor(this.#firstNeeded(), this.#capacityMax)) this.#seqs = new BigUint64Array(ring.words.buffer);
    const at = ring.add(chainOf(section, slot), section);
    ring.words[at + SLOT] = slot;
    ring.words[at + BUCKET] = bucket;
    this.#seqs[at / 2 + FIRST] = first;
    this.#seqs[at / 2 + LAST] = last;
  }

  /** Returns the period for an entry that is added now. */
  #periodAt(nowMs: number): Period {
    const { current } = this.#timeline;
    const newest = this.#newestPeriod;
    // A period ends only between buckets, so most calls need this one comparison.
    if (newest?.lastBucket === current) return newest;
    if (newest !== undefined && nowMs < newest.endsAtMs && !this.#timeline.isExpired(newest.firstBucket)) {
      newest.lastBucket = current;
      return newest;
    }
    const endsAtMs = nowMs + PERIOD_SHARE * this.#timeline.writeTimeoutMs;
    const period = { firstEntry: this.#ring.count + 1, endsAtMs, firstBucket: current, lastBucket: current };
    this.#firstNeeded();
    this.#periods.push(period);
    this.#newestPeriod = period;
    return period;
  }

  /** Forgets the expired periods, and returns the number of the oldest entry of the others, or Infinity. */
  #firstNeeded(): number {
    while (this.#periods[0] !== undefined && this.#timeline.isExpired(this.#periods[0].lastBucket))
      this.#periods.shift();
    return this.#periods[0]?.firstEntry ?? Number.POSITIVE_INFINITY;
  }

  /** An entry has the low 32 bits of its bucket. */
  #bucketAt(at: number): Bucket {
    const { current } = this.#timeline;
    return current - ((current - (this.#ring.words[at + BUCKET] ?? 0)) >>> 0);
  }

  /** Returns the last bucket that this entry or an older one can have. */
  #lastBucketOf(entry: number): Bucket {
    return this.#periods.findLast(({ firstEntry }) => firstEntry <= entry)?.lastBucket ?? LONG_AGO;
  }
}
