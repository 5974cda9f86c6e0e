import { Canceller } from '../../base/cancellation.js';
import type { Clock, Instant } from '../../base/clock.js';
import { refusalOf, SeqError } from '../../base/errors.js';
import { FairQueue } from '../../base/scheduler.js';
import type { Epoch, SectionId, Slot } from '../../model/ids.js';
import type { StabilityResult } from '../../model/operation.js';
import { WATCHES_PER_STREAM_MAX } from '../../rpc/limits.js';
import { endsPoll, longPoll, type Follow, type Poll, pollsOf } from '../../service/long-poll.js';
import type { AllocNode } from '../node.js';
import { TRACK_IDLE_MS } from '../readers/stability.js';
import type { CounterLocation, LocatedOperation, WaitContext } from '../types.js';

/** Maximum watches and long polls of one AllocSvr. Further ones are rejected with a retry hint. */
const WATCHERS_MAX = 2 * WATCHES_PER_STREAM_MAX;
const FULL_RETRY_AFTER_MS = 1_000;
/** The interval of the sweep that finds what no settle announces: expiry, plain numbers and moved sections. */
const SWEEP_EVERY_MS = 50;
/** Watchers that a sweep checks, and plain numbers that it looks up: a few milliseconds of work. */
export const CHECKS_PER_TURN = 2_500;
/** With more plain numbers than that, all watchers are checked instead, after this time for each of them. */
const FULL_CHECK_MS_PER_WATCHER = 0.1;
export const FULL_CHECK_EVERY_MAX_MS = 500;
/** Even a watcher without news is checked this often, which keeps its counter tracked. */
const CHECK_EVERY_MAX_MS = TRACK_IDLE_MS / 2;
/** After this much work for watchers, the rest waits for the next turn. */
const TURN_MS = 2;
/** After a takeover this many watches of idle counters are woken without delay. They are too few to be a burst. */
export const UNSPREAD_WATCHES_MAX = 100;
/**
 * Each further one is woken this much later, wrapping around at the write timeout. The step is small because a counter
 * that looks idle may have a record from just before the takeover.
 */
const SPREAD_STEP_MS = 1;
/** A long poll ends this long before its call's deadline, so that the answer still arrives. */
const LONG_POLL_MARGIN_MS = 100;

/** What watches need from their node. */
export interface WatchedNode extends Pick<AllocNode, 'table' | 'stability' | 'executor' | 'tryServe'> {
  readonly guard: Pick<AllocNode['guard'], 'refusalAt' | 'isServingAt'>;
  readonly sections: Pick<AllocNode['sections'], 'at'>;
}

/** A watch, or one counter of a long poll. */
export interface Watcher {
  readonly counter: CounterLocation;
  /** Called when the counter's stability may have changed. Returns when time alone can next bring it news. */
  check(now: Instant): number;
  /** Belongs to Watchers. `undefined` before add() and after delete(). */
  due: DueWatchers | undefined;
}

/** The watchers that one sweep checks. Sweeps are numbered by the monotonic clock. */
interface DueWatchers {
  readonly sweep: number;
  readonly watchers: Set<Watcher>;
}

/** Stands for the schedule of a watcher that has not been checked yet. It stays empty. */
const UNSCHEDULED: DueWatchers = { sweep: Number.POSITIVE_INFINITY, watchers: new Set() };

/**
 * Wakes the watches and long polls of an AllocSvr: right after a settle, and otherwise from one timer. The timer's
 * sweep visits only the watchers whose time has come, whose counter has a plain number, or whose section has moved.
 */
export class Watchers {
  /** Shares the turns of the event loop among all Watch streams. */
  readonly turns: FairQueue;
  readonly #node: WatchedNode;
  readonly #clock: Clock;
  readonly #stats: { watchCount: number };
  readonly #sections = new Map<SectionId, SectionWatchers>();
  readonly #schedule = new Map<number, DueWatchers>();
  /** Checked in the next turns. */
  readonly #woken = new WatcherQueue();
  /** Checked by the next sweeps. */
  readonly #overdue = new WatcherQueue();
  #isWaking = false;
  #lastSweep = Number.NEGATIVE_INFINITY;
  #sweptPlainCount = 0;
  #sweptTable: WatchedNode['table'];
  #fullCheckAtMs = Number.NEGATIVE_INFINITY;
  #stopSweeping: (() => void) | undefined;
  /** The last refusal, which holds for its whole section in that turn. An error costs ten times a check. */
  #refused: { readonly at: Instant; readonly section: SectionId; readonly error: SeqError } | undefined;
  #spread = { count: 0, lastAtMs: Number.NEGATIVE_INFINITY };

