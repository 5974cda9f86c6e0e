// The backends in rxdb.ts and watermelon.ts read and write the table of schema.sql through this file.
import pg from 'pg';
import { SeqClient } from 'seqsvr/client';

export interface Note {
  id: string;
  body: string | null;
  rev: number;
  seq: string;
}

/** A change that a device has pushed. Each client library has its own rule for what counts as a conflict. */
interface Change extends Pick<Note, 'id' | 'body'> {
  conflictsWith(stored: Note): boolean;
}

const SELECT = 'SELECT * FROM notes WHERE space = $1 AND seq > $2 ORDER BY seq LIMIT $3';
/** Locking the rows in one order prevents deadlocks between two pushes. */
const LOCK = 'SELECT * FROM notes WHERE space = $1 AND id = ANY($2) ORDER BY id FOR UPDATE';
/** `GREATEST` keeps the higher number if two pushes commit in the opposite order. */
const UPSERT = `INSERT INTO notes AS old (space, id, body, seq)
  SELECT $1, id, body, $2 FROM json_to_recordset($3) AS note (id text, body text)
  ON CONFLICT (space, id) DO UPDATE SET body = excluded.body, rev = old.rev + 1, seq = GREATEST(old.seq, excluded.seq)`;

export const pool = new pg.Pool({
  connectionString: process.env['DATABASE_URL'],
  connectionTimeoutMillis: 5_000,
  query_timeout: 9_000,
}).on('error', console.error);

export const client = SeqClient.lazy({ endpoints: (process.env['SEQSVR_ENDPOINTS'] ?? '127.0.0.1:7070').split(',') });

export const feed = client.feed({
  shared: true, // Remove this option if the result of `read` depends on who asks.
  read: async (space, after, limit) => (await pool.query<Note>(SELECT, [space, after, limit])).rows,
});

/**
 * Joins pages of the feed until they have `count` notes, or until no rows remain. A single page is not a safe answer,
 * because it can be short although more rows follow, and the client libraries do not know the feed's flag `more`.
 */
export async function changesAfter(space: string, after: string | undefined, count = Infinity) {
  const notes = new Map<string, Note>();
  for (;;) {
    const { rows, cursor, resume, more } = await feed.sync(space, after);
    for (const note of rows) notes.set(note.id, note);
    if (!more || notes.size >= count) return { notes: [...notes.values()], cursor, resume };
    after = resume;
  }
}

/** Saves the changes that do not conflict under one number, and returns the stored notes of the other changes. */
export function save(space: string, changes: Change[]): Promise<Note[]> {
  return client.transaction(pool, async (db) => {
    const byId = new Map(changes.map((change) => [change.id, change]));
    const { rows } = await db.query<Note>(LOCK, [space, [...byId.keys()]]);
    const conflicts = rows.filter((stored) => byId.get(stored.id)?.conflictsWith(stored));
    for (const { id } of conflicts) byId.delete(id);
    if (byId.size > 0)
      await client.key(space).write((seq) => db.query(UPSERT, [space, seq, JSON.stringify([...byId.values()])]));
    return conflicts;
  });
}
