import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { run } from './run.ts';
import { type Sql, type SqlAddress, SqlPool, sqlStateOf, type SqlValue } from './sql-pool.ts';
import type { SqlServer } from './sql-server.ts';
import { blocksOf } from '../blocks.ts';
import { projectRoot } from '../project-root.ts';

export const MARK_FOLDER = join(projectRoot, 'mark');

let databaseCount = 0;

/** A new test database, with helpers that run the commands of the mark in the server's SQL dialect. */
export class Database {
  readonly server: SqlServer;
  readonly address: SqlAddress;
  readonly isPostgres: boolean;
  readonly admin: SqlPool;
  readonly #pools: SqlPool[] = [];

  private constructor(server: SqlServer, name: string) {
    this.server = server;
    this.address = { ...server.address, database: name };
    this.isPostgres = server.address.product === 'PostgreSQL';
    this.admin = this.connect();
  }

  static async create(server: SqlServer): Promise<Database> {
    const name = `chat_${++databaseCount}`;
    await using pool = new SqlPool(server.address);
    await pool.query(`CREATE DATABASE ${name}`);
    return new Database(server, name);
  }

  /** Opens one session, or a pool of `size`, until the database is disposed. */
  connect({ size = 1, user = this.address.user } = {}): SqlPool {
    const pool = new SqlPool({ ...this.address, user }, size);
    this.#pools.push(pool);
    return pool;
  }

  async createTable(name = 'messages', counterType = 'varchar(64)'): Promise<void> {
    await this.admin.query(`CREATE TABLE ${name} (inbox ${counterType}, id varchar(64), seq bigint, body text,
      views int, UNIQUE (inbox, id)); CREATE INDEX ${name}_by_seq ON ${name} (inbox, seq)`);
  }

  /** Runs the SQL file, which `edit` can change first. `folder` can be that of a release. */
  async install(edit = (sql: string) => sql, folder = MARK_FOLDER): Promise<void> {
    const file = join(folder, this.isPostgres ? 'mark-postgresql.sql' : 'mark-mysql.sql');
    await this.runScript(edit(readFileSync(file, 'utf8')));
  }

  async runScript(sql: string): Promise<void> {
    const client = this.isPostgres ? 'psql chat -v ON_ERROR_STOP=1' : 'mysql chat';
    // A dump is too large for an environment variable.
    using folder = mkdtempDisposableSync(join(tmpdir(), 'seqsvr-script-'));
    writeFileSync(join(folder.path, 'script.sql'), sql);
    await this.shell(`${client} < '${folder.path}/script.sql'`);
  }

  /** Runs the `protect` procedure for a table, and returns the output of the commands. */
  protect({
    feed = 'inboxes',
    table = 'messages',
    counter = 'inbox',
    seq = 'seq',
    ignored = '',
  } = {}): Promise<string> {
    return this.#call('protect', [feed, table, counter, seq, ignored]);
  }

  unprotect(table: string): Promise<string> {
    return this.#call('unprotect', ['inboxes', table]);
  }

  /** Runs shell commands as they appear in the manual, with this database in place of `chat`. */
  async shell(commands: string, { sql = '', user = this.address.user, cwd = MARK_FOLDER } = {}): Promise<string> {
    const login = this.isPostgres ? `--username=${user}` : `--user=${user}`;
    const quoted = (words: readonly string[]) =>
      [...words, login, this.address.database].map((word) => `'${word}'`).join(' ');
    const [client, dump] = this.isPostgres ? ['psql', 'pg_dump'] : ['mysql', 'mysqldump'];
    const alias = `${client}() { shift; ${quoted(this.server.client)} "$@"; }
      ${dump}() { shift; ${quoted(this.#dumpCommand())} "$@"; }`;
    return run(['bash', '-eo', 'pipefail', '-c', `${alias}\n${commands}`], { cwd, env: { SQL: sql } });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#pools.map((opened) => opened[Symbol.asyncDispose]()));
    await using pool = new SqlPool(this.server.address);
    await pool.query(`DROP DATABASE ${this.address.database}`);
  }

