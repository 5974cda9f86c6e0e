import { Redis } from 'ioredis';
import { messageOf } from '../../src/base/errors.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import type { History } from '../harness/history/history.ts';
import { pause } from '../harness/until.ts';

const PACE_MS = 10;
const RECONNECT_PAUSE_MS = 50;
/** Pipelines overlap, so that a takeover finds commands that were sent at different times. */
const PIPELINES_IN_FLIGHT = 4;
const PIPELINE_MAX = 8;
const RANGE_MAX = 50;
const ADVANCE_MAX = 100;
/** A connection that is silent for this long is replaced. The server never holds a command that long. */
const SILENCE_LIMIT_MS = 6_000;
const CONNECT_LIMIT_MS = 1_000;
/** The errors that a valid command may get from a server. */
const RETRYABLE = /^(LOADING|TRYAGAIN) /;

type Counter = { readonly uid: bigint } | { readonly key: string };

export interface RedisLoadOptions {
  /** The Redis port for each caller, by the caller's name. */
  readonly addresses: ReadonlyMap<string, string>;
  readonly counters: readonly Counter[];
  readonly history: History;
  readonly seed: number;
}

/** One connection, and the highest number that each counter is known to have reached from its replies. */
interface Connection {
  readonly name: string;
  readonly redis: Redis;
  readonly floors: Map<Counter, bigint>;
}

/**
 * Callers that pipeline commands in Redis' protocol, and record them. Pipelined commands overlap in a history, so their
 * order is checked here: on one connection, each command must see the effect of the earlier ones on its counter.
 */
export class RedisLoad {
  /** Descriptions of out-of-order replies, and of errors that a valid command must never get. */
  readonly violations: string[] = [];
  readonly #options: RedisLoadOptions;
  readonly #running: Promise<void>[];
  #isStopping = false;

  constructor(options: RedisLoadOptions) {
    this.#options = options;
    this.#running = [...options.addresses].map(([name, address], at) =>
      this.#work(name, address, new SeededRandom(options.seed * 100 + at)),
    );
  }

  /** Resolves once every command has ended. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  async #work(name: string, address: string, random: SeededRandom): Promise<void> {
    while (!this.#isStopping) {
      // With reconnects disabled, the Redis library resends nothing, and each client uses exactly one connection.
      const redis = new Redis(`redis://${address}`, {
        retryStrategy: null,
        connectTimeout: CONNECT_LIMIT_MS,
        socketTimeout: SILENCE_LIMIT_MS,
        stringNumbers: true,
      });
      // Ignore connection errors here, because the affected commands fail with them too.
      redis.on('error', () => undefined);
      const connection: Connection = { name, redis, floors: new Map() };
      const inFlight: Promise<unknown>[] = [];
      while (!this.#isStopping && redis.status !== 'end') {
        const counters = [random.pick(this.#options.counters), random.pick(this.#options.counters)];
        inFlight.push(
          Promise.all(
            Array.from({ length: 1 + random.below(PIPELINE_MAX) }, () =>
              this.#send(connection, random.pick(counters), random),
            ),
          ),
        );
        if (inFlight.length === PIPELINES_IN_FLIGHT) await inFlight.shift();
        await pause(PACE_MS);
      }
      await Promise.all(inFlight);
      redis.disconnect();
      await pause(RECONNECT_PAUSE_MS);
    }
  }

  /** Sends and checks one command. It relies on the Redis library resolving a connection's commands in order. */
  async #send({ name, redis, floors }: Connection, counter: Counter, random: SeededRandom): Promise<void> {
    const { call, words } = commandOf(counter, floors.get(counter) ?? 0n, random);
    const pending = this.#options.history.begin({ client: name, ...call, ...counter });
    let reply: unknown;
    try {
      reply = await redis.call(words[0], ...words.slice(1));
    } catch (error) {
      pending.failed(error);
      const isReply = error instanceof Error && error.name === 'ReplyError';
      if (isReply && !RETRYABLE.test(error.message))
        this.violations.push(`${name}: ${words.join(' ')} failed with ${messageOf(error)}`);
      return;
    }
    const seq = BigInt(String(Array.isArray(reply) ? reply[0] : reply));
    const floor = floors.get(counter) ?? 0n;
    if (seq - BigInt(call.count) < floor)
      this.violations.push(`${name}: ${words.join(' ')} gave ${seq} after ${floor} on one connection`);
    if (call.call === 'next') pending.numbers(seq - BigInt(call.count - 1), seq);
    else pending.value(seq, false);
    // The answers of `current` and `advance` may be upper bounds, so only the target of an advance counts.
    const reached = call.call === 'next' ? seq : (call.to ?? 0n);
    if (reached > floor) floors.set(counter, reached);
  }
}

interface RedisCommand {
  readonly call: { readonly call: 'next' | 'current' | 'advance'; readonly count: number; readonly to?: bigint };
  readonly words: readonly [string, ...string[]];
}

function commandOf(counter: Counter, floor: bigint, random: SeededRandom): RedisCommand {
  const named = 'key' in counter ? ['KEY', counter.key] : ['UID', String(counter.uid)];
  const draw = random.below(100);
  if (draw < 10) return { call: { call: 'current', count: 0 }, words: ['SEQ.CURRENT', ...named] };
  if (draw < 15) {
    const to = floor + BigInt(1 + random.below(ADVANCE_MAX));
    return { call: { call: 'advance', count: 0, to }, words: ['SEQ.ADVANCE', ...named, String(to)] };
  }
  const count = draw < 30 ? 2 + random.below(RANGE_MAX - 1) : 1;
  const call = { call: 'next', count } as const;
  if (draw >= 90) return { call, words: ['SEQ.NEXT', ...named, 'STRICT'] };
  if (!('key' in counter)) return { call, words: ['SEQ.NEXT', ...named, 'COUNT', String(count)] };
  return { call, words: count === 1 ? ['INCR', counter.key] : ['INCRBY', counter.key, String(count)] };
}
