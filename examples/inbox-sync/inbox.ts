import type { IncomingMessage, ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { RolledBack, type SeqClient } from 'seqsvr/client';
import type { Database, Draft, Message } from './database.ts';
import type { Received } from './device.ts';

const PAGE_SIZE = 100;
const PLAIN_POLL_EVERY_MS = 5;
const SYNC_PATH = /^\/sync\/(\d{1,20})(?:\?|$)/;

/** The messages of all users. Any number of processes may send and read at once. */
export interface Inboxes {
  /**
   * Stores the message for all of the distinct `uids` or for none, and returns its numbers. After an error, send it
   * again with the same id.
   */
  send(uids: readonly bigint[], draft: Draft): Promise<readonly bigint[]>;
  /** Answers a device's request for `/sync/UID`. */
  sync(request: IncomingMessage, response: ServerResponse): Promise<void>;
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

  async function authorize({ url = '' }: IncomingMessage) {
    const named = SYNC_PATH.exec(url)?.[1];
    const uid = named === undefined ? undefined : await database.inboxOf(BigInt(named));
    return uid === undefined ? undefined : { user: uid, id: uid, version: database.version };
  }

  return {
    send(uids, draft) {
      const counters = uids.map((uid) => client.uid(uid));
      return client.writeMany(counters, (seqs) => database.put(draft, { uids, seqs }), { repeatable: true });
    },
    sync: feed.endpoint({ authorize, toJson }),
    close: () => feed.close(),
  };
}

function toJson({ id, type, text, version, seq, place }: Message): Received {
  return { id, type, text, version, seq: String(seq), place: String(place) };
}

/** The obvious inboxes, which LOSE messages: if 102 is stored before 101, a cursor passes 101 for good. */
export function plainInboxesOf(client: SeqClient, database: Database): Inboxes {
  return {
    async send(uids, draft) {
      const seqs = await Promise.all(uids.map((uid) => client.next(uid)));
      await database
        .put(draft, { uids, seqs })
        .catch((error: unknown) => Promise.reject(error instanceof RolledBack ? error.cause : error));
      return seqs;
    },
    async sync({ url = '' }, response) {
      const after = BigInt(/resume=r(\d+)/.exec(url)?.[1] ?? 0);
      await sleep(PLAIN_POLL_EVERY_MS);
      const messages = await database.read(BigInt(SYNC_PATH.exec(url)?.[1] ?? 0), { after, limit: PAGE_SIZE });
      response.end(JSON.stringify({ rows: messages.map(toJson), resume: `r${messages.at(-1)?.seq ?? after}` }));
    },
    close: () => undefined,
  };
}
