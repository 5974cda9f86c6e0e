import { type CancelSignal, onAbort } from '../base/cancellation.js';
import type { Clock, Instant } from '../base/clock.js';
import type { SeqError } from '../base/errors.js';
import { LeaseWait, shortestMs } from '../model/lease.js';
import { abortedError, closedError } from './errors.js';
import {
  type CallOptions,
  checkFollowOptions,
  checkWatchOptions,
  type FollowOptions,
  parseCursor,
  type SeqLike,
  type StableQuery,
} from './options.js';
import type { Target } from './routing/table.js';
import type { Stability } from './transport/operations.js';
import type { Subscriber, Subscriptions } from './transport/watch.js';

/** The numbers (after, upTo]. Every record that will ever have one of them in time is committed. */
export interface StableRange {
  /** The reader's previous cursor, exclusive. */
  readonly after: bigint;
  /** The reader's next cursor, inclusive. */
  readonly upTo: bigint;
}

/**
 * Yields the stable ranges of many counters in turn. Nothing queues up behind a slow consumer; its ranges get longer.
 * The iteration ends with close(), with the signal, with `break`, or when the client is closed.
 */
export interface Watch<Counter> extends AsyncIterableIterator<StableRange & { readonly counter: Counter }> {
  /** The number of watched counters. */
  readonly size: number;
  /**
   * Watches a counter from the cursor `after`, which replaces its cursor if the same uid or key is watched. Does
   * nothing once the watch has ended. Throws INVALID_ARGUMENT, or RESOURCE_EXHAUSTED above 100,000 counters per client.
   */
  add(counter: Counter, after: SeqLike): void;
  /** Stops watching the counter's uid or key, and returns whether it was watched. */
  delete(counter: Counter): boolean;
  /** Ends the iteration. Idempotent. */
  close(): void;
}

export interface WatchOptions<Counter> extends FollowOptions {
  /**
   * Called in a microtask for a counter that cannot be watched, such as a uid outside the cluster's range. The counter
   * is deleted and the watch goes on. Default: the iteration throws the error and ends.
   */
  readonly onError?: (error: SeqError, counter: Counter) => void;
}

/** How many counters stable() remembers between calls. Above it, the least recently used one starts its wait anew. */
const TRACKERS_MAX = 100_000;
/** How many numbers of a counter may wait to become stable. Above it, one waits together with its closest successor. */
export const WAITING_MAX = 128;

interface ReaderOptions {
  readonly clock: Clock;
  /** Aborted when the client is closed. */
  readonly closing: CancelSignal;
  /** Asks the counter's owner once, without waiting for news. */
  readonly ask: (target: Target, options: CallOptions) => Promise<Stability>;
  readonly subscriptions: Pick<Subscriptions, 'subscribe'>;
}

/** Tells the readers of one client how far they may read. */
export class Reader {
  readonly #options: ReaderOptions;
  /**
   * The counters whose latest number was not stable yet, least recently used first. Without this memory, a caller that
   * polls with a short wait would never advance while owners keep changing, hold a counter, or are of release 0.1.0.
   */
  readonly #trackers = new Map<Target, StableTracker>();

  constructor(options: ReaderOptions) {
    this.#options = options;
  }

