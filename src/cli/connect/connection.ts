import type { Options } from 'yargs';
import { parseDurationMs } from '../../base/duration.ts';
import { optional, SeqError, show } from '../../base/errors.ts';
import { isWildcard, splitAddress } from '../../model/address.ts';
import { parseUid, type Uid } from '../../model/ids.ts';
import { parseKey } from '../../model/keys.ts';
import { type Context, CONTEXT_KEYS, Settings, variableOf } from './contexts.ts';
import { type Format, FORMATS } from '../print/output.ts';

/** The resolved settings of a command that connects to a cluster. */
export interface ConnectionArgs {
  readonly endpoints: readonly string[];
  /** The timeout for the whole command. */
  readonly timeoutMs: number;
  /** True if a flag, an environment variable or the context set the timeout. */
  readonly isTimeoutGiven: boolean;
  /** Returns the rest of a given timeout, at least 1. It limits each of the command's sessions. */
  readonly leftMs?: (() => number) | undefined;
  readonly output: Format;
  /** Absent if TLS is disabled. */
  readonly tls?: DialFiles;
  readonly calls?: CallLog;
  /** Makes a session with the stores ignore all nodes but those of this cluster and its restores. */
  readonly clusterId?: string | undefined;
}

/** Identifies and logs the calls of one command. */
export interface CallLog {
  /** The request ID sent with every call. It appears in audit logs and error messages. */
  readonly request: string;
  /** Returns the time since the command first asked for it, or since the user last answered a prompt. */
  readonly spentMs?: () => number;
  /** Logs each completed call. `undefined` without --verbose. */
  readonly log: ((line: string) => void) | undefined;
  /** Called if no flag, variable or context names a cluster, so that the calls go to a dev cluster's address. */
  readonly onDefaultEndpoints?: () => void;
  /** Receives a line that names the cluster, if there are several contexts or the environment overrides a named one. */
  readonly onContext?: (line: string, facts: { readonly isFlagOverridden: boolean }) => void;
  /** Receives a sentence about endpoints that belong to another history. A command may repeat it. */
  readonly onWarning?: (warning: string) => void;
  /** Receives what a command is waiting for, if somebody watches it. */
  readonly onProgress?: (message: string) => void;
}

/** The paths of a command's TLS credentials. */
export interface DialFiles {
  readonly ca: string;
  readonly cert: string | undefined;
  readonly key: string | undefined;
  readonly tokenFile: string | undefined;
}

/** Unparsed connection flags. An absent flag falls back to the environment, the context, and then the default. */
export interface ConnectionFlags {
  readonly endpoints?: string | undefined;
  readonly timeout?: string | undefined;
  readonly output?: string | undefined;
  readonly context?: string | undefined;
  readonly ca?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly 'token-file'?: string | undefined;
  /** Not a flag. program.ts adds it to the arguments of every command. */
  readonly calls?: CallLog | undefined;
}

export const TIMEOUT_DEFAULT = '5s';

/** The default port of the dev cluster's proxy and of --endpoints. */
export const DEFAULT_PORT = 7070;

export const CONNECTION_DEFAULTS = {
  endpoints: `127.0.0.1:${DEFAULT_PORT}`,
  timeout: TIMEOUT_DEFAULT,
  output: 'table',
} as const;

export const CONNECTION_OPTIONS = {
  endpoints: setting(
    'endpoints',
    `Comma-separated host:port of nodes to contact first (default ${CONNECTION_DEFAULTS.endpoints})`,
    'Connection:',
  ),
  timeout: setting(
    'timeout',
    `Timeout for the whole command, such as 500ms or 5m (default ${TIMEOUT_DEFAULT}, less if connections are refused)`,
    'Connection:',
  ),
  context: setting('context', "Context to use (see 'config get-contexts')", 'Connection:'),
  ca: setting('ca', 'CA certificate file (PEM); an empty value disables TLS', 'Connection:'),
  cert: setting('cert', 'Client certificate file (PEM); its URI determines the role', 'Connection:'),
  key: setting('key', 'Client private key file (PEM)', 'Connection:'),
  'token-file': setting('token-file', 'Token file, used with TLS instead of a client certificate', 'Connection:'),
  output: {
    ...setting('output', 'Output format: table (default), wide, json, yaml, or id (lists only)', 'Output:'),
    alias: 'o',
  },
} as const satisfies Record<string, Options>;

