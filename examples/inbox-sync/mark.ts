import { readFile } from 'node:fs/promises';
import type { Pool } from 'pg';

const SQL_FILE = new URL('mark/mark-postgresql.sql', import.meta.resolve('seqsvr/package.json'));

/** Adds the trigger to the table. A real application does this in a migration. */
export async function installMark(pool: Pool): Promise<void> {
  // One query is one transaction, so the lock makes servers that start together take turns.
  await pool.query(`LOCK TABLE inbox_entries; ${await readFile(SQL_FILE, 'utf8')}
    CALL seqsvr_mark.protect('inbox_entries', 'inbox_entries', 'uid', 'seq')`);
}

/** The feed calls this before it reads. No change can then commit at or below a cursor that it returns. */
export async function raiseMarks(pool: Pool, batch: string): Promise<string> {
  const { rows } = await pool.query('CALL seqsvr_mark.try_raise_inbox_entries($1)', [batch]);
  return rows[0].marks;
}
