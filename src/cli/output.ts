import { styleText } from 'node:util';
import { stringify } from 'yaml';
import { showVersion, type Version } from '../model/version.js';
import type { CommandPath } from './command-tree.js';

/** stdout is data, stderr is talk. */
export interface Output {
  /** Writes data, exactly as given. */
  out(text: string): void;
  /** Writes one line of talk. */
  talk(line: string): void;
}

/** How a result is printed: for people, with more columns for people, or the same object for programs in either notation. */
export const FORMATS = ['table', 'wide', 'json', 'yaml'] as const;
/** `id`: only names, one a line, of what a list has. For one command, so no variable and no context can ask for it. */
export type Format = (typeof FORMATS)[number] | 'id';

/** The version of every JSON or YAML object that the tools print. A field may join it; none changes its meaning or leaves. */
export const API_VERSION = 'seqsvr/v1';

export const processOutput: Output = {
  out: (text) => void process.stdout.write(inColour(text)),
  talk: (line) => void process.stderr.write(`${errorInColour(line)}\n`),
};

/** One JSON object: its kind, then `body`. 64-bit values are strings, for JSON numbers lose digits above 2^53. */
export function toJson(kind: string, body: object): string {
  return `${JSON.stringify(document(kind, body), textForBigint, 2)}\n`;
}

/** The same object in YAML: a 64-bit value is a quoted string there, too, and nothing is an anchor or a folded line. */
export function toYaml(kind: string, body: object): string {
  // By way of JSON, so that what is absent in one is absent in the other.
  const plain: unknown = JSON.parse(JSON.stringify(document(kind, body), textForBigint));
  return stringify(plain, { aliasDuplicateObjects: false, lineWidth: 0 });
}

/** Prints a result the way the caller asked for it. `table` is what people read, wide or not. */
export function print(output: Output, format: Format, result: { readonly kind: string; readonly body: object; readonly table: string }): void {
  output.out(textOf(format, result));
}

/** One of many results of one command, as they come: a JSON object a line, a YAML document each. */
export function printOneOfMany(
  output: Output,
  format: Format,
  result: { readonly kind: string; readonly body: object; readonly table: string },
): void {
  if (format === 'json') output.out(`${JSON.stringify(document(result.kind, result.body), textForBigint)}\n`);
  else if (format === 'yaml') output.out(`---\n${toYaml(result.kind, result.body)}`);
  else output.out(result.table);
}

/** False: a program reads it, and finds all there is to say in the object. */
export function isForPeople(format: Format): boolean {
  return format === 'table' || format === 'wide';
}

function textOf(format: Format, { kind, body, table }: { readonly kind: string; readonly body: object; readonly table: string }): string {
  if (format === 'json') return toJson(kind, body);
  if (format === 'id') return idLines(kind, body);
  return format === 'yaml' ? toYaml(kind, body) : table;
}

function document(kind: string, body: object): object {
  return { apiVersion: API_VERSION, kind, ...body };
}

function textForBigint(_key: string, value: unknown): unknown {
  return typeof value === 'bigint' ? value.toString() : value;
}

/** Between columns: kubectl's three spaces, so that a value with a space in it still reads as one. */
const GAP = '   ';

/** One column: what stands above it, and the text of its cell in each row. '' shows as '-'. */
export interface Column<Row> {
  readonly title: string;
  /** Only shown with `-o wide`. */
  readonly isWide?: boolean;
  cell(row: Row): string;
}

/** Rows under titles, without borders, each line without trailing spaces and ended by a newline. */
export function renderTable<Row>(all: readonly Column<Row>[], rows: readonly Row[], format: Format = 'table'): string {
  const columns = all.filter(({ isWide }) => isWide !== true || format === 'wide');
  const lines = [columns.map(({ title }) => title), ...rows.map((row) => columns.map((column) => shown(column.cell(row))))];
  const widths = columns.map((_, index) => Math.max(...lines.map((line) => line[index]?.length ?? 0)));
  return lines.map((line) => `${renderLine(line, widths)}\n`).join('');
}

function renderLine(cells: readonly string[], widths: readonly number[]): string {
  return cells
    .map((cell, index) => cell.padEnd(widths[index] ?? 0))
    .join(GAP)
    .trimEnd();
}

