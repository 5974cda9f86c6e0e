// Generates the reference pages from tables in the source. `--check` only verifies that they are up to date.
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { z } from 'zod';
import { ERRORS } from '../src/base/errors.ts';
import { loadNoun, NOUNS } from '../src/cli/command-tree.ts';
import { subcommandsOf } from '../src/cli/command.ts';
import { runProgram } from '../src/cli/program.ts';
import { SETTINGS_CHARS_MAX } from '../src/config/document.ts';
import { CONFIG_SCHEMAS } from '../src/config/schema.ts';
import { JSON_SHAPES, type Shape } from '../test/harness/interfaces/json-shapes.ts';
import { ALLOC_EVENT_DOCS, AUDIT_EVENT_DOCS, LINE_DOCS, STORE_EVENT_DOCS } from '../src/daemon/log-lines.ts';
import { ALLOC_LEVELS } from '../src/daemon/alloc.ts';
import { STORE_LEVELS } from '../src/daemon/store.ts';
import { OPENAPI } from '../src/gateway/http/openapi.ts';

interface EventDoc {
  readonly when: string;
  readonly fields: readonly PropertyKey[];
}

/** A row in a table of config keys. */
type Key = Readonly<Record<'key' | 'type' | 'range' | 'fallback' | 'description', string>>;

/** Each page, with its source file and the function that renders it. */
const PAGES = [
  { page: 'docs/reference/errors.md', source: 'src/base/errors.ts', text: errorsPage },
  { page: 'docs/reference/commands.md', source: 'src/cli', text: commandsPage },
  { page: 'docs/reference/events.md', source: 'src/daemon/log-lines.ts', text: eventsPage },
  { page: 'docs/reference/config.md', source: 'src/config/schema.ts', text: configPage },
  {
    page: 'docs/openapi.json',
    source: 'src/gateway/http/endpoints.ts',
    text: () => `${JSON.stringify(OPENAPI, null, 2)}\n`,
  },
  ...['postgresql', 'mysql'].flatMap((product) => {
    const source = `mark/mark-${product}.sql`;
    const pages = ['mark', 'clients/python/seqsvr'].map((folder) => `${folder}/mark-${product}.json`);
    return pages.map((page) => ({ page, source, text: () => statementsOf(source) }));
  }),
];

/** Many keys are names, so the config reference states their rule once. */
const NAME_RANGE = keysOf(CONFIG_SCHEMAS.store, '').find(({ key }) => key === 'name')?.range;

const isCheck = process.argv.includes('--check');
for (const { page, source, text } of PAGES) {
  const path = fileURLToPath(new URL(`../${page}`, import.meta.url));
  const wanted = await text();
  if (existsSync(path) && readFileSync(path, 'utf8') === wanted) continue;
  if (!isCheck) writeFileSync(path, wanted);
  else {
    console.error(`${page} is out of date with ${source}; run node scripts/docs.ts`);
    process.exitCode = 1;
  }
}

/** Splits a file of the mark as its command-line client would, except that only the end of a line ends a statement. */
function statementsOf(source: string): string {
  const statements = [];
  const quote = source.includes('mysql') ? '"' : '$$';
  let [delimiter, open] = [';', ''];
  for (const line of readFileSync(new URL(`../${source}`, import.meta.url), 'utf8').split('\n')) {
    if (line.startsWith('DELIMITER ')) delimiter = line.slice('DELIMITER '.length);
    else if (open !== '' || !/^(--|$)/.test(line)) open += `${line}\n`;
    const isInQuotes = open.split(quote).length % 2 === 0;
    if (isInQuotes || !open.endsWith(`${delimiter}\n`)) continue;
    statements.push(open.slice(0, -delimiter.length - 1));
    open = '';
  }
  if (open !== '') throw new Error(`${source} ends inside a statement: ${open.slice(0, 80)}`);
  return `${JSON.stringify(statements, null, 2)}\n`;
}

