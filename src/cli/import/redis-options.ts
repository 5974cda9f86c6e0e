import { unescape } from 'node:querystring';
import { optional, SeqError } from '../../base/errors.js';
import { readTextFile } from '../../base/text-file.js';
import { splitAddress } from '../../model/address.js';
import { parseWhole } from '../connection.js';
import type { RedisSource } from './redis.js';

export const REDIS_PASSWORD_VARIABLE = 'SEQSVR_REDIS_PASSWORD';
const PORT_DEFAULT = '6379';

export interface RedisAddress {
  /** An IPv6 address is without brackets. */
  readonly host: string;
  readonly port: number;
}

/** `redis at HOST:PORT`, as messages have it. */
export function redisName({ host, port }: RedisAddress): string {
  return `redis at ${host.includes(':') ? `[${host}]` : host}:${port}`;
}

export interface RedisFlags {
  /** `host:port`, or a URL. */
  readonly redis: string;
  readonly 'redis-db': string;
  readonly 'redis-ca'?: string | undefined;
  readonly 'redis-cert'?: string | undefined;
  readonly 'redis-key'?: string | undefined;
}

/** How to reach a Redis, from flags and the environment. Throws INVALID_ARGUMENT with the rule, and never with a password. */
export function parseRedis(flags: RedisFlags): Pick<RedisSource, 'host' | 'port' | 'database' | 'username' | 'password' | 'tls'> {
  const url = /^rediss?:\/\//i.test(flags.redis) ? parseUrl(flags.redis) : undefined;
  const { host, port } = splitAddress(url === undefined ? flags.redis : `${url.hostname}:${url.port || PORT_DEFAULT}`);
  const flagged = parseWhole('--redis-db', flags['redis-db']);
  const inUrl = url === undefined || url.pathname.length < 2 ? flagged : parseWhole('the database in the URL of --redis', url.pathname.slice(1));
  if (flagged !== 0 && flagged !== inUrl) throw invalid(`--redis-db says ${flagged}, and the URL of --redis ${inUrl}`);
  const files = { ca: textOf(flags['redis-ca']), cert: textOf(flags['redis-cert']), key: textOf(flags['redis-key']) };
  const hasFiles = Object.values(files).some((file) => file !== undefined);
  if (hasFiles && url?.protocol === 'redis:') throw invalid('--redis-ca, --redis-cert and --redis-key are for TLS: say rediss:// and not redis://');
  return {
    // Brackets are for what is read, and no part of an IPv6 address.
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

function parseUrl(text: string): URL {
  // Its own error would show the password.
  if (!URL.canParse(text)) throw invalid('--redis is host:port, or a URL such as rediss://USER@HOST:PORT, and this is neither');
  return new URL(text);
}

function textOf(file: string | undefined): string | undefined {
  return file === undefined ? undefined : readTextFile(file, 'TLS file');
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
