// The workspaces are spread over two PostgreSQL servers. The server that has a workspace's rows is its home.
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { SeqClient } from 'seqsvr/client';

export type Home = 'east' | 'west';

/** Each table has the primary key (workspace, id), both text. Parents come first, because a move copies in order. */
export const TABLES = ['projects', 'issues', 'comments'];

/** The mark raises this SQLSTATE in a database that a workspace has left or is leaving. */
const MOVED = '55000';
/** A call waits about 10 s for a move to end. */
const ATTEMPTS_MAX = 50;
const RETRY_AFTER_MS = 200;

export const client = SeqClient.lazy({ endpoints: (process.env['SEQSVR_ENDPOINTS'] ?? '127.0.0.1:7070').split(',') });

/** This database has the table `workspaces (name, home)`. */
export const primary = openPool(process.env['DATABASE_URL']);
export const shards: Record<Home, pg.Pool> = {
  east: openPool(process.env['EAST_URL']),
  west: openPool(process.env['WEST_URL']),
};

/** This cache needs no expiry, because a former home refuses the workspace's reads and writes. */
const homes = new Map<string, Home>();

export async function lookUpHome(workspace: string): Promise<Home> {
  return (await primary.query('SELECT home FROM workspaces WHERE name = $1', [workspace])).rows[0].home;
}

/** Calls `use` with the workspace's home. If that database refuses the workspace, it looks the home up again. */
export async function atHome<T>(workspace: string, use: (home: Home) => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    const home = homes.get(workspace) ?? (await lookUpHome(workspace));
    homes.set(workspace, home);
    try {
      return await use(home);
    } catch (error) {
      if (!hasCode(error, MOVED) || attempt === ATTEMPTS_MAX) throw error;
      homes.delete(workspace);
      await sleep(RETRY_AFTER_MS);
    }
  }
}

/** Tells whether an error or one of its causes has this SQLSTATE. */
export function hasCode(error: unknown, code: string): boolean {
  return error instanceof Error && (('code' in error && error.code === code) || hasCode(error.cause, code));
}

function openPool(connectionString: string | undefined): pg.Pool {
  const pool = new pg.Pool({ connectionString, connectionTimeoutMillis: 5_000, query_timeout: 9_000 });
  return pool.on('error', console.error);
}