function errorsPage(): string {
  return `# Errors

Generated from \`src/base/errors.ts\` by \`node scripts/docs.ts\`. The same codes appear in the client \
(\`SeqError.code\`), on the wire
(in the trailer \`seqsvr-error-bin\`) and in the CLI.

An error is *definite* if the operation certainly did not happen. This page gives each code's default, but an individual
error may differ, so read \`error.definite\` (or its opposite, \`error.maybeAllocated\`). \
A gRPC status without the trailer
is never definite. Retrying \`next\` is safe after any error: a lost reply causes a gap, never a repeat.

${Object.entries(ERRORS).map(errorSection).join('\n')}`;
}

function errorSection([code, { definite, retryable, doc }]: [string, (typeof ERRORS)[keyof typeof ERRORS]]): string {
  const traits = `${definite ? 'Definite' : 'Indefinite'}, ${retryable ? 'retryable' : 'not retryable'}`;
  return `## ${code}\n\n*${traits}.* ${doc}\n`;
}

async function commandsPage(): Promise<string> {
  // The help depends on the width of the terminal, and shows variables as defaults.
  process.stdout.columns = 120;
  for (const name of Object.keys(process.env)) if (name.startsWith('SEQSVR_')) delete process.env[name];
  const shared = await sharedFlags();
  const sections = [];
  for (const noun of Object.keys(NOUNS)) {
    const subcommands = subcommandsOf(await loadNoun(noun));
    const text = subcommands.length === 0 ? await commandText([noun], shared) : await groupText(noun, subcommands);
    sections.push(`## ${noun}\n\n${text}`);
    for (const subcommand of subcommands)
      sections.push(`### ${noun} ${subcommand}\n\n${await commandText([noun, subcommand], shared)}`);
  }
  return `# Commands

Generated from each command's \`--help\` by \`node scripts/docs.ts\`. \`seqctl\` and \`seqsvr\` are the same program.
Run a command with \`--help\` for examples.
See also the [exit codes](#exit-codes-of-commands), and [contexts and the JSON output](#output-for-programs).

${Object.keys(NOUNS)
  .map((noun) => `[${noun}](#${noun})`)
  .join(',\n')}

## Shared flags

Each command below names the shared flags that it uses, and describes only those that differ.
A flag takes a value unless it is \`[boolean]\`. A boolean is off unless its description says otherwise.
In the lists of shared flags, \`--key\` is the one under "Counters".
Every command accepts the connection and general flags, \`--output\` and \`--yes\`, so a script can pass the same ones \
to all.
A command that does not connect warns that it ignores the connection flags.
\`--yes\` does not confirm \`snapshot restore\` or \`store recover\`, which need \`--confirm\`.

\`\`\`text
${shared.join('\n\n')}
\`\`\`

${sections.join('\n\n')}

${outputSection()}`;
}

/** Returns the paragraphs of help for the flags that many commands have in common. */
async function sharedFlags(): Promise<string[]> {
  const common = (await helpOf(['cluster', 'status'])).filter((part) => /^(Connection|Output|General):/.test(part));
  return [
    ...common,
    await paragraphOf('Changes:', ['alloc', 'remove'], ['--dry-run', '--yes', '--reason']),
    await paragraphOf('Waiting:', ['section', 'move'], ['--wait']),
    await paragraphOf('Long timeout:', ['host', 'add'], ['--timeout']),
    await paragraphOf('Counters:', ['seq', 'next'], ['--key', '--floor', '--tls-key']),
  ];
}

/** Collects some flags of a command's help under a title. */
async function paragraphOf(title: string, path: string[], flags: string[]): Promise<string> {
  const entries = (await helpOf(path)).flatMap(entriesOf);
  return [title, ...entries.filter((entry) => flags.includes(flagOf(entry)))].join('\n');
}

