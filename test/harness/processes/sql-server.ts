import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { findProgram } from './find-program.js';
import { findMySql, startMySql } from './mysql.js';
import { type PostgresServer, startPostgresServer } from './postgres.js';
import type { Command } from './run.js';
import { type Product, type SqlAddress, SqlPool } from './sql-pool.js';

export interface SqlServer {
  /** The administrator's login to the empty database `chat`. */
  readonly address: SqlAddress;
  /** The command-line client with the flags of that login, but without the database. */
  readonly client: Command;
  /** Only PostgreSQL has it. The replica stops with the primary at the latest. */
  readonly startReplica?: () => Promise<PostgresServer>;
  readonly stop: () => Promise<void>;
}

/** Starts a database for tests that run on several products. Returns undefined if it is not installed. */
export async function startSqlServer(
  product: Product,
  mySqlFlags: readonly string[] = [],
): Promise<SqlServer | undefined> {
  const folder = mkdtempSync(join(tmpdir(), 'seqsvr-sql-'));
  const remove = (): void => rmSync(folder, { recursive: true, force: true });
  let server: SqlServer | undefined;
  try {
    server = await (product === 'PostgreSQL' ? startPostgres(folder) : startInnoDb(product, folder, mySqlFlags));
    if (server === undefined) return undefined;
    const { stop } = server;
    return { ...server, stop: () => stop().finally(remove) };
  } finally {
    if (server === undefined) remove();
  }
}

async function startPostgres(folder: string): Promise<SqlServer | undefined> {
  const [postgres, psql] = ['postgres', 'psql'].map(findProgram);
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
  flags: readonly string[],
): Promise<SqlServer | undefined> {
  const programs = findMySql(product);
  if (programs === undefined) return undefined;
  const server = join(folder, product);
  writeFileSync(server, `#!/bin/sh\nexec '${programs.server}' "$@" ${flags.join(' ')}\n`, { mode: 0o755 });
  const { port, connection, run, stop } = await startMySql({ ...programs, server }, folder);
  await run('CREATE DATABASE chat');
  return { address: { product, port, user: 'root', database: 'chat' }, client: [programs.client, ...connection], stop };
}
