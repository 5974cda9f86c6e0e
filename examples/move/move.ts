import type { Pool, PoolClient } from 'pg';

/** How many rows one statement copies. */
const PAGE_SIZE = 5_000;
const COLUMNS = `SELECT string_agg(attname || ' ' || format_type(atttypid, atttypmod), ', ' ORDER BY attnum) AS typed,
  string_agg(quote_ident(attname), ', ') FILTER (WHERE attgenerated = '') AS stored
  FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped`;

/** The move of one counter's rows. The names of the tables and the column become SQL, so they are never users' text. */
export interface Move {
  /** The feed that protects the tables in both databases. */
  readonly feed: string;
  /** Parents first. Each has a text column `id`, which is unique for a counter. */
  readonly tables: readonly string[];
  readonly counterColumn: string;
  /** The value of that column. */
  readonly id: string;
  /** Both pools connect as the owner of the mark. */
  readonly from: Pool;
  readonly to: Pool;
  /** Tells the application that the rows are now in the new database. It must be safe to repeat. */
  switchHome(): Promise<unknown>;
}

/** Moves the rows, while devices keep their cursors. After any failure, call it again with the same arguments. */
export async function moveCounter(move: Move): Promise<void> {
  const { from, to } = move;
  const step = async (db: Pool | PoolClient, name: string, ticket: string): Promise<string> => {
    const { rows } = await db.query('CALL seqsvr_mark.move($1, $2, $3, $4)', [move.feed, move.id, name, ticket]);
    return rows[0].ticket;
  };
  const columns = new Map<string, string>();
  for (const table of move.tables) columns.set(table, await storedColumnsOf(table, move));

  let ticket = await step(to, 'expect', '');
  // Otherwise an earlier attempt has already committed the copy.
  if (ticket.startsWith('expected')) {
    ticket = await step(from, 'leave', ticket);
    const db = await to.connect();
    try {
      await db.query('BEGIN');
      await step(db, 'receive', ticket);
      for (const [table, stored] of columns) await copyRows(db, { table, stored }, move);
      ticket = await step(db, 'arrive', ticket);
      await db.query('COMMIT');
    } finally {
      db.release(true); // Closing the connection rolls an unfinished copy back.
    }
  }
  await step(from, 'confirm', ticket);
  await move.switchHome();
  await step(from, 'forget', ticket); // This deletes the old rows.
}

/** Returns the columns that are not generated. Throws unless both tables have the same columns in the same order. */
async function storedColumnsOf(table: string, { from, to }: Move): Promise<string> {
  const [old, fresh] = await Promise.all([from, to].map(async (pool) => (await pool.query(COLUMNS, [table])).rows[0]));
  if (old.typed === fresh.typed) return fresh.stored;
  throw new Error(`${table} has the columns ${old.typed} in the old database, but ${fresh.typed} in the new one`);
}

/** The rows travel in PostgreSQL's own text, so that the driver changes no value. */
async function copyRows(
  db: PoolClient,
  { table, stored }: { table: string; stored: string },
  { from, counterColumn, id }: Move,
): Promise<void> {
  const select = `SELECT array_agg(ROW(page.*))::text AS text, max(id) AS last FROM (
    SELECT * FROM ${table} WHERE ${counterColumn} = $1 AND ($2::text IS NULL OR id > $2) ORDER BY id LIMIT ${PAGE_SIZE}
  ) AS page`;
  const insert = `INSERT INTO ${table} (${stored}) OVERRIDING SYSTEM VALUE
    SELECT ${stored} FROM unnest($1::${table}[])`;
  let [page] = (await from.query(select, [id, null])).rows;
  while (page.text !== null) {
    await db.query(insert, [page.text]);
    [page] = (await from.query(select, [id, page.last])).rows;
  }
}
