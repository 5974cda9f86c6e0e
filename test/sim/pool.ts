import { Worker } from 'node:worker_threads';
import type { Mode } from './options.js';
import type { RunSummary } from './summary.js';

/**
 * A thread is replaced after so many seeds. The calls of a crashed client never end, and the client's table of abort
 * signals keeps them, with about 10 MB of their run.
 */
const SEEDS_PER_WORKER = 100;

export interface PoolOptions {
  readonly first: number;
  /** How many seeds at most. */
  readonly count: number;
  /** No seed begins after so many minutes. */
  readonly minutes?: number | undefined;
  /** Seeds that an earlier run has played. They count towards `count`. */
  readonly done?: ReadonlySet<number>;
  readonly workerCount: number;
  /** Defaults to SEEDS_PER_WORKER. */
  readonly seedsPerWorker?: number;
  /** Defaults to `faults`. */
  readonly mode?: Mode;
  /** Returns whether that is enough: no seed begins after it. */
  readonly onSummary: (summary: RunSummary) => boolean;
}

type Answer = { readonly summary: RunSummary } | { readonly seed: number; readonly crash: string };

/** Runs seeds [first, first + count) on so many threads. Rejects when a run throws what it should not. */
export async function runSeeds({
  first,
  count,
  minutes,
  done = new Set(),
  workerCount,
  seedsPerWorker = SEEDS_PER_WORKER,
  mode = 'faults',
  onSummary,
}: PoolOptions): Promise<void> {
  const endAtMs = minutes === undefined ? Number.POSITIVE_INFINITY : performance.now() + minutes * 60_000;
  let next = first;
  let isEnough = false;
  const hasMore = (): boolean => {
    while (done.has(next)) next += 1;
    return !isEnough && next < first + count && performance.now() < endAtMs;
  };
  const heard = (summary: RunSummary): void => {
    if (onSummary(summary)) isEnough = true;
  };
  const runLane = async (): Promise<void> => {
    while (hasMore()) {
      let leftCount = seedsPerWorker;
      await work(mode, () => (leftCount-- > 0 && hasMore() ? next++ : undefined), heard);
    }
  };
  await Promise.all(Array.from({ length: workerCount }, runLane));
}

function work(
  workerData: Mode,
  take: () => number | undefined,
  onSummary: (summary: RunSummary) => void,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const worker = new Worker(new URL('./worker.js', import.meta.url), {
      workerData,
      resourceLimits: { maxYoungGenerationSizeMb: 64 },
    });
    const step = (): void => {
      const seed = take();
      if (seed === undefined) void worker.terminate().then(() => resolve(), reject);
      else worker.postMessage(seed);
    };
    worker.on('message', (answer: Answer) => {
      if ('crash' in answer) return reject(new Error(`seed ${answer.seed}: ${answer.crash}`));
      onSummary(answer.summary);
      step();
    });
    worker.on('error', reject);
    step();
  });
}
