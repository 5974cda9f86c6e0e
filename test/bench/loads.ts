import { TlsCluster } from '../harness/cluster/fronted-clusters.ts';
import { Fleet, type Generator, redisBenchmark, type Shape, wrk } from './clients/generators.ts';
import { notifiedWrites } from './clients/notified-writes.ts';
import type { BenchOptions, Part } from './options.ts';
import type { Cell, Figures } from './results.ts';
import { echoServer, redisServer, replicatedRedisServer } from './servers/baselines.ts';
import {
  metricOf,
  type OurProtocol,
  serverOf,
  startCluster,
  startSmallCluster,
  untilKeysSpread,
} from './servers/seqsvr.ts';
import { cpuMicrosOfAll, type Server } from './servers/server.ts';
import type { Stage } from './stage.ts';

/**
 * V8 optimizes after a number of calls, however long they take. Our own protocol has the most code to compile, at both
 * ends.
 */
const WARM_UP = { seqsvr: { calls: 150_000, secondsMax: 10 }, other: { calls: 60_000, secondsMax: 5 } };
/** Node clients run this long before each measurement, because their processes have been idle since the last round. */
const LEAD_IN_SECONDS = 0.2;

/** Clients × callers of each. */
export const SHAPES = [
  { part: '1x1', name: '1 × 1', clientCount: 1, callers: 1 },
  { part: '50x1', name: '50 × 1', clientCount: 50, callers: 1 },
  { part: '50x8', name: '50 × 8', clientCount: 50, callers: 8 },
  { part: '1x256', name: '1 × 256', clientCount: 1, callers: 256 },
] as const;
const PIPELINES = [1, 16] as const;

export const SYSTEMS = {
  one: 'one AllocSvr',
  three: 'three AllocSvrs',
  small: 'the small cluster',
  gateway: 'gateway and three',
  redis: 'one Redis',
  replicated: 'Redis with two replicas',
  waiting: 'the same with `WAIT 1`',
  etcd: 'three members of etcd',
  http2: '`node:http2` echo',
  socket: 'socket echo',
  http: '`node:http` echo',
} as const;

type System = Exclude<keyof typeof SYSTEMS, 'etcd'>;

/** A load on a server. Rows share their servers, which start when first asked for. */
export interface Row {
  readonly cell: Cell;
  readonly server: () => Promise<Server>;
  readonly generator: (server: Server) => Generator | Promise<Generator>;
}

interface Started {
  readonly cell: Cell;
  readonly server: Server;
  readonly generator: Generator;
}

/**
 * Warms up every row, then measures all of them once a round. A row is next to its baseline, and the order alternates.
 */
export async function measureLoads(
  stage: Stage,
  rows: readonly Row[],
  { loadRounds, seconds }: Pick<BenchOptions, 'loadRounds' | 'seconds'> = stage.options,
): Promise<void> {
  // All servers start BEFORE the clients, so that the stage stops the clients first.
  for (const row of rows) await row.server();
  const started: Started[] = [];
  for (const row of rows) {
    const server = await row.server();
    started.push({ cell: row.cell, server, generator: await row.generator(server) });
  }
  console.log(`warming up ${started.length} loads`);
  await warmUp(started);
  for (let round = 0; round < loadRounds; round += 1) {
    for (const { cell, server, generator } of round % 2 === 0 ? started : started.toReversed())
      stage.record(cell, await measure(server, generator, seconds));
  }
}

