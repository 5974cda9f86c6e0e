import { invalid, type SeqError, show } from '../../base/errors.ts';
import { isName } from './counters.ts';
import { type ColumnSample, isCandidate, otherMeaningOf } from './number-column.ts';

/** What identifies the counters of a source. */
export type CounterKind = 'uid' | 'key';

/** The column layout of an imported table. */
export interface ImportColumns {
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
  new RegExp(
    '^(?:biz_?(?:tag|type)' +
      '|(?:user|account|member|customer|owner|player|tenant|chat|conversation|room|group|channel)' +
      '(?:_?(?:id|uid|no|key))?)$',
  ),
  /^(?:id|key|tag|(?:seq_|sequence_)?name)$/,
];
/** `id` is left out, because beside other columns it usually numbers the rows. */
const KEY_NAMES = [/^key$/, ...UID_NAMES.slice(0, 2), /^(?:tag|slug|uuid|e_?mail|(?:seq_?|sequence_?)?name)$/];
const SEQ_NAMES = [
  /^seq$/,
  new RegExp(
    '^(?:max|(?:max|last|latest|highest|cur|curr|current|next)_?(?:(?:msg|message|order|issued|used)_?)?' +
      '(?:id|seq|sequence|seq_?(?:id|no|num)|val|value|no|num|number|counter)' +
      '|(?:seq|sequence)_?(?:id|no|num|number|val|value))$',
  ),
  /^(?:val|value|num|number|counter)$/,
];
/** Names that are never inferred by elimination. A row count, for example, is too low if numbers were skipped. */
const OTHER_NAMES = new RegExp(
  '^(?:|id|row|index|count.*|cnt|(?:min|begin|start|first|sum|avg)(?:_.*)?|step|delta|remainder|increment.*' +
    '|v|version|status|state|description|note|comment|remarks?|time|date|timestamp|created|updated|modified' +
    '|ttl|expected_rows|.*_(?:time|date|at|by|count))$',
);
/** Names that only a table of sequences has, so they are the name of the counter whatever stands beside them. */
const SEQUENCE_NAMES = /^(?:biz_?(?:tag|type)|seq(?:uence)?_?name)$/;
/** Names that often describe a row instead of identifying it. */
const WEAK_NAMES = /^(?:id|key|tag|slug|uuid|e_?mail|name|owner.*|tenant.*)$/;
/** Unknown names that may identify a row. */
const ID_NAMES = /(?:^|_)(?:id|uid|uuid|guid|pk|key|no|code|sku|phone|mobile)$/;
/** Unknown names that never identify a row. */
const LABEL_NAMES = /^(?:title|label|nickname|display_name|desc|memo)$/;
/** The optional column in which a query states how many rows it has. */
const EXPECTED_ROWS = 'expected_rows';
/** How many names of a header an error lists. */
const NAMES_SHOWN_MAX = 20;
/** How many columns an error searches for candidates. */
const COLUMNS_SEARCHED_MAX = 100;

const DEFAULT_NAMES = { uid: 'name', seq: 'max_id' };

/** True if the row may be a header, i.e. no field looks like a number, a date or a NULL. */
export function isHeader(cells: readonly string[]): boolean {
  return !cells.some((cell) => (/\p{N}/u.test(cell) && !/\p{L}/u.test(cell)) || /^[\d.,]+e[+-]?\d+$|^\\N$/i.test(cell));
}

/** True if the row has a known name for both columns. */
export function isKnownHeader(cells: readonly string[]): boolean {
  const names = cells.map(normalizeName);
  return (
    isHeader(cells) && [[...KEY_NAMES, /^id$/], SEQ_NAMES].every((ranks) => names.some((name) => isKnown(ranks, name)))
  );
}

/** Returns the index of the column in which the source states its number of rows, or -1. */
export function expectedRowsColumn(header: readonly string[]): number {
  return header.map(normalizeName).indexOf(EXPECTED_ROWS);
}

/** The names of a table's columns, and its first row of data, which is empty if there is none. */
interface TableHead {
  readonly header: readonly string[];
  readonly firstRow: readonly string[];
  /** True if the names come from --columns. */
  readonly isDeclared: boolean;
}

/**
 * Finds the columns by name. Throws INVALID_ARGUMENT, prefixed with `where`, if the names are ambiguous or select a
 * column that is not the counter's value.
 */
