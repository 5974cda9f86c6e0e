// Runs a recipe for stacks.suite.ts. Each line of input names a scenario, and is answered with its result as JSON.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { messageOf } from '../../../src/base/errors.ts';
import { type Counter, SeqClient, type Work } from '../../../src/client/client.ts';
import { MARK_FOLDER } from '../../harness/processes/mark-database.ts';
import { eventually, pause, until } from '../../harness/until.ts';
import { type Handler, loadStack, type Message } from './stack.ts';

const LIMIT_MS = 40_000;
const WRITER_COUNT = 8;
const INBOX_COUNT = 50;
/** What a transaction does after its write. It gives readers time to pass a number that was settled too early. */
const OTHER_WORK_MS = 20;

const { client, transaction, renumberIfLate, unscoped, insert, prepare, save, read, pool, express } = await loadStack(
  process.argv[2]!,
);
/** It has no visibility check, which would reject the controls. */
const unchecked = SeqClient.lazy({ endpoints: process.env['SEQSVR_ENDPOINTS']!.split(',') });

export interface Delivery {
  readonly acknowledged: number;
  readonly missed: number;
  readonly errors: readonly string[];
}

type UntilRead = (inbox: string, seq: bigint) => Promise<unknown>;
type Send = (message: Message) => Promise<unknown>;

