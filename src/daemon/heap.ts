import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { type Clock, every } from '../base/clock.ts';
import { eventLoopActiveMs } from '../base/event-loop.ts';

/** How often a node checks whether it is idle enough to collect garbage. */
export const IDLE_CHECK_EVERY_MS = 60_000;
/** A node that was busy for more than this share of the interval is not idle; V8 then collects by itself. */
const BUSY_SHARE_MAX = 0.04;
/** A collection ends with a pause of several ms, which less growth does not justify. */
export const GROWTH_MIN_BYTES = 16 * 1024 * 1024;
/** Without growth, an idle node still collects after this many checks, because clients may have left. */
export const CHECKS_PER_COLLECTION_MAX = 60;

/**
 * Lets the heap grow to three times its live size at the last marking. Call this first in a process.
 *
 * V8 counts frame buffers as heap growth, although the next young collection frees them. With V8's default factor (1.6
 * for a small process), frames of 256 operations reach the limit ten times a second, and each time V8 marks the whole
 * heap.
 */
export function setUpHeap(): void {
  // V8 reads the flag whenever it computes the next limit, so setting it in a running process works.
  setFlagsFromString('--heap-growing-percent=200');
}

/**
 * Frees memory that an idle node no longer needs, such as that of departed clients or a heap snapshot. V8 collects only
 * when the heap grows, so an idle node would otherwise keep the garbage of its busiest hour for days. Returns a
 * function that stops the timer.
 */
export function collectWhenIdle({
  clock,
  activeMs = eventLoopActiveMs,
  usedBytes = lastingBytes,
  collect = collectIncrementally,
}: {
  readonly clock: Clock;
  /** Returns the total time that the process has been busy. */
  readonly activeMs?: () => number;
  readonly usedBytes?: () => number;
  readonly collect?: () => void;
}): () => void {
  let [lastMs, leastBytes, checkCount] = [activeMs(), usedBytes(), 0];
  return every(clock, IDLE_CHECK_EVERY_MS, () => {
    const busyMs = activeMs() - lastMs;
    lastMs += busyMs;
    const bytes = usedBytes();
    leastBytes = Math.min(leastBytes, bytes);
    checkCount += 1;
    const isDue = bytes - leastBytes >= GROWTH_MIN_BYTES || checkCount >= CHECKS_PER_COLLECTION_MAX;
    if (!isDue || busyMs > IDLE_CHECK_EVERY_MS * BUSY_SHARE_MAX) return;
    [leastBytes, checkCount] = [bytes, 0];
    collect();
  });
}

/** The heap and its buffers, without the young objects, which V8 collects often anyway. */
function lastingBytes(): number {
  const { used_heap_size: heapBytes, external_memory: bufferBytes } = getHeapStatistics();
  const young = getHeapSpaceStatistics().find(({ space_name: name }) => name === 'new_space');
  return heapBytes + bufferBytes - (young?.space_used_size ?? 0);
}

let collectYoung: (() => void) | undefined;

/**
 * Starts incremental marking of the whole heap. A stop-the-world collection would pause the node for longer than calls
 * may wait. V8 normally starts marking after a young collection only if the heap is near its limit; the flag, set just
 * for this moment, removes that condition.
 */
export function collectIncrementally(): void {
  collectYoung ??= youngCollector();
  setFlagsFromString('--stress-incremental-marking');
  collectYoung();
  setFlagsFromString('--no-stress-incremental-marking');
}

/** V8 exposes gc() only in contexts that are created while the flag is set. */
function youngCollector(): () => void {
  setFlagsFromString('--expose-gc');
  const collect: unknown = runInNewContext("() => gc({ type: 'minor' })");
  setFlagsFromString('--no-expose-gc');
  return collect as () => void;
}
