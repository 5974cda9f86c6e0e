import { randomInt } from 'node:crypto';
import type { SeqClient } from '../../src/client/client.ts';
import { stableAfterMsOf } from '../../src/model/stable.ts';
import { insert } from '../harness/processes/mark-database.ts';
import type { Sql, SqlPool } from '../harness/processes/sql-pool.ts';
import { pause } from '../harness/until.ts';

export const WRITE_TIMEOUT_MS = 1_000;
const LATE_MS = stableAfterMsOf({ writeTimeoutMs: WRITE_TIMEOUT_MS }) + 500;
const WORK_MAX_MS = 30;
const INBOXES_PER_MISTAKE = 6;
/** This many consecutive numbers change the same row. */
const EDITS_PER_ROW = 3n;

export interface Send {
  readonly client: SeqClient;
  readonly otherClient: SeqClient;
  readonly pool: SqlPool;
  readonly inbox: string;
  readonly otherInbox: string;
  /** Whether the previous attempt failed. */
  readonly isRetry: boolean;
}

/** Incorrect ways to write, by name. Each can commit a change after its number has become stable. */
export const WRONG_WRITES: Readonly<Record<string, (send: Send) => Promise<unknown>>> = {
  'no scope': (send) => send.pool.transaction((db) => writeAndWork(db, send)),
  'second client': (send) =>
    send.client.scope(() => send.pool.transaction((db) => writeAndWork(db, { ...send, client: send.otherClient }))),
  'deferred flush': ({ client, pool, inbox }) =>
    pool.transaction(async (db) => {
      const seq = await client.key(inbox).write(() => undefined);
      await work();
      await insert(db, seq, { inbox });
    }),
  'old snapshot': (send) =>
    send.pool.transaction(async (db) => {
      if (send.pool.product === 'PostgreSQL') await db.query('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ');
      await db.query('SELECT id FROM messages LIMIT 1');
      await writeAndWork(db, send);
    }),
  'edit without GREATEST': ({ client, pool, inbox }) =>
    pool.transaction(async (db) => {
      const onConflict = pool.product === 'PostgreSQL' ? 'CONFLICT (inbox, id) DO UPDATE SET' : 'DUPLICATE KEY UPDATE';
      const sql = `INSERT INTO messages (inbox, id, seq, body) VALUES (?, ?, ?, ?) ON ${onConflict} seq = ?, body = ?`;
      await client.key(inbox).write(
        async (seq) => {
          await work();
          await db.query(sql, inbox, `row-${seq / EDITS_PER_ROW}`, seq, 'first', seq, `edit ${seq}`);
        },
        { repeatable: true },
      );
      await work();
    }),
  'two inboxes in any order': (send) =>
    send.pool.transaction(async (db) => {
      await writeAndWork(db, send);
      await writeAndWork(db, { ...send, inbox: send.otherInbox });
    }),
  'late commit': (send) =>
    send.client.scope(() => send.pool.transaction((db) => writeAndWork(db, send).then(() => pause(LATE_MS)))),
  async 'late plain number'({ client, pool, inbox, isRetry }) {
    const seq = await client.key(inbox).next();
    if (!isRetry) await pause(LATE_MS);
    await insert(pool, seq, { inbox });
  },
};

/** Each mistake has its own inboxes, because a late writer would delay readers and so hide the other mistakes. */
export function inboxesOf(mistake: string): string[] {
  return Array.from({ length: INBOXES_PER_MISTAKE }, (_, at) => `${mistake}/${at}`);
}

async function writeAndWork(db: Sql, { client, inbox }: Send): Promise<void> {
  await client.key(inbox).write((seq) => insert(db, seq, { inbox }));
  await work();
}

function work(): Promise<void> {
  return pause(randomInt(WORK_MAX_MS));
}
