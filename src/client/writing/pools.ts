import { invalid, show } from '../../base/errors.ts';
import { RolledBack } from '../errors.ts';

/** A `Pool` of the package `pg`. Both signatures of `connect` are here, so that TypeScript infers the connection. */
export interface PgPool<Tx> {
  readonly totalCount: number;
  /** Takes a connection for one transaction. */
  connect(): Promise<Tx>;
  /** The form with a callback is never used. */
  connect(callback: never): void;
}

/** A `Pool` of `mysql2/promise`. */
export interface Mysql2Pool<Tx> {
  readonly pool: unknown;
  /** Takes a connection for one transaction. */
  getConnection(): Promise<Tx>;
}

/** What the connections of both drivers have, and mysql2's `destroy`. */
interface PooledConnection {
  query(sql: string): Promise<{ readonly command?: string }>;
  release(isBroken?: boolean): void;
  destroy(): void;
  on(event: 'error', listener: () => void): void;
  off(event: 'error', listener: () => void): void;
}

/** Returns the `begin` of a pool. Throws INVALID_ARGUMENT for any other value. */
export function beginOf<Tx>(pool: PgPool<Tx> | Mysql2Pool<Tx>): (run: (tx: Tx) => Promise<unknown>) => Promise<void> {
  const isPg = 'totalCount' in Object(pool);
  if (!isPg && !('getConnection' in Object(pool) && 'pool' in pool))
    throw invalid(`begin must be a function, or a pool of pg or mysql2/promise, got ${show(pool)}`);
  return async (run) => {
    const tx = await ('totalCount' in pool ? pool.connect() : pool.getConnection());
    const connection = tx as PooledConnection;
    // Without a listener, pg ends the process when a connection breaks between two statements. The next one fails.
    const ignore = (): void => undefined;
    connection.on('error', ignore);
    let hasEnded = false;
    try {
      await connection.query('BEGIN');
      const [work] = await Promise.allSettled([run(tx)]);
      const { command } = await connection.query(work.status === 'fulfilled' ? 'COMMIT' : 'ROLLBACK');
      hasEnded = true;
      if (work.status === 'rejected') throw work.reason;
      if (command === 'ROLLBACK')
        throw new RolledBack(invalid('PostgreSQL rolled the transaction back, because its work ignored an SQL error'));
    } finally {
      // A connection whose transaction may be open must never be used again.
      if (hasEnded) connection.off('error', ignore);
      if (isPg || hasEnded) connection.release(!hasEnded);
      else connection.destroy();
    }
  };
}
