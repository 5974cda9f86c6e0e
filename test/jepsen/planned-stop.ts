import { readFileSync } from 'node:fs';
import { DEFAULT_GEOMETRY, sectionCountOf } from '../../src/model/geometry.js';
import { TestCluster } from './cluster.js';
import { History } from './history.js';
import { failedOf, jumpedOf, latencyMs, type Sample, Steady } from './steady.js';
import { until } from './until.js';

export const DEFAULT_SECTIONS = sectionCountOf(DEFAULT_GEOMETRY);
/** The pause between two calls for one uid. */
const PACE_MS = 1_000;
const LIMIT_MS = 60_000;
const METER = new URL('./turn-meter.js', import.meta.url).href;

export interface LiveStop {
  /** From SIGTERM until the process has exited. */
  readonly tookMs: number;
  readonly exitCode: number | string | null;
  readonly callCount: number;
  readonly slowestCallMs: number;
  readonly failed: readonly Sample[];
  readonly jumped: ReadonlyMap<bigint, bigint>;
  readonly turns: readonly ({ readonly name: string } & Turns)[];
}

interface Turns {
  /** A node's longest event loop turn. It includes time in which the machine ran something else. */
  readonly longestMs: number;
  /** The longest turn without its wait for a core. Only Linux reports that wait. */
  readonly longestOwnMs: number;
}

/** Stops one of three real AllocSvrs while `usedCount` sections, spread over the whole set, receive calls. */
export async function liveStop({ sectionCount, usedCount }: { readonly sectionCount: number; readonly usedCount: number }): Promise<LiveStop> {
  const { uidsPerSection } = DEFAULT_GEOMETRY;
  const uids = Array.from({ length: usedCount }, (_, at) => BigInt(Math.floor((at * sectionCount) / usedCount) * uidsPerSection));
  const cluster = await TestCluster.start({
    storeConfig: { awaitAllocs: 3, ...(sectionCount === DEFAULT_SECTIONS ? {} : { geometry: { lastUid: sectionCount * uidsPerSection - 1 } }) },
    placeOf: () => ({ host: '127.0.0.1', env: { NODE_OPTIONS: `--import=${METER}` } }),
  });
  const history = new History();
  let steady: Steady | undefined;
  try {
    steady = await Steady.start({ endpoints: cluster.endpoints, uids, history, clients: 1, paceMs: PACE_MS });
    return await measure(cluster, { steady, history, usedCount });
  } finally {
    await steady?.stop();
    await cluster.dispose();
  }
}

async function measure(
  cluster: TestCluster,
  { steady, history, usedCount }: { readonly steady: Steady; readonly history: History; readonly usedCount: number },
): Promise<LiveStop> {
  const everyUidCalled = (sinceNs: number) =>
    until('every uid was called', LIMIT_MS, () => new Set(steady.within(sinceNs, Infinity).map(({ uid }) => uid)).size === usedCount || undefined);
  const names = [...cluster.pids.values()];
  await everyUidCalled(0);
  for (const name of names) cluster.signal(name, 'SIGUSR2');
  const fromNs = history.nowNs();
  const exitCode = await cluster.stop('alloc-1');
  const stoppedNs = history.nowNs();
  // A jump shows only in the first call after the move.
  await everyUidCalled(stoppedNs);
  for (const name of cluster.pids.values()) cluster.signal(name, 'SIGUSR2');
  const samples = steady.within(fromNs, Infinity);
  return {
    tookMs: (stoppedNs - fromNs) / 1e6,
    exitCode,
    callCount: samples.length,
    slowestCallMs: latencyMs(samples, 1),
    failed: failedOf(samples),
    jumped: jumpedOf(samples),
    turns: await Promise.all(names.map(async (name) => ({ name, ...(await turnsIn(cluster.logOf(name))) }))),
  };
}

async function turnsIn(log: string): Promise<Turns> {
  return JSON.parse(await until(`${log} has the longest turn`, LIMIT_MS, () => /"turns":(\{.*?\})/.exec(readFileSync(log, 'utf8'))?.[1])) as Turns;
}