export function columnsByName(
  { header, firstRow, isDeclared }: TableHead,
  where: string,
  kind: CounterKind,
): ImportColumns {
  const table = header.map((title, at) => ({ at, title, name: normalizeName(title), value: firstRow[at] ?? '' }));
  const [uid, seq] = selectByName(table, kind);
  const refusal = (problem: string): SeqError => invalid(`${where}: ${problem} ${adviceFor(table, uid, kind)}`);
  if (uid === undefined || seq === undefined || uid === seq)
    throw refusal(`which column is the ${kind}, and which the number? there are ${titlesOf(table)}:`);
  const meaning = otherMeaningOf(seq, table);
  if (meaning !== undefined)
    throw refusal(`${show(seq.title)} looks like ${meaning}, not the counter's value (columns: ${titlesOf(table)}):`);

  // The first row rules some rivals out: text is no number, and an id that starts at 1 only numbers the rows.
  const others = isDeclared || firstRow.length === 0 ? [] : table.filter((other) => other !== uid && other !== seq);
  if (others.some((other) => rivalsNumber(other, seq))) throw refusal('two columns may be the number:');
  const names = { uid: sqlNameOf(uid.title) ?? DEFAULT_NAMES.uid, seq: sqlNameOf(seq.title) ?? DEFAULT_NAMES.seq };
  // In MyCat's table the number is the start of the last reserved range, not its end.
  const length = sqlNameOf(table.find(({ name }) => name.startsWith('increment'))?.title);
  if (length !== undefined) {
    const end = `${names.seq} + ${length}`;
    throw invalid(
      `${where}: numbers up to ${end} may be allocated: let the query print ${names.uid} AS ${kind}, ${end} AS seq, ` +
        `or select ${show(seq.title)} with --columns if no number above it is in use`,
    );
  }
  const rival = others.find((other) => rivalsName(other, uid, kind));
  if (rival !== undefined) {
    const choices = [uid, rival].map((each) => `${flagFor(table, { uid: each, seq }, kind)} for ${show(each.title)}`);
    throw invalid(`${where}: two columns may be the ${kind}: give ${choices.join(', or ')}`);
  }
  return { uid: uid.at, seq: seq.at, names, step: undefined, ...sizeOf(header) };
}

function selectByName(
  table: readonly ColumnSample[],
  kind: CounterKind,
): [uid: ColumnSample | undefined, seq: ColumnSample | undefined] {
  const names = table.map(({ name }) => name);
  const seq = bestOf(SEQ_NAMES, names);
  const uid = bestOf(kind === 'uid' ? UID_NAMES : mayIdBeKey(table, seq) ? [...KEY_NAMES, /^id$/] : KEY_NAMES, names);
  // A computed column is named after its expression, such as CASE or substr, so infer it by elimination. An id, a count
  // or a version is never inferred, but it may be the missing column, so it prevents the inference.
  const doubtful = uid === undefined ? /^id$/ : /^(?:id|version|cnt|count.*|.*_count)$/;
  const others = names.flatMap((name, at) =>
    at === uid || at === seq || (OTHER_NAMES.test(name) && !doubtful.test(name)) ? [] : [at],
  );
  const remaining = others.length === 1 ? others.find((at) => !OTHER_NAMES.test(names[at] ?? '')) : undefined;
  const counter = table[uid ?? remaining ?? -1];
  return [counter !== undefined && isSetting(counter) ? undefined : counter, table[seq ?? remaining ?? -1]];
}

/** True beside only the number. Beside metadata too, if the id is text or MongoDB's `_id`, which numbers no rows. */
function mayIdBeKey(table: readonly ColumnSample[], seq: number | undefined): boolean {
  if (table.filter(({ name }) => name !== EXPECTED_ROWS).length === 2) return true;
  const isNaming = table.some(({ name, title, value }) => name === 'id' && (title === '_id' || isName(value)));
  return isNaming && table.every(({ at, name }) => at === seq || OTHER_NAMES.test(name));
}

