import { assert } from '../../base/assert.ts';
import type { Epoch, Seq, Slot } from '../../model/ids.ts';
import { type CounterColumns, SLOTS_PER_PAGE } from './page.ts';

const PAGE_BITS = Math.log2(SLOTS_PER_PAGE);
const SLOT_MASK = SLOTS_PER_PAGE - 1;

/** A page table entry holds the page's offset above these flags. The entry of an untouched page is 0. */
const FLAG_BITS = 4;
/** The page has one word for each of its slots. */
const DENSE = 1;
/** The page has a count, followed by that many pairs of slot and word in slot order. */
const SPARSE = 2;
/** A counter of the page needs more than its word, so the page takes the slow path. */
const WIDE = 4;
/** The page was not written since it was hashed. */
const HASHED = 8;
const FLAGS = DENSE | SPARSE | WIDE | HASHED;

/** A sparse page with more slots becomes dense, at 32 bytes for each slot in use. It bounds a search to 7 steps. */
export const SPARSE_COUNT_MAX = 127;
const GROWTH_FACTOR = 1.5;
/** A buffer whose pages fill 1/4 of its full size grows to full size, because outgrown buffers fragment the heap. */
const FULL_SIZE_DIVISOR = 4;
/** The first buffer has room for three slots wherever they lie, and is as large as the bound for one slot allows. */
const PAGES_LENGTH_MIN = 16;
const NO_WORDS = new Uint32Array(0);

/** How far a counter is above the section's default. A negative distance means "none". */
export type Distance = number;

/**
 * One 32-bit word for each slot of a section, initially 0, in a single buffer. Beside the page table, a scattered slot
 * takes 8 to 24 bytes, and the buffer never exceeds one dense page for each page of the section.
 */
export class SlotWords {
  /** The page table followed by the pages; empty until the first write. */
  protected words = NO_WORDS;
  readonly uidCount: number;
  /** Where the free part of the buffer begins. That part is zeroed. */
  #usedLength = 0;
  #residentCount = 0;

  constructor(uidCount: number) {
    this.uidCount = uidCount;
  }

  /** The number of slots that occupy memory. A dense page counts in full. */
  get residentCount(): number {
    return this.#residentCount;
  }

  get sizeBytes(): number {
    return this.words.byteLength;
  }

  /** How many pages the section can have. */
  get pageCount(): number {
    return (this.uidCount + SLOT_MASK) >>> PAGE_BITS;
  }

  isTouched(page: number): boolean {
    return this.entryOf(page) !== 0;
  }

  get(slot: number): number {
    const at = indexOf(this.words, this.entryOf(slot >>> PAGE_BITS), slot);
    return at < 0 ? 0 : (this.words[at] ?? 0);
  }

  set(slot: number, word: number): void {
    const page = slot >>> PAGE_BITS;
    const found = indexOf(this.words, this.entryOf(page), slot);
    const at = found < 0 ? this.#insert(slot) : found;
    this.words[at] = word;
    this.words[page] = this.entryOf(page) & ~HASHED;
  }

  /** Visits the slots of a touched page that occupy memory, in order. */
  visitPage(page: number, visit: (slot: number) => void): void {
    const { words } = this;
    const entry = this.entryOf(page);
    const from = entry >>> FLAG_BITS;
    if ((entry & DENSE) !== 0) for (let at = 0; at < SLOTS_PER_PAGE; at++) visit((page << PAGE_BITS) + at);
    else for (let at = 0; at < (words[from] ?? 0); at++) visit(words[from + 1 + 2 * at] ?? 0);
  }

  /** Appends the nonzero words of a page to columns whose slots count from `firstSlot`. */
  listPage(page: number, columns: CounterColumns, firstSlot: number): void {
    const { words } = this;
    const { slots, lows, highs } = columns;
    const entry = this.entryOf(page);
    if (entry === 0) return;
    const from = entry >>> FLAG_BITS;
    const isDense = (entry & DENSE) !== 0;
    const end = from + (isDense ? SLOTS_PER_PAGE : 1 + 2 * (words[from] ?? 0));
    const step = isDense ? 1 : 2;
    const denseOffset = (page << PAGE_BITS) - from;
    let { count } = columns;
    for (let at = isDense ? from : from + 2; at < end; at += step) {
      const word = words[at] ?? 0;
      if (word === 0) continue;
      slots[count] = (isDense ? at + denseOffset : (words[at - 1] ?? 0)) - firstSlot;
      lows[count] = word;
      highs[count++] = 0;
    }
    columns.count = count;
  }

