import { SeqError, show } from '../../base/errors.js';

/** What identifies the counters of a source. */
export type CounterKind = 'uid' | 'key';

/** The column layout of an imported table. */
export interface Columns {
  /** The zero-based indexes of the uid (or key) and number columns. */
  readonly uid: number;
  readonly seq: number;
  /** The number of columns. Any further fields must be blank. */
  readonly width: number;
  /** The number of fields in the first row, including trailing blank ones. */
  readonly fieldCount: number;
  /** The SQL names of the two columns, for the queries that errors suggest. */
  readonly names: { readonly uid: string; readonly seq: string };
  /** The index of the segment length column, or `undefined` if there is none or the table has column names. */
  readonly step: number | undefined;
}

/** Patterns for the names of the uid and number columns, best first, because several columns may match. */
const UID_NAMES = [
  /^uid$/,
  /^(?:biz_?(?:tag|type)|(?:user|account|member|customer|owner|player|tenant|chat|conversation|room|group|channel)(?:_?(?:id|uid|no|key))?)$/,
  /^(?:id|key|tag|(?:seq_|sequence_)?name)$/,
];
/** `id` is left out, because beside other columns it usually numbers the rows. */
const KEY_NAMES = [/^key$/, ...UID_NAMES.slice(0, 2), /^(?:tag|uuid|e_?mail|(?:seq_|sequence_)?name)$/];
const SEQ_NAMES = [
  /^seq$/,
  /^(?:max|(?:max|last|latest|highest|cur|curr|current|next)_?(?:(?:msg|message|order|issued|used)_?)?(?:id|seq|sequence|seq_?(?:id|no|num)|val|value|no|num|number|counter)|(?:seq|sequence)_?(?:id|no|num|number|val|value))$/,
  /^(?:val|value|num|number|counter)$/,
];
/** Names that are never inferred by elimination. A row count, for example, is too low if numbers were skipped. */
const OTHER_NAMES =
  /^(?:|id|row|index|count.*|(?:min|begin|start|first)(?:_.*)?|step|delta|remainder|increment.*|version|description|note|comment|remarks?|time|date|.*_(?:time|date|at))$/;

const DEFAULT_NAMES = { uid: 'name', seq: 'max_id' };

/** True if the row is a header, i.e. no field looks like a number, a date or a NULL. */
export function isHeader(cells: readonly string[]): boolean {
  return !cells.some((cell) => /^[^\p{L}]*\p{N}[^\p{L}]*$|^[\d.,]+e[+-]?\d+$|^\\N$/iu.test(cell));
}

/** Finds the columns by name. Throws INVALID_ARGUMENT, prefixed with `where`, if the names are ambiguous. */
export function columnsByName(header: readonly string[], where: string, kind: CounterKind): Columns {
  const names = header.map(normalizeName);
  const uid = bestOf(kind === 'uid' ? UID_NAMES : names.length === 2 ? [...KEY_NAMES, /^id$/] : KEY_NAMES, names);
  const seq = bestOf(SEQ_NAMES, names);
  const others = names.flatMap((name, at) => (OTHER_NAMES.test(name) || at === uid || at === seq ? [] : [at]));
  // A computed column is named after its expression, such as CASE or substr, so infer it by elimination.
  const [remaining] = others.length === 1 && (uid === undefined) !== (seq === undefined) ? others : [];
  const found = { uid: uid ?? remaining, seq: seq ?? remaining };
  if (found.uid === undefined || found.seq === undefined || found.uid === found.seq) {
    const rule = `name them ${kind} and seq, in the file or with AS in the query, or name each column with --columns`;
    throw invalid(`${where}: which column is the ${kind}, and which the number? there are ${header.map(show).join(', ')}: ${rule}`);
  }
  const sqlNames = { uid: sqlNameOf(header[found.uid]) ?? DEFAULT_NAMES.uid, seq: sqlNameOf(header[found.seq]) ?? DEFAULT_NAMES.seq };
  // In MyCat's table the number is the start of the last reserved range, not its end.
  const length = sqlNameOf(header[names.findIndex((name) => name.startsWith('increment'))]);
  if (length !== undefined) {
    const end = `${sqlNames.seq} + ${length}`;
    throw invalid(`${where}: numbers up to ${end} may be handed out: let the query print ${sqlNames.uid} AS ${kind}, ${end} AS seq`);
  }
  return { uid: found.uid, seq: found.seq, names: sqlNames, step: undefined, ...sizeOf(header) };
}

/** Assumes the order uid, number for a table without a header. Throws INVALID_ARGUMENT above three columns. */
export function columnsByPosition(cells: readonly string[], where: string, kind: CounterKind): Columns {
  const size = sizeOf(cells);
  if (size.width > 3) throw ambiguousColumns(size.width, where, kind);
  return { uid: 0, seq: 1, names: DEFAULT_NAMES, step: size.width === 3 ? 2 : undefined, ...size };
}

/**
 * Verifies that three unnamed columns are a segment table (`biz_tag, max_id, step`) and not, say, a row id, a uid and a
 * number. In a segment table all rows have the same step, and their ends differ by multiples of that step.
 */
export class SegmentRows {
  #first: { readonly end: bigint; readonly step: bigint; readonly where: string } | undefined;
  #count = 0;
  /** The location of the first row that does not fit a segment table. */
  #firstMismatch: string | undefined;

  add({ end, step }: { readonly end: bigint; readonly step: string }, where: string): void {
    const length = /^\d{1,10}$/.test(step) ? BigInt(step) : 0n;
    const first = (this.#first ??= { end, step: length, where });
    if (length < 2n || length !== first.step || end < length || (end - first.end) % length !== 0n) this.#firstMismatch ??= where;
    this.#count += 1;
  }

  /** Call after the last row. Throws INVALID_ARGUMENT if a row does not fit, or if there is only one row to go by. */
  finish(kind: CounterKind): void {
    const where = this.#firstMismatch ?? (this.#count === 1 ? this.#first?.where : undefined);
    if (where !== undefined) throw ambiguousColumns(3, where, kind);
  }
}

/** Returns the name if it is a plain SQL identifier, or `undefined` for an unnamed or computed column. */
function sqlNameOf(name: string | undefined): string | undefined {
  return name !== undefined && /^\w{1,64}$/.test(name) ? name : undefined;
}

function sizeOf(cells: readonly string[]): Pick<Columns, 'width' | 'fieldCount'> {
  return { width: cells.findLastIndex((cell) => cell !== '') + 1, fieldCount: cells.length };
}

/** Returns the index of the best-ranked name, or `undefined` if there is no match or a tie. */
function bestOf(ranks: readonly RegExp[], names: readonly string[]): number | undefined {
  for (const rank of ranks) {
    const found = names.flatMap((name, at) => (rank.test(name) ? [at] : []));
    if (found.length > 0) return found.length === 1 ? found[0] : undefined;
  }
  return undefined;
}

/** Normalises `MAX(id)`, `maxId` and `Max ID` to `max_id`. */
function normalizeName(name: string): string {
  return name
    .replaceAll(/(\p{Ll})(\p{Lu})/gu, '$1_$2')
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N}]+/gu, '_')
    .replaceAll(/^_|_$/g, '');
}

function ambiguousColumns(width: number, where: string, kind: CounterKind): SeqError {
  const rule = `select only ${kind} and number, add a header row (CSV HEADER), or name each column with --columns`;
  return invalid(`${where}: ${width} columns and no names, so which is the ${kind}, and which the number? ${rule}`);
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
