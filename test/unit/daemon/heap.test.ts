import { GCProfiler, getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect } from 'chai';
import { sleep, systemClock } from '../../../src/base/clock.ts';
import { SeqClient } from '../../../src/client/client.ts';
import {
  CHECKS_PER_COLLECTION_MAX,
  collectIncrementally,
  GROWTH_MIN_BYTES,
  IDLE_CHECK_EVERY_MS,
  collectWhenIdle,
} from '../../../src/daemon/heap.ts';
import { TestCluster } from '../../harness/cluster/cluster.ts';
import { freePorts } from '../../harness/ports.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { RELEASES, releasedOrSkip } from '../../harness/releases/released.ts';

const FRAMES = 30_000;
const OPS_PER_FRAME = 256;
const CALLERS = 16;
/**
 * How many more times than the newest release an AllocSvr may mark all of its heap. A slow machine raises both counts.
 * A fast one has 5, and 10 or more with V8's default factor.
 */
const ADDED_MARKS_MAX = 3;

describe('the heap of a server', () => {
  it('needs hardly more major garbage collections for 30,000 frames than in the newest release', async function () {
    const { main } = await releasedOrSkip(this, RELEASES.at(-1)!);
    const [own, released] = await Promise.all([countMarks({}), countMarks({ program: main })]);
    expect(own).to.be.at.most(released + ADDED_MARKS_MAX);
  });
});

describe('the heap of an idle node', function () {
  this.timeout(30_000);

  it('collectWhenIdle collects after growth and once an hour, but not while the node is busy', () => {
    const clock = new VirtualClock();
    let [busyMs, bytes, collectedCount] = [5_000, 1e8, 0];
    const collect = () => (collectedCount += 1);
    const stop = collectWhenIdle({ clock, activeMs: () => busyMs, usedBytes: () => bytes, collect });
    const countAfter = ({ busy = 0, growth = 0, minutes = 1 }): number => {
      busyMs += busy;
      bytes += growth;
      clock.advance(minutes * IDLE_CHECK_EVERY_MS);
      return collectedCount;
    };
    expect(countAfter({ growth: GROWTH_MIN_BYTES - 1 })).to.equal(0);
    expect(countAfter({ growth: 1, busy: 2_401 })).to.equal(0);
    expect(countAfter({ busy: 2_400 })).to.equal(1);
    expect(countAfter({ growth: -GROWTH_MIN_BYTES })).to.equal(1);
    expect(countAfter({ growth: GROWTH_MIN_BYTES }), 'counted from the lowest size').to.equal(2);
    expect(countAfter({ minutes: CHECKS_PER_COLLECTION_MAX - 1 })).to.equal(2);
    expect(countAfter({})).to.equal(3);
    stop();
    expect(countAfter({ growth: GROWTH_MIN_BYTES })).to.equal(3);
  });

  it('collectIncrementally frees unreachable objects without exposing a global gc', async () => {
    const usedMb = (): number => getHeapStatistics().used_heap_size / 1e6;
    let needed: object[] | undefined = Array.from({ length: 600_000 }, (_, at) => ({ at, text: `number ${at}` }));
    // Whole, and at once: V8 has nothing more to do by itself, and what is left is too old to go with the young ones.
    setFlagsFromString('--expose-gc');
    runInNewContext('gc()');
    setFlagsFromString('--no-expose-gc');
    const fullMb = usedMb();
    expect(needed).to.have.length(600_000);
    needed = undefined;
    const profiler = new GCProfiler();
    profiler.start();
    collectIncrementally();
    // V8 itself would look again after 8 s.
    for (let waits = 0; waits < 100 && usedMb() > fullMb - 25; waits += 1) await sleep(systemClock, 50);
    const collections = profiler.stop().statistics.map(({ gcType }) => gcType);
    expect(collections).to.include('MarkSweepCompact');
    expect(usedMb(), `the heap after ${collections.join(', ')}`).to.be.below(fullMb - 25);
    expect('gc' in globalThis).to.equal(false);
  });
});

async function countMarks(options: { readonly program?: string }): Promise<number> {
  const [port] = await freePorts(1);
  const adminListen = `127.0.0.1:${port}`;
  const cluster = await TestCluster.start({ ...options, stores: 1, allocs: 1, allocConfig: { adminListen } });
  try {
    await callFrames(cluster.endpoints);
    const page = await (await fetch(`http://${adminListen}/metrics`)).text();
    expect(page).to.match(/^nodejs_gc_duration_seconds_count{kind="minor"} [1-9]/m);
    // A kind that never happened has no line.
    return Number(/^nodejs_gc_duration_seconds_count{kind="major"} (\d+)$/m.exec(page)?.[1] ?? 0);
  } finally {
    await cluster.dispose();
  }
}

async function callFrames(endpoints: readonly string[]): Promise<void> {
  const client = await SeqClient.connect({ endpoints });
  let left = FRAMES;
  const caller = async (): Promise<void> => {
    while (left-- > 0)
      await client.nextMany(Array.from({ length: OPS_PER_FRAME }, (_, at) => (left * 1_009 + at * 997) % 1_000_000));
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  await client.close();
}
