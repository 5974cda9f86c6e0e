import { hash } from 'node:crypto';
import { SeqError } from '../../base/errors.js';
import { type Seq, SEQ_MAX } from '../../model/ids.js';

/** Neighbouring slots whose counters are stored together in memory. */
export const SLOTS_PER_PAGE = 1024;
/** 63 bits in groups of seven. */
const VARINT_BYTES_MAX = 9;
/** Maximum size of an encoded page of uids. */
export const PAGE_BYTES_MAX = SLOTS_PER_PAGE * VARINT_BYTES_MAX;

/** The largest distance that 4 bytes hold. */
export const NARROW_MAX = 2 ** 32 - 1;

export const HASH_BYTES = 32;

/** Receives how far a counter is above the section's default, and its slot, counted within the page. */
export type CounterVisitor = (distance: number | bigint, slot: number) => void;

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
  /** The most nonzero varints that a sparse page has. See isSparsePage(). */
  readonly sparseVarintsMax: number;
}

/** The format of uid sections that every release understands. */
export const UID_PAGES: PageFormat = {
  domain: 'seqsvr counters 1',
  slotsPerPage: SLOTS_PER_PAGE,
  skip: 'zeros',
  sparseVarintsMax: 32,
};
/** The format of key sections. A hash scatters keys, so that UID_PAGES would hold little but zeros. */
export const KEY_PAGES: PageFormat = {
  domain: 'seqsvr key counters 1',
  slotsPerPage: 16 * SLOTS_PER_PAGE,
  skip: 'count',
  sparseVarintsMax: 2048,
};

/**
 * The format of a uid section with few counters, from cluster level SPARSE_PAGES_LEVEL. Random uids touch most pages of
 * UID_PAGES with one or two counters each, which then cost a hash and hundreds of zeros.
 */
export const SPARSE_UID_PAGES: PageFormat = {
  domain: 'seqsvr sparse counters 1',
  slotsPerPage: 128 * SLOTS_PER_PAGE,
  skip: 'count',
  sparseVarintsMax: Number.POSITIVE_INFINITY,
};
export const SPARSE_PAGES_LEVEL = 3;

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

/** An encoded page with its hash. */
export interface CounterPage {
  /** The output of encodePage(). */
  readonly bytes: Uint8Array;
  /** SHA-256 of `bytes`. */
  readonly hash: Uint8Array;
}

/** Returns how many of a section's slots are on the given page. */
export function slotCountOf(
  { uidCount, page }: { readonly uidCount: number; readonly page: number },
  { slotsPerPage } = UID_PAGES,
): number {
  return Math.max(0, Math.min(slotsPerPage, uidCount - page * slotsPerPage));
}

/** Encodes a page. `distances` visits its counters in slot order, and may omit those at the default. */
export function encodePage(distances: { forEach(visit: CounterVisitor): void }, format = UID_PAGES): Uint8Array {
  if (distances instanceof Uint32Array && format === UID_PAGES) return encodeDense(distances);
  const bytes = scratch;
  const countsSkips = format.skip === 'count';
  let at = 0;
  let nextSlot = 0;
  distances.forEach((distance, slot) => {
    if (Number(distance) === 0) return;
    if (countsSkips) at = writeNumber(bytes, at, slot - nextSlot);
    else for (; nextSlot < slot; nextSlot++) bytes[at++] = 0;
    at = typeof distance === 'number' ? writeNumber(bytes, at, distance) : writeBigint(bytes, at, distance);
    nextSlot = slot + 1;
  });
  return bytes.slice(0, at);
}

/** Gives the same bytes as a visitor would, in a third of the time. */
function encodeDense(distances: Uint32Array): Uint8Array {
  let count = distances.length;
  while (distances[count - 1] === 0) count -= 1;
  let at = 0;
  for (let slot = 0; slot < count; slot++) at = writeNumber(scratch, at, distances[slot] ?? 0);
  return scratch.slice(0, at);
}

/** Decodes a checked page of UID_PAGES into zeroed words. Stops and returns false at a counter beyond 4 bytes. */
export function decodeDense(bytes: Uint8Array, words: Uint32Array): boolean {
  const reader = new VarintReader(bytes);
  for (let slot = 0; !reader.isAtEnd; slot++) {
    const distance = reader.next();
    if (typeof distance === 'bigint' || distance > NARROW_MAX) return false;
    words[slot] = distance;
  }
  return true;
}

