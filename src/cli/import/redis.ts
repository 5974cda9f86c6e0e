import { Cluster, Redis, ReplyError } from 'ioredis';
import { messageOf, SeqError, show } from '../../base/errors.js';
import { ExternalSystemError } from '../../daemon/exit.js';
import { type Pair, parseKeyPair, parsePair, parseSourceKey } from './counters.js';
import { type RedisAddress, redisName, type RedisOptions } from './redis-options.js';

/** The COUNT hint of SCAN, which bounds how long each call blocks Redis. */
const SCAN_COUNT = 2_000;
/** The timeout for connecting and for each command. */
const TIMEOUT_MS = 10_000;
/** The number of hash slots in a Redis Cluster. */
const CLUSTER_SLOTS = 16_384;

/** Stands for a value that GET cannot read, such as a list or a hash. */
const NOT_A_STRING = Symbol('no string');

export interface RedisSource extends RedisOptions {
  /** A counter's key is this prefix followed by the uid. */
  readonly prefix: string;
  /** If true, the text after the prefix is imported as a key instead of a uid. */
  readonly hasKeys?: boolean;
  /** Keys to skip, without the prefix. They hold numbers but are not counters. */
  readonly except: readonly string[];
  /** Called for each skipped key, which has the prefix but is not a uid's counter. */
  readonly onIgnored: (key: string) => void;
}

/**
 * Scans a live Redis, or every master of a Redis Cluster, for INCR counters under `prefix`. A key that exists
 * throughout the scan is yielded at least once. Throws INVALID_ARGUMENT if a possible counter cannot be parsed, and
 * UNAVAILABLE if any part of Redis is unreachable.
 */
export async function* redisPairs(source: RedisSource): AsyncGenerator<Pair> {
  const first = await open(source, source);
  try {
    if ((await modeOf(first)) === 'cluster') yield* scanCluster(source);
    else {
      // Select explicitly, because ioredis falls back to database 0 if its own SELECT is denied.
      if (source.database !== 0) await first.send((redis) => redis.select(source.database));
      yield* scanServer(first, source);
    }
  } finally {
    first.close();
  }
}

/** A connection to one Redis server. */
class Connection {
  /** The prefix of this connection's error messages. */
  readonly name: string;
  readonly #redis: Redis;

  constructor(redis: Redis, address: RedisAddress) {
    this.#redis = redis;
    this.name = redisName(address);
  }