  /** Writes the low words of columns whose slots count from `firstSlot`, which begins a page, to untouched pages. */
  fill({ count, slots, lows }: CounterColumns, firstSlot: number): void {
    for (let index = 0, end = 0; index < count;) {
      const lastSlot = (slots[index] ?? 0) | SLOT_MASK;
      while (end < count && (slots[end] ?? 0) <= lastSlot) end += 1;
      const page = (firstSlot + lastSlot) >>> PAGE_BITS;
      assert(!this.isTouched(page), 'only an untouched page is filled');
      this.#growPage(page, lengthFor(end - index));
      const { words } = this;
      let at = this.entryOf(page) >>> FLAG_BITS;
      if ((this.entryOf(page) & DENSE) !== 0) {
        for (; index < end; index++) words[at + ((slots[index] ?? 0) & SLOT_MASK)] = lows[index] ?? 0;
        continue;
      }
      words[at] = end - index;
      this.#residentCount += end - index;
      for (; index < end; index++) {
        words[++at] = firstSlot + (slots[index] ?? 0);
        words[++at] = lows[index] ?? 0;
      }
    }
  }

  /** Allocates the first buffer with room for `slotCount` scattered slots. */
  reserveSparse(slotCount: number): void {
    const length = Math.max(PAGES_LENGTH_MIN, slotCount * lengthFor(1));
    if (this.words.length > 0 || this.#needsFullSize(length)) return;
    this.words = new Uint32Array(this.pageCount + length);
    this.#usedLength = this.pageCount;
  }

  protected entryOf(page: number): number {
    return this.words[page] ?? 0;
  }

  /** Makes room for a slot that has none, and returns the index of its word. It may replace the buffer. */
  #insert(slot: number): number {
    const page = slot >>> PAGE_BITS;
    const count = this.isTouched(page) ? (this.words[this.entryOf(page) >>> FLAG_BITS] ?? 0) : 0;
    if (lengthFor(count + 1) > lengthFor(count)) this.#growPage(page, lengthFor(count + 1));
    const { words } = this;
    const entry = this.entryOf(page);
    const from = entry >>> FLAG_BITS;
    if ((entry & DENSE) !== 0) return from + (slot & SLOT_MASK);
    let at = from + 1 + 2 * count;
    for (; at > from + 1 && (words[at - 2] ?? 0) > slot; at -= 2) {
      words[at] = words[at - 2] ?? 0;
      words[at + 1] = words[at - 1] ?? 0;
    }
    words[at] = slot;
    words[from] = count + 1;
    this.#residentCount += 1;
    return at + 1;
  }

  /**
   * Gives a page at least `length` words. The last sparse page of the buffer grows in place. Any other page moves, and
   * its former place stays unused until the buffer is replaced.
   */
  #growPage(page: number, length: number): void {
    const from = this.entryOf(page) >>> FLAG_BITS;
    const isLast = this.isTouched(page) && from + pageLengthIn(this.words, page) === this.#usedLength;
    if (isLast && length < SLOTS_PER_PAGE && from + length <= this.words.length) this.#usedLength = from + length;
    else if (this.words.length === this.#fullLength) this.#append(this.words, page, SLOTS_PER_PAGE);
    else if (this.#usedLength + length <= this.words.length) this.#append(this.words, page, length);
    else this.#replaceBuffer(page, length);
  }

  /** Packs the pages into a new buffer. In one of full size every page is dense, so it is never replaced. */
  #replaceBuffer(grownPage: number, grownLength: number): void {
    const { words: former, pageCount } = this;
    const lengthOf = (page: number): number => (page === grownPage ? grownLength : pageLengthIn(former, page));
    let neededLength = 0;
    for (let page = 0; page < pageCount; page++) neededLength += lengthOf(page);
    const isFullSize = this.#needsFullSize(neededLength);
    this.words = new Uint32Array(
      isFullSize ? this.#fullLength : pageCount + Math.max(PAGES_LENGTH_MIN, neededLength * GROWTH_FACTOR),
    );
    this.#usedLength = pageCount;
    for (let page = 0; page < pageCount; page++) {
      const length = lengthOf(page);
      if (length > 0) this.#append(former, page, isFullSize ? SLOTS_PER_PAGE : length);
    }
  }

