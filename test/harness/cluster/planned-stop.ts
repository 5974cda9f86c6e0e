import { setTimeout as sleep } from 'node:timers/promises';
import { SeqClient } from '../../../src/client/client.ts';
import { DEFAULT_GEOMETRY, sectionCountOf } from '../../../src/model/geometry.ts';
import { SeededRandom } from '../seeded-random.ts';
import { type ClusterOptions, TestCluster } from './cluster.ts';
import { meteredPlace, type Turns, turnsIn } from '../processes/turns.ts';
import { until } from '../until.ts';
import { reportRepeat } from '../violation.ts';

export const DEFAULT_SECTIONS = sectionCountOf(DEFAULT_GEOMETRY);
const { uidsPerSection } = DEFAULT_GEOMETRY;
const LIMIT_MS = 120_000;
const UIDS_PER_CALL = 2_000;
/** The pause between two calls of the caller that keeps running during the stop. */
const PACE_MS = 5;
const STOPPED = 'alloc-1';

export interface StopOptions extends Pick<ClusterOptions, 'placeOf'> {
  readonly sectionCount: number;
  /** The sections in use, spread evenly over the set. */
  readonly usedCount: number;
  /** The number of random uids in use in each used section. */
  readonly uidsPerUsed: number;
  /** The number of AllocSvrs. If there is only one, it is stopped and started again. */
  readonly allocCount: number;
  /** Whether to measure each node's event loop turns and memory. Measuring makes a stop slower. */
  readonly isMetered?: boolean;
  /** Whether to record what ran in the longest turns. */
  readonly isTraced?: boolean;
  /** Injects a fault once the counters are in use. */
  readonly beforeStop?: () => void;
}

export interface LiveStop {
  /** The time from SIGTERM until the process exited. */
  readonly stopMs: number;
  /** The time from the restart until the first answer. It is `undefined` unless the only AllocSvr was stopped. */
  readonly startMs: number | undefined;
  readonly exitCode: number | string | null;
  /** The number of calls made during the stop. Calls are made only if other AllocSvrs can take over. */
  readonly callCount: number;
  readonly slowestCallMs: number;
  readonly errors: readonly string[];
  /** The number of uids whose sequence did not continue with the next consecutive number. */
  readonly jumpedCount: number;
  /** The measurements of each node. The list is empty unless `isMetered` was set. */
  readonly nodes: readonly ({ readonly name: string } & Turns)[];
}

/** Stops a real AllocSvr cleanly, and checks that every uid in use continues where it was. */
export async function liveStop(options: StopOptions): Promise<LiveStop> {
  const { sectionCount, allocCount, isMetered = false } = options;
  const cluster = await TestCluster.start({
    allocs: allocCount,
    storeConfig: {
      awaitAllocs: allocCount,
      ...(sectionCount === DEFAULT_SECTIONS ? {} : { geometry: { lastUid: sectionCount * uidsPerSection - 1 } }),
    },
    ...(options.placeOf && { placeOf: options.placeOf }),
    ...(isMetered && { placeOf: () => meteredPlace(options) }),
  });
  const toggleMeter = (name: string): void => void (isMetered && cluster.signal(name, 'SIGUSR2'));
  const readMeter = async (node: string, name = node) =>
    isMetered ? [{ name, ...(await turnsIn(cluster.logOf(node))) }] : [];
  const endpoints = cluster.storeEndpoints.split(',');
  const patient = SeqClient.lazy({ endpoints, timeoutMs: LIMIT_MS, retry: { maxAttempts: 1_000 } });
  const ordinary = SeqClient.lazy({ endpoints });
  try {
    const uids = uidsOf(options);
    const spares = uids.filter((_, at) => at % options.uidsPerUsed === 0).map(spareBeside);
    const before = await takeAll(patient, uids);
    // Put a higher counter into each section. If a section loses its counters, its other uids then jump visibly.
    for (let round = 0; round < 2; round++) await takeAll(patient, spares);
    for (const name of cluster.pids.values()) toggleMeter(name);
    options.beforeStop?.();
    const fromMs = performance.now();
    const stopping = cluster.stop(STOPPED).then((exitCode) => ({ exitCode, stopMs: performance.now() - fromMs }));
    const calls = await callUntil(allocCount === 1 ? Promise.resolve() : stopping, ordinary, uids);
    const stop = await stopping;
    const nodes = await readMeter(STOPPED);
    const startMs = allocCount === 1 ? await restart(cluster, spareBeside(uids.at(-1) ?? 0), toggleMeter) : undefined;
    // One uid of each section shows that every section is being served again.
    await takeAll(patient, spares);
    for (const name of cluster.pids.values()) {
      toggleMeter(name);
      nodes.push(...(await readMeter(name, name === STOPPED ? `${name}, started again` : name)));
    }
    const after = await takeAll(patient, uids);
    reportRepeat({ earlier: before, later: after });
    return {
      ...stop,
      startMs,
      ...calls,
      jumpedCount: after.filter((seq, at) => seq !== (before[at] ?? 0n) + 1n).length,
      nodes,
    };
  } finally {
    await Promise.all([patient.close(), ordinary.close()]);
    await cluster.dispose();
  }
}

