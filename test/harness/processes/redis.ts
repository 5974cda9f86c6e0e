import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { GuardedProcess } from './guarded-process.ts';
import { freePorts } from '../ports.ts';
import { until } from '../until.ts';

const START_LIMIT_MS = 20_000;
/**
 * The append-only file is synced every second and never rewritten, because a rewrite would take a processor from the
 * server.
 */
const SETTINGS = {
  bind: '127.0.0.1',
  save: '',
  appendonly: 'yes',
  appendfsync: 'everysec',
  'auto-aof-rewrite-percentage': 0,
};

/** PEM files for both ends of a connection. */
export interface RedisTls {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

export interface RedisOptions {
  /** If this is set, the server accepts only TLS connections. */
  readonly tls?: RedisTls | undefined;
  /** Further lines of redis.conf. */
  readonly settings?: Readonly<Record<string, string | number>>;
}

export interface RedisServer {
  readonly port: number;
  readonly pid: number;
  stop(): Promise<void>;
}

/** Starts one redis-server on loopback, with its data below `folder`, and waits until it accepts connections. */
export async function startRedis(program: string, folder: string, options: RedisOptions = {}): Promise<RedisServer> {
  const [port = 0] = await freePorts(1);
  const server = spawnRedis(program, mkdtempSync(join(folder, 'redis-')), { ...options, port });
  try {
    await until(
      `redis-server listens on port ${port}`,
      START_LIMIT_MS,
      () => /ready to accept connections/i.test(server.lastWords()) || undefined,
    );
  } catch (error) {
    console.error(server.lastWords());
    await server.stop();
    throw error;
  }
  return { port, pid: server.pid, stop: () => server.stop() };
}

/** Starts a redis-server with its data in `folder`, without waiting until it is ready. */
export function spawnRedis(
  program: string,
  folder: string,
  { port, tls, settings }: RedisOptions & { readonly port: number },
): GuardedProcess {
  const ports =
    tls === undefined
      ? { port }
      : { port: 0, 'tls-port': port, 'tls-ca-cert-file': tls.ca, 'tls-cert-file': tls.cert, 'tls-key-file': tls.key };
  const args = Object.entries({ ...SETTINGS, ...ports, dir: folder, ...settings }).flatMap(([name, value]) => [
    `--${name}`,
    String(value),
  ]);
  return new GuardedProcess({ program, args, logFile: join(folder, 'log') });
}