/** Names the candidates for the number. It spells out --columns only if the uid or key is beyond doubt. */
function adviceFor(table: readonly ColumnSample[], uid: ColumnSample | undefined, kind: CounterKind): string {
  const searched = table.slice(0, COLUMNS_SEARCHED_MAX);
  const others = searched.filter((column) => column !== uid);
  const candidates = others.filter((column) => isCandidate(column, table));
  const rule =
    `name them ${kind} and seq, in the file, with AS in the query, or with --columns (- skips a column); ` +
    'if this line is a title, remove it';
  if (candidates.length === 0)
    return searched.some((column) => otherMeaningOf(column, table) === 'a block number')
      ? 'let the query print (block number + 1) * block size AS seq, where a hi/lo block has max_lo + 1 ids; ' +
          'use --columns only for a column that holds ids'
      : `select the ${kind} and the highest allocated number, and ${rule}`;
  const caution = table.some(({ name }) => name === 'increment') ? '; add the increment if it reserves a range' : '';
  if (uid === undefined || others.some((other) => !candidates.includes(other) && rivalsName(other, uid, kind)))
    return `the number may be ${titlesOf(candidates)}${caution}; choose both columns, and ${rule}`;
  const choices = candidates.map((seq) => `${flagFor(table, { uid, seq }, kind)} for ${show(seq.title)}`);
  return `give ${choices.join(', or ')}, if no number above it is in use${caution}`;
}

function flagFor(
  table: readonly ColumnSample[],
  { uid, seq }: Record<'uid' | 'seq', ColumnSample>,
  kind: CounterKind,
): string {
  return `--columns=${table.map((each) => (each === uid ? kind : each === seq ? 'seq' : '-')).join(',')}`;
}

function titlesOf(columns: readonly ColumnSample[]): string {
  return columns
    .slice(0, NAMES_SHOWN_MAX)
    .map(({ title }) => show(title))
    .join(', ');
}

function isSetting(column: ColumnSample): boolean {
  return otherMeaningOf(column, []) === 'a setting' && !ID_NAMES.test(column.name) && !isName(column.value);
}

function rivalsName(other: ColumnSample, chosen: ColumnSample, kind: CounterKind): boolean {
  const { at, name, value } = other;
  if (chosen.name === kind || SEQUENCE_NAMES.test(chosen.name) || (kind === 'uid' && !/^\d+$/.test(value)))
    return false;
  // As text, a `customer` may be a name, whereas a `customer_id` identifies.
  const isWeak = WEAK_NAMES.test(chosen.name) || (kind === 'key' && !/(?:id|no|key)$/.test(chosen.name));
  if (name === 'id') return !(isWeak ? /^[01]$/ : /^\d+$/).test(value);
  if (OTHER_NAMES.test(name) || LABEL_NAMES.test(name) || isKnown(SEQ_NAMES, name)) return false;
  if (isKnown(KEY_NAMES, name) || ID_NAMES.test(name)) return true;
  // Digits to the right of a key are usually a setting of its counter.
  return isWeak && !isSetting(other) && (kind === 'uid' || isName(value) || at < chosen.at);
}

function rivalsNumber(other: ColumnSample, chosen: ColumnSample): boolean {
  const { name, value } = other;
  const mayBeNumber = isKnown(SEQ_NAMES, name) ? !isName(value) : /^\d+$/.test(value);
  if (!mayBeNumber || isKnown(KEY_NAMES, name) || name === EXPECTED_ROWS) return false;
  // A first column that starts at 1 may only number the rows, whatever its name.
  if (chosen.at === 0 && chosen.value === '1') return true;
  if (chosen.at === 0 && /^seq.*id$/.test(chosen.name) && isCandidate(other, [])) return true;
  // `seq` beats a `value`, and `max_id` beats an unknown name, but a name of the next rank is too close to rule out.
  return !OTHER_NAMES.test(name) && rankOf(SEQ_NAMES, name) <= rankOf(SEQ_NAMES, chosen.name) + 1;
}

/** Assumes the order uid, number for a table without a header. Throws INVALID_ARGUMENT above three columns. */
export function columnsByPosition(cells: readonly string[], where: string, kind: CounterKind): ImportColumns {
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
    if (length < 2n || length !== first.step || end < length || (end - first.end) % length !== 0n)
      this.#firstMismatch ??= where;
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

function sizeOf(cells: readonly string[]): Pick<ImportColumns, 'width' | 'fieldCount'> {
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

/** Returns the index of the first pattern that matches, or the number of patterns if none does. */
function rankOf(ranks: readonly RegExp[], name: string): number {
  const rank = ranks.findIndex((pattern) => pattern.test(name));
  return rank === -1 ? ranks.length : rank;
}

function isKnown(ranks: readonly RegExp[], name: string): boolean {
  return ranks.some((pattern) => pattern.test(name));
}

/** Normalises `MAX(id)`, `maxId` and `Max ID` to `max_id`. */
function normalizeName(name: string): string {
  // Spring Data and the .NET driver add a document's type, whereas a plain `class` or `t` may be the key.
  if (name === '_class' || name === '_t') return '';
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
