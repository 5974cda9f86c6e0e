import { UIDS_PER_SECTION_MAX } from '../../model/geometry.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import type { CounterLocation } from '../types.ts';
import { ChainedRing, chainOf, LINK_WORDS } from './chained-ring.ts';
import { type Bucket, LONG_AGO, type Timeline } from './timeline.ts';

/** An entry has one word after its links. */
const SLOT = LINK_WORDS;

/**
 * Remembers which counters have handed out plain numbers that are not stable yet. Adding an entry costs a few writes
 * and no search, because the fast path adds one for every call.
 *
 * The ring doubles while its entries are needed, and a chain ends at the first entry whose bucket has expired. An entry
 * that was overwritten too early may have been for any counter of its chain, which can delay a reader but never lets it
 * go too far.
 */
export class PlainLog {
  readonly #timeline: Timeline;
  readonly #capacityMax: number;
  readonly #chainMax: number;
  readonly #ring = new ChainedRing({ wordsPerEntry: LINK_WORDS + 1 });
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
    return this.#ring.count;
  }

  add(section: SectionId, slot: Slot): void {
    const ring = this.#ring;
    if (ring.count + 1 >= this.#fitsBelow || this.#newestBucket !== this.#timeline.current) this.#prepare();
    ring.words[ring.add(chainOf(section, slot), section) + SLOT] = slot;
  }

  /** Returns the bucket of a counter's last plain number, or a later one. Returns LONG_AGO if that has expired. */
  bucketOf(section: SectionId, slot: Slot): Bucket {
    const first = this.#firstNeeded();
    const ring = this.#ring;
    let entry = ring.newestInChain(chainOf(section, slot));
    for (let step = 0; entry >= first; step++) {
      if (ring.isOverwritten(entry) || step === this.#chainMax || this.#slotOf(entry) === slot)
        return this.#bucketAt(entry);
      entry = ring.previousInChain(entry);
    }
    return LONG_AGO;
  }

  /**
   * Lists each counter of a section once, under the bucket of its newest entry, unless that has expired. If the ring
   * has overflowed, it lists nothing, and `omitted` is the bucket of the section's newest entry.
   */
  recentOf(section: SectionId): { readonly slotsByBucket: Map<Bucket, Slot[]>; readonly omitted: Bucket } {
    const slotsByBucket = new Map<Bucket, Slot[]>();
    const ring = this.#ring;
    let entry = ring.newestInSection(section);
    if (ring.isOverwritten(this.#firstNeeded())) return { slotsByBucket, omitted: this.#bucketAt(entry) };
    // Moves are rare, so this runs before it is optimized: the inner loop builds no set.
    const listed = this.#listed;
    for (let start = this.#starts.length - 1; start >= 0 && entry > 0; start--) {
      const { bucket, entry: first } = this.#starts[start] ?? { bucket: LONG_AGO, entry: 1 };
      if (entry < first) continue;
      const slots: Slot[] = [];
      while (entry >= first) {
        const slot = this.#slotOf(entry);
        const bits = listed[slot >>> 3] ?? 0;
        listed[slot >>> 3] = bits | (1 << (slot & 7));
        if (listed[slot >>> 3] !== bits) slots.push(slot);
        entry = ring.previousInSection(entry);
      }
      if (slots.length > 0) slotsByBucket.set(bucket, slots);
    }
    for (const slots of slotsByBucket.values()) for (const slot of slots) listed[slot >>> 3] = 0;
    return { slotsByBucket, omitted: LONG_AGO };
  }

  /** Returns the counters of the entries after the first `count`, or `undefined` if one has been overwritten. */
  entriesAfter(count: number): CounterLocation[] | undefined {
    const ring = this.#ring;
    if (ring.isOverwritten(count + 1)) return undefined;
    const counters: CounterLocation[] = [];
    // The sections of keys come last.
    for (let section = ring.sectionEnd - 1; section >= 0 && count + counters.length < ring.count; section--) {
      for (let entry = ring.newestInSection(section); entry > count; entry = ring.previousInSection(entry))
        counters.push({ section: section as SectionId, slot: this.#slotOf(entry) });
    }
    return counters;
  }

  /** Makes room for the next entry, and notes if it is the first of its bucket. */
  #prepare(): void {
    const ring = this.#ring;
    const bucket = this.#timeline.current;
    if (bucket !== this.#newestBucket) this.#starts.push({ bucket, entry: ring.count + 1 });
    this.#newestBucket = bucket;
    const first = this.#firstNeeded();
    ring.growFor(first, this.#capacityMax);
    this.#fitsBelow = ring.capacity < this.#capacityMax ? first + ring.capacity : Number.POSITIVE_INFINITY;
  }

  /** Returns the number of the oldest entry that has not expired, or Infinity. */
  #firstNeeded(): number {
    while (this.#starts[0] !== undefined && this.#timeline.isExpired(this.#starts[0].bucket)) this.#starts.shift();
    return this.#starts[0]?.entry ?? Number.POSITIVE_INFINITY;
  }

  #bucketAt(entry: number): Bucket {
    return this.#starts.findLast((start) => start.entry <= entry)?.bucket ?? LONG_AGO;
  }

  #slotOf(entry: number): Slot {
    return (this.#ring.words[this.#ring.indexOf(entry) + SLOT] ?? 0) as Slot;
  }
}
