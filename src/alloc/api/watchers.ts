import { Bag, type BagItem } from '../../base/bag.ts';
import { Canceller } from '../../base/cancellation.ts';
import type { Clock, Instant } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { FairQueue } from '../../base/scheduler.ts';
import type { Epoch, SectionId, Slot } from '../../model/ids.ts';
import type { StabilityResult } from '../../model/operation.ts';
import { WATCHES_PER_STREAM_MAX } from '../../rpc/limits.ts';
import { endsPoll, longPoll, type Follow, type Poll, pollsOf } from '../../service/long-poll.ts';
import type { AllocNode } from '../node.ts';
import type { CounterLocation, LocatedOperation, WaitContext } from '../types.ts';

/** Maximum watches and long polls of one AllocSvr. Further ones are rejected with a retry hint. */
const WATCHERS_MAX = 2 * WATCHES_PER_STREAM_MAX;
const FULL_RETRY_AFTER_MS = 1_000;
/** The interval of the sweep that finds what no settle announces: expiry, plain numbers and moved sections. */
const SWEEP_EVERY_MS = 50;
/** Watchers that a sweep checks, and plain numbers that it looks up. */
export const CHECKS_PER_SWEEP = 2_500;
/** A few milliseconds of work, with what the ports of this process do for the events. */
export const CHECKS_PER_TURN = 250;
/** With more plain numbers than that, all watchers are checked instead, after this time for each of them. */
const FULL_CHECK_MS_PER_WATCHER = 0.1;
export const FULL_CHECK_EVERY_MAX_MS = 500;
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
export interface Watcher extends BagItem {
  readonly counter: CounterLocation;
  /** Called when the counter's stability may have changed. Returns when time alone can next bring it news. */
  check(now: Instant, watcher: Watcher): number;
  /** Belongs to Watchers. `undefined` before add() and after delete(). */
  home: SectionWatchers | undefined;
}

/** Most counters have one watcher, for which a Set would double the memory. */
type SomeWatchers = Watcher | Iterable<Watcher>;

/**
 * Wakes the watches and long polls of an AllocSvr: right after a settle, and otherwise from one timer. The timer's
 * sweep visits only the watchers whose time has come, whose counter has a plain number, or whose section has moved.
 */