/** Visits the counters above the default, in slot order. Throws PROTOCOL unless the page is in canonical form. */
export function decodePage(bytes: Uint8Array, visit: CounterVisitor, format = UID_PAGES): void {
  const reader = new VarintReader(bytes);
  const countsSkips = format.skip === 'count';
  for (let slot = 0; !reader.isAtEnd; slot++) {
    slot += countsSkips ? Number(reader.next()) : reader.skipZeros();
    const distance = reader.next();
    if (distance === 0) throw protocolError('a page that lists a counter at its default');
    visit(distance, slot);
  }
}

/**
 * Whether a checked page is best decoded as soon as it is installed. That is quick for a sparse page. Left encoded, a
 * lone uid would keep a kilobyte, and one frame of scattered keys would have to decode every page in one turn.
 */
export function isSparsePage(bytes: Uint8Array, { sparseVarintsMax }: PageFormat): boolean {
  return bytes.length <= sparseVarintsMax || !hasMoreVarints(bytes, sparseVarintsMax);
}

/** Whether a checked page has more than `limit` nonzero varints. In UID_PAGES, each is a counter. */
export function hasMoreVarints(bytes: Uint8Array, limit: number): boolean {
  let count = 0;
  for (let at = 0; at < bytes.length && count <= limit; at++) {
    const byte = bytes[at] ?? 0;
    if (byte > 0 && byte < 0x80) count += 1;
  }
  return count > limit;
}

/** Returns the number of counters on a checked page of SPARSE_UID_PAGES, where each takes two varints. */
export function sparseCounterCountOf(bytes: Uint8Array): number {
  let varintCount = 0;
  for (let at = 0; at < bytes.length; at++) if ((bytes[at] ?? 0) < 0x80) varintCount += 1;
  return varintCount / 2;
}

/**
 * Validates an untrusted page and returns its largest distance. Throws PROTOCOL unless the page is in canonical form,
 * so that equal counters always have equal hashes.
 */
export function checkPage(bytes: Uint8Array, slotCount: number, format = UID_PAGES): bigint {
  const slotBytesMax = VARINT_BYTES_MAX + Number(format.skip === 'count');
  if (bytes.length > slotCount * slotBytesMax)
    throw protocolError(`a page of ${slotCount} counters has ${bytes.length} bytes`);
  if (bytes.length > 0 && bytes.at(-1) === 0) throw protocolError('a page that ends with a counter at its default');
  let count = 0;
  let largest = 0;
  let largestWide = 0n;
  const measure: CounterVisitor = (distance, slot) => {
    count = slot + 1;
    if (typeof distance === 'bigint') largestWide = distance > largestWide ? distance : largestWide;
    else if (distance > largest) largest = distance;
  };
  decodePage(bytes, measure, format);
  if (count > slotCount) throw protocolError(`a page of ${slotCount} counters has ${count}`);
  if (largestWide > SEQ_MAX) throw protocolError(`a counter ${largestWide} above its default`);
  return largestWide > BigInt(largest) ? largestWide : BigInt(largest);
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

/** Reads varints as numbers, or as bigints above 2^53. Throws PROTOCOL for a varint that is not in shortest form. */
class VarintReader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#bytes.length;
  }

  /** Skips zeros and returns how many there were. */
  skipZeros(): number {
    const from = this.#at;
    while (this.#bytes[this.#at] === 0) this.#at += 1;
    return this.#at - from;
  }

  next(): number | bigint {
    const from = this.#at;
    let value = 0;
    let scale = 1;
    for (let byte = 0x80; byte >= 0x80; scale *= 128) {
      const read = this.#bytes[this.#at++];
      if (read === undefined || this.#at - from > VARINT_BYTES_MAX)
        throw protocolError('a page with a counter that does not end');
      byte = read;
      value += (byte & 0x7f) * scale;
    }
    if (this.#at - from > 1 && this.#bytes[this.#at - 1] === 0)
      throw protocolError('a page with a counter whose encoding is too long');
    return Number.isSafeInteger(value) ? value : this.#wide(from);
  }

  #wide(from: number): bigint {
    let value = 0n;
    for (let at = this.#at - 1; at >= from; at--) value = (value << 7n) | BigInt((this.#bytes[at] ?? 0) & 0x7f);
    return value;
  }
}

function writeNumber(bytes: Uint8Array, from: number, value: number): number {
  let at = from;
  let left = value;
  for (; left >= 0x80; left = Math.floor(left / 128)) bytes[at++] = (left % 128) | 0x80;
  bytes[at++] = left;
  return at;
}

function writeBigint(bytes: Uint8Array, from: number, value: bigint): number {
  let at = from;
  let left = value;
  for (; left >= 0x80n; left >>= 7n) bytes[at++] = Number(left & 0x7fn) | 0x80;
  bytes[at++] = Number(left);
  return at;
}

function protocolError(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}
