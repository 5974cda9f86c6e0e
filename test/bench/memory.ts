import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { SeqClient } from '../../src/client/client.ts';
import type { ClusterOptions, TestCluster } from '../harness/cluster/cluster.ts';
import { portOf } from '../harness/ports.ts';
import { memoryOf, prepareMetered } from '../harness/cluster/metered-cluster.ts';
import { startCluster } from './servers/seqsvr.ts';
import type { Stage } from './stage.ts';

const UID_COUNT = 10_000_000;
const KEY_COUNT = 1_000_000;
export const BATCH_SIZE = 250;
const BATCHES_IN_FLIGHT = 16;
/**
 * More calls than the AllocSvr's log of recent plain numbers holds. That log has a fixed limit, and is no cost of a
 * counter.
 */
const WARM_UP_BATCHES = 5_000;
const MEMORY_READINGS = 5;
const IDLE_CONNECTIONS = 10_000;
const CONNECT_BATCH = 200;
/** Idle connections come from several loopback addresses, because a port limits those of one address. */
const SOURCE_ADDRESSES = 4;
const FIRST_REQUESTS = [
  { name: 'Redis', port: 'redisListen', request: '*2\r\n$4\r\nINCR\r\n$4\r\nidle\r\n', reply: /^:\d+/ },
  {
    name: 'HTTP',
    port: 'httpListen',
    request: 'GET /v1/uids/1 HTTP/1.1\r\nHost: localhost\r\n\r\n',
    reply: /^HTTP\/1.1 200/,
  },
] as const;

/** Measures what one counter adds to the memory that a warm AllocSvr has in use. */
export async function measureCounters(stage: Stage): Promise<void> {
  const cluster = await startMetered(stage);
  await using client = await SeqClient.connect({ endpoints: cluster.endpoints });
  const takeKeys = (indexes: number[]) => client.nextManyKeys(indexes.map((index) => `user/${index}`));
  await warmUp(client);
  const warm = await usedBytesOf(cluster);
  await takeBatches(UID_COUNT, (uids) => client.nextMany(uids));
  const withUids = await usedBytesOf(cluster);
  stage.record(['counter', 'uid'], { bytes: (withUids - warm) / UID_COUNT });
  await takeBatches(KEY_COUNT, takeKeys);
  stage.record(['counter', 'key'], { bytes: ((await usedBytesOf(cluster)) - withUids) / KEY_COUNT });
}

/** Measures how the memory of a fresh AllocSvr grows by connections that make one request and then stay silent. */
export async function measureIdleConnections(stage: Stage): Promise<void> {
  for (const { name, port, request, reply } of FIRST_REQUESTS) {
    const cluster = await startMetered(stage);
    const sockets: Socket[] = [];
    await stage.keep({ stop: async () => sockets.map((socket) => socket.resetAndDestroy()) });
    const open = async (): Promise<void> => {
      const localAddress = `127.0.0.${1 + (sockets.length % SOURCE_ADDRESSES)}`;
      const socket = connect({ port: portOf(cluster.addressOf('alloc-1', port)), host: '127.0.0.1', localAddress });
      sockets.push(socket);
      socket.on('end', () => socket.destroy(new Error('the server closed an idle connection'))).write(request);
      const text = String((await once(socket, 'data'))[0]);
      if (!reply.test(text)) throw new Error(`connection ${sockets.length} was answered with ${text}`);
      // The count of open connections below reports a later failure.
      socket.on('error', () => undefined);
    };
    await open();
    const before = await memoryOf(cluster, 'alloc-1');
    for (let count = 0; count < IDLE_CONNECTIONS; count += CONNECT_BATCH)
      await Promise.all(Array.from({ length: CONNECT_BATCH }, open));
    const after = await memoryOf(cluster, 'alloc-1');
    const closedCount = sockets.filter(({ destroyed }) => destroyed).length;
    if (closedCount > 0) throw new Error(`the server closed ${closedCount} idle connections`);
    stage.record(['idle connections', name], { bytes: after.residentBytes - before.residentBytes });
    stage.record(['heap of connections', name], { bytes: after.usedBytes - before.usedBytes });
    await stage.clear();
  }
}

/** Starts one store and one AllocSvr that can report its memory. */
export function startMetered(stage: Stage, options: ClusterOptions = {}): Promise<TestCluster> {
  return startCluster(stage, { stores: 1, allocs: 1, ...options }, prepareMetered);
}

/**
 * Returns the heap and buffers that all AllocSvrs retain. A reading includes up to 2 MB that a node has allocated since
 * its last collection, so the lowest of several counts.
 */
export async function usedBytesOf(cluster: TestCluster): Promise<number> {
  const lowestOf = async (name: string): Promise<number> => {
    const readings: number[] = [];
    while (readings.length < MEMORY_READINGS) readings.push((await memoryOf(cluster, name)).usedBytes);
    return Math.min(...readings);
  };
  return (await Promise.all(cluster.allocNames.map(lowestOf))).reduce((sum, bytes) => sum + bytes, 0);
}

/** Gets the AllocSvr's code compiled and its bounded logs filled, with few counters. */
export function warmUp(client: SeqClient): Promise<void> {
  return takeBatches(WARM_UP_BATCHES * BATCH_SIZE, (indexes) => client.nextMany(indexes.map((index) => index % 1_000)));
}

/** Passes the indexes in [0, count) to `take` in batches. Rejects if any gets no number. */
export async function takeBatches(
  count: number,
  take: (indexes: number[]) => Promise<readonly (bigint | Error)[]>,
  inFlight = BATCHES_IN_FLIGHT,
): Promise<void> {
  let next = 0;
  const takeInTurn = async (): Promise<void> => {
    while (next < count) {
      const indexes: number[] = [];
      while (indexes.length < BATCH_SIZE && next < count) indexes.push(next++);
      for (const item of await take(indexes)) if (typeof item !== 'bigint') throw item;
    }
  };
  await Promise.all(Array.from({ length: inFlight }, takeInTurn));
}
