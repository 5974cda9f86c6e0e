import { hash } from 'node:crypto';
import { SeqError } from '../../base/errors.ts';
import type { Seq } from '../../model/ids.ts';

/** Neighbouring slots whose counters are stored together in memory. */
export const SLOTS_PER_PAGE = 1024;
/** 63 bits in groups of seven. */
const VARINT_BYTES_MAX = 9;
/** Maximum size of an encoded page of uids. */
export const PAGE_BYTES_MAX = SLOTS_PER_PAGE * VARINT_BYTES_MAX;

/** The largest distance that 4 bytes hold. */
export const NARROW_MAX = 2 ** 32 - 1;

export const HASH_BYTES = 32;

const UNFINISHED = 'a page with a counter that does not end';

/**
 * The canonical form of counters on the wire, in files and for digests. A page lists the counters above the default in
 * slot order, each as its distance in the shortest varint. Formats differ in how they skip the other slots.
 */
export interface PageFormat {
  /** Domain separator of the digest. The hashed format is part of the protocol, so a new format needs a new string. */
  readonly domain: string;
  /** A multiple of SLOTS_PER_PAGE. */
  readonly slotsPerPage: number;
  /** 'zeros' writes a zero byte for each skipped slot. 'count' writes their number as a varint before each counter. */
  readonly skip: 'zeros' | 'count';
  /** The most counters that a sparse page has. See isSparsePage(). */
  readonly sparseCountMax: number;
}

/** The format of uid sections that every release understands. */
export const UID_PAGES: PageFormat = {
  domain: 'seqsvr counters 1',
  slotsPerPage: SLOTS_PER_PAGE,
  skip: 'zeros',
  sparseCountMax: 32,
};
/** The format of key sections. A hash scatters keys, so that UID_PAGES would hold little but zeros. */
export const KEY_PAGES: PageFormat = {
  domain: 'seqsvr key counters 1',
  slotsPerPage: 16 * SLOTS_PER_PAGE,
  skip: 'count',
  sparseCountMax: 1024,
};

/**
 * The format of a uid section with few counters. Random uids touch most pages of UID_PAGES with one or two counters
 * each, which then cost a hash and hundreds of zeros.
 */
export const SPARSE_UID_PAGES: PageFormat = {
  domain: 'seqsvr sparse counters 1',
  slotsPerPage: 128 * SLOTS_PER_PAGE,
  skip: 'count',
  sparseCountMax: Number.POSITIVE_INFINITY,
};

export function formatOf({
  isKeySection,
  isSparse,
}: {
  readonly isKeySection?: boolean;
  readonly isSparse?: boolean;
}): PageFormat {
  if (isKeySection) return KEY_PAGES;
  return isSparse ? SPARSE_UID_PAGES : UID_PAGES;
}

/** Holds the largest page of any format while encodePage() runs, or the input of a digest. */
const scratch = new Uint8Array(SPARSE_UID_PAGES.slotsPerPage * (1 + VARINT_BYTES_MAX));
const scratchBuffer = Buffer.from(scratch.buffer);

/**
 * The counters of one page that are above the section's default, in slot order. Moves are rare, so their code runs
 * before it is optimized. Columns let it work without a call or an object for each counter.
 */
export class CounterColumns {
  /** The one instance, which holds a page only until the next is encoded or decoded. */
  static readonly shared = new CounterColumns();
  count = 0;
  /** Counted within the page. */
  readonly slots = new Uint32Array(SPARSE_UID_PAGES.slotsPerPage);
  /** The two halves of each counter's distance from the default. */
  readonly lows = new Uint32Array(SPARSE_UID_PAGES.slotsPerPage);
  readonly highs = new Uint32Array(SPARSE_UID_PAGES.slotsPerPage);

  /** Appends a counter, unless it is at the default. */
  add(slot: number, distance: bigint): void {
    if (distance === 0n) return;
    this.slots[this.count] = slot;
    this.lows[this.count] = Number(distance & 0xffff_ffffn);
    this.highs[this.count++] = Number(distance >> 32n);
  }

  distanceAt(index: number): bigint {
    return (BigInt(this.highs[index] ?? 0) << 32n) + BigInt(this.lows[index] ?? 0);
  }
}

/** An encoded page with its hash. */
export interface CounterPage {
  /** The output of encodePage(). */
  readonly bytes: Uint8Array;
  /** SHA-256 of `bytes`. */
  readonly hash: Uint8Array;
  /** Known if the page was checked. */
  readonly counterCount?: number;
}

/** Returns how many of a section's slots are on the given page. */
export function slotCountOf(
  { uidCount, page }: { readonly uidCount: number; readonly page: number },
  { slotsPerPage } = UID_PAGES,
): number {
  return Math.max(0, Math.min(slotsPerPage, uidCount - page * slotsPerPage));
}

export function encodePage({ count, slots, lows, highs }: CounterColumns, format = UID_PAGES): Uint8Array {
  const bytes = scratch;
  const countsSkips = format.skip === 'count';
  if (!countsSkips) bytes.fill(0, 0, PAGE_BYTES_MAX);
  let at = 0;
  for (let index = 0, nextSlot = 0; index < count; index++) {
    let skipped = (slots[index] ?? 0) - nextSlot;
    nextSlot += skipped + 1;
    if (countsSkips) {
      for (; skipped >= 0x80; skipped >>>= 7) bytes[at++] = skipped | 0x80;
      bytes[at++] = skipped;
    } else at += skipped;
    let low = lows[index] ?? 0;
    for (let high = highs[index] ?? 0; high > 0 || low >= 0x80; high >>>= 7) {
      bytes[at++] = low | 0x80;
      low = ((low >>> 7) | (high << 25)) >>> 0;
    }
    bytes[at++] = low;
  }
  return bytes.slice(0, at);
}

