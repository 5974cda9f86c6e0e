import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Redis, type RedisOptions } from 'ioredis';
import { optional } from '../../src/base/errors.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import type { Network } from '../harness/network/network.ts';
import { portOf } from '../harness/ports.ts';
import { until } from '../harness/until.ts';
import { keysOf } from '../harness/cluster/fronted-clusters.ts';

export const HOSTS = ['host-1', 'host-2', 'host-3'] as const;
const REDIS_PORT = 6_379;
const SENTINEL_PORT = 26_379;
const START_LIMIT_MS = 60_000;
export const TUNED = {
  redis: ['min-replicas-to-write 1', 'min-replicas-max-lag 2'],
  sentinel: ['sentinel down-after-milliseconds counters 3000'],
};

/** A counter service on three hosts. */
export interface System {
  readonly key: string;
  /** The host that serves the key at first. */
  readonly primary: string;
  /** Whether callers use a number only after WAIT has confirmed it on a replica. */
  readonly usesWait?: boolean;
  /** The options of a client on a host. */
  optionsAt(host: string): RedisOptions;
  /** Kills the servers of the primary's host with SIGKILL. */
  killPrimary(): Promise<unknown>;
}

/** Where a system starts. It registers how to stop each part as soon as that part runs. */
export interface Site {
  readonly network: Network;
  readonly folder: string;
  readonly onStop: (stop: () => Promise<unknown>) => void;
}

/**
 * A store and an AllocSvr on each host, with default settings. The primary's host has both the key's owner and the Raft
 * leader. `program` is the main.js of a release, and defaults to this build's.
 */
export async function startSeqsvr({ network, folder, onStop }: Site, program?: string): Promise<System> {
  const hostOf = (node: string): string => node.replace(/^\w+/, 'host');
  const nodeAt = (host: string, role: string): string => host.replace('host', role);
  const cluster = await TestCluster.start({
    ...optional('program', program),
    parentFolder: folder,
    extraPorts: ['redisListen'],
    placeOf: (node) => ({ host: network.hostOf(hostOf(node)), prefix: network.prefixOf(hostOf(node)) }),
  });
  onStop(() => cluster.dispose());
  await until('the AllocSvrs have equal shares', START_LIMIT_MS, async () => {
    const shares = await Promise.all(
      cluster.allocNames.map(async (name) => (await cluster.allocStatus(name)).sectionCount),
    );
    return Math.min(...shares) >= 0.9 * Math.max(...shares) || undefined;
  });
  const primary = hostOf(await cluster.leader());
  return {
    key: (await keysOf(cluster, nodeAt(primary, 'alloc')))('orders'),
    primary,
    optionsAt: (host) => ({
      host: network.hostOf(host),
      port: portOf(cluster.addressOf(nodeAt(host, 'alloc'), 'redisListen')),
    }),
    killPrimary: () => Promise.all(['store', 'alloc'].map((role) => cluster.kill(nodeAt(primary, role)))),
  };
}

/** A Redis server and a sentinel on each host, with a quorum of two. The lines are added to their default configs. */
export async function startSentinel(
  site: Site,
  lines: { readonly redis: readonly string[]; readonly sentinel: readonly string[] },
): Promise<System> {
  const { network } = site;
  const [primary] = HOSTS;
  const source = `${network.hostOf(primary)} ${REDIS_PORT}`;
  const servers = HOSTS.map((host) =>
    startServer(site, host, REDIS_PORT, [...(host === primary ? [] : [`replicaof ${source}`]), ...lines.redis]),
  );
  await untilInfo(network.hostOf(primary), REDIS_PORT, /state=online[^]*state=online/);
  const sentinels = HOSTS.map((host) =>
    startServer(site, host, SENTINEL_PORT, [`sentinel monitor counters ${source} 2`, ...lines.sentinel]),
  );
  for (const host of HOSTS) await untilInfo(network.hostOf(host), SENTINEL_PORT, /status=ok.*slaves=2,sentinels=3/);
  return {
    key: 'orders',
    primary,
    optionsAt: (own) => ({
      name: 'counters',
      sentinels: [own, ...HOSTS.filter((host) => host !== own)].map((host) => ({
        host: network.hostOf(host),
        port: SENTINEL_PORT,
      })),
      // Otherwise the client keeps waiting for the silent primary after the failover.
      failoverDetector: true,
    }),
    killPrimary: () => Promise.all([servers[0]?.stop(), sentinels[0]?.stop()]),
  };
}

function startServer(
  { network, folder, onStop }: Site,
  host: string,
  port: number,
  lines: readonly string[],
): GuardedProcess {
  const dir = join(folder, `${host}-${port}`);
  const config = join(dir, 'redis.conf');
  mkdirSync(dir);
  writeFileSync(
    config,
    [`bind ${network.hostOf(host)}`, `port ${port}`, 'protected-mode no', `dir "${dir}"`, ...lines, ''].join('\n'),
  );
  const [program = '', ...args] = [
    ...network.prefixOf(host),
    'redis-server',
    config,
    ...(port === SENTINEL_PORT ? ['--sentinel'] : []),
  ];
  const server = new GuardedProcess({ program, args, logFile: join(dir, 'log') });
  onStop(() => server.stop());
  return server;
}

async function untilInfo(host: string, port: number, pattern: RegExp): Promise<void> {
  // until() reports the errors of the command.
  const redis = new Redis({ host, port }).on('error', () => undefined);
  await until(
    `INFO of ${host}:${port} matches ${pattern}`,
    START_LIMIT_MS,
    async () => pattern.test(await redis.info()) || undefined,
  ).finally(() => redis.disconnect());
}
