import type { Instant } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { FairQueue } from '../base/scheduler.ts';
import type { Holder } from '../base/shares.ts';
import { type Timed, Timetable } from '../base/timetable.ts';
import type { UnderWay } from '../base/under-way.ts';
import type { Target } from '../client/routing/table.ts';
import { StableTracker, track, type TrackSource, withTracked } from '../client/reading/stable-tracker.ts';
import type { Subscriptions } from '../client/transport/watch.ts';
import { shortestMs } from '../model/lease.ts';
import type { Outcome, StabilityResult } from '../model/operation.ts';
import { recentAfter } from '../model/recent.ts';
import { Budget, type BudgetHost } from './budget.ts';
import { forCaller } from './errors.ts';

/** A watch outlives its last listener by this long, so that its reader's next long poll costs the owner nothing. */
export const LINGER_MS = 5_000;
/** Listeners learn of an outage after this time without the counter's owner. A takeover is much shorter. */
export const OUTAGE_MS = 10_000;
const SWEEP_EVERY_MS = 1_000;
/** How many listeners or lingering watches end in one turn of the event loop. */
export const ENDED_PER_TURN = 256;

const OUTAGE_ERROR = new SeqError('UNAVAILABLE', `the owner has not answered for ${OUTAGE_MS} ms`);

export interface WatchLimits {
  /** Counters that are watched at their owners. */
  readonly watchesMax: number;
  /** Listeners: the counters of all long polls and streams. */
  readonly subscriptionsMax: number;
}

/** One caller's interest in one counter. */
export interface WatchListener {
  readonly holder: Holder;
  /** The caller's cursor. A known stable number is at least this, unless `latest` is below it. */
  readonly after: bigint;
  /** Receives each state of the counter. An error is the last. Must not throw. */
  readonly onState: (state: Outcome<'stable'>) => void;
  /** Receives UNAVAILABLE once in each outage. The next state means that the owner is back, or that time has passed. */
  readonly onOutage?: (error: SeqError) => void;
}

interface SharedWatch {
  readonly target: Target;
  readonly tracker: StableTracker;
  readonly listeners: Set<WatchListener>;
  /** The owner's last event and when it arrived. */
  last: { readonly answer: StabilityResult; readonly at: Instant } | undefined;
  /** Set while no owner is reporting on the counter. It has an error once that has lasted for OUTAGE_MS. */
  outage: (Timed & { error?: SeqError }) | undefined;
  /** An error that ended the watch, and that no listener has heard yet. */
  error: SeqError | undefined;
  /** The caller whose share pays for the watch while it has listeners. */
  payer: Holder | undefined;
  stop: () => void;
}

/**
 * The watches of a gateway, one at the owner for each counter, whatever the number and the protocol of its listeners.
 * A watch asks from 0 and for early news, so nothing that a caller sends enters what the others are told.
 */
export class Watches {
  /** Cleared while listeners leave for another node, whose watches need the room at the owners. */
  mayLinger = true;
  readonly #source: TrackSource;
  readonly #watchesMax: number;
  readonly #watches: Budget;
  readonly #subscriptions: Budget;
  readonly #watched = new Map<Target, SharedWatch>();
  /** The watches without a listener, oldest first, with the time at which they end. They count for nobody. */
  readonly #lingering = new Map<SharedWatch, number>();
  readonly #endings: FairQueue;
  #cancelSweep: (() => void) | undefined;

  constructor(subscriptions: Pick<Subscriptions, 'subscribe'>, limits: WatchLimits, host: BudgetHost) {
    this.#source = { clock: host.clock, subscriptions, timetable: new Timetable(host.clock) };
    this.#endings = new FairQueue(host.clock, { tasksPerTurn: ENDED_PER_TURN });
    this.#watchesMax = limits.watchesMax;
    this.#watches = new Budget('watches', { max: limits.watchesMax }, host);
    this.#subscriptions = new Budget('subscriptions', { max: limits.subscriptionsMax }, host);
  }

