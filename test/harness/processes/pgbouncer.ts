import { chmodSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { freePort } from '../ports.ts';
import { until } from '../until.ts';
import { findProgram } from './find-program.ts';
import { GuardedProcess } from './guarded-process.ts';
import { type SqlAddress, SqlPool } from './sql-pool.ts';
import { temporaryFolder } from '../temporary-folder.ts';

const START_LIMIT_MS = 30_000;

export interface PgBouncer {
  readonly port: number;
  readonly stop: () => Promise<void>;
}

/**
 * Starts PgBouncer on loopback in front of a server's databases, in transaction mode with its other defaults. Returns
 * undefined if it is not installed.
 */
export async function startPgBouncer(server: SqlAddress): Promise<PgBouncer | undefined> {
  const program = findProgram('pgbouncer');
  if (program === undefined) return undefined;
  const [folder, port] = [temporaryFolder(), await freePort()];
  const [configFile, usersFile] = [join(folder, 'pgbouncer.ini'), join(folder, 'users.txt')];
  const config = [
    '[databases]',
    `* = host=127.0.0.1 port=${server.port}`,
    '[pgbouncer]',
    'listen_addr = 127.0.0.1',
    `listen_port = ${port}`,
    'unix_socket_dir =',
    'auth_type = trust',
    `auth_file = ${usersFile}`,
    'pool_mode = transaction',
    // PgBouncer refuses to run as root.
    ...(userInfo().uid === 0 ? ['user = nobody'] : []),
  ];
  chmodSync(folder, 0o711);
  writeFileSync(configFile, `${config.join('\n')}\n`);
  writeFileSync(usersFile, `"${server.user}" ""\n`);
  const pooler = new GuardedProcess({ program, args: [configFile], logFile: join(folder, 'log') });
  const stop = () => pooler.stop();
  try {
    await using pool = new SqlPool({ ...server, port });
    await until(`PgBouncer answers on port ${port}`, START_LIMIT_MS, () => pool.query('SELECT'));
  } catch (error) {
    console.error(pooler.lastWords());
    await stop();
    throw error;
  }
  return { port, stop };
}
