// The server's other files share these connections, and write through `writeTo`.
import pg from 'pg';
import { SeqClient } from 'seqsvr/client';

/** A row of the table in schema.sql. Numbers are strings, because JSON rounds large numbers. */
export interface Entry {
  id: string;
  conversation: string;
  sender: string;
  body: string | null;
  seq: string;
  first_seq: string;
  read_up_to: string | null;
  read_early: string[] | null;
}

export const db = new pg.Pool({ connectionString: process.env['DATABASE_URL'], query_timeout: 9_000 });
db.on('error', console.error);

export const client = SeqClient.lazy({ endpoints: (process.env['SEQSVR_ENDPOINTS'] ?? '127.0.0.1:7070').split(',') });

/**
 * Reserves a number from each counter, and runs one statement, which finds the numbers in the table `taken`. The
 * statement's own values begin at $3. It must be safe to repeat, because it runs again if it was too slow.
 */
export function writeTo(keys: string[], statement: string, values: unknown[]) {
  const taken = 'WITH taken (counter, seq) AS (SELECT DISTINCT * FROM unnest($1::text[], $2::bigint[]))';
  const counters = keys.map((key) => client.key(key));
  const save = (seqs: readonly bigint[]) => db.query(`${taken} ${statement}`, [keys, seqs, ...values]);
  return client.writeMany(counters, save, { repeatable: true });
}
