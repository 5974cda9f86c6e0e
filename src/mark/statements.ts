import mysql from '../../mark/mark-mysql.json' with { type: 'json' };
import postgresql from '../../mark/mark-postgresql.json' with { type: 'json' };
import { invalid, show } from '../base/errors.ts';

/** The SQL of a database. MariaDB counts as 'mysql'. */
export type Dialect = 'postgresql' | 'mysql';

/** Names a table of a feed. */
export interface FeedTable {
  /** Up to 40 of a-z, 0-9 and _, beginning with a letter. Tables that share counters use one feed. */
  readonly feed: string;
  /** The exact name, such as `Message`, which can follow its schema and a dot. */
  readonly table: string;
}

/** Names a table and its columns. */
export interface ProtectOptions extends FeedTable {
  /** The column that holds the feed's id. */
  readonly counter: string;
  /** The column that holds the number. Default: 'seq'. */
  readonly seq?: string | undefined;
  /** The columns that devices never receive, and that can therefore change without a new number. Default: none. */
  readonly ignored?: readonly string[] | undefined;
}

export const MYSQL_INSTALLATION: readonly string[] = mysql;

/** The key of the advisory lock is "seqsvr" in ASCII. The Python library takes the same lock. */
const POSTGRESQL_LOCK = 'PERFORM pg_advisory_xact_lock(126879532283506)';

/**
 * Returns ONE statement that installs the mark and protects a table. It is therefore atomic on any connection, and
 * holds its lock until the caller's transaction ends. Throws INVALID_ARGUMENT.
 */
export function postgresqlProtection(options: ProtectOptions): string {
  return blockOf([...postgresql, `CALL seqsvr_mark.protect(${protectArguments('postgresql', options)})`]);
}

export function postgresqlRemoval(options: FeedTable): string {
  return blockOf([`CALL seqsvr_mark.unprotect(${tableArguments('postgresql', options)})`]);
}

/** Returns the SQL literals that the procedure `protect` takes. Throws INVALID_ARGUMENT. */
export function protectArguments(dialect: Dialect, options: ProtectOptions): string {
  const { counter, seq = 'seq', ignored = [] } = options;
  if (!Array.isArray(ignored) || ignored.some((name) => nameOf('an ignored column', name).includes(',')))
    throw invalid(`ignored must be a list of names without commas, got ${show(ignored)}`);
  const columns = [nameOf('counter', counter), nameOf('seq', seq), ignored.join()];
  return [tableArguments(dialect, options), ...columns.map((text) => literalOf(dialect, text))].join(', ');
}

/** Returns the SQL literals that the procedure `unprotect` takes. Throws INVALID_ARGUMENT. */
export function tableArguments(dialect: Dialect, { feed, table }: FeedTable): string {
  const name = nameOf('table', table);
  // PostgreSQL parses the table's name as SQL, and would turn `Message` into `message`.
  const target = dialect === 'mysql' || name.startsWith('"') ? name : name.split('.').map(identifierOf).join('.');
  return `${literalOf(dialect, nameOf('feed', feed))}, ${literalOf(dialect, target)}`;
}

function blockOf(statements: readonly string[]): string {
  return `DO $seqsvr_mark$ BEGIN\n\n${[POSTGRESQL_LOCK, ...statements].join(';\n\n')};\n\nEND $seqsvr_mark$`;
}

function nameOf(what: string, name: unknown): string {
  if (typeof name !== 'string' || name === '') throw invalid(`${what} must be a name, got ${show(name)}`);
  return name;
}

function identifierOf(name: string): string {
  return /^[a-z_][a-z\d_]*$/.test(name) ? name : `"${name.replaceAll('"', '""')}"`;
}

/** Unusual text is written in hexadecimal, which no SQL mode, enclosing quote or tool's placeholder can change. */
function literalOf(dialect: Dialect, text: string): string {
  if (/^[\w.,"]*$/.test(text)) return `'${text}'`;
  const hex = Buffer.from(text).toString('hex');
  return dialect === 'mysql' ? `_utf8mb4 x'${hex}'` : `E'${hex.replaceAll(/../g, '\\x$&')}'`;
}