/** The default timeout of commands that wait for a change to complete. */
export const WAIT_DEFAULT = '5m';

export const WAITING_OPTIONS = {
  ...CONNECTION_OPTIONS,
  timeout: setting(
    'timeout',
    `Timeout for the whole command (default ${TIMEOUT_DEFAULT}, ` +
      `or ${WAIT_DEFAULT} when waiting for a change to complete)`,
    'Connection:',
  ),
} as const satisfies Record<string, Options>;

/** Options for long-running commands, whose timeout applies to each call. */
export const LONG_RUNNING_OPTIONS = {
  ...CONNECTION_OPTIONS,
  timeout: setting('timeout', 'Timeout for each call, not for the whole command', 'Connection:'),
} as const satisfies Record<string, Options>;

/** Options for commands that take a uid or a key. parseCounterArgs() explains the two meanings of --key. */
export const COUNTER_OPTIONS = {
  key: {
    type: 'string',
    describe: 'Key to use instead of a uid: any text of 1 to 512 bytes. If a uid is given, this flag means --tls-key',
    requiresArg: true,
  },
  'tls-key': CONNECTION_OPTIONS.key,
} as const satisfies Record<string, Options>;

export const WAIT = {
  type: 'boolean',
  default: true,
  describe: 'Wait for the change to complete (--no-wait returns once it has started)',
} as const;
export const IGNORE_NODES = {
  type: 'string',
  describe: 'Comma-separated HOST:PORT of running TLS nodes that you know to belong to another cluster',
  requiresArg: true,
} as const;
export const YES = { type: 'boolean', default: false, describe: 'Do not ask for confirmation' } as const;
export const DRY_RUN = {
  type: 'boolean',
  default: false,
  describe: 'Show what would change without changing it',
} as const;
export const REASON = {
  type: 'string',
  default: '',
  describe: "Reason to record in 'arbiter history'",
  requiresArg: true,
} as const;

/** Resolves the connection settings from flags, environment and context. Throws INVALID_ARGUMENT. */
export function parseConnection(flags: ConnectionFlags, timeoutDefault: string = TIMEOUT_DEFAULT): ConnectionArgs {
  const settings = new Settings(flags.context);
  const { value: named, source } = settings.valueOf('endpoints', flags.endpoints);
  const context = source === 'flag' ? undefined : settings.chosenContext;
  const overriding = overridingVariables(settings, flags);
  if (overriding !== '')
    flags.calls?.onContext?.(`using ${overriding}, which overrides context ${settings.named?.name}`, {
      isFlagOverridden: true,
    });
  else if (context !== undefined)
    flags.calls?.onContext?.(
      source === 'environment'
        ? `using SEQSVR_ENDPOINTS=${named}, which overrides context ${context}`
        : `using context ${context}`,
      { isFlagOverridden: false },
    );
  if (named === undefined) flags.calls?.onDefaultEndpoints?.();
  const text = named ?? CONNECTION_DEFAULTS.endpoints;
  const endpoints = text.split(',').map((endpoint) => endpoint.trim());
  if (endpoints.some((endpoint) => endpoint === '')) {
    throw new SeqError('INVALID_ARGUMENT', `--endpoints must be a comma-separated list of host:port, got '${text}'`);
  }
  for (const endpoint of endpoints) {
    if (splitAddress(endpoint).port === 0)
      throw new SeqError('INVALID_ARGUMENT', `an endpoint must have a port in [1, 65535], got '${endpoint}'`);
  }
  const timeout = settings.valueOf('timeout', flags.timeout).value;
  const timeoutMs = parseDurationMs(timeout ?? timeoutDefault);
  if (timeoutMs < 1) throw new SeqError('INVALID_ARGUMENT', `--timeout must be at least 1ms, got ${show(timeout)}`);
  const spentMs = timeout === undefined ? undefined : flags.calls?.spentMs;
  return {
    endpoints,
    timeoutMs,
    ...optional('leftMs', spentMs && (() => Math.max(1, Math.ceil(timeoutMs - spentMs())))),
    isTimeoutGiven: timeout !== undefined,
    output: parseFormat(flags.output, flags.context),
    ...optional('tls', tlsOf(settings, flags)),
    ...optional('calls', flags.calls),
  };
}

