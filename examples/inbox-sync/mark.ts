import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { DatabaseError, Pool } from 'pg';

const SQL_FILE = new URL('examples/fence/mark-postgresql.sql', import.meta.resolve('seqsvr/package.json'));
/** The SQLSTATE of a raise that gave up waiting for an open transaction. */
const LOCK_NOT_AVAILABLE = '55P03';
/** After this many attempts the request fails, and the device asks again with the same cursor. */
const ATTEMPTS_MAX = 10;
/** Writers queue behind a waiting raise, so they need a pause between two attempts. */
const RETRY_AFTER_MS = 1_000;

/** Adds the trigger to the table. A real application does this in a migration. */
export async function installMark(pool: Pool): Promise<void> {
  // One query is one transaction, so the lock makes servers that start together take turns.
  await pool.query(`LOCK TABLE inbox_entries; ${await readFile(SQL_FILE, 'utf8')}
    CALL seqsvr_mark.protect('inbox_entries', 'inbox_entries', 'uid', 'seq')`);
}

/** Call this BEFORE each read. Once it returns, no change at or below `upTo` can commit. */
export async function raiseMark(pool: Pool, { uid, upTo }: Readonly<Record<'uid' | 'upTo', bigint>>): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      await pool.query('CALL seqsvr_mark.raise_inbox_entries($1, $2)', [uid, upTo]);
      return;
    } catch (error) {
      if ((error as DatabaseError).code !== LOCK_NOT_AVAILABLE || attempt === ATTEMPTS_MAX) throw error;
      await sleep(RETRY_AFTER_MS);
    }
  }
}