/** The selected loads without TLS. */
export function plainLoads(stage: Stage): Row[] {
  const fleet = new Fleet(stage);
  const clusters = {
    one: lazy(() => start(1)),
    three: lazy(() => start(3)),
    small: lazy(() => startSmallCluster(stage)),
  };
  const start = async (allocs: number) => {
    const cluster = await startCluster(stage, { allocs, gateways: allocs === 1 || stage.options.isSmallRun ? 0 : 1 });
    await untilKeysSpread(cluster);
    return cluster;
  };
  const ours = (system: keyof typeof clusters | 'gateway', protocol: OurProtocol) => async (): Promise<Server> => {
    const cluster = await clusters[system === 'gateway' ? 'three' : system]();
    const alloc = system === 'small' ? await cluster.active() : 'alloc-1';
    const server = serverOf(cluster, system === 'gateway' ? 'gateway-1' : alloc, protocol);
    return (system === 'one' || system === 'small') && protocol !== 'seqsvr'
      ? server
      : { ...server, frameCount: () => metricOf(cluster, 'seqsvr_alloc_frames_total') };
  };
  const replicated = lazy(() => replicatedRedisServer(stage));
  const baselines = {
    redis: lazy(() => redisServer(stage)),
    replicated,
    waiting: async (): Promise<Server> => ({ ...(await replicated()), protocol: 'redis-wait' }),
    http2: lazy(() => echoServer(stage, { protocol: 'http2' })),
    socket: lazy(() => echoServer(stage, { protocol: 'socket' })),
    http: lazy(() => echoServer(stage, { protocol: 'http' })),
  };
  const rowsOf = (
    load: string,
    systems: readonly System[],
    protocol: OurProtocol,
    generator: Row['generator'],
  ): Row[] =>
    systems.map((system) => ({
      cell: [load, SYSTEMS[system]],
      server:
        system === 'one' || system === 'three' || system === 'small' || system === 'gateway'
          ? ours(system, protocol)
          : baselines[system],
      generator,
    }));
  const byNode = (shape: Shape) => (server: Server) => fleet.generator(server, shape);
  const has = (part: Part): boolean => stage.options.parts.includes(part);
  const on = (allocs: number, ...systems: System[]): System[] => (stage.options.allocs.includes(allocs) ? systems : []);

  const rows: Row[] = [];
  for (const { part, name, ...shape } of SHAPES) {
    if (!has(part)) continue;
    const floors = shape.callers === 1 ? on(1, 'socket', 'http2') : [];
    const gateway = part === '50x1' ? on(3, 'gateway') : [];
    rows.push(
      ...rowsOf(
        name,
        [
          ...floors,
          'waiting',
          ...on(1, 'one'),
          'redis',
          ...on(3, 'three'),
          'replicated',
          ...on(3, 'small'),
          ...gateway,
        ],
        'seqsvr',
        byNode(shape),
      ),
    );
  }
  if (has('write')) {
    const shape = { clientCount: 1, callers: 256 };
    rows.push(...rowsOf('key write', ['one'], 'seqsvr', byNode({ ...shape, method: 'key write' })));
    rows.push(...rowsOf('key next', ['one'], 'seqsvr', byNode(shape)));
    rows.push(...rowsOf('uid write', ['one'], 'seqsvr', byNode({ ...shape, method: 'uid write' })));
  }
  for (const pipeline of has('redis') ? PIPELINES : []) {
    rows.push(
      ...rowsOf(
        `INCR -P ${pipeline}`,
        [...on(1, 'one'), 'redis', ...on(3, 'three', 'gateway'), 'replicated', ...on(3, 'small')],
        'redis',
        (server) => redisBenchmark(stage, server, pipeline),
      ),
    );
  }
  if (has('http'))
    rows.push(
      ...rowsOf('HTTP', [...on(1, 'one'), 'http', ...on(3, 'gateway')], 'http', (server) => wrk(stage, server)),
    );
  return rows;
}

/** These loads have clusters to themselves, because the plain numbers of other loads would delay their subscriber. */
export function notifyLoads(stage: Stage): Row[] {
  const generator = (server: Server) => notifiedWrites(stage, server);
  const small = lazy(async () => {
    const cluster = await startSmallCluster(stage);
    return serverOf(cluster, await cluster.active(), 'redis');
  });
  const spread = lazy(async () => {
    const cluster = await startCluster(stage, { allocs: 3 });
    await untilKeysSpread(cluster);
    return serverOf(cluster, 'alloc-1', 'redis');
  });
  return [
    { cell: ['notified write', SYSTEMS.small], server: small, generator },
    { cell: ['notified write', SYSTEMS.three], server: spread, generator },
  ];
}

