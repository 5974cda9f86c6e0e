import { readFileSync, rmSync } from 'node:fs';
import { type ClusterOptions, TestCluster } from './cluster.ts';
import { until } from '../until.ts';

const COLLECTOR = new URL('./collector.ts', import.meta.url);
const COLLECT_LIMIT_MS = 30_000;
export const CALLER_COUNT = 256;

/** Lays out a cluster whose nodes can report their memory. The caller starts them. */
export function prepareMetered(options: ClusterOptions): Promise<TestCluster> {
  const envOf = (dataDir: string) => ({
    NODE_OPTIONS: `--import=${COLLECTOR.href}`,
    SEQSVR_BENCH_MEMORY: `${dataDir}.memory`,
  });
  return TestCluster.prepare({ ...options, placeOf: (_, dataDir) => ({ host: '127.0.0.1', env: envOf(dataDir) }) });
}

/** A node's memory after a garbage collection. `usedBytes` is its heap and its buffers. */
export async function memoryOf(
  cluster: TestCluster,
  name: string,
): Promise<{ usedBytes: number; residentBytes: number }> {
  const file = `${cluster.dataDirOf(name)}.memory`;
  rmSync(file, { force: true });
  cluster.signal(name, 'SIGUSR2');
  const usage = await until(
    `${name} reports its memory`,
    COLLECT_LIMIT_MS,
    () => JSON.parse(readFileSync(file, 'utf8')) as NodeJS.MemoryUsage,
  );
  return { usedBytes: usage.heapUsed + usage.external, residentBytes: usage.rss };
}

/** Makes calls 0, 1, 2, ... from CALLER_COUNT callers while `isWanted` holds, and returns their number. */
export async function callWhile(
  isWanted: (index: number) => boolean,
  call: (index: number) => Promise<unknown>,
): Promise<number> {
  let count = 0;
  const callInTurn = async (): Promise<void> => {
    while (isWanted(count)) await call(count++);
  };
  await Promise.all(Array.from({ length: CALLER_COUNT }, callInTurn));
  return count;
}

/** Calls for `forMs` and returns the calls per second. A warm-up of a quarter of that time comes first. */
export async function rateOf(call: (index: number) => Promise<unknown>, forMs: number): Promise<number> {
  const callFor = (ms: number): Promise<number> => {
    const over = AbortSignal.timeout(Math.ceil(ms));
    return callWhile(() => !over.aborted, call);
  };
  await callFor(forMs / 4);
  const startMs = performance.now();
  return Math.round((1000 * (await callFor(forMs))) / (performance.now() - startMs));
}
