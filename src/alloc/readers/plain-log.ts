import { UIDS_PER_SECTION_MAX } from '../../model/geometry.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import type { CounterLocation } from '../types.ts';
import { type Bucket, LONG_AGO, type Timeline } from './timeline.ts';

/** A counter's entries are in the chain (section x SECTION_STRIDE + slot) & CHAIN_MASK. The heads take 1 MiB. */
export const CHAIN_MASK = 2 ** 17 - 1;
export const SECTION_STRIDE = 81_007;
/** An entry has its slot, and the distances to the previous entries of its chain and of its section. */
const WORDS_PER_ENTRY = 3;
/** A longer distance is cut to this one. It then leads to an overwritten entry, which errs on the safe side. */
const DISTANCE_MAX = 2 ** 32 - 1;

/**
 * Remembers which counters have handed out plain numbers that are not stable yet. Adding an entry costs a few writes
 * and no search, because the fast path adds one for every call.
 *
 * Entries are numbered from 1 and overwrite each other in a ring, which doubles while they are needed. Nothing is ever
 * deleted: a chain ends at the first entry whose bucket has expired. An entry that was overwritten too early may have
 * been for any counter of its chain, which can delay a reader but never lets it go too far.
 */
export class PlainLog {
  readonly #timeline: Timeline;
  readonly #capacityMax: number;
  readonly #chainMax: number;
  /** The number of the newest entry of each chain, and of each section. */
  readonly #chainHeads = new Float64Array(CHAIN_MASK + 1);
  #sectionHeads = new Float64Array(0);
  #words = new Uint32Array(WORDS_PER_ENTRY);
  /** A power of two. */
  #capacity = 1;
  #count = 0;
  /** The first entry of each bucket that has any, oldest first. */
  readonly #starts: { readonly bucket: Bucket; readonly entry: number }[] = [];
  #newestBucket = LONG_AGO;
  /** Entries below this number fit without a larger ring. */
  #fitsBelow = 0;
  /** A bit for each slot that recentOf() has listed. All are 0 between its calls. */
  readonly #listed = new Uint8Array(UIDS_PER_SECTION_MAX / 8);

  /** The ring stops doubling at `capacityMax` entries. A lookup inspects at most `chainMax` of them. */
  constructor(timeline: Timeline, { capacityMax, chainMax }: Readonly<Record<'capacityMax' | 'chainMax', number>>) {
    this.#timeline = timeline;
    this.#capacityMax = capacityMax;
    this.#chainMax = chainMax;
  }

  /** The entries that were ever added. */
  get count(): number {
    return this.#count;
  }

  add(section: SectionId, slot: Slot): void {
    const entry = ++this.#count;
    if (
      entry >= this.#fitsBelow ||
      this.#newestBucket !== this.#timeline.current ||
      section >= this.#sectionHeads.length
    )
      this.#prepare(section);
    const words = this.#words;
    const chainHeads = this.#chainHeads;
    const sectionHeads = this.#sectionHeads;
    const chain = chainOf(section, slot);
    const at = this.#indexOf(entry);
    words[at] = slot;
    words[at + 1] = Math.min(entry - (chainHeads[chain] ?? 0), DISTANCE_MAX);
    words[at + 2] = Math.min(entry - (sectionHeads[section] ?? 0), DISTANCE_MAX);
    chainHeads[chain] = entry;
    sectionHeads[section] = entry;
  }