/** Does parseConnection() for a command with LONG_RUNNING_OPTIONS. */
export function parseLongRunning(flags: ConnectionFlags, timeoutDefault?: string): ConnectionArgs {
  return { ...parseConnection(flags, timeoutDefault), leftMs: undefined };
}

/** Shortens the limit of one step to what is left of a given timeout. */
export function withinTimeout({ leftMs }: Pick<ConnectionArgs, 'leftMs'>, limitMs: number): number {
  return Math.min(limitMs, leftMs?.() ?? limitMs);
}

/** Lists, as in a shell, the variables that replace a setting of the named context. */
function overridingVariables(settings: Settings, flags: ConnectionFlags): string {
  return CONTEXT_KEYS.flatMap((key) => {
    if (flags[key === 'tokenFile' ? 'token-file' : key] !== undefined || !process.env[variableOf(key)]) return [];
    const { value } = settings.valueOf(key, undefined);
    return (settings.named?.[key] ?? value) === value ? [] : `${variableOf(key)}=${value}`;
  }).join(' ');
}

/** Identifies a counter, in the form in which JSON output names it. */
export type CounterName<Id extends bigint = bigint> =
  { readonly uid: Id; readonly key?: undefined } | { readonly key: string; readonly uid?: undefined };

export interface CounterArgs extends ConnectionArgs {
  readonly counter: CounterName<Uid>;
}

/**
 * Resolves the counter and the connection settings. Without a uid, --key names the counter. With a uid, it names the
 * TLS key file, as it does for all other commands. Throws INVALID_ARGUMENT.
 */
export function parseCounterArgs(
  flags: ConnectionFlags & { readonly uid?: string | undefined; readonly 'tls-key'?: string | undefined },
  timeoutDefault?: string,
): CounterArgs {
  const { uid, key, 'tls-key': tlsKey } = flags;
  const connection = parseConnection({ ...flags, key: tlsKey }, timeoutDefault);
  if (uid === undefined) {
    if (key === undefined) throw new SeqError('INVALID_ARGUMENT', 'a uid or --key TEXT is required');
    // A script whose uid variable is empty must not count under the name of its TLS key file.
    if (flags.cert !== undefined && tlsKey === undefined)
      throw new SeqError(
        'INVALID_ARGUMENT',
        'without a uid, --key names the counter: pass the private key of --cert as --tls-key',
      );
    return { ...connection, counter: { key: parseDecodedKey(key) } };
  }
  const counter = { uid: parseUidArgument(uid, '--key') };
  if (key === undefined) return { ...connection, counter };
  if (tlsKey !== undefined || (connection.tls === undefined && flags.ca !== ''))
    throw new SeqError(
      'INVALID_ARGUMENT',
      'give a uid or --key, not both (as TLS files, --cert, --key and --token-file need --ca)',
    );
  return { ...parseConnection(flags, timeoutDefault), counter };
}