  /** Copies a page from `source` into the next `length` free words. A page of full length is dense. */
  #append(source: Uint32Array, page: number, length: number): void {
    const { words } = this;
    const entry = source[page] ?? 0;
    const from = entry >>> FLAG_BITS;
    const to = this.#usedLength;
    const count = (entry & SPARSE) === 0 ? 0 : (source[from] ?? 0);
    const kind = length === SLOTS_PER_PAGE ? DENSE : SPARSE;
    if ((entry & DENSE) !== 0) {
      words.set(source.subarray(from, from + SLOTS_PER_PAGE), to);
    } else if (kind === DENSE) {
      for (let at = from + 1; at < from + 2 * count; at += 2)
        words[to + ((source[at] ?? 0) & SLOT_MASK)] = source[at + 1] ?? 0;
      this.#residentCount += SLOTS_PER_PAGE - count;
    } else {
      words[to] = count;
      for (let at = 1; at <= 2 * count; at++) words[to + at] = source[from + at] ?? 0;
    }
    words[page] = (to << FLAG_BITS) | (entry & (WIDE | HASHED)) | kind;
    this.#usedLength += length;
  }

  #needsFullSize(pagesLength: number): boolean {
    return pagesLength * FULL_SIZE_DIVISOR >= this.pageCount * SLOTS_PER_PAGE;
  }

  get #fullLength(): number {
    return this.pageCount * (1 + SLOTS_PER_PAGE);
  }
}

/**
 * Everything that the fast path needs from one section, in one object and one buffer. With thousands of sections, each
 * further pointer is a cache miss that costs more than all the arithmetic. A slot's word is the low 32 bits of its
 * Distance. SectionCounters maintains the counters, and SectionAllocator maintains the limit.
 */
export class HotCounters extends SlotWords {
  /** The last number that take() may hand out, at most maxSeq. -1 sends every call to the slow path. */
  limit: Distance = -1;
  /** The highest number that no own ceiling covers, or Infinity if that distance is not a safe integer. */
  top: Distance;
  /** Set when take() has moved `top` and SectionCounters has not updated sharedMax yet. */
  isTopAhead = false;
  /** Number of successful take() calls. */
  takenCount = 0;
  /** The owner's epoch, or 0 if the counters do not serve frames. */
  readonly epoch: Epoch | 0;
  /** The default as two 32-bit parts. */
  readonly defaultLow: number;
  readonly defaultHigh: number;

  constructor(options: {
    readonly uidCount: number;
    readonly epoch: Epoch | 0;
    readonly defaultSeq: Seq;
    readonly top: Distance;
  }) {
    super(options.uidCount);
    this.top = options.top;
    this.epoch = options.epoch;
    this.defaultLow = Number(options.defaultSeq & 0xffff_ffffn);
    this.defaultHigh = Number(options.defaultSeq >> 32n);
  }

  /**
   * Takes `count` numbers (at least 1) and returns the distance of the last. Returns -1 and takes nothing if the slow
   * path is needed: the page is untouched or wide, the counter is below `floor`, or `limit` would be exceeded.
   * It allocates only if a slot's first number outgrows the buffer.
   */
  take(slot: Slot, count: number, floor: Distance): Distance {
    // The unsigned shift makes a negative slot fail this bounds check too.
    if (slot >>> 0 >= this.uidCount) return -1;
    const { words } = this;
    const entry = words[slot >>> PAGE_BITS] ?? 0;
    if ((entry & FLAGS) !== DENSE) return this.takeBySearch(slot, count, floor);
    const at = (entry >>> FLAG_BITS) + (slot & SLOT_MASK);
    const last = this.admit(words[at] ?? 0, count, floor);
    if (last >= 0) words[at] = last;
    return last;
  }

