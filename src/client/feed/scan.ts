import { invalid, show } from '../../base/errors.ts';
import type { RecentRange } from '../../model/recent.ts';
import { cursorOf } from '../options.ts';
import { type Gap, gapIn } from './gaps.ts';

const SEQ_RULE = "a row's seq must be a bigint, a safe integer or a decimal string";

/** The rows that share a number. */
export interface RowGroup<Row> {
  readonly seq: bigint;
  readonly rows: Row[];
}

interface ScanTerms<Row> {
  /** The scan begins above this number, which is the device's cursor unless it skips rows. */
  readonly cursor: bigint;
  readonly limit: number;
  /** How far the cursor may go. It must be known BEFORE the first read begins. */
  readonly safe: bigint;
  /** The numbers that the cursor passes only with a row, in order. They must be known BEFORE the first read too. */
  readonly recent: readonly RecentRange[];
  /** The counter's highest number. */
  readonly latest: bigint;
  readonly seqOf: (row: Row) => unknown;
}

/**
 * Checks and collects the rows for one page. A database may cut its answers by size, so a short result is the end only
 * if it is empty, or ends at `safe` or at `latest`. A further read adds no row that is recent or above `safe`, because
 * that may be an edit of a collected one.
 */
export class Scan<Row> {
  readonly terms: ScanTerms<Row>;
  /** Ordered by number. */
  readonly groups: RowGroup<Row>[] = [];
  #rowCount = 0;
  readonly #seqs = new Set<bigint>();
  /** The first number that a further read has returned, but could not add. */
  #unsafeSeq: bigint | undefined;
  /** Kept until the next result is added. */
  #found: { readonly gap: Gap | undefined } | undefined;

  constructor(terms: ScanTerms<Row>) {
    this.terms = terms;
  }

  /** The highest number so far, above which the next read begins. */
  get after(): bigint {
    return this.groups.at(-1)?.seq ?? this.terms.cursor;
  }

  /** The first number whose rows may be missing, or `undefined` at the end. The limit may have split the last one. */
  get firstLeftOut(): bigint | undefined {
    return this.#unsafeSeq ?? (this.#rowCount >= this.terms.limit ? this.after : undefined);
  }

  /** The recent numbers up to `safe` for which no row was returned, or `undefined` if there are none. */
  get gap(): Gap | undefined {
    this.#found ??= { gap: gapIn(this.#seqs, this.terms) };
    return this.#found.gap;
  }

  /** How far the cursor may go, if the scan has come that far. */
  get passed(): bigint {
    const { gap } = this;
    return gap === undefined ? this.terms.safe : gap.first - 1n;
  }

  /** Adds the result of a read above `after`. Throws INVALID_ARGUMENT. */
  add(result: readonly Row[]): 'complete' | 'incomplete' {
    const { after } = this;
    const isFurtherRead = this.groups.length > 0;
    const seqs = this.#seqsOf(result);
    if (seqs.length === 0) return 'complete';
    this.#found = undefined;
    for (const [at, seq] of seqs.entries()) {
      const [row, last] = [result[at] as Row, this.groups.at(-1)];
      if (seq <= after) throw invalid(`a read must return only rows above \`after\`, which is ${after}, got ${seq}`);
      this.#seqs.add(seq);
      if (isFurtherRead && this.#mayBeNew(seq)) {
        this.#unsafeSeq = seq;
        break;
      }
      if (last === undefined || seq > last.seq) this.groups.push({ seq, rows: [row] });
      else if (seq === last.seq) last.rows.push(row);
      else throw invalid(`a read must order its rows by number, got ${seq} after ${last.seq}`);
    }
    this.#rowCount += seqs.length;
    const { safe, latest } = this.terms;
    return this.firstLeftOut !== undefined || this.after === safe || this.after >= latest ? 'complete' : 'incomplete';
  }

  /** Whether the row of this number may have become visible since the first read. */
  #mayBeNew(seq: bigint): boolean {
    return seq > this.terms.safe || this.terms.recent.some(({ first, last }) => first <= seq && seq <= last);
  }

  #seqsOf(result: readonly Row[]): bigint[] {
    const { limit, seqOf } = this.terms;
    if (!Array.isArray(result)) throw invalid(`a read must return an array of rows, got ${show(result)}`);
    if (result.length > limit)
      throw invalid(`a read must return at most its limit of ${limit} rows, got ${result.length}`);
    const seqs: bigint[] = [];
    for (const row of result) {
      const given = seqOf(row);
      const seq = cursorOf(isExactInteger(given) ? String(given) : given);
      if (seq === undefined)
        throw invalid(`${SEQ_RULE}, got ${describe(given)}: convert it with the feed's option seq`);
      seqs.push(seq);
    }
    return seqs;
  }
}

/**
 * Recognises the Long of the drivers for Cassandra and MongoDB, and DynamoDB's NumberValue. Others may have rounded.
 */
function isExactInteger(value: unknown): boolean {
  return typeof value === 'object' && value !== null && ('__isLong__' in value || classOf(value) === 'NumberValue');
}

function describe(value: unknown): string {
  return typeof value === 'object' && value !== null ? `${show(value)} of the class ${classOf(value)}` : show(value);
}

function classOf(value: object): string | undefined {
  return (value.constructor as { readonly name?: string } | undefined)?.name;
}
