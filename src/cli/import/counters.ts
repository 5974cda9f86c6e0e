import { SeqError, show } from '../../base/errors.js';
import { SEQ_MAX, type Uid, UID_MAX } from '../../model/ids.js';

/** How many uids there is room for at first; it doubles when they are there. */
const CAPACITY_MIN = 1_024;

export interface SourceCounter {
  readonly uid: bigint;
  /** The largest number that any row has for it. */
  readonly seq: bigint;
  /** Which row that was, as add() was told. */
  readonly row: number;
}

/**
 * What a source has counted: each uid once, with its largest number, in the order in which the uids came. A hundred million of them take 4 GB, where a
 * Map holds no more than 17 million: the uids are in columns, and a hash table of their places finds them.
 */
export class SourceCounters {
  #uids = new BigUint64Array(CAPACITY_MIN);
  #seqs = new BigUint64Array(CAPACITY_MIN);
  #rows = new Float64Array(CAPACITY_MIN);
  /** By hash: the place of a uid in the columns, from 1. 0: free. Twice as long as the columns, so that a search is short. */
  #places = new Uint32Array(2 * CAPACITY_MIN);
  #size = 0;

  get size(): number {
    return this.#size;
  }

  add({ uid, seq, row }: SourceCounter): void {
    const slot = this.#slotOf(uid);
    const place = this.#places[slot] ?? 0;
    if (place === 0) {
      this.#places[slot] = this.#size + 1;
      this.#uids[this.#size] = uid;
      this.#set(this.#size, seq, row);
      this.#size += 1;
      if (this.#size === this.#uids.length) this.#grow();
    } else if (seq > (this.#seqs[place - 1] ?? 0n)) this.#set(place - 1, seq, row);
  }

  *[Symbol.iterator](): Generator<SourceCounter> {
    for (let at = 0; at < this.#size; at += 1) yield { uid: this.#uids[at] ?? 0n, seq: this.#seqs[at] ?? 0n, row: this.#rows[at] ?? 0 };
  }

  #set(at: number, seq: bigint, row: number): void {
    this.#seqs[at] = seq;
    this.#rows[at] = row;
  }

  /** Where the uid is in the hash table, or where it belongs. */
  #slotOf(uid: bigint): number {
    const mask = this.#places.length - 1;
    let slot = hashOf(uid) & mask;
    for (;;) {
      const place = this.#places[slot] ?? 0;
      if (place === 0 || this.#uids[place - 1] === uid) return slot;
      slot = (slot + 1) & mask;
    }
  }

  #grow(): void {
    const capacity = 2 * this.#uids.length;
    this.#uids = copied(new BigUint64Array(capacity), this.#uids);
    this.#seqs = copied(new BigUint64Array(capacity), this.#seqs);
    this.#rows = copied(new Float64Array(capacity), this.#rows);
    this.#places = new Uint32Array(2 * capacity);
    for (let at = 0; at < this.#size; at += 1) this.#places[this.#slotOf(this.#uids[at] ?? 0n)] = at + 1;
  }
}

/** Of 32 bits. Uids are runs, or multiples of something: both are spread by the multiplications (MurmurHash3's last steps). */
function hashOf(uid: bigint): number {
  let hash = Number(uid & 0xffff_ffffn) ^ Math.imul(Number(uid >> 32n), 0x9e37_79b1);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

function copied<Column extends { set(from: Column): void }>(to: Column, from: Column): Column {
  to.set(from);
  return to;
}

/** What SQL has where there is nothing, as clients print it. */
const NULL = /^(?:\\N|null)$/i;
const EXPONENT = /^(\d)(?:[.,](\d+))?e\+?(\d{1,2})$/i;

/** A uid, and the highest number that the other system may have handed out for it. 0: none. */
export interface Pair {
  readonly uid: Uid;
  readonly seq: bigint;
  /** Where the source has it, from 1. 0: it has no lines. */
  readonly line: number;
}

/** Throws INVALID_ARGUMENT that says where. */
export function parsePair({ uid, seq, line }: { readonly uid: string; readonly seq: string; readonly line: number }, where: string): Pair {
  return {
    uid: wholeIn(uid, UID_MAX, `${where}: a uid must be a whole number in [0, 2^64)`) as Uid,
    seq: wholeIn(seq, SEQ_MAX, `${where}: a number handed out must be a whole number in [0, 2^63)`),
    line,
  };
}

/** True for what is meant as a name: neither a number in any spelling nor a NULL. */
export function isName(text: string): boolean {
  return /\p{L}/u.test(text) && !NULL.test(text) && !EXPONENT.test(text);
}

function wholeIn(text: string, max: bigint, rule: string): bigint {
  const digits = /^\d+$/.test(text) ? text : digitsOf(text);
  const value = digits === undefined || digits.length > 20 ? undefined : BigInt(digits);
  if (value !== undefined && value <= max) return value;
  const cause = digits === undefined ? causeOf(text) : undefined;
  throw invalid(`${rule}, got ${show(text)}${cause === undefined ? '' : `: ${cause}`}`);
}

/**
 * A whole number as spreadsheets and databases write it: 1,234,567 or 5000.0 or 1.234E+03. Undefined for what is none, and for what may be another:
 * 1,234 may be a fraction, and 1.2E+03 is any number that was rounded to it.
 */
function digitsOf(text: string): string | undefined {
  if (/^\d{1,3}(?:([ \u00a0\u202f'’_])\d{3}(?:\1\d{3})*|([,.])\d{3}(?:\2\d{3})+)$/.test(text)) return text.replaceAll(/\D/g, '');
  const [, first, decimals = '', exponent] = EXPONENT.exec(text) ?? [];
  if (first === undefined) return /^\d{1,3}[,.]000$/.test(text) ? undefined : /^(\d+)[,.]0+$/.exec(text)?.[1];
  const units = Number(exponent);
  return decimals.length >= units && /^0*$/.test(decimals.slice(units)) ? first + decimals.slice(0, units) : undefined;
}

function causeOf(text: string): string | undefined {
  if (/^\d{1,3}[,.]\d{3}$/.test(text)) return 'are these thousands, or a fraction? write it without the sign';
  if (EXPONENT.test(text)) return 'a spreadsheet has rounded it; show the column as whole numbers there, and save it again';
  if (NULL.test(text)) return 'the query found nothing there, such as the uid of a name that it forgot';
  if (/^[-+]{3,}$/.test(text)) return 'a table drawn for people; psql --csv and mysql -B print one for programs';
  return undefined;
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
