import type { Clock, Instant } from '../../base/clock.js';
import { LeaseWait, shortestMs } from '../../model/lease.js';
import type { StabilityResult } from '../../model/operation.js';
import type { Subscriber } from '../transport/owner-feed.js';
import type { Subscriptions } from '../transport/watch.js';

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
  readonly onChange: (answer?: StabilityResult) => void;
}

/** Keeps a tracker up to date with the owner's answers and with time, until the returned function is called. */
export function track(
  { clock, subscriptions }: { readonly clock: Clock; readonly subscriptions: Pick<Subscriptions, 'subscribe'> },
  { tracker, onChange, ...subscriber }: Tracking,
): () => void {
  let cancelTimer: (() => void) | undefined;
  const update = (answer?: StabilityResult): void => {
    const now = clock.now();
    if (answer !== undefined) tracker.observe(answer, now);
    const leftMs = tracker.advance(now);
    cancelTimer?.();
    cancelTimer = leftMs === undefined ? undefined : clock.after(Math.ceil(leftMs), update);
    onChange(answer);
  };
  const unsubscribe = subscriptions.subscribe({ ...subscriber, onStability: update });
  update();
  return () => {
    cancelTimer?.();
    unsubscribe();
  };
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

export function higherOf(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}