/** Fills and returns the shared columns. Throws PROTOCOL unless the page is in canonical form. */
export function decodePage(bytes: Uint8Array, { skip, slotsPerPage } = UID_PAGES): CounterColumns {
  const columns = CounterColumns.shared;
  const { slots, lows, highs } = columns;
  const { length } = bytes;
  const countsSkips = skip === 'count';
  let [count, slot, isSkip] = [0, 0, countsSkips];
  for (let at = 0; at < length;) {
    let byte = bytes[at++] ?? 0;
    if (byte === 0 && !countsSkips) {
      slot += 1;
      continue;
    }
    let low = byte & 0x7f;
    let high = 0;
    for (let shift = 7; byte >= 0x80; shift += 7) {
      if (at === length || shift === 7 * VARINT_BYTES_MAX) throw protocolError(UNFINISHED);
      byte = bytes[at++] ?? 0;
      if (byte === 0) throw protocolError('a page with a counter whose encoding is too long');
      if (shift < 32) low |= (byte & 0x7f) << shift;
      if (shift >= 28) high |= shift === 28 ? (byte & 0x7f) >>> 4 : (byte & 0x7f) << (shift - 32);
    }
    if (isSkip) slot += high > 0 ? slotsPerPage : low >>> 0;
    else {
      if ((low | high) === 0) throw protocolError('a page that lists a counter at its default');
      if (slot >= slotsPerPage) throw protocolError(`a page with a counter beyond its ${slotsPerPage} slots`);
      slots[count] = slot++;
      lows[count] = low;
      highs[count++] = high;
    }
    isSkip = countsSkips && !isSkip;
  }
  if (isSkip !== countsSkips) throw protocolError(UNFINISHED);
  if (bytes.at(-1) === 0) throw protocolError('a page that ends with a counter at its default');
  columns.count = count;
  return columns;
}

/**
 * Whether a checked page is best decoded as soon as it is installed. That is quick for a sparse page. Left encoded, a
 * lone uid would keep a kilobyte, and one frame of scattered keys would have to decode every page in one turn.
 */
export function isSparsePage({ bytes, counterCount }: CounterPage, format: PageFormat): boolean {
  return (counterCount ?? decodePage(bytes, format).count) <= format.sparseCountMax;
}

/**
 * Validates an untrusted page, and returns its largest distance and the number of its counters. Throws PROTOCOL unless
 * the page is in canonical form, so that equal counters always have equal hashes.
 */
export function checkPage(
  bytes: Uint8Array,
  slotCount: number,
  format = UID_PAGES,
): { readonly distanceMax: bigint; readonly counterCount: number } {
  const slotBytesMax = VARINT_BYTES_MAX + Number(format.skip === 'count');
  if (bytes.length > slotCount * slotBytesMax)
    throw protocolError(`a page of ${slotCount} counters has ${bytes.length} bytes`);
  const { count, slots, lows, highs } = decodePage(bytes, format);
  const endSlot = count === 0 ? 0 : (slots[count - 1] ?? 0) + 1;
  if (endSlot > slotCount) throw protocolError(`a page of ${slotCount} counters has ${endSlot}`);
  let [lowMax, highMax] = [0, 0];
  for (let index = 0; index < count; index++) {
    const high = highs[index] ?? 0;
    const low = lows[index] ?? 0;
    if (high < highMax || (high === highMax && low <= lowMax)) continue;
    highMax = high;
    lowMax = low;
  }
  return { distanceMax: (BigInt(highMax) << 32n) + BigInt(lowMax), counterCount: count };
}

export function hashPage(bytes: Uint8Array): Uint8Array {
  // A Buffer would be allocated off the heap, which costs more than hashing a small page.
  const text = hash('sha256', bytes, 'binary');
  const result = new Uint8Array(HASH_BYTES);
  for (let at = 0; at < HASH_BYTES; at++) result[at] = text.charCodeAt(at);
  return result;
}

/**
 * Returns the SHA-256, as 64 hex digits, of a section's default, its size, and the index and hash of each touched page.
 * That also covers exactness, because a counter above the default is exact. `hashes` must be in page order.
 */
export function digestOf(
  counters: {
    readonly defaultSeq: Seq;
    readonly uidCount: number;
    readonly hashes: Iterable<readonly [page: number, hash: Uint8Array]>;
  },
  format = UID_PAGES,
): string {
  // Reading a hash may encode a page in the scratch buffer.
  const hashes = [...counters.hashes];
  // One call is several times faster than a Hash object, and a stop computes a digest for every section.
  let at = scratchBuffer.write(format.domain);
  at = scratchBuffer.writeBigUInt64BE(counters.defaultSeq, at);
  at = scratchBuffer.writeUInt32BE(counters.uidCount, at);
  for (const [page, pageHash] of hashes) {
    at = scratchBuffer.writeUInt32BE(page, at);
    scratch.set(pageHash, at);
    at += pageHash.length;
  }
  return hash('sha256', scratch.subarray(0, at), 'hex');
}

function protocolError(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}
