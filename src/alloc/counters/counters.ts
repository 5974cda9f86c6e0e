import { assert } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import { type Epoch, type SectionId, type Seq, SEQ_MAX, type Slot, toSeq } from '../../model/ids.js';
import { type CounterPage, decodePage, digestOf, encodePage, hashPage, NARROW_MAX, slotCountOf, SLOTS_PER_PAGE, widened } from './page.js';

export { SLOTS_PER_PAGE } from './page.js';
/** Memory for pages doubles until it holds one in so many; then there is room for all: what was too small leaves holes that nobody may fit into. */
const WHOLE_FROM = 8;
/** How far one advance lifts a counter at most: as far as one raise can. */
export const ADVANCE_MAX = 2n ** 40n;

/** The last number handed out for one uid. */
export interface CurrentSeq {
  /** 0: none was ever handed out. */
  readonly seq: Seq;
  /** False: nothing was handed out since the last takeover; `seq` is an upper bound of what was before it. */
  readonly exact: boolean;
}

/** The counters of one section, whole and checked against their digest, as they go from one owner to the next. */
export interface CounterPages {
  /** curSeq of every uid that no page says otherwise. */
  readonly defaultSeq: Seq;
  /** The touched pages, in order. */
  touchedPages(): Iterable<number>;
  copyPage(page: number): CounterPage;
}

/** It was installed and nobody asked for it yet, or a counter has outgrown 4 bytes. */
type OtherPage = { readonly type: 'installed'; readonly bytes: Uint8Array } | { readonly type: 'wide'; readonly distances: BigUint64Array };

/**
 * curSeq of each uid of one section within one epoch, and the maxSeq they share. Memory only, and pure.
 *
 * An untouched uid costs nothing: its curSeq is the default. That is `base`, for whatever former epochs handed out lies
 * at or below it; after a hand-off it is the default of the epoch that the counters come from.
 * Invariant: default <= curSeq of every uid <= trueMax <= maxSeq, and maxSeq was committed.
 */
export class SectionCounters {
  /** Where all pages with 4-byte counters are, and where every page is. It grows: a section of which few uids are used takes little, and opens at once. */
  readonly near: NearCounters;
  readonly #defaultSeq: Seq;
  /** How much of near.words has a place or a page. */
  #usedLength = 0;
  readonly #others = new Map<number, OtherPage>();
  /** Of pages that were not written to since; true of a page with 4-byte counters only where that is HASHED. */
  readonly #hashes = new Map<number, Uint8Array>();
  #pageCount = 0;
  #maxSeq: Seq;
  #trueMax: Seq;

  /**
   * `maxSeq` is committed; `uidCount` is how many slots there are, from 0. `installed`: what the former owner
   * handed over; each counter lies at or below `base`. Without it all begin at `base`. `epoch`: for whoever reads it from `near`.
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
    assert(this.#defaultSeq <= options.base, 'what former epochs handed out lies at or below base');
    this.near = new NearCounters({ uidCount, epoch, defaultSeq: this.#defaultSeq, top: this.#distanceOf(options.base) });
    if (installed !== undefined) for (const page of installed.touchedPages()) this.#install(page, installed.copyPage(page));
  }

  /** Numbers up to it, inclusive, may be handed out. */
  get maxSeq(): Seq {
    return this.#maxSeq;
  }

  /** The highest number handed out for any uid up to now, by former epochs too; at least base. */
  get trueMax(): Seq {
    const { near } = this;
    if (near.isTopAhead) {
      this.#trueMax = (this.#defaultSeq + BigInt(near.top)) as Seq;
      near.isTopAhead = false;
    }
    return this.#trueMax;
  }

  /** curSeq of every uid that was not touched. */
  get defaultSeq(): Seq {
    return this.#defaultSeq;
  }

  get uidCount(): number {
    return this.near.uidCount;
  }

  /** Uids that have memory, counted by page. */
  get residentUidCount(): number {
    return this.#pageCount * SLOTS_PER_PAGE;
  }

