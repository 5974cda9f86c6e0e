import { randomUUID } from 'node:crypto';
import type { RowsRequest } from '../../../src/client/client.ts';
import { pause } from '../../harness/until.ts';
import type { importRecipe } from './recipes.ts';
import type { Inboxes } from './traffic.ts';

const BODY = 'x'.repeat(100);
const PAGE_SIZE = 500;
/** Cassandra warns of larger batches. */
const MESSAGES_PER_BATCH_MAX = 25;
/** The rivals' readers batch and pause like a feed. */
const READ_EVERY_MS = 10;
const RETRY_AFTER_MS = 10;
const DUPLICATE_KEY = 11_000;

export interface Run {
  /** Each has one follower. */
  readonly inboxes: readonly string[];
  readonly deliver: (inbox: string, rows: readonly { readonly id: string }[]) => void;
  readonly signal: AbortSignal;
}

/** Starts the followers, and returns a function that stores a message for inboxes in ascending order. */
export type Way = (run: Run) => Promise<(inboxes: string[], id: string) => Promise<unknown>>;

/** A file of examples/databases. The drivers are not installed when this is compiled, so it has no types. */
type Recipe = Awaited<ReturnType<typeof importRecipe>>;
type Numbered = { readonly id: string; readonly seq: unknown };

export function cassandraWays(recipe: Recipe): Record<string, Way> {
  return {
    seqsvr: async (run) => withSeqsvr(recipe.inboxes, run),
    'lightweight transaction': (run) => withLightweightTransactions(recipe, run, { hasOwner: false }),
    'one owner that batches': (run) => withLightweightTransactions(recipe, run, { hasOwner: true }),
  };
}

export function mongoDbWays(recipe: Recipe): Record<string, Way> {
  return {
    seqsvr: (run) => recipe.createIndexes().then(() => withSeqsvr(recipe.inboxes, run)),
    'counter in a transaction': (run) => withTransactions(recipe, run),
    'unique index': (run) => withUniqueIndex(recipe, run, { hasOwner: false }),
    'one owner that batches': (run) => withUniqueIndex(recipe, run, { hasOwner: true }),
    'change stream': (run) => withChangeStream(recipe, run),
  };
}

function withSeqsvr(inboxes: Inboxes, { inboxes: names, deliver, signal }: Run): Awaited<ReturnType<Way>> {
  const follow = async (name: string) => {
    for await (const { rows } of inboxes.feed.follow(name, 0, { signal })) deliver(name, rows);
  };
  for (const name of names) void follow(name);
  return (to, id) => inboxes.send(to, id, BODY);
}

/** One conditional batch moves the counter and inserts. Writers remember the counter, so they need not read it. */
async function withLightweightTransactions(
  { db }: Recipe,
  run: Run,
  { hasOwner }: { hasOwner: boolean },
): ReturnType<Way> {
  await db.execute(`CREATE TABLE IF NOT EXISTS counted (inbox text, last bigint static, seq bigint, id text, body text,
    PRIMARY KEY (inbox, seq))`);
  const select = 'SELECT seq, id, body FROM counted WHERE inbox = ? AND seq > ? LIMIT ?';
  const read = (requests: RowsRequest[]) =>
    Promise.all(
      requests.map(async ({ id, after, limit }) => (await db.execute(select, [id, String(after), limit])).rows),
    );
  const notify = startReaders(run, { read, batchMax: 1, concurrency: 32 });
  const lasts = new Map<string, number>();
  async function append(inbox: string, ids: readonly string[]): Promise<void> {
    for (let isApplied = false; !isApplied;) {
      const last = lasts.get(inbox) ?? 0;
      const inserts = ids.map((id, at) => ({
        query: 'INSERT INTO counted (inbox, seq, id, body) VALUES (?, ?, ?, ?)',
        params: [inbox, last + at + 1, id, BODY],
      }));
      const update = {
        query: 'UPDATE counted SET last = ? WHERE inbox = ? IF last = ?',
        params: [last + ids.length, inbox, last || null],
      };
      // Under contention, a transaction can time out. Its repeat then learns the counter.
      const [outcome] = await Promise.allSettled([db.batch([update, ...inserts])]);
      if (outcome.status === 'rejected') {
        // Without a connection the driver fails at once, and needs its timers to reconnect.
        await pause(RETRY_AFTER_MS);
        run.signal.throwIfAborted();
        continue;
      }
      isApplied = outcome.value.wasApplied();
      const known = isApplied ? last + ids.length : Number(outcome.value.first().last);
      lasts.set(inbox, Math.max(known, lasts.get(inbox) ?? 0));
    }
    notify(inbox);
  }
  const enqueue = batchByInbox(append);
  return (to, id) => Promise.all(to.map((inbox) => (hasOwner ? enqueue(inbox, id) : append(inbox, [id]))));
}

