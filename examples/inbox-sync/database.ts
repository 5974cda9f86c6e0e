import type { Pool, PoolClient, QueryResult } from 'pg';
import { RolledBack } from 'seqsvr/client';
import { protect } from 'seqsvr/mark';

export interface Draft {
  /** Chosen by the sender, and the same in every resend: letters, digits and hyphens. */
  readonly id: string;
  /**
   * A receipt goes to the user's own inbox. Its text lists the ids of messages that the user has read, with commas
   * between them. The types 'edit' and 'tombstone' change the message that has this id.
   */
  readonly type: 'text' | 'receipt' | 'edit' | 'tombstone';
  readonly text: string;
  /**
   * An edit applies only if its version is above the message's, so that a delayed attempt cannot undo a later edit. One
   * without a version always applies.
   */
  readonly version?: number | undefined;
}

/** The current state of a message. A deleted one remains as a tombstone, so that offline devices learn of it. */
export interface Message extends Draft {
  readonly type: 'text' | 'receipt' | 'tombstone';
  /** Its number for syncing. A resend, an edit or a deletion raises it, because devices may have passed the old one. */
  readonly seq: bigint;
  /** The number under which it was first stored. Devices sort by it, so a resend does not reorder the conversation. */
  readonly place: bigint;
}

interface Recipients {
  readonly uids: readonly bigint[];
  readonly seqs: readonly bigint[];
}

/** The messages of all users, shared by all servers. */
export interface Database {
  /** Differs between two databases, and changes after one has lost commits. Its devices then start again. */
  readonly version: string;
  /** The access check. Returns the uid as the database stores it, or `undefined` if that inbox may not be read. */
  inboxOf(uid: bigint): Promise<bigint | undefined>;
  /**
   * Stores the message in one transaction, under `seqs[i]` for `uids[i]`. Throws RolledBack only if it certainly stored
   * nothing.
   */
  put(draft: Draft, to: Recipients): Promise<void>;
  /** Calls the procedure of the mark, if the database has one. */
  readonly raiseMarks?: (batch: string) => Promise<string>;
  /** Returns the first `limit` messages above `after`, in the order of `seq`. */
  read(uid: bigint, page: { readonly after: bigint; readonly limit: number }): Promise<Message[]>;
  close(): Promise<void>;
}

/** A recipient has another message with this id. */
export class IdConflict extends Error {}

/** A recipient has no message with the id of an edit or a deletion. */
export class UnknownMessage extends Error {}

/** The database cannot store this text, so a resend would fail too. */
export class Unstorable extends Error {}

/** Shorter than the feed's timeout and the write timeout. */
const QUERY_TIMEOUT_MS = 8_000;

/** An edit has its own column, because a resend is compared with the original text. Older tables get it here. */
const SCHEMA = `CREATE TABLE IF NOT EXISTS inbox_entries (
  uid numeric(20), id text, seq bigint NOT NULL, place bigint NOT NULL, type text NOT NULL, text text NOT NULL,
  PRIMARY KEY (uid, id), UNIQUE (uid, seq));
  ALTER TABLE inbox_entries ADD COLUMN IF NOT EXISTS edited_text text, ADD COLUMN IF NOT EXISTS version bigint;
  CREATE TABLE IF NOT EXISTS inbox_store AS SELECT gen_random_uuid() AS id;
  CREATE TABLE IF NOT EXISTS inbox_users (uid numeric(20) PRIMARY KEY, is_active boolean NOT NULL DEFAULT true)`;
/**
 * GREATEST keeps a delayed attempt from moving the message back behind a cursor. ORDER BY keeps two resends from
 * deadlocking.
 */
const UPSERT = `INSERT INTO inbox_entries AS old
  SELECT uid, $3, seq, seq, $4, $5 FROM unnest($1::numeric[], $2::bigint[]) AS taken (uid, seq) ORDER BY uid
  ON CONFLICT (uid, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq)
    WHERE old.type = 'tombstone' OR (old.type, old.text) = (excluded.type, excluded.text)`;
const LOCK = `SELECT FROM inbox_entries WHERE uid = ANY($1) AND id = $2 AND type <> 'receipt' ORDER BY uid FOR UPDATE`;
/** A condition on `seq` instead of GREATEST would drop a change that commits after one with a higher number. */
const updateOf = (changes: string): string => `UPDATE inbox_entries AS old
  SET seq = GREATEST(old.seq, taken.seq), ${changes}
  FROM unnest($1::numeric[], $2::bigint[]) AS taken (uid, seq) WHERE old.uid = taken.uid AND id = $3`;
const EDIT = updateOf(`version = GREATEST(version, $5),
  edited_text = CASE WHEN $5 <= version THEN edited_text WHEN type = 'text' THEN $4 END`);
