import { assert } from '../../base/assert.ts';
import { type CancelSignal, onAbort } from '../../base/cancellation.ts';
import { SeqError } from '../../base/errors.ts';
import { parseCount } from '../../model/ids.ts';
import type { StabilityResult } from '../../model/operation.ts';
import { WATCHES_PER_STREAM_MAX } from '../../rpc/limits.ts';
import { type CursorAhead, cursorAheadError, CursorChecks } from './cursor-checks.ts';
import { abortedError, closedError } from '../errors.ts';
import {
  type CallOptions,
  type CallTerms,
  checkFollowOptions,
  checkWatchOptions,
  type FollowOptions,
  parseCursor,
  type SeqLike,
  type StableQuery,
} from '../options.ts';
import type { Target } from '../routing/table.ts';
import { SharedWatches } from './shared-watches.ts';
import {
  higherOf,
  isHint,
  StableTracker,
  track,
  type Tracking,
  type TrackSource,
  withTracked,
} from './stable-tracker.ts';

/** The numbers (after, upTo]. Every record that will ever have one of them in time is committed. */
export interface StableRange {
  /** The reader's previous cursor, exclusive. */
  readonly after: bigint;
  /** The reader's next cursor, inclusive. */
  readonly upTo: bigint;
}

/**
 * A range of a reader that passed `early`. Read (after, showUpTo] and show the records whose ids are new, but save only
 * `upTo`, which may equal `after`. Records above `upTo` are read again, and may be shown out of order.
 */
export interface EarlyRange extends StableRange {
  /** At least `upTo`. NEVER a cursor, because records below it may still appear. */
  readonly showUpTo: bigint;
}

/** One reader's own cursor in a watch, such as that of a device or a browser tab. */
export interface Subscription {
  /** Removes this cursor from the watch, and no other. Idempotent. */
  close(): void;
}

/** A range of a watch, with the counter that it belongs to. */
export type RangeOf<Counter, Range = StableRange> = Range & {
  readonly counter: Counter;
  /** What subscribe() returned for this cursor. Absent if the cursor came from add(). */
  readonly subscription?: Subscription;
};

/** Receives the failure of one cursor in a watch. */
export type ErrorHandler<Counter> = (error: SeqError, counter: Counter, subscription?: Subscription) => void;

/**
 * Yields the stable ranges of many counters in turn. Nothing queues up behind a slow consumer; its ranges get longer.
 * The iteration ends with close(), with the signal, with `break`, or when the client is closed.
 */
export interface WatchOf<Counter, Range = StableRange> extends AsyncIterableIterator<RangeOf<Counter, Range>> {
  /** The number of added counters and open subscriptions. */
  readonly size: number;
  /**
   * Watches a counter from the cursor `after`, which replaces its cursor if the same uid or key is watched. Does
   * nothing once the watch has ended. Throws INVALID_ARGUMENT, or RESOURCE_EXHAUSTED above 100,000 counters per client.
   */
  add(counter: Counter, after: SeqLike): void;
  /** Removes the cursor that add() set for the counter's uid or key, and returns whether there was one. */
  delete(counter: Counter): boolean;
  /**
   * Watches a counter with a separate cursor, so that several devices can follow it. Its ranges carry the result as
   * `subscription`, and add() and delete() do not affect it. It counts towards the limit of add(), and throws like it.
   */
  subscribe(counter: Counter, after: SeqLike): Subscription;
  /**
   * Yields the ranges of all cursors that are ready, so that one query can read them. A batch has 1 to `countMax`
   * ranges (default 1,000, at most 100,000), each of another cursor. It ends like the watch, and `break` closes that.
   */
  batches(countMax?: number): AsyncIterableIterator<RangeOf<Counter, Range>[]>;
  /** Ends the iteration. Idempotent. */
  close(): void;
}

/** The options of a watch. */
export interface WatchOptionsOf<Counter> extends FollowOptions {
  /**
   * Called in a microtask for a counter that cannot be watched, such as a uid outside the cluster's range. Its cursor
   * is removed and the watch goes on. Default: the iteration throws the error and ends.
   */
  readonly onError?: ErrorHandler<Counter>;
  /**
   * Called in a microtask, with OUT_OF_RANGE, for a cursor above its counter. The watch keeps that cursor, and so skips
   * the records up to it, until add() replaces it or its subscription is closed. Default: it fails like any other
   * cursor, as described for `onError`.
   */
  readonly onCursorAhead?: ErrorHandler<Counter>;
}

