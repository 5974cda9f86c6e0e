import { rmSync } from 'node:fs';
import { findInstalled, findProgram } from './find-program.ts';
import { findMySql, startMySql } from './mysql.ts';
import { type PostgresServer, startPostgresServer } from './postgres.ts';
import type { Command } from './run.ts';
import { type Product, type SqlAddress, SqlPool } from './sql-pool.ts';
import { temporaryFolder } from '../temporary-folder.ts';

export interface SqlServer {
  /** The administrator's login to the empty database `chat`. */
  readonly address: SqlAddress;
  /** The command-line client with the flags of that login, but without the database. */
  readonly client: Command;
  /** Starts a replica, and exists only for PostgreSQL. Stopping the primary also stops the replica. */
  readonly startReplica?: () => Promise<PostgresServer>;
  readonly stop: () => Promise<void>;
}

interface ServerOptions {
  /** One of the additional versions that `.ci/install` installs. */
  readonly version?: string | undefined;
  /** Additional server flags, which apply only to MySQL and MariaDB. */
  readonly flags?: readonly string[];
}

/** Starts a database for tests that run on several products. Returns undefined if it is not installed. */
export async function startSqlServer(product: Product, options: ServerOptions = {}): Promise<SqlServer | undefined> {
  const folder = temporaryFolder();
  const remove = (): void => rmSync(folder, { recursive: true, force: true });
  let server: SqlServer | undefined;
  try {
    server = await (product === 'PostgreSQL' ? startPostgres(folder, options) : startInnoDb(product, folder, options));
    if (server === undefined) return undefined;
    const { stop } = server;
    return { ...server, stop: () => stop().finally(remove) };
  } finally {
    if (server === undefined) remove();
  }
}

async function startPostgres(folder: string, { version }: ServerOptions): Promise<SqlServer | undefined> {
  const [postgres, psql] = ['postgres', 'psql'].map((name) =>
    version ? findInstalled(`postgresql-${version}`, name) : findProgram(name),
  );
  if (postgres === undefined || psql === undefined) return undefined;
  const primary = await startPostgresServer(postgres, folder);
  const servers = [primary];
  const address = { product: 'PostgreSQL', port: primary.port, user: primary.user, database: 'chat' } as const;
  await using pool = new SqlPool({ ...address, database: 'postgres' });
  await pool.query('CREATE DATABASE chat');
  return {
    address,
    client: [psql, '-Xq', '--host=127.0.0.1', `--port=${primary.port}`, `--username=${primary.user}`],
    async startReplica() {
      const replica = await startPostgresServer(postgres, folder, primary);
      servers.unshift(replica);
      return replica;
    },
    async stop() {
      for (const server of servers) await server.stop();
    },
  };
}

async function startInnoDb(
  product: 'MySQL' | 'MariaDB',
  folder: string,
  { version, flags }: ServerOptions,
): Promise<SqlServer | undefined> {
  const programs = findMySql(product, version);
  if (programs === undefined) return undefined;
  const { port, connection, run, stop } = await startMySql(programs, folder, flags);
  await run('CREATE DATABASE chat');
  return { address: { product, port, user: 'root', database: 'chat' }, client: [programs.client, ...connection], stop };
}
