import type { Clock, Instant } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import { DEFAULT_LEASE_TERMS, Lease, type LeaseTerms, type RenewalTiming, renewalTimingOf } from '../../model/lease.ts';
import type { Renewal, RenewCall } from '../../store/client/client.ts';
import type { AllocEvent } from '../events.ts';

/**
 * An attempt waits one lease for its reply, within these limits, even after newer attempts were sent. A leader with a
 * slow disk answers late, and a late reply still grants the rest of a lease that counts from the send.
 */
const REPLY_TIMEOUT_MIN_MS = 1_000;
const REPLY_TIMEOUT_MAX_MS = 10_000;
/** Attempts in flight for each second of that wait: twice what a silent store causes. It also bounds renewNow(). */
const IN_FLIGHT_PER_SECOND_MAX = 8;
/** The minimum time between a renewal and one that catchUp() adds, however many callers wait. */
const CATCH_UP_INTERVAL_MIN_MS = 50;

export interface LeaseKeeperOptions {
  readonly clock: Clock;
  /** Interval between renewals. It is capped at a quarter of the most recently granted lease. */
  readonly renewEveryMs: number;
  /** Replaces `renewEveryMs` for a standby, with the same cap. Defaults to it. */
  readonly standbyRenewEveryMs?: number | undefined;
  readonly observe: Observer<AllocEvent>;
  /** Sends exactly one attempt before it returns. Rejects with a SeqError. */
  readonly renewOnce: (call: RenewCall) => Promise<Renewal>;
  /**
   * Adopts the renewal's table BEFORE the lease takes effect, because a new lease on a stale table would serve sections
   * that have moved. May throw a SeqError.
   */
  readonly adopt: (renewal: Renewal) => void;
  /** Receives the lease terms of each successful renewal. */
  readonly onRenewed: (terms: LeaseTerms) => void;
  readonly onError: (error: SeqError) => void;
}

/** The callers of catchUp() that share the next renewal. */
interface CatchUp {
  readonly outcome: Promise<boolean>;
  readonly settle: (isCaughtUp: boolean) => void;
  readonly cancelTimer: () => void;
}

/**
 * Renews the lease of one incarnation. Timers decide only when to renew. Validity is computed from the clock after each
 * request arrives and is never cached in a flag, because a resumed process runs socket callbacks before timers
 * (allocation rule 19).
 */
