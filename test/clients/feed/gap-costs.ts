import { expect } from 'chai';
import type { Scene, TestedFeed } from '../../harness/feed/scene.ts';

const WRITING_MS = 24_000;
/** Longer than a number stays recent, together with the longest pause of a device. */
const AGEING_LIMIT_MS = 30_000;

interface Load {
  readonly writeEveryMs: number;
  /** Each write with such an ordinal edits the previous row, or stores one that the query filters out. */
  readonly editEvery?: number;
  readonly filterEvery?: number;
  /** Without it, the device makes long polls. */
  readonly pollEveryMs?: number;
}

export const LOADS = {
  appends: { writeEveryMs: 500 },
  edits: { writeEveryMs: 500, editEvery: 5, pollEveryMs: 3_000 },
  filtered: { writeEveryMs: 500, filterEvery: 2 },
  busy: { writeEveryMs: 10, editEvery: 20 },
} as const;

export interface Costs {
  /** Both are for each row that the device has received. */
  readonly deliveries: number;
  readonly queries: number;
  /** From a row's commit to its first delivery. */
  readonly medianDelayMs: number;
}

/** Measures what correct writers cost a device that passes `resume`, until its cursor has passed their last row. */
export async function measureCosts(scene: Scene, feed: TestedFeed, id: string, load: Load): Promise<Costs> {
  const { table, pause, nowMs } = scene;
  const committedAtMs = new Map<string, number>();
  const delaysMs = new Map<string, number>();
  let deliveryCount = 0;
  let last: bigint | undefined;

  async function write(ordinal: number): Promise<bigint> {
    const { seq, settle } = await scene.reserve(id);
    const isEvery = (count?: number): boolean => count !== undefined && ordinal % count === 0;
    const names = isEvery(load.filterEvery) ? [] : [`${isEvery(load.editEvery) ? ordinal - 1 : ordinal}`];
    (await table.begin(id, seq, names))!();
    committedAtMs.set(`${seq}`, nowMs());
    await settle();
    return seq;
  }

  async function writeAll(): Promise<void> {
    const [writes, startMs] = [[] as Promise<bigint>[], nowMs()];
    for (let ordinal = 1; ordinal * load.writeEveryMs < WRITING_MS; ordinal++) {
      await pause(Math.max(0, Math.ceil(startMs + ordinal * load.writeEveryMs - nowMs())));
      writes.push(write(ordinal));
    }
    last = (await Promise.all(writes)).reduce((one, other) => (one > other ? one : other));
  }

  async function poll(): Promise<void> {
    const endMs = nowMs() + WRITING_MS + AGEING_LIMIT_MS;
    const hasPassed = (cursor: bigint): boolean => last !== undefined && cursor >= last;
    for (let [cursor, resume] = [0n, '0']; !hasPassed(cursor);) {
      expect(nowMs(), 'the device catches up').to.be.below(endMs);
      const page = await feed.sync(id, resume, { waitMs: load.pollEveryMs === undefined ? 20_000 : 0 });
      for (const [seq = ''] of page.rows.map((row) => row.split(':')))
        if (!delaysMs.has(seq)) delaysMs.set(seq, nowMs() - committedAtMs.get(seq)!);
      deliveryCount += page.rows.length;
      [cursor, resume] = [BigInt(page.cursor), page.resume];
      if (load.pollEveryMs !== undefined) await pause(load.pollEveryMs);
    }
  }

  await Promise.all([writeAll(), poll()]);
  expect([...delaysMs.keys()]).to.include.members(table.rowsOf(id).map((row) => row.split(':')[0]));
  return {
    deliveries: deliveryCount / delaysMs.size,
    queries: table.reads.filter((read) => read.id === id).length / delaysMs.size,
    medianDelayMs: [...delaysMs.values()].sort((one, other) => one - other)[delaysMs.size >> 1]!,
  };
}
