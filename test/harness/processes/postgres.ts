import { execFile } from 'node:child_process';
import { chmodSync, chownSync, mkdtempSync, readFileSync, realpathSync } from 'node:fs';
import { userInfo } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import { freePorts } from '../ports.ts';
import { until } from '../until.ts';
import { GuardedProcess } from './guarded-process.ts';

const START_LIMIT_MS = 30_000;
const INITDB_LIMIT_MS = 60_000;
const CONNECTIONS_MAX = 200;
/** The name of the PostgreSQL superuser. It is not an account of the operating system. */
const USER = 'bench';
/** PostgreSQL refuses to run as root, so tests that run as root start it under one of these accounts. */
const ACCOUNTS = ['postgres', 'nobody'];

type Owner = { readonly uid: number; readonly gid: number };

export interface PostgresServer {
  readonly port: number;
  /** The name of the server's superuser, which needs no password. */
  readonly user: string;
  readonly pid: number;
  readonly stop: () => Promise<void>;
}

/** Starts a server on loopback, with its data below `folder`. It is empty, or a streaming replica of `primary`. */
export async function startPostgresServer(
  program: string,
  folder: string,
  primary?: PostgresServer,
): Promise<PostgresServer> {
  const owner = userInfo().uid === 0 ? accountOf(ACCOUNTS) : undefined;
  const home = mkdtempSync(join(folder, 'postgres-'));
  if (owner !== undefined) chownSync(home, owner.uid, owner.gid);
  // The server's account must be able to reach its home folder. Mode 711 lets it traverse `folder` but not list it.
  if (owner !== undefined) chmodSync(folder, 0o711);
  const dataDir = join(home, 'data');
  const options = { cwd: home, timeout: INITDB_LIMIT_MS, ...owner };
  const [tool, flags] =
    primary === undefined
      ? ['initdb', ['--auth=trust', '-E', 'UTF8', '--locale=C']]
      : ['pg_basebackup', ['-h', '127.0.0.1', '-p', String(primary.port), '--write-recovery-conf', '-c', 'fast']];
  await promisify(execFile)(
    join(dirname(realpathSync(program)), tool),
    ['-D', dataDir, '-U', USER, '--no-sync', ...flags],
    options,
  );
  const [port = 0] = await freePorts(1);
  const settings = {
    port,
    listen_addresses: '127.0.0.1',
    unix_socket_directories: '',
    max_connections: CONNECTIONS_MAX,
    max_prepared_transactions: CONNECTIONS_MAX,
    synchronous_commit: 'on',
  };
  const server = new GuardedProcess({
    program,
    args: ['-D', dataDir, ...Object.entries(settings).flatMap(([name, value]) => ['-c', `${name}=${value}`])],
    logFile: join(folder, primary === undefined ? 'postgres.log' : 'replica.log'),
    owner,
    // SIGQUIT shuts down all of PostgreSQL's processes immediately. That is safe, because the data is no longer needed.
    signal: 'QUIT',
  });
  try {
    await until(`PostgreSQL answers on port ${port}`, START_LIMIT_MS, () => withClient(port, async () => true));
  } catch (error) {
    console.error(server.lastWords());
    await server.stop();
    throw error;
  }
  return { port, user: USER, pid: server.pid, stop: () => server.stop() };
}

async function withClient<Value>(port: number, run: (client: pg.Client) => Promise<Value>): Promise<Value> {
  const client = new pg.Client({ host: '127.0.0.1', port, user: USER, database: 'postgres' });
  await client.connect();
  try {
    return await run(client);
  } finally {
    await client.end();
  }
}

/** The first of these accounts that this machine has. Throws when there is none. */
function accountOf(names: readonly string[]): Owner {
  const entries = readFileSync('/etc/passwd', 'utf8')
    .split('\n')
    .map((line) => line.split(':'));
  const [found] = names.flatMap((name) => entries.filter(([account]) => account === name));
  if (found === undefined)
    throw new Error(`PostgreSQL does not run as root, and there is none of the accounts ${names.join(', ')}`);
  return { uid: Number(found[2]), gid: Number(found[3]) };
}