/** Returns distinct even uids in section order. Odd uids are spares, for calls whose numbers are not compared. */
export function uidsOf({ sectionCount, usedCount, uidsPerUsed }: Omit<StopOptions, 'allocCount'>): Float64Array {
  const random = new SeededRandom(1);
  return Float64Array.from({ length: usedCount * uidsPerUsed }, (_, at) => {
    const section = Math.floor((Math.floor(at / uidsPerUsed) * sectionCount) / usedCount);
    const uidCount =
      sectionCount === DEFAULT_SECTIONS ? Math.min(uidsPerSection, 2 ** 32 - section * uidsPerSection) : uidsPerSection;
    const pairsEach = Math.floor(uidCount / 2 / uidsPerUsed);
    return section * uidsPerSection + 2 * ((at % uidsPerUsed) * pairsEach + random.below(pairsEach));
  });
}

export function spareBeside(uid: number): number {
  return uid + 1;
}

/** Takes one number for each uid. */
export async function takeAll(client: SeqClient, uids: Float64Array): Promise<BigInt64Array> {
  const seqs = new BigInt64Array(uids.length);
  for (let at = 0; at < uids.length; at += UIDS_PER_CALL) {
    for (const [offset, seq] of (await client.nextMany([...uids.subarray(at, at + UIDS_PER_CALL)])).entries()) {
      if (typeof seq !== 'bigint') throw seq;
      seqs[at + offset] = seq;
    }
  }
  return seqs;
}

/** Requests numbers for the spare uids next to random ones of `uids`, until `end` resolves. */
export async function callUntil(
  end: Promise<unknown>,
  client: SeqClient,
  uids: Float64Array,
  callerCount = 1,
): Promise<Pick<LiveStop, 'callCount' | 'slowestCallMs' | 'errors'>> {
  const random = new SeededRandom(2);
  const calls = { callCount: 0, slowestCallMs: 0, errors: [] as string[] };
  const over = end.then(() => true);
  const runCaller = async (): Promise<void> => {
    while (!(await Promise.race([over, sleep(PACE_MS, false)]))) {
      const fromMs = performance.now();
      await client
        .next(spareBeside(uids[random.below(uids.length)] ?? 0))
        .catch((error: unknown) => calls.errors.push(String(error)));
      calls.callCount += 1;
      calls.slowestCallMs = Math.max(calls.slowestCallMs, performance.now() - fromMs);
    }
  };
  await Promise.all(Array.from({ length: callerCount }, runCaller));
  return calls;
}

/**
 * Restarts the stopped AllocSvr, and returns the time until `uid` gets a number. Event loop turns are measured only
 * from the node's registration, after its modules have loaded.
 */
async function restart(cluster: TestCluster, uid: number, toggleMeter: (name: string) => void): Promise<number> {
  const fromMs = performance.now();
  const started = cluster.start(STOPPED);
  const hasLogged = (event: string) =>
    until(`${STOPPED} logs ${event}`, LIMIT_MS, () => cluster.logHas(STOPPED, event) || undefined);
  await hasLogged('registered');
  toggleMeter(STOPPED);
  await started;
  await hasLogged('processReady');
  const client = SeqClient.lazy({
    endpoints: cluster.storeEndpoints.split(','),
    timeoutMs: LIMIT_MS,
    retry: { maxAttempts: 1_000 },
  });
  try {
    await client.next(uid);
    return performance.now() - fromMs;
  } finally {
    await client.close();
  }
}
