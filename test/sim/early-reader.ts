import { sleep } from '../../src/base/clock.ts';
import { type App, AppHost } from './app-host.ts';
import type { SimCluster } from './cluster.ts';

const COUNTER_COUNT = 1_000;
const WRITE_EVERY_MS = 10;
const INSERT_MS = 40;

/**
 * Watches 1,000 counters with the `early` option while they are written, and injects `trouble`. Returns how long each
 * record took to reach the reader, counted from its commit or the takeover, whichever was later. Also returns how many
 * records were delivered above the cursor.
 */
export async function showEarly(
  { cluster, bugs }: { readonly cluster: SimCluster; readonly bugs: readonly unknown[] },
  trouble: 'a dead writer' | 'a killed owner',
): Promise<{ readonly shownAfterMs: readonly number[]; readonly earlyCount: number }> {
  const { world, allocs } = cluster;
  const uids = Array.from({ length: COUNTER_COUNT }, (_, uid) => BigInt(uid));
  const unshown = new Set<{ readonly uid: bigint; readonly seq: bigint; readonly committedAtMs: number }>();
  const shownAfterMs: number[] = [];
  const takenOver = { uids: new Set<bigint>(), atMs: 0 };
  let earlyCount = 0;
  let writeUntilMs = Number.POSITIVE_INFINITY;

  async function read({ client }: App): Promise<void> {
    const cursors = uids.map((uid) => ({ counter: client.uid(uid), after: 0n }));
    for await (const { counter, after, upTo, showUpTo } of client.watch(cursors, { early: true })) {
      for (const record of unshown) {
        if (record.uid !== counter.uid || record.seq <= after || record.seq > showUpTo) continue;
        unshown.delete(record);
        shownAfterMs.push(
          world.nowMs - Math.max(record.committedAtMs, takenOver.uids.has(record.uid) ? takenOver.atMs : 0),
        );
        if (record.seq > upTo) earlyCount += 1;
      }
    }
  }

  async function write({ client, process: { clock, random } }: App): Promise<void> {
    if (trouble === 'a dead writer') await Promise.all(uids.map((uid) => client.uid(uid).reserve()));
    const writes: Promise<unknown>[] = [];
    for (; writeUntilMs - world.nowMs > 0; await sleep(clock, WRITE_EVERY_MS)) {
      // Half of the writes go to a few busy counters, on which they overlap.
      const uid = BigInt(random.chance(0.5) ? random.below(COUNTER_COUNT) : random.below(5) * 200);
      const store = async (seq: bigint): Promise<void> => {
        await sleep(clock, random.below(INSERT_MS));
        unshown.add({ uid, seq, committedAtMs: world.nowMs });
      };
      writes.push(client.uid(uid).write(store, { timeoutMs: 10_000 }));
    }
    await Promise.all(writes);
  }

  cluster.start();
  await world.run(3_000, () => false);
  const reader = new AppHost('reader', cluster, read);
  reader.start();
  await world.run(1_000, () => false);
  new AppHost('writer', cluster, write).start();
  await world.run(1_000, () => false);
  if (trouble === 'a killed owner') {
    const ownerOf = (uid: bigint) => reader.app?.client.owner(uid)?.id;
    const victim = allocs.find(({ name }) => name === ownerOf(0n))!;
    takenOver.uids = new Set(uids.filter((uid) => ownerOf(uid) === victim.name));
    cluster.down(victim, 600_000, () => victim.kill());
    await world.run(5_000, () => cluster.leader?.state.sections[0]?.owner?.allocId !== victim.name);
    takenOver.atMs = world.nowMs;
  }
  await world.run(2_000, () => false);
  writeUntilMs = world.nowMs;
  await world.run(1_000, () => false);
  if (bugs.length > 0) throw bugs[0];
  return { shownAfterMs: [...shownAfterMs, ...[...unshown].map(() => Number.POSITIVE_INFINITY)], earlyCount };
}
