import type { Instant } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';

/** The lease parameters. All nodes must agree on them, so they are committed in the Raft log. */
export interface LeaseTerms {
  /** How long one confirmed renewal lets an AllocSvr serve, in ms. */
  readonly leaseMs: number;
  /** The maximum error of a clock's rate, in parts per million. */
  readonly driftPpm: number;
  /** Added to the arbiter's wait to cover errors that the drift bound does not. */
  readonly marginMs: number;
}

export const DEFAULT_RENEW_EVERY_MS = 300;
/** The default interval of an AllocSvr without sections, which saves CPU in an idle cluster. */
export const STANDBY_RENEW_EVERY_MS = 2 * DEFAULT_RENEW_EVERY_MS;
/**
 * The slack of a default lease beyond two election rounds. It covers the time since the failed leader last confirmed a
 * renewal, and one failed attempt.
 */
const ELECTION_SLACK_MS = 600;
/**
 * With these terms a lease survives an election (two rounds of at most 1 s), and the sections of a dead AllocSvr move
 * within 3.5 s: 2600 x 1.085 / 0.915 + 100 = 3184 ms. The drift exceeds chrony's default maximum slew rate of 8.33 %.
 */
export const DEFAULT_LEASE_TERMS: LeaseTerms = { leaseMs: 2600, driftPpm: 85_000, marginMs: 100 };
export const LEASE_MIN_MS = 50;
export const LEASE_MAX_MS = 600_000;
export const DRIFT_MAX_PPM = 200_000;
export const MARGIN_MAX_MS = 60_000;

/** The timeout of a renewal attempt, after which another StoreSvr is tried. Short leases use a shorter timeout. */
const ATTEMPT_MS = 200;
/** The delay before a failed renewal is retried. Short leases use a shorter delay. */
const RETRY_AFTER_MS = 50;

/** Returns the lease for a new cluster whose config sets none. It outlasts two of the configured election rounds. */
export function defaultLeaseMsOf({ electionMaxMs }: { readonly electionMaxMs: number }): number {
  return Math.min(LEASE_MAX_MS, Math.max(DEFAULT_LEASE_TERMS.leaseMs, electionMaxMs * 2 + ELECTION_SLACK_MS));
}

/**
 * Returns how long the arbiter waits after the last renewal that it could have confirmed (allocation rule 21):
 * lease x (1 + drift) / (1 - drift) + margin.
 */
export function waitMsOf({ leaseMs, driftPpm, marginMs }: LeaseTerms): number {
  const drift = driftPpm / 1e6;
  return Math.ceil((leaseMs * (1 + drift)) / (1 - drift) + marginMs);
}

/** Throws INVALID_ARGUMENT if a term is out of range. */
export function checkLeaseTerms({ leaseMs, driftPpm, marginMs }: LeaseTerms): void {
  if (!Number.isInteger(leaseMs) || leaseMs < LEASE_MIN_MS || leaseMs > LEASE_MAX_MS) {
    throw new SeqError('INVALID_ARGUMENT', `lease must be 50ms to 10m, got ${leaseMs}ms`);
  }
  if (!Number.isInteger(driftPpm) || driftPpm < 0 || driftPpm > DRIFT_MAX_PPM) {
    throw new SeqError('INVALID_ARGUMENT', `drift must be 0 to 200000 ppm (20 %), got ${driftPpm}`);
  }
  if (!Number.isInteger(marginMs) || marginMs < 0 || marginMs > MARGIN_MAX_MS) {
    throw new SeqError('INVALID_ARGUMENT', `lease margin must be 0 to 60s, got ${marginMs}ms`);
  }
}

/** Throws INVALID_ARGUMENT if renewals are too infrequent to keep the lease alive (allocation rule 32). */
export function checkRenewal({ leaseMs, renewEveryMs }: { leaseMs: number; renewEveryMs: number }): void {
  if (renewEveryMs * 4 > leaseMs) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      'renewEvery x 4 must not exceed lease: ' +
        `${renewEveryMs}ms x 4 = ${renewEveryMs * 4}ms > ${leaseMs}ms; shorten renewEvery or lengthen lease`,
    );
  }
}

