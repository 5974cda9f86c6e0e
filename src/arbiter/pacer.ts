import type { Instant } from '../base/clock.ts';
import { isSame, NO_VERSION, type Version } from '../model/version.ts';
import type { Liveness } from './liveness.ts';
import { hasMoves, type PlannerInput, PlacementIndex, eligibleTargets } from './planner-input.ts';
import type { Pacing, Step } from './planner.ts';

/** A new set is assigned once no new AllocSvr has appeared for this long, so all that start together get a share. */
const SETTLE_MS = 500;
/** Replaces SETTLE_MS while registered or expected AllocSvrs are still missing. */
const SETTLE_MAX_MS = 3_000;
/**
 * How long sections wait for the AllocSvr that has their counters, from the moment another could take them. This leaves
 * time to restart the whole cluster.
 */
const COUNTER_HOLDER_WAIT_MS = 10_000;
/** Rebalancing needs this long without a new AllocSvr or a decision, which prevents thrashing. */
const REBALANCE_QUIET_MS = 2_000;
/** After a rebalance, changes in load alone move nothing for this long. */
const REBALANCE_COOLDOWN_MS = 60_000;
/** How often balance is checked while the version is unchanged. Planning a large set is expensive. */
const BALANCE_CHECK_EVERY_MS = 5_000;
/** Planned moves are cancelled if none completes for this long. */
const STUCK_AFTER_MS = 10_000;

/** Decides when work that is not urgent is due. It reads no clock; the caller passes the time. */
export class RebalancePacer {
  readonly #liveness: Liveness;
  readonly #allocsAwaited: number;
  /** The state at the last evaluation. */
  #seen: { readonly version: Version; readonly members: string; readonly atMs: number } = {
    version: NO_VERSION,
    members: '',
    atMs: 0,
  };
  #decidedAtMs = Number.NEGATIVE_INFINITY;
  /** The last decision was one of several batches, so the next needs no quiet period. */
  #hasMore = false;
  /** Since when planned moves have made no progress. */
  #stuck: { readonly version: Version; readonly sinceMs: number } | undefined;
  /** The targets at the last rebalance or operator move, and until when that placement is kept. */
  #placed: { readonly members: string; readonly untilMs: number } | undefined;
  /** The last evaluation that found the cluster balanced. */
  #foundBalanced: { readonly version: Version; readonly members: string; readonly atMs: number } | undefined;
  #counterHolderAwaitedSinceMs: number | undefined;

  /** ArbiterOptions describes `allocsAwaited`. */
  constructor(liveness: Liveness, allocsAwaited: number) {
    this.#liveness = liveness;
    this.#allocsAwaited = allocsAwaited;
  }

  /** Whether unassigned sections may be assigned yet, and whether they still wait for their counter holder. */
  waitsFor(
    { view, live }: Pick<PlannerInput, 'view' | 'live'>,
    now: Instant,
  ): { readonly isSettled: boolean; readonly waitsForCounterHolder: boolean } {
    const isAwaited =
      view.ownedRanges.some(({ counterHolder }) => counterHolder !== undefined) &&
      view.allocs.some(({ incarnation }) => live.has(incarnation));
    if (!isAwaited) this.#counterHolderAwaitedSinceMs = undefined;
    else this.#counterHolderAwaitedSinceMs ??= now.monoMs;
    const waitsForCounterHolder =
      this.#counterHolderAwaitedSinceMs !== undefined &&
      now.monoMs - this.#counterHolderAwaitedSinceMs < COUNTER_HOLDER_WAIT_MS;
    return { isSettled: this.settleLeftMs({ view, live }, now) === 0, waitsForCounterHolder };
  }

  /** Time until a new set gets its first assignment. The delay gives a share to all AllocSvrs that start together. */
  settleLeftMs({ view, live }: Pick<PlannerInput, 'view' | 'live'>, now: Instant): number {
    if (view.ownedRanges.some(({ ownerIncarnation }) => ownerIncarnation !== undefined)) return 0;
    const isComplete =
      view.allocs.length >= this.#allocsAwaited && view.allocs.every(({ incarnation }) => live.has(incarnation));
    if (isComplete && this.#allocsAwaited > 0) return 0;
    return Math.max(0, (isComplete ? SETTLE_MS : SETTLE_MAX_MS) - this.#liveness.quietMs(now));
  }

  pacingOf(input: PlannerInput, now: Instant): Pacing {
    const seen = { version: input.view.version, members: membersOf(input), atMs: now.monoMs };
    this.#seen = seen;
    const isQuiet =
      this.#liveness.quietMs(now) >= REBALANCE_QUIET_MS && now.monoMs - this.#decidedAtMs >= REBALANCE_QUIET_MS;
    const found = this.#foundBalanced;
    const wasFoundBalanced =
      found !== undefined &&
      isSame(found.version, seen.version) &&
      found.members === seen.members &&
      seen.atMs - found.atMs < BALANCE_CHECK_EVERY_MS;
    // Clear it now, or an AllocSvr that leaves and returns would restore the old list and go unnoticed.
    if (this.#placed?.members !== seen.members) this.#placed = undefined;
    const stays = this.#placed !== undefined && seen.atMs < this.#placed.untilMs;
    return { isQuiet: this.#hasMore || (isQuiet && !wasFoundBalanced && !stays), isStuck: this.#isStuck(input, now) };
  }

  /** Records the step that the last evaluation planned. */
  planned(step: Step, { isQuiet }: Pacing): void {
    if (step.kind !== 'none') return;
    if (isQuiet && !step.hasMore) this.#foundBalanced = this.#seen;
    this.#hasMore &&= step.hasMore;
  }

  /** Records that the last evaluation's decision was applied. */
  decided(
    { hasMore, isRebalance, isOperatorRequest }: { hasMore: boolean; isRebalance: boolean; isOperatorRequest: boolean },
    nowMs: number,
  ): void {
    const { members } = this.#seen;
    this.#decidedAtMs = nowMs;
    this.#hasMore = hasMore && !isOperatorRequest;
    // An operator's placement is kept until an AllocSvr joins or leaves.
    if (isOperatorRequest) this.#placed = { members, untilMs: Number.POSITIVE_INFINITY };
    else if (isRebalance && !hasMore) this.#placed = { members, untilMs: nowMs + REBALANCE_COOLDOWN_MS };
  }

  #isStuck(input: PlannerInput, { monoMs }: Instant): boolean {
    const { version } = input.view;
    if (!hasMoves(input.view) || new PlacementIndex(input).movingCount === 0) this.#stuck = undefined;
    else if (this.#stuck === undefined || !isSame(this.#stuck.version, version))
      this.#stuck = { version, sinceMs: monoMs };
    return this.#stuck !== undefined && monoMs - this.#stuck.sinceMs >= STUCK_AFTER_MS;
  }
}

/** A key for the eligible targets that changes whenever one joins, leaves or changes its role. */
function membersOf(input: PlannerInput): string {
  return [...eligibleTargets(input).map(({ incarnation }) => incarnation), ...input.view.policy.standbys].join();
}
