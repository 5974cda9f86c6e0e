// In Cassandra and DynamoDB, the number must be part of a row's key, so an edit cannot move the row to a higher number.
// An inbox is therefore a log, in which every send, edit and deletion is a row of its own.
import { client } from './seq.ts';

export interface Change {
  /** The number is a string, because JSON rounds large numbers. */
  seq: string;
  /** All changes of one message have the same id. */
  id: string;
  kind: 'send' | 'edit' | 'delete';
  body: string;
}

/** The two operations that a database must provide. cassandra.ts and dynamodb.ts implement them. */
export interface Log {
  append: (inbox: string, change: Change) => Promise<unknown>;
  /** Returns the first `limit` changes above `after`, ordered by number. */
  read: (inbox: string, after: bigint, limit: number) => Promise<Change[]>;
}

/**
 * Returns a feed, and functions that append a change to the inbox of each member of a conversation.
 *
 * - Repeat a failed call with the same id until it succeeds. A write that timed out can still land behind the cursors,
 *   where only some devices see it. The repeat appends the change again under a new number.
 * - Pass each inbox only once, because an inbox that is listed twice gets the same number twice.
 * - Before an edit or a deletion, check that the message exists and that the user may change it. This code does not.
 */
export function inboxesOn(log: Log) {
  function append(inboxes: string[], change: Omit<Change, 'seq'>) {
    const counters = inboxes.map((inbox) => client.key(inbox));
    // The callback returns the driver's promises, so that the client notices a failed or late write.
    const save = (seqs: readonly bigint[]) =>
      inboxes.map((inbox, at) => log.append(inbox, { ...change, seq: String(seqs[at]) }));
    return client.writeMany(counters, save, { repeatable: true });
  }

  return {
    // Remove `shared` if the result of `read` depends on who asks, because devices then must not share a query.
    feed: client.feed({ shared: true, concurrency: 32, read: log.read }),
    send: (inboxes: string[], id: string, body: string) => append(inboxes, { id, kind: 'send', body }),
    edit: (inboxes: string[], id: string, body: string) => append(inboxes, { id, kind: 'edit', body }),
    delete: (inboxes: string[], id: string) => append(inboxes, { id, kind: 'delete', body: '' }),
  };
}
