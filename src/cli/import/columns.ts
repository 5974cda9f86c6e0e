import { SeqError, show } from '../../base/errors.js';

/** Which fields of a row count. */
export interface Columns {
  /** Both from 0. */
  readonly uid: number;
  readonly seq: number;
  /** How many columns there are; fields behind them are blank. */
  readonly width: number;
  /** How many fields the first row has, blank ones at its end included. */
  readonly fieldCount: number;
  /** What a query calls the two. */
  readonly names: { readonly uid: string; readonly seq: string };
  /** The column that holds how long a segment is. Undefined: there is none, or names say what the others are. */
  readonly step: number | undefined;
}

/** What columns are called that hold the uid, and those that hold the number: a better name first, as a table has several that would do. */
const UID_NAMES = [
  /^uid$/,
  /^(?:biz_?(?:tag|type)|(?:user|account|member|customer|owner|player|tenant|chat|conversation|room|group|channel)(?:_?(?:id|uid|no|key))?)$/,
  /^(?:id|key|tag|(?:seq_|sequence_)?name)$/,
];
const SEQ_NAMES = [
  /^seq$/,
  /^(?:max|(?:max|last|latest|highest|cur|curr|current|next)_?(?:(?:msg|message|order|issued|used)_?)?(?:id|seq|sequence|seq_?(?:id|no|num)|val|value|no|num|number|counter)|(?:seq|sequence)_?(?:id|no|num|number|val|value))$/,
  /^(?:val|value|num|number|counter)$/,
];
/** Names of columns that hold neither, though nothing else may be left. A count is too low wherever numbers were skipped. */
const OTHER_NAMES =
  /^(?:|id|row|index|count.*|(?:min|begin|start|first)(?:_.*)?|step|delta|remainder|increment.*|version|description|note|comment|remarks?|time|date|.*_(?:time|date|at))$/;

const UNNAMED = { uid: 'name', seq: 'max_id' };

/** True for a row that says what its columns are: no field of it could be a number, a date or a NULL. */
export function isHeader(cells: readonly string[]): boolean {
  return !cells.some((cell) => /^[^\p{L}]*\p{N}[^\p{L}]*$|^[\d.,]+e[+-]?\d+$|^\\N$/iu.test(cell));
}

/** By the names in a header. Throws INVALID_ARGUMENT, with `where`, unless they say which column is which. */
export function columnsNamed(header: readonly string[], where: string): Columns {
  const names = header.map(plain);
  const uid = bestOf(UID_NAMES, names);
  const seq = bestOf(SEQ_NAMES, names);
  const others = names.flatMap((name, at) => (OTHER_NAMES.test(name) || at === uid || at === seq ? [] : [at]));
  // Queries name one of the two after what they compute, such as CASE or substr.
  const [left] = others.length === 1 && (uid === undefined) !== (seq === undefined) ? others : [];
  const found = { uid: uid ?? left, seq: seq ?? left };
  if (found.uid === undefined || found.seq === undefined || found.uid === found.seq) {
    const rule = 'name them uid and seq, in the file or with AS in the query, or say what each column is with --columns';
    throw invalid(`${where}: which column is the uid, and which the number? there are ${header.map(show).join(', ')}: ${rule}`);
  }
  const called = { uid: columnIn(header[found.uid]) ?? UNNAMED.uid, seq: columnIn(header[found.seq]) ?? UNNAMED.seq };
  // Of MyCat: the number is where the last range begins.
  const length = columnIn(header[names.findIndex((name) => name.startsWith('increment'))]);
  if (length !== undefined) {
    const end = `${called.seq} + ${length}`;
    throw invalid(`${where}: numbers up to ${end} may be handed out: let the query print ${called.uid} AS uid, ${end} AS seq`);
  }
  return { uid: found.uid, seq: found.seq, names: called, step: undefined, ...sizeOf(header) };
}

/** By the first row where there are no names: uid, then number. Throws INVALID_ARGUMENT, with `where`, when there may be another order. */
export function columnsUnnamed(cells: readonly string[], where: string): Columns {
  const size = sizeOf(cells);
  if (size.width > 3) throw unnamed(size.width, where);
  return { uid: 0, seq: 1, names: UNNAMED, step: size.width === 3 ? 2 : undefined, ...size };
}

/**
 * Three columns without names are a segment table (`biz_tag, max_id, step`) or anything else, such as a row's own id, a uid and a number. All rows together
 * tell: segments of one length end a whole number of lengths apart.
 */
export class SegmentRows {
  #first: { readonly end: bigint; readonly step: bigint; readonly where: string } | undefined;
  #count = 0;
  /** Of the first row that is in no segment table. */
  #other: string | undefined;

  add({ end, step }: { readonly end: bigint; readonly step: string }, where: string): void {
    const length = /^\d{1,10}$/.test(step) ? BigInt(step) : 0n;
    const first = (this.#first ??= { end, step: length, where });
    if (length < 2n || length !== first.step || end < length || (end - first.end) % length !== 0n) this.#other ??= where;
    this.#count += 1;
  }

  /** After the last row. Throws INVALID_ARGUMENT with the first row that does not fit; one alone would fit anything. */
  finish(): void {
    const where = this.#other ?? (this.#count === 1 ? this.#first?.where : undefined);
    if (where !== undefined) throw unnamed(3, where);
  }
}

/** The name as a query has it. Undefined: it has none, or is computed. */
function columnIn(name: string | undefined): string | undefined {
  return name !== undefined && /^\w{1,64}$/.test(name) ? name : undefined;
}

function sizeOf(cells: readonly string[]): Pick<Columns, 'width' | 'fieldCount'> {
  return { width: cells.findLastIndex((cell) => cell !== '') + 1, fieldCount: cells.length };
}

/** The best name that is there. Undefined: none, or two that are as good as each other. */
function bestOf(ranks: readonly RegExp[], names: readonly string[]): number | undefined {
  for (const rank of ranks) {
    const found = names.flatMap((name, at) => (rank.test(name) ? [at] : []));
    if (found.length > 0) return found.length === 1 ? found[0] : undefined;
  }
  return undefined;
}

/** `MAX(id)`, `maxId` and `Max ID` are one name: max_id. */
function plain(name: string): string {
  return name
    .replaceAll(/(\p{Ll})(\p{Lu})/gu, '$1_$2')
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N}]+/gu, '_')
    .replaceAll(/^_|_$/g, '');
}

function unnamed(width: number, where: string): SeqError {
  const rule = 'let the query print two, uid and number, or names above them (CSV HEADER), or say what each is with --columns';
  return invalid(`${where}: ${width} columns and no names, so which is the uid, and which the number? ${rule}`);
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
