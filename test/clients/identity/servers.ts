import { mkdtempSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { SeqClient } from '../../../src/client/client.ts';
import { type ClusterOptions, TestCluster } from '../../harness/cluster/cluster.ts';
import { untilReady } from '../../harness/cluster/fronted-clusters.ts';
import { NodeProcess } from '../../harness/cluster/node-process.ts';
import { RespClient } from '../../harness/interfaces/resp.ts';
import { freePorts } from '../../harness/ports.ts';
import { findProgram } from '../../harness/processes/find-program.ts';
import { startRedis } from '../../harness/processes/redis.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { Seqctl } from '../../harness/releases/seqctl.ts';
import { skip } from '../../harness/skip.ts';
import { until } from '../../harness/until.ts';
import { Tap } from '../tap.ts';

/** Each history issues numbers in (base, base + BAND_SIZE), so a number shows where it came from. */
export const BAND_SIZE = 1_000_000n;
const CALL_LIMIT_MS = 60_000;
const EAST = { firstUid: 0, lastUid: 199, uidsPerSection: 100 };
const WEST = { firstUid: 200, lastUid: 399, uidsPerSection: 100 };

/** The addresses of a server for each kind of client. `gateway` and `alloc` are gRPC ports. */
export type Ports = Readonly<Record<'redis' | 'gateway' | 'alloc', string>>;

export interface Server extends Ports {
  readonly id: string;
  readonly base: bigint;
}

export type Servers = Awaited<ReturnType<typeof startServers>>;
/** What must be stopped afterwards, in reverse order. */
export type Stops = (() => unknown)[];

/** Starts the servers that all scenarios share. No scenario changes them, apart from a key of its own. */
export async function startServers(context: Mocha.Context, stops: Stops, { hasGateways }: { hasGateways: boolean }) {
  const redisProgram = findProgram('redis-server') ?? skip(context, 'redis-server is not installed');
  const seqctl = await Seqctl.of(projectRoot);

  const [home, other, refounded] = [await prepare(stops), await prepare(stops), await prepare(stops)];
  for (const name of ['store-1', 'gateway-1'])
    refounded.editConfig(name, (config) => ({ ...config, cluster: home.clusterId }));
  const linked = await prepare(stops, { storeConfig: { geometry: WEST, keySlots: 0 } });
  const [restored, restoredAgain] = [await prepare(stops), await prepare(stops)];

  const snapshot = home.path('saved.snap');
  await home.start('store-1');
  await seqctl.ok(`snapshot save ${snapshot}`, home.storeEndpoints);
  await home.killAll();
  for (const cluster of [restored, restoredAgain]) await restore(cluster, { seqctl, snapshot });
  const clusters = [restored, restoredAgain, home, other, refounded, linked];
  for (const cluster of clusters) await start(cluster, ['store-1', 'alloc-1', ...(hasGateways ? ['gateway-1'] : [])]);
  for (const cluster of clusters) await cluster.untilServing();
  await seqctl.ok(`set add west --home east --seeds ${linked.storeEndpoints} --yes`, other.storeEndpoints);

  const redis = await startRedis(redisProgram, home.path('.'));
  stops.push(() => redis.stop());
  const redisAddress = `127.0.0.1:${redis.port}`;
  const histories = {
    home: serverOf(home, BAND_SIZE),
    /** Founded on an empty disk under the id of `home`. */
    refounded: { ...serverOf(refounded, 0n), id: home.clusterId },
    other: serverOf(other, 2n * BAND_SIZE),
    /** This and the next were restored from one snapshot of `home`. */
    restored: serverOf(restored, 5n * BAND_SIZE),
    restoredAgain: serverOf(restoredAgain, 6n * BAND_SIZE),
  };
  return {
    ...histories,
    /** A second set of `other`, which keeps the keys. */
    linked: serverOf(linked, histories.other.base),
    redis: { redis: redisAddress, gateway: redisAddress, alloc: redisAddress },
    prepareKeys: (keys: readonly string[]) => Promise.all(Object.values(histories).map((it) => moveToBase(it, keys))),
    startLearner: (server: Server, ownStops: Stops) => startLearner(server, home.path('learner-'), ownStops),
  };
}

async function prepare(stops: Stops, options: ClusterOptions = {}): Promise<TestCluster> {
  const layout = { stores: 1, allocs: 1, gateways: 1, combined: true, extraPorts: ['redisListen'] } as const;
  const cluster = await TestCluster.prepare({ ...layout, storeConfig: { geometry: EAST }, ...options });
  stops.push(() => cluster.dispose());
  return cluster;
}

async function start(cluster: TestCluster, names: readonly string[]): Promise<void> {
  for (const name of names) {
    if (!cluster.isRunning(name)) await cluster.start(name);
    if (name !== 'store-1') await untilReady(cluster.addressOf(name, 'redisListen'));
  }
}

async function restore(cluster: TestCluster, { seqctl, snapshot }: { seqctl: Seqctl; snapshot: string }) {
  const folder = cluster.path('restored');
  const target = `--config ${cluster.configOf('store-1')} --data-dir ${folder} --confirm ${cluster.clusterId}`;
  await seqctl.ok(`snapshot restore ${snapshot} ${target} --bump 1000000`);
  renameSync(join(folder, 'store-1'), cluster.dataDirOf('store-1'));
}

function serverOf(cluster: TestCluster, base: bigint): Server {
  return {
    id: cluster.clusterId,
    base,
    redis: cluster.addressOf('alloc-1', 'redisListen'),
    gateway: cluster.addressOf('gateway-1'),
    alloc: cluster.addressOf('alloc-1'),
  };
}

/** Also waits for the write timeout, for which a new cluster holds its readers. */
async function moveToBase({ alloc, base }: Server, keys: readonly string[]): Promise<void> {
  await using client = await SeqClient.connect({ endpoints: [alloc], timeoutMs: CALL_LIMIT_MS });
  for (const key of keys) await client.key(key).advance(base + 1n);
  await client.key(keys[0]!).stable({ after: base, waitMs: CALL_LIMIT_MS });
}

/** Starts a gateway that accepts connections, but cannot reach its cluster until `learn` is called. */
async function startLearner(server: Server, folderPrefix: string, stops: Stops): Promise<Ports & { learn(): void }> {
  const upstream = await Tap.open(undefined);
  const [listen = '', redisListen = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const [name, logFolder] = ['learner', mkdtempSync(folderPrefix)];
  const configFile = join(logFolder, 'gateway.yaml');
  const config = { role: 'gateway', name, cluster: server.id, listen, redisListen, endpoints: [upstream.address] };
  writeFileSync(configFile, JSON.stringify({ ...config, insecure: true }));
  const node = new NodeProcess({ name, configFile, logFolder });
  stops.push(() => upstream.close());
  stops.push(() => node.stop('SIGKILL'));
  // The start completes only with the first routing table.
  await Promise.race([node.start(), untilLearning(redisListen)]);
  return { redis: redisListen, gateway: listen, alloc: listen, learn: () => void (upstream.target = server.alloc) };
}

async function untilLearning(address: string): Promise<void> {
  await until(`${address} answers INFO`, CALL_LIMIT_MS, async () => {
    const client = new RespClient(address);
    const info = await client.call('INFO');
    client.socket.destroy();
    return (typeof info === 'string' && info.includes('seqsvr_ready:0')) || undefined;
  });
}
