import { createHash } from 'node:crypto';
import { SeqError } from '../../base/errors.js';
import { type Seq, SEQ_MAX } from '../../model/ids.js';

/** Neighbouring uids whose counters are allocated together, on the first call for any of them. */
export const SLOTS_PER_PAGE = 1024;
/** 63 bits in groups of seven. */
const VARINT_BYTES_MAX = 9;
/** Maximum size of an encoded page. */
export const PAGE_BYTES_MAX = SLOTS_PER_PAGE * VARINT_BYTES_MAX;

/** The largest distance that 4 bytes hold. */
export const NARROW_MAX = 2 ** 32 - 1;

/** Domain separator of the digest. The hashed format is part of the protocol, so a new format needs a new string. */
const DOMAIN = 'seqsvr counters 1';
export const HASH_BYTES = 32;

/** How far each slot's counter is above the section's default. A page uses 8 bytes a slot only if 4 are too few. */
type Distances = Uint32Array | BigUint64Array;

/** An encoded page with its hash. */
export interface CounterPage {
  /** The output of encodePage(). */
  readonly bytes: Uint8Array;
  /** SHA-256 of `bytes`. */
  readonly hash: Uint8Array;
}

/** Returns how many of a section's slots are on the given page. */
export function slotCountOf({ uidCount, page }: { readonly uidCount: number; readonly page: number }): number {
  return Math.max(0, Math.min(SLOTS_PER_PAGE, uidCount - page * SLOTS_PER_PAGE));
}

/**
 * Encodes a page in the canonical form used on the wire, in files and for digests. Each distance, which is never
 * negative, becomes the shortest varint. Trailing zeros are omitted.
 */
export function encodePage(distances: Distances): Uint8Array {
  const bytes = Buffer.allocUnsafe(distances.length * VARINT_BYTES_MAX);
  let at = 0;
  let end = 0;
  for (let slot = 0; slot < distances.length; slot++) {
    const distance = distances[slot] ?? 0;
    at = typeof distance === 'number' ? writeNumber(bytes, at, distance) : writeBigint(bytes, at, distance);
    if (Number(distance) !== 0) end = at;
  }
  return Uint8Array.prototype.slice.call(bytes, 0, end);
}

/** Decodes a page that has passed checkPage(), into the zeroed `narrow` if it fits. Omitted slots stay 0. */
export function decodePage(bytes: Uint8Array, narrow: Uint32Array): Distances {
  const reader = new VarintReader(bytes);
  for (let slot = 0; !reader.isAtEnd; slot++) {
    const distance = reader.next();
    if (distance > NARROW_MAX) return decodeWide(bytes, narrow.length);
    narrow[slot] = Number(distance);
  }
  return narrow;
}

/** Copies a page into 8-byte counters. */
export function widened(narrow: Uint32Array): BigUint64Array {
  return BigUint64Array.from(narrow, BigInt);
}

function decodeWide(bytes: Uint8Array, slotCount: number): BigUint64Array {
  const wide = new BigUint64Array(slotCount);
  const reader = new VarintReader(bytes);
  for (let slot = 0; !reader.isAtEnd; slot++) wide[slot] = BigInt(reader.next());
  return wide;
}

/**
 * Validates an untrusted page and returns its largest distance. Throws PROTOCOL unless the page is in canonical form,
 * so that equal counters always have equal hashes.
 */
export function checkPage(bytes: Uint8Array, slotCount: number): bigint {
  if (bytes.length > slotCount * VARINT_BYTES_MAX) throw protocolError(`a page of ${slotCount} counters has ${bytes.length} bytes`);
  if (bytes.length > 0 && bytes.at(-1) === 0) throw protocolError('a page that ends with a counter at its default');
  const reader = new VarintReader(bytes);
  let count = 0;
  let largest = 0;
  let largestWide = 0n;
  while (!reader.isAtEnd) {
    const distance = reader.next();
    count += 1;
    if (typeof distance === 'bigint') largestWide = distance > largestWide ? distance : largestWide;
    else if (distance > largest) largest = distance;
  }
  if (count > slotCount) throw protocolError(`a page of ${slotCount} counters has ${count}`);
  if (largestWide > SEQ_MAX) throw protocolError(`a counter ${largestWide} above its default`);
  return largestWide > BigInt(largest) ? largestWide : BigInt(largest);
}

export function hashPage(bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(bytes).digest();
}

/**
 * Returns the SHA-256, as 64 hex digits, of a section's default, its size, and the index and hash of each touched page.
 * That also covers exactness, because a counter above the default is exact. `hashes` must be in page order.
 */
export function digestOf(counters: {
  readonly defaultSeq: Seq;
  readonly uidCount: number;
  readonly hashes: Iterable<readonly [page: number, hash: Uint8Array]>;
}): string {
  const digest = createHash('sha256').update(DOMAIN);
  const head = Buffer.alloc(12);
  head.writeBigUInt64BE(counters.defaultSeq, 0);
  head.writeUInt32BE(counters.uidCount, 8);
  digest.update(head);
  for (const [page, hash] of counters.hashes) {
    const index = Buffer.alloc(4);
    index.writeUInt32BE(page, 0);
    digest.update(index).update(hash);
  }
  return digest.digest('hex');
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

  next(): number | bigint {
    const from = this.#at;
    let value = 0;
    let scale = 1;
    for (let byte = 0x80; byte >= 0x80; scale *= 128) {
      const read = this.#bytes[this.#at++];
      if (read === undefined || this.#at - from > VARINT_BYTES_MAX) throw protocolError('a page with a counter that does not end');
      byte = read;
      value += (byte & 0x7f) * scale;
    }
    if (this.#at - from > 1 && this.#bytes[this.#at - 1] === 0) throw protocolError('a page with a counter that is longer than it need be');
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