  /** Returns the bucket of a counter's last plain number, or a later one. Returns LONG_AGO if that has expired. */
  bucketOf(section: SectionId, slot: Slot): Bucket {
    const first = this.#firstNeeded();
    let entry = this.#chainHeads[chainOf(section, slot)] ?? 0;
    for (let step = 0; entry >= first; step++) {
      const at = this.#indexOf(entry);
      // Sections share the chain of a slot only if they are a multiple of 2^17 apart.
      if (this.#isOverwritten(entry) || step === this.#chainMax || this.#words[at] === slot)
        return this.#bucketAt(entry);
      entry -= this.#words[at + 1] ?? 0;
    }
    return LONG_AGO;
  }

  /**
   * Lists each counter of a section once, under the bucket of its newest entry, unless that has expired. If the ring
   * has overflowed, it lists nothing, and `omitted` is the bucket of the section's newest entry.
   */
  recentOf(section: SectionId): { readonly slotsByBucket: Map<Bucket, Slot[]>; readonly omitted: Bucket } {
    const slotsByBucket = new Map<Bucket, Slot[]>();
    let entry = this.#sectionHeads[section] ?? 0;
    if (this.#isOverwritten(this.#firstNeeded())) return { slotsByBucket, omitted: this.#bucketAt(entry) };
    // Moves are rare, so this runs before it is optimized: the inner loop makes no call and builds no set.
    const [words, listed, indexMask] = [this.#words, this.#listed, this.#capacity - 1];
    for (let start = this.#starts.length - 1; start >= 0 && entry > 0; start--) {
      const { bucket, entry: first } = this.#starts[start] ?? { bucket: LONG_AGO, entry: 1 };
      if (entry < first) continue;
      const slots: Slot[] = [];
      while (entry >= first) {
        const at = (entry & indexMask) * WORDS_PER_ENTRY;
        const slot = (words[at] ?? 0) as Slot;
        const bits = listed[slot >>> 3] ?? 0;
        listed[slot >>> 3] = bits | (1 << (slot & 7));
        if (listed[slot >>> 3] !== bits) slots.push(slot);
        entry -= words[at + 2] ?? 0;
      }
      if (slots.length > 0) slotsByBucket.set(bucket, slots);
    }
    for (const slots of slotsByBucket.values()) for (const slot of slots) listed[slot >>> 3] = 0;
    return { slotsByBucket, omitted: LONG_AGO };
  }

  /** Returns the counters of the entries after the first `count`, or `undefined` if one has been overwritten. */
  entriesAfter(count: number): CounterLocation[] | undefined {
    if (this.#isOverwritten(count + 1)) return undefined;
    const counters: CounterLocation[] = [];
    const heads = this.#sectionHeads;
    // The sections of keys come last.
    for (let section = heads.length - 1; section >= 0 && count + counters.length < this.#count; section--) {
      for (let entry = heads[section] ?? 0; entry > count;) {
        const at = this.#indexOf(entry);
        counters.push({ section: section as SectionId, slot: (this.#words[at] ?? 0) as Slot });
        entry -= this.#words[at + 2] ?? entry;
      }
    }
    return counters;
  }

  /** Makes room for the newest entry, and notes if it is the first of its bucket. */
  #prepare(section: SectionId): void {
    const bucket = this.#timeline.current;
    if (bucket !== this.#newestBucket) this.#starts.push({ bucket, entry: this.#count });
    this.#newestBucket = bucket;
    const first = this.#firstNeeded();
    if (this.#isOverwritten(first) && this.#capacity < this.#capacityMax) {
      // With a copy in each half, every entry is found at its index in the larger ring.
      const words = new Uint32Array(2 * this.#words.length);
      for (const at of [0, this.#words.length]) words.set(this.#words, at);
      this.#words = words;
      this.#capacity *= 2;
    }
    this.#fitsBelow = this.#capacity < this.#capacityMax ? first + this.#capacity : Number.POSITIVE_INFINITY;
    if (section < this.#sectionHeads.length) return;
    const heads = new Float64Array(2 * section + 1);
    heads.set(this.#sectionHeads);
    this.#sectionHeads = heads;
  }

  /** Returns the number of the oldest entry that has not expired, or Infinity. */
  #firstNeeded(): number {
    while (this.#starts[0] !== undefined && this.#timeline.isExpired(this.#starts[0].bucket)) this.#starts.shift();
    return this.#starts[0]?.entry ?? Number.POSITIVE_INFINITY;
  }

  #bucketAt(entry: number): Bucket {
    return this.#starts.findLast((start) => start.entry <= entry)?.bucket ?? LONG_AGO;
  }

  #isOverwritten(entry: number): boolean {
    return entry <= this.#count - this.#capacity;
  }

  #indexOf(entry: number): number {
    return (entry & (this.#capacity - 1)) * WORDS_PER_ENTRY;
  }
}

export function chainOf(section: SectionId, slot: Slot): number {
  return (Math.imul(section, SECTION_STRIDE) + slot) & CHAIN_MASK;
}