/** A group's help repeats that of its subcommands, so the page only links to them. */
async function groupText(noun: string, subcommands: readonly string[]): Promise<string> {
  const [, description] = await helpOf([noun]);
  const links = subcommands.map((subcommand) => `[${subcommand}](#${noun}-${subcommand})`);
  return `${description}:\n${links.join(',\n')}.`;
}

/** Renders a command's help. A flag that reads exactly as in the paragraphs `shared` is only named. */
async function commandText(path: string[], shared: string[]): Promise<string> {
  const known = new Set(shared.flatMap(entriesOf).map(withoutSpaces));
  const isShared = (entry: string) => known.has(withoutSpaces(entry));
  const [, longTimeout = ''] = entriesOf(shared.find((part) => part.startsWith('Long timeout:')) ?? '').map(
    withoutSpaces,
  );
  const parts = [];
  const names = [];
  for (const part of await helpOf(path)) {
    if (/^(General|See also):/.test(part)) continue;
    // The manual's procedures have their own examples, but some commands state their exit codes only here.
    if (part.startsWith('Examples:') && !/\bexit/i.test(part)) continue;
    const [title, ...entries] = entriesOf(part);
    const own = entries.filter((entry) => !isShared(entry));
    if (own.length > 0 || entries.length === 0) parts.push([title, ...own].join('\n'));
    names.push(...(title === 'Connection:' ? ['connection'] : entries.filter(isShared).map(flagOf)));
    if (entries.map(withoutSpaces).includes(longTimeout)) names.push('long timeout');
    if (entries.filter(isShared).map(flagOf).includes('--tls-key')) names.push('--tls-key');
  }
  if (names.length > 0) parts.push(`Shared flags: ${names.join(', ')}`);
  return `\`\`\`text\n${parts.join('\n\n')}\n\`\`\``;
}

/** Splits a paragraph of help before each flag. The continuation lines of a flag are indented further. */
function entriesOf(part: string): string[] {
  return part.split(/\n(?= {2,6}-)/);
}

function flagOf(entry: string): string {
  return /^ +(?:-\w, )?(--[\w-]+)/.exec(entry)?.[1] ?? '';
}

/** The same flag wraps differently in each command. */
function withoutSpaces(text: string): string {
  return text.replaceAll(/\s/g, '');
}

/** Returns the paragraphs of a command's help. */
async function helpOf(path: string[]): Promise<string[]> {
  let help = '';
  const output = { out: (text: string) => (help += text), talk: console.error };
  if ((await runProgram([...path, '--help'], { name: 'seqctl', output })) !== 0)
    throw new Error(`${path.join(' ')} --help failed`);
  // The page says once what these tags repeat for most flags.
  return help
    .replaceAll(/\s+\[(string|default: false)\]/g, '')
    .trimEnd()
    .split('\n\n');
}

