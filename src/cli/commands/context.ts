import { resolve } from 'node:path';
import type { Argv } from 'yargs';
import { optional, SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { parseName } from '../../model/ids.js';
import { asLeaf, type Choose } from '../command-tree.js';
import { CONNECTION_DEFAULTS, CONNECTION_OPTIONS, type ConnectionFlags, dialFilesOf, parseConnection, parseFormat } from '../connection.js';
import {
  type Context,
  CONTEXT_KEYS,
  contextFile,
  type ContextKey,
  readContexts,
  Settings,
  type Source,
  unknownContext,
  writeContexts,
} from '../contexts.js';
import { wireOf } from '../dial.js';
import { type Column, type Format, type Output, print, renderTable } from '../output.js';
import type { Voices } from '../terminal.js';

/** The commands of `seqctl config` that are of contexts. */
export function addContexts(group: Argv, { output }: Voices, choose: Choose): Argv {
  const format = { output: CONNECTION_OPTIONS.output };
  return group
    .command(
      'get-contexts',
      'the clusters that this user works with',
      (leaf) => asLeaf(leaf).options(format).example('$0 config get-contexts', 'the one in use has a star'),
      (args) => choose(async () => getContexts(parseFormat(args.output), output)),
    )
    .command(
      'use-context <name>',
      'let commands without --endpoints go to another cluster',
      (leaf) =>
        asLeaf(leaf)
          .positional('name', { type: 'string', demandOption: true, describe: 'as get-contexts shows it' })
          .options(format)
          .example('$0 config use-context prod', 'from now on; --context names one for a single command'),
      (args) => choose(async () => useContext(args.name, parseFormat(args.output), output)),
    )
    .command(
      'set-context <name>',
      'make a context, or change it; what is not named stays',
      (leaf) =>
        asLeaf(leaf)
          .positional('name', { type: 'string', demandOption: true, describe: 'what it is to be called' })
          .option('endpoints', { type: 'string', describe: 'host:port, several with commas', requiresArg: true })
          .option('timeout', { type: 'string', describe: 'such as 10s', requiresArg: true })
          .option('default-output', { type: 'string', describe: 'how its commands print: table, wide, json or yaml', requiresArg: true })
          .option('ca', { type: 'string', describe: 'TLS: the roots to believe, PEM' })
          .option('cert', { type: 'string', describe: 'TLS: your certificate, PEM' })
          .option('key', { type: 'string', describe: "TLS: the certificate's private key, PEM" })
          .option('token-file', { type: 'string', describe: 'TLS: a file with a token, in place of a certificate' })
          .options(format)
          .example('$0 config set-context prod --endpoints 10.0.0.1:7071,10.0.0.2:7071 --timeout 10s', 'the first one is in use at once')
          .example('$0 config set-context prod --ca ca.crt --cert admin.crt --key admin.key', "its commands speak TLS; --ca '' takes one out again"),
      (args) =>
        choose(async () => {
          const change = { endpoints: args.endpoints, timeout: args.timeout, output: args['default-output'], ...filesOf(args) };
          return setContext(args.name, change, parseFormat(args.output), output);
        }),
    )
    .command(
      'delete-context <name>',
      'forget a context; the cluster is not touched',
      (leaf) =>
        asLeaf(leaf)
          .positional('name', { type: 'string', demandOption: true, describe: 'as get-contexts shows it' })
          .options(format)
          .example('$0 config delete-context staging', 'prints what it was, so that set-context can make it again'),
      (args) => choose(async () => deleteContext(args.name, parseFormat(args.output), output)),
    )
    .command(
      'view',
      'what endpoints, timeout, output and the files of TLS come to now, and who said so: flag, environment, context or default',
      (leaf) => asLeaf(leaf).options(CONNECTION_OPTIONS).example('$0 config view --context prod', 'why a command goes where it goes'),
      (args) =>
        choose(async () => {
          const { endpoints, timeout, output: printed, context } = args;
          const flags = { endpoints, timeout, output: printed, context, ...filesOf(args) };
          return viewSettings(flags, parseFormat(printed, context), output);
        }),
    );
}

function filesOf(args: Pick<ConnectionFlags, 'ca' | 'cert' | 'key' | 'token-file'>): Context {
  return { ca: args.ca, cert: args.cert, key: args.key, tokenFile: args['token-file'] };
}

/** Those that name files. */
const FILE_KEYS = ['ca', 'cert', 'key', 'tokenFile'] as const satisfies readonly ContextKey[];
const TITLES = { ca: 'CA', cert: 'CERT', key: 'KEY', tokenFile: 'TOKEN FILE' } as const;

interface ContextLine extends Context {
  readonly name: string;
  readonly isCurrent: boolean;
}

const CONTEXT_COLUMNS: readonly Column<ContextLine>[] = [
  { title: 'CURRENT', cell: ({ isCurrent }) => (isCurrent ? '*' : '') },
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ENDPOINTS', cell: ({ endpoints }) => endpoints ?? '' },
  { title: 'TIMEOUT', cell: ({ timeout }) => timeout ?? '' },
  { title: 'OUTPUT', cell: ({ output }) => output ?? '' },
  { title: 'TLS', cell: tlsWord },
  ...FILE_KEYS.map((key): Column<ContextLine> => ({ title: TITLES[key], isWide: true, cell: (line) => line[key] ?? '' })),
];

interface SettingLine {
  readonly option: ContextKey;
  /** '' when there is no one value: it depends on the command. */
  readonly value: string;
  readonly source: Source;
}

const SETTING_COLUMNS: readonly Column<SettingLine>[] = [
  { title: 'OPTION', cell: ({ option }) => option },
  { title: 'VALUE', cell: ({ value }) => value },
  { title: 'FROM', cell: ({ source }) => source },
];

/** `seqctl config get-contexts`. */
export function getContexts(format: Format, output: Output): number {
  const { current, contexts } = readContexts(contextFile());
  const lines = Object.entries(contexts).map(([name, context]): ContextLine => ({ name, isCurrent: name === current, ...context }));
  print(output, format, { kind: 'ContextList', body: { file: contextFile(), contexts: lines }, table: renderTable(CONTEXT_COLUMNS, lines, format) });
  if (lines.length === 0) output.talk("there are none; 'seqctl config set-context NAME --endpoints ...' makes one");
  return EXIT.ok;
}

/** `seqctl config use-context NAME`. Throws INVALID_ARGUMENT for a name that is not there. */
export function useContext(name: string, format: Format, output: Output): number {
  const path = contextFile();
  const { contexts } = readContexts(path);
  const context = known(name, contexts);
  writeContexts(path, { current: name, contexts });
  return printContext({ name, isCurrent: true, ...context }, format, output);
}

/** `seqctl config delete-context NAME`: prints what it was. When it was in use none is. Throws INVALID_ARGUMENT for a name that is not there. */
export function deleteContext(name: string, format: Format, output: Output): number {
  const path = contextFile();
  const { current, contexts } = readContexts(path);
  const context = known(name, contexts);
  const isCurrent = name === current;
  const others = Object.fromEntries(Object.entries(contexts).filter(([other]) => other !== name));
  writeContexts(path, { current: isCurrent ? undefined : current, contexts: others });
  if (isCurrent) output.talk('it was in use, and now none is: without --endpoints commands go to this machine');
  return printContext({ name, isCurrent: false, ...context }, format, output);
}

/**
 * `seqctl config set-context NAME`: makes it, or changes what is named; an empty value takes one out; the first one is in use at once. Files are kept by
 * their whole path, for a context is used from anywhere, and are read now: what would be refused when it is used is refused when it is written.
 */
export function setContext(text: string, change: Context, format: Format, output: Output): number {
  const name = parseName(text, 'NAME');
  const path = contextFile();
  const { current, contexts } = readContexts(path);
  const context = changed(contexts[name] ?? {}, change);
  if (context.output === 'id') throw new SeqError('INVALID_ARGUMENT', 'the output of a context counts for all commands, and id is for lists alone');
  parseConnection({
    endpoints: context.endpoints ?? CONNECTION_DEFAULTS.endpoints,
    timeout: context.timeout,
    output: context.output ?? CONNECTION_DEFAULTS.output,
    ca: '',
  });
  wireOf(optional('tls', dialFilesOf(context)));
  writeContexts(path, { current: current ?? name, contexts: { ...contexts, [name]: context } });
  return printContext({ name, isCurrent: (current ?? name) === name, ...context }, format, output);
}

/** `seqctl config view`: what counts now, and who said so. */
export function viewSettings(flags: Context & { readonly context: string | undefined }, format: Format, output: Output): number {
  const settings = new Settings(flags.context);
  const defaults: Context = CONNECTION_DEFAULTS;
  const lines = CONTEXT_KEYS.map((option): SettingLine => {
    const { value, source } = settings.valueOf(option, flags[option]);
    return { option, value: value ?? defaults[option] ?? '', source };
  });
  print(output, format, { kind: 'Settings', body: { file: contextFile(), settings: lines }, table: renderTable(SETTING_COLUMNS, lines, format) });
  return EXIT.ok;
}

function known(name: string, contexts: Readonly<Record<string, Context>>): Context {
  const context = Object.hasOwn(contexts, name) ? contexts[name] : undefined;
  if (context === undefined) throw unknownContext(name, contexts, 'NAME');
  return context;
}

function printContext(line: ContextLine, format: Format, output: Output): number {
  print(output, format, { kind: 'Context', body: { file: contextFile(), context: line }, table: renderTable(CONTEXT_COLUMNS, [line], format) });
  return EXIT.ok;
}

function changed(former: Context, change: Context): Context {
  const entries = CONTEXT_KEYS.flatMap((key): [ContextKey, string][] => {
    const value = change[key] ?? former[key] ?? '';
    if (value === '') return [];
    return [[key, FILE_KEYS.some((file) => file === key) ? resolve(value) : value]];
  });
  return Object.fromEntries(entries);
}

function tlsWord({ ca, cert, tokenFile }: ContextLine): string {
  if (ca === undefined) return '';
  if (cert !== undefined) return 'certificate';
  return tokenFile === undefined ? 'server only' : 'token';
}
