import type { SectionId, Slot } from '../../model/ids.ts';
import { chainOf, CHAIN_MASK } from './plain-log.ts';
import { type Bucket, LONG_AGO, type Timeline } from './timeline.ts';

/** One entry covers the numbers that a counter gets within this share of the write timeout. */
const PERIOD_SHARE = 1 / 8;
/** A lookup inspects at most this many entries. A full log has 8 counters in a chain, with up to 10 entries each. */
const STEPS_MAX = 256;
const DISTANCE_MAX = 2 ** 32 - 1;
/**
 * An entry begins with four words: its slot, its bucket, and the distances to the previous entries of its chain and of
 * its section. Its first and its last number follow in the same cache line.
 */
const SLOT = 0;
const BUCKET = 1;
const CHAIN_DISTANCE = 2;
const SECTION_DISTANCE = 3;
const WORDS_PER_ENTRY = 8;
const FIRST = 2;
const LAST = 3;
const SEQS_PER_ENTRY = WORDS_PER_ENTRY / 2;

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
 * Remembers ranges of numbers for each counter until their buckets expire. Like PlainLog, it is a ring of typed arrays
 * that doubles while its entries are needed, at 32 bytes each, so that a write leaves nothing for the garbage
 * collector.
 */
export class RangeLog {
  readonly #timeline: Timeline;
  readonly #capacityMax: number;
  /** The number of the newest entry of each chain, and of each section. Entries are numbered from 1. */
  #chainHeads = new Float64Array(0);
  readonly #sectionHeads = new Map<SectionId, number>();
  #words = new Uint32Array(WORDS_PER_ENTRY);
  #seqs = new BigUint64Array(this.#words.buffer);
  /** A power of two. */
  #capacity = 1;
  #count = 0;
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
    const words = this.#words;
    let entry = this.#chainHeads[chainOf(section, slot)] ?? 0;
    for (let step = 0; entry >= firstEntry && !this.#isOverwritten(entry) && step < STEPS_MAX; step++) {
      const index = entry & (this.#capacity - 1);
      const at = index * WORDS_PER_ENTRY;
      if (words[at + SLOT] === slot) {
        const last = this.#seqs[index * SEQS_PER_ENTRY + LAST] ?? 0n;
        if (this.#bucketAt(at) < firstBucket || (maySkip ? seq <= last : seq !== last + 1n)) break;
        this.#seqs[index * SEQS_PER_ENTRY + LAST] = seq;
        words[at + BUCKET] = this.#timeline.current;
        return;
      }
      entry -= words[at + CHAIN_DISTANCE] ?? entry;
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
    let entry = this.#chainHeads[chainOf(section, slot)] ?? 0;
    for (let step = 0; entry >= firstNeeded; step++) {
      if (this.#isOverwritten(entry) || step === STEPS_MAX) return this.#lastBucketOf(entry);
      const index = entry & (this.#capacity - 1);
      const at = index * WORDS_PER_ENTRY;
      const bucket = this.#bucketAt(at);
      // Sections share the chain of a slot only if they are a multiple of 2^17 apart.
      if (this.#words[at + SLOT] === slot && !this.#timeline.isExpired(bucket))
        ranges.push({
          first: this.#seqs[index * SEQS_PER_ENTRY + FIRST] ?? 0n,
          last: this.#seqs[index * SEQS_PER_ENTRY + LAST] ?? 0n,
          bucket,
        });
      entry -= this.#words[at + CHAIN_DISTANCE] ?? entry;
    }
    return LONG_AGO;
  }

  /** Lists the counters of a section that may have ranges. Others may have some until `omitted` expires. */
  slotsOf(section: SectionId, countMax: number): { readonly slots: ReadonlySet<Slot>; readonly omitted: Bucket } {
    const firstNeeded = this.#firstNeeded();
    const slots = new Set<Slot>();
    for (let entry = this.#sectionHeads.get(section) ?? 0; entry >= firstNeeded;) {
      if (this.#isOverwritten(entry) || slots.size === countMax) return { slots, omitted: this.#lastBucketOf(entry) };
      const at = (entry & (this.#capacity - 1)) * WORDS_PER_ENTRY;
      slots.add((this.#words[at + SLOT] ?? 0) as Slot);
      entry -= this.#words[at + SECTION_DISTANCE] ?? entry;
    }
    return { slots, omitted: LONG_AGO };
  }

  #append(section: SectionId, slot: Slot, { first, last, bucket }: LoggedRange): void {
    const entry = ++this.#count;
    if (this.#capacity < this.#capacityMax && this.#isOverwritten(this.#firstNeeded())) this.#grow();
    const chain = chainOf(section, slot);
    const index = entry & (this.#capacity - 1);
    const at = index * WORDS_PER_ENTRY;
    this.#words[at + SLOT] = slot;
    this.#words[at + BUCKET] = bucket;
    this.#words[at + CHAIN_DISTANCE] = Math.min(entry - (this.#chainHeads[chain] ?? 0), DISTANCE_MAX);
    this.#words[at + SECTION_DISTANCE] = Math.min(entry - (this.#sectionHeads.get(section) ?? 0), DISTANCE_MAX);
    this.#seqs[index * SEQS_PER_ENTRY + FIRST] = first;
    this.#seqs[index * SEQS_PER_ENTRY + LAST] = last;
    this.#chainHeads[chain] = entry;
    this.#sectionHeads.set(section, entry);
  }

  /** With a copy in each half, every entry is found at its index in the larger ring. */
  #grow(): void {
    const words = new Uint32Array(2 * this.#words.length);
    for (const at of [0, this.#words.length]) words.set(this.#words, at);
    this.#words = words;
    this.#seqs = new BigUint64Array(words.buffer);
    this.#capacity *= 2;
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
    // A node without writers does without the heads, which take 1 MiB.
    if (this.#chainHeads.length === 0) this.#chainHeads = new Float64Array(CHAIN_MASK + 1);
    const endsAtMs = nowMs + PERIOD_SHARE * this.#timeline.writeTimeoutMs;
    const period = { firstEntry: this.#count + 1, endsAtMs, firstBucket: current, lastBucket: current };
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
    return current - ((current - (this.#words[at + BUCKET] ?? 0)) >>> 0);
  }

  /** Returns the last bucket that this entry or an older one can have. */
  #lastBucketOf(entry: number): Bucket {
    return this.#periods.findLast(({ firstEntry }) => firstEntry <= entry)?.lastBucket ?? LONG_AGO;
  }

  #isOverwritten(entry: number): boolean {
    return entry <= this.#count - this.#capacity;
  }
}
