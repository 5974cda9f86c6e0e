import { getHeapStatistics } from 'node:v8';
import { invalid, SeqError, show } from '../../base/errors.ts';
import { SEQ_MAX, UID_MAX } from '../../model/ids.ts';
import { type CounterName, parseDecodedKey } from '../connect/connection.ts';

/** The initial capacity in counters. It doubles when it is reached. */
const CAPACITY_MIN = 1_024;
/** Beyond this, the arrays would take over 8 GB. */
const COUNTERS_MAX = 100_000_000;
/** The memory of a key apart from its characters, which take up to two bytes each. */
const KEY_OVERHEAD_BYTES = 48;

/** SQL NULL as database clients print it. */
const NULL = /^(?:\\N|null)$/i;
const EXPONENT = /^(\d)(?:[.,](\d+))?e\+?(\d{1,2})$/i;

/** A uid or key and the highest number that the source may have issued for it, or 0 if it issued none. */
export type Pair = CounterName & {
  readonly seq: bigint;
  /** The one-based line in the source, or 0 if the source has no lines. */
  readonly line: number;
};

export type SourceCounter = CounterName & {
  /** The largest number in any row of this counter. */
  readonly seq: bigint;
  /** The row that had this number, as passed to add(). */
  readonly row: number;
};

/**
 * The largest number of each counter in the source, in insertion order. A Map holds at most 17 million entries, so
 * this class uses typed arrays and an open-addressing hash table. A hundred million uids take 4 GB.
 */
export class SourceCounters {
  #uids = new BigUint64Array(CAPACITY_MIN);
  /** Empty if the source has uids. */
  readonly #keys: string[] = [];
  #seqs = new BigUint64Array(CAPACITY_MIN);
  #rows = new Float64Array(CAPACITY_MIN);
  /** The hash table: one-based positions in the arrays, or 0 if free. It is at most half full, to keep probes short. */
  #buckets = new Uint32Array(2 * CAPACITY_MIN);
  #size = 0;
  #highest = 0n;
  #keyBytes = 0;
  readonly #keyBytesMax: number;

  /** Keys live on the heap. By default they may take half of it, because Node aborts if it is full. */
  constructor(keyBytesMax = getHeapStatistics().heap_size_limit / 2) {
    this.#keyBytesMax = keyBytesMax;
  }

  get size(): number {
    return this.#size;
  }

  /** The largest number of any counter, or 0. */
  get highest(): bigint {
    return this.#highest;
  }

