import { invalid } from '../../base/errors.ts';
import { type Position, resumeOf, SENT_ROWS_MAX } from './position.ts';
import type { Scan } from './scan.ts';
import { SentRows } from './sent-rows.ts';

/** How many rows may share a number. A page cannot end between them, so a read fails above this limit. */
export const ROWS_PER_NUMBER_MAX = 10_000;
/** How many rows above the stable number a device receives. Further rows wait for it. */
export const EARLY_ROWS_MAX = 2_000;
/** The factor by which a read grows if it held no complete number to send. */
const LIMIT_GROWTH = 4;

/** What a device receives. It replaces its rows by id, and saves them together with `resume`. */
export interface Page<Row> {
  /** Ordered by number. Rows above `cursor` are early, and come again when the cursor passes them. */
  readonly rows: Row[];
  /** The device has all rows up to this number. A decimal string, which the next call accepts too. */
  readonly cursor: string;
  /**
   * What to pass to the next call: the cursor, and the early rows that the device has, so that a poll does not repeat
   * them. It is opaque, and safe in a URL. positionOf() returns its cursor.
   */
  readonly resume: string;
  /** True if rows were left out, so the device should ask again immediately. */
  readonly more: boolean;
}

export interface PagingOptions<Row> {
  readonly pageSize: number;
  readonly early: boolean;
  readonly seqOf: (row: Row) => unknown;
}

/** Turns the results of one device's reads into pages. */
export class Paging<Row> {
  readonly #options: PagingOptions<Row>;
  #cursor: bigint;
  /** The rows above the cursor that the device has received. */
  readonly #sent: SentRows;
  /** The counts of all those rows, and of the ones that were above the stable number at the last read. */
  #counts: { all: number; unstable: number };
  /** How many rows a read takes beyond those that the device has. */
  #room: number;
  #hasRest = false;

  constructor({ cursor, early }: Position, options: PagingOptions<Row>) {
    this.#options = options;
    this.#cursor = cursor;
    this.#sent = new SentRows(early);
    this.#counts = { all: this.#sent.countAbove(cursor), unstable: 0 };
    this.#room = this.#usualRoom;
  }

  get cursor(): bigint {
    return this.#cursor;
  }

  get limit(): number {
    return this.#counts.all + this.#room;
  }

  /** Whether the last page has left out rows that the device may receive now. */
  get hasRest(): boolean {
    return this.#hasRest;
  }

  /** Whether the device may receive a further row above the stable number. */
  get acceptsEarlyRows(): boolean {
    return this.#accepts({ isStable: false });
  }

  /** The extra row shows whether the last number of a full page is complete. */
  get #usualRoom(): number {
    return this.#options.pageSize + 1;
  }

  /** Whether a scan has found only rows that the device has, and cannot move its cursor. */
  findsNothingNew(scan: Scan<Row>): boolean {
    return scan.passed === this.#cursor && scan.groups.every(({ seq }) => this.#sent.has(seq));
  }

  /** The page of a device that has nothing to read. */
  emptyPage(): Page<Row> {
    return this.#pageOf([], { more: false });
  }

  /** Makes a page from a complete scan. Returns `undefined` if that needs a higher limit. Throws INVALID_ARGUMENT. */
  cut(scan: Scan<Row>): Page<Row> | undefined {
    const { passed } = scan;
    const { safe, limit } = scan.terms;
    let { firstLeftOut } = scan;
    const rows: Row[] = [];
    // A resume says which numbers the device has, but not how many rows share them.
    for (const { seq, rows: found } of scan.groups) if (this.#sent.has(seq)) this.#sent.add(seq, found.length);
    this.#recount(safe);
    for (const { seq, rows: added } of scan.groups) {
      if (seq === firstLeftOut) break;
      const isEarly = seq > passed;
      if (isEarly && this.#sent.has(seq)) continue;
      const isFull = rows.length > 0 && rows.length + added.length > this.#options.pageSize;
      if (isFull || (isEarly && !this.#accepts({ isStable: seq <= safe }))) {
        firstLeftOut = seq;
        break;
      }
      rows.push(...added);
      if (isEarly) this.#noteSent(seq, added.length, safe);
    }
    const acceptsRest =
      firstLeftOut !== undefined && (firstLeftOut <= passed || this.#accepts({ isStable: firstLeftOut <= safe }));
    if (rows.length === 0 && firstLeftOut !== undefined && acceptsRest)
      if (this.limit > limit || this.#grow(firstLeftOut, passed)) return undefined;
    const after = this.#cursor;
    this.#cursor = firstLeftOut !== undefined && firstLeftOut <= passed ? firstLeftOut - 1n : passed;
    this.#sent.dropUpTo(this.#cursor);
    this.#recount(safe);
    this.#room = this.#usualRoom;
    const hasMoved = this.#cursor > after;
    const more = firstLeftOut !== undefined && (firstLeftOut <= passed || this.#options.early);
    this.#hasRest = more && (hasMoved || (acceptsRest && rows.length > 0));
    return this.#pageOf(rows, { more });
  }

  #pageOf(rows: Row[], { more }: { readonly more: boolean }): Page<Row> {
    return { rows, cursor: String(this.#cursor), resume: resumeOf(this.#cursor, this.#sent.ranges), more };
  }

  /** Rows that wait only for a recent gap do not count towards EARLY_ROWS_MAX. */
  #accepts({ isStable }: { readonly isStable: boolean }): boolean {
    const { all, unstable } = this.#counts;
    return this.#options.early && all < SENT_ROWS_MAX && (isStable || unstable < EARLY_ROWS_MAX);
  }

  #noteSent(seq: bigint, rowCount: number, safe: bigint): void {
    this.#sent.add(seq, rowCount);
    this.#counts.all += rowCount;
    if (seq > safe) this.#counts.unstable += rowCount;
  }

  #recount(safe: bigint): void {
    this.#counts = { all: this.#sent.countAbove(0n), unstable: this.#sent.countAbove(safe) };
  }

  /** Raises the limit so that all rows of `seq` may fit. Returns false if they must wait for the cursor. */
  #grow(seq: bigint, passed: bigint): boolean {
    if (seq > passed && this.#room > EARLY_ROWS_MAX) return false;
    if (this.#room > ROWS_PER_NUMBER_MAX)
      throw invalid(
        `at most ${ROWS_PER_NUMBER_MAX} rows may share a number, but more have the number ${seq}: ` +
          'give them new numbers, 500 rows at a time',
      );
    this.#room = Math.min(this.#room * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1);
    return true;
  }
}
