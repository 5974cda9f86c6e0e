import { assert } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import { highestOf, type OwnCeiling } from '../../model/ceilings.ts';
import { type Epoch, NO_SEQ, type SectionId, type Seq, SEQ_MAX, type Slot, toSeq } from '../../model/ids.ts';
import { type Distance, HotCounters, SlotWords } from './hot-counters.ts';
import {
  CounterColumns,
  type CounterPage,
  decodePage,
  digestOf,
  encodePage,
  formatOf,
  hashPage,
  isSparsePage,
  KEY_PAGES,
  NARROW_MAX,
  type PageFormat,
  SLOTS_PER_PAGE,
  SPARSE_UID_PAGES,
  UID_PAGES,
} from './page.ts';

/** The largest step of one advance that a config can allow. It takes 64 raises. */
export const ADVANCE_MAX = 2n ** 46n;
/** The largest step of one advance by default. It takes one raise. */
export const DEFAULT_ADVANCE_MAX = 2n ** 40n;

/** A uid section is handed off in SPARSE_UID_PAGES if it has at least this many uids for each one in memory. */
const UIDS_PER_SPARSE_COUNTER = 16;

/** The last number handed out for one uid. */
export interface CurrentValue {
  /** 0 if no number was ever handed out. */
  readonly seq: Seq;
  /** False if no number was handed out since the last takeover. `seq` is then only an upper bound. */
  readonly exact: boolean;
}

/** The complete counters of one section, verified against their digest, as they pass from owner to successor. */
export interface CounterPages {
  /** The curSeq of every untouched uid. */
  readonly defaultSeq: Seq;
  /** Whether the pages are KEY_PAGES. By default they are UID_PAGES. */
  readonly isKeySection?: boolean;
  /** Whether the pages of a uid section are SPARSE_UID_PAGES. */
  readonly isSparse?: boolean;
  /** The touched pages, in order. */
  touchedPages(): Iterable<number>;
  copyPage(page: number): CounterPage;
}

/** A view of live counters for copying them to a successor. */
export type CountersView = Pick<
  SectionCounters,
  'defaultSeq' | 'isKeySection' | 'isSparse' | 'uidCount' | 'trueMax' | 'touchedPages' | 'copyPage' | 'hashOf'
>;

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

/**
 * The curSeq of each uid of one section in one epoch, and their shared maxSeq. Pure and in memory only.
 *
 * An untouched uid uses no memory, because its curSeq is the default. The default is `base`, which is at or above every
 * number of earlier epochs. After a handoff it is the default of the previous owner's counters.
 * Invariant: default <= curSeq of every uid <= sharedMax <= maxSeq, and maxSeq is committed. The exception is a key
 * slot at or below its own ceiling, which the caller passes as `ownCeiling` once it is committed.
 *
 * A page is the unit of a handoff here. It covers one or several memory pages of HotCounters.
 */
export class SectionCounters {
  /** The low 32 bits of each distance. All other memory is allocated on demand, so that a section opens cheaply. */
  readonly hot: HotCounters;
  readonly #defaultSeq: Seq;
  /** `undefined` until the first page is encoded. The format then stays, because hashes and sent pages depend on it. */
  #chosenFormat: PageFormat | undefined;
  /** The high 32 bits of the distances that have any. */
  #high: SlotWords | undefined;
  /** Installed pages that are decoded on first use, so that unused pages add no time to a handoff. */
  #encoded: Map<number, Uint8Array> | undefined;
  /** Cached page hashes. A hash is valid only while none of its memory pages has changed. */
  #hashes: Map<number, Uint8Array> | undefined;
  #maxSeq: Seq;
  #sharedMax: Seq;
  /** At or above every number that an own ceiling covers. */
  #ownMax: Seq;

