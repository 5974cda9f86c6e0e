import { mkdirSync, statSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, isAbsolute, join } from 'node:path';
import { replaceFileSync } from '../../base/durable-file.ts';
import { hasCode, invalid, messageOf, SeqError, show } from '../../base/errors.ts';
import { decodeText, readSmallFile } from '../../base/text-file.ts';
import { parseName } from '../../model/ids.ts';
import { loadYaml } from '../print/output.ts';

/** The options that a context can set. */
export const CONTEXT_KEYS = ['endpoints', 'timeout', 'output', 'ca', 'cert', 'key', 'tokenFile'] as const;
export type ContextKey = (typeof CONTEXT_KEYS)[number];

/** The saved settings for one cluster, in command-line syntax. */
export type Context = Readonly<Partial<Record<ContextKey, string | undefined>>>;

/** The contents of the contexts file. */
interface Contexts {
  /** The name of the current context. `undefined` if none is selected. */
  readonly current: string | undefined;
  readonly contexts: Readonly<Record<string, Context>>;
}

/** Room for about 100 contexts with TLS. The parser needs up to 2 KB of memory for each wrong character. */
const FILE_CHARS_MAX = 32_768;

/** Returns `$XDG_CONFIG_HOME/seqsvr/config.yaml`, or '' for a user without a home, such as a service account. */
export function contextFile(environment: NodeJS.ProcessEnv = process.env): string {
  const given = environment['XDG_CONFIG_HOME'];
  // The XDG specification requires ignoring relative paths.
  const folder = given !== undefined && isAbsolute(given) ? given : homeConfig();
  return folder === undefined ? '' : join(folder, 'seqsvr', 'config.yaml');
}

function homeConfig(): string | undefined {
  try {
    return join(homedir(), '.config');
  } catch (error) {
    // HOME is unset and the user has no passwd entry.
    if (hasCode(error, 'ERR_SYSTEM_ERROR')) return undefined;
    throw error;
  }
}

/** Returns no contexts if the file does not exist. Throws INVALID_ARGUMENT if it is unreadable or invalid. */
export function readContexts(path: string): Contexts {
  const none: Contexts = { current: undefined, contexts: {} };
  if (path === '') return none;
  let text: string;
  try {
    text = decodeText(readSmallFile(path), 'the file');
  } catch (error) {
    // ENOTDIR occurs when HOME is /dev/null.
    if (hasCode(error, 'ENOENT', 'ENOTDIR')) return none;
    if (hasCode(error, 'EACCES') && isInaccessible(path)) return none;
    throw new SeqError('INVALID_ARGUMENT', `the contexts in '${path}' cannot be read: ${messageOf(error)}`, {
      cause: error,
    });
  }
  return parseContexts(text, path);
}

/** Detects another user's inaccessible home directory, which `sudo -u seqsvr` may leave in HOME. */
function isInaccessible(path: string): boolean {
  try {
    statSync(path);
    return false;
  } catch (error) {
    return hasCode(error, 'EACCES');
  }
}

/** Throws INVALID_ARGUMENT with the file, the key and the rule. */
export function parseContexts(text: string, path: string): Contexts {
  checkLength(text, path);
  let document: unknown;
  try {
    document = loadYaml().parse(text, { maxAliasCount: 0, logLevel: 'error' }) ?? {};
  } catch (error) {
    throw new SeqError('INVALID_ARGUMENT', `${path} is not YAML: ${messageOf(error)}`, { cause: error });
  }
  const { current, contexts = {} } = fieldsOf(document, { path, key: '', names: ['current', 'contexts'] });
  const found: Record<string, Context> = {};
  for (const [name, context] of Object.entries(fieldsOf(contexts, { path, key: 'contexts' }))) {
    const key = `contexts.${parseName(name, `${path}: the name of a context`)}`;
    const fields = fieldsOf(context, { path, key, names: CONTEXT_KEYS });
    found[name] = Object.fromEntries(
      Object.entries(fields).map(([option, value]) => [option, textOf(value, `${path}: ${key}.${option}`)]),
    );
  }
  if (current === undefined) return { current, contexts: found };
  const name = textOf(current, `${path}: current`);
  if (!Object.hasOwn(found, name)) throw unknownContext(name, found, `${path}: current`);
  return { current: name, contexts: found };
}

function checkLength({ length }: string, path: string): void {
  if (length > FILE_CHARS_MAX)
    throw invalid(`${path}: contexts must take at most ${FILE_CHARS_MAX} characters, got ${length}`);
}

/** Validates by hand, because every command reads contexts and a schema library would dominate the startup time. */
function fieldsOf(
  value: unknown,
  at: { readonly path: string; readonly key: string; readonly names?: readonly string[] },
): Readonly<Record<string, unknown>> {
  const what = at.key === '' ? at.path : `${at.path}: ${at.key}`;
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw new SeqError('INVALID_ARGUMENT', `${what} must be a mapping, got ${show(value)}`);
  const unknown = Object.keys(value).find((key) => at.names?.includes(key) === false);
  if (unknown !== undefined)
    throw new SeqError('INVALID_ARGUMENT', `${what} has no key '${unknown}'; there are ${at.names?.join(', ')}`);
  return value as Readonly<Record<string, unknown>>;
}