const SCENARIOS = {
  scoped: () => deliver(400, sendScoped),

  unscoped: () => deliver(100, (message) => unscoped((tx) => order(tx, message, unchecked))),

  async mistakes() {
    const queue: (() => Promise<unknown>)[] = [];
    const queueTask: Send = (message) =>
      client
        .key(message.inbox)
        .write((seq) => queue.push(() => unscoped(async (tx) => insert(tx, { ...message, seq }))));
    const dropQuery: Send = (message) =>
      transaction((tx) => client.key(message.inbox).write((seq) => void prepare(tx, { ...message, seq })));
    const errors: string[] = [];
    for (const send of [forgetScope, queueTask, dropQuery])
      errors.push(
        ...(
          await sendAll(
            Array.from({ length: 50 }, () => newMessage()),
            send,
          )
        ).values(),
      );
    for (const task of queue) await task();
    return errors;
  },

  async busyInbox() {
    const inbox = randomUUID();
    const messages = Array.from({ length: 400 }, (_, at) => ({
      ...newMessage(inbox),
      body: at % 2 ? 'right' : 'wrong',
    }));
    const errors = await sendAll(messages, (message) =>
      (message.body === 'right' ? transaction : unscoped)((tx) => write(tx, message)),
    );
    return [...errors.keys()].map(({ body }) => body);
  },

  duplicateKey: () => observeFailure((message) => sendScoped(message).then(() => sendScoped(message))),

  failedCommit: () =>
    observeFailure((message) =>
      transaction(async (tx) => insert(tx, { ...newMessage(message.inbox), seq: await write(tx, message) })),
    ),

  savepoint: () =>
    observeFailure((message) =>
      transaction(async (tx) => {
        await write(tx, message);
        await Promise.allSettled([transaction((inner) => write(inner, message))]);
      }),
    ),

  async writeConflict() {
    let attemptCount = 0;
    const outcome = await observeFailure((message) =>
      transaction(async (tx) => {
        if (++attemptCount > 1) return write(tx, message);
        return unscoped(async (rival) => {
          await insert(rival, { ...message, seq: 0n });
          // The wrapper keeps the rival from retrying.
          return write(tx, message).catch((cause: unknown) => Promise.reject(new Error('conflict', { cause })));
        }).catch((error: Error) => Promise.reject(error.cause));
      }),
    );
    return { ...outcome, attemptCount };
  },

  serializationFailure: () => observeFailure((message) => sendScoped({ ...message, body: 'conflict' })),

  /** Returns whether a transaction is repeated for a passed number, and for an invalid one. */
  async rejections(): Promise<unknown[]> {
    const message = newMessage();
    await pool.query(readFileSync(join(MARK_FOLDER, 'mark-postgresql.sql'), 'utf8'));
    await pool.query("CALL seqsvr_mark.protect('inboxes', 'messages', 'inbox', 'seq')");
    await pool.query('CALL seqsvr_mark.raise_inboxes($1, 5)', [message.inbox]);
    const attempts = [5n, 0n].map(async (seq) => {
      let runCount = 0;
      const work = async (tx: unknown) => (runCount++, insert(tx, { ...message, seq }));
      await Promise.allSettled([client.transaction(transaction, work, { repeatable: true })]);
      return runCount > 1;
    });
    const verdicts = await Promise.all(attempts);
    await pool.query("CALL seqsvr_mark.unprotect('inboxes', 'messages')");
    return verdicts;
  },

  secondClient: () => deliver(50, (message) => transaction((tx) => order(tx, message, unchecked))),

  /** Returns how many transactions failed beside a running write, and how many of their messages exist. */
  async failureBesideAWrite() {
    const [existing, inbox, writes] = [newMessage(), randomUUID(), [] as Promise<bigint>[]];
    await sendScoped(existing);
    const send: Send = (message) =>
      transaction(async (tx) => {
        writes.push(write(tx, message));
        await Promise.all([insert(tx, { ...existing, seq: 0n }), writes.at(-1)]);
      });
    const errors = await sendAll(
      Array.from({ length: 100 }, () => newMessage(inbox)),
      send,
      1,
    );
    await Promise.allSettled(writes);
    return { failed: errors.size, stored: (await read(inbox, { after: 0n, upTo: 1_000_000n })).length };
  },

  slowWork: () =>
    deliver(4, (message, untilRead) => transaction(async (tx) => untilRead(message.inbox, await write(tx, message)))),

  lateCommit: () => deliver(4, (message, untilRead) => commitLate(message, untilRead, (tx) => write(tx, message))),

  /** All members have a copy with the same id, but different numbers. */
  async lateGroupCommit() {
    const [message, members] = [newMessage(), Array.from({ length: 5 }, () => client.key(randomUUID()))];
    await unchecked.key(members[0]!.key!).write(() => undefined);
    let cursors: bigint[] = [];
    const untilPassed = () =>
      Promise.all(members.map((member, at) => member.stable({ after: cursors[at]! - 1n, waitMs: LIMIT_MS })));
    await commitLate(message, untilPassed, async (tx) => {
      cursors = await client.writeMany(members, async (seqs) => {
        for (const [at, seq] of seqs.entries()) await insert(tx, { ...message, inbox: members[at]!.key!, seq });
      });
      return 0n;
    });
    const countOf = async (member: Counter, after: bigint) =>
      (await read(member.key!, { after, upTo: await member.stable({ after }) })).length;
    return Promise.all(members.map((member, at) => countOf(member, cursors[at]!)));
  },

  /** The row keeps the higher number of a write that was in time, so no row has the late number. */
  lateOvertakenCommit: () =>
    deliver(4, (message, untilRead) =>
      commitLate(message, untilRead, async (tx) => {
        const late = await client.key(message.inbox).write(async () => {
          const seq = await unchecked.key(message.inbox).write(() => undefined, { independent: true });
          await insert(tx, { ...message, seq });
        });
        return late + 1n;
      }),
    ),

  /** A second row takes the number that the late record would get. */
  failedRenumbering: () =>
    deliver(1, (message, untilRead) =>
      commitLate(message, untilRead, async (tx) => {
        const seq = await write(tx, message);
        await insert(tx, { ...newMessage(message.inbox), seq: seq + 1n });
        return seq;
      }),
    ),

  async overtakenEdit() {
    const [message, seq] = [newMessage(), 1_000_000n];
    await unscoped(async (tx) => insert(tx, { ...message, seq }));
    await transaction((tx) => save(tx, { ...message, body: 'edited' }));
    return (await read(message.inbox, { after: seq - 1n, upTo: seq })).map(({ body }) => body);
  },

  async crowd() {
    let attemptCount = 0;
    const attempt: Send = (message) =>
      transaction((tx) => save(tx, message))
        .catch((error: unknown) => renumberIfLate(error, message.id))
        .finally(() => (attemptCount += 1));
    const delivery = await deliver(400, (message) => eventually('a send succeeds', () => attempt(message)), 200);
    return { ...delivery, attemptCount };
  },

  middleware: () => deliverThrough((_request, _response, next) => client.scope(() => next())),

  bareMiddleware: () => deliverThrough((_request, _response, next) => client.scope(next)),
};

export type Scenarios = typeof SCENARIOS;