  /** Returns the dump command. The system's `mariadb-dump` is used for all MariaDB versions. */
  #dumpCommand(): string[] {
    const [client, ...flags] = this.server.client;
    if (this.isPostgres) return [join(dirname(client), 'pg_dump'), ...flags.filter((flag) => flag.startsWith('--'))];
    // A dump with GTIDs cannot be restored on the server that made it.
    return this.address.product === 'MySQL'
      ? [`${client}dump`, ...flags, '--set-gtid-purged=OFF']
      : ['mariadb-dump', ...flags];
  }

  #call(procedure: string, args: readonly string[]): Promise<string> {
    const quote = (text: string) => `'${text.replaceAll(this.isPostgres ? /'/g : /['\\]/g, '$&$&')}'`;
    const call = `${procedure}(${args.map(quote).join()})`;
    return this.isPostgres
      ? this.shell('psql chat -c "$SQL" 2>&1', { sql: `CALL seqsvr_mark.${call}` })
      : this.shell('mysql chat --raw -e "$SQL" | mysql chat', { sql: `CALL seqsvr_mark_${call}` });
  }
}

export function raise(
  db: SqlPool,
  upTo: SqlValue,
  { inbox = 'ada', feed = 'inboxes' }: { inbox?: SqlValue; feed?: string } = {},
): Promise<unknown> {
  return db.query(`CALL seqsvr_mark${db.product === 'PostgreSQL' ? '.' : '_'}raise_${feed}(?, ?)`, inbox, upTo);
}

/** Passes a JSON batch to the feed's `try_raise`, and returns its column `marks` as the driver does. */
export async function tryRaise(db: SqlPool, batch: string, { feed = 'inboxes' } = {}): Promise<string> {
  const rows = await db.query(`CALL seqsvr_mark${db.product === 'PostgreSQL' ? '.' : '_'}try_raise_${feed}(?)`, batch);
  // MySQL answers a CALL with a list of result sets.
  return rows.flat()[0]!['marks'] as string;
}

/** Does tryRaise() without raising, as on a replica. */
export async function readMarks(db: SqlPool, batch: string, { feed = 'inboxes' } = {}): Promise<string> {
  const call =
    db.product === 'PostgreSQL'
      ? `SELECT seqsvr_mark.read_marks_${feed}(?) AS marks`
      : `CALL seqsvr_mark_read_marks_${feed}(?)`;
  return (await db.query(call, batch)).flat()[0]!['marks'] as string;
}

export function purge(
  db: Sql & Pick<SqlPool, 'product'>,
  condition: string,
  { feed = 'inboxes', inbox = 'ada', table = 'messages' } = {},
): Promise<unknown> {
  const call = `CALL seqsvr_mark${db.product === 'PostgreSQL' ? '.' : '_'}purge('${feed}', ?, ?, ?)`;
  return db.query(call, table, inbox, condition);
}

/** Takes one step of a counter's move, and returns its ticket. */
export async function moveStep(
  db: Sql & Pick<SqlPool, 'product'>,
  step: string,
  ticket: string,
  { id = 'ada', feed = 'inboxes' }: { id?: SqlValue; feed?: string } = {},
): Promise<string> {
  const call = `CALL seqsvr_mark${db.product === 'PostgreSQL' ? '.' : '_'}move(?, ?, ?, ?)`;
  const rows = await db.query(call, feed, Buffer.isBuffer(id) ? id : String(id), step, ticket);
  return rows.flat()[0]!['ticket'] as string;
}

export function insert(
  db: Sql,
  seq: number | bigint | null,
  { inbox = 'ada', table = 'messages' }: { inbox?: SqlValue; table?: string } = {},
): Promise<unknown> {
  return db.query(`INSERT INTO ${table} (inbox, id, seq, body) VALUES (?, ?, ?, 'hello')`, inbox, `id-${seq}`, seq);
}

/** Returns 'ok', or the SQLSTATE with which the statement failed. */
export async function outcomeOf(statement: Promise<unknown>): Promise<string> {
  try {
    await statement;
    return 'ok';
  } catch (error) {
    const state = sqlStateOf(error);
    if (state === undefined) throw error;
    return state;
  }
}

/** Returns the first code block of docs/mark.md that contains the text. */
export function markBlock(text: string): string {
  const blocks = blocksOf(readFileSync(join(projectRoot, 'docs/mark.md'), 'utf8'));
  const found = blocks.find((block) => block.text.includes(text));
  if (found === undefined) throw new Error(`docs/mark.md has no block with ${text}`);
  return found.text;
}