function textOf(value: unknown, what: string): string {
  if (typeof value !== 'string' || value === '')
    throw new SeqError('INVALID_ARGUMENT', `${what} must be text, got ${show(value)}`);
  return value;
}

/** Replaces the file atomically and makes it readable only by its owner. Throws INVALID_ARGUMENT on failure. */
export function writeContexts(path: string, { current, contexts }: Contexts): void {
  if (path === '')
    throw new SeqError(
      'INVALID_ARGUMENT',
      'cannot save contexts without a home directory: set HOME or XDG_CONFIG_HOME',
    );
  try {
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
    const text = loadYaml().stringify(current === undefined ? { contexts } : { current, contexts });
    checkLength(text, path);
    replaceFileSync(path, text, { isDurable: true, mode: 0o600, temporary: `${path}.${process.pid}.tmp` });
  } catch (error) {
    throw new SeqError('INVALID_ARGUMENT', `the contexts cannot be written to '${path}': ${messageOf(error)}`, {
      cause: error,
    });
  }
}

/** `what` is the flag or key that named the context. */
export function unknownContext(name: string, contexts: Contexts['contexts'], what: string): SeqError {
  const names = Object.keys(contexts);
  return new SeqError(
    'INVALID_ARGUMENT',
    `${what} must name a context, got ${show(name)}; there are ${names.length === 0 ? 'none' : names.join(', ')}`,
  );
}

/** Where the value of an option came from. */
export type Source = 'flag' | 'environment' | 'context' | 'default';

/** Resolves options when a command runs. The order of precedence is flag, environment, context, default. */
export class Settings {
  readonly #environment: NodeJS.ProcessEnv;
  readonly #named: string | undefined;
  #context: Context | undefined;

  /** `context` is the value of --context. */
  constructor(context?: string, environment: NodeJS.ProcessEnv = process.env) {
    this.#environment = environment;
    this.#named = context ?? nonEmpty(environment['SEQSVR_CONTEXT']);
  }

  /** Throws INVALID_ARGUMENT for an unknown context. */
  valueOf(key: ContextKey, flag: string | undefined): { readonly value: string | undefined; readonly source: Source } {
    if (flag !== undefined) return { value: flag, source: 'flag' };
    const variable = nonEmpty(this.#environment[variableOf(key)]);
    if (variable !== undefined) return { value: variable, source: 'environment' };
    // A named context must exist even if it does not set this option.
    const inContext = this.#inUse()[key];
    return inContext === undefined ? { value: undefined, source: 'default' } : { value: inContext, source: 'context' };
  }

  /** The name of the context in use, or `undefined` unless it is one of several. */
  get chosenContext(): string | undefined {
    const { current, contexts } = readContexts(contextFile(this.#environment));
    return Object.keys(contexts).length > 1 ? (this.#named ?? current) : undefined;
  }

  /** The context that --context or SEQSVR_CONTEXT names. Throws INVALID_ARGUMENT if it is unknown. */
  get named(): (Context & { readonly name: string }) | undefined {
    return this.#named === undefined ? undefined : { ...this.#inUse(), name: this.#named };
  }

  /** Saves new endpoints in the context in use, if it has exactly the old ones. Returns whether it did. */
  replaceEndpoints({ from, to }: { readonly from: readonly string[]; readonly to: readonly string[] }): boolean {
    const path = contextFile(this.#environment);
    const { current, contexts } = readContexts(path);
    const name = this.#named ?? current;
    if (name === undefined || contexts[name]?.endpoints !== from.join()) return false;
    writeContexts(path, { current, contexts: { ...contexts, [name]: { ...contexts[name], endpoints: to.join() } } });
    return true;
  }

  #inUse(): Context {
    this.#context ??= this.#read();
    return this.#context;
  }

  #read(): Context {
    const { current, contexts } = readContexts(contextFile(this.#environment));
    const name = this.#named ?? current;
    if (name === undefined) return {};
    const context = Object.hasOwn(contexts, name) ? contexts[name] : undefined;
    if (context === undefined) throw unknownContext(name, contexts, '--context');
    return context;
  }
}

/** Returns an option's environment variable, such as SEQSVR_TOKEN_FILE for `token-file` or `tokenFile`. */
export function variableOf(name: string): string {
  return `SEQSVR_${name
    .replaceAll(/[A-Z]/g, (letter) => `-${letter}`)
    .replaceAll('-', '_')
    .toUpperCase()}`;
}

function nonEmpty(text: string | undefined): string | undefined {
  return text === '' ? undefined : text;
}