  /**
   * `maxSeq` must be committed. The slots are [0, uidCount). `installed` holds the previous owner's counters, all at or
   * below `base`; without it every counter starts at `base`. For the slots in `ceilings`, the larger of `base` and the
   * own ceiling takes the place of `base`. `epoch` is only passed on to `hot`.
   */
  constructor(options: {
    readonly uidCount: number;
    readonly base: Seq;
    readonly maxSeq: Seq;
    readonly ceilings?: readonly OwnCeiling[] | undefined;
    readonly epoch?: Epoch;
    readonly isKeySection?: boolean | undefined;
    readonly installed?: CounterPages | undefined;
  }) {
    const { uidCount, epoch = 0, ceilings, installed, isKeySection = false } = options;
    assert(
      installed === undefined || (installed.isKeySection ?? false) === isKeySection,
      'installed pages have the format of their section',
    );
    this.#chosenFormat = isKeySection ? KEY_PAGES : undefined;
    assert(options.base <= options.maxSeq, 'base <= maxSeq');
    this.#maxSeq = options.maxSeq;
    this.#sharedMax = options.base;
    this.#ownMax = highestOf(NO_SEQ, ceilings);
    this.#defaultSeq = installed?.defaultSeq ?? options.base;
    assert(this.#defaultSeq <= options.base, 'the numbers of earlier epochs are at or below base');
    this.hot = new HotCounters({ uidCount, epoch, defaultSeq: this.#defaultSeq, top: this.#distanceOf(options.base) });
    if (installed === undefined) {
      for (const { slot, ceiling } of ceilings ?? []) if (ceiling > options.base) this.#write(slot, ceiling, ceiling);
      return;
    }
    this.#chosenFormat = formatOf(installed);
    for (const page of installed.touchedPages()) this.#install(page, installed.copyPage(page));
    if (!isKeySection && this.#encoded === undefined) this.#chosenFormat = undefined;
  }

  /** The highest number that may be handed out. */
  get maxSeq(): Seq {
    return this.#maxSeq;
  }

  /**
   * The highest number handed out for any uid in this or an earlier epoch. At least `base` and the first own ceilings.
   */
  get trueMax(): Seq {
    const { sharedMax } = this;
    return this.#ownMax > sharedMax ? this.#ownMax : sharedMax;
  }

  /** The highest number that no own ceiling covers. At least `base`, and equal to trueMax for uids. */
  get sharedMax(): Seq {
    const hot = this.hot;
    if (hot.isTopAhead) {
      this.#sharedMax = (this.#defaultSeq + BigInt(hot.top)) as Seq;
      hot.isTopAhead = false;
    }
    return this.#sharedMax;
  }

  /** The curSeq of every untouched uid. */
  get defaultSeq(): Seq {
    return this.#defaultSeq;
  }

  get uidCount(): number {
    return this.hot.uidCount;
  }

  get isKeySection(): boolean {
    return this.#chosenFormat === KEY_PAGES;
  }

  get isSparse(): boolean {
    return this.#format === SPARSE_UID_PAGES;
  }

  get #format(): PageFormat {
    this.#chosenFormat ??=
      this.hot.residentCount * UIDS_PER_SPARSE_COUNTER <= this.uidCount ? SPARSE_UID_PAGES : UID_PAGES;
    return this.#chosenFormat;
  }

  /** Number of uids held in memory. A page that is dense or not decoded yet counts in full. */
  get residentUidCount(): number {
    return this.hot.residentCount + (this.#encoded === undefined ? 0 : this.#encoded.size * this.#format.slotsPerPage);
  }

  /**
   * Takes `count` consecutive numbers and returns the first. Returns `undefined` and takes nothing if maxSeq must first
   * be raised to `neededFor(slot, count)`. Throws OUT_OF_RANGE instead of wrapping around.
   */
  next(slot: Slot, count: number, ownCeiling = NO_SEQ): Seq | undefined {
    const needed = this.neededFor(slot, count);
    if (needed > this.#maxSeq && needed > ownCeiling) return undefined;

    const cur = this.#curSeqAt(slot);
    this.#write(slot, needed, ownCeiling);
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
      throw new SeqError(
        'OUT_OF_RANGE',
        `a counter must not exceed ${SEQ_MAX} (2^63-1): it stands at ${cur} and ${count} more were asked for`,
      );
    }
    return needed as Seq;
  }

  current(slot: Slot): CurrentValue {
    const seq = this.#curSeqAt(slot);
    // Every number handed out is above the default, so a counter at the default is untouched.
    return { seq, exact: seq > this.#defaultSeq || this.#defaultSeq === 0n };
  }

  /**
   * Advances a counter to `to`, never backwards, and returns its value. Returns `undefined` and changes nothing if
   * maxSeq must be raised first. Throws OUT_OF_RANGE above SEQ_MAX, and INVALID_ARGUMENT for a step above ADVANCE_MAX.
   */
  advance(slot: Slot, to: bigint, ownCeiling = NO_SEQ): Seq | undefined {
    const target = this.neededForAdvance(slot, to);
    if (target === this.#curSeqAt(slot)) return target;
    if (target > this.#maxSeq && target > ownCeiling) return undefined;
    this.#write(slot, target, ownCeiling);
    return target;
  }

  /** Returns the counter's value after advance(slot, to), and throws the same errors. */
  neededForAdvance(slot: Slot, to: bigint): Seq {
    const cur = this.#curSeqAt(slot);
    if (to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `a counter must not exceed ${SEQ_MAX} (2^63-1), got ${to}`);
    if (to - cur > ADVANCE_MAX)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `a counter must advance by at most ${ADVANCE_MAX} at a time: it stands at ${cur}, got ${to}`,
      );
    return (to > cur ? to : cur) as Seq;
  }

  /** `maxSeq` must be committed for this epoch. Replies may arrive out of order, so the highest value wins. */
  raiseTo(maxSeq: Seq): void {
    if (maxSeq > this.#maxSeq) this.#maxSeq = maxSeq;
  }

  /** The touched pages, in order. */
  *touchedPages(): Generator<number> {
    const pageCount = Math.ceil(this.uidCount / this.#format.slotsPerPage);
    for (let page = 0; page < pageCount; page++) if (this.#isTouched(page)) yield page;
  }

  /** Encodes the current state of a touched page. */
  copyPage(page: number): CounterPage {
    assert(this.#isTouched(page), 'only a touched page is copied');
    const bytes = this.#encoded?.get(page) ?? encodePage(this.#columnsOf(page), this.#format);
    // The hash is kept until the next write, so that sealing after a copy hashes only what changed meanwhile.
    const hash = this.#cachedHashOf(page) ?? hashPage(bytes);
    this.#cacheHash(page, hash);
    return { bytes, hash };
  }

  /** Returns the hash of a touched page. It is the same object until the page is written. */
  hashOf(page: number): Uint8Array {
    return this.#cachedHashOf(page) ?? this.copyPage(page).hash;
  }

  /** SHA-256 of the counters as 64 hex digits, or `undefined` if no page was touched and trueMax alone suffices. */
  digest(): string | undefined {
    if (this.residentUidCount === 0) return undefined;
    const { defaultSeq, uidCount } = this;
    return digestOf({ defaultSeq, uidCount, hashes: this.#hashesInOrder() }, this.#format);
  }

  *#hashesInOrder(): Generator<readonly [number, Uint8Array]> {
    for (const page of this.touchedPages()) yield [page, this.hashOf(page)];
  }

  #cachedHashOf(page: number): Uint8Array | undefined {
    for (let at = this.#startOf(page), end = this.#startOf(page + 1); at < end; at++)
      if (this.hot.isChanged(at)) return undefined;
    return this.#hashes?.get(page);
  }

  #cacheHash(page: number, hash: Uint8Array): void {
    this.#hashes ??= new Map();
    this.#hashes.set(page, hash);
    for (let at = this.#startOf(page), end = this.#startOf(page + 1); at < end; at++) this.hot.markHashed(at);
  }

  #isTouched(page: number): boolean {
    for (let at = this.#startOf(page), end = this.#startOf(page + 1); at < end; at++)
      if (this.hot.isTouched(at)) return true;
    return this.#encoded?.has(page) ?? false;
  }

  #columnsOf(page: number): CounterColumns {
    const columns = CounterColumns.shared;
    const firstSlot = page * this.#format.slotsPerPage;
    columns.count = 0;
    for (let at = this.#startOf(page), end = this.#startOf(page + 1); at < end; at++) {
      if (this.hot.isWide(at)) this.hot.visitPage(at, (slot) => columns.add(slot - firstSlot, this.#distanceAt(slot)));
      else this.hot.listPage(at, columns, firstSlot);
    }
    return columns;
  }

  /** Returns the first memory page of a page, or the number of memory pages if the section ends before it. */
  #startOf(page: number): number {
    return Math.min(this.hot.pageCount, (page * this.#format.slotsPerPage) / SLOTS_PER_PAGE);
  }

  /** Decodes the slot's page if necessary. Call it BEFORE writing to the slot. */
  #curSeqAt(slot: Slot): Seq {
    assert(slot >= 0 && slot < this.uidCount, 'the slot lies within its section');
    const page = this.#encoded === undefined ? 0 : Math.floor(slot / this.#format.slotsPerPage);
    if (this.#encoded?.has(page) === true) {
      const { bytes, hash } = this.copyPage(page);
      this.#encoded.delete(page);
      this.#decode(page, bytes);
      this.#cacheHash(page, hash);
    }
    return (this.#defaultSeq + this.#distanceAt(slot)) as Seq;
  }

  #distanceAt(slot: number): bigint {
    const low = BigInt(this.hot.get(slot));
    return this.#high === undefined ? low : (BigInt(this.#high.get(slot)) << 32n) + low;
  }

  #write(slot: Slot, seq: Seq, ownCeiling: Seq): void {
    this.#setDistance(slot, seq - this.#defaultSeq);
    if (seq <= ownCeiling) {
      if (seq > this.#ownMax) this.#ownMax = seq;
    } else if (seq > this.sharedMax) {
      this.#sharedMax = seq;
      this.hot.top = this.#distanceOf(seq);
    }
    assert(this.#sharedMax <= this.#maxSeq, 'curSeq <= maxSeq in memory <= maxSeq committed by Raft');
  }

  /** A distance only grows, so high bits never have to be cleared. */
  #setDistance(slot: number, distance: bigint): void {
    if (distance <= NARROW_MAX) return this.hot.set(slot, Number(distance));
    this.hot.set(slot, Number(distance & 0xffff_ffffn));
    this.hot.markWide(Math.floor(slot / SLOTS_PER_PAGE));
    this.#high ??= new SlotWords(this.uidCount);
    this.#high.set(slot, Number(distance >> 32n));
  }

  #install(page: number, encoded: CounterPage): void {
    const { bytes, hash } = encoded;
    // The hash of a sparse page is dropped, because it can take more memory than the counters.
    if (isSparsePage(encoded, this.#format)) return this.#decode(page, bytes);
    this.#encoded ??= new Map();
    this.#encoded.set(page, bytes);
    this.#cacheHash(page, hash);
  }

  #decode(page: number, bytes: Uint8Array): void {
    const columns = decodePage(bytes, this.#format);
    const { count, slots, highs } = columns;
    const firstSlot = page * this.#format.slotsPerPage;
    if (this.isSparse) this.hot.reserveSparse(count);
    // An empty page is part of the digest, so it must stay touched.
    if (count === 0) this.hot.set(firstSlot, 0);
    this.hot.fill(columns, firstSlot);
    for (let index = 0; index < count; index++)
      if (highs[index] !== 0) this.#setDistance(firstSlot + (slots[index] ?? 0), columns.distanceAt(index));
  }

  /** Returns Infinity if the distance is not a safe integer. */
  #distanceOf(seq: Seq): Distance {
    const distance = seq - this.#defaultSeq;
    return distance <= Number.MAX_SAFE_INTEGER ? Number(distance) : Number.POSITIVE_INFINITY;
  }
}

/** Wraps the counters without copying them, so their allocator must already be sealed. */
export function sealedFrom(section: SectionId, epoch: Epoch, counters: SectionCounters): SealedCounters {
  const { defaultSeq, isKeySection, isSparse, uidCount, trueMax } = counters;
  return {
    section,
    epoch,
    defaultSeq,
    isKeySection,
    isSparse,
    uidCount,
    trueMax,
    digest: counters.digest(),
    touchedPages: () => counters.touchedPages(),
    copyPage: (page) => counters.copyPage(page),
    hashOf: (page) => counters.hashOf(page),
  };
}
