// MongoDB can change an indexed field, so this file keeps one document for each inbox and message, and every change
// raises the document's number. It needs no transaction. A device replaces its rows by id, and removes those whose body
// is null.
//
// Repeat a failed change with the same id until it succeeds. An edit or a deletion of a missing document does nothing,
// so make it only after the send is confirmed.
import { type AnyBulkWriteOperation, MongoClient, MongoServerError } from 'mongodb';
import type { RowsRequest } from 'seqsvr/client';
import { client } from './seq.ts';

interface Message {
  inbox: string;
  id: string;
  seq: bigint;
  body: string | null;
  /** The number of the edit that wrote `body`. It is 0 before the first edit. */
  editedAt: bigint;
}

/** An inbox, and the number that a change has reserved in it. */
type Key = Pick<Message, 'inbox' | 'seq'>;

const BATCH_ROWS_MAX = 5_000;
const DUPLICATE_KEY = 11_000;
/** A deletion sets `editedAt` above the number of any edit, so that no edit can restore the message. */
const DELETED = 2n ** 63n - 1n;

export const mongo = new MongoClient(process.env['MONGODB_URL']!, {
  // A failover rolls back the writes that only the old primary had, so every write waits for a majority.
  w: 'majority',
  // A secondary can lag by more than the write timeout, and so can a former primary that has not noticed an election.
  // This read concern makes the primary confirm its role. MongoDB promises linearizability only for one document,
  // because a scan is no snapshot, but these writes need no snapshot.
  readConcernLevel: 'linearizable',
  socketTimeoutMS: 8_000,
  serverSelectionTimeoutMS: 8_000,
});
export const messages = mongo.db().collection<Message>('messages');

export function createIndexes() {
  return messages.createIndexes([{ key: { inbox: 1, id: 1 }, unique: true }, { key: { inbox: 1, seq: 1 } }]);
}

export const inboxes = {
  // If the result depends on who asks, remove `shared`, and pass `read` in place of `readMany`.
  feed: client.feed({ shared: true, readMany }),
  send,
  edit,
  delete: remove,
};

/** Answers many requests with one query, because each linearizable read costs the primary a write. */
export async function readMany(requests: RowsRequest[]) {
  const rows = await find(requests, BATCH_ROWS_MAX);
  // If the batch's own limit has left rows out, each request needs its own query.
  if (rows.length === BATCH_ROWS_MAX) return Promise.all(requests.map((request) => find([request], request.limit)));
  return requests.map(({ id, after, limit }) =>
    rows.filter((row) => row.inbox === id && BigInt(row.seq) > after).slice(0, limit),
  );
}

async function find(requests: RowsRequest[], limit: number) {
  const filter = { $or: requests.map(({ id, after }) => ({ inbox: id, seq: { $gt: after } })) };
  const found = await messages.find(filter, { sort: { seq: 1 }, limit, batchSize: limit, maxTimeMS: 5_000 }).toArray();
  // The number becomes a string, because JSON rounds large numbers.
  return found.map(({ inbox, id, seq, body }) => ({ inbox, id, seq: String(seq), body }));
}

/** Inserts first, and upserts only for a repeated send, because inserts are much cheaper. */
function send(to: string[], id: string, body: string) {
  // A repeated send only raises the number, so it undoes no edit or deletion.
  const upsert = ({ inbox, seq }: Key) => ({
    updateOne: { filter: { inbox, id }, update: { $max: { seq }, $setOnInsert: { body, editedAt: 0n } }, upsert: true },
  });
  return write(to, async (keys) => {
    const documents = keys.map((key) => ({ ...key, id, body, editedAt: 0n }));
    try {
      await messages.insertMany(documents, { ordered: false });
    } catch (error) {
      if (!(error instanceof MongoServerError && error.code === DUPLICATE_KEY)) throw error;
      await update(keys.map(upsert));
    }
  });
}

/**
 * The condition on `editedAt` keeps a delayed request from overwriting a newer text. A condition on `seq` would also
 * drop good edits, because a repeated send raises `seq` too.
 */
function edit(to: string[], id: string, body: string) {
  const change = ({ inbox, seq }: Key) => ({
    updateOne: {
      filter: { inbox, id, editedAt: { $lt: seq } },
      update: { $max: { seq }, $set: { body, editedAt: seq } },
    },
  });
  return write(to, (keys) => update(keys.map(change)));
}

/** Erases the text, but keeps the document, so that devices learn of the deletion. */
function remove(to: string[], id: string) {
  const change = ({ inbox, seq }: Key) => ({
    updateOne: { filter: { inbox, id }, update: { $max: { seq }, $set: { body: null, editedAt: DELETED } } },
  });
  return write(to, (keys) => update(keys.map(change)));
}

/** Reserves a number in each inbox, and calls `save`, which must return a promise for its writes. */
function write(to: string[], save: (keys: Key[]) => Promise<unknown>) {
  const counters = to.map((inbox) => client.key(inbox));
  const keysOf = (seqs: readonly bigint[]) => to.map((inbox, at) => ({ inbox, seq: seqs[at] }));
  return client.writeMany(counters, (seqs) => save(keysOf(seqs)), { repeatable: true });
}

/** Every update must raise `seq` with `$max`. With `$set`, a delayed request could move a document behind a cursor. */
function update(updates: AnyBulkWriteOperation<Message>[]) {
  return messages.bulkWrite(updates, { ordered: false });
}