  constructor({
    node,
    clock,
    stats,
  }: { readonly node: WatchedNode; readonly clock: Clock; readonly stats: { watchCount: number } }) {
    this.turns = new FairQueue(clock, { msPerTurn: TURN_MS });
    this.#node = node;
    this.#clock = clock;
    this.#stats = stats;
    node.executor.onReservation = (counter) => this.wake(this.#watchersOf(counter));
  }

  /** Call check() next. Throws RESOURCE_EXHAUSTED at WATCHERS_MAX. */
  add(watcher: Watcher): void {
    if (this.#stats.watchCount >= WATCHERS_MAX) throw tooManyWatches('an AllocSvr', WATCHERS_MAX);
    const { section, slot } = watcher.counter;
    const home = this.#sections.get(section) ?? new SectionWatchers();
    if (home.bySlot.size === 0) this.#sections.set(section, home);
    home.bySlot.set(slot, (home.bySlot.get(slot) ?? new Set<Watcher>()).add(watcher));
    home.count += 1;
    this.#stats.watchCount += 1;
    watcher.due = UNSCHEDULED;
    this.#scheduleSweep();
  }

  delete(watcher: Watcher): void {
    const { section, slot } = watcher.counter;
    const home = this.#sections.get(section);
    const others = home?.bySlot.get(slot);
    if (home === undefined || others?.delete(watcher) !== true) return;
    watcher.due?.watchers.delete(watcher);
    watcher.due = undefined;
    home.count -= 1;
    this.#stats.watchCount -= 1;
    if (others.size === 0) home.bySlot.delete(slot);
    if (home.bySlot.size === 0) this.#sections.delete(section);
    if (this.#stats.watchCount > 0) return;
    this.#schedule.clear();
    this.#stopSweeping?.();
    this.#stopSweeping = undefined;
  }

  countIn(section: SectionId): number {
    return this.#sections.get(section)?.count ?? 0;
  }

  /** Checks a watcher, and schedules its next check unless an earlier one is still to come. */
  check(watcher: Watcher, now: Instant): void {
    this.#checkAt(watcher, Math.min(watcher.check(now), now.monoMs + CHECK_EVERY_MAX_MS));
    const { section } = watcher.counter;
    const home = this.#sections.get(section);
    // A section may be opened by its first check.
    if (home !== undefined) home.epoch ??= this.#node.sections.at(section)?.epoch;
  }

  /** Returns a counter's stability, the reason why this node cannot tell, or `undefined` while its section moves. */
  read(counter: CounterLocation, now: Instant): StabilityResult | SeqError | undefined {
    if (this.#refused?.at === now && this.#refused.section === counter.section) return this.#refused.error;
    try {
      return this.#node.tryServe({ type: 'stable', counter, after: 0n, waitMs: 0 }, now);
    } catch (error) {
      this.#refused = { at: now, section: counter.section, error: refusalOf(error) };
      return this.#refused.error;
    }
  }

  /**
   * Waits until one of the `stable` operations has news or cannot be served, or their time is up. Returns `undefined`
   * if they need no wait. The caller then serves them. Rejects like add().
   */
  longPoll(operations: readonly (LocatedOperation | SeqError)[], context: WaitContext): Promise<void> | undefined {
    const polls = pollsOf(operations);
    if (polls === undefined) return undefined;
    const clock = this.#clock;
    const now = clock.now();
    const waitMs = Math.min(polls[0].waitMs, context.deadlineMs - LONG_POLL_MARGIN_MS - now.monoMs);
    const hasNews = (poll: Poll<CounterLocation>): boolean => {
      const state = this.read(poll.counter, now);
      return state !== undefined && endsPoll(poll, state);
    };
    if (waitMs <= 0 || context.isCancelled() || polls.some(hasNews)) return undefined;
    const leaving = new Canceller();
    const follow: Follow<CounterLocation> = ({ counter }, onState) => {
      const check = (at: Instant): number => {
        if (context.isCancelled()) leaving.abort(undefined);
        const state = leaving.aborted ? undefined : this.read(counter, at);
        if (state !== undefined) onState(state);
        // Nothing announces that the caller has left.
        return at.monoMs;
      };
      const watcher = { counter, check, due: undefined };
      this.add(watcher);
      this.#checkAt(watcher, now.monoMs);
      return () => this.delete(watcher);
    };
    return longPoll(polls, { clock, follow, waitMs, signals: [leaving] });
  }

  /** Returns the delay, less than the write timeout, for one more watch whose counter jumped in a takeover. */
  nextSpreadMs(nowMs: number): number {
    const { writeTimeoutMs } = this.#node.stability.timeline;
    const count = nowMs - this.#spread.lastAtMs > writeTimeoutMs ? 1 : this.#spread.count + 1;
    this.#spread = { count, lastAtMs: nowMs };
    return (Math.max(0, count - UNSPREAD_WATCHES_MAX) * SPREAD_STEP_MS) % writeTimeoutMs;
  }

  /** Checks watchers in the next turns. The collection must lose each one that is deleted meanwhile. */
  wake(watchers: Iterable<Watcher> | undefined): void {
    if (watchers === undefined) return;
    this.#woken.add(watchers);
    if (!this.#isWaking) this.#clock.defer(() => this.#checkWoken());
    this.#isWaking = true;
  }

  wakeAll(): void {
    for (const home of this.#sections.values()) this.wake(home);
  }

  #watchersOf({ section, slot }: CounterLocation): Set<Watcher> | undefined {
    return this.#sections.get(section)?.bySlot.get(slot);
  }

  #checkAt(watcher: Watcher, atMs: number): void {
    const sweep = Math.max(this.#lastSweep + 1, Math.floor(atMs / SWEEP_EVERY_MS));
    const { due } = watcher;
    if (due === undefined || (due.sweep > this.#lastSweep && due.sweep <= sweep)) return;
    due.watchers.delete(watcher);
    watcher.due = this.#schedule.get(sweep) ?? { sweep, watchers: new Set() };
    watcher.due.watchers.add(watcher);
    this.#schedule.set(sweep, watcher.due);
  }

  #checkWoken(): void {
    this.#isWaking = this.#checkSome(this.#woken);
    if (this.#isWaking) this.#clock.defer(() => this.#checkWoken());
  }

  /** Returns whether more may be waiting. */
  #checkSome(queue: WatcherQueue): boolean {
    const now = this.#clock.now();
    for (let count = 0; count < CHECKS_PER_TURN; count++) {
      const watcher = queue.take();
      if (watcher === undefined) return false;
      this.check(watcher, now);
    }
    return true;
  }

  /**
   * The interval counts from the END of a sweep. On a busy machine every turn would otherwise have one, and starve the
   * work that goes by turns, such as installing moved sections.
   */
  #scheduleSweep(): void {
    this.#stopSweeping ??= this.#clock.after(SWEEP_EVERY_MS, () => {
      this.#stopSweeping = undefined;
      this.#sweep();
      if (this.#stats.watchCount > 0) this.#scheduleSweep();
    });
  }

  #sweep(): void {
    const nowMs = this.#clock.nowMs();
    this.#lastSweep = Math.floor(nowMs / SWEEP_EVERY_MS);
    if (this.#node.table !== this.#sweptTable) this.#findMoved();
    this.#findPlain(nowMs);
    for (const { sweep, watchers } of this.#schedule.values()) {
      if (sweep > this.#lastSweep) continue;
      this.#schedule.delete(sweep);
      this.#overdue.add(watchers);
    }
    this.#checkSome(this.#overdue);
  }

  #findMoved(): void {
    const { table, sections } = this.#node;
    const haveKeysChanged = table?.keySlots?.isRetired !== this.#sweptTable?.keySlots?.isRetired;
    this.#sweptTable = table;
    for (const [section, home] of this.#sections) {
      const epoch = sections.at(section)?.epoch;
      if (epoch === home.epoch && !haveKeysChanged) continue;
      home.epoch = epoch;
      this.#overdue.add(home);
    }
  }

  #findPlain(nowMs: number): void {
    const { stability } = this.#node;
    const counters = stability.stampedSince(this.#sweptPlainCount, CHECKS_PER_TURN);
    if (counters === undefined) {
      const everyMs = Math.min(FULL_CHECK_EVERY_MAX_MS, this.#stats.watchCount * FULL_CHECK_MS_PER_WATCHER);
      if (nowMs - this.#fullCheckAtMs < everyMs) return;
      this.#fullCheckAtMs = nowMs;
    }
    this.#sweptPlainCount = stability.plainCount;
    for (const watchers of counters?.map((counter) => this.#watchersOf(counter)) ?? this.#sections.values())
      if (watchers !== undefined) this.#overdue.add(watchers);
  }
}

class SectionWatchers implements Iterable<Watcher> {
  readonly bySlot = new Map<Slot, Set<Watcher>>();
  count = 0;
  /** The epoch of which the watchers know, or are about to learn. `undefined` if this node did not serve it. */
  epoch: Epoch | undefined;

  *[Symbol.iterator](): Iterator<Watcher> {
    for (const watchers of this.bySlot.values()) yield* watchers;
  }
}

/** Queues whole collections, so that waking many watchers costs no more than waking one. */
class WatcherQueue {
  readonly #waiting = new Set<Iterable<Watcher>>();
  /** Kept, because a new iterator would have to skip all deleted entries. It is never run to its end. */
  readonly #oldest = this.#waiting.values();
  #current: Iterator<Watcher, undefined> | undefined;

  /** A collection that is being taken is queued again, because its first watchers may have missed the news. */
  add(watchers: Iterable<Watcher>): void {
    this.#waiting.add(watchers);
  }

  take(): Watcher | undefined {
    for (;;) {
      const watcher = this.#current?.next().value;
      if (watcher !== undefined || this.#waiting.size === 0) return watcher;
      const watchers = this.#oldest.next().value ?? [];
      this.#waiting.delete(watchers);
      this.#current = watchers[Symbol.iterator]();
    }
  }
}

export function tooManyWatches(holder: string, max: number): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', `${holder} must have at most ${max} watches`, {
    retryAfterMs: FULL_RETRY_AFTER_MS,
  });
}
