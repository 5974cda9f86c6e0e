import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { isDeepStrictEqual } from 'node:util';
import { unreachable } from '../../../src/base/assert.ts';
import { nextTurn, systemClock as clock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { FairQueue } from '../../../src/base/scheduler.ts';
import { Shares } from '../../../src/base/shares.ts';
import type { Backend } from '../../../src/gateway/backend.ts';
import { GatewayDrain } from '../../../src/gateway/drain.ts';
import { type ConnectionHost, RedisConnection } from '../../../src/gateway/redis/connection.ts';
import { REDIS_LIMITS } from '../../../src/gateway/redis/limits.ts';
import { ParkedCalls } from '../../../src/gateway/redis/parked-calls.ts';
import type { Operation } from '../../../src/model/operation.ts';
import { SEQ_MAX, toEpoch, UID_MAX } from '../../../src/model/ids.ts';
import { fakeBackend } from '../../harness/fixtures/backend.ts';
import { decode, encode, packBatch, ReplyError, type Value } from '../../harness/interfaces/resp.ts';
import { mustHold, type Target } from '../target.ts';

const COMMANDS = [
  'INCR a',
  'INCRBY a 1000000',
  'SETNX a 7',
  'SET a 7 NX',
  'SET a 7 EX 60 NX',
  'EXPIRE a 60 NX',
  'GET a',
  'SEQ.NEXT UID 18446744073709551615 COUNT 5 FLOOR 9223372036854775807 STRICT',
  'SEQ.CURRENT KEY \u{1f600}',
  'SEQ.ADVANCE KEY a 9223372036854775807',
  'SEQ.RESERVE KEY a b a',
  'SEQ.RESERVE ID own-id UID 1 2 1',
  'SUBSCRIBE stable:key:a early:uid:7 __Booksleeve_MasterChanged',
  'UNSUBSCRIBE stable:key:a',
  'UNSUBSCRIBE',
  'PUNSUBSCRIBE',
  'PING',
  'SEQ.SETTLE id.1000:1.kYQ:2.u7 999',
  'SEQ.CANCEL id.1000:1.kYQ',
  'SEQ.STABLE BLOCK 60000 KEY a 0 b 5',
  'SEQ.STABLE EARLY UID 1 0 18446744073709551615',
  'HELLO 3 AUTH default token SETNAME app',
  'CLIENT SETINFO LIB-NAME ioredis',
  'CLIENT GETNAME',
  'ECHO a\r\n+b',
  'INFO',
  'MULTI',
  'EXEC',
  'DISCARD',
  'RESET',
  'QUIT',
];
const OTHER_INPUTS = [
  'PING\r\n',
  'info replication\n',
  'AUTH "a b" \'c\'\r\n',
  '\r\n',
  '*0\r\n',
  '*4096\r\n',
  '*1\r\n$1048576\r\n',
  'POST / HTTP/1.1\r\nHost: localhost\r\n\r\n',
];
const WORDS = [
  ...new Set(COMMANDS.flatMap((command) => command.split(' '))),
  '',
  '-1',
  '0',
  '1e3',
  '9223372036854775808',
  'k'.repeat(513),
  '?receipt',
];

/** The bytes of one connection to the Redis port. They are served twice: whole, and cut into small chunks. */
export const redisCommands: Target = {
  name: 'redis-commands',
  about: "what a client sends to the port for Redis' protocol",
  shape: { parts: 'one', payload: 'text', words: [...WORDS, ...OTHER_INPUTS] },
  generate(random) {
    const pick = (items: readonly string[]): string => items[random.below(items.length)] ?? '';
    const command = (): string[] => {
      const words = pick(COMMANDS).split(' ');
      // A mutation of the bytes mostly breaks the lengths, so the arguments are varied here.
      if (random.below(3) === 0) words.splice(random.below(words.length + 1), random.below(2), pick(WORDS));
      return words;
    };
    const parts = Array.from({ length: 1 + random.below(8) }, () => {
      if (random.below(12) === 0) return Buffer.from(pick(OTHER_INPUTS));
      if (random.below(5) > 0) return encode(...command());
      return encode('SEQ.BATCH', packBatch(Array.from({ length: 1 + random.below(8) }, command)));
    });
    return Buffer.concat(parts);
  },
  async feed(input) {
    const whole = await converse(input, input.length);
    const cut = await converse(input, 1 + Math.floor(input.length / 50) + ((input[1] ?? 0) % 7));
    const replies = repliesOf(whole.output);
    const hasEndedChannel = [whole, cut].some(({ output }) => output.includes('\r\nerror '));
    const [one, other] = [replies, repliesOf(cut.output)].map((all) => (hasEndedChannel ? withoutCounts(all) : all));
    mustHold(isDeepStrictEqual(one, other), 'the replies do not depend on how the input is cut');
    const plainCount = replies.filter((reply) => !isPush(reply, 'subscribe') && !isPush(reply, 'unsubscribe')).length;
    mustHold(plainCount <= whole.stats.commandCount + whole.stats.brokenCount, 'no command gets two replies');
    mustHold(
      !/^[A-Z]+ \S+ HTTP\//.test(Buffer.from(input).toString('latin1')) || whole.stats.commandCount === 0,
      'an HTTP request runs nothing',
    );
    return replies.length === 0 ? 'ok' : replies.map((reply) => (reply instanceof ReplyError ? reply.message : 'ok'));
  },
};

/** Messages are left out, because their place among the replies depends on time. */
function repliesOf(output: Buffer): Value[] {
  const replies: Value[] = [];
  for (let at = 0; at < output.length;) {
    const reply = decode(output, at);
    mustHold(reply !== undefined, 'every reply is complete');
    if (!isPush(reply[0], 'message')) replies.push(reply[0]);
    at = reply[1];
  }
  return replies;
}

/** A failed channel ends with its error message, so which channels are left then depends on time too. */
function withoutCounts(replies: readonly Value[]): Value[] {
  return replies
    .filter((reply) => !isPush(reply, 'unsubscribe'))
    .map((reply) =>
      isPush(reply, 'subscribe') || isPush(reply, 'punsubscribe') ? (reply as Value[]).slice(0, 2) : reply,
    );
}

function isPush(reply: Value, kind: string): boolean {
  return Array.isArray(reply) && reply.length === 3 && reply[0] === kind;
}

/** Sends the input in chunks, closes the client's side, and returns what came back until the gateway closed too. */
async function converse(input: Uint8Array, chunkBytes: number) {
  const written: Buffer[] = [];
  const bugs: unknown[] = [];
  const socket = new Duplex({
    read: () => undefined,
    write: (chunk: Buffer, _encoding, done) => done(void written.push(chunk)),
  });
  const backend = newBackend();
  const host: ConnectionHost = {
    backend,
    authenticator: undefined,
    ignoresExpire: true,
    clock,
    limits: REDIS_LIMITS,
    parked: new ParkedCalls(clock, REDIS_LIMITS),
    queue: new FairQueue(clock, { tasksPerTurn: 16 }),
    drain: new GatewayDrain(clock),
    stats: { commandCount: 0, channelCount: 0, failedCounts: new Map(), brokenCount: 0, lateCount: 0 },
    usage: {
      operations: new Shares(REDIS_LIMITS.inFlightMax),
      stalledOperations: new Shares(REDIS_LIMITS.inFlightMax),
      bytes: new Shares(REDIS_LIMITS.bytesMax),
    },
    onBug: (error) => bugs.push(error),
  };
  const connection = new RedisConnection(socket as unknown as Socket, host, { id: 1, onRequest: () => undefined });
  const closed = new Promise((resolve) => socket.once('close', resolve));
  const isBusy = (): boolean =>
    !socket.destroyed && (socket.readableLength > 0 || host.queue.waitingCount + host.usage.operations.total > 0);
  for (let at = 0; at < input.length; at += chunkBytes) {
    socket.push(Buffer.from(input.subarray(at, at + chunkBytes)));
    do await new Promise<void>((resolve) => nextTurn(resolve));
    while (isBusy());
  }
  socket.push(null);
  await closed;
  connection.destroy();
  await backend.close();
  if (bugs.length > 0) throw bugs[0];
  mustHold(
    host.usage.operations.total + host.usage.bytes.total + host.stats.channelCount === 0,
    'a closed connection holds nothing',
  );
  return { output: Buffer.concat(written), stats: host.stats };
}

const isSeq = (value: unknown, min: bigint): boolean => typeof value === 'bigint' && value >= min && value <= SEQ_MAX;

async function answer<Answer>(isValid: boolean, value: Answer): Promise<Answer> {
  mustHold(isValid, 'only valid arguments reach the client');
  return value;
}

const STATE = {
  type: 'stability',
  stable: SEQ_MAX,
  latest: SEQ_MAX,
  latestStableInMs: 0,
  recent: [],
  epoch: toEpoch(1),
} as const;

/** Its answers are constant, so merged increments are rejected: their replies would depend on the chunks. */
async function perform(operation: Operation<bigint | string>): Promise<object> {
  checkCounter(operation.counter);
  switch (operation.type) {
    case 'next':
      await answer(Number.isInteger(operation.count) && operation.count >= 1 && operation.count <= 1_000_000, 0);
      throw new SeqError('TIMEOUT', 'no\r\nowner');
    case 'current':
      return answer(isSeq(operation.floor, 0n), { seq: SEQ_MAX, exact: true });
    case 'advance':
      return answer(isSeq(operation.to, 1n), { seq: operation.to });
    case 'settle':
      return answer(operation.id.length >= 1 && operation.id.length <= 128 && isSeq(operation.seq, 1n), {
        outcome: 'unknown',
      });
    case 'reserve':
      return answer(/^[\w-]{1,128}$/.test(operation.id), { seq: SEQ_MAX, lastsMs: 1_000 });
    case 'stable':
      return answer(isSeq(operation.after, 0n), STATE);
    default:
      return unreachable(operation);
  }
}

function checkCounter(counter: bigint | string): void {
  if (typeof counter === 'bigint') mustHold(counter >= 0n && counter <= UID_MAX, 'a uid is in its range');
  else mustHold(counter !== '' && Buffer.byteLength(counter) <= 512, 'a key has 1 to 512 bytes');
}

/** Each conversation gets its own, because a watch that lingers would be told before the others of its command. */
function newBackend(): Backend {
  return fakeBackend({
    perform,
    reserveMany: (counters) => {
      for (const counter of counters) checkCounter(counter);
      return answer(counters.length <= 1_000, { id: 'id', lastsMs: 1, seqs: counters.map(() => SEQ_MAX) });
    },
    // Both end a blocking read at once. They come at once too, so that no reply depends on time.
    subscribe: (subscriber) => {
      const { target, onError } = subscriber;
      checkCounter(target);
      if (target === 7n) subscriber.onStability(STATE);
      else onError(new SeqError('OUT_OF_RANGE', 'no\r\nwatch'));
      return () => undefined;
    },
  });
}