/** `keyFlag` is the command's flag for text keys, if it has one. Throws INVALID_ARGUMENT. */
export function parseUidArgument(text: string, keyFlag?: string): Uid {
  if (/^-?\d{1,40}$/.test(text)) return parseUid(text);
  const hint = keyFlag !== undefined && /\p{L}/u.test(text) ? `; for text, use ${keyFlag}` : '';
  throw new SeqError('INVALID_ARGUMENT', `uid must be a whole number, got ${show(text)}${hint}`);
}

/**
 * Parses a key from an argument or a file. Decoding has replaced any invalid bytes with U+FFFD, so such text may not be
 * the key that was meant. Throws INVALID_ARGUMENT.
 */
export function parseDecodedKey(text: string): string {
  if (!parseKey(text).includes('\ufffd')) return text;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `a key must be well-formed UTF-8, got ${show(text)}: is it in another encoding?`,
  );
}

/** Returns `undefined` if TLS is disabled. */
function tlsOf(settings: Settings, flags: ConnectionFlags): DialFiles | undefined {
  if (flags.ca === '') return undefined;
  return dialFilesOf({
    ca: settings.valueOf('ca', flags.ca).value,
    cert: settings.valueOf('cert', flags.cert).value,
    key: settings.valueOf('key', flags.key).value,
    tokenFile: settings.valueOf('tokenFile', flags['token-file']).value,
  });
}

/** Returns `undefined` if TLS is disabled. Throws INVALID_ARGUMENT for credentials without a CA. */
export function dialFilesOf({ ca, cert, key, tokenFile }: Context): DialFiles | undefined {
  if (ca !== undefined) return { ca, cert, key, tokenFile };
  if (cert === undefined && key === undefined && tokenFile === undefined) return undefined;
  throw new SeqError('INVALID_ARGUMENT', '--cert, --key and --token-file need --ca to verify the server');
}

/** Resolves the output format. Throws INVALID_ARGUMENT. */
export function parseFormat(flag: string | undefined, context?: string): Format {
  if (flag === 'id') return 'id';
  const output = new Settings(context).valueOf('output', flag).value ?? CONNECTION_DEFAULTS.output;
  const format = FORMATS.find((each) => each === output);
  if (format === undefined)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--output must be one of ${FORMATS.join(', ')}, or id for lists, got '${output}'`,
    );
  return format;
}

/** Validates a dialable `host:port`. Throws INVALID_ARGUMENT. */
export function parseTarget(text: string, what: string): string {
  if (splitAddress(text).port === 0 || isWildcard(text)) {
    throw new SeqError('INVALID_ARGUMENT', `${what} must be host:port that others can dial, got '${text}'`);
  }
  return text;
}

/**
 * Parses an integer flag. Such flags are declared as strings because yargs would turn a typo into NaN, which the error
 * message could not quote. Throws INVALID_ARGUMENT.
 */
export function parseInteger(flag: string, text: string): number {
  if (!/^-?\d{1,15}$/.test(text))
    throw new SeqError('INVALID_ARGUMENT', `${flag} must be a whole number, got ${show(text)}`);
  return Number(text);
}

/**
 * Makes SEQSVR_<NAME> the default of an option. yargs' env() is unsuitable because it treats every SEQSVR_* variable as
 * an option, and strict() then rejects those of other commands.
 */
export function fromEnv<Given extends Options>(name: string, options: Given): Given {
  const variable = variableOf(name);
  const value = process.env[variable];
  const described = { ...options, describe: `${options.describe} [env ${variable}]` };
  if (value === undefined || value === '') return described;
  // Kubernetes sets SEQSVR_PORT=tcp://HOST:PORT for a Service named seqsvr, and likewise for seqsvr-redis.
  if (variable.endsWith('_PORT') && /^(?:tcp|udp|sctp):\/\//.test(value)) return described;
  return { ...described, default: value };
}

/** Declares an option that Settings also resolves from the environment or the context when the command runs. */
function setting(name: string, describe: string, group: string) {
  return { type: 'string', describe: `${describe} [env ${variableOf(name)}]`, group, requiresArg: true } as const;
}
