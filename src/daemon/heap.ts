import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { type Clock, every } from '../base/clock.js';
import { eventLoopActiveMs } from '../base/event-loop.js';

/** How often a node looks whether it has time to tidy up, in ms. */
export const TIDY_EVERY_MS = 60_000;
/** It has none when it was busy for more than this share of that time: then V8 collects by itself. */
const BUSY_SHARE_MAX = 0.2;

/**
 * The heap of this process may grow to three times what was alive when V8 last marked it. Call it first of all.
 *
 * V8 counts the buffers that frames are received and sent in to that growth, though the next collection of young garbage frees them. By its own measure, 1.6
 * times in a process as small as this, 256 operations a frame fill the difference ten times a second, and each time all of the heap is marked. Figures:
 * docs/performance.md.
 */
export function setUpHeap(): void {
  // Read whenever V8 works out the next limit, so it holds in a process that runs already, however that was started.
  setFlagsFromString('--heap-growing-percent=200');
}

/**
 * Gives back what a node no longer needs, such as the memory of clients that left or of a heap snapshot. V8 collects when the heap has grown, and that of a
 * node that has little to do does not grow: without this the garbage of its busiest hour would stay for days. The returned function ends it.
 */
export function tidyWhenIdle({
  clock,
  activeMs = eventLoopActiveMs,
  collect = collectInSteps,
}: {
  readonly clock: Clock;
  /** How long the process was busy since it started, in ms. */
  readonly activeMs?: () => number;
  readonly collect?: () => void;
}): () => void {
  let lastMs = activeMs();
  return every(clock, TIDY_EVERY_MS, () => {
    const busyMs = activeMs() - lastMs;
    lastMs += busyMs;
    if (busyMs <= TIDY_EVERY_MS * BUSY_SHARE_MAX) collect();
  });
}

let collectYoung: (() => void) | undefined;

/**
 * Has V8 mark the whole heap in small steps between other work: a full collection at once would stop a node for longer than its calls may wait. V8 begins
 * that after a collection of the young generation when the heap is near its limit, and under this flag whatever its size; the flag is unset at once.
 */
export function collectInSteps(): void {
  collectYoung ??= youngCollector();
  setFlagsFromString('--stress-incremental-marking');
  collectYoung();
  setFlagsFromString('--no-stress-incremental-marking');
}

/** V8 has the function only in contexts that are made under this flag. */
function youngCollector(): () => void {
  setFlagsFromString('--expose-gc');
  const collect: unknown = runInNewContext("() => gc({ type: 'minor' })");
  setFlagsFromString('--no-expose-gc');
  return collect as () => void;
}
