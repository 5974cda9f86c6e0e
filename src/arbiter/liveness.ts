import type { Instant } from '../base/clock.js';
import type { AllocId, Incarnation } from '../model/ids.js';
import { type LeaseTerms, LeaseWait, shortestMs } from '../model/lease.js';
import type { Situation } from './planner-input.js';

/** For so many waits the brake counts who fell silent and was taken over. */
const REMEMBERED_WAITS = 3;

/**
 * Who was heard when, under one leader. The lease renewal is the heartbeat.
 *
 * What former leaders answered is unknown, so every run that was not heard under this one counts as heard at the
 * moment it became leader (DESIGN 3.3).
 */
export class Health {
  readonly #leadingSince: Instant;
  readonly #waits = new Map<Incarnation, LeaseWait>();
  readonly #heardAt = new Map<Incarnation, Instant>();
  #newestAt: Instant;

  constructor(leadingSince: Instant) {
    this.#leadingSince = leadingSince;
    this.#newestAt = leadingSince;
  }

  /** A renewal of this run was answered: its wait begins again. */
  heard(incarnation: Incarnation, now: Instant): void {
    if (!this.#heardAt.has(incarnation)) this.#newestAt = now;
    this.#heardAt.set(incarnation, now);
    this.#waitOf(incarnation).heard(now);
  }

  /** It renewed under this leader, within its lease. */
  isLiving(incarnation: Incarnation, now: Instant, { leaseMs }: LeaseTerms): boolean {
    const heardAt = this.#heardAt.get(incarnation);
    return heardAt !== undefined && now.monoMs - heardAt.monoMs < leaseMs;
  }

  /** Milliseconds until its lease is surely over; 0: it is. */
  leftMs(incarnation: Incarnation, now: Instant, waitMs: number): number {
    return this.#waitOf(incarnation).leftMsAt(now, waitMs);
  }

  /** It missed two renewals or more: half a lease without one (checkRenewal). Who was never heard counts from becoming leader. */
  isSilent(incarnation: Incarnation, now: Instant, { leaseMs }: LeaseTerms): boolean {
    return this.silentMs(incarnation, now) > leaseMs / 2;
  }

  /** Milliseconds since it was heard; who was never heard counts from becoming leader. */
  silentMs(incarnation: Incarnation, now: Instant): number {
    const since = this.#heardAt.get(incarnation) ?? this.#leadingSince;
    return now.monoMs - since.monoMs;
  }

  /** It was heard under this leader within the last few waits. */
  isRemembered(incarnation: Incarnation, now: Instant, waitMs: number): boolean {
    const heardAt = this.#heardAt.get(incarnation);
    return heardAt !== undefined && now.monoMs - heardAt.monoMs <= waitMs * REMEMBERED_WAITS;
  }

  /** Milliseconds since the last answered renewal under this leader; undefined when there was none. */
  heardMsAgo(incarnation: Incarnation, now: Instant): number | undefined {
    const heardAt = this.#heardAt.get(incarnation);
    return heardAt === undefined ? undefined : Math.max(0, shortestMs(heardAt, now));
  }

  /** Milliseconds since the last newcomer: a run that was heard for the first time under this leader. */
  quietMs(now: Instant): number {
    return now.monoMs - this.#newestAt.monoMs;
  }

  /** Forgets runs that nobody asks about any more. */
  keepOnly(incarnations: ReadonlySet<Incarnation>): void {
    for (const incarnation of this.#waits.keys()) if (!incarnations.has(incarnation)) this.#waits.delete(incarnation);
    for (const incarnation of this.#heardAt.keys()) if (!incarnations.has(incarnation)) this.#heardAt.delete(incarnation);
  }

  #waitOf(incarnation: Incarnation): LeaseWait {
    let wait = this.#waits.get(incarnation);
    if (wait === undefined) {
      wait = new LeaseWait(this.#leadingSince);
      this.#waits.set(incarnation, wait);
    }
    return wait;
  }
}

/** Too many are silent at once: it is more likely that this node, or its network, is what is wrong. */
export interface Brake {
  /** In order. */
  readonly silent: readonly AllocId[];
  /** AllocSvrs that count: these are silent of so many. */
  readonly ofCount: number;
}

/** Names in the sentence; of the others it gives the number. */
const NAMES_MAX = 5;

/**
 * Is more than the configured share of the AllocSvrs silent, and at least two of them? Never for a single one.
 *
 * Leases that are lost together do not end in the same millisecond, for renewals are spread over time. So once one lease
 * is over, everybody counts as silent that missed two renewals. Who is reported dead is not silent: that is known. Nor is
 * one whose newest run is well. One that holds nothing counts while it was heard a short while ago: what overload fells one
 * after the other is one mass failure too, but an old story must not stop the next takeover.
 */
export function brakeOf({ view, expired, silent, remembered }: Situation): Brake | undefined {
  const { allocs, draining, dead, policy } = view;
  const holders = new Set(view.holdings.flatMap(({ holderId }) => holderId ?? []));
  const members = [
    ...allocs.filter(({ id, incarnation }) => holders.has(id) || remembered.has(incarnation)),
    // One that has drained is not expected.
    ...draining.filter(({ id }) => holders.has(id)),
  ].filter(({ incarnation }) => !dead.has(incarnation));
  const missing = members.filter(({ incarnation }) => silent.has(incarnation));
  if (missing.length < 2 || missing.length * 100 <= members.length * policy.silentShareMaxPercent) return undefined;
  const isAnyOver = missing.some(({ incarnation }) => expired.has(incarnation));
  return isAnyOver ? { silent: missing.map(({ id }) => id).sort(), ofCount: members.length } : undefined;
}

export function showBrake({ silent, ofCount }: Brake): string {
  const more = silent.length - NAMES_MAX;
  const names = `${silent.slice(0, NAMES_MAX).join(', ')}${more > 0 ? ` and ${more} more` : ''}`;
  return `${silent.length} of ${ofCount} AllocSvrs are silent (${names}): too many to be true, so nothing is taken from them`;
}
