import { parentPort, workerData } from 'node:worker_threads';
import { type Mode, MODES } from './options.ts';
import { simulate } from './run.ts';
import { summaryOf } from './summary.ts';

/** One in this many seeds is run twice, to check that the simulation is deterministic. */
export const TWICE_EVERY_SEEDS = 100;

/** Receives seeds from the parent thread one at a time, and replies to each with the run's summary. */
function serve(): void {
  // Stack traces of expected errors cost a tenth of a run's time. Replaying a single seed still shows them.
  Error.stackTraceLimit = 0;
  parentPort?.on('message', (seed: number) => {
    runSeed(seed).then(
      (summary) => parentPort?.postMessage({ summary }),
      (error: unknown) =>
        parentPort?.postMessage({
          seed,
          crash: error instanceof Error ? (error.stack ?? error.message) : String(error),
        }),
    );
  });
}

async function runSeed(seed: number) {
  const options = MODES[workerData as Mode](seed);
  const summary = summaryOf(await simulate(options));
  if (seed % TWICE_EVERY_SEEDS !== 0 || summary.failure !== undefined) return summary;
  const again = await simulate(options);
  if (again.hash === summary.hash) return summary;
  const hashes = `${summary.hash}, and the second time to ${again.hash}`;
  const why = `seed ${seed} is not deterministic: its events hash to ${hashes}`;
  const { schedule, recent } = again;
  return { ...summary, failure: { violations: [{ kind: 'bug' as const, why, atMs: 0 }], options, schedule, recent } };
}

if (Object.hasOwn(MODES, workerData)) serve();