const DELETE = updateOf(`type = 'tombstone', text = '', edited_text = NULL`);
const SELECT = `SELECT id, type, COALESCE(edited_text, text) AS text, seq, place, version FROM inbox_entries
  WHERE uid = $1 AND seq > $2 ORDER BY seq LIMIT $3`;
const RAISE_MARKS = 'CALL seqsvr_mark.try_raise_inbox_entries($1)';

type Row = Pick<Message, 'id' | 'type' | 'text'> & Record<'seq' | 'place', string> & { version: string | null };

export async function openPostgres(
  connectionString: string,
  { hasMark = false, version = '' } = {},
): Promise<Database> {
  const { Pool } = await import('pg');
  // The database ends a slow statement, and the driver gives up on a lost reply a second later.
  const timeouts = { connectionTimeoutMillis: QUERY_TIMEOUT_MS, query_timeout: QUERY_TIMEOUT_MS + 1_000 };
  const pool = new Pool({ connectionString, ...timeouts });
  const warn = (error: Error): void => console.error(`a connection to PostgreSQL failed: ${error.message}`);
  pool.on('error', warn).on('connect', (db) => db.on('error', warn));
  await pool.query(SCHEMA);
  if (hasMark) await protect(pool, { feed: 'inbox_entries', table: 'inbox_entries', counter: 'uid' });
  const { rows: identities } = await pool.query('SELECT id FROM inbox_store');
  return {
    version: `${identities[0].id}/${version}`,
    ...(hasMark && { raiseMarks: async (batch: string) => (await pool.query(RAISE_MARKS, [batch])).rows[0].marks }),
    async inboxOf(uid) {
      // This example registers and trusts everyone. Check the request's session here.
      // Every stream asks for every page, so this is one round trip. A bigint is safe in SQL.
      const results: unknown = await pool.query(`SET LOCAL statement_timeout = ${QUERY_TIMEOUT_MS};
        INSERT INTO inbox_users (uid) VALUES (${uid}) ON CONFLICT DO NOTHING;
        SELECT FROM inbox_users WHERE uid = ${uid} AND is_active`);
      return (results as QueryResult[]).at(-1)?.rowCount === 1 ? uid : undefined;
    },
    put: (draft, to) => inTransaction(pool, (db) => apply(db, draft, to).catch(explain)),
    async read(uid, { after, limit }) {
      const { rows } = await inTransaction(pool, (db) => db.query<Row>(SELECT, [uid, after, limit]));
      return rows.map((row) => ({
        ...row,
        seq: BigInt(row.seq),
        place: BigInt(row.place),
        version: Number(row.version),
      }));
    },
    close: () => pool.end(),
  };
}

/** The class 22 of SQLSTATE means wrong data, such as the character NUL. */
function explain(error: Error & { code?: string }): never {
  throw error.code?.startsWith('22') ? new Unstorable('the database cannot store this text', { cause: error }) : error;
}

/** Each transaction sets its own timeout, because PgBouncer refuses one for the connection. */
async function inTransaction<Result>(pool: Pool, work: (db: PoolClient) => Promise<Result>): Promise<Result> {
  const db = await pool.connect();
  let hasEnded = false;
  try {
    await db.query(`BEGIN; SET LOCAL statement_timeout = ${QUERY_TIMEOUT_MS}`).catch((cause: unknown) => {
      throw new RolledBack(cause);
    });
    const [outcome] = await Promise.allSettled([work(db)]);
    // Only a ROLLBACK that has succeeded frees the numbers. A COMMIT that fails may still take effect.
    await db.query(outcome.status === 'fulfilled' ? 'COMMIT' : 'ROLLBACK');
    hasEnded = true;
    if (outcome.status === 'rejected') throw new RolledBack(outcome.reason);
    return outcome.value;
  } finally {
    // After a timeout, the connection's transaction may still be open.
    db.release(!hasEnded);
  }
}

async function apply(db: PoolClient, { id, type, text, version }: Draft, { uids, seqs }: Recipients): Promise<void> {
  if (type === 'text' || type === 'receipt') {
    const { rowCount } = await db.query(UPSERT, [uids, seqs, id, type, text]);
    if (rowCount !== uids.length) throw new IdConflict(`another message has the id ${id}`);
    return;
  }
  const { rowCount } = await db.query(LOCK, [uids, id]);
  if (rowCount !== uids.length) throw new UnknownMessage(`no message has the id ${id}`);
  if (type === 'edit') await db.query(EDIT, [uids, seqs, id, text, version]);
  else await db.query(DELETE, [uids, seqs, id]);
}
