import { setTimeout as sleep } from 'node:timers/promises';
import { type Page as FeedPage, positionOf, RolledBack, type SeqClient, SeqError } from 'seqsvr/client';
import type { Draft, Message, Database } from './database.ts';

const PAGE_SIZE = 100;
const LONG_POLL_MS = 20_000;
const PLAIN_POLL_EVERY_MS = 5;

/** What a device receives. It saves all of it together. Messages above the cursor will come again. */
export interface Page {
  readonly messages: readonly Message[];
  readonly cursor: bigint;
  /** What the device passes as `after` next time. */
  readonly resume: string;
}

/** The messages of all users. Any number of processes may send and read at once. */
export interface Inboxes {
  /**
   * Stores the message for all of the distinct `uids` or for none, and returns its numbers. After an error, send it
   * again with the same id.
   */
  send(uids: readonly bigint[], draft: Draft): Promise<readonly bigint[]>;
  /** Returns the next page, and waits a while if there is none. A new device begins after 0. */
  sync(uid: bigint, after: string, signal: AbortSignal): Promise<Page>;
  /** Yields pages until the signal aborts. */
  push(uid: bigint, after: string, signal: AbortSignal): AsyncIterable<Page>;
  /** Ends the waiting devices' requests, while sends go on. */
  close(): void;
}

/** Inboxes that miss nothing. */
export function inboxesOf(client: SeqClient, database: Database): Inboxes {
  const feed = client.feed({
    shared: true, // Remove this under row-level security, or if read depends on who asks.
    read: (uid: bigint, after, limit) => database.read(uid, { after, limit }),
    raiseMarks: database.raiseMarks,
    counter: (uid) => client.uid(uid),
    pageSize: PAGE_SIZE,
  });

  return {
    send(uids, draft) {
      const counters = uids.map((uid) => client.uid(uid));
      return client.writeMany(counters, (seqs) => database.put(draft, { uids, seqs }), { repeatable: true });
    },
    async sync(uid, after, signal) {
      return pageOf(await feed.sync(uid, after, { waitMs: LONG_POLL_MS, signal }));
    },
    async *push(uid, after, signal) {
      for await (const page of feed.follow(uid, after, { signal })) yield pageOf(page);
    },
    close: () => feed.close(),
  };
}

function pageOf({ rows, cursor, resume }: FeedPage<Message>): Page {
  return { messages: rows, cursor: BigInt(cursor), resume };
}

/** Returns the cursor in what a device has sent as `after`, or `undefined` if that is malformed. */
export function cursorIn(after: string): bigint | undefined {
  try {
    return BigInt(positionOf(after));
  } catch (error) {
    if (SeqError.is(error, 'INVALID_ARGUMENT')) return undefined;
    throw error;
  }
}

/** The obvious inboxes, which LOSE messages: if 102 is stored before 101, a cursor passes 101 for good. */
export function plainInboxesOf(client: SeqClient, database: Database): Inboxes {
  async function sync(uid: bigint, resume: string): Promise<Page> {
    const after = BigInt(positionOf(resume));
    await sleep(PLAIN_POLL_EVERY_MS);
    const messages = await database.read(uid, { after, limit: PAGE_SIZE });
    const cursor = messages.at(-1)?.seq ?? after;
    return { messages, cursor, resume: String(cursor) };
  }

  return {
    async send(uids, draft) {
      const seqs = await Promise.all(uids.map((uid) => client.next(uid)));
      await database
        .put(draft, { uids, seqs })
        .catch((error: unknown) => Promise.reject(error instanceof RolledBack ? error.cause : error));
      return seqs;
    },
    sync,
    async *push(uid, after, signal) {
      for (let page = await sync(uid, after); !signal.aborted; page = await sync(uid, page.resume)) yield page;
    },
    close: () => undefined,
  };
}
