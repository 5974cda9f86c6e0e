import { Worker } from 'node:worker_threads';
import type { Mode } from './options.ts';
import type { RunSummary } from './summary.ts';

export interface PoolOptions {
  readonly first: number;
  /** The largest number of seeds to run. */
  readonly count: number;
  /** No new seed starts after this many minutes. */
  readonly minutes?: number | undefined;
  /** Seeds that an earlier run has played. They count towards `count`. */
  readonly done?: ReadonlySet<number>;
  readonly workerCount: number;
  /** Defaults to `faults`. */
  readonly mode?: Mode;
  /** Receives each seed's result. If it returns true, no further seed starts. */
  readonly onSummary: (summary: RunSummary) => boolean;
}

type Answer = { readonly summary: RunSummary } | { readonly seed: number; readonly crash: string };

/** Runs the seeds [first, first + count) on `workerCount` threads. Rejects if a run throws an unexpected error. */
export async function runSeeds({
  first,
  count,
  minutes,
  done = new Set(),
  workerCount,
  mode = 'faults',
  onSummary,
}: PoolOptions): Promise<void> {
  const endAtMs = minutes === undefined ? Number.POSITIVE_INFINITY : performance.now() + minutes * 60_000;
  let next = first;
  let isEnough = false;
  const take = (): number | undefined => {
    while (done.has(next)) next += 1;
    return !isEnough && next < first + count && performance.now() < endAtMs ? next++ : undefined;
  };
  const heard = (summary: RunSummary): void => {
    if (onSummary(summary)) isEnough = true;
  };
  await Promise.all(Array.from({ length: Math.min(workerCount, count) }, () => work(mode, take, heard)));
}

function work(
  workerData: Mode,
  take: () => number | undefined,
  onSummary: (summary: RunSummary) => void,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const worker = new Worker(new URL('./worker.ts', import.meta.url), {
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
