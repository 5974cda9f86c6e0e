import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { Figures } from './figures.js';
import { PACKAGES } from './find-program.js';
import { inUse, memoryEnv } from './memory.js';
import type { GatewayCost, GatewayLoad, IdleConnections, Place } from './results.js';
import type { Stage } from './stage.js';
import type { Server } from './system.js';
import { startHttpEcho } from './systems/echo.js';
import { redisBenchmarkOf } from './systems/redis-benchmark.js';
import { startRedis } from './systems/redis.js';
import { wrkOf } from './systems/wrk.js';

const CONNECTIONS = 50;
const KEYS = 100_000;
/** The compiler optimizes after a number of calls, however long they take. */
const WARM_UP_OPS = 40_000;
/** Few, so that three AllocSvrs have their shares soon. These loads use only keys. */
const SECTIONS = 12;
export const IDLE_CONNECTIONS = 10_000;
const CONNECT_BATCH = 200;
/** Idle connections come from several loopback addresses, because a port limits those of one address. */
const SOURCE_ADDRESSES = 4;
const FIRST_REQUESTS = {
  redisListen: { request: '*2\r\n$4\r\nINCR\r\n$4\r\nidle\r\n', reply: /^:\d+/ },
  httpListen: { request: 'GET /v1/uids/1 HTTP/1.1\r\nHost: localhost\r\n\r\n', reply: /^HTTP\/1.1 200/ },
} as const;

export type Protocol = 'redis' | 'http';

interface Load {
  readonly name: GatewayLoad;
  on(server: Server): (seconds: number) => Promise<Figures>;
}

/**
 * Measures a protocol's port on one AllocSvr, on a gateway in front of three, and on one of those three, in turns with the
 * baseline: Redis, or a bare HTTP server. All stores and AllocSvrs count, and the gateway where the load passes through it.
 */
export async function* measureGatewayCosts(stage: Stage, protocol: Protocol): AsyncGenerator<GatewayCost> {
  const rival = await (protocol === 'redis' ? startRedisRival(stage) : startHttpRival(stage));
  if (rival === undefined) return;
  const port = `${protocol}Listen` as const;
  const shape = { stores: 3, sections: SECTIONS, extraPorts: [port] };
  const [one, three] = await Promise.all([stage.startOurs(shape), stage.startOurs({ ...shape, allocs: 3, gateways: 1 })]);
  await three.untilKeysSpread();
  const servers: readonly (readonly [Place, Server])[] = [
    ['baseline', rival.server],
    ['at the owner', one.serverOf('alloc-1', port)],
    ['forwarded by a gateway', three.serverOf('gateway-1', port)],
    ['at one of three AllocSvrs', three.serverOf('alloc-1', port)],
  ];
  const { rounds, seconds } = stage.options;
  for (const load of rival.loads) {
    const cells = servers.map(([place, server]) => ({ place, run: load.on(server) }));
    for (const { run } of cells) {
      for (let count = 0; count < WARM_UP_OPS; ) count += (await run(seconds)).opCount;
    }
    for (let round = 0; round < rounds; round += 1) {
      for (const { place, run } of round % 2 === 0 ? cells : cells.toReversed()) yield { ...(await run(seconds)), load: load.name, place, round };
    }
  }
}

/** Measures the growth of a fresh AllocSvr's memory by connections that made one request and then stay silent. */
export async function measureIdleConnections(stage: Stage, protocol: Protocol): Promise<IdleConnections> {
  const portName = `${protocol}Listen` as const;
  const ours = await stage.startOurs({ stores: 1, sections: SECTIONS, extraPorts: [portName], allocEnv: memoryEnv(stage.folder) });
  const { port } = ours.serverOf('alloc-1', portName);
  const sockets: Socket[] = [];
  const open = async (): Promise<void> => {
    const socket = connect({ port, host: '127.0.0.1', localAddress: `127.0.0.${1 + (sockets.length % SOURCE_ADDRESSES)}` });
    sockets.push(socket);
    const { request, reply } = FIRST_REQUESTS[portName];
    socket.on('end', () => socket.destroy(new Error('the server closed an idle connection'))).write(request);
    const text = String((await once(socket, 'data'))[0]);
    if (!reply.test(text)) throw new Error(`connection ${sockets.length} was answered with ${text}`);
    // The count of open connections below reports a later failure.
    socket.on('error', () => undefined);
  };
  try {
    await open();
    const before = await inUse(ours, stage.folder);
    for (let count = 0; count < IDLE_CONNECTIONS; count += CONNECT_BATCH) await Promise.all(Array.from({ length: CONNECT_BATCH }, open));
    const after = await inUse(ours, stage.folder);
    const closedCount = sockets.filter(({ destroyed }) => destroyed).length;
    if (closedCount > 0) throw new Error(`the server closed ${closedCount} idle connections`);
    return { protocol, bytes: after.bytes - before.bytes, residentBytes: after.residentBytes - before.residentBytes };
  } finally {
    for (const socket of sockets) socket.resetAndDestroy();
    await ours.stop();
  }
}

async function startRedisRival(stage: Stage): Promise<{ readonly server: Server; readonly loads: readonly Load[] } | undefined> {
  const [redis, program] = [stage.find('redis-server', PACKAGES.redis), stage.find('redis-benchmark', PACKAGES['redis-benchmark'])];
  if (redis === undefined || program === undefined) return undefined;
  const loads = ([1, 16] as const).map(
    (pipeline): Load => ({
      name: `INCR -P ${pipeline}`,
      on: (server) => redisBenchmarkOf(server, { program, connections: CONNECTIONS, pipeline, keys: KEYS }),
    }),
  );
  return { server: await stage.keep(startRedis(redis, stage.folder, 'everysec')), loads };
}

async function startHttpRival(stage: Stage): Promise<{ readonly server: Server; readonly loads: readonly Load[] } | undefined> {
  const program = stage.find('wrk', PACKAGES.wrk);
  if (program === undefined) return undefined;
  const load: Load = { name: 'HTTP', on: (server) => wrkOf(server, { program, connections: CONNECTIONS, keys: KEYS, folder: stage.folder }) };
  return { server: await stage.keep(startHttpEcho()), loads: [load] };
}
