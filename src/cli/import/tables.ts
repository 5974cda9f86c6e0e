import { pipeline } from 'node:stream';
import { CsvError, parse } from 'csv-parse';
import { SeqError, show } from '../../base/errors.js';
import { type Columns, columnsByName, columnsByPosition, type CounterKind, isHeader, SegmentRows } from './columns.js';
import { isName, type Pair, parseKeyPair, parsePair } from './counters.js';
import { decodeInput } from './input.js';

/** Far above any real row. A longer row is rejected before it can exhaust memory. */
const ROW_BYTES_MAX = 1_048_576;
/** Separators in order of preference. A tab is never part of a number or name, whereas a comma often is. */
const SEPARATORS = ['\t', ';', '|', ','];
/** The backslash escapes of PostgreSQL's COPY and of mysql -B. */
const ESCAPES: Readonly<Record<string, string>> = { '\\': '\\', 0: '\0', b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', v: '\v' };

/** The origin of a table with keys. A database escapes tab-separated text, and never quotes it. */
export type KeyOrigin = 'database' | 'unknown';

export interface TableInput {
  readonly chunks: AsyncIterable<Uint8Array | string>;
  /** The name of the input in error messages. */
  readonly name: string;
  /** The column names from --columns, if given. */
  readonly columns?: readonly string[] | undefined;
  /** `undefined` if the table has uids. */
  readonly keys?: KeyOrigin | undefined;
}

interface Row {
  /** The one-based line on which the row starts. */
  readonly line: number;
  /** The trimmed fields. A blank line has one empty field. */
  readonly cells: readonly string[];
  /** The fields before trimming, and the text of the whole row. Only tables with keys have the text. */
  readonly fields: readonly string[];
  readonly raw: string;
  readonly separator: string;
}

/**
 * Reads uids and numbers from a text table: CSV with any common separator, PostgreSQL's COPY, or mysql -B. A header row
 * identifies the columns; without one they are uid and number. Throws INVALID_ARGUMENT for every ambiguous row, because
 * skipping it would leave a counter too low.
 */
export async function* pairsOf({ chunks, name, columns: declared, keys }: TableInput): AsyncGenerator<Pair> {
  const kind = keys === undefined ? 'uid' : 'key';
  let columns: Columns | undefined;
  let header: readonly string[] | undefined;
  const segments = new SegmentRows();
  for await (const row of rowsOf(decodeInput(chunks, name), name, kind)) {
    const { cells, line } = row;
    if (cells.every((cell) => cell === '') || isSeparatorLine(row) || repeatsHeader(cells, header)) continue;
    const where = `${name}:${line}`;
    if (columns === undefined) {
      const hasNames = isHeader(cells);
      const names = declared ?? (hasNames ? cells : undefined);
      columns =
        names === undefined ? columnsByPosition(cells, where, kind) : columnsByName(names, declared === undefined ? where : '--columns', kind);
      if (hasNames) {
        header = cells;
        continue;
      }
    }
    requireWidth(cells, columns, where);
    const [uid = '', seq = ''] = [cells[columns.uid], cells[columns.seq]];
    if (keys === undefined && isName(uid)) throw textKeyError(uid, columns, where);
    const pair =
      keys === undefined
        ? parsePair({ uid, seq, line }, where)
        : parseKeyPair({ key: keyIn(row, { column: columns.uid, keys, where }), seq, line }, where);
    if (columns.step !== undefined) segments.add({ end: pair.seq, step: cells[columns.step] ?? '' }, where);
    yield pair;
  }
  segments.finish(kind);
}

/**
 * Splits text into rows, detecting the separator. Throws INVALID_ARGUMENT for unbalanced quotes, because the following
 * rows could otherwise be read as part of one field.
 */
async function* rowsOf(text: AsyncGenerator<string>, name: string, kind: CounterKind): AsyncGenerator<Row> {
  const { first, all } = await lookAhead(text);
  const separator = separatorOf(first);
  if (kind === 'key') requireOneSeparator(first, { separator, name });
  const parser = parse({
    delimiter: separator,
    record_delimiter: '\n',
    // Databases do not quote tab-separated fields, so a leading quote would swallow the following rows.
    quote: separator === '\t' ? null : '"',
    trim: separator !== '\t' && kind === 'uid',
    raw: kind === 'key',
    relax_column_count: true,
    max_record_size: ROW_BYTES_MAX,
  });
  // An input error destroys the parser and is thrown by the loop below, so the callback can ignore it.
  pipeline(all, parser, () => undefined);
  let line = 1;
  try {
    for await (const parsed of parser as AsyncIterable<string[] | { readonly record: string[]; readonly raw: string }>) {
      const { record: cells, raw } = Array.isArray(parsed) ? { record: parsed, raw: '' } : parsed;
      yield { line, fields: cells, raw, separator, cells: separator === '\t' ? cells.map(withoutQuotes) : cells.map((cell) => cell.trim()) };
      // Letting the parser report line numbers would take three times as long.
      line += 1 + cells.reduce((count, cell) => count + (cell.includes('\n') ? cell.split('\n').length - 1 : 0), 0);
    }
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    // Buffered rows are dropped on an error, so `line` may lag. Use the parser's line number.
    throw new SeqError('INVALID_ARGUMENT', `${name}:${String(error['lines'])}: ${causeOf(error)}`, { cause: error });
  }
}

/** Peeks at the first non-blank line, which may be truncated. `all` still yields the complete text. */
async function lookAhead(text: AsyncGenerator<string>): Promise<{ readonly first: string; readonly all: AsyncGenerator<string> }> {
  let buffered = '';
  for (;;) {
    const start = buffered.search(/\S/);
    const end = start === -1 ? -1 : buffered.indexOf('\n', start);
    const chunk = end === -1 && buffered.length < ROW_BYTES_MAX ? await text.next() : undefined;
    if (chunk === undefined || chunk.done === true) {
      // Keep leading tabs, because they are separators too.
      const first = buffered.slice(buffered.lastIndexOf('\n', Math.max(0, start)) + 1, end === -1 ? undefined : end);
      return { first, all: prepend(buffered, text) };
    }
    buffered += chunk.value;
  }
}

async function* prepend(buffered: string, rest: AsyncGenerator<string>): AsyncGenerator<string> {
  try {
    yield buffered;
    yield* rest;
  } finally {
    await rest.return(undefined);
  }
}

function separatorOf(line: string): string {
  // Excel declares the separator in a `sep=` line.
  const declared = /^"?sep=([^\n"])"?$/i.exec(line)?.[1];
  const outsideOfQuotes = line.replaceAll(/"[^"]*"/g, '');
  return declared ?? SEPARATORS.find((separator) => outsideOfQuotes.includes(separator)) ?? ',';
}

