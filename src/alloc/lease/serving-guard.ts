import type { CancelSignal } from '../../base/cancellation.ts';
import type { Clock, Instant } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import { type ClockJump, clockJumps } from '../../model/clock-jump.ts';
import type { AllocId } from '../../model/ids.ts';
import type { OwnedSections } from '../counters/owned-sections.ts';
import type { AllocEvent } from '../events.ts';
import type { RoutingState } from '../routing-state.ts';
import type { LeaseKeeper } from './lease-keeper.ts';

/** Retry hint while this AllocSvr may not serve: about one renewal. */
const RETRY_AFTER_MS = 100;
/** Timer interval while requests are arriving. */
export const CLOCK_CHECK_EVERY_MS = 50;
/** Timer interval while idle. It is longer because each firing wakes the process and no request is at risk. */
export const CLOCK_CHECK_IDLE_EVERY_MS = 250;
/** A shorter lag is normal timer jitter, whatever the committed margin. */
const LAG_MIN_MS = 50;
/** Shared so that the common case allocates no result. */
const NO_ANOMALIES: ClockAnomaly[] = [];

interface ServingGuardOptions {
  readonly id: AllocId;
  readonly clock: Clock;
  readonly observe: Observer<AllocEvent>;
  readonly stopped: CancelSignal;
  readonly lease: LeaseKeeper;
  readonly routing: RoutingState;
  readonly sections: OwnedSections;
  /** Lets other periodic work share the timer that monitors the clocks. */
  readonly onTick: (now: Instant) => void;
}

/**
 * Decides whether this incarnation may serve at all. It must be running and have a routing table and a valid lease,
 * and no clock may have jumped since that lease was requested (allocation rules 19 and 31).
 */
export class ServingGuard {
  readonly #options: ServingGuardOptions;
  /** `undefined` until start(). */
  #monitor: ClockMonitor | undefined;
  #isDraining = false;

  constructor(options: ServingGuardOptions) {
    this.#options = options;
  }

  /**
   * Returns a definite UNAVAILABLE if nothing may be served, otherwise `undefined`. Read `now` AFTER the request has
   * arrived, and check again after every wait.
   */
  refusalAt(now: Instant): SeqError | undefined {
    const reason = this.#reasonAt(now);
    if (reason === undefined) return undefined;
    return new SeqError('UNAVAILABLE', `AllocSvr '${this.#options.id}' ${reason}`, {
      definite: true,
      retryAfterMs: RETRY_AFTER_MS,
      leaseSuspended: this.#options.lease.isSuspendedAt(now),
    });
  }

  isServingAt(now: Instant): boolean {
    return this.#reasonAt(now) === undefined;
  }

  /** Whether a drain has reached its final step, in which the remaining sections are sealed and released. */
  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** Starts to monitor the clocks. Call it BEFORE the first renewal is sent. */
  start(marginMs: number): void {
    const { clock, observe, lease, onTick } = this.#options;
    const onTimer = (now: Instant): void => {
      lease.reportIfLost(now);
      onTick(now);
    };
    this.#monitor = new ClockMonitor({ clock, marginMs, observe, onJump: () => lease.requireFresh(), onTimer });
  }

  /** Applies the margin of a renewal and checks the clocks against it. */
  onRenewed(marginMs: number): void {
    this.#monitor?.setMargin(marginMs);
    this.#monitor?.inspect(this.#options.clock.now());
  }

  markDraining(): void {
    this.#isDraining = true;
  }

  stop(): void {
    this.#monitor?.stop();
  }

  #reasonAt(now: Instant): string | undefined {
    const { stopped, sections, lease, routing } = this.#options;
    if (stopped.aborted) return 'is stopped';
    if (this.#isDraining && sections.count > 0) return 'is draining';
    this.#monitor?.check(now);
    if (!lease.isValidAt(now)) return 'holds no valid lease';
    if (routing.table === undefined) return 'has no routing table yet';
    return undefined;
  }
}

interface ClockMonitorOptions {
  readonly clock: Clock;
  /** The initial lease margin. setMargin() changes it. */
  readonly marginMs: number;
  readonly observe: Observer<AllocEvent>;
  readonly onJump: () => void;
  /** Called whenever the timer fires. Never use it to decide whether to serve. */
  readonly onTimer: (now: Instant) => void;
}

/** Drives an AnomalyDetector with a timer, emits an event for each anomaly, and calls `onJump` if a clock jumped. */
export class ClockMonitor {
  readonly #options: ClockMonitorOptions;
  readonly #detector: AnomalyDetector;
  readonly #lags: EventThrottle;
  #cancel: () => void = () => undefined;
  /** Whether a request has arrived since the timer last fired. */
  #wasCalled = false;
  #isIdle = false;