await eventually('the stable number is known', () => unchecked.key('ready').stable({ after: 0n }));
console.log('ready');
for await (const name of createInterface({ input: process.stdin }))
  console.log(JSON.stringify(await SCENARIOS[name as keyof Scenarios]()));
process.exit(0);

function newMessage(inbox: string = randomUUID()): Message {
  return { id: randomUUID(), inbox, body: 'hello' };
}

function write(tx: unknown, message: Message, writer = client): Promise<bigint> {
  return writer.key(message.inbox).write((seq) => insert(tx, { ...message, seq }));
}

async function order(tx: unknown, message: Message, writer = client): Promise<bigint> {
  const seq = await write(tx, message, writer);
  await pause(OTHER_WORK_MS);
  return seq;
}

function sendScoped(message: Message): Promise<bigint> {
  return transaction((tx) => order(tx, message));
}

/** Delays the COMMIT until readers have passed the number that the work returns, and then renumbers by the manual. */
function commitLate({ id, inbox }: Message, untilRead: UntilRead, work: Work<unknown, bigint>): Promise<bigint> {
  return client
    .transaction((run) => unscoped(async (tx) => untilRead(inbox, await run(tx))), work)
    .catch((error: unknown) => renumberIfLate(error, id));
}

function forgetScope(message: Message): Promise<bigint> {
  return unscoped((tx) => order(tx, message));
}

/** Returns the error of each message that failed. */
async function sendAll(messages: Message[], send: Send, writerCount = WRITER_COUNT): Promise<Map<Message, string>> {
  const [errors, unsent] = [new Map<Message, string>(), messages.values()];
  const work = async (): Promise<void> => {
    for (const message of unsent) await send(message).catch((error: unknown) => errors.set(message, messageOf(error)));
  };
  await Promise.all(Array.from({ length: writerCount }, work));
  return errors;
}

/** Sends messages to inboxes with followers, and counts those that a follower passed without seeing them. */
async function deliver(
  count: number,
  send: (message: Message, untilRead: UntilRead) => Promise<unknown>,
  writerCount?: number,
): Promise<Delivery> {
  const inboxes = Array.from({ length: Math.min(count, INBOX_COUNT) }, () => randomUUID());
  const [seen, cursors, done] = [new Set<string>(), new Map<string, bigint>(), new AbortController()];
  const followers = inboxes.map(async (inbox) => {
    for await (const range of unchecked.key(inbox).follow(0n, { signal: done.signal })) {
      for (const { id } of await read(inbox, range)) seen.add(id);
      cursors.set(inbox, range.upTo);
    }
  });
  const untilRead = (inbox: string, seq: bigint) =>
    until(`a follower reaches ${seq}`, LIMIT_MS, () => (cursors.get(inbox) ?? 0n) >= seq || undefined);
  const messages = Array.from({ length: count }, (_, at) => newMessage(inboxes[at % inboxes.length]));
  const errors = await sendAll(messages, (message) => send(message, untilRead), writerCount);
  for (const inbox of inboxes) await untilRead(inbox, (await unchecked.key(inbox).current()).seq);
  done.abort();
  await Promise.all(followers);
  const missed = messages.filter((message) => !errors.has(message) && !seen.has(message.id)).length;
  return { acknowledged: count - errors.size, missed, errors: [...new Set(errors.values())] };
}

/** Sends through Express, to a handler whose transaction has no scope of its own. */
async function deliverThrough(middleware: Handler): Promise<Delivery> {
  const application = express();
  application.post('/:inbox/:id', middleware, async ({ params }, response) => {
    await forgetScope({ ...newMessage(), ...params });
    response.end();
  });
  const server = application.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  return deliver(100, async ({ inbox, id }) => {
    const { ok, status } = await fetch(`http://127.0.0.1:${port}/${inbox}/${id}`, { method: 'POST' });
    if (!ok) throw new Error(`status ${status}`);
  }).finally(() => server.close());
}

/** Returns the error of a send, and whether readers must wait for the next record of its inbox. */
async function observeFailure(send: Send): Promise<{ error: string; holdsReaders: boolean }> {
  const message = newMessage();
  const error = await send(message).then(
    () => 'none',
    (failure: Error) => `${failure.name}: ${failure.message} (${messageOf(failure.cause)})`,
  );
  const seq = await sendScoped(newMessage(message.inbox));
  return { error, holdsReaders: (await unchecked.key(message.inbox).stable({ after: 0n })) < seq };
}