  async stable(target: Target, query: StableQuery): Promise<bigint> {
    const { clock, ask } = this.#options;
    const { after, waitMs, others } = query;
    const answer = await ask(target, others);
    const tracker = this.#trackerOf(target, answer);
    tracker.observe(answer, clock.now());
    const isKnown = ({ stable, latest }: Stability): boolean => waitMs === undefined && (stable !== undefined || latest <= after);
    if (tracker.stable <= after && waitMs !== 0 && !isKnown(answer)) {
      await this.#wait(query, (finish, onError) => {
        const onChange = (news?: Stability): void => {
          if (tracker.stable > after || (news !== undefined && isKnown(news))) finish();
        };
        return track(this.#options, { target, after, tracker, onChange, onError });
      });
    }
    return higherOf(after, tracker.stable);
  }

  async stability(target: Target, query: StableQuery): Promise<Stability> {
    const { ask, subscriptions } = this.#options;
    const { after, waitMs = 0, others } = query;
    const isNews = ({ stable }: Stability): boolean => stable !== undefined && stable > after;
    let answer = await ask(target, others);
    if (waitMs > 0 && !isNews(answer)) {
      await this.#wait(query, (finish, onError) => {
        const onStability = (news: Stability): void => {
          answer = news;
          if (isNews(news)) finish();
        };
        return subscriptions.subscribe({ target, after, onStability, onError });
      });
      // An answer from early in the wait would overstate `latestStableInMs`.
      if (!isNews(answer)) answer = await ask(target, others);
    }
    return answer.stable === undefined ? answer : { ...answer, stable: higherOf(after, answer.stable) };
  }

  /** Starts at the first next(), so that an unused iterator holds nothing. A generator could not return mid-wait. */
  follow(target: Target, after: SeqLike, options: FollowOptions): AsyncIterableIterator<StableRange> {
    const counters = [{ counter: target, after: parseCursor(after) }];
    checkFollowOptions(options);
    let watch: Watch<Target> | undefined;
    let hasReturned = false;
    const iterator: AsyncIterableIterator<StableRange> = {
      [Symbol.asyncIterator]: () => iterator,
      next: async () => {
        if (hasReturned) return DONE;
        watch ??= this.watch(counters, () => target, { signal: options.signal });
        const result = await watch.next();
        return result.done ? DONE : { done: false, value: { after: result.value.after, upTo: result.value.upTo } };
      },
      return: () => {
        hasReturned = true;
        watch?.close();
        return Promise.resolve(DONE);
      },
    };
    return iterator;
  }

  watch<Counter>(
    counters: Iterable<{ readonly counter: Counter; readonly after: SeqLike }>,
    targetOf: (counter: Counter) => Target,
    options: WatchOptions<Counter>,
  ): Watch<Counter> {
    checkWatchOptions(options);
    const watch = new CounterWatch(this.#options, targetOf, options);
    try {
      for (const { counter, after } of counters) watch.add(counter, after);
    } catch (error) {
      watch.close();
      throw error;
    }
    return watch;
  }

  #trackerOf(target: Target, { stable = 0n, latest }: Stability): StableTracker {
    const tracker = this.#trackers.get(target) ?? new StableTracker();
    this.#trackers.delete(target);
    if (stable < latest) this.#trackers.set(target, tracker);
    if (this.#trackers.size > TRACKERS_MAX) {
      const [oldest = target] = this.#trackers.keys();
      this.#trackers.delete(oldest);
    }
    return tracker;
  }

  /** Waits until `start` finishes, at most `waitMs`. `start` returns its clean-up. Rejects with ABORTED or CLOSED. */
  async #wait(
    { waitMs, others: { signal } }: StableQuery,
    start: (finish: () => void, fail: (error: SeqError) => void) => () => void,
  ): Promise<void> {
    const { clock, closing } = this.#options;
    const cleanUps: (() => void)[] = [];
    try {
      await new Promise<void>((resolve, reject) => {
        const stop = (): void => reject(closing.aborted ? closedError() : abortedError(signal).with({ definite: true }));
        if (closing.aborted || signal?.aborted) return stop();
        cleanUps.push(start(resolve, reject), onAbort([closing, signal], stop));
        if (waitMs !== undefined) cleanUps.push(clock.after(waitMs, resolve));
      });
    } finally {
      for (const cleanUp of cleanUps) cleanUp();
    }
  }
}

/** A number that becomes stable by time alone. */
interface Waiting {
  readonly latest: bigint;
  readonly wait: LeaseWait;
  readonly waitMs: number;
  /** The end of the wait on the monotonic clock. It only orders the entries; `wait` decides. */
  readonly dueMs: number;
}

/**
 * The stable number of one counter: the highest that an owner has reported, or whose waiting time has passed on ALL
 * clocks. Each answer stays true whatever happens to its owner, so a takeover never restarts a wait. No reader's cursor
 * enters it, so readers can share it.
 */
export class StableTracker {
  #stable = 0n;
  /** Ascending by both `latest` and `dueMs`. */
  #waiting: Waiting[] = [];
  #advancedAt: Instant | undefined;

  get stable(): bigint {
    return this.#stable;
  }

  /** `now` must be read AFTER the answer arrived. */
  observe({ stable = 0n, latest, latestStableInMs: waitMs }: Stability, now: Instant): void {
    this.#stable = higherOf(this.#stable, stable);
    const dueMs = now.monoMs + waitMs;
    if (latest > this.#stable && !this.#waiting.some((other) => other.latest >= latest && other.dueMs <= dueMs)) {
      this.#waiting = [
        ...this.#waiting.filter((other) => other.dueMs < dueMs),
        { latest, wait: new LeaseWait(now), waitMs, dueMs },
        ...this.#waiting.filter((other) => other.latest > latest),
      ];
    }
    this.advance(now);
    if (this.#waiting.length > WAITING_MAX) this.#dropClosest();
  }