const BATCH_COUNT_DEFAULT = 1_000;
/** How many counters stable() remembers between calls. Above it, the least recently used one starts its wait anew. */
const TRACKERS_MAX = 100_000;

interface ReaderOptions extends TrackSource {
  /** Aborted when the client is closed. */
  readonly closing: CancelSignal;
  /** Asks the counter's owner once, without waiting for news. */
  readonly ask: (target: Target, terms: CallTerms) => Promise<StabilityResult>;
  /** Validates the options of a call. */
  readonly termsOf: (options: CallOptions) => CallTerms;
  readonly onCursorAhead: (ahead: CursorAhead) => void;
}

/** Tells the readers of one client how far they may read. */
export class Reader {
  readonly #options: ReaderOptions;
  /**
   * The counters whose latest number was not stable yet, least recently used first. Without this memory, a caller that
   * polls with a short wait would never advance while owners keep changing or hold a counter.
   */
  readonly #trackers = new Map<Target, StableTracker>();
  readonly #cursorChecks: CursorChecks;

  constructor(options: ReaderOptions) {
    this.#options = options;
    this.#cursorChecks = new CursorChecks((target) => options.ask(target, options.termsOf({ strict: true })));
  }

  async stable(target: Target, query: StableQuery): Promise<bigint> {
    const { after, waitMs, others } = query;
    const { answer, tracker } = await this.ask(target, after, this.#options.termsOf(others));
    const isKnown = ({ stable, latest }: StabilityResult): boolean =>
      waitMs === undefined && (stable !== undefined || latest <= after);
    if (tracker.stable <= after && waitMs !== 0 && !isKnown(answer)) {
      await this.#wait(query, [target], (_target, finish, onError) => {
        const onChange = (news?: StabilityResult): void => {
          if (tracker.stable > after || (news !== undefined && isKnown(news))) finish();
        };
        return { target, after, tracker, onChange, onError };
      });
    }
    return higherOf(after, tracker.stable);
  }

  async stability(target: Target, query: StableQuery): Promise<StabilityResult> {
    const [answer] = await this.stabilityMany([{ ...query, target }], query);
    assert(answer !== undefined, 'each query has an answer');
    if (answer instanceof SeqError) throw answer;
    return answer;
  }

  /** Answers all queries as soon as one has news or fails, or after `waitMs`. Rejects only with ABORTED or CLOSED. */
  async stabilityMany(queries: readonly CounterQuery[], wait: Wait): Promise<(StabilityResult | SeqError)[]> {
    const polls = queries.map((query) => new PendingPoll(query));
    const hasNews = (): boolean => polls.some((poll) => poll.hasNews);
    const terms = this.#options.termsOf(wait.others);
    const askAll = () => Promise.all(polls.map((poll) => this.#askFor(poll, terms)));
    await askAll();
    if ((wait.waitMs ?? 0) > 0 && !hasNews()) {
      await this.#wait(wait, polls, (poll, finish) => {
        const { target, after, token } = poll.query;
        const onChange = (answer?: StabilityResult | SeqError): void => {
          if (answer !== undefined) poll.observe(answer);
          if (poll.hasNews) finish();
        };
        return { target, after, early: token !== undefined, tracker: poll.tracker, onChange, onError: onChange };
      });
      // An answer from early in the wait would overstate `latestStableInMs`.
      if (!hasNews()) await askAll();
    }
    return polls.map((poll) => poll.result);
  }

  /** Starts at the first next(), so that an unused iterator holds nothing. A generator could not return mid-wait. */
  follow(target: Target, after: SeqLike, options: FollowOptions): AsyncIterableIterator<StableRange> {
    const counters = [{ counter: target, after: parseCursor(after) }];
    checkFollowOptions(options);
    let watch: CounterWatch<Target> | undefined;
    let hasReturned = false;
    const iterator: AsyncIterableIterator<StableRange> = {
      [Symbol.asyncIterator]: () => iterator,
      next: async () => {
        if (hasReturned) return DONE;
        watch ??= this.watch(counters, () => target, options);
        const result = await watch.next();
        if (result.done) return DONE;
        const { counter: _counter, ...range } = result.value;
        return { done: false, value: range };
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
    options: WatchOptionsOf<Counter>,
  ): CounterWatch<Counter> {
    checkWatchOptions(options);
    const watch = new CounterWatch({ reader: this.#options, cursorChecks: this.#cursorChecks }, targetOf, options);
    try {
      for (const { counter, after } of counters) watch.add(counter, after);
    } catch (error) {
      watch.close();
      throw error;
    }
    return watch;
  }

  newSharedWatches(early: boolean): SharedWatches {
    const source = this.#options;
    return new SharedWatches({ source, early, cursorChecks: this.#cursorChecks, onCursorAhead: source.onCursorAhead });
  }

  /** Returns the terms for ask(). Throws INVALID_ARGUMENT. */
  termsOf(options: CallOptions): CallTerms {
    return this.#options.termsOf(options);
  }

  #trackerOf(target: Target, { stable = 0n, latest }: StabilityResult): StableTracker {
    const tracker = this.#trackers.get(target) ?? new StableTracker();
    this.#trackers.delete(target);
    if (stable < latest) this.#trackers.set(target, tracker);
    if (this.#trackers.size > TRACKERS_MAX) {
      const [oldest = target] = this.#trackers.keys();
      this.#trackers.delete(oldest);
    }
    return tracker;
  }

  /** Only asks the owner. Pass the answer to ask() before it moves any cursor. */
  askOnce(target: Target, terms: CallTerms): Promise<StabilityResult> {
    return this.#options.ask(target, terms);
  }

  /** Asks the owner, unless it has the `first` answer. Rejects with OUT_OF_RANGE for a cursor above the counter. */
  async ask(
    target: Target,
    after: bigint,
    terms: CallTerms,
    first?: StabilityResult,
  ): Promise<{ readonly answer: StabilityResult; readonly tracker: StableTracker }> {
    const { clock, ask } = this.#options;
    let answer = first ?? (await ask(target, terms));
    // A former owner with a faulty clock may not know the newest numbers, so only a STRICT answer rejects a cursor.
    if (answer.latest < after) answer = await ask(target, { ...terms, strict: true });
    if (answer.latest < after) throw cursorAheadError({ target, after, latest: answer.latest });
    const tracker = this.#trackerOf(target, answer);
    tracker.observe(answer, clock.now());
    return { answer, tracker };
  }

  async #askFor(poll: PendingPoll, terms: CallTerms): Promise<void> {
    try {
      const { answer, tracker } = await this.ask(poll.query.target, poll.query.after, terms);
      poll.tracker = tracker;
      poll.observe(answer);
    } catch (error) {
      if (!(error instanceof SeqError) || error.code === 'ABORTED' || error.code === 'CLOSED') throw error;
      poll.observe(error);
    }
  }

  /** Tracks a counter for each item until one finishes, at most `waitMs`. Rejects with ABORTED or CLOSED. */
  async #wait<Item>(
    { waitMs, others: { signal } }: Wait,
    items: readonly Item[],
    trackingOf: (item: Item, finish: () => void, fail: (error: SeqError) => void) => Tracking,
  ): Promise<void> {
    const { clock, closing } = this.#options;
    const cleanUps: (() => void)[] = [];
    try {
      await new Promise<void>((resolve, reject) => {
        const stop = (): void =>
          reject(closing.aborted ? closedError() : abortedError(signal).with({ definite: true }));
        if (closing.aborted || signal?.aborted) return stop();
        for (const item of items) cleanUps.push(track(this.#options, trackingOf(item, resolve, reject)));
        cleanUps.push(onAbort([closing, signal], stop));
        if (waitMs !== undefined) cleanUps.push(clock.after(waitMs, resolve));
      });
    } finally {
      for (const cleanUp of cleanUps) cleanUp();
    }
  }
}

type Wait = Pick<StableQuery, 'waitMs' | 'others'>;

/** One counter of stabilityMany(). */
export interface CounterQuery extends Pick<StableQuery, 'after' | 'token'> {
  readonly target: Target;
}

/** What a call of stabilityMany() has learned about one counter. */
class PendingPoll {
  readonly query: CounterQuery;
  tracker = new StableTracker();
  /** `undefined` until the owner has answered. */
  #answer: StabilityResult | SeqError | undefined;
  /** The newest token. A watch event may lack one. */
  #token: bigint | undefined;
  #hasHint = false;

  constructor(query: CounterQuery) {
    this.query = query;
  }

  get hasNews(): boolean {
    const { result } = this;
    return result instanceof SeqError || this.#hasHint || (result.stable ?? 0n) > this.query.after;
  }

  get result(): StabilityResult | SeqError {
    const answer = this.#answer;
    assert(answer !== undefined, 'the owner is asked first');
    if (answer instanceof SeqError) return answer;
    return { ...withTracked(answer, this.tracker, this.query.after), token: this.#token };
  }

  observe(answer: StabilityResult | SeqError): void {
    const { after, token } = this.query;
    const last = this.#answer;
    if (last instanceof SeqError) return;
    if (!(answer instanceof SeqError)) {
      // An owner that is behind the cursor says nothing about it. The call's last question checks the cursor again.
      if (answer.latest < after) return;
      const before = last ?? { stable: undefined, latest: 0n, token };
      this.#hasHint ||= token !== undefined && answer.latest > after && isHint(before, answer);
      this.#token = answer.token ?? this.#token;
    }
    this.#answer = answer;
  }
}

const DONE = { done: true, value: undefined } as const;

interface Watched<Counter> {
  readonly counter: Counter;
  readonly target: Target;
  readonly subscription: Subscription | undefined;
  readonly tracker: StableTracker;
  /** The end of the last range that was yielded. */
  cursor: bigint;
  /** The owner's last answer. */
  answer: StabilityResult | undefined;
  /** True while the cursor is being checked, and once it has been reported as above the counter. */
  isSuspect: boolean;
  stop: (() => void) | undefined;
}

class CounterWatch<Counter> implements WatchOf<Counter> {
  readonly #reader: ReaderOptions;
  readonly #cursorChecks: CursorChecks;
  readonly #targetOf: (counter: Counter) => Target;
  readonly #options: WatchOptionsOf<Counter>;
  readonly #detach: () => void;
  readonly #watched = new Map<Target | Subscription, Watched<Counter>>();
  /** The cursors with a range to yield, oldest first. */
  readonly #ready = new Set<Watched<Counter>>();
  /** Kept between calls, because a new iterator would have to skip all deleted entries. It is never run to its end. */
  readonly #nextReady = this.#ready.values();
  /** Wakes the pending next() calls. */
  readonly #wakers: (() => void)[] = [];
  #error: SeqError | undefined;
  #isClosed = false;

  constructor(
    { reader, cursorChecks }: { readonly reader: ReaderOptions; readonly cursorChecks: CursorChecks },
    targetOf: (counter: Counter) => Target,
    options: WatchOptionsOf<Counter>,
  ) {
    this.#reader = reader;
    this.#cursorChecks = cursorChecks;
    this.#targetOf = targetOf;
    this.#options = { ...options };
    this.#detach = onAbort([reader.closing, options.signal], () => this.close());
    if (reader.closing.aborted || options.signal?.aborted) this.close();
  }

  get size(): number {
    return this.#watched.size;
  }

  add(counter: Counter, after: SeqLike): void {
    this.#start(counter, after);
  }

  delete(counter: Counter): boolean {
    return this.#stop(this.#targetOf(counter));
  }

  subscribe(counter: Counter, after: SeqLike): Subscription {
    const subscription: Subscription = { close: () => void this.#stop(subscription) };
    this.#start(counter, after, subscription);
    return subscription;
  }

  close(): void {
    this.#isClosed = true;
    this.#detach();
    for (const key of this.#watched.keys()) this.#stop(key);
    this.#wake();
  }

  /** Ends the iteration, which throws `error`. */
  fail(error: SeqError): void {
    if (!this.#isClosed) this.#error = error;
    this.close();
  }

  async next(): Promise<IteratorResult<RangeOf<Counter>, undefined>> {
    const [value] = await this.#take(1);
    return value === undefined ? DONE : { done: false, value };
  }

  batches(countMax = BATCH_COUNT_DEFAULT): AsyncIterableIterator<RangeOf<Counter>[]> {
    parseCount(countMax, WATCHES_PER_STREAM_MAX);
    const iterator: AsyncIterableIterator<RangeOf<Counter>[]> = {
      [Symbol.asyncIterator]: () => iterator,
      next: async () => {
        const value = await this.#take(countMax);
        return value.length === 0 ? DONE : { done: false, value };
      },
      return: () => this.return(),
    };
    return iterator;
  }

  return(): Promise<typeof DONE> {
    this.close();
    return Promise.resolve(DONE);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #start(counter: Counter, after: SeqLike, subscription?: Subscription): void {
    const target = this.#targetOf(counter);
    const cursor = parseCursor(after);
    if (this.#isClosed) return;
    const key = subscription ?? target;
    const tracker = this.#watched.get(key)?.tracker ?? new StableTracker();
    this.#stop(key);
    const watched: Watched<Counter> = {
      counter,
      target,
      subscription,
      tracker,
      cursor,
      answer: undefined,
      isSuspect: false,
      stop: undefined,
    };
    watched.stop = track(this.#reader, {
      target,
      after: cursor,
      early: this.#options.early === true,
      tracker,
      onChange: (answer) => this.#onChange(watched, answer),
      onError: (error) => this.#onError(error, watched),
    });
    this.#watched.set(key, watched);
  }

  #stop(key: Target | Subscription): boolean {
    const watched = this.#watched.get(key);
    if (watched === undefined) return false;
    watched.stop?.();
    this.#ready.delete(watched);
    return this.#watched.delete(key);
  }

  /** Waits for at least one range. Returns none once the watch has ended. */
  async #take(countMax: number): Promise<RangeOf<Counter>[]> {
    while (!this.#isClosed && this.#ready.size === 0) await new Promise<void>((resolve) => this.#wakers.push(resolve));
    const error = this.#error;
    this.#error = undefined;
    if (error !== undefined) throw error;
    return Array.from({ length: Math.min(countMax, this.#ready.size) }, () => this.#takeOldest());
  }

  #takeOldest(): RangeOf<Counter> {
    const watched = this.#nextReady.next().value;
    assert(watched !== undefined, 'a counter is ready');
    this.#ready.delete(watched);
    const { counter, subscription, cursor: after, tracker, answer } = watched;
    // Only the stable number moves the cursor. A hint says nothing about the records that may still appear.
    const upTo = higherOf(after, tracker.stable);
    watched.cursor = upTo;
    const range: RangeOf<Counter> & { subscription?: Subscription; showUpTo?: bigint } = { counter, after, upTo };
    if (subscription !== undefined) range.subscription = subscription;
    if (this.#options.early === true) range.showUpTo = higherOf(upTo, answer?.latest ?? 0n);
    return range;
  }

  #onChange(watched: Watched<Counter>, answer: StabilityResult | undefined): void {
    let isReady = watched.tracker.stable > watched.cursor;
    if (answer !== undefined) {
      if (answer.latest < watched.cursor) this.#checkCursor(watched);
      isReady ||= this.#options.early === true && answer.latest > watched.cursor && isHint(watched.answer, answer);
      watched.answer = answer;
    }
    if (!isReady) return;
    this.#ready.add(watched);
    if (this.#wakers.length > 0) this.#wake();
  }

  #checkCursor(watched: Watched<Counter>): void {
    if (watched.isSuspect) return;
    watched.isSuspect = true;
    const { target, subscription, cursor: after } = watched;
    this.#cursorChecks.add({
      target,
      isWanted: () => this.#watched.get(subscription ?? target) === watched,
      onLatest: (latest) => {
        // After a failed check, the counter's next event starts another. No record is skipped without an event.
        if (latest === undefined || latest >= after) watched.isSuspect = false;
        else this.#reportCursor({ target, after, latest }, watched);
      },
    });
  }

  #reportCursor(ahead: CursorAhead, watched: Watched<Counter>): void {
    const { onCursorAhead } = this.#options;
    const error = cursorAheadError(ahead);
    this.#reader.onCursorAhead(ahead);
    if (onCursorAhead === undefined) this.#onError(error, watched);
    else this.#notify(onCursorAhead, error, watched);
  }

  #onError(error: SeqError, watched: Watched<Counter>): void {
    const { onError } = this.#options;
    this.#stop(watched.subscription ?? watched.target);
    if (onError === undefined) this.fail(error);
    else this.#notify(onError, error, watched);
  }

  /** A handler such as console.error would print a third argument that is `undefined`. */
  #notify(handler: ErrorHandler<Counter>, error: SeqError, { counter, subscription }: Watched<Counter>): void {
    queueMicrotask(() => (subscription ? handler(error, counter, subscription) : handler(error, counter)));
  }

  #wake(): void {
    for (const wake of this.#wakers.splice(0)) wake();
  }
}
