import { RolledBack } from 'seqsvr/client';

export interface Draft {
  /** Chosen by the sender, and the same in every resend: letters, digits and hyphens. */
  readonly id: string;
  /**
   * A receipt goes to the user's own inbox. Its text lists the ids of messages that the user has read, with commas
   * between them.
   */
  readonly type: 'text' | 'receipt';
  readonly text: string;
}

export interface Message extends Draft {
  /** Its number for syncing. A resend raises it, because devices may have passed the first one. */
  readonly seq: bigint;
  /** The number under which it was first stored. Devices sort by it, so a resend does not reorder the conversation. */
  readonly place: bigint;
}

/** The numbers in (after, upTo]. */
export interface Range {
  readonly after: bigint;
  readonly upTo: bigint;
}

/** The messages of all users, shared by all servers. */
export interface Store {
  /**
   * Stores the message in one transaction, under `seqs[i]` for `uids[i]`. Throws RolledBack only if it certainly stored
   * nothing.
   */
  put(draft: Draft, to: { readonly uids: readonly bigint[]; readonly seqs: readonly bigint[] }): Promise<void>;
  /** Returns the first `limit` messages of the range, in the order of `seq`. */
  read(uid: bigint, range: Range & { readonly limit: number }): Promise<Message[]>;
  close(): Promise<void>;
}

/** A recipient has another message with this id. */
export class IdConflict extends Error {}

const SCHEMA = `CREATE TABLE IF NOT EXISTS inbox_entries (
  uid numeric(20), id text, seq bigint NOT NULL, place bigint NOT NULL, type text NOT NULL, text text NOT NULL,
  PRIMARY KEY (uid, id), UNIQUE (uid, seq))`;
/**
 * GREATEST keeps a delayed attempt from moving the message back behind a cursor. ORDER BY keeps two resends from
 * deadlocking.
 */
const UPSERT = `INSERT INTO inbox_entries AS old
  SELECT uid, $3, seq, seq, $4, $5 FROM unnest($1::numeric[], $2::bigint[]) AS taken (uid, seq) ORDER BY uid
  ON CONFLICT (uid, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq)
    WHERE (old.type, old.text) = (excluded.type, excluded.text)`;
const SELECT =
  'SELECT id, type, text, seq, place FROM inbox_entries WHERE ' +
  'uid = $1 AND seq > $2 AND seq <= $3 ORDER BY seq LIMIT $4';

export async function openPostgres(connectionString: string): Promise<Store> {
  const { Pool } = await import('pg');
  const pool = new Pool({ connectionString });
  const warn = (error: Error): void => console.error(`a connection to PostgreSQL failed: ${error.message}`);
  pool.on('error', warn).on('connect', (db) => db.on('error', warn));
  await pool.query(SCHEMA);
  return {
    async put({ id, type, text }, { uids, seqs }) {
      const db = await pool.connect();
      try {
        try {
          await db.query('BEGIN');
          const { rowCount } = await db.query(UPSERT, [uids, seqs, id, type, text]);
          if (rowCount !== uids.length) throw new IdConflict(`another message has the id ${id}`);
        } catch (cause) {
          // Only a ROLLBACK that has succeeded frees the numbers.
          await db.query('ROLLBACK');
          throw new RolledBack(cause);
        }
        // A COMMIT that fails may still take effect, so its error is never a RolledBack.
        await db.query('COMMIT');
      } finally {
        db.release();
      }
    },
    async read(uid, { after, upTo, limit }) {
      const { rows } = await pool.query<Draft & { seq: string; place: string }>(SELECT, [uid, after, upTo, limit]);
      return rows.map((row) => ({ ...row, seq: BigInt(row.seq), place: BigInt(row.place) }));
    },
    close: () => pool.end(),
  };
}
