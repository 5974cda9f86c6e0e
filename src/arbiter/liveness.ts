import type { Instant } from '../base/clock.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import { type LeaseTerms, LeaseWait, shortestMs } from '../model/lease.ts';
import type { PlannerInput } from './planner-input.ts';
import { listNames } from './reasons.ts';

/** For this many lease waits, a silent AllocSvr that lost its sections still counts towards a mass failure. */
const RECENT_WAITS = 3;

/** Maximum names in the message. Further AllocSvrs are only counted. */
const NAMES_MAX = 5;

/**
 * Tracks when each incarnation last renewed its lease with this leader. The renewal is the heartbeat.
 *
 * Renewals granted by earlier leaders are unknown, so the wait for an incarnation that has not renewed here starts when
 * this node became leader (allocation rule 21).
 */
export class Liveness {
  readonly #leadingSince: Instant;
  readonly #waits = new Map<Incarnation, LeaseWait>();
  readonly #renewedAt = new Map<Incarnation, Instant>();
  #newestAt: Instant;

  constructor(leadingSince: Instant) {
    this.#leadingSince = leadingSince;
    this.#newestAt = leadingSince;
  }

  /** Records a granted renewal, which restarts the incarnation's wait. */
  recordRenewal(incarnation: Incarnation, now: Instant): void {
    if (!this.#renewedAt.has(incarnation)) this.#newestAt = now;
    this.#renewedAt.set(incarnation, now);
    this.#waitOf(incarnation).recordRenewal(now);
  }

  /** Whether the incarnation renewed with this leader within the last lease period. */
  isLive(incarnation: Incarnation, now: Instant, { leaseMs }: LeaseTerms): boolean {
    const renewedAt = this.#renewedAt.get(incarnation);
    return renewedAt !== undefined && now.monoMs - renewedAt.monoMs < leaseMs;
  }

  /** Time until the incarnation's lease has certainly expired, or 0 if it has. */
  leftMs(incarnation: Incarnation, now: Instant, waitMs: number): number {
    return this.#waitOf(incarnation).leftMsAt(now, waitMs);
  }

  /** Whether half a lease has passed without a renewal, which is at least two missed ones (see checkRenewal). */
  isSilent(incarnation: Incarnation, now: Instant, { leaseMs }: LeaseTerms): boolean {
    return this.silentMs(incarnation, now) > leaseMs / 2;
  }

  /** Time since the last renewal or, without one, since this node became leader. */
  silentMs(incarnation: Incarnation, now: Instant): number {
    const since = this.#renewedAt.get(incarnation) ?? this.#leadingSince;
    return now.monoMs - since.monoMs;
  }

  /** Whether the incarnation renewed with this leader within the last few lease waits. */
  wasRecentlyLive(incarnation: Incarnation, now: Instant, waitMs: number): boolean {
    const renewedAt = this.#renewedAt.get(incarnation);
    return renewedAt !== undefined && now.monoMs - renewedAt.monoMs <= waitMs * RECENT_WAITS;
  }

  /** Time since the last renewal that this leader granted, or `undefined` if there was none. */
  heardMsAgo(incarnation: Incarnation, now: Instant): number | undefined {
    const renewedAt = this.#renewedAt.get(incarnation);
    return renewedAt === undefined ? undefined : Math.max(0, shortestMs(renewedAt, now));
  }

  /** Time since a new incarnation last appeared, that is, renewed with this leader for the first time. */
  quietMs(now: Instant): number {
    return now.monoMs - this.#newestAt.monoMs;
  }

  /** Forgets all other incarnations. */
  keepOnly(incarnations: ReadonlySet<Incarnation>): void {
    for (const incarnation of this.#waits.keys()) if (!incarnations.has(incarnation)) this.#waits.delete(incarnation);
    for (const incarnation of this.#renewedAt.keys())
      if (!incarnations.has(incarnation)) this.#renewedAt.delete(incarnation);
  }

  #waitOf(incarnation: Incarnation): LeaseWait {
    return this.#waits.getOrInsertComputed(incarnation, () => new LeaseWait(this.#leadingSince));
  }
}

/** So many AllocSvrs are silent at once that the fault more likely lies with this node or its network. */
export interface MassFailure {
  /** Sorted by id. */
  readonly silent: readonly AllocId[];
  /** The number of AllocSvrs considered, silent or not. */
  readonly totalCount: number;
}

/**
 * Detects that at least two AllocSvrs, and more than the configured share, are silent.
 *
 * Renewals are spread over time, so leases lost together expire at different moments. Once one has expired, every
 * AllocSvr that missed two renewals therefore counts as silent, unless it was reported dead or its newest incarnation
 * is live. An AllocSvr without sections counts only if it renewed recently. A cascade under overload is thus one mass
 * failure, while an old failure does not block the next takeover.
 */
export function detectMassFailure({ view, expired, silent, recentlyLive }: PlannerInput): MassFailure | undefined {
  const { allocs, draining, dead, policy } = view;
  const owners = new Set(view.ownedRanges.map(({ ownerId }) => ownerId));
  const members = [
    ...allocs.filter(({ id, incarnation }) => owners.has(id) || recentlyLive.has(incarnation)),
    // A fully drained AllocSvr is not expected to renew.
    ...draining.filter(({ id }) => owners.has(id)),
  ].filter(({ incarnation }) => !dead.has(incarnation));
  const missing = members.filter(({ incarnation }) => silent.has(incarnation));
  if (missing.length < 2 || missing.length * 100 <= members.length * policy.silentShareMaxPercent) return undefined;
  const isAnyExpired = missing.some(({ incarnation }) => expired.has(incarnation));
  return isAnyExpired ? { silent: missing.map(({ id }) => id).sort(), totalCount: members.length } : undefined;
}

export function showMassFailure({ silent, totalCount }: MassFailure): string {
  const names = listNames(silent, NAMES_MAX);
  return (
    `${silent.length} of ${totalCount} AllocSvrs are silent (${names}): ` +
    'the fault may be on this side, so nothing is taken from them'
  );
}
