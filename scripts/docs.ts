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

/** A paragraph of a command's help: plain text, or a title with one list item for each argument or example. */
interface Paragraph {
  readonly title: string;
  readonly items: readonly string[];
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

/** The shared flags of which the reference of commands says once where they apply. */
const IMPLIED_FLAG = /\(env SEQSVR_(?!CONFIG)|^- `--(yes|every|key)`/;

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

The Node client (\`SeqError.code\`), the command line and the gRPC trailer \`seqsvr-error-bin\` all use these codes.
\`node scripts/docs.ts\` generates this page from \`src/base/errors.ts\`.

An error is *definite* if the operation certainly did not happen, and *retryable* if the same call may succeed later.
This page says whether each code is definite by default.
An individual error may differ, so read \`error.definite\` (or its opposite, \`error.maybeAllocated\`).
A gRPC status without the trailer is never definite.
You can safely retry \`next\` after any error, because a lost reply leaves a gap but never repeats a number.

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
  const known = shared.flatMap(({ items }) => items);
  const sections = [];
  for (const noun of Object.keys(NOUNS)) sections.push(await nounSection(noun, known));
  return `# Commands

\`seqctl\` and \`seqsvr\` are the same program. Run a command with \`--help\` to see examples.
The [glossary](../glossary.md) explains the terms, and the end of this page describes the [exit \
codes](#exit-codes-of-commands) and the [output for programs](#output-for-programs).
\`node scripts/docs.ts\` generates this page from the help texts.

${Object.keys(NOUNS)
  .map((noun) => `[${noun}](#${noun})`)
  .join(',\n')}

## Shared flags

Every command accepts the connection flags, the general flags, \`--output\` and \`--yes\`, so a script can pass the \
same ones to all commands.
A command that does not connect to a cluster warns that it ignores the connection flags.
\`--yes\` does not confirm \`snapshot restore\` or \`store recover\`, which need \`--confirm\`.

The other flags here apply to the commands that list them after "Also". A command that accepts \`--watch\` also \
accepts \`--every\`.
A flag takes a value unless it is marked as boolean. A boolean flag is off by default, unless its description says \
otherwise.

${shared.map(({ title, items }) => `${title}\n\n${items.join('\n')}`).join('\n\n')}

${sections.join('\n\n')}

${outputSection()}`;
}

/** Returns the flags that many commands have in common. */
async function sharedFlags(): Promise<Paragraph[]> {
  const pick = async (title: string, path: string, flags: string[]) => {
    const items = (await helpOf(path.split(' '))).flatMap((part) => part.items);
    return { title, items: items.filter((item) => flags.includes(nameOf(item))) };
  };
  return [
    ...(await helpOf(['cluster', 'status'])).filter(({ title }) => /^(Connection|Output|General):/.test(title)),
    await pick('Changes:', 'member remove', ['--dry-run', '--yes', '--wait']),
    await pick('Changes to the placement:', 'alloc remove', ['--reason']),
    await pick('In `seq` and `route explain`:', 'seq next', ['--key', '--tls-key']),
    await pick('In `host`, `member`, `leader`, `section` and `alloc`:', 'host add', ['--timeout']),
    await pick('In `bench`, `check perf`, `check guarantees`, `import` and `snapshot schedule`:', 'bench', [
      '--timeout',
    ]),
  ];
}

/** Renders a command, or a group of commands. An argument that several in a group describe alike is printed once. */
async function nounSection(noun: string, known: readonly string[]): Promise<string> {
  const own = await helpOf([noun]);
  const helps = new Map<string, Paragraph[]>();
  for (const name of subcommandsOf(await loadNoun(noun))) helps.set(name, await helpOf([noun, name]));
  if (helps.size === 0) return `## ${noun}\n\n${commandText(own, known)}`;
  const items = [...helps.values()].flatMap(argumentsOf).filter((item) => !known.includes(item));
  const common = [...new Set(items.filter((item, at) => items.indexOf(item) < at))];
  return [
    `## ${noun}\n\n${own[1]?.title}.`,
    ...(common.length === 0 ? [] : [`Several of these commands take:\n\n${common.join('\n')}`]),
    ...[...helps].map(([name, help]) => `### ${noun} ${name}\n\n${commandText(help, [...known, ...common])}`),
  ].join('\n\n');
}

/** Renders a command's help. A flag among `known` is only named, or left out if the page says where it applies. */
function commandText([usage, summary, ...parts]: Paragraph[], known: readonly string[]): string {
  const items = argumentsOf(parts);
  const flags = items.filter((item) => known.includes(item) && !IMPLIED_FLAG.test(item)).map(nameOf);
  const also = flags.filter((flag) => flag.startsWith('-')).map((flag) => `\`${flag}\``);
  // The manual's procedures have their own examples, but some commands state their exit codes only here.
  const examples = parts.find(({ title }) => title === 'Examples:')?.items ?? [];
  return [
    /[<[]/.test(usage?.title ?? '') ? `\`${usage?.title.replaceAll('\\', '')}\`` : '',
    `${summary?.title}.`,
    items.filter((item) => !known.includes(item)).join('\n'),
    also.length === 0 ? '' : `Also: ${also.join(', ')}.`,
    ...parts.filter((part) => part.items.length === 0 && !part.title.startsWith('See also:')).map(({ title }) => title),
    ...examples.filter((item) => /\bexit/i.test(item)).map((item) => `${item.replace('- ', 'Example: ')}.`),
  ]
    .filter((block) => block !== '')
    .join('\n\n');
}

function argumentsOf(help: readonly Paragraph[]): string[] {
  return help.flatMap(({ title, items }) => (/^(Examples|General):/.test(title) ? [] : items));
}

/** Returns the name of an argument, without its short form. */
function nameOf(item: string): string {
  return /^- `(?:-\w, )?([\w-]+)/.exec(item)?.[1] ?? '';
}

/** Returns the paragraphs of a command's help, as Markdown. */
async function helpOf(path: string[]): Promise<Paragraph[]> {
  let help = '';
  const output = { out: (text: string) => (help += text), talk: console.error };
  if ((await runProgram([...path, '--help'], { name: 'seqctl', output })) !== 0)
    throw new Error(`${path.join(' ')} --help failed`);
  const prose = (text: string) => text.replaceAll(/\s+/g, ' ').replaceAll(/[*<[]/g, String.raw`\$&`);
  const parts = help
    // The page says once what these tags repeat for most flags.
    .replaceAll(/\s*\[(string|array|default: (false|""|\[\]))\]/g, '')
    .replaceAll(/\[(boolean|required|(?:env|default:|choices:)\s[^\]]+)\]/g, '($1)')
    .replaceAll(/\)\s+\((?=boolean\)|required\)|default:|choices:)/g, '; ')
    .trimEnd()
    .split('\n\n');
  return parts.map((part) => {
    // The continuation lines of an entry are indented further.
    const [title = '', ...entries] = part.split(/\n(?= {2,6}-| {2}\S)/);
    const items = entries.map((entry) => {
      const [name, ...description] = entry.trim().split(/ {2,}/);
      return `- \`${name}\`: ${prose(description.join(' '))}`;
    });
    return { title: prose(title), items };
  });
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

