import { isIP } from 'node:net';
import { Cluster, Redis, ReplyError } from 'ioredis';
import { invalid, messageOf, SeqError, show } from '../../base/errors.ts';
import { quoteName } from '../../base/quote.ts';
import { ExternalSystemError } from '../../daemon/exit.ts';
import { type Pair, parseKeyPair, parsePair, parseSourceKey, quotedOrPlaceholder } from './counters.ts';
import { patternOf, type RedisAddress, redisName, type RedisOptions } from './redis-options.ts';

/** The COUNT hint of SCAN, which bounds how long each call blocks Redis. */
const SCAN_COUNT = 2_000;
/** The timeout for connecting and for each command. */
const TIMEOUT_MS = 10_000;
/** The number of hash slots in a Redis Cluster. */
const CLUSTER_SLOTS = 16_384;

/** How much of a value is read. Every counter is shorter, whereas a cached page beside it may have megabytes. */
const VALUE_BYTES_MAX = 128;
/** How many whole values are read at once if the user may not run GETRANGE. */
const GET_COUNT = 32;
/** Names of locks, which hold a token or a time and never a counter. */
const LOCK_NAME = /(?:^|[^\p{L}\p{N}])(?:lock|locked|mutex|lease)$/iu;
/** A number that INCR does not write: padded, quoted or decimal, in JSON, serialised by PHP or Java, or binary. */
const ENCODED_NUMBER = new RegExp(
  String.raw`^[\s"'[]*[+-]?\d[\d.,]*(?:e\+?\d+|L)?[\s"'\]]*$` +
    String.raw`|"(?:seq|val|value|count|counter|(?:max|last|cur)\w*)" *: *"?\d` +
    String.raw`|^(?:[id]:|s:\d+:")\d+"?;` +
    String.raw`|java\.(?:lang\.(?:Long|Integer)|util\.concurrent\.atomic)` +
    String.raw`|^(?=.*[^\P{Cc}\s]).{1,9}$`,
  'isu',
);

/** Stands for a value that GET cannot read, such as a list or a hash. */
const NOT_A_STRING = Symbol('no string');

export interface RedisSource extends RedisOptions {
  /** A counter's key is this prefix followed by the uid. */
  readonly prefix: string;
  /** A pattern of SCAN that selects the keys in place of a prefix. They keep their names. */
  readonly match?: string | undefined;
  /** If true, the text after the prefix is imported as a key instead of a uid. */
  readonly hasKeys?: boolean;
  /** Keys to skip because they are not counters, without the prefix. `*` matches any text. */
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
class SourceConnection {
  /** The prefix of this connection's error messages. */
  readonly name: string;
  /** False once Redis has denied GETRANGE. */
  mayGetRange = true;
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
    const isRefusal =
      error instanceof ReplyError && !/^(?:LOADING|CLUSTERDOWN|MOVED|ASK|TRYAGAIN|MASTERDOWN)\b/.test(messageOf(error));
    if (isRefusal)
      return new SeqError('INVALID_ARGUMENT', `${this.name} answered ${show(messageOf(error))}`, { cause: error });
    return unavailable(`${this.name}: ${messageOf(error)}`, error);
  }

  close(): void {
    this.#redis.disconnect();
  }
}

