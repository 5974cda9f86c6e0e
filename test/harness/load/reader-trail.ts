import type { Counter } from '../../../src/client/client.ts';
import type { TestCluster } from '../cluster/cluster.ts';
import { pause, until } from '../until.ts';
import { connect, COUNTER_COUNT, counterAt, Reader, Table } from './reader-service.ts';

const CATCH_UP_LIMIT_MS = 90_000;
const CURRENT_EVERY_MS = 100;

interface TrailOptions {
  /** `callerCount` writers are spread over the counters. Each waits `pauseMs` between two writes. */
  readonly callerCount: number;
  readonly pauseMs: number;
  /** The measurement ends when this function's promise resolves. */
  readonly during: () => Promise<unknown>;
}

export interface Trail {
  /** For each record, the time from its insert until its reader had it. */
  readonly trailsMs: number[];
  readonly currentsMs: number[];
  missedCount: number;
}

/** Measures how far readers lag behind their writers. The readers use a separate client. */
export async function measureTrail(
  cluster: TestCluster,
  { callerCount, pauseMs, during }: TrailOptions,
): Promise<Trail> {
  await using writing = await connect(cluster.endpoints);
  await using reading = await connect(cluster.endpoints);
  const trail: Trail = { trailsMs: [], currentsMs: [], missedCount: 0 };
  const feeds = Array.from({ length: COUNTER_COUNT }, (_, at) => timedFeed(counterAt(writing, at), trail));
  const done = new AbortController();
  const following = feeds.map(({ reader }, at) => reader.follow(counterAt(reading, at), done.signal));
  const catchUp = () =>
    until(
      'every reader catches up',
      CATCH_UP_LIMIT_MS,
      () => feeds.every(({ reader }) => reader.isCaughtUp) || undefined,
    );
  // Write and read one unmeasured record for each counter, so that delays from earlier activity are over.
  await Promise.all(feeds.map(({ write }) => write()));
  await catchUp();
  trail.trailsMs.length = 0;

  const over = new AbortController();
  const repeat = async (
    call: () => Promise<unknown>,
    { everyMs, timesMs }: { everyMs: number; timesMs?: number[] },
  ): Promise<void> => {
    await pause(Math.random() * everyMs);
    while (!over.signal.aborted) {
      if (everyMs > 0) await pause(everyMs);
      const startMs = performance.now();
      await call();
      timesMs?.push(performance.now() - startMs);
    }
  };
  await Promise.all([
    ...Array.from({ length: callerCount }, (_, at) => repeat(feeds[at % COUNTER_COUNT]!.write, { everyMs: pauseMs })),
    repeat(() => counterAt(writing, 0).current(), { everyMs: CURRENT_EVERY_MS, timesMs: trail.currentsMs }),
    during().finally(() => over.abort()),
  ]);
  await catchUp();
  done.abort();
  await Promise.all(following);
  trail.missedCount = feeds.reduce((sum, { reader }) => sum + reader.missed.length, 0);
  return trail;
}

/** Returns the quantile `share`, which is in (0, 1], or NaN if there are no values. */
export function quantileOf(values: readonly number[], share: number): number {
  return Float64Array.from(values).sort()[Math.ceil(values.length * share) - 1] ?? Number.NaN;
}

function timedFeed(
  counter: Counter,
  { trailsMs }: Trail,
): { readonly reader: Reader; readonly write: () => Promise<void> } {
  const table = new Table();
  const insertedAtMs = new Map<number, number>();
  const reader = new Reader(table, (seqs) => {
    const nowMs = performance.now();
    for (const seq of seqs) trailsMs.push(nowMs - insertedAtMs.get(seq)!);
  });
  const insert = (seq: bigint): void => {
    table.insert(Number(seq));
    insertedAtMs.set(Number(seq), performance.now());
  };
  return { reader, write: async () => void table.owed.add(Number(await counter.write(insert, { repeatable: true }))) };
}
