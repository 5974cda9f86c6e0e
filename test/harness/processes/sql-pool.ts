import mysql from 'mysql2/promise';
import pg from 'pg';

/** The SQLSTATE of a session that a test has ended with pg_terminate_backend(). */
const TERMINATED = '57P01';

export type Product = 'PostgreSQL' | 'MySQL' | 'MariaDB';
export type SqlValue = string | number | bigint | Buffer | null;
type Rows = Record<string, unknown>[];

/** A login without a password, on loopback. */
export interface SqlAddress {
  readonly product: Product;
  readonly port: number;
  readonly user: string;
  readonly database: string;
}

export interface Sql {
  /**
   * With values, runs one prepared statement with `?` placeholders. Without values, `sql` may hold several statements.
   */
  query(sql: string, ...values: SqlValue[]): Promise<Rows>;
}

interface Connection extends Sql {
  release(): void;
}

interface Driver {
  connect(): Promise<Connection>;
  end(): Promise<void>;
}

/**
 * A connection pool for PostgreSQL, MySQL or MariaDB. A pool of size 1 is one session, which survives failed
 * statements.
 */
export class SqlPool implements Sql {
  readonly product: Product;
  readonly #driver: Driver;

  constructor(address: SqlAddress, size = 1) {
    this.product = address.product;
    this.#driver = (address.product === 'PostgreSQL' ? openPostgres : openMySql)(address, size);
  }

  async query(sql: string, ...values: SqlValue[]): Promise<Rows> {
    const connection = await this.#driver.connect();
    return connection.query(sql, ...values).finally(() => connection.release());
  }

  /** Commits unless `work` fails. `lastSql` is sent in one round trip with the COMMIT. */
  async transaction(
    work: (db: Sql & Pick<SqlPool, 'product'>) => Promise<unknown>,
    { lastSql }: { readonly lastSql?: string } = {},
  ): Promise<void> {
    const connection = await this.#driver.connect();
    try {
      await connection.query('BEGIN');
      await work({ product: this.product, query: (sql, ...values) => connection.query(sql, ...values) });
      await connection.query(lastSql === undefined ? 'COMMIT' : `${lastSql}; COMMIT`);
    } catch (error) {
      await connection.query('ROLLBACK');
      throw error;
    } finally {
      connection.release();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#driver.end();
  }
}

/** Returns the SQLSTATE of a database's error, or MySQL's error number if that is the generic HY000. */
export function sqlStateOf(error: unknown): string | undefined {
  if (error instanceof pg.DatabaseError) return error.code;
  const { sqlState, errno } = error as { sqlState?: string; errno?: number };
  return sqlState === 'HY000' ? String(errno) : sqlState;
}

function openPostgres({ port, user, database }: SqlAddress, size: number): Driver {
  const pool = new pg.Pool({ host: '127.0.0.1', port, user, database, max: size, idleTimeoutMillis: 0 });
  const names = new Map<string, string>();
  // end() returns before the sockets close, so a server that stops next can still reset them.
  pool.on('error', (error) => {
    if (!pool.ending && sqlStateOf(error) !== TERMINATED) throw error;
  });
  return {
    async connect() {
      const client = await pool.connect();
      return {
        async query(sql, ...values) {
          try {
            if (values.length === 0) return (await client.query(sql)).rows;
            const name = names.get(sql) ?? `statement ${names.size}`;
            names.set(sql, name);
            let count = 0;
            return (await client.query({ name, text: sql.replaceAll('?', () => `$${++count}`), values })).rows;
          } catch (error) {
            // PostgreSQL reports an error BEFORE it releases the transaction's locks. An empty query waits for the
            // release.
            await Promise.allSettled([client.query('')]);
            throw error;
          }
        },
        release: () => client.release(),
      };
    },
    end: () => pool.end(),
  };
}

function openMySql({ port, user, database }: SqlAddress, size: number): Driver {
  const settings = { connectionLimit: size, multipleStatements: true, supportBigNumbers: true, trace: false };
  const pool = mysql.createPool({ host: '127.0.0.1', port, user, database, ...settings });
  return {
    async connect() {
      const connection = await pool.getConnection();
      return {
        async query(sql, ...values) {
          const [rows] = await (values.length === 0 ? connection.query(sql) : connection.execute(sql, values));
          return rows as Rows;
        },
        release: () => connection.release(),
      };
    },
    end: () => pool.end(),
  };
}
