import { invalid, show } from '../../base/errors.js';
import { cursorOf } from '../options.js';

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

/** The rows that share a number. */
interface RowGroup<Row> {
  readonly seq: bigint;
  readonly rows: Row[];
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

  /** How many rows the next read must ask for. */
  get limit(): number {
    return this.#limit;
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

  /**
   * Makes a page from the result of a read that began after `safe` was known, and moves the cursor no further than
   * that. Returns `undefined` if the read must be repeated with the new limit. Throws INVALID_ARGUMENT.
   */
  cut(result: readonly Row[], safe: bigint): Page<Row> | undefined {
    const groups = this.#group(result);
    // The limit may have cut off rows of the last number.
    let firstLeftOut = result.length === this.#limit ? groups.pop()?.seq : undefined;
    const rows: Row[] = [];
    const sent = new Set(this.#sent);
    for (const { seq, rows: added } of groups) {
      const isEarly = seq > safe;
      if (isEarly && sent.has(seq)) continue;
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
    this.#sent = this.#sent.filter((seq) => seq > this.#cursor);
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
      throw invalid(`at most ${ROWS_PER_NUMBER_MAX} rows may share a number, but more have the number ${seq}`);
    this.#limit = Math.min(this.#limit * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1);
    return true;
  }

  #group(result: readonly Row[]): RowGroup<Row>[] {
    if (!Array.isArray(result)) throw invalid(`a read must return an array of rows, got ${show(result)}`);
    if (result.length > this.#limit)
      throw invalid(`a read must return at most its limit of ${this.#limit} rows, got ${result.length}`);
    const groups: RowGroup<Row>[] = [];
    for (const row of result) {
      const given = this.#options.seqOf(row);
      const seq = cursorOf(given);
      const last = groups.at(-1);
      if (seq === undefined)
        throw invalid(`a row's seq must be a bigint, a safe integer or a decimal string, got ${show(given)}`);
      if (seq <= this.#cursor) throw invalid(`a read must return only rows above ${this.#cursor}, got ${seq}`);
      if (last === undefined || seq > last.seq) groups.push({ seq, rows: [row] });
      else if (seq === last.seq) last.rows.push(row);
      else throw invalid(`a read must order its rows by number, got ${seq} after ${last.seq}`);
    }
    return groups;
  }
}