function outputSection(): string {
  const seen = new Map();
  const kinds = Object.entries(JSON_SHAPES).map(
    ([kind, shape]) => `${kind}: ${shapeText(shape, { path: kind, seen })}`,
  );
  return `## Exit codes of commands

| exit code | meaning |
|---|---|
| 0 | Success |
| 1 | Failure |
| 2 | Wrong usage |
| 3 | Unreachable, timed out, or health \`unavailable\` or \`unknown\` |
| 4 | Health \`degraded\`, or a check found a difference |
| 5 | Refused for safety; nothing was changed |
| 6 | Denied |
| 130 | Interrupted |

## Output for programs

- **Data goes to stdout, messages to stderr.** \`-o table\` (the default) and \`-o wide\` are for people and may change.
  \`-o json\` and \`-o yaml\` print one object with \`apiVersion: seqsvr/v1\`, a \`kind\` and the fields below. \
Within an
  \`apiVersion\`, fields may be added but are never removed or redefined. If no answer comes (exit code 3), \
the object may be an \`Outage\`.
- **64-bit values** are decimal strings, because JSON numbers lose precision above 2^53. JSON numbers are used only for
  much smaller values: durations in ms, counts of objects in memory, snapshot sizes (at most 512 MiB) and estimated \
rates.
- **\`-o id\`** prints only the names in a list, one per line: \`seqctl member list -o id\`. \
A command that prints no list
  rejects it before doing anything.
- **\`--quiet\`** prints only the result and errors. \`--verbose\` logs each call and its node to stderr. \
An error names the
  last node called and the request id, which also appears in that node's audit trail (\`request\`).
- **Health** is \`healthy\`, \`degraded\` (serving despite a fault), \`unavailable\` (not serving) or \`unknown\` (no \
response, or
  permission denied).
- **Irreversible commands** state their consequence and ask you to type a name to confirm. Without a terminal they exit
  with 5 unless you pass \`--yes\`. \`--dry-run\` shows what a change would do.
- **Precedence of settings**: a flag, then an environment variable (\`SEQSVR_ENDPOINTS\`, \`SEQSVR_TIMEOUT\`, \
\`SEQSVR_OUTPUT\`,
  \`SEQSVR_CA\`, \`SEQSVR_CERT\`, \`SEQSVR_KEY\`, \`SEQSVR_TOKEN_FILE\`), then the current context, then the default.
  \`seqctl config view\` shows the source of each value.
  A command says so if a variable overrides a named context. One that changes something then exits with 5, unless
  the variable leads to the cluster that answers at the context's endpoints, or that lists them if they are silent.
- **Contexts** are stored in \`$XDG_CONFIG_HOME/seqsvr/config.yaml\` (under \`~/.config\` if that variable is unset). \
Create one
  with \`seqctl config set-context prod --endpoints 10.0.0.1:7071,10.0.0.2:7071\`. \
Select it with \`config use-context prod\`,
  or with \`--context prod\` for one command. A context also stores the paths given with \`--ca\`, \`--cert\`, \
\`--key\` and
  \`--token-file\`; \`--ca ''\` overrides it and uses plaintext.
- **Completion**: \`seqctl completion bash\` or \`zsh\` prints a script for the shell. Names of members, AllocSvrs, \
sets and
  contexts are looked up when you press Tab, with a limit of 0.8 s.
- **\`--timeout\`** covers the whole command, including streams and \`--watch\`. For \`bench\`, \`check perf\`, \
\`import\` and
  \`snapshot schedule\` it applies to each call instead.
- **\`--watch\`** (\`-w\`) refreshes at the interval \`--every\` (default 2s). \
It prints consecutive JSON objects or YAML documents
  separated by \`---\`, or redraws the terminal.

In the shapes below, the scalar types are \`text\`, \`number\` (exact in a double), \`boolean\`, \
\`uint64\` (a decimal string) and
\`time\` (ISO 8601, UTC). A \`?\` marks an optional field.
A name such as \`MemberList.members[]\` stands for that earlier shape.

\`\`\`text
${kinds.join('\n\n')}
\`\`\`
`;
}

/** Renders a shape as JSON without quotes. `seen` has the path of each object so far, which a repetition names. */
function shapeText(
  shape: Shape,
  { path, seen, indent = '' }: { path: string; seen: Map<Shape, string>; indent?: string },
): string {
  if (typeof shape === 'string') return shape;
  if (Array.isArray(shape)) return `[${shapeText(shape[0], { path: `${path}[]`, seen, indent })}]`;
  const earlier = seen.get(shape);
  if (earlier !== undefined) return earlier;
  seen.set(shape, path);
  const inner = `${indent}  `;
  const fields = Object.entries(shape).map(([key, part]) => {
    const name = key === '*' ? '<any>' : key;
    return `${inner}${name}: ${shapeText(part, { path: `${path}.${name.replace('?', '')}`, seen, indent: inner })}`;
  });
  const line = `{ ${fields.map((field) => field.trim()).join(', ')} }`;
  return line.length + indent.length <= 120 && !line.includes('\n') ? line : `{\n${fields.join('\n')}\n${indent}}`;
}

