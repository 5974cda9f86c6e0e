import type { Clock, Instant } from '../../base/clock.ts';
import type { Timed, Timetable } from '../../base/timetable.ts';
import { LeaseWait, shortestMs } from '../../model/lease.ts';
import type { StabilityResult } from '../../model/operation.ts';
import type { Subscriber } from '../transport/watched-owner.ts';
import type { Subscriptions } from '../transport/watch.ts';

/** How many numbers of a counter may wait to become stable. Above it, one waits together with its closest successor. */
export const WAITING_MAX = 128;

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
  observe(
    {
      stable = 0n,
      latest,
      latestStableInMs: waitMs,
    }: Pick<StabilityResult, 'latest' | 'latestStableInMs'> & Partial<StabilityResult>,
    now: Instant,
  ): void {
    this.#stable = higherOf(this.#stable, stable);
    const dueMs = now.monoMs + waitMs;
    if (latest > this.#stable && !this.#waiting.some((other) => other.latest >= latest && other.dueMs <= dueMs)) {
      const later = this.#waiting.filter((other) => other.latest > latest);
      this.#waiting = this.#waiting
        .filter((other) => other.dueMs < dueMs)
        .concat([{ latest, wait: new LeaseWait(now), waitMs, dueMs }], later);
    }
    this.advance(now);
    if (this.#waiting.length > WAITING_MAX) this.#dropClosest();
  }

  /** Applies the waits that have ended. Returns the time until the next one ends, or `undefined` if there is none. */
  advance(now: Instant): number | undefined {
    if (this.#waiting.length === 0) return undefined;
    // A wait restarts when it sees a backward step. All must see it now, or they would restart one after another.
    if (shortestMs(this.#advancedAt ?? now, now) < 0)
      for (const { wait, waitMs } of this.#waiting) wait.leftMsAt(now, waitMs);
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

export interface Tracking extends Omit<Subscriber, 'onStability'> {
  readonly tracker: StableTracker;
  /** Called after each answer, and without one when a wait may have ended. */
  readonly onChange: (answer: StabilityResult | undefined, now: Instant) => void;
}

/** What all tracked counters of a client or a gateway share. */
export interface TrackSource {
  readonly clock: Clock;
  readonly subscriptions: Pick<Subscriptions, 'subscribe'>;
  readonly timetable: Timetable;
}

/** Keeps a tracker up to date with the owner's answers and with time, until the returned function is called. */
export function track(source: TrackSource, tracking: Tracking): () => void {
  const tracked = new TrackedCounter(source, tracking);
  const unsubscribe = source.subscriptions.subscribe(tracked);
  tracked.onTime(source.clock.now());
  return () => {
    source.timetable.cancel(tracked);
    unsubscribe();
  };
}

class TrackedCounter implements Subscriber, Timed {
  bag: Timed['bag'];
  bagIndex = 0;
  readonly #source: TrackSource;
  readonly #tracker: StableTracker;
  readonly #onChange: Tracking['onChange'];
  readonly target: Tracking['target'];
  readonly after: bigint;
  readonly early: boolean;
  readonly onError: Tracking['onError'];
  readonly onRetry: Tracking['onRetry'];

  constructor(source: TrackSource, tracking: Tracking) {
    this.#source = source;
    this.#tracker = tracking.tracker;
    this.#onChange = tracking.onChange;
    this.target = tracking.target;
    this.after = tracking.after;
    this.early = tracking.early ?? false;
    this.onError = tracking.onError;
    this.onRetry = tracking.onRetry;
  }

  onStability(answer: StabilityResult, now = this.#source.clock.now()): void {
    this.#tracker.observe(answer, now);
    this.#advance(now);
    this.#onChange(answer, now);
  }

  onTime(now: Instant): void {
    this.#advance(now);
    this.#onChange(undefined, now);
  }

  #advance(now: Instant): void {
    const delayMs = this.#tracker.advance(now);
    if (delayMs === undefined) this.#source.timetable.cancel(this);
    else this.#source.timetable.set(this, { nowMs: now.monoMs, delayMs });
  }
}

/**
 * Combines an owner's answer with what time has made stable, for a reader whose cursor is `after`. The cursor must not
 * be above `latest`.
 */
export function withTracked(answer: StabilityResult, tracker: StableTracker, after: bigint): StabilityResult {
  // Other readers share the tracker and may have brought it a newer answer.
  const tracked = tracker.stable < answer.latest ? tracker.stable : answer.latest;
  const stable = answer.stable === undefined && tracked <= after ? undefined : higherOf(after, tracked);
  const latestStableInMs = stable !== undefined && tracked === answer.latest ? 0 : answer.latestStableInMs;
  return { ...answer, stable, latestStableInMs };
}

/**
 * Whether a record may have been committed between two answers. The highest settled number would not tell, because 101
 * may be settled after 102. An answer has no token if its owner withholds it after a takeover, so that idle readers
 * do not all read at once. A counter that had open numbers is not idle.
 */
export function isHint(
  last: Pick<StabilityResult, 'stable' | 'latest' | 'token'> | undefined,
  answer: StabilityResult,
): boolean {
  if (last === undefined) return true;
  if (answer.token !== undefined) return answer.token !== last.token;
  return answer.latest !== last.latest && last.latest > (last.stable ?? 0n);
}

export function higherOf(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}