Commands print data to stdout and messages to stderr. \`-o table\` (the default) and \`-o wide\` are for people and \
may change.
\`-o json\` and \`-o yaml\` print one object with \`apiVersion: seqsvr/v1\`, a \`kind\` and the fields below.
Within an \`apiVersion\`, fields may be added but are never removed or redefined.
If no node answers (exit code 3), the object may have the kind \`Outage\`.
With \`--watch\`, a command prints consecutive JSON objects, or YAML documents separated by \`---\`.
\`-o id\` prints only the names in a list, one per line. A command that prints no list rejects \`-o id\` before doing \
anything.

A health value is \`healthy\`, \`degraded\` (serving despite a fault), \`unavailable\` (not serving) or \`unknown\` \
(no response, or permission denied).
An error names the last node called and the request id, which also appears as \`request\` in that node's audit trail.

An irreversible command states its consequence and asks you to type a name. Without a terminal, it exits with 5 \
unless you pass \`--yes\`.

### Contexts

A context is a named set of connection settings, saved in \`$XDG_CONFIG_HOME/seqsvr/config.yaml\` (under \
\`~/.config\` if that variable is unset).
Create one with \`seqctl config set-context prod --endpoints 10.0.0.1:7071,10.0.0.2:7071\`.
Select it with \`seqctl config use-context prod\`, or with \`--context prod\` for one command.

A flag takes precedence over an environment variable, and a variable over the context. \`seqctl config view\` shows \
the source of each value.
If \`SEQSVR_ENDPOINTS\` overrides a context that you have named, a command that changes something first checks that \
both lead to the same cluster. Otherwise it exits with 5.

### JSON objects

The scalar types are \`text\`, \`number\` (exact in a double), \`boolean\`, \`uint64\` and \`time\` (ISO 8601, UTC).
A \`uint64\` is a decimal string, because JSON numbers lose precision above 2^53. A \`?\` marks an optional field.
A type such as \`MemberList.members[]\` refers to that part of an earlier object.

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

A node writes one JSON line to stderr for each change of state. It does not log ordinary calls.
\`seqsvr start --log-level debug\` also shows the routine events of a healthy node.
The [glossary](../glossary.md) explains the terms. \`node scripts/docs.ts\` generates this page from \
\`src/daemon/log-lines.ts\`.

Every line has \`level\`, \`time\` (UTC), \`node\`, \`component\`, \`event\`, \`msg\` and the fields below.
64-bit values are strings, but Raft terms and log indexes are numbers, because they stay below 2^47.
An \`error\` has \`name\`, \`code\`, \`message\` and its causes. If the error is a bug, it also has a stack trace.
Events that could repeat several times a second are throttled, and \`leftOutCount\` says how many lines were \
suppressed.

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

Each process reads one YAML file: \`seqsvr start --config FILE\`.
Start from the annotated examples [store.yaml](../../deploy/config/store.yaml) and \
[alloc.yaml](../../deploy/config/alloc.yaml).
The [glossary](../glossary.md) explains the terms. \`node scripts/docs.ts\` generates this page from \
\`src/config/schema.ts\`.

- A node rejects unknown keys, values out of range and inconsistent combinations.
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

\`seqsvr config check\` and a store that starts for the first time also reject an address that cannot work, such as \
one that contains a variable.
They reject a store's own address under \`members\` if the store does not listen on it. If that address is forwarded \
to the store, put it in \`advertise\`.

## A StoreSvr: \`role: store\`

${keyTable(CONFIG_SCHEMAS.store)}

## An AllocSvr: \`role: alloc\`

${allocKeys()}

## A gateway: \`role: gateway\`

A [gateway](../gateway.md) also takes these keys of an AllocSvr: \`adminListen\`, \`httpListen\`, \`redisListen\`, \
\`redisIgnoreExpire\`, \`insecure\`, \`tls\`, \`limits.operationsPerSecond\`, \`limits.numbersPerSecond\` and \
\`limits.burst\`.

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
  return `An AllocSvr also takes these keys of a store: ${names.join(', ')}.\n\n${tableOf(own)}`;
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
