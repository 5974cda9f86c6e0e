import { execFile } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { GuardedProcess } from './guarded-process.js';
import { freePorts } from '../ports.js';
import { until } from '../until.js';

const START_LIMIT_MS = 30_000;

export interface MariaDbServer {
  /** What a client of MySQL is given to get there. */
  readonly connection: readonly string[];
  /** Runs statements, and gives what the client prints. */
  readonly run: (sql: string) => Promise<string>;
  readonly stop: () => Promise<void>;
}

/**
 * One that answers on loopback, with its data below `folder`. It has no table of users, so anybody may do anything, and
 * nothing need be installed first.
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
