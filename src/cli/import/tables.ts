import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { pipeline } from 'node:stream';
import { CsvError, parse } from 'csv-parse';
import { SeqError, show } from '../../base/errors.js';
import { decodeChunks } from '../../base/text-file.js';
import { type Columns, columnsNamed, columnsUnnamed, isHeader, SegmentRows } from './columns.js';
import { isName, type Pair, parsePair } from './counters.js';

export interface Lines {
  readonly chunks: AsyncIterable<Uint8Array | string>;
  /** What errors call it. */
  readonly name: string;
  /** What each column is, where the user says so. */
  readonly columns?: readonly string[] | undefined;
}

/**
 * The uids and numbers of a table of text: CSV with any of the usual separators, COPY of PostgreSQL, mysql -B. Names in the first row say which
 * column is which; without names there are two. Throws INVALID_ARGUMENT with the line, the value and the rule for all that may mean something else:
 * a row that is passed over would be a counter that is not lifted.
 */
export async function* pairsOf({ chunks, name, columns: told }: Lines): AsyncGenerator<Pair> {
  let columns: Columns | undefined;
  let header: readonly string[] | undefined;
  const segments = new SegmentRows();
  for await (const row of rowsOf(textOf(chunks, name), name)) {
    const { cells, line } = row;
    if (cells.every((cell) => cell === '') || isSeparatorLine(row) || isSame(cells, header)) continue;
    const where = `${name}:${line}`;
    if (columns === undefined) {
      const hasNames = isHeader(cells);
      const names = told ?? (hasNames ? cells : undefined);
      columns = names === undefined ? columnsUnnamed(cells, where) : columnsNamed(names, told === undefined ? where : '--columns');
      if (hasNames) {
        header = cells;
        continue;
      }
    }
    requireWidth(cells, columns, where);
    const [uid = '', seq = ''] = [cells[columns.uid], cells[columns.seq]];
    if (isName(uid)) throw textual(uid, columns, where);
    const pair = parsePair({ uid, seq, line }, where);
    if (columns.step !== undefined) segments.add({ end: pair.seq, step: cells[columns.step] ?? '' }, where);
    yield pair;
  }
  segments.finish();
}

/** What names a counter is decided here alone: a uid does, and text does not, such as Leaf's `biz_tag` and TinyID's `biz_type`. */
function textual(name: string, { names }: Columns, where: string): SeqError {
  const query = `SELECT CASE ${names.uid} WHEN ${show(name)} THEN 1 END AS uid, ${names.seq} AS seq`;
  return invalid(`${where}: a uid must be a whole number in [0, 2^64), got ${show(name)}: let the query give each name its uid, such as ${query}`);
}

/** The first line of a CSV for Excel, which tells the separator. */
function isSeparatorLine({ line, cells }: Row): boolean {
  return line === 1 && /^sep=/i.test(cells[0] ?? '');
}

/** Of a row that says the names again: files were joined. */
function isSame(cells: readonly string[], header: readonly string[] | undefined): boolean {
  return header?.length === cells.length && header.every((name, at) => name === cells[at]);
}

/** A number with commas between its thousands makes several fields of one, and so a row that is too long. */
function requireWidth(cells: readonly string[], { width, fieldCount }: Columns, where: string): void {
  const isShifted = width > 2 && cells.length > fieldCount;
  if (!isShifted && cells.slice(width).every((cell) => cell === '')) return;
  throw invalid(`${where}: ${cells.length} fields, and the first row has ${fieldCount}: does a number have commas in it?`);
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}

/** Longer than any row of a table of counters; a longer one is refused before it fills the memory. */
const ROW_BYTES_MAX = 1_048_576;
/** In this order: a tab is never a part of a number or a name, and a comma often is. */
const SEPARATORS = ['\t', ';', '|', ','];

export interface Row {
  /** Where it begins, from 1. */
  readonly line: number;
  /** Without blanks around them. A blank line has one, which is empty. */
  readonly cells: readonly string[];
}

/**
 * The rows of CSV, of COPY of PostgreSQL, and of mysql -B, whatever separates their fields. Throws INVALID_ARGUMENT, with the line, where quotes do
 * not match: the rows behind it could be parts of one field.
 */
export async function* rowsOf(text: AsyncGenerator<string>, name: string): AsyncGenerator<Row> {
  const { first, all } = await lookAhead(text);
  const separator = separatorOf(first);
  const parser = parse({
    delimiter: separator,
    record_delimiter: '\n',
    // Databases put no quotes around fields with tabs between them, so one that begins with a quote would swallow the rows behind it.
    quote: separator === '\t' ? null : '"',
    trim: separator !== '\t',
    relax_column_count: true,
    max_record_size: ROW_BYTES_MAX,
  });
  // An error of the text ends the parser, and so the loop below, which throws it: nobody needs to hear it here, too.
  pipeline(all, parser, () => undefined);
  let line = 1;
  try {
    for await (const cells of parser as AsyncIterable<string[]>) {
      yield { line, cells: separator === '\t' ? cells.map(withoutQuotes) : cells.map((cell) => cell.trim()) };
      // The parser could count the lines as well, and would take three times as long.
      line += 1 + cells.reduce((count, cell) => count + (cell.includes('\n') ? cell.split('\n').length - 1 : 0), 0);
    }
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    // Rows that were read and not taken yet are gone, so the line is the parser's own.
    throw new SeqError('INVALID_ARGUMENT', `${name}:${String(error['lines'])}: ${causeOf(error)}`, { cause: error });
  }
}