function eventsPage(): string {
  return `# Events of the log

Generated from \`src/daemon/log-lines.ts\` by \`node scripts/docs.ts\`.

A node writes one JSON line to stderr for each change of state; it does not log ordinary calls. \
Every line has \`level\`,
\`time\` (UTC), \`node\`, \`component\`, \`event\`, \`msg\` and the fields below. 64-bit values are strings. \
Raft terms and log
indexes are limited to 2^47 and are numbers. An \`error\` has \`name\`, \`code\`, \`message\` and its causes; \
a bug also has a stack
trace. Events that could repeat several times a second are throttled, with a count of the suppressed repeats.
\`seqsvr start --log-level debug\` also shows the routine events of a healthy node.

## A StoreSvr: component \`store\`

${eventTable(STORE_EVENT_DOCS, STORE_LEVELS)}

## An AllocSvr: component \`alloc\`

${eventTable(ALLOC_EVENT_DOCS, ALLOC_LEVELS)}

## Every process: component \`process\`

${lineTable(LINE_DOCS.process)}

## The arbiter, on the leading StoreSvr: component \`arbiter\`

${lineTable(LINE_DOCS.arbiter)}

## TLS files, tokens and handshakes: component \`security\`

${lineTable(LINE_DOCS.security)}

## The audit trail: component \`audit\`

${eventTable(AUDIT_EVENT_DOCS, {})}

## The parent of several AllocSvrs (\`workers\` in the config): component \`supervisor\`

${lineTable(LINE_DOCS.supervisor)}
`;
}

/** Renders log lines whose entries include their log level. */
function lineTable(lines: Readonly<Record<string, EventDoc & { readonly level: string }>>): string {
  return eventTable(lines, Object.fromEntries(Object.entries(lines).map(([event, { level }]) => [event, level])));
}

function eventTable(docs: Readonly<Record<string, EventDoc>>, levels: Readonly<Record<string, string>>): string {
  const rows = Object.entries(docs).map(([event, { when, fields }]) => {
    const names = fields.map((field) => `\`${String(field)}\``).join(', ');
    return `| \`${event}\` | ${levels[event] ?? 'info'} | ${when} | ${names} |`;
  });
  return ['| event | level | when | fields |', '|---|---|---|---|', ...rows].join('\n');
}

function configPage(): string {
  return `# Configuration files

Generated from the schemas in \`src/config/schema.ts\` by \`node scripts/docs.ts\`. Each process has one YAML file:
\`seqsvr start --config FILE\`. Start from the annotated examples [store.yaml](../../deploy/config/store.yaml) and
[alloc.yaml](../../deploy/config/alloc.yaml).

- Unknown keys are rejected, so a typo cannot go unnoticed. So are values out of range and inconsistent combinations.
- A name has ${NAME_RANGE}.
- Durations need a unit: \`500ms\`, \`2s\`, \`5m\`, \`1h\`.
- Addresses are \`host:port\`. Put an IPv6 host in brackets and quote the whole address: \`'[::1]:7071'\`.
- Quote whole numbers above 9007199254740991.
- A relative path is resolved against the working directory.
- Values are literal: \`~\`, \`$HOME\` and \`\${HOSTNAME}\` are not expanded.
- A file may have at most ${SETTINGS_CHARS_MAX.toLocaleString('en-US')} characters, not counting comment lines.

Some values parse but are probably mistakes: \`dataDir: ~/x\`, \`raiseBy: 10.000\` (which is 10) or \`drift: \
0.01\` (a bare number is parts per million).
\`seqsvr config check\` warns about them, and \`--strict\` makes it fail. \
A node uses them as written and logs \`settingDoubted\`.

The check and a StoreSvr with a new \`dataDir\` reject an address that cannot work: \
one with a variable or an impossible host, or an initial member's
address on which it does not listen. If that address is forwarded, say so with \`advertise\`.

## A StoreSvr: \`role: store\`

${keyTable(CONFIG_SCHEMAS.store)}

## An AllocSvr: \`role: alloc\`

${allocKeys()}

## A gateway: \`role: gateway\`

It also takes \`insecure\`, \`tls\`, the other ports, and the first three keys of \`limits\`, as an AllocSvr does. \
See [gateways](../gateway.md).

${keyTable(
  CONFIG_SCHEMAS.gateway.pick({
    role: true,
    name: true,
    cluster: true,
    endpoints: true,
    listen: true,
    advertise: true,
  }),
)}
`;
}

