import { SeqClient } from '../../src/client/client.js';
import type { TestCluster } from '../jepsen/cluster.js';
import { freePorts } from '../jepsen/ports.js';
import { pause } from '../jepsen/until.js';
import { CALLER_COUNT, callWhile, memoryOf, prepareMetered, rateOf } from './metered-cluster.js';

const KEY_COUNTS = [1_000, 1_000_000];
const RATE_COUNTER_COUNT = 100_000;
const RATE_MS = 3_000;
const SETTLE_MS = 50;
const SAMPLE_COUNT = 10_000;

const keyAt = (index: number): string => `inbox/${index}`;

/** Prints what keys cost real AllocSvrs: memory, a drain, and the rate beside that of uids. */
export async function measureLive(slotCount: number): Promise<void> {
  const geometry = { firstUid: 0, lastUid: RATE_COUNTER_COUNT - 1, uidsPerSection: RATE_COUNTER_COUNT };
  const cluster = await prepareMetered({ stores: 1, allocs: 2, storeConfig: { geometry, keySlots: slotCount } });
  try {
    const [adminPort] = await freePorts(1);
    cluster.editConfig('alloc-2', (config) => ({ ...config, adminListen: `127.0.0.1:${adminPort}` }));
    await Promise.all([cluster.start('store-1'), cluster.start('alloc-1')]);
    await cluster.untilServing();
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
    await client.next(0);
    const empty = await memoryOf(cluster, 'alloc-1');
    const showGrowth = async (name: string): Promise<string> => {
      const { usedBytes, residentBytes } = await memoryOf(cluster, name);
      return `${((usedBytes - empty.usedBytes) / 1e6).toFixed(1)} MB more in use, ${((residentBytes - empty.residentBytes) / 1e6).toFixed(1)} MB more resident`;
    };
    for (const keyCount of KEY_COUNTS) {
      await callWhile(
        (at) => at < keyCount,
        (at) => client.key(keyAt(at)).next(),
      );
      console.log(`${keyCount} keys: ${await showGrowth('alloc-1')}`);
    }
    await measureDrain(cluster, { client, metricsUrl: `http://127.0.0.1:${adminPort}/metrics` });
    console.log(`the successor: ${await showGrowth('alloc-2')}`);
    const keys = Array.from({ length: RATE_COUNTER_COUNT }, (_, at) => keyAt(at));
    const uidRate = await rateOf((at) => client.next(at % RATE_COUNTER_COUNT), RATE_MS);
    const keyRate = await rateOf((at) => client.key(keys[at % RATE_COUNTER_COUNT]!).next(), RATE_MS);
    console.log(`${CALLER_COUNT} callers: ${uidRate}/s next(uid), ${keyRate}/s key().next(), ${(keyRate / uidRate).toFixed(2)} x`);
  } finally {
    await cluster.dispose();
  }
}

async function measureDrain(cluster: TestCluster, { client, metricsUrl }: { client: SeqClient; metricsUrl: string }): Promise<void> {
  const sample = async (): Promise<bigint[]> => {
    const seqs: bigint[] = [];
    await callWhile(
      (at) => at < SAMPLE_COUNT,
      async (at) => {
        seqs[at] = (await client.key(keyAt(at)).current()).seq;
      },
    );
    return seqs;
  };
  // Each scrape resets the maximum.
  const scrapeLagMs = async (): Promise<number> =>
    1000 * Number(/^nodejs_eventloop_lag_max_seconds\S* (.+)$/m.exec(await (await fetch(metricsUrl)).text())?.[1]);
  const before = await sample();
  await cluster.start('alloc-2');
  // The first scrape is itself a long turn.
  await scrapeLagMs();
  await pause(SETTLE_MS);
  await scrapeLagMs();
  const startMs = performance.now();
  await cluster.stop('alloc-1');
  const [tookMs, lagMs] = [performance.now() - startMs, await scrapeLagMs()];
  const changedCount = (await sample()).filter((seq, at) => seq !== before[at]).length;
  console.log(
    `a drain: ${tookMs.toFixed(0)} ms, longest turn of the successor ${lagMs.toFixed(0)} ms, ${changedCount} of ${SAMPLE_COUNT} counters changed`,
  );
}
