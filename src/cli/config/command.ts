import { readdirSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { hasCode, messageOf, SeqError } from '../../base/errors.ts';
import { readTextFile } from '../../base/text-file.ts';
import { examineConfig, type NodeConfig, configError } from '../../config/config.ts';
import { type ConfigProblem, formatProblem } from '../../config/document.ts';
import { NODE_ROLES, type NodeRole } from '../../config/ports.ts';
import { configJsonSchema, type Setting, settingsOf } from '../../config/reference.ts';
import { unusableAddresses } from '../../config/warnings.ts';
import { EXIT, withUser } from '../../daemon/exit.ts';
import { readTls } from '../../daemon/tls-files.ts';
import { readTokens } from '../../daemon/token-file.ts';
import { parseName } from '../../model/ids.ts';
import { TlsIdentity } from '../../rpc/auth/tls.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { configJoin } from './join.ts';
import {
  CONNECTION_DEFAULTS,
  CONNECTION_OPTIONS,
  type ConnectionFlags,
  dialFilesOf,
  parseConnection,
  parseFormat,
} from '../connect/connection.ts';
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
} from '../connect/contexts.ts';
import { requireCredentials } from '../connect/dial.ts';
import { type Format, isHumanReadable, type Output, print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';

const REDACT = {
  type: 'boolean',
  default: false,
  describe: 'Also hide file paths (secrets are always hidden)',
} as const;

/** The context keys whose values are file paths. */
const FILE_KEYS = ['ca', 'cert', 'key', 'tokenFile'] as const satisfies readonly ContextKey[];
const TITLES = { ca: 'CA', cert: 'CERT', key: 'KEY', tokenFile: 'TOKEN FILE' } as const;

/** `seqsvr config ...` works offline on node config files and on the user's contexts. */
export const configCommand = defineNoun({
  examples: { '$0 config check store.yaml': 'Validate a config file before a restart' },
  seeAlso: ['cluster info', 'start'],
  suggestedFirst: ['check', 'join', 'show', 'schema'],
  commands: [
    defineCommand({
      usage: 'get-contexts',
      summary: 'List all contexts',
      options: { output: CONNECTION_OPTIONS.output },
      examples: { '$0 config get-contexts': 'List contexts; * marks the current one' },
      hasIds: true,
      run: (args, { output }) => getContexts(parseFormat(args.output), output),
    }),
    defineCommand({
      usage: 'use-context <name>',
      summary: 'Set the current context',
      positionals: { name: { type: 'string', demandOption: true, describe: 'Context name' } },
      options: { output: CONNECTION_OPTIONS.output },
      examples: { '$0 config use-context prod': 'Use prod for all commands that have no --context' },
      completes: 'contexts',
      run: (args, { output }) => useContext(args.name, parseFormat(args.output), output),
    }),
    defineCommand({
      usage: 'set-context <name>',
      summary: 'Create or update a context; omitted settings are kept',
      positionals: { name: { type: 'string', demandOption: true, describe: 'Context name' } },
      options: {
        endpoints: { type: 'string', describe: 'Comma-separated list of host:port', requiresArg: true },
        timeout: { type: 'string', describe: 'Command timeout, such as 10s', requiresArg: true },
        'default-output': {
          type: 'string',
          describe: 'Default output format: table, wide, json or yaml',
          requiresArg: true,
        },
        ca: { type: 'string', describe: 'CA certificate file (PEM)' },
        cert: { type: 'string', describe: 'Client certificate file (PEM)' },
        key: { type: 'string', describe: 'Client private key file (PEM)' },
        'token-file': { type: 'string', describe: 'Token file, used instead of a client certificate' },
        output: CONNECTION_OPTIONS.output,
      },
      examples: {
        '$0 config set-context prod --endpoints 10.0.0.1:7071,10.0.0.2:7071 --timeout 10s':
          'Create a context; the first one becomes current',
        '$0 config set-context prod --ca ca.crt --cert admin.crt --key admin.key':
          "Enable TLS; an empty value (--ca '') removes a setting",
      },
      completes: 'contexts',
      run(args, { output }) {
        const change = {
          endpoints: args.endpoints,
          timeout: args.timeout,
          output: args['default-output'],
          ...filesOf(args),
        };
        return setContext(args.name, change, parseFormat(args.output), output);
      },
    }),
    defineCommand({
      usage: 'delete-context <name>',
      summary: 'Delete a context (does not affect the cluster)',
      positionals: { name: { type: 'string', demandOption: true, describe: 'Context name' } },
      options: { output: CONNECTION_OPTIONS.output },
      examples: { '$0 config delete-context staging': 'Delete a context and print its settings' },
      completes: 'contexts',
      run: (args, { output }) => deleteContext(args.name, parseFormat(args.output), output),
    }),
    defineCommand({
      usage: 'view',
      summary: 'Show the effective connection settings and the source of each',
      options: CONNECTION_OPTIONS,
      examples: { '$0 config view --context prod': 'Show the settings used with the prod context' },
      run(args, { output }) {
        const { endpoints, timeout, output: printed, context } = args;
        const flags = { endpoints, timeout, output: printed, context, ...filesOf(args) };
        return viewSettings(flags, parseFormat(printed, context), output);
      },
    }),
    defineCommand({
      usage: 'check <path>',
      summary: 'Validate a node config file, or all config files in a directory',
      positionals: { path: { type: 'string', demandOption: true, describe: 'Config file (YAML) or directory' } },
      options: {
        strict: { type: 'boolean', default: false, describe: 'Treat warnings as errors' },
        output: CONNECTION_OPTIONS.output,
      },
      examples: {
        '$0 config check store.yaml': 'Validate one file (exit code 2 if it is invalid)',
        '$0 config check /etc/seqsvr': 'Validate all YAML files in a directory',
      },
      run: (args, { output }) =>
        configCheck({ path: args.path, isStrict: args.strict, output: parseFormat(args.output) }, output),
    }),
    defineCommand({
      usage: 'join <path>',
      summary: "Set 'join: true' in store configs, so that a store with an empty disk never creates a second cluster",
      positionals: { path: { type: 'string', demandOption: true, describe: 'Config file (YAML) or directory' } },
      options: { output: CONNECTION_OPTIONS.output },
      examples: { '$0 config join nodes': "Correct all store configs and bundles that 'init --out nodes' wrote" },
      run: (args, { output }) => configJoin(args.path, parseFormat(args.output), output),
    }),
    defineCommand({
      usage: 'show <file>',
      summary: 'Show the effective settings of a node and the source of each',
      positionals: { file: { type: 'string', demandOption: true, describe: 'Config file (YAML)' } },
      options: { redact: REDACT, output: CONNECTION_OPTIONS.output },
      examples: { '$0 config show store.yaml': 'Show all settings with their line numbers' },
      run(args, { output }) {
        const options = {
          file: args.file,
          output: parseFormat(args.output),
          isRedacted: args.redact,
          environment: process.env,
        };
        return configShow(options, output);
      },
    }),
    defineCommand({
      usage: 'schema',
      summary: 'Print the JSON Schema for config files',
      options: { role: { choices: NODE_ROLES, describe: 'Only print the schema for this role' } },
      examples: {
        '$0 config schema > seqsvr.schema.json':
          'Save it for use with "# yaml-language-server: $schema=seqsvr.schema.json"',
      },
      run: (args, { output }) => configSchema(args.role, output),
    }),
  ],
});

interface CheckedFile {
  readonly file: string;
  /** `undefined` if the file is invalid. */
  readonly config: NodeConfig | undefined;
  readonly problems: readonly ConfigProblem[];
  readonly warnings: readonly ConfigProblem[];
}

/**
 * `seqsvr config check` reports every problem with its file and line. Exits with 2 if there are any. With `isStrict`, a
 * warning is a problem.
 */
export function configCheck(
  { path, output, isStrict = false }: { readonly path: string; readonly output: Format; readonly isStrict?: boolean },
  to: Output,
): number {
  const checked = filesAt(path).map((file) => checkFile(file, isStrict));
  const problems = checked.flatMap((file) => file.problems);
  const body = {
    ok: problems.length === 0,
    files: checked.map(({ file, config, ...found }) => ({
      file,
      role: config?.role,
      name: config?.name,
      ok: config !== undefined,
      ...found,
    })),
  };
  const good = checked.flatMap(({ file, config }) =>
    config === undefined ? [] : [`${file}: good: ${config.role} ${config.name}\n`],
  );
  print(to, output, { kind: 'ConfigCheck', body, table: good.join('') });
  // Problems go to stderr, as they do for every other command that reads a config file.
  if (isHumanReadable(output)) for (const problem of problems) to.talk(formatProblem(problem));
  for (const warning of checked.flatMap((file) => file.warnings)) to.talk(`warning: ${formatProblem(warning)}`);
  return problems.length === 0 ? EXIT.ok : EXIT.usage;
}

/** `seqsvr config show` prints the effective settings and their sources. */
export function configShow(
  {
    file,
    output,
    isRedacted,
    environment,
  }: {
    readonly file: string;
    readonly output: Format;
    readonly isRedacted: boolean;
    readonly environment: NodeJS.ProcessEnv;
  },
  to: Output,
): number {
  const { config, document, problems, warnings } = examineConfig(readTextFile(file, 'config file'), file);
  if (config === undefined) throw configError(problems);
  for (const warning of warnings) to.talk(`warning: ${formatProblem(warning)}`);
  const settings = [...settingsOf(config, document, { isRedacted }), logLevelIn(environment)];
  const columns = [
    { title: 'KEY', cell: ({ key }: Setting) => key },
    {
      title: 'VALUE',
      cell: ({ value }: Setting) =>
        value === undefined ? '' : typeof value === 'string' ? value : JSON.stringify(value),
    },
    { title: 'FROM', cell: ({ origin, line }: Setting) => (line === undefined ? origin : `${origin} line ${line}`) },
  ];
  print(to, output, {
    kind: 'ConfigSettings',
    body: { file, role: config.role, settings },
    table: renderTable(columns, settings, output),
  });
  return EXIT.ok;
}

/** `seqsvr config schema` always prints JSON. */
export function configSchema(role: NodeRole | undefined, to: Output): number {
  to.out(`${JSON.stringify(configJsonSchema(role), null, 2)}\n`);
  return EXIT.ok;
}

/** Returns the file, or all YAML files of a directory. Throws INVALID_ARGUMENT if the directory has none. */
function filesAt(path: string): string[] {
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return [path];
  const names = readdirSync(path).filter((name) => /\.ya?ml$/.test(name));
  if (names.length === 0)
    throw new SeqError('INVALID_ARGUMENT', `the folder '${path}' has no file that ends in .yaml or .yml`);
  return names.sort().map((name) => join(path, name));
}

function checkFile(file: string, isStrict: boolean): CheckedFile {
  let text: string;
  try {
    text = readTextFile(file);
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return {
      file,
      config: undefined,
      problems: [{ file, line: undefined, key: '', rule: `cannot be read: ${withUser(messageOf(error.cause))}` }],
      warnings: [],
    };
  }
  const { config, problems, warnings } = examineConfig(text, file);
  const rejected = [...(isStrict ? warnings : unusableAddresses(warnings)), ...tlsProblems(file, config?.tls)];
  const others = warnings.filter((warning) => !rejected.includes(warning));
  return {
    file,
    config: rejected.length > 0 ? undefined : config,
    problems: [...problems, ...rejected],
    warnings: others,
  };
}

/** Loads the TLS and token files as a starting node does. It skips those that only the node's machine or user has. */
function tlsProblems(file: string, tls: NodeConfig['tls']): ConfigProblem[] {
  const loaders = {
    tls: () => tls && new TlsIdentity(readTls(tls)),
    'tls.peer': () => tls?.peer && new TlsIdentity(readTls(tls.peer)),
    'tls.tokens': () => tls?.tokens && readTokens(tls.tokens),
  };
  return Object.entries(loaders).flatMap(([key, load]) => {
    try {
      load();
      return [];
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      return hasCode(error.cause, 'ENOENT', 'EACCES') ? [] : [{ file, line: undefined, key, rule: error.message }];
    }
  });
}

/** The log level is a setting of the process, although the config file has no key for it. */
function logLevelIn(environment: NodeJS.ProcessEnv): Setting {
  const given = environment['SEQSVR_LOG_LEVEL'];
  const isGiven = given !== undefined && given !== '';
  return { key: '--log-level', value: isGiven ? given : 'info', origin: isGiven ? 'env' : 'default', line: undefined };
}

function filesOf(args: Pick<ConnectionFlags, 'ca' | 'cert' | 'key' | 'token-file'>): Context {
  return { ca: args.ca, cert: args.cert, key: args.key, tokenFile: args['token-file'] };
}

interface ContextRow extends Context {
  readonly name: string;
  readonly isCurrent: boolean;
}

const CONTEXT_COLUMNS: readonly TableColumn<ContextRow>[] = [
  { title: 'CURRENT', cell: ({ isCurrent }) => (isCurrent ? '*' : '') },
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ENDPOINTS', cell: ({ endpoints }) => endpoints ?? '' },
  { title: 'TIMEOUT', cell: ({ timeout }) => timeout ?? '' },
  { title: 'OUTPUT', cell: ({ output }) => output ?? '' },
  { title: 'TLS', cell: tlsText },
  ...FILE_KEYS.map(
    (key): TableColumn<ContextRow> => ({ title: TITLES[key], isWide: true, cell: (line) => line[key] ?? '' }),
  ),
];

interface SettingRow {
  readonly option: ContextKey;
  /** Empty if the option is unset and has no common default. */
  readonly value: string;
  readonly source: Source;
}

const SETTING_COLUMNS: readonly TableColumn<SettingRow>[] = [
  { title: 'OPTION', cell: ({ option }) => option },
  { title: 'VALUE', cell: ({ value }) => value },
  { title: 'FROM', cell: ({ source }) => source },
];

/** `seqctl config get-contexts`. */
function getContexts(format: Format, output: Output): number {
  const { current, contexts } = readContexts(contextFile());
  const rows = Object.entries(contexts).map(
    ([name, context]): ContextRow => ({ name, isCurrent: name === current, ...context }),
  );
  print(output, format, {
    kind: 'ContextList',
    body: { file: contextFile(), contexts: rows },
    table: renderTable(CONTEXT_COLUMNS, rows, format),
  });
  if (rows.length === 0) output.talk("no contexts; create one with 'seqctl config set-context NAME --endpoints ...'");
  return EXIT.ok;
}

/** `seqctl config use-context NAME`. Throws INVALID_ARGUMENT for an unknown name. */
function useContext(name: string, format: Format, output: Output): number {
  const path = contextFile();
  const { contexts } = readContexts(path);
  const context = requireContext(name, contexts);
  writeContexts(path, { current: name, contexts });
  return printContext({ name, isCurrent: true, ...context }, format, output);
}

/**
 * `seqctl config delete-context NAME` prints the deleted context. Deleting the current context leaves none selected.
 * Throws INVALID_ARGUMENT for an unknown name.
 */
export function deleteContext(name: string, format: Format, output: Output): number {
  const path = contextFile();
  const { current, contexts } = readContexts(path);
  const context = requireContext(name, contexts);
  const isCurrent = name === current;
  const others = Object.fromEntries(Object.entries(contexts).filter(([other]) => other !== name));
  writeContexts(path, { current: isCurrent ? undefined : current, contexts: others });
  if (isCurrent) output.talk('deleted the current context; commands without --endpoints now connect to this machine');
  return printContext({ name, isCurrent: false, ...context }, format, output);
}

/**
 * `seqctl config set-context NAME` creates or updates a context. An empty value removes a setting, and the first
 * context becomes current. Paths are stored as absolute paths so that they work from any directory. The files are read
 * now, so that an unusable context is never saved.
 */
export function setContext(text: string, change: Context, format: Format, output: Output): number {
  const name = parseName(text, 'NAME');
  const path = contextFile();
  const { current, contexts } = readContexts(path);
  const context = applyChange(contexts[name] ?? {}, change);
  if (context.output === 'id')
    throw new SeqError('INVALID_ARGUMENT', 'id cannot be the default output, because only lists support it');
  parseConnection({
    endpoints: context.endpoints ?? CONNECTION_DEFAULTS.endpoints,
    timeout: context.timeout,
    output: context.output ?? CONNECTION_DEFAULTS.output,
    ca: '',
  });
  requireCredentials(dialFilesOf(context));
  writeContexts(path, { current: current ?? name, contexts: { ...contexts, [name]: context } });
  return printContext({ name, isCurrent: (current ?? name) === name, ...context }, format, output);
}

/** `seqctl config view` prints the effective connection settings and their sources. */
function viewSettings(
  flags: Context & { readonly context: string | undefined },
  format: Format,
  output: Output,
): number {
  const settings = new Settings(flags.context);
  const defaults: Context = CONNECTION_DEFAULTS;
  const rows = CONTEXT_KEYS.map((option): SettingRow => {
    const { value, source } = settings.valueOf(option, flags[option]);
    return { option, value: value ?? defaults[option] ?? '', source };
  });
  print(output, format, {
    kind: 'Settings',
    body: { file: contextFile(), settings: rows },
    table: renderTable(SETTING_COLUMNS, rows, format),
  });
  return EXIT.ok;
}

function requireContext(name: string, contexts: Readonly<Record<string, Context>>): Context {
  const context = Object.hasOwn(contexts, name) ? contexts[name] : undefined;
  if (context === undefined) throw unknownContext(name, contexts, 'NAME');
  return context;
}

function printContext(line: ContextRow, format: Format, output: Output): number {
  print(output, format, {
    kind: 'Context',
    body: { file: contextFile(), context: line },
    table: renderTable(CONTEXT_COLUMNS, [line], format),
  });
  return EXIT.ok;
}

function applyChange(former: Context, change: Context): Context {
  const entries = CONTEXT_KEYS.flatMap((key): [ContextKey, string][] => {
    const value = change[key] ?? former[key] ?? '';
    if (value === '') return [];
    return [[key, FILE_KEYS.some((file) => file === key) ? resolve(value) : value]];
  });
  return Object.fromEntries(entries);
}

function tlsText({ ca, cert, tokenFile }: ContextRow): string {
  if (ca === undefined) return '';
  if (cert !== undefined) return 'certificate';
  return tokenFile === undefined ? 'server only' : 'token';
}
