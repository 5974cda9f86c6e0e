import { assert } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import { type Epoch, type SectionId, type Seq, SEQ_MAX, type Slot, toSeq } from '../../model/ids.js';
import { type CounterPage, decodePage, digestOf, encodePage, hashPage, NARROW_MAX, slotCountOf, SLOTS_PER_PAGE, widened } from './page.js';

/**
 * Page memory doubles until it holds 1/8 of the section's pages and then grows to full size, because outgrown buffers
 * fragment the heap.
 */
const FULL_SIZE_DIVISOR = 8;
/** The largest step of one advance. It equals the largest step of one raise. */
export const ADVANCE_MAX = 2n ** 40n;

const PAGE_BITS = Math.log2(SLOTS_PER_PAGE);
/** Page kinds. NARROW and HASHED pages have 4-byte counters, HASHED with a valid cached hash. See also OtherPage. */
const UNTOUCHED = 0;
const NARROW = 1;
const HASHED = 2;
const OTHER = 3;
/** Masks the kind in a page table entry. */
const KIND = 3;

/** How far a counter is above the section's default. A negative distance means "none". */
type Distance = number;

/** The last number handed out for one uid. */
export interface CurrentSeq {
  /** 0 if no number was ever handed out. */
  readonly seq: Seq;
  /** False if no number was handed out since the last takeover. `seq` is then only an upper bound. */
  readonly exact: boolean;
}

/** The complete counters of one section, verified against their digest, as they pass from owner to successor. */
export interface CounterPages {
  /** The curSeq of every untouched uid. */
  readonly defaultSeq: Seq;
  /** The touched pages, in order. */
  touchedPages(): Iterable<number>;
  copyPage(page: number): CounterPage;
}

/** A view of live counters for copying them to a successor. */
export type CountersView = Pick<SectionCounters, 'defaultSeq' | 'uidCount' | 'trueMax' | 'touchedPages' | 'copyPage' | 'hashOf'>;

/** The final, immutable counters of an epoch. */
export interface SealedCounters extends CounterPages {
  readonly section: SectionId;
  readonly epoch: Epoch;
  readonly uidCount: number;
  readonly trueMax: Seq;
  /** `undefined` if no page was touched, in which case every uid is at trueMax. */
  readonly digest: string | undefined;
  /** SHA-256 of a touched page. */
  hashOf(page: number): Uint8Array;
}

/** A page outside HotCounters.words. It is either installed but not decoded yet, or has a counter beyond 4 bytes. */
type OtherPage = { readonly type: 'installed'; readonly bytes: Uint8Array } | { readonly type: 'wide'; readonly distances: BigUint64Array };

/**
 * The curSeq of each uid of one section in one epoch, and their shared maxSeq. Pure and in memory only.
 *
 * An untouched uid uses no memory, because its curSeq is the default. The default is `base`, which is at or above every
 * number of earlier epochs. After a handoff it is the default of the previous owner's counters.
 * Invariant: default <= curSeq of every uid <= trueMax <= maxSeq, and maxSeq is committed.
 */
export class SectionCounters {
  /** Holds the page table and the 4-byte pages. It grows on demand, so a sparse section is small and opens quickly. */
  readonly hot: HotCounters;
  readonly #defaultSeq: Seq;
  /** The length of hot.words that the page table and the pages occupy. */
  #usedLength = 0;
  readonly #others = new Map<number, OtherPage>();
  /** Cached page hashes. The hash of a 4-byte page is valid only while the page's kind is HASHED. */
  readonly #hashes = new Map<number, Uint8Array>();
  #pageCount = 0;
  #maxSeq: Seq;
  #trueMax: Seq;

