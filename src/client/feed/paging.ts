import { invalid } from '../../base/errors.ts';
import { SKIP_MAX_MS } from './gaps.ts';
import { type Position, resumeOf, SENT_ROWS_MAX, type Skip } from './position.ts';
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
  /** The device has all rows up to this number. A decimal string. Pass `resume` to the next call instead. */
  readonly cursor: string;
  /**
   * What to pass to the next call for the same id. It names the cursor, and the early rows that the device has. It is
   * opaque, and safe in a URL. positionOf() returns its cursor.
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
  readonly #checksum: string;
  #cursor: bigint;
  /** Whether the device has brought no `resume`, and has received nothing yet. */
  #isNew: boolean;
  #purgedAtStart: bigint;
  #skip: Skip | undefined;
  /** The rows above the cursor that the device has received. */
  readonly #sent: SentRows;
  /** The counts of all those rows, and of the ones that were above the stable number at the last read. */
  #counts: { all: number; unstable: number };
  /** How many rows a read takes beyond those that the device has. */
  #room: number;
  #hasRest = false;

  constructor({ position, checksum }: { position: Position; checksum: string }, options: PagingOptions<Row>) {
    const { cursor, early } = position;
    this.#options = options;
    this.#checksum = checksum;
    this.#cursor = cursor;
    this.#isNew = position.resume === undefined;
    this.#purgedAtStart = position.purged;
    this.#skip = position.skip;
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

  /** Returns the skip that a read at this wall time may use. Another process with a wrong clock may have set it. */
  skipAt(wallMs: number): Skip | undefined {
    const skip = this.#skip;
    const isValid = skip && skip.upTo > this.#cursor && wallMs < skip.untilMs && skip.untilMs <= wallMs + SKIP_MAX_MS;
    return isValid ? skip : undefined;
  }

  /** Whether a scan has found only rows that the device has, and cannot move its cursor. */
  findsNothingNew(scan: Scan<Row>): boolean {
    return this.#passedBy(scan) === this.#cursor && scan.groups.every(({ seq }) => this.#sent.has(seq));
  }

  /** Whether a scan may move the cursor past a purged row. Recent numbers that all have rows hide none. */
  mayPassPurge(scan: Scan<Row>, { isNextRecent }: { readonly isNextRecent: boolean }): boolean {
    const passed = this.#passedBy(scan);
    if (this.#isNew || passed <= this.#cursor) return false;
    return !isNextRecent || scan.groups[Number(passed - this.#cursor) - 1]?.seq !== passed;
  }

  /**
   * Takes the highest purged number, and returns whether the device may have missed a tombstone. A number above `safe`
   * is judged later, because a writer can still add a tombstone below it. No cursor passes it meanwhile.
   */
  hasMissedPurge({ purged, safe }: { readonly purged: bigint; readonly safe: bigint }): boolean {
    if (this.#isNew) this.#purgedAtStart = purged < safe ? purged : safe;
    return purged <= safe && purged > this.#cursor && purged > this.#purgedAtStart;
  }

  /** Starts a new device at this cursor, and returns its `resume`. */
  startAt(cursor: bigint): string {
    this.#cursor = cursor;
    return this.#pageOf([], { more: false }).resume;
  }

  /**
   * Makes a page from a complete scan. Returns `undefined` if that needs a higher limit. Throws INVALID_ARGUMENT.
   * With `skipUntilMs`, the reads until then may leave out what the device has behind the gap.
   */
  cut(scan: Scan<Row>, skipUntilMs: number | undefined): Page<Row> | undefined {
    const passed = this.#passedBy(scan);
    const { safe, limit } = scan.terms;
    const highestBefore = this.#sent.ranges.at(-1)?.last ?? 0n;
    // A resume says which numbers the device has, but not how many rows share them.
    for (const { seq, rows: found } of scan.groups) if (this.#sent.has(seq)) this.#sent.add(seq, found.length);
    this.#recount(safe);
    const { rows, firstLeftOut } = this.#take(scan, passed);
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
    this.#isNew &&= !hasMoved && rows.length === 0;
    if (rows.length > 0 || scan.terms.cursor === after) {
      // A number that this page's rows have overtaken is read once more, because its row may be just a moment late.
      const upTo = lowestOf(this.#sent.endOfRange(highestBefore), safe, (firstLeftOut ?? safe + 1n) - 1n);
      const isSkipping = skipUntilMs !== undefined && upTo > this.#cursor && this.#cursor === passed;
      this.#skip = isSkipping ? { upTo, untilMs: skipUntilMs } : undefined;
    }
    return this.#pageOf(rows, { more });
  }

  /** A scan that has skipped rows never moves the cursor. */
  #passedBy(scan: Scan<Row>): bigint {
    return scan.terms.cursor === this.#cursor ? scan.passed : this.#cursor;
  }

  /** Returns the rows to send, and the first number that it or the scan has left out. */
  #take(scan: Scan<Row>, passed: bigint): { rows: Row[]; firstLeftOut: bigint | undefined } {
    const { firstLeftOut, terms } = scan;
    const rows: Row[] = [];
    for (const { seq, rows: added } of scan.groups) {
      if (seq === firstLeftOut) break;
      const isEarly = seq > passed;
      if (isEarly && this.#sent.has(seq)) continue;
      const isFull = rows.length > 0 && rows.length + added.length > this.#options.pageSize;
      if (isFull || (isEarly && !this.#accepts({ isStable: seq <= terms.safe }))) return { rows, firstLeftOut: seq };
      rows.push(...added);
      if (isEarly) this.#noteSent(seq, added.length, terms.safe);
    }
    return { rows, firstLeftOut };
  }

  #pageOf(rows: Row[], { more }: { readonly more: boolean }): Page<Row> {
    const resume = resumeOf({
      cursor: this.#cursor,
      early: this.#sent.ranges,
      checksum: this.#checksum,
      purged: this.#purgedAtStart,
      skip: this.#skip,
    });
    return { rows, cursor: String(this.#cursor), resume, more };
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

export function lowestOf(...numbers: bigint[]): bigint {
  return numbers.reduce((lowest, number) => (number < lowest ? number : lowest));
}