  get underWay(): UnderWay {
    return { watches: this.#watches.total, listeners: this.#subscriptions.total };
  }

  /**
   * Tells a listener a counter's states until the returned function is called. A known state is told BEFORE this
   * returns. Throws RESOURCE_EXHAUSTED if the caller's share of watches or of subscriptions is full.
   */
  listen(target: Target, listener: WatchListener): () => void {
    const { holder } = listener;
    const known = this.#watched.get(target);
    this.#subscriptions.take(holder, 1);
    try {
      if (known?.payer === undefined) this.#watches.take(holder, 1);
    } catch (error) {
      this.#subscriptions.release(holder, 1);
      throw error;
    }
    const watched = known ?? this.#open(target);
    watched.payer ??= holder;
    watched.listeners.add(listener);
    this.#lingering.delete(watched);
    if (watched.error !== undefined) this.#fail(watched, watched.error);
    else if (watched.last !== undefined) this.#tell(watched, [listener], this.#source.clock.now());
    if (watched.outage?.error !== undefined) listener.onOutage?.(watched.outage.error);
    return () => this.#remove(watched, listener);
  }

  /** Calls what listen() has returned, over several turns if they are many. Those listeners may hear more meanwhile. */
  stopAll(stops: Iterator<() => void>): void {
    this.#inTurns(stops, (stop) => stop());
  }

  /** Whether the counter's last state comes from an owner that is still reporting. */
  isLive(target: Target): boolean {
    return this.#watched.has(target) && this.#watched.get(target)?.outage === undefined;
  }

  close(): void {
    this.#cancelSweep?.();
    // A non-empty value keeps late listeners from starting another timer.
    this.#cancelSweep = () => undefined;
    this.#inTurns(this.#watched.values(), (watched) => this.#end(watched));
  }

  #inTurns<Item>(items: Iterator<Item>, end: (item: Item) => void): void {
    for (let next = items.next(); !next.done; next = items.next()) {
      end(next.value);
      if (!this.#endings.tryStart()) return this.#endings.enqueue(() => this.#inTurns(items, end));
    }
  }

  #open(target: Target): SharedWatch {
    const [oldest] = this.#watched.size < this.#watchesMax ? [] : this.#lingering.keys();
    if (oldest !== undefined) this.#end(oldest);
    const watched: SharedWatch = {
      target,
      tracker: new StableTracker(),
      listeners: new Set(),
      last: undefined,
      outage: undefined,
      error: undefined,
      payer: undefined,
      stop: () => undefined,
    };
    this.#watched.set(target, watched);
    this.#noteOutage(watched);
    watched.stop = track(this.#source, {
      target,
      after: 0n,
      early: true,
      tracker: watched.tracker,
      onChange: (answer, now) => {
        if (answer !== undefined) {
          watched.last = { answer, at: now };
          this.#endOutage(watched);
        }
        this.#tell(watched, watched.listeners, now);
      },
      onRetry: (error) => {
        this.#noteOutage(watched);
        // An outage ends by itself, but an owner may stay full.
        if (error.code === 'RESOURCE_EXHAUSTED') this.#fail(watched, error);
      },
      onError: (error) => this.#fail(watched, error),
    });
    return watched;
  }

  #noteOutage(watched: SharedWatch): void {
    if (watched.outage !== undefined) return;
    const outage: NonNullable<SharedWatch['outage']> = {
      bag: undefined,
      bagIndex: 0,
      onTime: () => {
        outage.error = OUTAGE_ERROR;
        for (const { onOutage } of watched.listeners) onOutage?.(OUTAGE_ERROR);
      },
    };
    watched.outage = outage;
    this.#source.timetable.set(outage, { nowMs: this.#source.clock.nowMs(), delayMs: OUTAGE_MS });
  }

  #endOutage(watched: SharedWatch): void {
    if (watched.outage !== undefined) this.#source.timetable.cancel(watched.outage);
    watched.outage = undefined;
  }

  #tell({ last, tracker }: SharedWatch, listeners: Iterable<WatchListener>, now: Instant): void {
    if (last === undefined) return;
    // The wait counts from the arrival, on the clock that has advanced least.
    const passedMs = Math.max(0, Math.floor(shortestMs(last.at, now)));
    const latestStableInMs = Math.max(0, last.answer.latestStableInMs - passedMs);
    const recent = recentAfter(last.answer.recent, passedMs);
    const answer = { ...last.answer, latestStableInMs, recent };
    for (const { after, onState } of listeners)
      onState(withTracked(answer, tracker, after <= answer.latest ? after : 0n));
  }

  /** A reader whose other counters have news all the time is between two polls, so the error waits for the next. */
  #fail(watched: SharedWatch, error: SeqError): void {
    watched.error = error;
    watched.stop();
    const listeners = [...watched.listeners];
    if (listeners.length === 0) return;
    for (const listener of listeners) this.#remove(watched, listener);
    this.#end(watched);
    for (const { onState } of listeners) onState(forCaller(error));
  }

  #remove(watched: SharedWatch, listener: WatchListener): void {
    if (!watched.listeners.delete(listener)) return;
    this.#subscriptions.release(listener.holder, 1);
    if (watched.listeners.size > 0 || watched.payer === undefined) return;
    this.#watches.release(watched.payer, 1);
    watched.payer = undefined;
    if (!this.mayLinger) return this.#end(watched);
    this.#lingering.set(watched, this.#source.clock.nowMs() + LINGER_MS);
    this.#cancelSweep ??= this.#source.clock.after(LINGER_MS, () => this.#sweep());
  }

  #sweep(): void {
    const { clock } = this.#source;
    const nowMs = clock.nowMs();
    for (const [watched, endsAtMs] of this.#lingering) {
      if (endsAtMs > nowMs) break;
      if (!this.#endings.tryStart()) return this.#endings.enqueue(() => this.#sweep());
      this.#end(watched);
    }
    this.#cancelSweep = this.#lingering.size === 0 ? undefined : clock.after(SWEEP_EVERY_MS, () => this.#sweep());
  }

  #end(watched: SharedWatch): void {
    watched.stop();
    this.#endOutage(watched);
    this.#lingering.delete(watched);
    this.#watched.delete(watched.target);
  }
}
