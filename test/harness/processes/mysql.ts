import { mkdtempSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { freePorts } from '../ports.ts';
import { until } from '../until.ts';
import { findInstalled, findProgram } from './find-program.ts';
import { GuardedProcess } from './guarded-process.ts';
import { type Command, run } from './run.ts';

const START_LIMIT_MS = 60_000;

export interface MySqlPrograms {
  readonly server: string;
  readonly client: string;
  /** Creates a data folder whose root account has no password. */
  readonly initialize: Command;
}

export interface MySqlServer {
  readonly port: number;
  /** The flags with which the command-line client logs in as root, which has no password. */
  readonly connection: readonly string[];
  /** Runs statements as root, and returns what the client prints. */
  readonly run: (sql: string) => Promise<string>;
  readonly stop: () => Promise<void>;
}

/** Returns undefined if the product is not installed. */
export function findMySql(product: 'MySQL' | 'MariaDB', version?: string): MySqlPrograms | undefined {
  if (product === 'MySQL') {
    // Do not search the PATH, because Debian's `mysqld` and `mysql` are really MariaDB.
    const [server, client] = ['mysqld', 'mysql'].map((name) =>
      findInstalled(version ? `mysql-${version}` : 'mysql', name),
    );
    if (server === undefined || client === undefined) return undefined;
    return { server, client, initialize: [server, '--no-defaults', '--initialize-insecure'] };
  }
  const [server, client, installer] = ['mariadbd', 'mariadb', 'mariadb-install-db'].map((name) =>
    version ? findInstalled(`mariadb-${version}`, name) : findProgram(name),
  );
  if (server === undefined || client === undefined || installer === undefined) return undefined;
  const flags = ['--no-defaults', '--auth-root-authentication-method=normal', '--skip-test-db'];
  return { server, client, initialize: [installer, ...flags] };
}

/** Starts an empty MySQL or MariaDB with default settings on loopback, with its data below `folder`. */
export async function startMySql(
  { server, client, initialize }: MySqlPrograms,
  folder: string,
  flags: readonly string[] = [],
): Promise<MySqlServer> {
  const home = mkdtempSync(join(folder, 'mysql-'));
  const user = userInfo().uid === 0 ? ['--user=root'] : [];
  // A starting server deletes the temporary tables in its `tmpdir`, including those of other servers.
  const storage = [`--datadir=${join(home, 'data')}`, `--tmpdir=${home}`, ...user];
  await run([...initialize, ...storage]);
  const [port = 0] = await freePorts(1);
  // MySQL's X protocol would listen on a fixed port of every interface.
  const network = [`--port=${port}`, '--bind-address=127.0.0.1', `--socket=${home}/socket`, '--loose-mysqlx=OFF'];
  const process = new GuardedProcess({
    program: server,
    args: ['--no-defaults', ...storage, ...network, ...flags],
    logFile: join(home, 'log'),
  });
  const connection = ['--no-defaults', '--host=127.0.0.1', `--port=${port}`, '--user=root'];
  const runSql = (sql: string): Promise<string> => run([client, ...connection, '-e', sql]);
  try {
    await until(`${server} answers on port ${port}`, START_LIMIT_MS, () => runSql('SELECT 1'));
  } catch (error) {
    console.error(process.lastWords());
    await process.stop();
    throw error;
  }
  return { port, connection, run: runSql, stop: () => process.stop() };
}
