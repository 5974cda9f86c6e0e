import { execFile } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { GuardedProcess } from './guarded-process.ts';
import { freePorts } from '../ports.ts';
import { until } from '../until.ts';

const START_LIMIT_MS = 30_000;

export interface MariaDbServer {
  /** The flags with which a MySQL command-line client connects to this server. */
  readonly connection: readonly string[];
  /** Runs SQL statements, and returns the client's output. */
  readonly run: (sql: string) => Promise<string>;
  readonly stop: () => Promise<void>;
}

/**
 * Starts MariaDB on loopback, with its data below `folder`. It runs without grant tables, so every client has all
 * privileges and the data directory needs no initialization.
 */
export async function startMariaDb(
  { server, client }: { readonly server: string; readonly client: string },
  folder: string,
): Promise<MariaDbServer> {
  const [port = 0] = await freePorts(1);
  const dataDir = join(folder, 'mariadb');
  mkdirSync(dataDir);
  const settings = { datadir: dataDir, port, 'bind-address': '127.0.0.1', socket: join(folder, 'mariadb.sock') };
  const flags = ['--no-defaults', '--skip-grant-tables', ...(userInfo().uid === 0 ? ['--user=root'] : [])];
  const process = new GuardedProcess({
    program: server,
    args: [...flags, ...Object.entries(settings).map(([name, value]) => `--${name}=${value}`)],
    logFile: join(folder, 'mariadb.log'),
  });
  const connection = ['--no-defaults', '--host=127.0.0.1', `--port=${port}`];
  const run = async (sql: string): Promise<string> =>
    (await promisify(execFile)(client, [...connection, '-e', sql])).stdout;
  try {
    await until(`MariaDB answers on port ${port}`, START_LIMIT_MS, () => run('SELECT 1'));
  } catch (error) {
    console.error(process.lastWords());
    await process.stop();
    throw error;
  }
  return { connection, run, stop: () => process.stop() };
}