/** The loads with TLS and a token, on one AllocSvr. The baselines use its certificate. */
export function tlsLoads(stage: Stage): Row[] {
  const fleet = new Fleet(stage);
  const servers = lazy(async () => {
    const secure = await TlsCluster.prepare({
      parentFolder: stage.folder,
      extraPorts: ['redisListen', 'httpListen'],
      storeConfig: {},
    });
    const { cluster, caFile, token } = secure;
    await stage.keep({ stop: () => cluster.dispose() });
    await secure.start();
    const files = { ca: caFile, cert: cluster.path('callers/alloc-1.crt'), key: cluster.path('callers/alloc-1.key') };
    const tls = { caFile, token };
    return {
      one: (protocol: OurProtocol): Server => ({ ...serverOf(cluster, 'alloc-1', protocol), tls }),
      redis: {
        ...(await redisServer(stage, { tls: files, settings: { 'tls-auth-clients': 'no', requirepass: token } })),
        tls,
      },
      http: { ...(await echoServer(stage, { protocol: 'http', tls: files })), tls },
    };
  });
  const rowsOf = (load: string, protocol: OurProtocol, generator: Row['generator']): Row[] => {
    const baseline = protocol === 'http' ? 'http' : 'redis';
    return [
      { cell: [`${load}, TLS`, SYSTEMS.one], server: async () => (await servers()).one(protocol), generator },
      { cell: [`${load}, TLS`, SYSTEMS[baseline]], server: async () => (await servers())[baseline], generator },
    ];
  };
  return [
    ...SHAPES.filter(({ clientCount }) => clientCount > 1).flatMap((shape) =>
      rowsOf(shape.name, 'seqsvr', (server) => fleet.generator(server, shape)),
    ),
    ...PIPELINES.flatMap((pipeline) =>
      rowsOf(`INCR -P ${pipeline}`, 'redis', (server) => redisBenchmark(stage, server, pipeline)),
    ),
    ...rowsOf('HTTP', 'http', (server) => wrk(stage, server)),
  ];
}

/**
 * Runs every load once, and again until its port has had enough calls. Loads from several processes go first, because
 * they warm up all of them.
 */
async function warmUp(started: readonly Started[]): Promise<void> {
  const callCounts = new Map<string, number>();
  for (const { server, generator } of started.toSorted(
    (one, other) => other.generator.pids.length - one.generator.pids.length,
  )) {
    const port = server.addresses.join();
    const { calls, secondsMax } = WARM_UP[server.protocol === 'seqsvr' ? 'seqsvr' : 'other'];
    let callCount = callCounts.get(port) ?? 0;
    for (let runs = 0; runs === 0 || (runs < secondsMax && callCount < calls); runs += 1)
      callCount += await generator.run(1);
    callCounts.set(port, callCount);
  }
}

/** The frames are counted outside the measured time, because a scrape takes CPU time too. */
async function measure(
  { pids, gatewayPid, frameCount }: Server,
  generator: Generator,
  seconds: number,
): Promise<Figures> {
  const read = () => ({
    serverUs: cpuMicrosOfAll(pids),
    gatewayUs: cpuMicrosOfAll(gatewayPid === undefined ? [] : [gatewayPid]),
    clientUs: cpuMicrosOfAll(generator.pids),
    atMs: performance.now(),
  });
  const framesBefore = await frameCount?.();
  const leadInCount = generator.pids.length === 0 ? 0 : await generator.run(LEAD_IN_SECONDS);
  const before = read();
  const callCount = await generator.run(seconds);
  const after = read();
  const frames = ((await frameCount?.()) ?? 0) - (framesBefore ?? 0);
  const perCall = (name: 'serverUs' | 'gatewayUs' | 'clientUs'): number => (after[name] - before[name]) / callCount;
  return {
    callsPerSecond: (callCount * 1_000) / (after.atMs - before.atMs),
    serverUs: perCall('serverUs'),
    ...(gatewayPid !== undefined && { gatewayUs: perCall('gatewayUs') }),
    ...(generator.pids.length > 0 && {
      clientUs: perCall('clientUs'),
      totalUs: perCall('serverUs') + perCall('clientUs'),
    }),
    ...(frames > 0 && { callsPerFrame: (leadInCount + callCount) / frames }),
  };
}

function lazy<Value>(start: () => Promise<Value>): () => Promise<Value> {
  let started: Promise<Value> | undefined;
  return () => (started ??= start());
}