/** A cell is one line of text: control characters of a hostile or broken peer do not reach the terminal. */
function shown(text: string): string {
  const clean = text.replaceAll(/\p{Cc}+/gu, ' ').trim();
  return clean === '' ? '-' : clean;
}

type Item = Readonly<Record<string, unknown>>;

/** What of a result other commands take: a name, a run of sections, a file. */
const NAME = (item: Item): string => String(item['name']);
const SECTIONS = ({ firstSection, lastSection }: Item): string => runText(Number(firstSection), Number(lastSection));
const VERSION = ({ version }: Item): string => showVersion(version as Version);

/** Where the items of a result are, by its kind, and what `-o id` prints of each. '': the result is the one item. */
const IDS: Readonly<Record<string, readonly [key: string, id: (item: Item) => string]>> = {
  ClusterStatus: ['nodes', NAME],
  ClusterVersion: ['nodes', NAME],
  EndpointHealth: ['endpoints', ({ endpoint }) => String(endpoint)],
  EndpointStatus: ['endpoints', ({ endpoint }) => String(endpoint)],
  RouteHistory: ['steps', VERSION],
  MemberList: ['members', NAME],
  Leader: ['', NAME],
  SectionList: ['sections', SECTIONS],
  AllocList: ['allocs', NAME],
  SetMap: ['sets', NAME],
  SnapshotList: ['snapshots', ({ file }) => String(file)],
  ContextList: ['contexts', NAME],
};

/** Commands whose result is one of these kinds. The others refuse `-o id` before they do anything. */
const WITH_IDS: ReadonlySet<string> = new Set([
  'cluster status',
  'cluster version',
  'endpoint health',
  'endpoint status',
  'route history',
  'member list',
  'leader show',
  'section list',
  'alloc list',
  'set list',
  'snapshot list',
  'config get-contexts',
]);

export function hasIds(path: CommandPath): boolean {
  return WITH_IDS.has(path.join(' '));
}

/** One a line, as they stand in the object that JSON has; for `xargs` and loops. '' for a result without any. */
export function idLines(kind: string, body: object): string {
  const [key, idOf] = IDS[kind] ?? ['', () => ''];
  const items = IDS[kind] === undefined ? [] : key === '' ? [body as Item] : ((body as Item)[key] as readonly Item[]);
  return items.map((item) => `${idOf(item)}\n`).join('');
}

type Colour = 'green' | 'yellow' | 'red';

/** Words that say how something is, as tables have them. */
const WORDS: Readonly<Record<string, Colour>> = {
  healthy: 'green',
  PASS: 'green',
  degraded: 'yellow',
  unknown: 'yellow',
  warn: 'yellow',
  draining: 'yellow',
  unavailable: 'red',
  unreachable: 'red',
  quarantined: 'red',
  differs: 'red',
  fail: 'red',
  FAIL: 'red',
  VIOLATED: 'red',
  CORRUPT: 'red',
  NOSPACE: 'red',
};
const ANY_WORD = new RegExp(`(?<![\\w'-])(?:${Object.keys(WORDS).join('|')})(?![\\w'-])`, 'g');

/** Text for people, with the words of state in colour. A program that reads JSON from a terminal gets what it gets from a file. */
export function inColour(text: string, paint: (colour: Colour, word: string) => string = painterOf(process.stdout)): string {
  return text.startsWith('{') ? text : text.replaceAll(ANY_WORD, (word) => paint(WORDS[word] ?? 'yellow', word));
}

/** The beginning of an error in red: `error CODE`. */
export function errorInColour(line: string, paint: (colour: Colour, word: string) => string = painterOf(process.stderr)): string {
  return line.replace(/^error\b[^:\n]*/, (head) => paint('red', head));
}

/** Node decides: colours only on a terminal, never with NO_COLOR, always with FORCE_COLOR. */
function painterOf(stream: NodeJS.WriteStream): (colour: Colour, word: string) => string {
  return (colour, word) => styleText(colour, word, { stream });
}

export function runText(first: number, last: number): string {
  return first === last ? String(first) : `${first}..${last}`;
}