export class LeaseKeeper {
  readonly #options: LeaseKeeperOptions;
  readonly #clock: Clock;
  readonly #failures: EventThrottle;
  #lease = Lease.none;
  #pace: RenewalTiming;
  #replyTimeoutMs = DEFAULT_LEASE_TERMS.leaseMs;
  /** Counts the renewals sent. */
  #attempt = 0;
  /** The attempt that obtained the current lease. */
  #leaseAttempt = 0;
  /** A lease is valid only if this attempt or a later one obtained it. */
  #freshFrom = 0;
  /** The last observed state of the lease. Used only for events. */
  #isHeld = false;
  #lostAtMs: number | undefined;
  #inFlightCount = 0;
  #cancelNext: () => void = () => {};
  #isStopped = false;
  #sentAtMs = Number.NEGATIVE_INFINITY;
  #catchUp: CatchUp | undefined;
  #isStandby = false;
  /** Whether the next renewal is scheduled at a standby's longer interval. */
  #isRelaxed = false;
  #hurriedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: LeaseKeeperOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#failures = new EventThrottle({ clock: options.clock });
    this.#pace = renewalTimingOf({ ...DEFAULT_LEASE_TERMS, renewEveryMs: options.renewEveryMs });
  }

  isValidAt(now: Instant): boolean {
    return this.leftMsAt(now) > 0;
  }

  /** Returns the remaining lease, or 0 if there is no valid lease. */
  leftMsAt(now: Instant): number {
    return this.#leaseAttempt < this.#freshFrom ? 0 : this.#lease.leftMsAt(now);
  }

  /** For health checks only. Serving depends on isValidAt(). */
  hasExpiredAt(now: Instant): boolean {
    return this.#lease.leftMsAt(now) <= 0;
  }

  /** Whether the lease has time left, and is invalid only until the renewal that requireFresh() has sent succeeds. */
  isSuspendedAt(now: Instant): boolean {
    return !this.#isStopped && !this.isValidAt(now) && !this.hasExpiredAt(now);
  }

  /** Invalidates the lease and all renewals in flight after a clock jump, and renews immediately. */
  requireFresh(): void {
    this.#freshFrom = this.#attempt + 1;
    this.renewNow();
  }

  /** Emits `leaseLost` if the lease has expired. Serving depends on isValidAt() alone. */
  reportIfLost(now: Instant): void {
    if (!this.#isHeld || this.#isStopped || this.isValidAt(now)) return;
    this.#isHeld = false;
    this.#lostAtMs = now.monoMs;
    this.#options.observe({ type: 'leaseLost' });
  }

  /** Sends a renewal now and keeps renewing until stop(). */
  start(): void {
    this.#send();
  }

  /** Renews ahead of schedule, to get the newest table or to learn that this incarnation was superseded. */
  renewNow(): void {
    if (!this.#isStopped) this.#send();
  }

  /** A standby has no sections and expects none, so it renews less often. */
  setStandby(isStandby: boolean): void {
    this.#isStandby = isStandby;
    if (!isStandby) this.hurry();
  }

  /** Makes a standby renew at an owner's pace for one lease, so that an election does not end its lease. */
  hurry(): void {
    this.#hurriedAtMs = this.#clock.nowMs();
    if (this.#isRelaxed && !this.#isStopped) this.#sendAfter(0);
  }

  /**
   * Resolves with true once this node has every table that was committed before the call, and with false if the renewal
   * fails. A renewal in flight does not count, because the store may have answered it already.
   */
  catchUp(): Promise<boolean> {
    if (this.#isStopped) return Promise.resolve(false);
    if (this.#catchUp === undefined) {
      const { promise: outcome, resolve: settle } = Promise.withResolvers<boolean>();
      const delayMs = Math.max(0, this.#sentAtMs + CATCH_UP_INTERVAL_MIN_MS - this.#clock.nowMs());
      this.#catchUp = { outcome, settle, cancelTimer: this.#clock.after(delayMs, () => this.#send()) };
    }
    return this.#catchUp.outcome;
  }

  /** Stops renewing and lets the lease expire. */
  stop(): void {
    this.#isStopped = true;
    this.#cancelNext();
    this.#takeCatchUp()?.settle(false);
  }

  #send(): void {
    // Schedule the next attempt now, in case this one never settles.
    const { attemptMs, retryAfterMs } = this.#pace;
    this.#sendAfter(attemptMs + retryAfterMs);
    if (this.#inFlightCount >= (IN_FLIGHT_PER_SECOND_MAX * this.#replyTimeoutMs) / 1_000) return;
    const attempt = ++this.#attempt;
    this.#inFlightCount += 1;
    // The lease counts from here. Read the clock BEFORE the send and keep the reading with this attempt.
    const sentAt = this.#clock.now();
    this.#sentAtMs = sentAt.monoMs;
    const catchUp = this.#takeCatchUp();
    void this.#options.renewOnce({ timeoutMs: this.#replyTimeoutMs, moveOnAfterMs: attemptMs }).then(
      (renewal) => {
        this.#renewed({ attempt, sentAt, renewal });
        catchUp?.settle(this.#leaseAttempt >= attempt);
      },
      (error: unknown) => {
        catchUp?.settle(false);
        this.#failed(attempt, error);
      },
    );
  }

  #takeCatchUp(): CatchUp | undefined {
    const catchUp = this.#catchUp;
    this.#catchUp = undefined;
    catchUp?.cancelTimer();
    return catchUp;
  }

  #renewed({
    attempt,
    sentAt,
    renewal,
  }: {
    readonly attempt: number;
    readonly sentAt: Instant;
    readonly renewal: Renewal;
  }): void {
    if (this.#isStopped) return;
    const error = caught(() => this.#options.adopt(renewal));
    if (error !== undefined) return this.#failed(attempt, error);
    // adopt() may have ended this incarnation.
    if (this.#isStopped) return;
    this.#inFlightCount -= 1;
    const now = this.#clock.now();
    this.reportIfLost(now);
    // Replies may arrive out of order. The most recently sent renewal and its terms win.
    if (attempt > this.#leaseAttempt) this.#take({ attempt, sentAt, leaseMs: renewal.lease.leaseMs });
    this.#reportIfRegained(now);
    const tookMs = now.monoMs - sentAt.monoMs;
    if (attempt === this.#attempt) {
      const everyMs = this.#intervalMs(renewal.lease, tookMs);
      this.#sendAfter(everyMs - tookMs);
      this.#isRelaxed = everyMs > this.#pace.everyMs;
      // Only the newest attempt resets the throttle. With a slow leader, late replies alternate with failures.
      this.#failures.reset();
    }
    this.#options.observe({ type: 'leaseRenewed', leftMs: this.leftMsAt(now), tookMs });
    this.#options.onRenewed(renewal.lease);
  }

  #intervalMs({ leaseMs }: LeaseTerms, tookMs: number): number {
    const { everyMs, attemptMs } = this.#pace;
    const { standbyRenewEveryMs: renewEveryMs = everyMs } = this.#options;
    const isCalm = this.#isStandby && tookMs < attemptMs && this.#clock.nowMs() - this.#hurriedAtMs >= leaseMs;
    return isCalm ? renewalTimingOf({ leaseMs, renewEveryMs }).everyMs : everyMs;
  }

  #take({
    attempt,
    sentAt,
    leaseMs,
  }: {
    readonly attempt: number;
    readonly sentAt: Instant;
    readonly leaseMs: number;
  }): void {
    this.#lease = Lease.renewed({ sentAt, leaseMs });
    this.#leaseAttempt = attempt;
    const { renewEveryMs } = this.#options;
    const pace = renewalTimingOf({ leaseMs, renewEveryMs });
    if (pace.everyMs < renewEveryMs && pace.everyMs !== this.#pace.everyMs)
      this.#options.observe({ type: 'renewalsSpedUp', leaseMs, everyMs: pace.everyMs });
    this.#pace = pace;
    this.#replyTimeoutMs = Math.min(REPLY_TIMEOUT_MAX_MS, Math.max(REPLY_TIMEOUT_MIN_MS, leaseMs));
  }

  #reportIfRegained(now: Instant): void {
    if (this.#isHeld || !this.isValidAt(now)) return;
    this.#isHeld = true;
    if (this.#lostAtMs !== undefined)
      this.#options.observe({ type: 'leaseRegained', afterMs: now.monoMs - this.#lostAtMs });
  }

  #failed(attempt: number, error: unknown): void {
    this.#inFlightCount -= 1;
    if (!SeqError.is(error)) throw error;
    if (this.#isStopped) return;
    this.hurry();
    // A late failure must not disturb the timing of a newer attempt.
    if (attempt === this.#attempt) this.#sendAfter(this.#pace.retryAfterMs);
    const leftMs = this.leftMsAt(this.#clock.now());
    this.#failures.emit((leftOutCount) =>
      this.#options.observe({ type: 'renewalFailed', error, leftMs, leftOutCount }),
    );
    this.#options.onError(error);
  }

  #sendAfter(delayMs: number): void {
    this.#isRelaxed = false;
    this.#cancelNext();
    this.#cancelNext = this.#clock.after(Math.max(0, delayMs), () => this.#send());
  }
}

function caught(act: () => void): unknown {
  try {
    act();
    return undefined;
  } catch (error) {
    return error;
  }
}
