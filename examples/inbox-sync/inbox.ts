import { setTimeout as sleep } from 'node:timers/promises';
import type { SeqClient } from 'seqsvr/client';
import type { Message, Range, Store } from './store.js';

const PAGE_SIZE = 100;
const LONG_POLL_MS = 20_000;
const PLAIN_POLL_EVERY_MS = 5;
const SEQ_MAX = 2n ** 63n - 1n;

/** What a device receives. It saves the messages and the cursor together. */
export interface Page {
  readonly messages: readonly Message[];
  readonly cursor: bigint;
}

/** The messages of one user. Any number of processes may send and read at once. */
export interface Inbox {
  /** Returns the message's number. After an error, send it again with the same id. */
  send(message: Omit<Message, 'seq'>): Promise<bigint>;
  /** Returns the next page, and waits a while if there is none. A new device begins after 0. */
  sync(after: bigint, signal: AbortSignal): Promise<Page>;
  /** Yields pages until the signal aborts. */
  push(after: bigint, signal: AbortSignal): AsyncIterable<Page>;
}

interface InboxOptions {
  readonly client: SeqClient;
  readonly store: Store;
  readonly uid: bigint;
}

/** The inbox that misses nothing. */
export function inboxOf({ client, store, uid }: InboxOptions): Inbox {
  const counter = client.uid(uid);

  async function read(range: Range): Promise<Page> {
    const messages = await store.read(uid, { ...range, limit: PAGE_SIZE });
    // A full page may have left messages out, so its cursor stops at its last one.
    return { messages, cursor: messages[PAGE_SIZE - 1]?.seq ?? range.upTo };
  }

  return {
    send: (message) => counter.write((seq) => store.put(uid, { ...message, seq })),
    async sync(after, signal) {
      // Ask BEFORE reading.
      const upTo = await counter.stable({ after, waitMs: LONG_POLL_MS, signal });
      return read({ after, upTo });
    },
    async *push(after, signal) {
      let cursor = after;
      for await (const { upTo } of counter.follow(after, { signal })) {
        while (cursor < upTo) {
          const page = await read({ after: cursor, upTo });
          cursor = page.cursor;
          yield page;
        }
      }
    },
  };
}

/** The obvious inbox, which LOSES messages: if 102 is stored before 101, a cursor passes 101 for good. */
export function plainInboxOf({ client, store, uid }: InboxOptions): Inbox {
  async function sync(after: bigint): Promise<Page> {
    await sleep(PLAIN_POLL_EVERY_MS);
    const messages = await store.read(uid, { after, upTo: SEQ_MAX, limit: PAGE_SIZE });
    return { messages, cursor: messages.at(-1)?.seq ?? after };
  }

  return {
    async send(message) {
      const seq = await client.next(uid);
      await store.put(uid, { ...message, seq });
      return seq;
    },
    sync,
    async *push(after, signal) {
      for (let page = await sync(after); !signal.aborted; page = await sync(page.cursor)) yield page;
    },
  };
}