  /** Serves sparse and hashed pages. It and admit() are not #private, which would add a check to every call. */
  private takeBySearch(slot: Slot, count: number, floor: Distance): Distance {
    const { words } = this;
    const entry = words[slot >>> PAGE_BITS] ?? 0;
    if (entry === 0 || (entry & WIDE) !== 0) return -1;
    const at = indexOf(words, entry, slot);
    const last = this.admit(at < 0 ? 0 : (words[at] ?? 0), count, floor);
    if (last < 0) return -1;
    if (at < 0 || (entry & HASHED) !== 0) this.set(slot, last);
    else words[at] = last;
    return last;
  }

  /** Accounts for a take and returns the distance that the caller must store, or -1 if the take is not allowed. */
  private admit(current: Distance, count: number, floor: Distance): Distance {
    const last = current + count;
    if (current < floor || last > this.limit) return -1;
    if (last > this.top) {
      this.top = last;
      this.isTopAhead = true;
    }
    this.takenCount += 1;
    return last;
  }

  /** The three peeks read, step by step, the memory that take() will read, to load it into the CPU cache. */
  peekHeader(): number {
    return this.words.length ^ this.defaultHigh;
  }

  /** Returns the index of the slot's word, or of the start of its sparse page. Safe for any `slot`. */
  peekPage(slot: number): number {
    const entry = this.peekWord(slot >>> PAGE_BITS);
    return (entry >>> FLAG_BITS) + Math.imul(entry & DENSE, slot & SLOT_MASK);
  }

  peekWord(index: number): number {
    const { words } = this;
    return index < words.length ? (words[index] ?? 0) | 0 : 0;
  }

  /** Returns the distance of the last number handed out, or -1 if there is none or the slow path is needed. */
  current(slot: Slot, floor: Distance): Distance {
    if (this.limit < 0 || slot >>> 0 >= this.uidCount || this.isWide(slot >>> PAGE_BITS)) return -1;
    const current = this.get(slot);
    return current === 0 || current < floor ? -1 : current;
  }

  isWide(page: number): boolean {
    return (this.entryOf(page) & WIDE) !== 0;
  }

  /** Sends every later call for a touched page to the slow path. */
  markWide(page: number): void {
    this.words[page] = this.entryOf(page) | WIDE;
  }

  /** Whether the page was written since markHashed(). */
  isChanged(page: number): boolean {
    return this.isTouched(page) && (this.entryOf(page) & HASHED) === 0;
  }

  markHashed(page: number): void {
    if (this.isTouched(page)) this.words[page] = this.entryOf(page) | HASHED;
  }
}

/** Returns the index of a slot's word, or -1 if it has none. `entry` is the table entry of the slot's page. */
function indexOf(words: Uint32Array, entry: number, slot: number): number {
  const from = entry >>> FLAG_BITS;
  if ((entry & DENSE) !== 0) return from + (slot & SLOT_MASK);
  if (entry === 0) return -1;
  let at = from + 1;
  for (let count = words[from] ?? 0; count > 1;) {
    const half = count >>> 1;
    // Skip the lower half unless the slot is in it. The sign mask replaces a branch that the CPU cannot predict.
    at += (2 * half) & ~((slot - (words[at + 2 * half] ?? 0)) >> 31);
    count -= half;
  }
  return words[at] === slot ? at + 1 : -1;
}

function pageLengthIn(words: Uint32Array, page: number): number {
  const entry = words[page] ?? 0;
  if (entry === 0) return 0;
  return (entry & DENSE) === 0 ? lengthFor(words[entry >>> FLAG_BITS] ?? 0) : SLOTS_PER_PAGE;
}

/** Returns the words that a page with `count` slots in use occupies: 4 for one, 8 for up to 3, 16 for up to 7. */
function lengthFor(count: number): number {
  if (count === 0) return 0;
  return count > SPARSE_COUNT_MAX ? SLOTS_PER_PAGE : 2 << (32 - Math.clz32(count));
}