  constructor(options: ClockMonitorOptions) {
    const { clock, marginMs } = options;
    this.#options = options;
    this.#lags = new EventThrottle({ clock });
    this.#detector = new AnomalyDetector({ now: clock.now(), marginMs });
    this.#scheduleTimer(CLOCK_CHECK_EVERY_MS);
  }

  /** Call with the clock reading of every request, BEFORE checking the lease. */
  check(now: Instant): void {
    this.inspect(now);
    this.#wasCalled = true;
    if (!this.#isIdle) return;
    this.#isIdle = false;
    this.#cancel();
    this.#detector.record(now);
    this.#scheduleTimer(CLOCK_CHECK_EVERY_MS);
  }

  /** Checks a clock reading without counting it as a request. */
  inspect(now: Instant): void {
    const anomalies = this.#detector.check(now);
    if (anomalies.length > 0) this.#report(anomalies);
  }

  setMargin(marginMs: number): void {
    this.#detector.marginMs = marginMs;
  }

  stop(): void {
    this.#cancel();
  }

  #scheduleTimer(delayMs: number): void {
    this.#cancel = this.#options.clock.after(delayMs, () => this.#onTimer());
  }

  #onTimer(): void {
    const now = this.#options.clock.now();
    this.#isIdle = !this.#wasCalled;
    this.#wasCalled = false;
    const nextMs = this.#isIdle ? CLOCK_CHECK_IDLE_EVERY_MS : CLOCK_CHECK_EVERY_MS;
    this.#scheduleTimer(nextMs);
    this.#report(this.#detector.record(now, nextMs));
    this.#options.onTimer(now);
  }

  #report(anomalies: readonly ClockAnomaly[]): void {
    const { observe, onJump } = this.#options;
    for (const anomaly of anomalies) {
      if (anomaly.type === 'jump') observe({ type: 'clockJumped', kind: anomaly.kind, ms: Math.round(anomaly.ms) });
      else
        this.#lags.emit((leftOutCount) =>
          observe({ type: 'eventLoopLagged', ms: Math.round(anomaly.ms), leftOutCount }),
        );
    }
    // All clocks measured a lag, so the lease is still known. Refusing calls would add retries, and cause the next lag.
    if (anomalies.some(({ type }) => type === 'jump')) onJump();
  }
}

/** A late timer (by `ms`) or a clock jump. A lease granted before a jump cannot be trusted after it. */
type ClockAnomaly = { readonly type: 'lag'; readonly ms: number } | (ClockJump & { readonly type: 'jump' });

/**
 * Compares each clock reading with the last reading of a periodic timer. An overdue timer means that the event loop was
 * blocked or the process was paused. Clocks that moved apart mean that one of them jumped.
 *
 * The class is pure. Every request consults it too, because a resumed process runs socket callbacks before timers.
 */
export class AnomalyDetector {
  #last: Instant;
  #everyMs = CLOCK_CHECK_EVERY_MS;
  #lagMaxMs: number;

  constructor(options: { readonly now: Instant; readonly marginMs: number }) {
    this.#last = options.now;
    this.#lagMaxMs = Math.max(LAG_MIN_MS, options.marginMs);
  }

  /** The margin of the committed lease terms. A longer lag is an anomaly. */
  set marginMs(marginMs: number) {
    this.#lagMaxMs = Math.max(LAG_MIN_MS, marginMs);
  }

  /** Checks and records the timer's reading. The next one is due after `nextMs`. */
  record(now: Instant, nextMs = CLOCK_CHECK_EVERY_MS): ClockAnomaly[] {
    const anomalies = this.check(now);
    this.#last = now;
    this.#everyMs = nextMs;
    return anomalies;
  }

  /** Checks any reading. Each anomaly is returned only once. */
  check(now: Instant): ClockAnomaly[] {
    const lateMs = now.monoMs - this.#last.monoMs - this.#everyMs;
    const jumps = clockJumps(this.#last, now);
    if (lateMs <= this.#lagMaxMs && jumps.length === 0) return NO_ANOMALIES;
    this.#last = now;
    const anomalies: ClockAnomaly[] = jumps.map((jump) => ({ type: 'jump', ...jump }));
    return lateMs > this.#lagMaxMs ? [{ type: 'lag', ms: lateMs }, ...anomalies] : anomalies;
  }
}
