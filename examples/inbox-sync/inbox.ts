import { setTimeout as sleep } from 'node:timers/promises';
import { RolledBack, type SeqClient, type StableRange } from 'seqsvr/client';
import type { Draft, Message, Store } from './store.js';

const PAGE_SIZE = 100;
/** A read ends after this many pages above the stable number. Later reads deliver the rest. */
const EARLY_PAGES_MAX = 100;
const LONG_POLL_MS = 20_000;
const PLAIN_POLL_EVERY_MS = 5;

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
  /** Reads without an upper bound, because a message that is edited often may always be above `upTo`. */
  async function* read(uid: bigint, { after, upTo }: StableRange): AsyncIterable<Page> {
    await store.raiseMark?.(uid, upTo);
    let position = after;
    for (let earlyCount = 0; earlyCount < EARLY_PAGES_MAX; ) {
      const messages = await store.read(uid, { after: position, limit: PAGE_SIZE });
      // A full page may have left messages out, so its cursor stops at its last one. No cursor passes `upTo`.
      const last = messages[PAGE_SIZE - 1]?.seq;
      yield { messages, cursor: last !== undefined && last < upTo ? last : upTo };
      if (last === undefined) return;
      if (last > upTo) earlyCount++;
      position = last;
    }
  }

  return {
    send(uids, draft) {
      const counters = uids.map((uid) => client.uid(uid));
      return client.writeMany(counters, (seqs) => store.put(draft, { uids, seqs }));
    },
    async sync(uid, after, signal) {
      // Ask BEFORE reading.
      const upTo = await client.uid(uid).stable({ after, waitMs: LONG_POLL_MS, signal });
      const messages: Message[] = [];
      for await (const page of read(uid, { after, upTo })) {
        if (page.cursor < upTo) return page;
        // No cursor leads to the pages above `upTo`, so they go into the same response.
        messages.push(...page.messages);
      }
      return { messages, cursor: upTo };
    },
    async *push(uid, cursor, signal) {
      for await (const range of client.uid(uid).follow(cursor, { early: true, signal })) yield* read(uid, range);
    },
  };
}

/** The obvious inboxes, which LOSE messages: if 102 is stored before 101, a cursor passes 101 for good. */
export function plainInboxesOf(client: SeqClient, store: Store): Inboxes {
  async function sync(uid: bigint, after: bigint): Promise<Page> {
    await sleep(PLAIN_POLL_EVERY_MS);
    const messages = await store.read(uid, { after, limit: PAGE_SIZE });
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