export class Watchers {
  readonly turns: FairQueue;
  /** At most two for each Watch stream: a message, and its end. */
  readonly #jobs: Iterator<void>[] = [];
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
    node.stability.isWatched = (counter) => this.#watchersOf(counter) !== undefined;
  }

  /** Runs a job after the earlier ones. Wherever it yields, the rest may wait for the next turn. */
  inTurns(job: Iterator<void>): void {
    if (this.#jobs.push(job) === 1) this.turns.run(() => this.#runJobs());
  }

  /** Call check() next. Throws RESOURCE_EXHAUSTED at WATCHERS_MAX. */
  add(watcher: Watcher): void {
    if (this.#stats.watchCount >= WATCHERS_MAX) throw tooManyWatches('an AllocSvr', WATCHERS_MAX);
    const { section } = watcher.counter;
    const home = this.#sections.get(section) ?? new SectionWatchers();
    if (home.count === 0) this.#sections.set(section, home);
    home.add(watcher);
    this.#stats.watchCount += 1;
    this.#scheduleSweep();
  }

  delete(watcher: Watcher): void {
    const { home } = watcher;
    if (home === undefined) return;
    watcher.bag?.delete(watcher);
    home.delete(watcher);
    this.#stats.watchCount -= 1;
    if (home.count === 0) this.#sections.delete(watcher.counter.section);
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
    const { home } = watcher;
    if (home === undefined) return;
    this.#checkAt(watcher, watcher.check(now, watcher));
    // A section may be opened by its first check.
    home.epoch ??= this.#node.sections.at(watcher.counter.section)?.epoch;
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
      const watcher = { counter, check, home: undefined, bag: undefined, bagIndex: 0 };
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

  /** Checks watchers in the next turns. */
  wake(watchers: SomeWatchers | undefined): void {
    if (watchers === undefined) return;
    this.#woken.add(watchers);
    if (!this.#isWaking) this.#clock.defer(() => this.#checkWoken());
    this.#isWaking = true;
  }

  wakeAll(): void {
    for (const home of this.#sections.values()) this.wake(home);
  }

  #runJobs(): void {
    do if (this.#jobs[0]?.next().done) this.#jobs.shift();
    while (this.#jobs.length > 0 && this.turns.tryStart());
    if (this.#jobs.length > 0) this.turns.enqueue(() => this.#runJobs());
  }

  #watchersOf({ section, slot }: CounterLocation): SomeWatchers | undefined {
    return this.#sections.get(section)?.bySlot.get(slot);
  }

  #checkAt(watcher: Watcher, atMs: number): void {
    if (atMs === Number.POSITIVE_INFINITY || watcher.home === undefined) return;
    const sweep = Math.max(this.#lastSweep + 1, Math.ceil(atMs / SWEEP_EVERY_MS));
    const { bag } = watcher;
    if (bag instanceof DueWatchers && bag.sweep > this.#lastSweep && bag.sweep <= sweep) return;
    const due = this.#schedule.get(sweep) ?? new DueWatchers(sweep);
    if (due.size === 0) this.#schedule.set(sweep, due);
    due.add(watcher);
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
    for (const due of this.#schedule.values()) {
      if (due.sweep > this.#lastSweep) continue;
      this.#schedule.delete(due.sweep);
      this.#overdue.add(due);
    }
    this.#checkOverdue(this.#lastSweep, CHECKS_PER_SWEEP);
  }

  #checkOverdue(sweep: number, leftCount: number): void {
    if (sweep === this.#lastSweep && leftCount > 0 && this.#checkSome(this.#overdue))
      this.#clock.defer(() => this.#checkOverdue(sweep, leftCount - CHECKS_PER_TURN));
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
    const counters = stability.stampedSince(this.#sweptPlainCount, CHECKS_PER_SWEEP);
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
  readonly bySlot = new Map<Slot, Watcher | Set<Watcher>>();
  count = 0;
  /** The epoch of which the watchers know, or are about to learn. `undefined` if this node did not serve it. */
  epoch: Epoch | undefined;

  add(watcher: Watcher): void {
    const { slot } = watcher.counter;
    const others = this.bySlot.get(slot);
    if (others instanceof Set) others.add(watcher);
    else this.bySlot.set(slot, others === undefined ? watcher : new Set([others, watcher]));
    watcher.home = this;
    this.count += 1;
  }

  delete(watcher: Watcher): void {
    const { slot } = watcher.counter;
    const all = this.bySlot.get(slot);
    if (all instanceof Set && all.size > 1) all.delete(watcher);
    else this.bySlot.delete(slot);
    watcher.home = undefined;
    this.count -= 1;
  }

  *[Symbol.iterator](): Iterator<Watcher> {
    for (const watchers of this.bySlot.values())
      if (watchers instanceof Set) yield* watchers;
      else yield watchers;
  }
}

/** The watchers that one sweep checks. Iterating takes them out. */
class DueWatchers extends Bag<Watcher> implements Iterable<Watcher> {
  /** Sweeps are numbered by the monotonic clock. */
  readonly sweep: number;

  constructor(sweep: number) {
    super();
    this.sweep = sweep;
  }

  *[Symbol.iterator](): Iterator<Watcher> {
    for (let watcher = this.take(); watcher !== undefined; watcher = this.take()) yield watcher;
  }
}

/** Queues whole collections, so that waking many watchers costs no more than waking one. */
class WatcherQueue {
  readonly #waiting = new Set<SomeWatchers>();
  /** Kept, because a new iterator would have to skip all deleted entries. It is never run to its end. */
  readonly #oldest = this.#waiting.values();
  #current: Iterator<Watcher, undefined> | undefined;

  /** A collection that is being taken is queued again, because its first watchers may have missed the news. */
  add(watchers: SomeWatchers): void {
    this.#waiting.add(watchers);
  }

  take(): Watcher | undefined {
    for (;;) {
      const watcher = this.#current?.next().value;
      if (watcher !== undefined || this.#waiting.size === 0) return watcher;
      const watchers = this.#oldest.next().value ?? [];
      this.#waiting.delete(watchers);
      if ('counter' in watchers) return watchers;
      this.#current = watchers[Symbol.iterator]();
    }
  }
}

export function tooManyWatches(holder: string, max: number): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', `${holder} must have at most ${max} watches`, {
    retryAfterMs: FULL_RETRY_AFTER_MS,
  });
}