  /**
   * Takes `count` neighbouring numbers and returns the first. Undefined: nothing was taken, maxSeq must be raised to
   * `neededFor(slot, count)` first. Throws OUT_OF_RANGE when the counter would pass its end: it never wraps.
   */
  next(slot: Slot, count: number): Seq | undefined {
    const needed = this.neededFor(slot, count);
    if (needed > this.#maxSeq) return undefined;

    const cur = this.#curSeqAt(slot);
    this.#write(slot, needed);
    return toSeq(cur + 1n);
  }

  /** The largest limit for near.take() that numbers up to `seq` may have; negative: none. */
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
    // A number that was handed out lies above the default, so the default itself says "untouched".
    return { seq, exact: seq > this.#defaultSeq || this.#defaultSeq === 0n };
  }

  /**
   * Lifts a counter to `to`, forward only, and returns where it stands. Undefined: nothing changed, maxSeq must be raised to `to` first.
   * Throws OUT_OF_RANGE past the end of all counters, INVALID_ARGUMENT when `to` is more than ADVANCE_MAX above where it stands.
   */
  advance(slot: Slot, to: bigint): Seq | undefined {
    const target = this.neededForAdvance(slot, to);
    if (target === this.#curSeqAt(slot)) return target;
    if (target > this.#maxSeq) return undefined;
    this.#write(slot, target);
    return target;
  }

  /** Where advance(slot, to) leaves the counter. Throws as it does. */
  neededForAdvance(slot: Slot, to: bigint): Seq {
    const cur = this.#curSeqAt(slot);
    if (to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `a counter ends at ${SEQ_MAX} (2^63-1), got ${to}`);
    if (to - cur > ADVANCE_MAX)
      throw new SeqError('INVALID_ARGUMENT', `a counter is lifted by at most ${ADVANCE_MAX} at a time: it stands at ${cur}, got ${to}`);
    return (to > cur ? to : cur) as Seq;
  }

  /** Call only with a maxSeq that was committed for this epoch. Replies may cross: the highest is kept. */
  raiseTo(maxSeq: Seq): void {
    if (maxSeq > this.#maxSeq) this.#maxSeq = maxSeq;
  }

  /** The touched pages, in order. */
  *touchedPages(): Generator<number> {
    for (let page = 0; page < this.#pagesMax; page++) if (this.#kindOf(page) !== UNTOUCHED) yield page;
  }

  /** A touched page as it is now. */
  copyPage(page: number): CounterPage {
    const bytes = this.#bytesOf(page);
    // The hash is kept until the next write, so that sealing after a copy hashes only what changed meanwhile.
    const hash = this.#keptHashOf(page) ?? hashPage(bytes);
    this.#hashes.set(page, hash);
    if (this.#kindOf(page) === NARROW) this.#become(page, HASHED);
    return { bytes, hash };
  }

  /** The hash of a touched page: the very same object until the page is written to. */
  hashOf(page: number): Uint8Array {
    return this.#keptHashOf(page) ?? this.copyPage(page).hash;
  }

  #keptHashOf(page: number): Uint8Array | undefined {
    return this.#kindOf(page) === NARROW ? undefined : this.#hashes.get(page);
  }

  /** SHA-256 of everything that a successor needs, 64 hex digits; undefined when no page was touched: trueMax says it all then. */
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
      this.#makeRoom(page, NARROW);
    }
    const wide = this.#wideAt(page) ?? (distance > NARROW_MAX ? this.#widen(page) : undefined);
    if (wide === undefined) this.#narrow(page)[at] = Number(distance);
    else wide[at] = distance;
    this.#changed(page);
    if (seq > this.trueMax) {
      this.#trueMax = seq;
      this.near.top = this.#distanceOf(seq);
    }
    assert(this.#trueMax <= this.#maxSeq, 'curSeq <= maxSeq in memory <= maxSeq committed by Raft');
  }

  /** Its hash is not true any more. */
  #changed(page: number): void {
    this.#hashes.delete(page);
    if (this.#kindOf(page) === HASHED) this.#become(page, NARROW);
  }

  #kindOf(page: number): number {
    return (this.near.words[page] ?? UNTOUCHED) & KIND;
  }

  #become(page: number, kind: number): void {
    this.near.words[page] = ((this.near.words[page] ?? 0) & ~KIND) + kind;
  }

  /** Undefined: near.words has the page. An installed one is decoded by whoever asks first, so that installing takes no time for what nobody asks for. */
  #wideAt(page: number): BigUint64Array | undefined {
    if (this.#kindOf(page) !== OTHER) return undefined;
    const other = this.#others.get(page);
    if (other?.type !== 'installed') return other?.distances;
    this.#makeRoom(page, OTHER);
    const distances = decodePage(other.bytes, this.#narrow(page));
    if (distances instanceof BigUint64Array) {
      this.#others.set(page, { type: 'wide', distances });
      return distances;
    }
    this.#others.delete(page);
    this.#become(page, this.#hashes.has(page) ? HASHED : NARROW);
    return undefined;
  }

  #widen(page: number): BigUint64Array {
    const distances = widened(this.#narrow(page));
    this.#others.set(page, { type: 'wide', distances });
    this.#become(page, OTHER);
    return distances;
  }

  #install(page: number, { bytes, hash }: CounterPage): void {
    this.#touch(0);
    this.#become(page, OTHER);
    this.#others.set(page, { type: 'installed', bytes });
    this.#hashes.set(page, hash);
  }

  /** How many pages the section can have. */
  get #pagesMax(): number {
    return Math.ceil(this.uidCount / SLOTS_PER_PAGE);
  }

  /** How many of near.words the places take: a multiple of 4, so that what comes after them begins at one. */
  get #placesLength(): number {
    return Math.ceil(this.#pagesMax / 4) * 4;
  }

  /** One more page. The places come with the first of them, so that opening a section takes no time, and `roomCount` pages of room. */
  #touch(roomCount: 0 | 1): void {
    if (this.#pageCount === 0) {
      this.#usedLength = this.#placesLength;
      this.near.words = new Uint32Array(this.#usedLength + roomCount * SLOTS_PER_PAGE);
    }
    this.#pageCount += 1;
  }

  /** Gives the page its part of near.words, all zero: once, for none is given back. */
  #makeRoom(page: number, kind: typeof NARROW | typeof OTHER): void {
    if (this.#usedLength === this.near.words.length) {
      const former = this.near.words;
      const pageCount = (former.length - this.#placesLength) / SLOTS_PER_PAGE;
      const isWhole = pageCount * WHOLE_FROM >= this.#pagesMax;
      const roomCount = isWhole ? this.#pagesMax : Math.max(1, pageCount * 2);
      this.near.words = new Uint32Array(this.#placesLength + roomCount * SLOTS_PER_PAGE);
      this.near.words.set(former);
    }
    this.near.words[page] = this.#usedLength + kind;
    this.#usedLength += SLOTS_PER_PAGE;
  }

  /** The page's part of near.words, no longer than the slots that the section has there. */
  #narrow(page: number): Uint32Array {
    const from = (this.near.words[page] ?? 0) & ~KIND;
    return this.near.words.subarray(from, from + slotCountOf({ uidCount: this.uidCount, page }));
  }

  /** As a number; Infinity where that would not be exact. */
  #distanceOf(seq: Seq): Distance {
    const distance = seq - this.#defaultSeq;
    return distance <= Number.MAX_SAFE_INTEGER ? Number(distance) : Number.POSITIVE_INFINITY;
  }
}