  /** Applies the waits that have ended. Returns the time until the next one ends, or `undefined` if there is none. */
  advance(now: Instant): number | undefined {
    // A wait restarts when it sees a backward step. All must see it now, or they would restart one after another.
    if (shortestMs(this.#advancedAt ?? now, now) < 0) for (const { wait, waitMs } of this.#waiting) wait.leftMsAt(now, waitMs);
    this.#advancedAt = now;
    for (let first = this.#waiting[0]; first !== undefined; first = this.#waiting[0]) {
      if (first.latest > this.#stable) {
        const leftMs = first.wait.leftMsAt(now, first.waitMs);
        if (leftMs > 0) return leftMs;
        this.#stable = first.latest;
      }
      this.#waiting.shift();
    }
    return undefined;
  }

  /** Drops the entry whose neighbours are closest in time, which keeps the remaining ones evenly spread. */
  #dropClosest(): void {
    const spansMs = this.#waiting.slice(2).map(({ dueMs }, index) => dueMs - (this.#waiting[index]?.dueMs ?? 0));
    this.#waiting.splice(spansMs.indexOf(Math.min(...spansMs)) + 1, 1);
  }
}

interface Tracking extends Omit<Subscriber, 'onStability'> {
  readonly tracker: StableTracker;
  /** Called after each answer, and without one when a wait may have ended. */
  readonly onChange: (answer?: Stability) => void;
}

/** Keeps a tracker up to date with the owner's answers and with time, until the returned function is called. */
function track({ clock, subscriptions }: ReaderOptions, { target, after, tracker, onChange, onError }: Tracking): () => void {
  let cancelTimer: (() => void) | undefined;
  const update = (answer?: Stability): void => {
    const now = clock.now();
    if (answer !== undefined) tracker.observe(answer, now);
    const leftMs = tracker.advance(now);
    cancelTimer?.();
    cancelTimer = leftMs === undefined ? undefined : clock.after(Math.ceil(leftMs), update);
    onChange(answer);
  };
  const unsubscribe = subscriptions.subscribe({ target, after, onStability: update, onError });
  update();
  return () => {
    cancelTimer?.();
    unsubscribe();
  };
}

const DONE = { done: true, value: undefined } as const;

interface Watched<Counter> {
  readonly counter: Counter;
  readonly tracker: StableTracker;
  /** The end of the last range that was yielded. */
  cursor: bigint;
  stop?: () => void;
}

class CounterWatch<Counter> implements Watch<Counter> {
  readonly #reader: ReaderOptions;
  readonly #targetOf: (counter: Counter) => Target;
  readonly #onError: WatchOptions<Counter>['onError'];
  readonly #detach: () => void;
  readonly #watched = new Map<Target, Watched<Counter>>();
  /** The counters with a range to yield, oldest first. */
  readonly #ready = new Set<Watched<Counter>>();
  /** Kept between calls, because a new iterator would have to skip all deleted entries. It is never run to its end. */
  readonly #nextReady = this.#ready.values();
  /** Wakes the pending next() calls. */
  readonly #wakers: (() => void)[] = [];
  #error: SeqError | undefined;
  #isClosed = false;

  constructor(reader: ReaderOptions, targetOf: (counter: Counter) => Target, { signal, onError }: WatchOptions<Counter>) {
    this.#reader = reader;
    this.#targetOf = targetOf;
    this.#onError = onError;
    this.#detach = onAbort([reader.closing, signal], () => this.close());
    if (reader.closing.aborted || signal?.aborted) this.close();
  }

  get size(): number {
    return this.#watched.size;
  }

  add(counter: Counter, after: SeqLike): void {
    const target = this.#targetOf(counter);
    const cursor = parseCursor(after);
    if (this.#isClosed) return;
    const tracker = this.#watched.get(target)?.tracker ?? new StableTracker();
    this.delete(counter);
    const watched: Watched<Counter> = { counter, tracker, cursor };
    const onChange = (): void => {
      if (tracker.stable <= watched.cursor) return;
      this.#ready.add(watched);
      this.#wake();
    };
    watched.stop = track(this.#reader, { target, after: cursor, tracker, onChange, onError: (error) => this.#fail(error, counter) });
    this.#watched.set(target, watched);
  }

  delete(counter: Counter): boolean {
    const target = this.#targetOf(counter);
    const watched = this.#watched.get(target);
    if (watched === undefined) return false;
    watched.stop?.();
    this.#ready.delete(watched);
    return this.#watched.delete(target);
  }

  close(): void {
    this.#isClosed = true;
    this.#detach();
    for (const { counter } of this.#watched.values()) this.delete(counter);
    this.#wake();
  }

  async next(): Promise<IteratorResult<StableRange & { readonly counter: Counter }, undefined>> {
    while (!this.#isClosed) {
      const watched = this.#ready.size === 0 ? undefined : this.#nextReady.next().value;
      if (watched !== undefined) {
        const { counter, cursor: after, tracker } = watched;
        this.#ready.delete(watched);
        watched.cursor = tracker.stable;
        return { done: false, value: { counter, after, upTo: tracker.stable } };
      }
      await new Promise<void>((resolve) => this.#wakers.push(resolve));
    }
    const error = this.#error;
    this.#error = undefined;
    if (error !== undefined) throw error;
    return DONE;
  }

  return(): Promise<typeof DONE> {
    this.close();
    return Promise.resolve(DONE);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #fail(error: SeqError, counter: Counter): void {
    const onError = this.#onError;
    this.delete(counter);
    if (onError !== undefined) return queueMicrotask(() => onError(error, counter));
    this.#error = error;
    this.close();
  }

  #wake(): void {
    for (const wake of this.#wakers.splice(0)) wake();
  }
}

function higherOf(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}