/** Returns a function that queues a message. Each inbox has one `append` in flight, for the messages that waited. */
function batchByInbox(
  append: (inbox: string, ids: readonly string[]) => Promise<void>,
): (inbox: string, id: string) => Promise<void> {
  const queues = new Map<string, { readonly id: string; readonly done: () => void }[]>();
  async function drain(inbox: string): Promise<void> {
    for (const queue = queues.get(inbox)!; queue.length > 0;) {
      const batch = queue.splice(0, MESSAGES_PER_BATCH_MAX);
      await append(
        inbox,
        batch.map(({ id }) => id),
      );
      for (const { done } of batch) done();
    }
    queues.delete(inbox);
  }
  return (inbox, id) =>
    new Promise<void>((done) => {
      if (queues.get(inbox)?.push({ id, done }) !== undefined) return;
      queues.set(inbox, [{ id, done }]);
      void drain(inbox);
    });
}

async function withTransactions({ mongo }: Recipe, run: Run): ReturnType<Way> {
  const [messages, counters] = await Promise.all([
    createMessages(mongo, { key: { inbox: 1, seq: 1 } }),
    createCollection(mongo),
  ]);
  await counters.insertMany(run.inboxes.map((_id) => ({ _id, seq: 0 })));
  const notify = startMongoDbReaders(messages, run);
  async function take(to: string[], session: unknown): Promise<{ _id: string; seq: number }[]> {
    const increment = { $inc: { seq: 1 } };
    if (to.length === 1)
      return [await counters.findOneAndUpdate({ _id: to[0] }, increment, { session, returnDocument: 'after' })];
    await counters.updateMany({ _id: { $in: to } }, increment, { session });
    return counters.find({ _id: { $in: to } }, { session }).toArray();
  }
  return async (to, id) => {
    await using session = mongo.startSession();
    const save = async () =>
      messages.insertMany(
        (await take(to, session)).map(({ _id, seq }) => ({ inbox: _id, id, seq, body: BODY })),
        { session },
      );
    await session.withTransaction(save, { readConcern: { level: 'local' } });
    to.forEach(notify);
  };
}

/**
 * A writer inserts the number after the last that it knows, and tries the next if the unique index refuses it. That
 * needs no counter and no transaction. Writers remember the last number, so they need not read it.
 */
async function withUniqueIndex({ mongo }: Recipe, run: Run, { hasOwner }: { hasOwner: boolean }): ReturnType<Way> {
  const messages = await createMessages(mongo, { key: { inbox: 1, seq: 1 }, unique: true });
  const notify = startMongoDbReaders(messages, run);
  const lasts = new Map<string, number>();
  const next = (inbox: string, id: string, at = 0) => ({
    inbox,
    id,
    seq: (lasts.get(inbox) ?? 0) + at + 1,
    body: BODY,
  });
  const noteTaken = ({ inbox, seq }: { inbox: string; seq: number }): void => {
    lasts.set(inbox, Math.max(seq, lasts.get(inbox) ?? 0));
    notify(inbox);
  };
  async function insert(to: readonly string[], id: string): Promise<void> {
    for (let left = to; left.length > 0;) {
      const rows = left.map((inbox) => next(inbox, id));
      const refused = await refusedIndexesOf(messages.insertMany(rows, { ordered: false }));
      rows.forEach(noteTaken);
      left = refused.map((at) => rows[at]!.inbox);
    }
  }
  const enqueue = batchByInbox(async (inbox, ids) => {
    const rows = ids.map((id, at) => next(inbox, id, at));
    await messages.insertMany(rows);
    noteTaken(rows.at(-1)!);
  });
  return hasOwner ? (to, id) => Promise.all(to.map((inbox) => enqueue(inbox, id))) : insert;
}