  /** Throws INVALID_ARGUMENT if Redis rejects the command, and UNAVAILABLE if it is unreachable or not ready. */
  async send<Reply>(command: (redis: Redis) => Promise<Reply>): Promise<Reply> {
    try {
      return await command(this.#redis);
    } catch (error) {
      throw this.failure(error);
    }
  }

  failure(error: unknown): SeqError {
    const isRefusal = error instanceof ReplyError && !/^(?:LOADING|CLUSTERDOWN|MOVED|ASK|TRYAGAIN|MASTERDOWN)\b/.test(messageOf(error));
    if (isRefusal) return new SeqError('INVALID_ARGUMENT', `${this.name} answered ${show(messageOf(error))}`, { cause: error });
    return unavailable(`${this.name}: ${messageOf(error)}`, error);
  }

  close(): void {
    this.#redis.disconnect();
  }
}

/** Connects without automatic reconnects, which could resume a scan midway. Throws UNAVAILABLE if unreachable. */
async function open(source: RedisSource, { host, port }: RedisAddress): Promise<Connection> {
  const redis = new Redis({ ...optionsOf(source), host, port, lazyConnect: true });
  const connection = new Connection(redis, { host, port });
  let cause: unknown;
  redis.on('error', (error) => {
    cause = error;
  });
  try {
    await redis.connect();
    return connection;
  } catch (error) {
    connection.close();
    const failure = connection.failure(cause ?? error);
    const advice = adviceOnTls(source, failure.message);
    throw advice === undefined ? failure : unavailable(`${failure.message}: ${advice}`, failure.cause);
  }
}

/** Guesses from a connection error whether only one end uses TLS, or the server requires a client certificate. */
function adviceOnTls({ tls }: RedisSource, message: string): string | undefined {
  if (tls !== undefined && message.includes('ETIMEDOUT')) return 'does that port speak TLS?';
  if (!message.includes('ECONNRESET') || tls?.cert !== undefined) return undefined;
  return tls === undefined
    ? 'does that port speak TLS? if so, use rediss://HOST:PORT'
    : 'does it require a client certificate? if so, pass --redis-cert and --redis-key';
}

function optionsOf({ username, password, tls }: RedisSource) {
  return {
    ...(username === undefined ? {} : { username }),
    ...(password === undefined ? {} : { password }),
    ...(tls === undefined ? {} : { tls }),
    connectTimeout: TIMEOUT_MS,
    commandTimeout: TIMEOUT_MS,
    retryStrategy: null,
    maxRetriesPerRequest: 0,
    // Both features send commands that a read-only user may not run.
    enableReadyCheck: false,
    disableClientInfo: true,
  } as const;
}

/** Throws INVALID_ARGUMENT for a Sentinel, which has no keys, and UNAVAILABLE for a stale replica. */
async function modeOf(connection: Connection): Promise<'standalone' | 'cluster'> {
  const server = await connection.send(async (redis) => {
    // Every user may run HELLO. Versions before 6 lack it, but also lack the ACLs that could deny INFO.
    const hello = await redis.call('HELLO').catch((error: unknown) => {
      if (/unknown command/i.test(messageOf(error))) return undefined;
      throw error;
    });
    if (Array.isArray(hello)) return { mode: String(hello[hello.indexOf('mode') + 1]), role: String(hello[hello.indexOf('role') + 1]) };
    const info = await redis.info();
    return { mode: /^redis_mode:(\w+)/m.exec(info)?.[1], role: /^role:(\w+)/m.exec(info)?.[1] };
  });
  if (server.mode === 'sentinel') throw invalid(`${connection.name} is a Sentinel: give the address of the master that it watches`);
  if (server.mode === 'cluster') return 'cluster';
  if (server.role === 'replica' || server.role === 'slave') {
    const info = await connection.send((redis) => redis.info('replication'));
    if (!/^master_link_status:up/m.test(info)) throw unavailable(`${connection.name} is a replica that has lost its master: its data may be stale`);
  }
  return 'standalone';
}

async function* scanCluster(source: RedisSource): AsyncGenerator<Pair> {
  if (source.database !== 0) throw invalid(`a Redis Cluster has only database 0, got ${source.database}`);
  const masters: Connection[] = [];
  try {
    for (const address of await mastersOf(source)) masters.push(await open(source, address));
    const before = await slotsOf(masters);
    for (const master of masters) yield* scanServer(master, source);
    // A key that migrated during the scan may have been missed on both nodes.
    if ((await slotsOf(masters)) !== before) throw migrationError();
  } finally {
    for (const master of masters) master.close();
  }
}

async function mastersOf(source: RedisSource): Promise<RedisAddress[]> {
  const cluster = new Cluster([{ host: source.host, port: source.port }], {
    redisOptions: optionsOf(source),
    lazyConnect: true,
    enableReadyCheck: false,
    clusterRetryStrategy: null,
    // Keep host names unresolved, because certificates contain names rather than addresses.
    dnsLookup: (name, done) => done(null, name),
  });
  let cause: unknown;
  cluster.on('node error', (error) => {
    cause = error;
  });
  cluster.on('error', () => undefined);
  try {
    await cluster.connect();
    const masters = cluster.nodes('master').map(({ options }) => ({ host: options.host ?? source.host, port: options.port ?? source.port }));
    // A node that has never contacted another node does not know its own address.
    return masters.length === 0 ? [source] : masters;
  } catch (error) {
    throw unavailable(`${redisName(source)}, a Redis Cluster, did not list its nodes: ${messageOf(cause ?? error)}`, error);
  } finally {
    cluster.disconnect();
  }
}

/** Returns the hash slots that the masters report. Throws UNAVAILABLE if a slot is uncovered or migrating. */
async function slotsOf(masters: readonly Connection[]): Promise<string> {
  const ranges: string[] = [];
  for (const master of masters) {
    const nodes = await master.send((redis) => redis.cluster('NODES') as Promise<string>);
    const own = nodes.split('\n').find((line) => line.includes('myself'));
    ranges.push(...(own?.trim().split(' ').slice(8) ?? []));
  }
  if (ranges.some((range) => range.startsWith('['))) throw migrationError();
  const count = ranges.reduce((sum, range) => {
    const [first = 0, last = first] = range.split('-').map(Number);
    return sum + last - first + 1;
  }, 0);
  if (count !== CLUSTER_SLOTS) throw unavailable(`only ${count} of the ${CLUSTER_SLOTS} slots of the Redis Cluster have a master that answers`);
  return ranges.join(' ');
}

async function* scanServer(connection: Connection, source: RedisSource): AsyncGenerator<Pair> {
  const pattern = `${escaped(source.prefix)}*`;
  let cursor = '0';
  do {
    const [next, keys] = await connection.send((redis) => redis.scan(cursor, 'MATCH', pattern, 'COUNT', SCAN_COUNT));
    cursor = next;
    const candidates: string[] = [];
    for (const key of keys) {
      if (mayBeCounter(key, source)) candidates.push(key);
      else source.onIgnored(key);
    }
    const replies = await connection.send(async (redis) => redis.pipeline(candidates.map((key) => ['get', key])).exec());
    for (const [at, key] of candidates.entries()) {
      const [error, value] = replies?.[at] ?? [new Error('no answer')];
      if (error !== null && !messageOf(error).startsWith('WRONGTYPE')) throw connection.failure(error);
      const pair = (source.hasKeys === true ? keyPairOf : pairOf)(key, { value: error === null ? value : NOT_A_STRING, prefix: source.prefix });
      if (pair === undefined) source.onIgnored(key);
      else yield pair;
    }
  } while (cursor !== '0');
}

/** A key such as `42:lock` is other data of a uid. Without a prefix, only keys that are uids can be counters. */
function mayBeCounter(key: string, { prefix, except, hasKeys = false }: RedisSource): boolean {
  const name = key.slice(prefix.length);
  if (hasKeys) return !except.includes(name);
  return uidIn(name) !== undefined || (prefix !== '' && !/^\d+[^\p{L}\p{N}]/u.test(name) && !except.includes(name));
}

/** Returns `undefined` if the key is not a counter or was deleted. Throws INVALID_ARGUMENT if it is ambiguous. */
function pairOf(key: string, { value, prefix }: { readonly value: unknown; readonly prefix: string }): Pair | undefined {
  const name = key.slice(prefix.length);
  const uid = uidIn(name);
  const where = `redis key ${show(key)}`;
  if (uid !== undefined && value === NOT_A_STRING) throw invalid(`${where} holds a list, a hash or another type instead of a number`);
  if (typeof value !== 'string') return undefined;
  if (uid !== undefined) return parsePair({ uid, seq: value, line: 0 }, where);
  if (!/^\d+$/.test(value)) return undefined;
  const advice = `is --prefix right? if the key is not a counter, skip it with --except ${show(name)}; to import text, add --keys`;
  throw invalid(`${where} holds the number ${show(value)}, and ${show(name)} is not a uid: ${advice}`);
}

/** Returns `undefined` unless the value is an integer. Throws INVALID_ARGUMENT if a counter cannot be imported. */
function keyPairOf(redisKey: string, { value, prefix }: { readonly value: unknown; readonly prefix: string }): Pair | undefined {
  const key = redisKey.slice(prefix.length);
  const where = `redis key ${show(redisKey)}`;
  // GET does not find a name that is not UTF-8, because it was decoded. That must not pass for a deletion.
  if (value === null) parseSourceKey(key, where);
  return typeof value === 'string' && /^-?\d+$/.test(value) ? parseKeyPair({ key, seq: value, line: 0 }, where) : undefined;
}

/** Also accepts a uid in braces, which is a Redis Cluster hash tag. */
function uidIn(name: string): string | undefined {
  return /^(\d{1,20}|\{\d{1,20}\})$/.exec(name)?.[1]?.replaceAll(/[{}]/g, '');
}

/** The prefix is literal, but MATCH takes a glob pattern. */
function escaped(prefix: string): string {
  return prefix.replaceAll(/[*?[\]\\^-]/g, (char) => `\\${char}`);
}

function migrationError(): SeqError {
  return unavailable('slots of the Redis Cluster are moving between its nodes, and a key may be missed: try again when they have moved');
}

function unavailable(message: string, cause?: unknown): SeqError {
  return new ExternalSystemError('UNAVAILABLE', message, { definite: true, cause });
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