/** A key such as `auth0|42` in the first row would make its own character the separator. */
function requireOneSeparator(line: string, { separator, name }: { readonly separator: string; readonly name: string }): void {
  const unquoted = line.replaceAll(/"[^"]*"/g, '');
  const found = SEPARATORS.filter((each) => unquoted.includes(each));
  if (separator !== '\t' && found.length > 1)
    throw invalid(`${name}: the first row has ${found.map(show).join(' and ')}, so which is the separator? begin with a header row such as key,seq`);
}

/**
 * Returns the exact key of a row. Throws INVALID_ARGUMENT if the text could stand for several keys, because advancing
 * the wrong one would leave the right one too low.
 */
function keyIn(
  { fields, raw, separator }: Row,
  { column, keys, where }: { readonly column: number; readonly keys: KeyOrigin; readonly where: string },
): string {
  const text = fields[column] ?? '';
  const ambiguous = (why: string): SeqError => invalid(`${where}: the key ${show(text)} ${why}`);
  const asCsv = 'if it is meant as it is, put it in quotes in a comma-separated file';
  if (text.includes('\n')) throw ambiguous('has a line break, which may be CR, LF or both: advance this key with a client');
  if (separator !== '\t' && raw.includes(`"${text.replaceAll('"', '""')}"`)) return text;
  if (text === 'NULL' || text === '\\N') throw ambiguous(`is how databases print NULL: ${asCsv}`);
  if (text !== text.trim()) throw ambiguous(`begins or ends with white space: ${asCsv}`);
  if (separator !== '\t') return text;
  if (keys === 'unknown' && /\\|^".*"$/.test(text)) throw ambiguous(`may be quoted or escaped: for a dump, use --from postgres or mysql; ${asCsv}`);
  return text.replaceAll(/\\(.?)/gs, (_escape, letter: string) => {
    const character = ESCAPES[letter];
    if (character === undefined) throw ambiguous(`has a backslash that is not escaped: ${asCsv}`);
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
    return `a row has more than ${ROW_BYTES_MAX} characters: is a quote missing, or is this not a table of uids and numbers?`;
  return 'the quotes of this row do not match: a field that contains a quote must be quoted, with the inner quote doubled';
}

/** True for Excel's `sep=` line, which declares the separator. */
function isSeparatorLine({ line, cells }: Row): boolean {
  return line === 1 && /^sep=/i.test(cells[0] ?? '');
}

/** Concatenated files repeat the header row. */
function repeatsHeader(cells: readonly string[], header: readonly string[] | undefined): boolean {
  return header?.length === cells.length && header.every((name, at) => name === cells[at]);
}

/** Rejects a row with extra fields, which unquoted thousands separators would produce. */
function requireWidth(cells: readonly string[], { width, fieldCount }: Columns, where: string): void {
  const isShifted = width > 2 && cells.length > fieldCount;
  if (!isShifted && cells.slice(width).every((cell) => cell === '')) return;
  throw invalid(`${where}: ${cells.length} fields, and the first row has ${fieldCount}: does a number have commas in it?`);
}

/** Text such as Leaf's `biz_tag` needs --keys. It is never assumed, because key '42' and uid 42 are two counters. */
function textKeyError(name: string, { names }: Columns, where: string): SeqError {
  const query = `SELECT CASE ${names.uid} WHEN ${show(name)} THEN 1 END AS uid, ${names.seq} AS seq`;
  return invalid(
    `${where}: a uid must be a whole number in [0, 2^64), got ${show(name)}: add --keys to import text as keys, or let the query give each name its uid, such as ${query}`,
  );
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
