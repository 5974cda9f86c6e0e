import { unescape } from 'node:querystring';
import { invalid, optional } from '../../base/errors.ts';
import { readTextFile } from '../../base/text-file.ts';
import { splitAddress } from '../../model/address.ts';
import { parseInteger } from '../connect/connection.ts';

export const REDIS_PASSWORD_VARIABLE = 'SEQSVR_REDIS_PASSWORD';
const PORT_DEFAULT = '6379';

export interface RedisAddress {
  /** An IPv6 address has no brackets here. */
  readonly host: string;
  readonly port: number;
}

/** How to connect to a Redis. Kept apart from redis.ts so that parsing flags does not load the optional ioredis. */
export interface RedisOptions extends RedisAddress {
  /** The number of the logical database. */
  readonly database: number;
  /** `undefined` selects the default user. */
  readonly username: string | undefined;
  /** `undefined` if Redis requires no password. */
  readonly password: string | undefined;
  /** `undefined` for a plaintext connection. Without `ca`, Node's default root certificates are used. */
  readonly tls: { readonly ca?: string; readonly cert?: string; readonly key?: string } | undefined;
}

export interface RedisFlags {
  /** `host:port`, or a URL. */
  readonly redis: string;
  readonly 'redis-db': string;
  readonly 'redis-ca'?: string | undefined;
  readonly 'redis-cert'?: string | undefined;
  readonly 'redis-key'?: string | undefined;
}

/** Reads the connection options from flags and the environment. Throws INVALID_ARGUMENT, never showing a password. */
export function parseRedis(flags: RedisFlags): RedisOptions {
  const url = /^rediss?:\/\//i.test(flags.redis) ? parseUrl(flags.redis) : undefined;
  const { host, port } = splitAddress(url === undefined ? flags.redis : `${url.hostname}:${url.port || PORT_DEFAULT}`);
  const inFlag = parseInteger('--redis-db', flags['redis-db']);
  const inUrl =
    url === undefined || url.pathname.length < 2
      ? inFlag
      : parseInteger('the database in the URL of --redis', url.pathname.slice(1));
  if (inFlag !== 0 && inFlag !== inUrl)
    throw invalid(`--redis-db is ${inFlag}, but the URL of --redis selects ${inUrl}`);
  const files = {
    ca: readTlsFile(flags['redis-ca']),
    cert: readTlsFile(flags['redis-cert']),
    key: readTlsFile(flags['redis-key']),
  };
  const hasFiles = Object.values(files).some((file) => file !== undefined);
  if (hasFiles && url?.protocol === 'redis:')
    throw invalid('--redis-ca, --redis-cert and --redis-key are for TLS: use rediss:// instead of redis://');
  return {
    // The brackets belong to the `host:port` notation, not to the IPv6 address.
    host: host.replaceAll(/[[\]]/g, ''),
    port,
    database: inUrl,
    username: unescape(url?.username ?? '') || undefined,
    password: process.env[REDIS_PASSWORD_VARIABLE] ?? (unescape(url?.password ?? '') || undefined),
    tls:
      hasFiles || url?.protocol === 'rediss:'
        ? { ...optional('ca', files.ca), ...optional('cert', files.cert), ...optional('key', files.key) }
        : undefined,
  };
}

/** Returns `redis at HOST:PORT`, for messages. */
export function redisName({ host, port }: RedisAddress): string {
  return `redis at ${host.includes(':') ? `[${host}]` : host}:${port}`;
}

function parseUrl(text: string): URL {
  // The error from `new URL()` would contain the password.
  if (!URL.canParse(text))
    throw invalid('--redis must be host:port, or a URL such as rediss://USER@HOST:PORT, and this is neither');
  return new URL(text);
}

function readTlsFile(file: string | undefined): string | undefined {
  const text = file === undefined ? undefined : readTextFile(file, 'TLS file');
  if (text?.includes('-----BEGIN ') === false)
    throw invalid(`the TLS file '${file}' has no certificate or key in PEM format`);
  return text;
}

/** Returns the pattern of SCAN for the keys that begin with a literal prefix. */
export function patternOf(prefix: string): string {
  return `${prefix.replaceAll(/[*?[\]\\^-]/g, (char) => `\\${char}`)}*`;
}
