import { systemClock } from '../../../src/base/clock.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import { PlacementServiceService } from '../../../src/rpc/gen/seqsvr/v1/placement.ts';
import { type ClusterOptions, TestCluster } from '../../harness/cluster/cluster.ts';
import { pause, until } from '../../harness/until.ts';
import type { Stage } from '../stage.ts';
import type { Server } from './server.ts';

/** The default. */
export const UIDS_PER_SECTION = 100_000;
/** The key sections follow those of the 2^32 default uids. */
const FIRST_KEY_SECTION = Math.ceil(2 ** 32 / UIDS_PER_SECTION);
/** A move is over after this time. Polling earlier would disturb it. */
const MOVE_MS = 1_000;
const EVEN_SHARE = 0.8;
const SPREAD_LIMIT_MS = 90_000;
const ADMIN_LIMIT_MS = 10_000;
const PORTS = { seqsvr: undefined, redis: 'redisListen', http: 'httpListen' } as const;

export type OurProtocol = keyof typeof PORTS;

/** Starts a cluster with its data on disk, which the stage stops. */
export async function startCluster(
  stage: Stage,
  options: ClusterOptions & { readonly allocs: number },
  prepare = (all: ClusterOptions) => TestCluster.prepare(all),
): Promise<TestCluster> {
  // The arbiter waits for all AllocSvrs, so that its first assignment is even.
  const storeConfig = { awaitAllocs: options.allocs, ...options.storeConfig };
  const cluster = await prepare({
    parentFolder: stage.folder,
    program: await stage.mainOf(),
    extraPorts: ['adminListen', 'redisListen', 'httpListen'],
    ...options,
    storeConfig,
  });
  await stage.keep({ stop: () => cluster.dispose() });
  await cluster.startAll();
  return cluster;
}

/** Starts the cluster that `init --hosts` writes, and puts it through one failover. */
export async function startSmallCluster(stage: Stage, options: Pick<ClusterOptions, 'tls'> = {}): Promise<TestCluster> {
  const cluster = await TestCluster.prepare({
    ...options,
    small: true,
    parentFolder: stage.folder,
    program: await stage.mainOf(),
  });
  await stage.keep({ stop: () => cluster.dispose() });
  await cluster.startAll();
  await cluster.failOver();
  console.log(`the small cluster: ${await cluster.active()} is active, and ${await cluster.leader()} leads`);
  return cluster;
}

/** The config of stores whose uids fill just so many sections. */
export function withSections(sectionCount: number): Record<string, unknown> {
  return { geometry: { firstUid: 0, lastUid: sectionCount * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION } };
}

/** A port of one node. All stores and AllocSvrs work for it, but a gateway only if the port is its own. */
export function serverOf(cluster: TestCluster, node: string, protocol: OurProtocol): Server {
  const isGateway = cluster.gatewayNames.includes(node);
  const names = [...cluster.storeNames, ...cluster.allocNames, ...(isGateway ? [node] : [])];
  return {
    protocol,
    addresses: [cluster.addressOf(node, PORTS[protocol])],
    pids: [...new Set(names.map((name) => cluster.pidOf(name)))],
    ...(isGateway && { gatewayPid: cluster.pidOf(node) }),
  };
}

/** Adds up a counter of all AllocSvrs, over its labels. Throws if none has it. */
export async function metricOf(cluster: TestCluster, name: string): Promise<number> {
  const pages = await Promise.all(cluster.allocNames.map((alloc) => scrape(cluster, alloc)));
  const samples = pages.flatMap((page) => page.split('\n')).filter((line) => line.startsWith(name));
  if (samples.length === 0) throw new Error(`no AllocSvr reports ${name}`);
  return samples.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
}

export async function scrape(cluster: TestCluster, alloc: string): Promise<string> {
  return (await fetch(`http://${cluster.addressOf(alloc, 'adminListen')}/metrics`)).text();
}

/** Waits until the AllocSvrs own about equal shares of the key sections of a default cluster. */
export function untilKeysSpread(cluster: TestCluster): Promise<void> {
  return untilSpread(cluster, (section) => section >= FIRST_KEY_SECTION);
}

/**
 * Waits until the AllocSvrs own about equal shares of the first sections, then keeps the balancer from moving those.
 */
export async function pinSections(cluster: TestCluster, sectionCount: number): Promise<void> {
  await untilSpread(cluster, (section) => section < sectionCount);
  await pin(cluster, { firstSection: 0, sectionCount });
}

/** Keeps the arbiter from moving these sections. */
export async function pin(
  cluster: TestCluster,
  range: { readonly firstSection: number; readonly sectionCount: number },
): Promise<void> {
  const request = { ...range, isOver: false, reason: 'benchmark' };
  await withLeader(cluster, (leader) =>
    leader.call(PlacementServiceService.pinSections, request, { timeoutMs: ADMIN_LIMIT_MS }),
  );
}

/** Plans a move and waits until the successor owns the section. */
export async function moveSection(cluster: TestCluster, section: number, toAllocId: string): Promise<void> {
  const request = { firstSection: section, sectionCount: 1, toAllocId, isDryRun: false, reason: 'benchmark' };
  await withLeader(cluster, (leader) =>
    leader.call(PlacementServiceService.moveSections, request, { timeoutMs: ADMIN_LIMIT_MS }),
  );
  await pause(MOVE_MS);
  await until(
    `section ${section} moves to ${toAllocId}`,
    ADMIN_LIMIT_MS,
    async () => (await sectionsOf(cluster, toAllocId)).includes(section) || undefined,
  );
}

export function sectionsOf(cluster: TestCluster, alloc: string): Promise<number[]> {
  return cluster.sectionsOf(alloc, alloc);
}

async function untilSpread(cluster: TestCluster, isCounted: (section: number) => boolean): Promise<void> {
  await until('the sections are spread evenly', SPREAD_LIMIT_MS, async () => {
    const shares = await Promise.all(
      cluster.allocNames.map(async (alloc) => (await sectionsOf(cluster, alloc)).filter(isCounted).length),
    );
    return Math.min(...shares) >= EVEN_SHARE * Math.max(...shares, 1) || undefined;
  });
}

async function withLeader(
  cluster: TestCluster,
  call: (leader: ReturnType<ChannelPool['to']>) => Promise<unknown>,
): Promise<void> {
  const pool = new ChannelPool({ clock: systemClock });
  try {
    await call(pool.to(cluster.addressOf(await cluster.leader())));
  } finally {
    pool.close();
  }
}