/** SLOTS_PER_PAGE is 2 to the power of it. */
export const PAGE_BITS = Math.log2(SLOTS_PER_PAGE);
/** How a page is kept: as distances of 4 bytes, with or without a hash that is true of them, or otherwise, outside of `words`. */
export const UNTOUCHED = 0;
export const NARROW = 1;
export const HASHED = 2;
export const OTHER = 3;
/** The bits of a place that say so. */
export const KIND = 3;

/** How far above the default a counter stands: what all here is told in. Negative: nowhere. */
export type Distance = number;

/**
 * What a frame needs of one section, in one object and one memory: with thousands of sections nothing of one is near the processor when it
 * is asked for, and each further look costs more than all the arithmetic. SectionCounters keeps the counters in here, and SectionAllocator the limit.
 */
export class NearCounters {
  /**
   * First a place for each page: where the page begins in here, a multiple of 4, and in the two lowest bits UNTOUCHED, NARROW, HASHED or OTHER.
   * Then the pages with 4-byte counters: of each slot the distance from the default. Empty until the first touch.
   */
  words = new Uint32Array(0);
  /** The last number that take() may hand out; at or below maxSeq. -1 whenever anything else is to be done or said. */
  limit: Distance = -1;
  /** The highest number handed out for any uid; Infinity where no number says it. */
  top: Distance;
  /** `top` was moved by take(), and nobody else knows yet. */
  isTopAhead = false;
  /** Calls of take() that were answered. */
  takenCount = 0;
  readonly uidCount: number;
  /** Of the owner; 0: nobody asks. */
  readonly epoch: Epoch | 0;
  /** The default, in halves of 32 bits. */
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
   * Takes `count` numbers, at least 1, in the common case: the page was touched and has 4-byte counters, and the last number is at most `limit`.
   * Returns how far that is from the default. Negative: nothing was taken, and the slow way says why; so it is, too, when the counter stands
   * below `floor`.
   */
  take(slot: Slot, count: number, floor: Distance): Distance {
    // A slot outside of the section has no counter. One below 0 is as large as can be here.
    if (slot >>> 0 >= this.uidCount) return -1;
    const { words } = this;
    const page = slot >>> PAGE_BITS;
    const place = words[page] ?? UNTOUCHED;
    const kind = place & KIND;
    if (kind !== NARROW && kind !== HASHED) return -1;
    const at = place - kind + (slot & (SLOTS_PER_PAGE - 1));
    const current = words[at] ?? 0;
    const last = current + count;
    if (current < floor || last > this.limit) return -1;
    words[at] = last;
    if (last > this.top) {
      this.top = last;
      this.isTopAhead = true;
    }
    // Its hash is not true any more.
    if (kind === HASHED) words[page] = place - HASHED + NARROW;
    this.takenCount += 1;
    return last;
  }

