import { createRequire } from 'node:module';
import { styleText } from 'node:util';
import type * as Yaml from 'yaml';
import type { SeqError } from '../../base/errors.ts';
import { escapeUnits } from '../../base/quote.ts';
import { withUser } from '../../daemon/exit.ts';
import { showVersion, type Version } from '../../model/version.ts';
import { withJournalPriority } from '../../telemetry/journal.ts';

/** Results go to stdout, and diagnostics go to stderr. */
export interface Output {
  /** Writes text to stdout without adding a newline. */
  out(text: string): void;
  /** Writes one line to stderr. */
  talk(line: string): void;
}

/** 'wide' is a table with more columns. JSON and YAML encode the same object. */
export const FORMATS = ['table', 'wide', 'json', 'yaml'] as const;
/** 'id' prints one name per line. Only lists support it, so it cannot be set in the environment or a context. */
export type Format = (typeof FORMATS)[number] | 'id';

/** The version of all JSON and YAML output. Fields may be added, but never removed or redefined. */
const API_VERSION = 'seqsvr/v1';

interface CommandResult {
  readonly kind: string;
  readonly body: object;
  /** The text for the table and wide formats. */
  readonly table: string;
}

/** Moves the cursor to the top and erases the terminal. It is honoured only at the start of a text. */
export const CLEAR_SCREEN = '\u001b[H\u001b[2J';
/** Characters that a terminal obeys instead of showing: controls other than tab and newline, and bidi overrides. */
const CONTROLS = /(?![\t\n])[\p{Cc}\u2028-\u202e\u2066-\u2069\ufffe\uffff]/gu;

export const processOutput: Output = {
  out(text) {
    const start = text.startsWith(CLEAR_SCREEN) ? CLEAR_SCREEN : '';
    process.stdout.write(start + inColour(escapeControls(text.slice(start.length))));
  },
  talk: (line) => void process.stderr.write(`${errorInColour(withJournalPriority(escapeControls(withUser(line))))}\n`),
};

/** Writes CONTROLS as `\u001b`. Inside a JSON string or a double-quoted YAML string, that is still the same value. */
export function escapeControls(text: string): string {
  return text.replaceAll(CONTROLS, escapeUnits);
}

/** Encodes a result as JSON. 64-bit values are strings, because JSON numbers lose precision above 2^53. */
export function toJson(kind: string, body: object): string {
  return `${JSON.stringify(document(kind, body), textForBigint, 2)}\n`;
}

/** Encodes a result as YAML, with 64-bit values as quoted strings and without anchors or folded lines. */
export function toYaml(kind: string, body: object): string {
  // Convert through JSON so that both formats omit the same fields.
  const plain: unknown = JSON.parse(JSON.stringify(document(kind, body), textForBigint));
  const { Document, visit } = loadYaml();
  // Most parsers implement YAML 1.1, where the unquoted keys `no`, `1:30` and `2024-01-01` are not text.
  const yaml = new Document(plain, { aliasDuplicateObjects: false, compat: 'yaml-1.1' });
  visit(yaml, {
    Scalar(_key, node) {
      if (typeof node.value === 'string' && /^(?:=|<<)$|[\p{C}\u2028\u2029]/u.test(node.value))
        node.type = 'QUOTE_DOUBLE';
    },
  });
  return yaml.toString({ lineWidth: 0, doubleQuotedAsJSON: true });
}

/** Loads the YAML library on first use, because most commands never need it. */
export function loadYaml(): typeof Yaml {
  return createRequire(import.meta.url)('yaml') as typeof Yaml;
}

/** Prints a result in the requested format. */
export function print(output: Output, format: Format, result: CommandResult): void {
  output.out(textOf(format, result));
}

/** Prints one result of a stream, as a JSON line or a YAML document. */
export function printStreamed(output: Output, format: Format, result: CommandResult): void {
  if (format === 'json') output.out(`${JSON.stringify(document(result.kind, result.body), textForBigint)}\n`);
  else if (format === 'yaml') output.out(`---\n${toYaml(result.kind, result.body)}`);
  else output.out(result.table);
}

/** Tells programs that the cluster has not answered in time. People read that on stderr. */
export function printOutage(output: Output, format: Format, { code, message, definite }: SeqError): void {
  printIfMachineReadable(output, format, { kind: 'Outage', body: { code, message, definite } });
}

export function printIfMachineReadable(output: Output, format: Format, result: Omit<CommandResult, 'table'>): void {
  if (format === 'json' || format === 'yaml') print(output, format, { ...result, table: '' });
}

export function isHumanReadable(format: Format): boolean {
  return format === 'table' || format === 'wide';
}

function textOf(format: Format, { kind, body, table }: CommandResult): string {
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

type Item = Readonly<Record<string, unknown>>;

/** An ID is a value that other commands accept as an argument: a name, a range of sections or a file. */
const NAME = (item: Item): string => String(item['name']);
const SECTIONS = ({ firstSection, lastSection }: Item): string => rangeText(Number(firstSection), Number(lastSection));
const VERSION = ({ version }: Item): string => showVersion(version as Version);

/** For each kind of result, the key of its list and the ID of an item. The key '' selects the result itself. */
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

/** Formats a result for `-o id`, one ID per line. Returns '' if the result has no IDs. */
function idLines(kind: string, body: object): string {
  const [key, idOf] = IDS[kind] ?? ['', () => ''];
  const items = IDS[kind] === undefined ? [] : key === '' ? [body as Item] : ((body as Item)[key] as readonly Item[]);
  return items.map((item) => `${idOf(item)}\n`).join('');
}

type Colour = 'green' | 'yellow' | 'red';

/** The colours of status words in tables. */
const STATUS_COLOURS: Readonly<Record<string, Colour>> = {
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
  DELETED: 'red',
  NOSPACE: 'red',
};
const STATUS_WORD = new RegExp(`(?<![\\w'-])(?:${Object.keys(STATUS_COLOURS).join('|')})(?![\\w'-])`, 'g');

/** Colours status words. JSON is left unchanged, even on a terminal. */
export function inColour(
  text: string,
  paint: (colour: Colour, word: string) => string = painterOf(process.stdout),
): string {
  return text.startsWith('{')
    ? text
    : text.replaceAll(STATUS_WORD, (word) => paint(STATUS_COLOURS[word] ?? 'yellow', word));
}

/** Colours the `error CODE` prefix red. */
export function errorInColour(
  line: string,
  paint: (colour: Colour, word: string) => string = painterOf(process.stderr),
): string {
  return line.replace(/^error\b[^:\n]*/, (head) => paint('red', head));
}

/** styleText() colours only on a terminal, and honours NO_COLOR and FORCE_COLOR. */
function painterOf(stream: NodeJS.WriteStream): (colour: Colour, word: string) => string {
  return (colour, word) => styleText(colour, word, { stream });
}

export function rangeText(first: number, last: number): string {
  return first === last ? String(first) : `${first}..${last}`;
}

/** Formats an optional number as a table cell. */
export function numberText(value: bigint | number | undefined): string {
  return value === undefined ? '' : String(value);
}