/** The first line that is not blank, or as much of it as there is, and all of the text. */
async function lookAhead(text: AsyncGenerator<string>): Promise<{ readonly first: string; readonly all: AsyncGenerator<string> }> {
  let seen = '';
  for (;;) {
    const start = seen.search(/\S/);
    const end = start === -1 ? -1 : seen.indexOf('\n', start);
    const piece = end === -1 && seen.length < ROW_BYTES_MAX ? await text.next() : undefined;
    if (piece === undefined || piece.done === true) {
      // Tabs in front of the first word are separators, too.
      const first = seen.slice(seen.lastIndexOf('\n', Math.max(0, start)) + 1, end === -1 ? undefined : end);
      return { first, all: joined(seen, text) };
    }
    seen += piece.value;
  }
}

async function* joined(seen: string, rest: AsyncGenerator<string>): AsyncGenerator<string> {
  try {
    yield seen;
    yield* rest;
  } finally {
    await rest.return(undefined);
  }
}

function separatorOf(line: string): string {
  // Excel's own way to say it.
  const told = /^"?sep=([^\n"])"?$/i.exec(line)?.[1];
  const outsideOfQuotes = line.replaceAll(/"[^"]*"/g, '');
  return told ?? SEPARATORS.find((sign) => outsideOfQuotes.includes(sign)) ?? ',';
}

function withoutQuotes(cell: string): string {
  return cell
    .trim()
    .replace(/^"(.*)"$/, '$1')
    .trim();
}

function causeOf({ code }: CsvError): string {
  if (code === 'CSV_MAX_RECORD_SIZE')
    return `a row has more than ${ROW_BYTES_MAX} characters: is a quote missing, or is it no table of uids and numbers?`;
  return 'the quotes of this row do not match: a field with a quote in it needs quotes around it, and the one inside twice';
}

/** Bytes that tell what a file is: the names of the first parts of a workbook are among them. */
const SNIFFED_BYTES = 4_096;

/** What people take for a table of text, by how it begins. `holds`: and by what is among its first bytes. */
const OTHER_FORMATS: readonly { readonly begins: string; readonly holds?: string; readonly is: string }[] = [
  { begins: 'PK\u0003\u0004', holds: 'opendocument', is: 'an OpenDocument workbook: save the sheet as CSV' },
  { begins: 'PK\u0003\u0004', holds: '[Content_Types]', is: 'an Excel workbook: save the sheet as CSV' },
  { begins: 'PK\u0003\u0004', holds: 'xl/', is: 'an Excel workbook: save the sheet as CSV' },
  { begins: 'PK\u0003\u0004', is: 'a zip archive: unpack it, or save the workbook as CSV' },
  { begins: '\u00d0\u00cf\u0011\u00e0', is: 'an Excel workbook: save the sheet as CSV' },
  // gzip, bzip2, xz and Zstandard.
  ...['\u001f\u008b', 'BZh', '\u00fd7zXZ', '\u0028\u00b5\u002f\u00fd'].map((begins) => ({
    begins,
    is: 'compressed: unpack it, or let --command do so',
  })),
  { begins: '<', is: 'HTML or XML, whatever its name: save the table as CSV' },
  ...['{', '['].map((begins) => ({ begins, is: "JSON: let jq print it as CSV, such as jq -r '.[] | [.uid, .seq] | @csv'" })),
];

/** The text of a file or a pipe, in pieces that end anywhere; lines end with '\n'. Throws INVALID_ARGUMENT that says what it is when it is none. */
export function textOf(chunks: AsyncIterable<Uint8Array | string>, name: string): AsyncGenerator<string> {
  return decodeChunks(withoutOtherFormats(chunks, name));
}

async function* withoutOtherFormats(chunks: AsyncIterable<Uint8Array | string>, name: string): AsyncGenerator<Uint8Array> {
  let first: Buffer | undefined = Buffer.alloc(0);
  for await (const chunk of chunks) {
    const bytes = typeof chunk === 'string' ? Buffer.from(chunk) : chunk;
    if (first === undefined) yield bytes;
    else {
      first = Buffer.concat([first, bytes]);
      if (first.length < SNIFFED_BYTES) continue;
      yield checked(first, name);
      first = undefined;
    }
  }
  if (first !== undefined) yield checked(first, name);
}

function checked(first: Buffer, name: string): Buffer {
  // Of text what comes before the first sign is left out: a byte-order mark, and blanks.
  const text = first
    .toString('latin1', 0, SNIFFED_BYTES)
    .replace(/^\u00ef\u00bb\u00bf/, '')
    .trimStart();
  const format = OTHER_FORMATS.find(({ begins, holds = '' }) => text.startsWith(begins) && text.includes(holds));
  if (format !== undefined) throw new SeqError('INVALID_ARGUMENT', `${name} is ${format.is}`);
  return first;
}

/**
 * What a command of the shell prints, such as a query of psql or mysql: how to log in is their affair, and they ask for a password at the terminal.
 * Throws INVALID_ARGUMENT at the end when it does not end with 0, for then some of the lines may be missing.
 */
export async function* printedBy(command: string): AsyncGenerator<Uint8Array> {
  const child = spawn(command, { shell: true, stdio: ['ignore', 'pipe', 'inherit'] });
  const closed = once(child, 'close') as Promise<[code: number | null, signal: string | null]>;
  try {
    yield* child.stdout as AsyncIterable<Uint8Array>;
    const [code, signal] = await closed;
    if (code !== 0)
      throw new SeqError('INVALID_ARGUMENT', `the command ended with ${signal ?? `exit code ${code}`}, so counters may be missing: ${show(command)}`);
  } finally {
    // Whoever has heard enough reads no more, and what still writes ends of that.
    child.stdout.destroy();
  }
}