export interface RenewalTiming {
  /** The interval between a successful renewal and the next renewal. */
  readonly everyMs: number;
  readonly attemptMs: number;
  readonly retryAfterMs: number;
}

/**
 * Returns the timing of renewals. A lease is renewed after at most a quarter of its length, which leaves time for four
 * more attempts. With the defaults, a lease outlasts two election rounds plus one attempt after the last confirmed
 * renewal.
 */
export function renewalTimingOf({ leaseMs, renewEveryMs }: { leaseMs: number; renewEveryMs: number }): RenewalTiming {
  return {
    everyMs: Math.min(renewEveryMs, leaseMs / 4),
    attemptMs: Math.min(ATTEMPT_MS, leaseMs / 8),
    retryAfterMs: Math.min(RETRY_AFTER_MS, leaseMs / 32),
  };
}

/** Throws INVALID_ARGUMENT if two rounds of a Raft election could outlast a lease (allocation rule 32). */
export function checkElection({ leaseMs, electionMaxMs }: { leaseMs: number; electionMaxMs: number }): void {
  if (electionMaxMs * 2 >= leaseMs) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      'a lease must outlast two election rounds: ' +
        `lease ${leaseMs}ms <= 2 x ${electionMaxMs}ms; lengthen lease or shorten election`,
    );
  }
}

/** Returns the elapsed time on the clock that advanced most. An owner uses it to stop serving in time. */
export function longestMs(from: Instant, to: Instant): number {
  return Math.max(to.monoMs - from.monoMs, to.wallMs - from.wallMs, to.uptimeMs - from.uptimeMs);
}

/** Returns the elapsed time on the clock that advanced least. The arbiter uses it to wait long enough. */
export function shortestMs(from: Instant, to: Instant): number {
  return Math.min(to.monoMs - from.monoMs, to.wallMs - from.wallMs, to.uptimeMs - from.uptimeMs);
}

/**
 * An incarnation's right to serve until a deadline on its own clocks. A lease is an immutable value that is checked on
 * every request; no timer expires it (allocation rule 19).
 *
 * The lease counts from when the renewal was SENT. The leader confirmed the routing table after that moment, so the
 * lease ends before the arbiter's wait does (allocation rule 18). It expires as soon as ANY clock reaches the deadline,
 * because a suspend stops the monotonic clock (allocation rule 20).
 */
export class Lease {
  static readonly none = new Lease(undefined, 0);
  readonly #sentAt: Instant | undefined;
  readonly #leaseMs: number;

  private constructor(sentAt: Instant | undefined, leaseMs: number) {
    this.#sentAt = sentAt;
    this.#leaseMs = leaseMs;
  }

  static renewed(renewal: { readonly sentAt: Instant; readonly leaseMs: number }): Lease {
    return new Lease(renewal.sentAt, renewal.leaseMs);
  }

  /** Must be called AFTER each request is received. Never cache the result. */
  isValidAt(now: Instant): boolean {
    return this.leftMsAt(now) > 0;
  }

  /** Returns the remaining time on the clock that advanced most, or 0 if the lease has expired or was never granted. */
  leftMsAt(now: Instant): number {
    return this.#sentAt === undefined ? 0 : Math.max(0, this.#leaseMs - longestMs(this.#sentAt, now));
  }
}

/**
 * The arbiter's wait for an incarnation's lease to expire, counted from the last renewal that it could have confirmed.
 * The wait ends only when it has elapsed on ALL clocks. A backward clock step restarts it once. After that only the
 * monotonic clock counts, so that a faulty clock cannot extend it further (allocation rule 24).
 */
export class LeaseWait {
  #since: Instant;
  #restarted = false;

  constructor(since: Instant) {
    this.#since = since;
  }

  recordRenewal(now: Instant): void {
    this.#since = now;
    this.#restarted = false;
  }

  /** Returns the remaining wait at `now`, or 0 if it has ended. */
  leftMsAt(now: Instant, waitMs: number): number {
    if (!this.#restarted && shortestMs(this.#since, now) < 0) {
      this.#since = now;
      this.#restarted = true;
    }
    const elapsedMs = this.#restarted ? now.monoMs - this.#since.monoMs : shortestMs(this.#since, now);
    return Math.max(0, waitMs - elapsedMs);
  }
}