/** Renders an AllocSvr's keys. A key that reads exactly as a store's is only named. */
function allocKeys(): string {
  const ofStore = new Set(keysOf(CONFIG_SCHEMAS.store, '').map((row) => JSON.stringify(row)));
  const isShared = (row: Key) => ofStore.has(JSON.stringify(row));
  const keys = keysOf(CONFIG_SCHEMAS.alloc, '');
  const names = keys.filter(isShared).map(({ key }) => `\`${key}\``);
  const own = keys.filter((row) => !isShared(row));
  return `It also takes these keys of a store: ${names.join(', ')}.\n\n${tableOf(own)}`;
}

function keyTable(schema: z.ZodObject): string {
  return tableOf(keysOf(schema, ''));
}

function tableOf(keys: readonly Key[]): string {
  const rows = keys.map(
    ({ key, type, range, fallback, description }) =>
      `| \`${key}\` | ${type} | ${range === NAME_RANGE ? '' : range} | ${fallback} | ${description} |`,
  );
  return ['| key | type | range | default | meaning |', '|---|---|---|---|---|', ...rows].join('\n');
}

/** Lists every key of an object, including nested keys, with its dotted path. */
function keysOf(object: z.ZodObject, path: string): Key[] {
  return Object.entries<z.ZodType>(object.shape).flatMap(([name, schema]) => {
    const key = `${path}${name}`;
    const { inner, description, fallback } = unwrap(schema);
    if (description === undefined) throw new Error(`config key ${key} has no description; give it .describe('...')`);
    const { type, items } = kindOf(inner, key);
    const below = items === undefined ? [] : keysOf(items, inner.def.type === 'array' ? `${key}[].` : `${key}.`);
    return [{ key, description, fallback, ...type }, ...below];
  });
}

/** Strips .optional() and .prefault() from a schema, collecting its default and description. */
function unwrap(schema: z.ZodType): { inner: z.ZodType; description: string | undefined; fallback: string } {
  let inner = schema;
  let description: string | undefined;
  let fallback = 'required';
  for (; ; inner = inner.unwrap() as z.ZodType) {
    description ??= inner.meta()?.description;
    if (inner instanceof z.ZodOptional) fallback = '';
    else if (inner instanceof z.ZodPrefault) fallback = shown(inner.def.defaultValue as string);
    else return { inner, description, fallback };
  }
}

function shown(fallback: string | number | boolean | object | null): string {
  if (fallback === null) return '';
  if (typeof fallback === 'object') return 'see below';
  return fallback === '' ? "`''`" : `\`${fallback}\``;
}

function kindOf(schema: z.ZodType, key: string): { type: Pick<Key, 'type' | 'range'>; items?: z.ZodObject } {
  if (schema instanceof z.ZodLiteral) return { type: { type: `\`${schema.value}\``, range: '' } };
  if (schema instanceof z.ZodObject) return { type: { type: 'keys', range: '' }, items: schema };
  if (schema instanceof z.ZodArray) {
    const element = schema.element as z.ZodType;
    const { type, range } = metaOf(element);
    if (element instanceof z.ZodObject) return { type: { type: 'list', range }, items: element };
    return { type: { type: `list of ${type}`, range } };
  }
  const { type, range } = metaOf(schema);
  if (type === undefined) throw new Error(`config key ${key} has no type; use a field of src/config/fields.ts`);
  return { type: { type, range } };
}

function metaOf(schema: z.ZodType): { type?: string; range: string } {
  return { range: '', ...schema.meta() };
}
