import type { RowsRequest } from '../../src/client/client.ts';
import type { Sql, SqlPool } from '../harness/processes/sql-pool.ts';
import { type Message, readMany, SELECT_MANY } from '../harness/load/table-feed.ts';

export interface Send {
  /** The id and the inboxes become literals in SQL, so they must not contain quotes. */
  readonly id: string;
  /** In ascending order, because overlapping groups would deadlock otherwise. */
  readonly inboxes: readonly string[];
  /** The transaction's other work. */
  readonly work: (db: Sql) => Promise<unknown>;
}

export interface Page {
  readonly rows: readonly Message[];
  /** The reader asks for the rows above this number next time. */
  readonly cursor: bigint;
}

/** A way to number the table `messages` with the database alone, so that a reader misses nothing. */
export interface SqlDesign {
  send(pool: SqlPool, send: Send): Promise<void>;
  read(pool: SqlPool, requests: readonly RowsRequest[]): Promise<Page[]>;
}

export const MESSAGES_TABLE = `CREATE TABLE messages (inbox varchar(64), id varchar(64), seq bigint, body text,
  PRIMARY KEY (inbox, seq), UNIQUE (id, inbox))`;
export const COUNTERS_TABLE = 'CREATE TABLE counters (inbox varchar(64) PRIMARY KEY, seq bigint NOT NULL)';
const INSERT = 'INSERT INTO messages (inbox, id, seq, body)';

/** The counter row stays locked during the work. An application needs this order if the work uses the number. */
export const rowFirst: SqlDesign = {
  send: (pool, send) => pool.transaction((db) => takeRows(db, pool.product, send).then(() => send.work(db))),
  read: readAboveHighest,
};

/** The counter row is locked for one round trip and the commit. Any ORM can do this. */
export const rowLast: SqlDesign = {
  send: (pool, send) => pool.transaction((db) => send.work(db).then(() => takeRows(db, pool.product, send))),
  read: readAboveHighest,
};

/** The counter row is taken in the round trip of COMMIT, so its lock never waits for the application. */
export const rowWithCommit: SqlDesign = {
  send: (pool, send) => pool.transaction(send.work, { lastSql: takeRowsSql(pool.product, send) }),
  read: readAboveHighest,
};

/** Like rowWithCommit, but also notifies the channel `news`. That holds a global lock through the commit. */
export const rowWithNotify: SqlDesign = {
  send: (pool, send) =>
    pool.transaction(send.work, {
      lastSql: `${takeRowsSql(pool.product, send)}; NOTIFY news, '${send.inboxes.join()}'`,
    }),
  read: readAboveHighest,
};

/**
 * PostgreSQL's transaction id is the number, so writers share no lock. All ids below a snapshot's xmin have ended, so
 * the cursor stops there. Like a feed, the reader gets the rows above its cursor early, and then again.
 */
export const transactionIds: SqlDesign = {
  send: (pool, { id, inboxes, work }) =>
    pool.transaction(async (db) => {
      await work(db);
      const select = "SELECT unnest(?::text[]), ?, pg_current_xact_id()::text::bigint, 'hello'";
      await db.query(`${INSERT} ${select}`, `{${inboxes.join()}}`, id);
    }),
  async read(pool, requests) {
    const ended = 'pg_snapshot_xmin(pg_current_snapshot())::text::bigint - 1';
    const select = `SELECT *, (SELECT ${ended}) AS ended FROM (${SELECT_MANY}) page ORDER BY seq`;
    const answers = await readMany(pool, requests, select);
    return answers.map((rows, at) => {
      const [last, { after }] = [rows.at(-1), requests[at]!];
      if (last === undefined) return { rows, cursor: after };
      const [highest, endedId] = [BigInt(last['seq'] as string), BigInt(last['ended'] as string)];
      return { rows, cursor: highest < endedId ? highest : endedId };
    });
  },
};

/** A row's lock orders the commits of its inbox, so the highest number that a reader sees is a safe cursor. */
async function readAboveHighest(pool: SqlPool, requests: readonly RowsRequest[]): Promise<Page[]> {
  return (await readMany(pool, requests)).map((rows, at) => ({
    rows,
    cursor: BigInt((rows.at(-1)?.['seq'] as string | undefined) ?? requests[at]!.after),
  }));
}

/** Increments the counters and inserts the messages in one round trip. On PostgreSQL, the statement is prepared. */
function takeRows(db: Sql, product: SqlPool['product'], send: Send): Promise<unknown> {
  if (product !== 'PostgreSQL') return db.query(takeRowsSql(product, send));
  return db.query(upsertSql({ inboxes: '?', id: '?' }), `{${send.inboxes.join()}}`, send.id);
}

/** Returns the same as text, because drivers cannot send a prepared statement together with another. */
function takeRowsSql(product: SqlPool['product'], { id, inboxes }: Send): string {
  if (product === 'PostgreSQL') return upsertSql({ inboxes: `'{${inboxes.join()}}'`, id: `'${id}'` });
  const where = `WHERE inbox IN (${inboxes.map((inbox) => `'${inbox}'`).join()})`;
  return `UPDATE counters SET seq = seq + 1 ${where};
    ${INSERT} SELECT inbox, '${id}', seq, 'hello' FROM counters ${where}`;
}

/** Unlike an UPDATE, the upsert locks the rows in the given order. */
function upsertSql({ inboxes, id }: { readonly inboxes: string; readonly id: string }): string {
  return `WITH taken AS (INSERT INTO counters SELECT unnest(${inboxes}::text[]), 1
    ON CONFLICT (inbox) DO UPDATE SET seq = counters.seq + 1 RETURNING *)
    ${INSERT} SELECT inbox, ${id}, seq, 'hello' FROM taken`;
}
