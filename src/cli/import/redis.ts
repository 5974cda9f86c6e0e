import { Cluster, Redis, ReplyError } from 'ioredis';
import { messageOf, SeqError, show } from '../../base/errors.js';
import { OtherSystemError } from '../../daemon/exit.js';
import { type Pair, parsePair } from './counters.js';
import { type RedisAddress, redisName } from './redis-options.js';

/** Keys that Redis is asked to look at in one SCAN; it blocks for so long and no longer. */
const SCAN_COUNT = 2_000;
/** For a connection, and for each command, in ms. */
const REPLY_LIMIT_MS = 10_000;
/** Every key of a Redis Cluster is in one of them. */
const CLUSTER_SLOTS = 16_384;

export interface RedisSource extends RedisAddress {
  /** Its logical database. */
  readonly database: number;
  /** Undefined: the default user. */
  readonly username: string | undefined;
  /** Undefined: none is asked for. */
  readonly password: string | undefined;
  /** Undefined: plain. Without a `ca` the roots that Node believes count. */
  readonly tls: { readonly ca?: string; readonly cert?: string; readonly key?: string } | undefined;
  /** A key is this and the uid. */
  readonly prefix: string;
  /** What stands behind the prefix in keys that hold a number and are no counters. */
  readonly except: readonly string[];
  /** Hears of a key that begins so and is no counter of a uid: it is passed over. */
  readonly onIgnored: (key: string) => void;
}

/**
 * The counters that INCR keeps under `prefix` and a uid, while Redis serves: every key that is there all the time comes at least once, from each
 * master of a Redis Cluster. Throws INVALID_ARGUMENT for what may be a counter and cannot be read, UNAVAILABLE when not all of Redis answers.
 */
export async function* redisPairs(source: RedisSource): AsyncGenerator<Pair> {
  const first = await open(source, source);
  try {
    if ((await modeOf(first)) === 'cluster') yield* clusterPairs(source);
    else {
      // By hand: ioredis reads database 0 when it may not select another.
      if (source.database !== 0) await first.ask((redis) => redis.select(source.database));
      yield* pairsOn(first, source);
    }
  } finally {
    first.close();
  }
}

/** One Redis server. */
class Connection {
  /** What its errors begin with. */
  readonly name: string;
  readonly #redis: Redis;

  constructor(redis: Redis, address: RedisAddress) {
    this.#redis = redis;
    this.name = redisName(address);
  }