  /** Throws INVALID_ARGUMENT if a new counter does not fit. */
  add({ uid, key, seq, row }: SourceCounter): void {
    const bucket = this.#bucketOf(key === undefined ? uid : key);
    const position = this.#buckets[bucket] ?? 0;
    if (position === 0) {
      this.#requireRoomFor(key);
      this.#buckets[bucket] = this.#size + 1;
      if (key === undefined) this.#uids[this.#size] = uid;
      else this.#keys[this.#size] = key;
      this.#set(this.#size, seq, row);
      this.#size += 1;
      if (this.#size === this.#uids.length) this.#grow();
    } else if (seq > (this.#seqs[position - 1] ?? 0n)) this.#set(position - 1, seq, row);
  }

  *[Symbol.iterator](): Generator<SourceCounter> {
    for (let at = 0; at < this.#size; at += 1) {
      const [name, seq, row] = [this.#nameAt(at), this.#seqs[at] ?? 0n, this.#rows[at] ?? 0];
      yield typeof name === 'string' ? { key: name, seq, row } : { uid: name, seq, row };
    }
  }

  #requireRoomFor(key: string | undefined): void {
    if (key !== undefined) this.#keyBytes += KEY_OVERHEAD_BYTES + 2 * key.length;
    if (this.#size < COUNTERS_MAX && this.#keyBytes <= this.#keyBytesMax) return;
    const moreHeap = this.#size < COUNTERS_MAX ? ', or raise --max-old-space-size in NODE_OPTIONS' : '';
    throw invalid(`the source has more than the ${this.#size} counters that fit into one import: split it${moreHeap}`);
  }

  #nameAt(at: number): bigint | string {
    return this.#keys[at] ?? this.#uids[at] ?? 0n;
  }

  #set(at: number, seq: bigint, row: number): void {
    this.#seqs[at] = seq;
    this.#rows[at] = row;
    if (seq > this.#highest) this.#highest = seq;
  }

  /** Returns the bucket that holds the uid or key, or the free bucket in which to insert it. */
  #bucketOf(name: bigint | string): number {
    const mask = this.#buckets.length - 1;
    let bucket = hashOf(name) & mask;
    for (;;) {
      const position = this.#buckets[bucket] ?? 0;
      if (position === 0 || this.#nameAt(position - 1) === name) return bucket;
      bucket = (bucket + 1) & mask;
    }
  }

  #grow(): void {
    const capacity = 2 * this.#uids.length;
    this.#uids = copied(new BigUint64Array(capacity), this.#uids);
    this.#seqs = copied(new BigUint64Array(capacity), this.#seqs);
    this.#rows = copied(new Float64Array(capacity), this.#rows);
    this.#buckets = new Uint32Array(2 * capacity);
    for (let at = 0; at < this.#size; at += 1) this.#buckets[this.#bucketOf(this.#nameAt(at))] = at + 1;
  }
}

/** Throws INVALID_ARGUMENT, prefixed with `where`, if a value is invalid. */
export function parsePair(
  { uid, seq, line }: { readonly uid: string; readonly seq: string; readonly line: number },
  where: string,
): Pair {
  return {
    uid: parseInteger(uid, UID_MAX, `${where}: a uid must be a whole number in [0, 2^64)`),
    seq: parseNumber(seq, where),
    line,
  };
}

/** Throws INVALID_ARGUMENT, prefixed with `where`, if a value is invalid. The key is taken exactly as it is. */
export function parseKeyPair(
  { key, seq, line }: { readonly key: string; readonly seq: string; readonly line: number },
  where: string,
): Pair {
  return { key: parseSourceKey(key, where), seq: parseNumber(seq, where), line };
}

/** Throws INVALID_ARGUMENT, prefixed with `where`, if the key is invalid. */
export function parseSourceKey(key: string, where: string): string {
  try {
    return parseDecodedKey(key);
  } catch (error) {
    throw SeqError.is(error) ? error.with({ message: `${where}: ${error.message}` }) : error;
  }
}

function parseNumber(text: string, where: string): bigint {
  return parseInteger(text, SEQ_MAX, `${where}: an allocated number must be a whole number in [0, 2^63)`);
}

/** True if the text is a name, rather than a NULL or a number in some notation. */
export function isName(text: string): boolean {
  return /\p{L}/u.test(text) && !NULL.test(text) && !EXPONENT.test(text);
}

/** Quotes text for a suggested SQL or shell command. Text that could end the quotes or be expanded becomes 'NAME'. */
export function quotedOrPlaceholder(text: string): string {
  return /^[\p{L}\p{N}_ .:/@{}*-]{1,80}$/u.test(text) ? `'${text}'` : "'NAME'";
}

/** A 32-bit hash (the MurmurHash3 finalizer). It spreads both consecutive and evenly spaced uids. */
function hashOf(name: bigint | string): number {
  let hash =
    typeof name === 'string' ? fnv1a(name) : Number(name & 0xffff_ffffn) ^ Math.imul(Number(name >> 32n), 0x9e37_79b1);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

function fnv1a(text: string): number {
  let hash = 0x811c_9dc5;
  for (let at = 0; at < text.length; at += 1) hash = Math.imul(hash ^ text.charCodeAt(at), 0x0100_0193);
  return hash;
}

function copied<Column extends { set(from: Column): void }>(to: Column, from: Column): Column {
  to.set(from);
  return to;
}

function parseInteger(text: string, max: bigint, rule: string): bigint {
  const digits = /^\d+$/.test(text) ? text : digitsOf(text);
  const value = digits === undefined || digits.length > 20 ? undefined : BigInt(digits);
  if (value !== undefined && value <= max) return value;
  const cause = digits === undefined ? causeOf(text) : undefined;
  throw invalid(`${rule}, got ${show(text)}${cause === undefined ? '' : `: ${cause}`}`);
}

/**
 * Returns the digits of an integer as spreadsheets and databases format it: 1,234,567 or 5000.0 or 1.234E+03. Returns
 * `undefined` for other text and for ambiguous values: 1,234 may be a fraction, and 1.2E+03 may be rounded.
 */
function digitsOf(text: string): string | undefined {
  if (/^\d{1,3}(?:([ \u00a0\u202f'’_])\d{3}(?:\1\d{3})*|([,.])\d{3}(?:\2\d{3})+)$/.test(text))
    return text.replaceAll(/\D/g, '');
  const [, first, decimals = '', exponent] = EXPONENT.exec(text) ?? [];
  if (first === undefined) return /^\d{1,3}[,.]000$/.test(text) ? undefined : /^(\d+)[,.]0+$/.exec(text)?.[1];
  const units = Number(exponent);
  return decimals.length >= units && /^0*$/.test(decimals.slice(units)) ? first + decimals.slice(0, units) : undefined;
}

function causeOf(text: string): string | undefined {
  if (/^\d{1,3}[,.]\d{3}$/.test(text)) return 'are these thousands, or a fraction? write it without the separator';
  if (EXPONENT.test(text))
    return 'a spreadsheet has rounded it; format the column as whole numbers and save the file again';
  if (NULL.test(text)) return 'the query returned NULL, for example for a name that it maps to no uid';
  if (/^[-+]{3,}$/.test(text)) return 'this is a table border; use psql --csv or mysql -B for machine-readable output';
  return undefined;
}
