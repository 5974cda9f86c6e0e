import { setTimeout as sleep } from 'node:timers/promises';
import { RolledBack, type SeqClient } from 'seqsvr/client';
import type { Draft, Message, Range, Store } from './store.js';

const PAGE_SIZE = 100;
const LONG_POLL_MS = 20_000;
const PLAIN_POLL_EVERY_MS = 5;
const SEQ_MAX = 2n ** 63n - 1n;

/** What a device receives. It saves the messages and the cursor together. Messages above the cursor will come again. */
export interface Page {
  readonly messages: readonly Message[];
  readonly cursor: bigint;
}

/** The messages of all users. Any number of processes may send and read at once. */
export interface Inboxes {
  /**
   * Stores the message for all of the distinct `uids` or for none, and returns its numbers. After an error, send it
   * again with the same id.
   */
  send(uids: readonly bigint[], draft: Draft): Promise<readonly bigint[]>;
  /** Returns the next page, and waits a while if there is none. A new device begins after 0. */
  sync(uid: bigint, after: bigint, signal: AbortSignal): Promise<Page>;
  /** Yields pages until the signal aborts. */
  push(uid: bigint, after: bigint, signal: AbortSignal): AsyncIterable<Page>;
}

/** Inboxes that miss nothing. */
export function inboxesOf(client: SeqClient, store: Store): Inboxes {
  async function read(uid: bigint, range: Range): Promise<Page> {
    const messages = await store.read(uid, { ...range, limit: PAGE_SIZE });
    // A full page may have left messages out, so its cursor stops at its last one.
    return { messages, cursor: messages[PAGE_SIZE - 1]?.seq ?? range.upTo };
  }

  return {
    send(uids, draft) {
      const counters = uids.map((uid) => client.uid(uid));
      return client.writeMany(counters, (seqs) => store.put(draft, { uids, seqs }));
    },
    async sync(uid, after, signal) {
      // Ask BEFORE reading.
      const upTo = await client.uid(uid).stable({ after, waitMs: LONG_POLL_MS, signal });
      return read(uid, { after, upTo });
    },
    async *push(uid, cursor, signal) {
      for await (const { after, upTo, showUpTo } of client.uid(uid).follow(cursor, { early: true, signal })) {
        for (let shown = after; shown < showUpTo; ) {
          const page = await read(uid, { after: shown, upTo: showUpTo });
          shown = page.cursor;
          // The device shows everything, but its cursor never passes `upTo`.
          yield { messages: page.messages, cursor: shown < upTo ? shown : upTo };
        }
      }
    },
  };
}

/** The obvious inboxes, which LOSE messages: if 102 is stored before 101, a cursor passes 101 for good. */
export function plainInboxesOf(client: SeqClient, store: Store): Inboxes {
  async function sync(uid: bigint, after: bigint): Promise<Page> {
    await sleep(PLAIN_POLL_EVERY_MS);
    const messages = await store.read(uid, { after, upTo: SEQ_MAX, limit: PAGE_SIZE });
    return { messages, cursor: messages.at(-1)?.seq ?? after };
  }

  return {
    async send(uids, draft) {
      const seqs = await Promise.all(uids.map((uid) => client.next(uid)));
      await store
        .put(draft, { uids, seqs })
        .catch((error: unknown) => Promise.reject(error instanceof RolledBack ? error.cause : error));
      return seqs;
    },
    sync,
    async *push(uid, after, signal) {
      for (let page = await sync(uid, after); !signal.aborted; page = await sync(uid, page.cursor)) yield page;
    },
  };
}