  /** Throws INVALID_ARGUMENT with what Redis has against it, UNAVAILABLE when it does not answer, or not now. */
  async ask<Answer>(command: (redis: Redis) => Promise<Answer>): Promise<Answer> {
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

/** A connection that is never made anew: what is read over it would begin in the middle. Throws UNAVAILABLE with what the system says. */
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

/** One end speaks TLS and the other does not, or wants a certificate, as far as the words of the connection tell. */
function adviceOnTls({ tls }: RedisSource, message: string): string | undefined {
  if (tls !== undefined && message.includes('ETIMEDOUT')) return 'does that port speak TLS?';
  if (!message.includes('ECONNRESET') || tls?.cert !== undefined) return undefined;
  return tls === undefined
    ? 'does that port speak TLS? then say rediss://HOST:PORT'
    : 'does it want a certificate? then give --redis-cert and --redis-key';
}

function optionsOf({ username, password, tls }: RedisSource) {
  return {
    ...(username === undefined ? {} : { username }),
    ...(password === undefined ? {} : { password }),
    ...(tls === undefined ? {} : { tls }),
    connectTimeout: REPLY_LIMIT_MS,
    commandTimeout: REPLY_LIMIT_MS,
    retryStrategy: null,
    maxRetriesPerRequest: 0,
    // They ask for what a user who may only read is denied.
    enableReadyCheck: false,
    disableClientInfo: true,
  } as const;
}

/** Throws INVALID_ARGUMENT for what has no keys, or old ones. */
async function modeOf(connection: Connection): Promise<'standalone' | 'cluster'> {
  const told = await connection.ask(async (redis) => {
    // Every user may say HELLO; Redis knows it since version 6, and users as well.
    const hello = await redis.call('HELLO').catch((error: unknown) => {
      if (/unknown command/i.test(messageOf(error))) return undefined;
      throw error;
    });
    if (Array.isArray(hello)) return { mode: String(hello[hello.indexOf('mode') + 1]), role: String(hello[hello.indexOf('role') + 1]) };
    const info = await redis.info();
    return { mode: /^redis_mode:(\w+)/m.exec(info)?.[1], role: /^role:(\w+)/m.exec(info)?.[1] };
  });
  if (told.mode === 'sentinel') throw invalid(`${connection.name} is a Sentinel: give the address of the master that it watches`);
  if (told.mode === 'cluster') return 'cluster';
  if (told.role === 'replica' || told.role === 'slave') {
    const info = await connection.ask((redis) => redis.info('replication'));
    if (!/^master_link_status:up/m.test(info)) throw unavailable(`${connection.name} is a replica that has lost its master: its numbers are old`);
  }
  return 'standalone';
}

async function* clusterPairs(source: RedisSource): AsyncGenerator<Pair> {
  if (source.database !== 0) throw invalid(`a Redis Cluster has database 0 alone, got ${source.database}`);
  const masters: Connection[] = [];
  try {
    for (const address of await mastersOf(source)) masters.push(await open(source, address));
    const before = await slotsOf(masters);
    for (const master of masters) yield* pairsOn(master, source);
    // A key that moved may have been on neither node when that was asked.
    if ((await slotsOf(masters)) !== before) throw moving();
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
    // Certificates have the names by which nodes are called, not the addresses behind them.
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
    // A node that never met another does not know its own address.
    return masters.length === 0 ? [source] : masters;
  } catch (error) {
    throw unavailable(`${redisName(source)}, a Redis Cluster, does not say what its nodes are: ${messageOf(cause ?? error)}`, error);
  } finally {
    cluster.disconnect();
  }
}

/** Which slots each master says that it has. Throws UNAVAILABLE unless these are all, and none is about to move. */
async function slotsOf(masters: readonly Connection[]): Promise<string> {
  const ranges: string[] = [];
  for (const master of masters) {
    const nodes = await master.ask((redis) => redis.cluster('NODES') as Promise<string>);
    const own = nodes.split('\n').find((line) => line.includes('myself'));
    ranges.push(...(own?.trim().split(' ').slice(8) ?? []));
  }
  if (ranges.some((range) => range.startsWith('['))) throw moving();
  const count = ranges.reduce((sum, range) => {
    const [first = 0, last = first] = range.split('-').map(Number);
    return sum + last - first + 1;
  }, 0);
  if (count !== CLUSTER_SLOTS) throw unavailable(`only ${count} of the ${CLUSTER_SLOTS} slots of the Redis Cluster have a master that answers`);
  return ranges.join(' ');
}

async function* pairsOn(connection: Connection, source: RedisSource): AsyncGenerator<Pair> {
  const pattern = `${escaped(source.prefix)}*`;
  let cursor = '0';
  do {
    const [next, keys] = await connection.ask((redis) => redis.scan(cursor, 'MATCH', pattern, 'COUNT', SCAN_COUNT));
    cursor = next;
    const asked: string[] = [];
    for (const key of keys) {
      if (mayBeCounter(key, source)) asked.push(key);
      else source.onIgnored(key);
    }
    const answers = await connection.ask(async (redis) => redis.pipeline(asked.map((key) => ['get', key])).exec());
    for (const [at, key] of asked.entries()) {
      const [error, value] = answers?.[at] ?? [new Error('no answer')];
      if (error !== null && !messageOf(error).startsWith('WRONGTYPE')) throw connection.failure(error);
      const pair = pairOf(key, { value: error === null ? value : NO_STRING, prefix: source.prefix });
      if (pair === undefined) source.onIgnored(key);
      else yield pair;
    }
  } while (cursor !== '0');
}

/** A list, a hash or the like, which GET does not show. */
const NO_STRING = Symbol('no string');

/** What has a uid in front, such as `42:lock`, belongs to that uid; without a prefix nobody said that all keys are counters. */
function mayBeCounter(key: string, { prefix, except }: RedisSource): boolean {
  const name = key.slice(prefix.length);
  return uidIn(name) !== undefined || (prefix !== '' && !/^\d+[^\p{L}\p{N}]/u.test(name) && !except.includes(name));
}

/** Undefined: the key is no counter, or gone since. Throws INVALID_ARGUMENT for one that may be, and cannot be read. */
function pairOf(key: string, { value, prefix }: { readonly value: unknown; readonly prefix: string }): Pair | undefined {
  const name = key.slice(prefix.length);
  const uid = uidIn(name);
  const where = `redis key ${show(key)}`;
  if (uid !== undefined && value === NO_STRING) throw invalid(`${where} holds no number, but a list, a hash or the like`);
  if (typeof value !== 'string') return undefined;
  if (uid !== undefined) return parsePair({ uid, seq: value, line: 0 }, where);
  if (!/^\d+$/.test(value)) return undefined;
  const cure = `is --prefix right? what is no counter is left out by --except ${show(name)}`;
  throw invalid(`${where} holds the number ${show(value)}, and ${show(name)} is no uid: ${cure}`);
}

/** In braces, too: of a Redis Cluster they say on which node a key is. */
function uidIn(name: string): string | undefined {
  return /^(\d{1,20}|\{\d{1,20}\})$/.exec(name)?.[1]?.replaceAll(/[{}]/g, '');
}

/** A prefix is meant as it is, and MATCH takes a pattern. */
function escaped(prefix: string): string {
  return prefix.replaceAll(/[*?[\]\\^-]/g, (sign) => `\\${sign}`);
}

function moving(): SeqError {
  return unavailable('slots of the Redis Cluster are moving between its nodes, and a key may be missed: try again when they have moved');
}

function unavailable(message: string, cause?: unknown): SeqError {
  return new OtherSystemError('UNAVAILABLE', message, { definite: true, cause });
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
