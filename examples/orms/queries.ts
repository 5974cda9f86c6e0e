// These queries serve seq.ts and late-commit.ts on PostgreSQL. The recipes assume this table:
//
//   CREATE TABLE messages (id text PRIMARY KEY, inbox text, seq bigint, body text);
//   CREATE INDEX ON messages (inbox, seq);
//
// If the copies of a group message share an id, use (inbox, id) as the primary key, and name both columns in upserts.
import pg from 'pg';
import type { Counter } from 'seqsvr/client';

// This pool is separate from the ORM's. Its queries therefore never join an open transaction, and never wait for a
// connection that a transaction holds.
export const pool = new pg.Pool({ connectionString: process.env['DATABASE_URL'], max: 4 }).on('error', console.error);

/** Tells whether another connection can see the record. A concurrent edit may already have raised its number. */
export async function isVisible({ key }: Counter, seq: bigint) {
  const { rowCount } = await pool.query('SELECT 1 FROM messages WHERE inbox = $1 AND seq >= $2 LIMIT 1', [key, seq]);
  return rowCount === 1;
}

/**
 * Gives a record a new number, unless it already has a higher one. On MySQL, write `GREATEST(seq, CAST(? AS SIGNED))`,
 * because drivers send the number as a string, and MySQL would compare it as text.
 */
export function renumber({ key }: Counter, id: string, seq: bigint) {
  return pool.query('UPDATE messages SET seq = GREATEST(seq, $3) WHERE inbox = $1 AND id = $2', [key, id, seq]);
}
