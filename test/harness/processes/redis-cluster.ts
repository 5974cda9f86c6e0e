import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Cluster, Redis } from 'ioredis';
import type { GuardedProcess } from './guarded-process.ts';
import { freePorts } from '../ports.ts';
import { type RedisTls, spawnRedis } from './redis.ts';
import { until } from '../until.ts';

const START_LIMIT_MS = 30_000;
const SLOTS = 16_384;
/** A Redis Cluster needs at least three masters. */
const MASTERS = 3;

export interface RedisCluster {
  readonly ports: readonly number[];
  readonly pids: readonly number[];
  /** A client with full permissions. */
  readonly client: Cluster;
  /** Kills one master, which makes a third of the keys unavailable. */
  readonly kill: (at: number) => Promise<void>;
  readonly stop: () => Promise<void>;
}

/**
 * Starts three masters on loopback. With `tls`, they accept only TLS and require a client certificate. `acl` holds the
 * arguments of ACL SETUSER for one user.
 */
export async function startRedisCluster(
  program: string,
  folder: string,
  { tls, acl }: { readonly tls?: RedisTls; readonly acl?: readonly string[] } = {},
): Promise<RedisCluster> {
  const ports = await freePorts(2 * MASTERS);
  const nodes = Array.from({ length: MASTERS }, (_, at) => ({
    port: ports[at] ?? 0,
    busPort: ports[at + MASTERS] ?? 0,
  }));
  const processes = nodes.map(({ port, busPort }) =>
    startNode(program, join(folder, `redis-${port}`), { port, busPort, tls }),
  );
  const secure = tls && { tls: { ca: readFileSync(tls.ca), cert: readFileSync(tls.cert), key: readFileSync(tls.key) } };
  const options = { host: '127.0.0.1', ...secure, maxRetriesPerRequest: 0 };
  const admins = nodes.map(
    ({ port }) => new Redis({ ...options, port, enableOfflineQueue: false, retryStrategy: () => 100 }),
  );
  for (const admin of admins) admin.on('error', () => undefined);
  const stop = async () => void (await Promise.all(processes.map((process) => process.stop())));
  try {
    for (const [at, admin] of admins.entries()) {
      await until(
        `the Redis at port ${nodes[at]?.port} answers`,
        START_LIMIT_MS,
        async () => (await admin.ping()) === 'PONG' || undefined,
      );
      const [first, next] = [at, at + 1].map((border) => Math.floor((SLOTS * border) / MASTERS));
      await admin.call('CLUSTER', 'ADDSLOTSRANGE', String(first), String((next ?? 0) - 1));
      if (acl !== undefined) await admin.call('ACL', 'SETUSER', ...acl);
      for (const { port, busPort } of nodes)
        await admin.call('CLUSTER', 'MEET', '127.0.0.1', String(port), String(busPort));
    }
    for (const admin of admins)
      await until('the Redis Cluster is one', START_LIMIT_MS, async () => {
        const info = await admin.cluster('INFO');
        return (/cluster_state:ok/.test(info) && info.includes(`cluster_size:${MASTERS}`)) || undefined;
      });
  } catch (error) {
    console.error(processes.map((process) => process.lastWords()).join('\n'));
    await stop();
    throw error;
  } finally {
    for (const admin of admins) admin.disconnect();
  }
  const client = new Cluster([{ host: '127.0.0.1', port: nodes[0]?.port ?? 0 }], { redisOptions: { ...secure } });
  client.on('error', () => undefined);
  return {
    ports: nodes.map(({ port }) => port),
    pids: processes.map(({ pid }) => pid),
    client,
    kill: async (at) => processes[at]?.stop(),
    stop: async () => {
      client.disconnect();
      await stop();
    },
  };
}

function startNode(
  program: string,
  folder: string,
  { port, busPort, tls }: { readonly port: number; readonly busPort: number; readonly tls: RedisTls | undefined },
): GuardedProcess {
  mkdirSync(folder);
  const settings = { 'cluster-enabled': 'yes', 'cluster-port': busPort, ...(tls && { 'tls-cluster': 'yes' }) };
  return spawnRedis(program, folder, { port, tls, settings });
}
