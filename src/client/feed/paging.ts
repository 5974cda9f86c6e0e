import { invalid } from '../../base/errors.js';
import { Scan } from './scan.js';

/** How many rows may share a number. A page cannot end between them, so a read fails above this limit. */
export const ROWS_PER_NUMBER_MAX = 10_000;
/** How many rows above its cursor a device receives. Further rows wait for the cursor. */
export const EARLY_ROWS_MAX = 2_000;
/** The factor by which a read grows if it held no complete number to send. */
const LIMIT_GROWTH = 4;

/** What a device receives. It replaces its rows by id, and saves them together with the cursor. */
export interface Page<Row> {
  /** Ordered by number. Rows above `cursor` are early, and come again when the cursor passes them. */
  readonly rows: Row[];
  /** A decimal string, to pass to the next call. */
  readonly cursor: string;
  /** True if the device should ask again immediately. */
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
  /** The number of each row above the cursor that the device has received. */
  #sent: bigint[] = [];
  #limit: number;
  #hasRest = false;

  constructor(cursor: bigint, options: PagingOptions<Row>) {
    this.#options = options;
    this.#cursor = cursor;
    this.#limit = this.#usualLimit;
  }

  get cursor(): bigint {
    return this.#cursor;
  }

  /** Whether the last page has left out rows that the device may receive now. */
  get hasRest(): boolean {
    return this.#hasRest;
  }

  get acceptsEarlyRows(): boolean {
    return this.#options.early && this.#sent.length < EARLY_ROWS_MAX;
  }

  /** The extra row shows whether the last number of a full page is complete. */
  get #usualLimit(): number {
    return this.#sent.length + this.#options.pageSize + 1;
  }

  /** Begins to collect the rows for the next page, whose cursor goes no further than `safe`. */
  newScan(safe: bigint): Scan<Row> {
    return new Scan({ cursor: this.#cursor, limit: this.#limit, safe, seqOf: this.#options.seqOf });
  }

  /** Makes a page from a complete scan. Returns `undefined` if that needs a higher limit. Throws INVALID_ARGUMENT. */
  cut(scan: Scan<Row>): Page<Row> | undefined {
    const { safe } = scan.terms;
    let { firstLeftOut } = scan;
    const rows: Row[] = [];
    const sent = this.#sent.length > 0 ? new Set(this.#sent) : undefined;
    for (const { seq, rows: added } of scan.groups) {
      if (seq === firstLeftOut) break;
      const isEarly = seq > safe;
      if (isEarly && sent?.has(seq)) continue;
      const isFull = rows.length > 0 && rows.length + added.length > this.#options.pageSize;
      if (isFull || (isEarly && !this.acceptsEarlyRows)) {
        firstLeftOut = seq;
        break;
      }
      rows.push(...added);
      if (isEarly) this.#sent.push(...added.map(() => seq));
    }
    if (rows.length === 0 && firstLeftOut !== undefined && this.#grow(firstLeftOut, safe)) return undefined;
    const after = this.#cursor;
    this.#cursor = firstLeftOut !== undefined && firstLeftOut <= safe ? firstLeftOut - 1n : safe;
    if (sent !== undefined) this.#sent = this.#sent.filter((seq) => seq > this.#cursor);
    this.#limit = this.#usualLimit;
    const hasMoved = this.#cursor > after;
    const isRestDue = firstLeftOut !== undefined && (firstLeftOut <= safe || this.acceptsEarlyRows);
    this.#hasRest = isRestDue && (hasMoved || rows.length > 0);
    return { rows, cursor: String(this.#cursor), more: isRestDue && hasMoved };
  }

  /** Raises the limit so that all rows of `seq` may fit. Returns false if they must wait for the cursor. */
  #grow(seq: bigint, safe: bigint): boolean {
    if (seq > safe && (!this.acceptsEarlyRows || this.#limit > EARLY_ROWS_MAX)) return false;
    if (this.#limit > ROWS_PER_NUMBER_MAX)
      throw invalid(
        `at most ${ROWS_PER_NUMBER_MAX} rows may share a number, but more have the number ${seq}: ` +
          'give them new numbers, 500 rows at a time',
      );
    this.#limit = Math.min(this.#limit * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1);
    return true;
  }
}