  /**
   * `maxSeq` must be committed. The slots are [0, uidCount). `installed` holds the previous owner's counters, all at or
   * below `base`; without it every counter starts at `base`. `epoch` is only passed on to `hot`.
   */
  constructor(options: {
    readonly uidCount: number;
    readonly base: Seq;
    readonly maxSeq: Seq;
    readonly epoch?: Epoch;
    readonly installed?: CounterPages | undefined;
  }) {
    const { uidCount, epoch = 0, installed } = options;
    assert(options.base <= options.maxSeq, 'base <= maxSeq');
    this.#maxSeq = options.maxSeq;
    this.#trueMax = options.base;
    this.#defaultSeq = installed?.defaultSeq ?? options.base;
    assert(this.#defaultSeq <= options.base, 'the numbers of earlier epochs are at or below base');
    this.hot = new HotCounters({ uidCount, epoch, defaultSeq: this.#defaultSeq, top: this.#distanceOf(options.base) });
    if (installed !== undefined) for (const page of installed.touchedPages()) this.#install(page, installed.copyPage(page));
  }

  /** The highest number that may be handed out. */
  get maxSeq(): Seq {
    return this.#maxSeq;
  }

  /** The highest number handed out for any uid in this or an earlier epoch. At least `base`. */
  get trueMax(): Seq {
    const hot = this.hot;
    if (hot.isTopAhead) {
      this.#trueMax = (this.#defaultSeq + BigInt(hot.top)) as Seq;
      hot.isTopAhead = false;
    }
    return this.#trueMax;
  }

  /** The curSeq of every untouched uid. */
  get defaultSeq(): Seq {
    return this.#defaultSeq;
  }

  get uidCount(): number {
    return this.hot.uidCount;
  }

  /** Number of uids held in memory, counted in whole pages. */
  get residentUidCount(): number {
    return this.#pageCount * SLOTS_PER_PAGE;
  }

  /**
   * Takes `count` consecutive numbers and returns the first. Returns `undefined` and takes nothing if maxSeq must first
   * be raised to `neededFor(slot, count)`. Throws OUT_OF_RANGE instead of wrapping around.
   */
  next(slot: Slot, count: number): Seq | undefined {
    const needed = this.neededFor(slot, count);
    if (needed > this.#maxSeq) return undefined;

    const cur = this.#curSeqAt(slot);
    this.#write(slot, needed);
    return toSeq(cur + 1n);
  }

  /** Returns the largest `hot.limit` that allows no number above `seq`. A negative limit allows none. */
  limitUpTo(seq: bigint): Distance {
    const distance = seq - this.#defaultSeq;
    return distance > NARROW_MAX ? NARROW_MAX : Number(distance);
  }

  /** The last number that next(slot, count) would hand out. Throws OUT_OF_RANGE when there is none. */
  neededFor(slot: Slot, count: number): Seq {
    const cur = this.#curSeqAt(slot);
    const needed = cur + BigInt(count);
    if (needed > SEQ_MAX) {
      throw new SeqError('OUT_OF_RANGE', `a counter ends at ${SEQ_MAX} (2^63-1): it stands at ${cur} and ${count} more were asked for`);
    }
    return needed as Seq;
  }

  current(slot: Slot): CurrentSeq {
    const seq = this.#curSeqAt(slot);
    // Every number handed out is above the default, so a counter at the default is untouched.
    return { seq, exact: seq > this.#defaultSeq || this.#defaultSeq === 0n };
  }

  /**
   * Advances a counter to `to`, never backwards, and returns its value. Returns `undefined` and changes nothing if
   * maxSeq must be raised first. Throws OUT_OF_RANGE above SEQ_MAX, and INVALID_ARGUMENT for a step above ADVANCE_MAX.
   */
  advance(slot: Slot, to: bigint): Seq | undefined {
    const target = this.neededForAdvance(slot, to);
    if (target === this.#curSeqAt(slot)) return target;
    if (target > this.#maxSeq) return undefined;
    this.#write(slot, target);
    return target;
  }

  /** Returns the counter's value after advance(slot, to), and throws the same errors. */
  neededForAdvance(slot: Slot, to: bigint): Seq {
    const cur = this.#curSeqAt(slot);
    if (to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `a counter ends at ${SEQ_MAX} (2^63-1), got ${to}`);
    if (to - cur > ADVANCE_MAX)
      throw new SeqError('INVALID_ARGUMENT', `a counter advances by at most ${ADVANCE_MAX} at a time: it stands at ${cur}, got ${to}`);
    return (to > cur ? to : cur) as Seq;
  }

  /** `maxSeq` must be committed for this epoch. Replies may arrive out of order, so the highest value wins. */
  raiseTo(maxSeq: Seq): void {
    if (maxSeq > this.#maxSeq) this.#maxSeq = maxSeq;
  }

  /** The touched pages, in order. */
  *touchedPages(): Generator<number> {
    for (let page = 0; page < this.#pagesMax; page++) if (this.#kindOf(page) !== UNTOUCHED) yield page;
  }

  /** Encodes the current state of a touched page. */
  copyPage(page: number): CounterPage {
    const bytes = this.#bytesOf(page);
    // The hash is kept until the next write, so that sealing after a copy hashes only what changed meanwhile.
    const hash = this.#cachedHashOf(page) ?? hashPage(bytes);
    this.#hashes.set(page, hash);
    if (this.#kindOf(page) === NARROW) this.#setKind(page, HASHED);
    return { bytes, hash };
  }

  /** Returns the hash of a touched page. It is the same object until the page is written. */
  hashOf(page: number): Uint8Array {
    return this.#cachedHashOf(page) ?? this.copyPage(page).hash;
  }

  #cachedHashOf(page: number): Uint8Array | undefined {
    return this.#kindOf(page) === NARROW ? undefined : this.#hashes.get(page);
  }

  /** SHA-256 of the counters as 64 hex digits, or `undefined` if no page was touched and trueMax alone suffices. */
  digest(): string | undefined {
    if (this.#pageCount === 0) return undefined;
    const { defaultSeq, uidCount } = this;
    return digestOf({ defaultSeq, uidCount, hashes: this.#hashesInOrder() });
  }

  *#hashesInOrder(): Generator<readonly [number, Uint8Array]> {
    for (const page of this.touchedPages()) yield [page, this.hashOf(page)];
  }

  #bytesOf(page: number): Uint8Array {
    assert(this.#kindOf(page) !== UNTOUCHED, 'only a touched page is copied');
    const other = this.#others.get(page);
    return other?.type === 'installed' ? other.bytes : encodePage(other?.distances ?? this.#narrow(page));
  }

  #curSeqAt(slot: Slot): Seq {
    assert(slot >= 0 && slot < this.uidCount, 'the slot lies within its section');
    const page = slot >>> PAGE_BITS;
    if (this.#kindOf(page) === UNTOUCHED) return this.#defaultSeq;
    const distances = this.#wideAt(page) ?? this.#narrow(page);
    return (this.#defaultSeq + BigInt(distances[slot & (SLOTS_PER_PAGE - 1)] ?? 0)) as Seq;
  }

  #write(slot: Slot, seq: Seq): void {
    const page = slot >>> PAGE_BITS;
    const at = slot & (SLOTS_PER_PAGE - 1);
    const distance = seq - this.#defaultSeq;
    if (this.#kindOf(page) === UNTOUCHED) {
      this.#touch(1);
      this.#allocatePage(page, NARROW);
    }
    const wide = this.#wideAt(page) ?? (distance > NARROW_MAX ? this.#widen(page) : undefined);
    if (wide === undefined) this.#narrow(page)[at] = Number(distance);
    else wide[at] = distance;
    this.#invalidateHash(page);
    if (seq > this.trueMax) {
      this.#trueMax = seq;
      this.hot.top = this.#distanceOf(seq);
    }
    assert(this.#trueMax <= this.#maxSeq, 'curSeq <= maxSeq in memory <= maxSeq committed by Raft');
  }

  #invalidateHash(page: number): void {
    this.#hashes.delete(page);
    if (this.#kindOf(page) === HASHED) this.#setKind(page, NARROW);
  }

  #kindOf(page: number): number {
    return (this.hot.words[page] ?? UNTOUCHED) & KIND;
  }

  #setKind(page: number, kind: number): void {
    this.hot.words[page] = ((this.hot.words[page] ?? 0) & ~KIND) + kind;
  }

  /**
   * Returns a page's 8-byte counters, or `undefined` if the page is in hot.words. An installed page is decoded here, on
   * first use, so that unused pages add no time to a handoff.
   */
  #wideAt(page: number): BigUint64Array | undefined {
    if (this.#kindOf(page) !== OTHER) return undefined;
    const other = this.#others.get(page);
    if (other?.type !== 'installed') return other?.distances;
    this.#allocatePage(page, OTHER);
    const distances = decodePage(other.bytes, this.#narrow(page));
    if (distances instanceof BigUint64Array) {
      this.#others.set(page, { type: 'wide', distances });
      return distances;
    }
    this.#others.delete(page);
    this.#setKind(page, this.#hashes.has(page) ? HASHED : NARROW);
    return undefined;
  }

  #widen(page: number): BigUint64Array {
    const distances = widened(this.#narrow(page));
    this.#others.set(page, { type: 'wide', distances });
    this.#setKind(page, OTHER);
    return distances;
  }

  #install(page: number, { bytes, hash }: CounterPage): void {
    this.#touch(0);
    this.#setKind(page, OTHER);
    this.#others.set(page, { type: 'installed', bytes });
    this.#hashes.set(page, hash);
  }

  /** How many pages the section can have. */
  get #pagesMax(): number {
    return Math.ceil(this.uidCount / SLOTS_PER_PAGE);
  }

  /** The length of the page table in hot.words, rounded up so that each page starts at a multiple of 4. */
  get #pageTableLength(): number {
    return Math.ceil(this.#pagesMax / 4) * 4;
  }

  /** Counts a new page. The first page allocates the page table and room for `capacity` pages, so opening is cheap. */
  #touch(capacity: 0 | 1): void {
    if (this.#pageCount === 0) {
      this.#usedLength = this.#pageTableLength;
      this.hot.words = new Uint32Array(this.#usedLength + capacity * SLOTS_PER_PAGE);
    }
    this.#pageCount += 1;
  }

  /** Allocates a zeroed part of hot.words for the page. Call once per page, because the space is never freed. */
  #allocatePage(page: number, kind: typeof NARROW | typeof OTHER): void {
    if (this.#usedLength === this.hot.words.length) {
      const former = this.hot.words;
      const pageCount = (former.length - this.#pageTableLength) / SLOTS_PER_PAGE;
      const isWhole = pageCount * FULL_SIZE_DIVISOR >= this.#pagesMax;
      const capacity = isWhole ? this.#pagesMax : Math.max(1, pageCount * 2);
      this.hot.words = new Uint32Array(this.#pageTableLength + capacity * SLOTS_PER_PAGE);
      this.hot.words.set(former);
    }
    this.hot.words[page] = this.#usedLength + kind;
    this.#usedLength += SLOTS_PER_PAGE;
  }

  /** Returns the page's part of hot.words, trimmed to the section's last slot. */
  #narrow(page: number): Uint32Array {
    const from = (this.hot.words[page] ?? 0) & ~KIND;
    return this.hot.words.subarray(from, from + slotCountOf({ uidCount: this.uidCount, page }));
  }

  /** Returns Infinity if the distance is not a safe integer. */
  #distanceOf(seq: Seq): Distance {
    const distance = seq - this.#defaultSeq;
    return distance <= Number.MAX_SAFE_INTEGER ? Number(distance) : Number.POSITIVE_INFINITY;
  }
}

/**
 * Everything that the fast path needs from one section, in one object and one buffer. With thousands of sections, each
 * further pointer is a cache miss that costs more than all the arithmetic. SectionCounters maintains the counters, and
 * SectionAllocator maintains the limit.
 */
export class HotCounters {
  /**
   * The page table followed by the 4-byte pages; empty until the first write. A table entry holds the page's offset (a
   * multiple of 4) plus its kind in the two lowest bits. A page holds the Distance of each slot.
   */
  words = new Uint32Array(0);
  /** The last number that take() may hand out, at most maxSeq. -1 sends every call to the slow path. */
  limit: Distance = -1;
  /** The highest number handed out for any uid, or Infinity if that distance is not a safe integer. */
  top: Distance;
  /** Set when take() has moved `top` and SectionCounters has not updated trueMax yet. */
  isTopAhead = false;
  /** Number of successful take() calls. */
  takenCount = 0;
  readonly uidCount: number;
  /** The owner's epoch, or 0 if the counters do not serve frames. */
  readonly epoch: Epoch | 0;
  /** The default as two 32-bit parts. */
  readonly defaultLow: number;
  readonly defaultHigh: number;

  constructor(options: { readonly uidCount: number; readonly epoch: Epoch | 0; readonly defaultSeq: Seq; readonly top: Distance }) {
    this.top = options.top;
    this.uidCount = options.uidCount;
    this.epoch = options.epoch;
    this.defaultLow = Number(options.defaultSeq & 0xffff_ffffn);
    this.defaultHigh = Number(options.defaultSeq >> 32n);
  }

  /**
   * Takes `count` numbers (at least 1) and returns the distance of the last. Returns -1 and takes nothing if the slow
   * path is needed: the page has no 4-byte counters, the counter is below `floor`, or `limit` would be exceeded.
   */
  take(slot: Slot, count: number, floor: Distance): Distance {
    // The unsigned shift makes a negative slot fail this bounds check too.
    if (slot >>> 0 >= this.uidCount) return -1;
    const { words } = this;
    const page = slot >>> PAGE_BITS;
    const entry = words[page] ?? UNTOUCHED;
    const kind = entry & KIND;
    if (kind !== NARROW && kind !== HASHED) return -1;
    const at = entry - kind + (slot & (SLOTS_PER_PAGE - 1));
    const current = words[at] ?? 0;
    const last = current + count;
    if (current < floor || last > this.limit) return -1;
    words[at] = last;
    if (last > this.top) {
      this.top = last;
      this.isTopAhead = true;
    }
    // The write invalidates the page's hash.
    if (kind === HASHED) words[page] = entry - HASHED + NARROW;
    this.takenCount += 1;
    return last;
  }

  /** Reads the memory that take() will read, to load it into the CPU cache. Safe for any `slot`. */
  peek(slot: Slot): number {
    const { words } = this;
    const entry = words[slot >>> PAGE_BITS] ?? UNTOUCHED;
    return words[(entry & ~KIND) + (slot & (SLOTS_PER_PAGE - 1))] ?? 0;
  }

  /** Returns the distance of the last number handed out, or -1 if there is none or the slow path is needed. */
  current(slot: Slot, floor: Distance): Distance {
    if (this.limit < 0 || slot >>> 0 >= this.uidCount) return -1;
    const { words } = this;
    const entry = words[slot >>> PAGE_BITS] ?? UNTOUCHED;
    const kind = entry & KIND;
    const current = kind === NARROW || kind === HASHED ? (words[entry - kind + (slot & (SLOTS_PER_PAGE - 1))] ?? 0) : 0;
    return current === 0 || current < floor ? -1 : current;
  }
}

/** Wraps the counters without copying them, so their allocator must already be sealed. */
export function sealedFrom(section: SectionId, epoch: Epoch, counters: SectionCounters): SealedCounters {
  const { defaultSeq, uidCount, trueMax } = counters;
  return {
    section,
    epoch,
    defaultSeq,
    uidCount,
    trueMax,
    digest: counters.digest(),
    touchedPages: () => counters.touchedPages(),
    copyPage: (page) => counters.copyPage(page),
    hashOf: (page) => counters.hashOf(page),
  };
}