/** Returns the places of the documents that a unique index refused. Throws any other error. */
async function refusedIndexesOf(inserting: Promise<unknown>): Promise<number[]> {
  try {
    await inserting;
    return [];
  } catch (error) {
    const { writeErrors = [] } = error as { writeErrors?: { code: number; index: number }[] };
    if (writeErrors.length === 0 || writeErrors.some(({ code }) => code !== DUPLICATE_KEY)) throw error;
    return writeErrors.map(({ index }) => index);
  }
}

/** The number commits with its row, so even a former primary would hide nothing, and the reads need no confirmation. */
function startMongoDbReaders(messages: Recipe, run: Run): (inbox: string) => void {
  const read = async (requests: RowsRequest[]) => {
    const filter = { $or: requests.map(({ id, after }) => ({ inbox: id, seq: { $gt: after } })) };
    const rows: (Numbered & { inbox: string })[] = await messages
      .find(filter, { sort: { seq: 1 }, batchSize: 5_000 })
      .toArray();
    return requests.map(({ id }) => rows.filter(({ inbox }) => inbox === id));
  };
  return startReaders(run, { read, batchMax: 100, concurrency: 8 });
}

/** One stream serves all followers. A device that was offline has no cursor in its own inbox. */
async function withChangeStream({ mongo }: Recipe, { deliver, signal }: Run): ReturnType<Way> {
  const messages = await createMessages(mongo);
  const { operationTime } = await mongo.db().command({ ping: 1 });
  const stream = messages.watch([], { startAtOperationTime: operationTime, readConcern: { level: 'majority' } });
  stream.on('change', ({ fullDocument }: { fullDocument: Numbered & { inbox: string } }) =>
    deliver(fullDocument.inbox, [fullDocument]),
  );
  stream.on('error', (error: Error) => signal.aborted || console.error(error));
  signal.addEventListener('abort', () => void stream.close());
  return (to, id) => messages.insertMany(to.map((inbox) => ({ inbox, id, body: BODY })));
}

async function createCollection(mongo: Recipe): Promise<Recipe> {
  const { collectionName } = await mongo.db().createCollection(randomUUID());
  return mongo.db().collection(collectionName, { readConcern: { level: 'local' } });
}

async function createMessages(mongo: Recipe, ...indexes: readonly object[]): Promise<Recipe> {
  const messages = await createCollection(mongo);
  await messages.createIndexes([{ key: { inbox: 1, id: 1 }, unique: true }, ...indexes]);
  return messages;
}

interface ReaderOptions {
  readonly read: (requests: RowsRequest[]) => Promise<readonly Numbered[][]>;
  readonly batchMax: number;
  readonly concurrency: number;
}

/** Returns a free notification, which a real service would lack. Its inbox is then read above its highest number. */
function startReaders(
  { deliver, signal }: Run,
  { read, batchMax, concurrency }: ReaderOptions,
): (inbox: string) => void {
  const [cursors, changed, reading] = [new Map<string, bigint>(), new Set<string>(), new Set<string>()];
  let runningCount = 0;
  function take(): string[] {
    const batch: string[] = [];
    for (const inbox of changed) if (!reading.has(inbox) && batch.push(inbox) === batchMax) break;
    for (const inbox of batch) changed.delete(inbox);
    for (const inbox of batch) reading.add(inbox);
    return batch;
  }
  async function work(): Promise<void> {
    runningCount += 1;
    for (let batch = take(); batch.length > 0 && !signal.aborted; batch = take()) {
      const answers = await read(batch.map((id) => ({ id, after: cursors.get(id) ?? 0n, limit: PAGE_SIZE })));
      for (const [at, rows] of answers.entries()) {
        const inbox = batch[at]!;
        if (rows.length > 0) cursors.set(inbox, BigInt(String(rows.at(-1)!.seq)));
        if (rows.length === PAGE_SIZE) changed.add(inbox);
        deliver(inbox, rows);
        void pause(READ_EVERY_MS).then(() => reading.delete(inbox));
      }
    }
    runningCount -= 1;
  }
  const timer = setInterval(() => {
    for (let count = Math.min(concurrency - runningCount, Math.ceil(changed.size / batchMax)); count > 0; count--)
      void work();
  }, READ_EVERY_MS);
  signal.addEventListener('abort', () => clearInterval(timer));
  return (inbox) => void changed.add(inbox);
}
