/**
 * Installs the mark from a migration, or when an application starts.
 *
 * @module seqsvr/mark
 */
import { invalid, SeqError, show } from '../base/errors.ts';
import {
  type Dialect,
  type FeedTable,
  MYSQL_INSTALLATION,
  postgresqlProtection,
  postgresqlRemoval,
  protectArguments,
  type ProtectOptions,
  tableArguments,
} from './statements.ts';

export type { Dialect, FeedTable, ProtectOptions };

/** A Pool or Client of `pg`, or a pool or connection of `mysql2/promise`. */
export interface MarkDriver {
  /** Runs a statement. */
  query(sql: string): PromiseLike<unknown>;
}

/** Any other way to run statements, such as an ORM's migration. On MySQL, it must keep to ONE connection. */
export interface MarkSession {
  /** The SQL that the database speaks. */
  readonly dialect: Dialect;
  /** Runs one statement unchanged, and returns its rows as objects. On MySQL, it can return a list of result sets. */
  query(sql: string): PromiseLike<unknown>;
}

interface MySqlPool {
  getConnection(): Promise<MarkDriver & { release(): void }>;
}

/** The lock of one database. Its name has at most 64 characters, and the Python library takes the same lock. */
const MYSQL_LOCK = "LEFT(CONCAT('seqsvr_mark.', DATABASE()), 64)";
const LOCK_WAIT_S = 600;

/**
 * Installs or upgrades the mark, and protects one table. Repeating it keeps the marks, and concurrent calls take turns.
 * On PostgreSQL, it joins an open transaction. On MySQL, it commits one, as any change of the schema does.
 * Throws INVALID_ARGUMENT, the database's error, or on MySQL TIMEOUT after 10 minutes behind another call.
 */
export async function protect(db: MarkDriver | MarkSession, options: ProtectOptions): Promise<void> {
  if (dialectOf(db) === 'postgresql') await db.query(postgresqlProtection(options));
  else
    await changeMySql(db, MYSQL_INSTALLATION, `seqsvr_mark_protect_statements(${protectArguments('mysql', options)})`);
}

/** Removes a table's triggers, and with a feed's last table its marks and procedures. It throws as protect() does. */
export async function unprotect(db: MarkDriver | MarkSession, options: FeedTable): Promise<void> {
  if (dialectOf(db) === 'postgresql') await db.query(postgresqlRemoval(options));
  else await changeMySql(db, [], `seqsvr_mark_unprotect_statements(${tableArguments('mysql', options)})`);
}

function dialectOf(db: MarkDriver | MarkSession): Dialect {
  if (typeof db?.query === 'function' && !('promise' in db)) {
    if ('dialect' in db) {
      if (db.dialect === 'postgresql' || db.dialect === 'mysql') return db.dialect;
      throw invalid(`dialect must be 'postgresql' or 'mysql', got ${show(db.dialect)}`);
    }
    if ('execute' in db) return 'mysql';
    if ('connect' in db) return 'postgresql';
  }
  throw invalid('db must be a pool or connection of pg or mysql2/promise, or { dialect, query }');
}

/** A procedure cannot create triggers, so `call` returns the statements that do. */
async function changeMySql(db: MarkDriver, installation: readonly string[], call: string): Promise<void> {
  const lent = 'getConnection' in db && !('dialect' in db) ? await (db as MySqlPool).getConnection() : undefined;
  const query = async (sql: string) => [await (lent ?? db).query(sql)];
  try {
    const [isLocked] = columnOf(await query(`SELECT GET_LOCK(${MYSQL_LOCK}, ${LOCK_WAIT_S}) AS locked`), 'locked');
    if (Number(isLocked) !== 1)
      throw new SeqError('TIMEOUT', `another session has held the mark's lock for ${LOCK_WAIT_S} s`, {
        definite: true,
      });
    try {
      await query('SET @seqsvr_mark_mode = @@sql_mode');
      for (const sql of installation) await query(sql);
      for (const sql of columnOf(await query(`CALL ${call}`), 'statement')) await query(String(sql));
    } finally {
      // A script that fails leaves its table locks and its SQL mode on the connection.
      await query('UNLOCK TABLES');
      await query('SET sql_mode = @seqsvr_mark_mode');
      await query(`DO RELEASE_LOCK(${MYSQL_LOCK})`);
    }
  } finally {
    lent?.release();
  }
}

/** Drivers nest the rows in lists, beside the descriptions of their columns. */
function columnOf(result: unknown[], column: string): unknown[] {
  const values = result.flat(3).flatMap((row) => (row as Record<string, unknown> | undefined)?.[column] ?? []);
  if (values.length === 0) throw invalid(`query must return rows as objects, but none has the column ${column}`);
  return values;
}