  /** Reads what take() reads, and returns something of it: for FrameServer, which wants it near the processor. Whatever `slot` is, nothing changes. */
  peek(slot: Slot): number {
    const { words } = this;
    const place = words[slot >>> PAGE_BITS] ?? UNTOUCHED;
    return words[(place & ~KIND) + (slot & (SLOTS_PER_PAGE - 1))] ?? 0;
  }

  /** As take(), for the last number that was handed out: negative, too, when none was. */
  current(slot: Slot, floor: Distance): Distance {
    if (this.limit < 0 || slot >>> 0 >= this.uidCount) return -1;
    const { words } = this;
    const place = words[slot >>> PAGE_BITS] ?? UNTOUCHED;
    const kind = place & KIND;
    const current = kind === NARROW || kind === HASHED ? (words[place - kind + (slot & (SLOTS_PER_PAGE - 1))] ?? 0) : 0;
    return current === 0 || current < floor ? -1 : current;
  }
}

/** Counters as they are now, for whoever copies them. */
export type CountersView = Pick<SectionCounters, 'defaultSeq' | 'uidCount' | 'trueMax' | 'touchedPages' | 'copyPage' | 'hashOf'>;

/** What an epoch left behind: it never changes any more. */
export interface SealedCounters extends CounterPages {
  readonly section: SectionId;
  readonly epoch: Epoch;
  readonly uidCount: number;
  readonly trueMax: Seq;
  /** Undefined: no page was touched, every uid stands at trueMax. */
  readonly digest: string | undefined;
  /** SHA-256 of a touched page. */
  hashOf(page: number): Uint8Array;
}

/** What the counters are at this moment; true for good once their allocator is sealed. */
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
