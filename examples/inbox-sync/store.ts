import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

export interface Message {
  /** Chosen by the sender, and the same in every retry: letters, digits and hyphens. */
  readonly id: string;
  readonly seq: bigint;
  readonly text: string;
}

/** The numbers in (after, upTo]. */
export interface Range {
  readonly after: bigint;
  readonly upTo: bigint;
}

/** The messages of all users, shared by all servers. It needs no lock and no transaction. */
export interface Store {
  /** Resolves once every later read sees the message. If an id is stored twice, the higher number counts. */
  put(uid: bigint, message: Message): Promise<void>;
  /** Returns the first `limit` messages of the range, in order. */
  read(uid: bigint, range: Range & { readonly limit: number }): Promise<Message[]>;
  close(): Promise<void>;
}

/** `location` is a PostgreSQL URL or a folder. */
export async function openStore(location: string): Promise<Store> {
  return isPostgresUrl(location) ? openPostgres(location) : openFolder(location);
}

export function isPostgresUrl(location: string): boolean {
  return /^postgres(ql)?:\/\//.test(location);
}

/** One file for each number, as in a maildir. It survives kill -9, but not a power cut, because nothing is synced. */
function openFolder(root: string): Store {
  const folderOf = async (uid: bigint): Promise<string> => {
    const folder = join(root, String(uid));
    await mkdir(folder, { recursive: true });
    return folder;
  };
  return {
    async put(uid, { id, seq, text }) {
      const path = join(await folderOf(uid), String(seq));
      await writeFile(`${path}.new`, JSON.stringify({ id, text }));
      await rename(`${path}.new`, path);
    },
    async read(uid, { after, upTo, limit }) {
      const folder = await folderOf(uid);
      const stored = (await readdir(folder)).filter((name) => /^\d+$/.test(name)).map(BigInt);
      const wanted = stored.filter((seq) => seq > after && seq <= upTo).sort((one, other) => Number(one - other));
      const messages: Message[] = [];
      for (const seq of wanted.slice(0, limit)) {
        messages.push({ ...(JSON.parse(await readFile(join(folder, String(seq)), 'utf8')) as Omit<Message, 'seq'>), seq });
      }
      return messages;
    },
    close: () => Promise.resolve(),
  };
}

const SCHEMA = `CREATE TABLE IF NOT EXISTS inbox_messages (
  uid numeric(20), id text, seq bigint NOT NULL, text text NOT NULL, PRIMARY KEY (uid, id), UNIQUE (uid, seq))`;
/** The condition keeps a delayed first attempt from moving the message back behind a cursor. */
const UPSERT = `INSERT INTO inbox_messages VALUES ($1, $2, $3, $4)
  ON CONFLICT (uid, id) DO UPDATE SET seq = excluded.seq WHERE inbox_messages.seq < excluded.seq`;
const SELECT = 'SELECT id, seq, text FROM inbox_messages WHERE uid = $1 AND seq > $2 AND seq <= $3 ORDER BY seq LIMIT $4';

async function openPostgres(connectionString: string): Promise<Store> {
  const { Pool } = await import('pg');
  const pool = new Pool({ connectionString });
  pool.on('error', (error) => console.error(`an idle connection to PostgreSQL failed: ${error.message}`));
  await pool.query(SCHEMA);
  return {
    async put(uid, { id, seq, text }) {
      await pool.query(UPSERT, [uid, id, seq, text]);
    },
    async read(uid, { after, upTo, limit }) {
      const { rows } = await pool.query<Record<keyof Message, string>>(SELECT, [uid, after, upTo, limit]);
      return rows.map((row) => ({ ...row, seq: BigInt(row.seq) }));
    },
    close: () => pool.end(),
  };
}
