import { pipeline } from 'node:stream';
import { CsvError, parse } from 'csv-parse';
import { invalid, SeqError, show } from '../../base/errors.ts';
import { quoteName } from '../../base/quote.ts';
import { LINE_CHARS_MAX } from '../../base/text-file.ts';
import { AlignedTable, beginsAlignedTable, EXPORT_ADVICE, rejectOtherLayouts } from './aligned-table.ts';
import {
  type ImportColumns,
  columnsByName,
  columnsByPosition,
  type CounterKind,
  expectedRowsColumn,
  isHeader,
  isKnownHeader,
  SegmentRows,
} from './columns.ts';
import { isName, type Pair, parseKeyPair, parsePair, quotedOrPlaceholder } from './counters.ts';
import { DamagedKeys } from './damaged-keys.ts';
import { type DoubtPolicy, raiseDoubt } from './doubts.ts';
import { decodeInput } from './input.ts';
import { isTypeLimit } from './number-column.ts';

/** How much text is searched for the separator and for a header below a title. */
const LOOK_AHEAD_CHARS = 65_536;
const TITLE_LINES_MAX = 20;
/** What stands in the number column of a row of data that has no readable number. No header looks like this. */
const NO_HEADER = /^(?:|null|none|nan|n\/?a|[^\p{L}]*|#.*|\d.*|[<([]null[>)\]])$/iu;
const NUMBER_OR_NULL = /^(?:\d+(?:[. ]\d{3})*(?:\.\d+)?(?:e\+?\d+)?|null|\\N)$/i;
/** The label of a spreadsheet's last row. */
const TOTAL = /^(?:(?:grand |sub)?totals?|sum|summe|gesamt|合计|总计):?$/i;
/** Row counts at which database clients cut a result by default, and spreadsheets with or without a header. */
const CLIENT_LIMITS: ReadonlySet<number> = new Set([
  200, 500, 1_000, 2_000, 10_000, 65_535, 65_536, 1_048_575, 1_048_576,
]);
/** A title that speaks of missing rows, or that may be a row: it has colour codes, or ends with a field of digits. */
const DOUBTFUL_TITLE = [
  /\b(?:truncated|limit(?:ed)?|incomplete|partial|filtered|(?:first|top|page) \d|\d of \d)/i,
  /(?!\t)\p{Cc}/u,
  /[^\t;|,][\t;|,] *(?:"\d[\d,.' ]*"|\d+(?:'\d{3})+)$/,
];
/** Separators in order of preference. A tab is never part of a number or name, whereas a comma often is. */
const SEPARATORS = ['\t', ';', '|', ','];
/** An SQL dump begins with a comment or a statement, and has a banner or a statement about a table. */
const DUMP_START =
  /^\s*(?:--|\/\*|#|PGDMP|(?:SET|USE|PRAGMA|BEGIN|START|DROP|CREATE|LOCK|INSERT|REPLACE|COPY|SELECT)\b)/i;
const DUMP_LINE =
  /^(?:PGDMP|-- \w+(?:SQL|DB) .*dump|CREATE TABLE .*\(|(?:INSERT|REPLACE) INTO |COPY .* stdin|SELECT \S*setval\()/i;
/** The backslash escapes of PostgreSQL's COPY and of mysql -B. */
const ESCAPES: Readonly<Record<string, string>> = {
  '\\': '\\',
  0: '\0',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
};

/** The origin of a table with keys. A database escapes tab-separated text, and never quotes it. */
export type KeyOrigin = 'database' | 'unknown';

export interface TableInput extends DoubtPolicy {
  readonly chunks: AsyncIterable<Uint8Array | string>;
  /** The name of the input in error messages. */
  readonly name: string;
  /** The column names from --columns, if given. */
  readonly columns?: readonly string[] | undefined;
  /** `undefined` if the table has uids. */
  readonly keys?: KeyOrigin | undefined;
  /** True if keys that look damaged are imported as they are, with a warning. */
  readonly hasVerbatimKeys?: boolean;
  /** Called once with the two columns that are read: their names in the header, or else their one-based positions. */
  readonly onColumns?: (columns: { readonly counter: string; readonly seq: string }) => void;
}

interface Row {
  /** The one-based line on which the row starts. */
  readonly line: number;
  /** The trimmed fields, of which at least one is not empty. */
  readonly cells: readonly string[];
  /** The fields before trimming, and the text of the whole row. Only CSV with keys has the text. */
  readonly fields: readonly string[];
  readonly raw: string;
  readonly separator: string;
  readonly isAligned: boolean;
}

/**
 * Reads uids and numbers from a text table: CSV with any common separator, PostgreSQL's COPY, or the output of psql or
 * mysql. A header row identifies the columns; without one they are uid and number. Throws INVALID_ARGUMENT for every
 * ambiguous row, because skipping it would leave a counter too low.
 */
export async function* pairsOf(input: TableInput): AsyncGenerator<Pair> {
  const { chunks, name, columns: declared, keys, onWarning = () => undefined } = input;
  const kind = keys === undefined ? 'uid' : 'key';
  let columns: ImportColumns | undefined;
  let header: Row | undefined;
  const segments = new SegmentRows();
  const damaged = new DamagedKeys(onWarning, { isVerbatim: input.hasVerbatimKeys === true });
  const count = new RowCount(name, input);
  let hasOpenEnd = false;
  const rows = rowsOf(decodeInput(chunks, name), { name, kind, policy: input, onOpenEnd: () => (hasOpenEnd = true) });
  const head = await headOf(rows);
  for await (const row of prepend(head, rows)) {
    const { cells, line } = row;
    if (repeatsHeader(cells, header?.cells)) {
      count.finish();
      continue;
    }
    const where = `${name}:${line}`;
    if (columns === undefined) {
      if (head.every((first) => first.cells.length === 1) && /\S\s+\S/.test(cells.join()))
        throw invalid(`${where}: ${show(cells[0])} has no comma, semicolon, tab or bar: ${EXPORT_ADVICE}`);
      const names = declared ?? (isHeader(cells) ? cells : undefined);
      const isDeclared = declared !== undefined;
      const firstRow = isHeader(cells) ? (head[1]?.cells ?? []) : cells;
      columns =
        names === undefined
          ? columnsByPosition(cells, where, kind)
          : columnsByName({ header: names, firstRow, isDeclared }, isDeclared ? '--columns' : where, kind);
      if (isHeader(cells) && !NO_HEADER.test(cells[columns.seq] ?? '')) header = row;
      count.column = expectedRowsColumn(header?.cells ?? declared ?? []);
      const titleOf = (at: number): string => header?.cells[at] ?? String(at + 1);
      input.onColumns?.({ counter: titleOf(columns.uid), seq: titleOf(columns.seq) });
      if (header !== undefined) continue;
    }
    requireWidth(cells, columns, where);
    const [uid = '', seq = ''] = [cells[columns.uid], cells[columns.seq]];
    if (keys === undefined && isName(uid)) throw textKeyError(uid, columns, where);
    if (declared === undefined && isTypeLimit(columns.names.seq, seq))
      throw invalid(
        `${where}: ${columns.names.seq} ${seq} is a limit: select the counter's value with AS or --columns`,
      );
    const pair =
      keys === undefined
        ? parsePair({ uid, seq, line }, where)
        : parseKeyPair({ key: keyIn(row, { column: columns.uid, keys, damaged, where }), seq, line }, where);
    if (pair.key !== undefined) damaged.check(pair.key, where);
    if (columns.step !== undefined) segments.add({ end: pair.seq, step: cells[columns.step] ?? '' }, where);
    count.add(cells, pair);
    yield pair;
  }
  segments.finish(kind);
  damaged.finish();
  count.finish();
  // A count of rows has shown that none is missing.
  if (hasOpenEnd && count.column === -1)
    raiseDoubt('table-end', `${name}: the table has no row count or bottom border, so it may be cut short`, input);
}

/** Reads the first two rows, not counting a repeated header. */
async function headOf(rows: AsyncGenerator<Row>): Promise<Row[]> {
  const head: Row[] = [];
  while (head.length < 2) {
    const row = await rows.next();
    if (row.done === true) break;
    if (!isHeader(row.value.cells) || !repeatsHeader(row.value.cells, head[0]?.cells)) head.push(row.value);
  }
  return head;
}

/** Looks for missing rows, and for a row of totals, in one result. Concatenated files have one result per header. */
class RowCount {
  /** The index of the column in which the source states its number of rows, or -1. */
  column = -1;
  readonly #name: string;
  readonly #policy: DoubtPolicy;
  #count = 0;
  #sum = 0n;
  #last: { readonly cells: readonly string[]; readonly pair: Pair } | undefined;

  constructor(name: string, policy: DoubtPolicy) {
    this.#name = name;
    this.#policy = policy;
  }

  add(cells: readonly string[], pair: Pair): void {
    this.#count += 1;
    this.#sum += pair.seq;
    this.#last = { cells, pair };
  }

  /** Call after the last row of a result. Throws INVALID_ARGUMENT if rows may be missing. */
  finish(): void {
    if (this.#last === undefined) return;
    const [count, sum, { cells, pair }] = [this.#count, this.#sum, this.#last];
    [this.#count, this.#sum, this.#last] = [0, 0n, undefined];
    const where = `${this.#name}:${pair.line}`;
    const expected = cells[this.column] ?? '';
    if (this.column !== -1 && expected.replaceAll(/\D/g, '') !== String(count))
      throw invalid(
        `${where}: the result ends after ${count} rows, but expected_rows is ${show(expected)}: ` +
          'did a limit or an error cut it short?',
      );
    if (this.column === -1 && CLIENT_LIMITS.has(count))
      raiseDoubt(
        'row-count',
        `${where}: the result has exactly ${count} rows, so a client may have cut it`,
        this.#policy,
      );
    if (pair.key !== undefined && (TOTAL.test(pair.key) || (count > 3 && sum > 0n && sum === 2n * pair.seq)))
      this.#policy.onWarning?.(
        `${where}: ${quoteName(pair.key)} looks like a row of totals, ` +
          'but is read as a key: remove the row if it is not a counter',
      );
  }
}

interface RowOptions {
  readonly name: string;
  readonly kind: CounterKind;
  readonly policy: DoubtPolicy;
  /** Called at the end of an aligned table that lacks its last line. */
  readonly onOpenEnd: () => void;
}

/**
 * Splits text into rows, detecting the separator. Throws INVALID_ARGUMENT for unbalanced quotes, because the following
 * rows could otherwise be read as part of one field.
 */
async function* rowsOf(
  text: AsyncGenerator<string>,
  { name, kind, policy, onOpenEnd }: RowOptions,
): AsyncGenerator<Row> {
  const buffered = await lookAhead(text);
  const lines = buffered.slice(0, LOOK_AHEAD_CHARS).split('\n');
  if (DUMP_START.test(buffered) && lines.some((line) => DUMP_LINE.test(line)))
    throw invalid(`${name} is an SQL dump: load it into a database, and ${EXPORT_ADVICE}`);
  // Excel declares the separator in a `sep=` line.
  const declared = /^"?sep=([^"])"?[,;\t]*$/i.exec(lines[0] ?? '')?.[1];
  const skippedCount = Math.max(declared === undefined ? 0 : 1, titleLength(lines));
  const title = lines
    .slice(0, skippedCount)
    .findIndex((line, at) => /\p{L}/u.test(line) && (at > 0 || declared === undefined));
  const doubtful = lines.slice(0, skippedCount).findIndex((line) => DOUBTFUL_TITLE.some((sign) => sign.test(line)));
  if (doubtful !== -1) {
    const finding = `${show(lines[doubtful])} above the header may be a counter, or say that rows are missing`;
    raiseDoubt('title', `${name}:${doubtful + 1}: ${finding}`, policy);
  } else if (title !== -1)
    policy.onWarning?.(
      `${name}:${title + 1}: skipped the title ${show(lines[title])} above the header in line ${skippedCount + 1}`,
    );
  // Keep leading tabs, because they are separators too.
  const first = lines.slice(skippedCount).find((line) => /\S/.test(line)) ?? '';
  const aligned = beginsAlignedTable(lines, skippedCount) ? new AlignedTable() : undefined;
  const isAligned = aligned !== undefined;
  if (!isAligned) rejectOtherLayouts(lines.slice(skippedCount, skippedCount + TITLE_LINES_MAX), name);
  const separator = isAligned ? '|' : (declared ?? separatorOf(first));
  const hasQuotes = separator !== '\t' && !isAligned;
  if (kind === 'key' && declared === undefined && !isAligned) requireOneSeparator(first, { separator, name });
  // Skipped lines become empty lines, so that the line numbers stay right.
  const all = prepend(
    ['\n'.repeat(Math.max(0, skippedCount - 1)) + buffered.slice(lines.slice(0, skippedCount).join('\n').length)],
    text,
  );
  const parser = parse({
    delimiter: separator,
    record_delimiter: '\n',
    // Databases do not quote tab-separated fields, so a leading quote would swallow the following rows.
    quote: hasQuotes ? '"' : null,
    trim: hasQuotes && kind === 'uid',
    raw: hasQuotes && kind === 'key',
    relax_column_count: true,
    max_record_size: LINE_CHARS_MAX,
  });
  // An input error destroys the parser and is thrown by the loop below, so the callback can ignore it.
  pipeline(all, parser, () => undefined);
  let line = 1;
  try {
    for await (const parsed of parser as AsyncIterable<
      string[] | { readonly record: string[]; readonly raw: string }
    >) {
      const { record, raw } = Array.isArray(parsed) ? { record: parsed, raw: '' } : parsed;
      const fields = aligned?.fieldsOf(record.join(separator), `${name}:${line}`) ?? record;
      const cells = separator === '\t' ? fields.map(withoutQuotes) : fields.map((field) => field.trim());
      if (cells.some((cell) => cell !== '')) yield { line, fields, raw, separator, cells, isAligned };
      // Letting the parser report line numbers would take three times as long.
      line += 1 + record.reduce((count, cell) => count + (cell.includes('\n') ? cell.split('\n').length - 1 : 0), 0);
    }
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    // Buffered rows are dropped on an error, so `line` may lag. Use the parser's line number.
    throw new SeqError('INVALID_ARGUMENT', `${name}:${String(error['lines'])}: ${causeOf(error)}`, { cause: error });
  }
  if (aligned?.hasEnded === false) onOpenEnd();
}

/** Reads at least LOOK_AHEAD_CHARS, or all of a shorter text. */
async function lookAhead(text: AsyncGenerator<string>): Promise<string> {
  let buffered = '';
  while (buffered.length < LOOK_AHEAD_CHARS) {
    const chunk = await text.next();
    if (chunk.done === true) break;
    buffered += chunk.value;
  }
  return buffered;
}

/**
 * Returns the number of lines above an aligned table or a header with known names, or 0 if there is neither or one of
 * the lines may be a counter.
 */
function titleLength(lines: readonly string[]): number {
  for (const [at, line] of lines.slice(0, TITLE_LINES_MAX + 1).entries()) {
    const cells = line.split(separatorOf(line)).map(withoutQuotes);
    if (beginsAlignedTable(lines, at) || (isKnownHeader(cells) && !/\bselect /i.test(cells[0] ?? ''))) return at;
    const filled = line
      .split(/[\t;|,]/)
      .map(withoutQuotes)
      .filter((cell) => cell !== '');
    // A client's error message is no title either: it may stand in the place of rows.
    if ((filled.length > 1 && filled.some((cell) => NUMBER_OR_NULL.test(cell))) || /\b(?:error|fatal)\b/i.test(line))
      return 0;
  }
  return 0;
}

async function* prepend<Item>(buffered: readonly Item[], rest: AsyncGenerator<Item>): AsyncGenerator<Item> {
  try {
    yield* buffered;
    yield* rest;
  } finally {
    await rest.return(undefined);
  }
}

function separatorOf(line: string): string {
  const outsideOfQuotes = line.replaceAll(/"[^"]*"/g, '');
  return SEPARATORS.find((separator) => outsideOfQuotes.includes(separator)) ?? ',';
}

/** A key such as `auth0|42` in the first row would make its own character the separator. */
function requireOneSeparator(
  line: string,
  { separator, name }: { readonly separator: string; readonly name: string },
): void {
  const unquoted = line.replaceAll(/"[^"]*"/g, '');
  const found = SEPARATORS.filter((each) => unquoted.includes(each));
  if (separator !== '\t' && found.length > 1)
    throw invalid(
      `${name}: the first row has ${found.map(show).join(' and ')}, ` +
        'so which is the separator? begin with a header row such as key,seq',
    );
}

/**
 * Returns the exact key of a row. Throws INVALID_ARGUMENT if the text could stand for several keys, because advancing
 * the wrong one would leave the right one too low.
 */
function keyIn(
  { fields, raw, separator, isAligned }: Row,
  {
    column,
    keys,
    damaged,
    where,
  }: { readonly column: number; readonly keys: KeyOrigin; readonly damaged: DamagedKeys; readonly where: string },
): string {
  const text = fields[column] ?? '';
  const ambiguous = (why: string): SeqError => invalid(`${where}: the key ${show(text)} ${why}`);
  const report = (why: string): void => damaged.report({ key: text, where }, why);
  if (text.includes('\n'))
    throw ambiguous('has a line break, which may be CR, LF or both: advance this key with a client');
  if (separator !== '\t' && raw.includes(`"${text.replaceAll('"', '""')}"`)) return text;
  if (text === 'NULL' || text === '\\N') report('is how databases print NULL');
  if (text !== text.trim()) report('begins or ends with white space');
  if (isAligned && / {2}|\\(?:r|x[01][\dA-F])| \+$/.test(text))
    report('may be how psql shows a tab or a control character');
  if (separator !== '\t' || text === '\\N') return text;
  // A spreadsheet quotes only the fields that contain a comma or a quote.
  if (keys === 'unknown' ? /\\|^".*"$/.test(text) : /^".*(?:,|"").*"$/.test(text))
    report('may be quoted or escaped (--from postgres and mysql undo the escapes of a dump, but no quotes)');
  if (keys === 'unknown') return text;
  return text.replaceAll(/\\(.?)/gs, (_escape, letter: string) => {
    const character = ESCAPES[letter];
    if (character === undefined)
      throw ambiguous(
        'has a backslash that is not escaped: if it is meant as it is, use --from csv with --verbatim-keys',
      );
    return character;
  });
}

function withoutQuotes(cell: string): string {
  return cell
    .trim()
    .replace(/^"(.*)"$/, '$1')
    .trim();
}

function causeOf({ code }: CsvError): string {
  if (code === 'CSV_MAX_RECORD_SIZE')
    return (
      `a row has more than ${LINE_CHARS_MAX} characters: ` +
      'is a quote missing, or is this not a table of uids and numbers?'
    );
  return (
    'the quotes of this row do not match: ' +
    'a field that contains a quote must be quoted, with the inner quote doubled'
  );
}

/** Concatenated files repeat the header row. */
function repeatsHeader(cells: readonly string[], header: readonly string[] | undefined): boolean {
  return header?.length === cells.length && header.every((name, at) => name === cells[at]);
}

/** Rejects a row with extra fields, which unquoted thousands separators would produce. */
function requireWidth(cells: readonly string[], { width, fieldCount }: ImportColumns, where: string): void {
  const isShifted = width > 2 && cells.length > fieldCount;
  if (!isShifted && cells.slice(width).every((cell) => cell === '')) return;
  throw invalid(
    `${where}: ${cells.length} fields, and the first row has ${fieldCount}: does a number have commas in it?`,
  );
}

/** Text such as Leaf's `biz_tag` needs --keys. It is never assumed, because key '42' and uid 42 are two counters. */
function textKeyError(name: string, { names }: ImportColumns, where: string): SeqError {
  if (TOTAL.test(name)) return invalid(`${where}: ${show(name)} is not a uid: remove the row of totals`);
  const query = `SELECT CASE ${names.uid} WHEN ${quotedOrPlaceholder(name)} THEN 1 END AS uid, ${names.seq} AS seq`;
  return invalid(
    `${where}: a uid must be a whole number in [0, 2^64), got ${show(name)}: ` +
      `add --keys to import text as keys, or let the query give each name its uid, such as ${query}`,
  );
}
