import { setPriority } from 'node:os';
import type { MethodDefinition } from '@grpc/grpc-js';
import { systemClock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { formatTicket } from '../../../src/gateway/redis/ticket.ts';
import { SEQ_MAX } from '../../../src/model/ids.ts';
import { BATCH_ITEMS_MAX } from '../../../src/model/operation.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { SeqServiceService as Seq } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { UIDS_PER_REQUEST_MAX } from '../../../src/rpc/limits.ts';
import { encode, RespClient, type Word } from '../../harness/interfaces/resp.ts';
import { type Addresses, keysOfCallers, post, type Protocol, PROTOCOLS } from '../../harness/load/gateway-callers.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { pause, until } from '../../harness/until.ts';

/**
 * A caller whose calls are valid but wrong, in a process of its own: `careless.ts SEED PREFIX ADDRESSES`. It calls
 * until its parent asks for its counts. It has the lowest priority, so it harms others only through the gateway.
 */

/** It leaves this many calls of each protocol open, and then hangs up on the oldest. */
const OPEN_CALLS_MAX = 100;
const CALL_EVERY_MS = 25;
const OWN_KEY_COUNT = 200_000;
const ALL_KINDS_LIMIT_MS = 80_000;
const TYPES = ['next', 'current', 'advance', 'reserve', 'settle', 'stable'] as const;

const [seed = '', prefix = '', addressesText = ''] = process.argv.slice(2);
const addresses = JSON.parse(addressesText) as Addresses;
const others = keysOfCallers(prefix);
const counts: Record<string, number> = {};

/** One call, with a value for every field that any type has. */
interface Mistake {
  readonly type: (typeof TYPES)[number];
  readonly keys: readonly [string, ...string[]];
  /** A floor, a cursor, a number of a reservation or the target of an advance. */
  readonly seq: bigint;
  readonly id: string;
  readonly cancel: boolean;
  readonly waitMs: number;
  readonly timeoutMs: number;
}

/** A call that has begun. */
interface Open {
  readonly ended: Promise<unknown>;
  readonly hangUp: () => void;
}

function mistakeOf(random: SeededRandom): Mistake {
  const type = random.pick(TYPES);
  const from = random.below(OWN_KEY_COUNT);
  const own = Array.from({ length: random.pick([1, 1, 30, BATCH_ITEMS_MAX]) }, (_, at) => `own/${from + at}`);
  // A number or an advance would rightly delay the readers of an inbox.
  const takesNumbers = type === 'next' || type === 'advance' || type === 'reserve';
  const shared = takesNumbers ? others.counters : [...others.counters, ...others.inboxes];
  return {
    type,
    keys: [random.chance(0.5) ? random.pick(shared) : own[0]!, ...own.slice(1)],
    seq: random.pick([0n, 0n, BigInt(1 + random.below(2_000)), 9n * 10n ** 18n, SEQ_MAX]),
    // So few ids that cancels, reserves and settles meet in every order.
    id: `id-${random.below(3)}`,
    cancel: random.chance(0.5),
    waitMs: random.pick([0, 1, 60_000, 60_000]),
    timeoutMs: random.pick([1, 20, 30_000]),
  };
}

function overHttp({ type, keys, seq, id, cancel, waitMs, timeoutMs }: Mistake): Open {
  const fields = {
    next: { floor: seq },
    current: { floor: seq },
    advance: { to: seq || 1n },
    reserve: { id, floor: seq },
    settle: { id, seq: seq || 1n, cancel },
    stable: { after: seq },
  }[type];
  const wait = type === 'stable' ? { waitMs } : {};
  const send = (path: string, body: object) => post(addresses.http, `/v1/${path}?timeout=${timeoutMs}ms`, body);
  const isSingle = keys.length === 1 || type === 'current' || type === 'advance';
  // The largest body has room for this many items with the longest numbers.
  const items = keys.slice(0, 800).map((key) => ({ key, ...fields }));
  const { answered, hangUp } = isSingle
    ? send(`keys:${type}`, { key: keys[0], ...fields, ...wait })
    : send(type === 'next' ? 'keys:nextMany' : `counters:${type}Many`, type === 'next' ? { keys } : { items, ...wait });
  return { ended: answered.catch(() => 'hung up'), hangUp };
}

function overRedis({ type, keys, seq, id, cancel, waitMs }: Mistake): Open {
  const ticket = formatTicket({ id, lastsMs: 1, seqs: new Map(keys.map((key) => [key, seq || 1n])) });
  const each = (words: (key: string) => Word[]): Word[][] => keys.map(words);
  const commands = {
    next: each((key) => ['SEQ.NEXT', 'KEY', key, 'FLOOR', seq]),
    current: each((key) => ['SEQ.CURRENT', 'KEY', key, 'FLOOR', seq]),
    advance: each((key) => ['SETNX', key, seq]).slice(0, 100),
    reserve: [['SEQ.RESERVE', 'KEY', ...keys]],
    settle: [cancel ? ['SEQ.CANCEL', ticket] : ['SEQ.SETTLE', ticket, 0]],
    stable: [['SEQ.STABLE', 'BLOCK', waitMs, 'KEY', ...keys.flatMap((key) => [key, seq])]],
  }[type];
  const connection = new RespClient(addresses.redis);
  connection.socket.write(Buffer.concat(commands.map((words) => encode(...words))));
  return { ended: Promise.all(commands.map(() => connection.send(''))), hangUp: () => connection.socket.destroy() };
}

const channel = new GrpcChannel({ address: addresses.grpc, clock: systemClock });
const client = SeqClient.lazy({ endpoints: [addresses.grpc], onWarning: () => undefined });

function overGrpc(mistake: Mistake, random: SeededRandom): Open {
  const leaving = new AbortController();
  const ended = random.chance(0.3) ? overStreams(mistake, leaving.signal) : overUnary(mistake, leaving.signal);
  return {
    ended: ended.catch((error: unknown) => (SeqError.is(error) ? error : Promise.reject(error))),
    hangUp: () => leaving.abort(),
  };
}

function overUnary({ type, keys, seq, id, cancel, waitMs, timeoutMs }: Mistake, signal: AbortSignal): Promise<unknown> {
  const call = <Request, Response>(method: MethodDefinition<Request, Response>, fields: object) =>
    channel.call(method, { ...method.requestDeserialize(Buffer.alloc(0)), ...fields }, { timeoutMs, signal });
  const itemsOf = <Request, Response>(method: MethodDefinition<Request, Response>, fields: object) =>
    keys.map((value) => ({
      ...method.requestDeserialize(Buffer.alloc(0)),
      counter: { $case: 'key', value },
      ...fields,
    }));
  const uids = Array.from({ length: Math.min(keys.length ** 2, UIDS_PER_REQUEST_MAX) }, (_, at) => BigInt(at));
  return {
    next: () => call(Seq.nextMany, { uids, floors: uids.map(() => seq) }),
    current: () => call(Seq.currentKey, { key: keys[0], floor: seq }),
    advance: () => call(Seq.advanceKey, { key: keys[0], to: seq || 1n }),
    reserve: () => call(Seq.reserveMany, { items: itemsOf(Seq.reserve, { id, floor: seq }) }),
    settle: () => call(Seq.settleMany, { items: itemsOf(Seq.settle, { id, seq, cancel }) }),
    stable: () => call(Seq.stableMany, { items: itemsOf(Seq.stable, { after: seq }), waitMs }),
  }[type]();
}

/** The Node client sends frames and watches. */
async function overStreams({ type, keys, seq, id, cancel, timeoutMs }: Mistake, signal: AbortSignal): Promise<unknown> {
  const counters = keys.slice(0, 100).map((key) => client.key(key));
  const options = { timeoutMs: Math.min(timeoutMs, 200), signal };
  if (type === 'stable') {
    const cursors = counters.map((counter) => ({ counter, after: seq }));
    return client.watch(cursors, { signal, onError: () => undefined, onCursorAhead: () => undefined }).next();
  }
  return Promise.allSettled(
    counters.map((counter) => {
      if (type === 'settle') return counter.settle(id, { ...options, cancel, seq: seq || 1n });
      return type === 'reserve' ? counter.reserve({ ...options, id }) : counter.next({ ...options, floor: seq });
    }),
  );
}

async function keepCalling(protocol: Protocol, random: SeededRandom): Promise<never> {
  const open = new Set<Open>();
  const begin = { http: overHttp, redis: overRedis, grpc: overGrpc }[protocol];
  for (;;) {
    const mistake = mistakeOf(random);
    const call = begin(mistake, random);
    const end = (): void => void (open.delete(call) && call.hangUp());
    open.add(call);
    void call.ended.then(end);
    if (random.chance(0.3)) void pause(random.below(20)).then(end);
    const [oldest] = open;
    if (open.size > OPEN_CALLS_MAX && open.delete(oldest!)) oldest!.hangUp();
    const kind = `${protocol} ${mistake.type}`;
    counts[kind] = (counts[kind] ?? 0) + 1;
    await pause(CALL_EVERY_MS);
  }
}

/** On a busy machine this process gets little CPU, so it goes on until it has made every kind of mistake. */
async function report(): Promise<void> {
  const kindCount = TYPES.length * PROTOCOLS.length;
  await until('every kind was tried', ALL_KINDS_LIMIT_MS, () => Object.keys(counts).length === kindCount || undefined);
  process.send?.(counts, () => process.exit(0));
}

setPriority(19);
process.on('message', () => void report());
process.on('disconnect', () => process.exit(0));
process.send?.('ready');
await Promise.all(PROTOCOLS.map((protocol, at) => keepCalling(protocol, new SeededRandom(3 * Number(seed) + at))));