/** Connects without automatic reconnects, which could resume a scan midway. Throws UNAVAILABLE if unreachable. */
async function open(source: RedisSource, { host, port }: RedisAddress): Promise<SourceConnection> {
  const redis = new Redis({ ...optionsOf(source, host), host, port, lazyConnect: true });
  const connection = new SourceConnection(redis, { host, port });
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

function optionsOf({ username, password, tls }: RedisSource, host: string) {
  return {
    ...(username === undefined ? {} : { username }),
    ...(password === undefined ? {} : { password }),
    // Hosted servers route by the server name, which Node sends only on request. It must not be an address (RFC 6066).
    ...(tls === undefined ? {} : { tls: isIP(host) === 0 ? { ...tls, servername: host } : tls }),
    protocol: 2,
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
async function modeOf(connection: SourceConnection): Promise<'standalone' | 'cluster'> {
  const server = await connection.send(async (redis) => {
    // HELLO needs no permission in current versions, but 6.0 needs its argument. Older versions and proxies have INFO.
    const hello = await redis.call('HELLO', 2).catch((error: unknown) => {
      if (error instanceof ReplyError) return undefined;
      throw error;
    });
    if (Array.isArray(hello))
      return { mode: String(hello[hello.indexOf('mode') + 1]), role: String(hello[hello.indexOf('role') + 1]) };
    const info = await redis.info();
    return { mode: /^redis_mode:(\w+)/m.exec(info)?.[1], role: /^role:(\w+)/m.exec(info)?.[1] };
  });
  if (server.mode === 'sentinel')
    throw invalid(`${connection.name} is a Sentinel: give the address of the master that it watches`);
  if (server.mode === 'cluster') return 'cluster';
  if (server.role === 'replica' || server.role === 'slave') {
    const info = await connection.send((redis) => redis.info('replication'));
    if (!/^master_link_status:up/m.test(info))
      throw unavailable(`${connection.name} is a replica that has lost its master: its data may be stale`);
  }
  return 'standalone';
}

async function* scanCluster(source: RedisSource): AsyncGenerator<Pair> {
  if (source.database !== 0) throw invalid(`a Redis Cluster has only database 0, got ${source.database}`);
  const masters: SourceConnection[] = [];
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
    redisOptions: optionsOf(source, source.host),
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
    const masters = cluster
      .nodes('master')
      .map(({ options }) => ({ host: options.host ?? source.host, port: options.port ?? source.port }));
    // A node that has never contacted another node does not know its own address.
    return masters.length === 0 ? [source] : masters;
  } catch (error) {
    throw unavailable(
      `${redisName(source)}, a Redis Cluster, did not list its nodes: ${messageOf(cause ?? error)}`,
      error,
    );
  } finally {
    cluster.disconnect();
  }
}

/** Returns the hash slots that the masters report. Throws UNAVAILABLE if a slot is uncovered or migrating. */
async function slotsOf(masters: readonly SourceConnection[]): Promise<string> {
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
  if (count !== CLUSTER_SLOTS)
    throw unavailable(`only ${count} of the ${CLUSTER_SLOTS} slots of the Redis Cluster have a master that answers`);
  return ranges.join(' ');
}

async function* scanServer(connection: SourceConnection, source: RedisSource): AsyncGenerator<Pair> {
  const pattern = source.match ?? patternOf(source.prefix);
  const except = source.except.map(
    (glob) => new RegExp(`^${glob.replaceAll(/[$()+.?[\\\]^{|}]/g, '\\$&').replaceAll('*', '.*')}$`, 's'),
  );
  let cursor = '0';
  do {
    const [next, keys] = await connection.send((redis) => redis.scan(cursor, 'MATCH', pattern, 'COUNT', SCAN_COUNT));
    cursor = next;
    const candidates: string[] = [];
    for (const key of keys) {
      if (mayBeCounter(key.slice(source.prefix.length), source, except)) candidates.push(key);
      else source.onIgnored(key);
    }
    const values = await valuesOf(connection, candidates);
    for (const [at, key] of candidates.entries()) {
      const value = values[at] ?? '';
      const pair = pairOf(key, value, source);
      if (pair !== undefined) yield pair;
      else {
        await requireNoCounter(connection, { key, value }, source);
        source.onIgnored(key);
      }
    }
  } while (cursor !== '0');
}

/** The start of a string, or '' if the key was deleted. */
type Value = string | typeof NOT_A_STRING;

async function valuesOf(connection: SourceConnection, keys: readonly string[]): Promise<Value[]> {
  const values: Value[] = [];
  while (values.length < keys.length) {
    const { mayGetRange } = connection;
    const commands = mayGetRange
      ? keys.map((key) => ['getrangeBuffer', key, 0, VALUE_BYTES_MAX - 1])
      : keys.slice(values.length, values.length + GET_COUNT).map((key) => ['getBuffer', key]);
    const replies = (await connection.send((redis) => redis.pipeline(commands).exec())) ?? [
      [new Error('no answer'), null],
    ];
    const failure = replies.find(([error]) => error !== null && !messageOf(error).startsWith('WRONGTYPE'))?.[0];
    if (failure instanceof ReplyError && mayGetRange) connection.mayGetRange = false;
    else if (failure !== undefined) throw connection.failure(failure);
    else
      for (const [error, value] of replies)
        values.push(
          error !== null ? NOT_A_STRING : Buffer.isBuffer(value) ? value.toString('utf8', 0, VALUE_BYTES_MAX) : '',
        );
  }
  return values;
}

/** Without a prefix and without --keys, Redis is shared with other data, so a name without digits is not looked at. */
function mayBeCounter(name: string, { prefix, hasKeys = false }: RedisSource, except: readonly RegExp[]): boolean {
  if (!hasKeys && uidIn(name) !== undefined) return true;
  if (except.some((pattern) => pattern.test(name))) return false;
  return hasKeys || (/\d/.test(name) ? !LOCK_NAME.test(name) : prefix !== '');
}

/** Returns `undefined` if the key is not read as a counter. Throws INVALID_ARGUMENT if a counter is invalid. */
function pairOf(key: string, value: Value, { prefix, hasKeys = false }: RedisSource): Pair | undefined {
  const name = key.slice(prefix.length);
  const where = `redis key ${quoteName(key)}`;
  // Redis does not find a name that is not UTF-8, because it was decoded. That must not pass for a deletion.
  if (value === '' && hasKeys && name.includes('\ufffd')) parseSourceKey(name, where);
  if (hasKeys)
    return value !== NOT_A_STRING && /^-?\d+$/.test(value)
      ? parseKeyPair({ key: name, seq: value, line: 0 }, where)
      : undefined;
  const uid = uidIn(name);
  if (uid === undefined || value === '') return undefined;
  if (value === NOT_A_STRING) throw invalid(`${where} holds a list, a hash or another type instead of a number`);
  return parsePair({ uid, seq: value, line: 0 }, where);
}

/** Throws INVALID_ARGUMENT if a key that was not read as a counter may still be one, or hold some. */
async function requireNoCounter(
  connection: SourceConnection,
  { key, value }: { readonly key: string; readonly value: Value },
  { prefix, hasKeys = false }: RedisSource,
): Promise<void> {
  const name = key.slice(prefix.length);
  const refusal = (what: string, otherwise: string): SeqError =>
    invalid(
      `redis key ${quoteName(key)} ${what}: if it is not a counter, ` +
        `skip it with --except ${quotedOrPlaceholder(name)}, where * matches any text; ${otherwise}`,
    );
  if (LOCK_NAME.test(name)) return;
  const exportIt = 'otherwise export it as CSV, and import that too';
  if (value !== NOT_A_STRING) {
    if (!ENCODED_NUMBER.test(value)) return;
    if (hasKeys) throw refusal(`holds ${show(value)}, which may be a number in another format`, exportIt);
    throw refusal(
      `holds the number ${show(value)}, and ${show(name)} is not a uid`,
      'otherwise correct --prefix, or add --keys to import text',
    );
  }
  const type = await connection
    .send((redis) => redis.type(key))
    .catch((error: unknown) => {
      throw SeqError.is(error, 'INVALID_ARGUMENT')
        ? refusal('may be a hash of counters', 'with +type, the import can tell')
        : error;
    });
  // HINCRBY and ZINCRBY count too, and so may the types of modules.
  if (!['none', 'list', 'set', 'stream'].includes(type))
    throw refusal(`is of type ${show(type)}, which can hold counters`, exportIt);
}

/** Also accepts a uid in braces, which is a Redis Cluster hash tag. */
function uidIn(name: string): string | undefined {
  return /^(\d{1,20}|\{\d{1,20}\})$/.exec(name)?.[1]?.replaceAll(/[{}]/g, '');
}

function migrationError(): SeqError {
  return unavailable(
    'slots of the Redis Cluster are moving between its nodes, and a key may be missed: try again when they have moved',
  );
}

function unavailable(message: string, cause?: unknown): SeqError {
  return new ExternalSystemError('UNAVAILABLE', message, { definite: true, cause });
}
