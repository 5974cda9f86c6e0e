import { assert } from '../base/assert.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import {
  limitSections,
  bySection,
  assign,
  type RangeAssignment,
  mergeAdjacent,
  rebalance,
  type WeightedRange,
  type WeightedCandidate,
  weightOf,
} from './balancer.ts';
import {
  type Candidate,
  type Move,
  NO_PLAN,
  type OwnedRange,
  type Plan,
  sectionsIn,
  type ViewRange,
} from './cluster-view.ts';
import { type MassFailure, detectMassFailure, showMassFailure } from './liveness.ts';
import {
  activeTarget,
  hasMoves,
  isOrphan,
  keepsTogether,
  primariesIn,
  type PlannerInput,
  PlacementIndex,
  poolsOf,
  eligibleTargets,
} from './planner-input.ts';
import { type Cause, REASONS, withNames } from './reasons.ts';

const PAUSED = 'paused by an operator';
const NO_INCARNATIONS: ReadonlySet<Incarnation> = new Set();

/** What should be done now, and why. */
export type Step =
  | {
      readonly kind: 'assign' | 'planMove';
      readonly moves: readonly Move[];
      readonly cause: Cause;
      readonly reason: string;
      /** Incarnations that lose sections without a handoff. They must not renew while the decision is pending. */
      readonly from: ReadonlySet<Incarnation>;
      /** More batches follow, and they need no quiet period. */
      readonly hasMore: boolean;
      /** The step rebalances. Its last batch starts the cooldown. */
      readonly isRebalance: boolean;
    }
  | { readonly kind: 'none'; readonly hasMore: boolean };

export interface PlanResult {
  readonly step: Step;
  /** Why decisions are blocked, or `undefined` if they are not. */
  readonly blockedBy: string | undefined;
}

/** The pacer's input to the planner: whether it may rebalance, and whether planned moves have stopped progressing. */
export interface Pacing {
  readonly isQuiet: boolean;
  readonly isStuck: boolean;
}

/** A plan that takes sections from the expired incarnations `from`, which must not renew while it is pending. */
export interface TakeoverPlan extends Plan {
  /** Absent if there are no moves. */
  readonly cause?: Cause;
  readonly from: ReadonlySet<Incarnation>;
}

/** A plan limited by `movesInFlightMax`. `hasMore` is true if further batches follow. */
export interface MoveBatch extends Plan {
  readonly hasMore: boolean;
}

type OrphanCause = 'reportedDead' | 'leaseOver' | 'formerRuns' | 'noOwner';

interface Orphan {
  readonly range: WeightedRange;
  readonly cause: OrphanCause;
}

/**
 * Chooses the next step, in order of priority: assign orphaned sections, cancel moves that cannot complete, drain, and
 * rebalance if the cluster is quiet. The function is pure.
 */
export function nextStep(input: PlannerInput, pacing: Pacing): PlanResult {
  if (input.view.policy.isPaused) return { step: { kind: 'none', hasMore: false }, blockedBy: PAUSED };
  const massFailure = detectMassFailure(input);
  return {
    step: stepOf(input, pacing, massFailure !== undefined),
    blockedBy: massFailure && showMassFailure(massFailure),
  };
}

/** Returns the step that would be next if the arbiter were not paused. */
export function previewStep(input: PlannerInput): PlanResult {
  const { view } = input;
  const { step, blockedBy } = nextStep(
    { ...input, view: { ...view, policy: { ...view.policy, isPaused: false } } },
    { isQuiet: true, isStuck: false },
  );
  return { step, blockedBy: view.policy.isPaused ? PAUSED : blockedBy };
}

function stepOf(input: PlannerInput, { isQuiet, isStuck }: Pacing, isMassFailure: boolean): Step {
  const { from, cause, ...assignment } = planAssignment(input);
  if (cause !== undefined) return { kind: 'assign', ...assignment, cause, from, hasMore: false, isRebalance: false };
  // Planned moves can wait until the mass failure is over.
  if (isMassFailure) return { kind: 'none', hasMore: false };
  const cancelled = planCancel(input, { isStuck });
  if (cancelled.moves.length > 0)
    return {
      kind: 'planMove',
      ...cancelled,
      cause: 'calledOff',
      from: NO_INCARNATIONS,
      hasMore: false,
      isRebalance: false,
    };
  const drained = planDrain(input);
  if (drained.moves.length > 0)
    return {
      kind: 'planMove',
      ...drained,
      cause: 'draining',
      from: NO_INCARNATIONS,
      hasMore: false,
      isRebalance: false,
    };
  // Another unreachable owner may be waiting for its turn, and must not get more sections.
  if (!isQuiet || input.eviction !== undefined) return { kind: 'none', hasMore: false };
  const { hasMore, ...rebalanced } = planRebalance(input);
  if (rebalanced.moves.length === 0) return { kind: 'none', hasMore };
  return { kind: 'planMove', ...rebalanced, cause: 'spread', from: NO_INCARNATIONS, hasMore, isRebalance: true };
}

/**
 * Assigns the sections whose owner is missing, expired or dead. Sections with a live owner stay. Sections released with
 * their counters return to the counter holder if it is live, so a clean restart of the cluster skips no numbers.
 */
export function planAssignment(input: PlannerInput): TakeoverPlan {
  const none = { ...NO_PLAN, from: new Set<Incarnation>() };
  if (!input.view.ownedRanges.some((owned) => isOrphan(input, owned))) return none;
  const massFailure = detectMassFailure(input);
  const pools = poolsOf(input).map((index) => {
    const due = orphansOf(input, index).filter((orphan) => !isWithheld(input, massFailure, orphan));
    const targets = index.targets(eligibleTargets(input));
    const { returned, others } = assignToCounterHolders(due, targets);
    return { due, assigned: [...returned, ...assignToSuccessors(input, others, targets)] };
  });
  const orphans = pools.flatMap((pool) => pool.due);
  const assigned = pools.flatMap((pool) => pool.assigned);
  if (assigned.length === 0) return none;
  const from = new Set(assigned.flatMap(({ range }) => range.owned.ownerIncarnation ?? []));
  const { cause, reason } = assignmentReason(input, orphans, assigned);
  return { ...planOf(assigned, reason), cause, from };
}

/** Cancels planned moves whose target is lost, or all of them if `isStuck`. The live owners keep the sections. */
function planCancel(input: PlannerInput, { isStuck }: { readonly isStuck: boolean }): Plan {
  if (!hasMoves(input.view)) return NO_PLAN;
  const owners = new Map(eligibleTargets(input).map((owner) => [owner.incarnation, owner]));
  const index = new PlacementIndex(input);
  const assigned = index.ranges.flatMap((range): readonly RangeAssignment[] => {
    const { ownerIncarnation, next } = range.owned;
    const to = ownerIncarnation === undefined || next === undefined ? undefined : owners.get(ownerIncarnation);
    return to === undefined || (index.isMoving(range.owned) && !isStuck) ? [] : [{ range, to }];
  });
  return planOf(
    assigned,
    `${REASONS.calledOff}: ${isStuck ? 'planned moves do not get on' : 'whom the sections were to go to is lost'}`,
  );
}

/**
 * Moves all sections off draining AllocSvrs in one plan. `movesInFlightMax` does not apply, because the owner serves
 * each section until its handoff and releases unused sections as whole ranges.
 */
export function planDrain(input: PlannerInput): Plan {
  const { view, live, eviction } = input;
  const leaving = new Set(
    view.draining.map(({ incarnation }) => incarnation).filter((incarnation) => live.has(incarnation)),
  );
  const targets = preferredTargets({ ...input, live: eviction?.successors ?? live });
  if (leaving.size === 0 || targets.length === 0) return NO_PLAN;
  const assigned = poolsOf(input).flatMap((index) => {
    const ranges = index.ranges.filter(
      ({ owned }) =>
        owned.ownerIncarnation !== undefined && leaving.has(owned.ownerIncarnation) && !index.isMoving(owned),
    );
    return assign(ranges, index.targets(targets));
  });
  const reason = withNames(REASONS.draining, ownersOf(assigned));
  const evicted = view.draining.find(({ incarnation }) => incarnation === eviction?.owner);
  return planOf(assigned, evicted === undefined ? reason : `${reason}; other AllocSvrs cannot reach ${evicted.id}`);
}

/** Plans the next rebalancing batch. It is empty if the gain is too small or a section has no live owner. */
export function planRebalance(input: PlannerInput): MoveBatch {
  const pools = poolsOf(input);
  const moves = pools.flatMap((index) => rebalanceMoves(input, index, false));
  const { batch, hasMore } = batchOf(moves, input, {
    movingCount: pools.reduce((sum, { movingCount }) => sum + movingCount, 0),
  });
  const reason = keepsTogether(input.view) ? `${REASONS.spread}: all on the active AllocSvr` : REASONS.spread;
  return { moves: batch, reason: batch.length === 0 ? '' : reason, hasMore };
}

/** Plans a full rebalance for an operator. Small differences count, and standbys return what they took over. */
export function planForcedRebalance(input: PlannerInput): readonly Move[] {
  return poolsOf(input).flatMap((index) => rebalanceMoves(input, index, true));
}

/**
 * Returns the sections that may start moving now. To keep batches few, it returns none while more than half of
 * `movesInFlightMax` is in use.
 */
export function batchOf<Range extends ViewRange>(
  ranges: readonly Range[],
  { view: { policy } }: PlannerInput,
  { movingCount }: Pick<PlacementIndex, 'movingCount'>,
): { readonly batch: readonly Range[]; readonly hasMore: boolean } {
  const room = policy.movesInFlightMax - movingCount;
  const hasRoom = room * 2 >= policy.movesInFlightMax;
  return { batch: hasRoom ? limitSections(ranges, room) : [], hasMore: sectionsIn(ranges) > (hasRoom ? room : 0) };
}

function rebalanceMoves(input: PlannerInput, index: PlacementIndex, isForced: boolean): readonly Move[] {
  const { view, live } = input;
  // There is no automatic failback from a standby, which would be a second switch.
  if (view.policy.placement === 'primary-standby' && !isForced && !keepsTogether(view)) return [];
  const isServed = ({ ownerIncarnation }: OwnedRange): boolean =>
    ownerIncarnation !== undefined && live.has(ownerIncarnation);
  const targets = preferredTargets(input, { isFailback: isForced });
  if (targets.length === 0 || (!isForced && !view.ownedRanges.every(isServed))) return [];
  const eligible = new Set(eligibleTargets(input).map(({ incarnation }) => incarnation));
  const ranges: WeightedRange[] = [];
  const staying: WeightedRange[] = [];
  for (const range of index.ranges) {
    const { owned } = range;
    const isEligible = owned.ownerIncarnation !== undefined && eligible.has(owned.ownerIncarnation);
    if (isEligible && !index.isMoving(owned) && !owned.isPinned) ranges.push(range);
    else staying.push(range);
  }
  const fixed = new Map(index.targets(targets, staying).map(({ to, weight }) => [to.incarnation, weight]));
  return rebalance({ ranges, fixed, targets, isForced });
}

function orphansOf({ view, expired }: PlannerInput, { ranges }: PlacementIndex): readonly Orphan[] {
  const newest = new Set([...view.allocs, ...view.draining].map(({ incarnation }) => incarnation));
  return ranges.flatMap((range): readonly Orphan[] => {
    const { ownerIncarnation } = range.owned;
    if (ownerIncarnation === undefined) return [{ range, cause: 'noOwner' }];
    if (!expired.has(ownerIncarnation)) return [];
    if (view.dead.has(ownerIncarnation)) return [{ range, cause: 'reportedDead' }];
    return [{ range, cause: newest.has(ownerIncarnation) ? 'leaseOver' : 'formerRuns' }];
  });
}

/**
 * Whether an orphaned range must wait. A mass failure protects only silent owners, because they may return. Dead and
 * superseded owners cannot.
 */
function isWithheld(
  { view, live, isSettled, waitsForCounterHolder }: PlannerInput,
  massFailure: MassFailure | undefined,
  { range: { owned }, cause }: Orphan,
): boolean {
  if (cause !== 'noOwner') return cause === 'leaseOver' && massFailure !== undefined;
  const { counterHolder } = owned;
  if (counterHolder === undefined) return !isSettled;
  if (
    !waitsForCounterHolder ||
    view.allocs.some(({ id, incarnation }) => id === counterHolder && live.has(incarnation))
  )
    return false;
  // A counter holder that is still draining other sections can hand off these counters too.
  const leaving = view.draining.find(({ id, incarnation }) => id === counterHolder && live.has(incarnation));
  return (
    leaving === undefined || !view.ownedRanges.some(({ ownerIncarnation }) => ownerIncarnation === leaving.incarnation)
  );
}

function assignToCounterHolders(
  orphans: readonly Orphan[],
  targets: readonly WeightedCandidate[],
): { readonly returned: readonly RangeAssignment[]; readonly others: readonly WeightedRange[] } {
  const targetOf = new Map(targets.map((target) => [target.to.id, target]));
  const returned: RangeAssignment[] = [];
  const others: WeightedRange[] = [];
  for (const { range } of orphans) {
    const target = range.owned.counterHolder === undefined ? undefined : targetOf.get(range.owned.counterHolder);
    if (target === undefined) {
      others.push(range);
      continue;
    }
    target.weight += weightOf([range]);
    returned.push({ range, to: target.to });
  }
  return { returned, others };
}

/** Assigns each owner's ranges to its successors. Owners with the same successors are handled together. */
function assignToSuccessors(
  input: PlannerInput,
  ranges: readonly WeightedRange[],
  targets: readonly WeightedCandidate[],
): readonly RangeAssignment[] {
  const targetOf = new Map(targets.map((target) => [target.to.id, target]));
  const groups = new Map<
    string,
    { readonly targets: readonly WeightedCandidate[]; readonly ranges: WeightedRange[] }
  >();
  const groupOf = (owner: AllocId | undefined): { readonly ranges: WeightedRange[] } => {
    const successors = successorsOf(input, owner);
    const key = successors.map(({ id }) => id).join();
    return groups.getOrInsertComputed(key, () => ({
      targets: successors.flatMap(({ id }) => targetOf.get(id) ?? []),
      ranges: [],
    }));
  };
  const byOwner = new Map<AllocId | undefined, { readonly ranges: WeightedRange[] }>();
  for (const range of ranges) {
    const { ownerId: owner } = range.owned;
    const group = byOwner.getOrInsertComputed(owner, () => groupOf(owner));
    group.ranges.push(range);
  }
  return [...groups.values()].flatMap((group) =>
    group.targets.length === 0 ? [] : assign(group.ranges, group.targets),
  );
}

/** The reason lists every cause that applies. The first of them is the cause of the decision. */
function assignmentReason(
  { view }: PlannerInput,
  orphans: readonly Orphan[],
  assigned: readonly RangeAssignment[],
): { readonly cause: Cause; readonly reason: string } {
  const given = new Set(assigned.map(({ range }) => range.owned));
  const ownersFor = (wanted: OrphanCause): AllocId[] =>
    orphans.flatMap(({ range: { owned }, cause }) =>
      cause === wanted && given.has(owned) ? (owned.ownerId ?? []) : [],
    );
  const hasCause = (wanted: OrphanCause): boolean =>
    orphans.some(({ range, cause }) => cause === wanted && given.has(range.owned));
  const causes = (['reportedDead', 'leaseOver', 'formerRuns', 'noOwner'] as const).filter(hasCause);
  const { standbys } = view.policy;
  // A standby that gets its own sections back is not taking over.
  const takingOver = assigned.filter(
    ({ range: { owned }, to }) => standbys.includes(to.id) && owned.ownerId !== undefined && owned.ownerId !== to.id,
  );
  const named = causes.map((cause) =>
    cause === 'formerRuns' ? REASONS[cause] : withNames(REASONS[cause], ownersFor(cause)),
  );
  const standby = takingOver.length === 0 ? [] : [withNames(REASONS.standbyTakesOver, idsOf(takingOver))];
  const mainCause = takingOver.length > 0 ? 'standbyTakesOver' : causes[0];
  assert(mainCause !== undefined, 'every assigned range has a cause');
  return { cause: mainCause, reason: [...standby, ...named].join('; ') };
}

function planOf(assigned: readonly RangeAssignment[], reason: string): Plan {
  if (assigned.length === 0) return NO_PLAN;
  const moves = [...assigned].sort((one, other) => bySection(one.range, other.range));
  return {
    moves: mergeAdjacent(
      moves.map(({ range: { firstSection, sectionCount }, to }) => ({ firstSection, sectionCount, to })),
    ),
    reason,
  };
}

function ownersOf(assigned: readonly RangeAssignment[]): readonly AllocId[] {
  return assigned.flatMap(({ range }) => range.owned.ownerId ?? []);
}

function idsOf(assigned: readonly RangeAssignment[]): readonly AllocId[] {
  return assigned.map(({ to }) => to.id);
}

/**
 * Returns the AllocSvrs that may take over from `owner`, which is `undefined` for unassigned sections.
 *
 * With `balanced` every eligible target may. For `primary-standby`, WeChat's seqsvr has one primary and one cold
 * standby. With several primaries, one standby takes ALL sections of a lost one, because the others are sized for their
 * own load. They share the sections only if no standby is live. All other sections go to the primaries while one is
 * live.
 */
function successorsOf(input: PlannerInput, owner: AllocId | undefined): readonly Candidate[] {
  const { policy } = input.view;
  if (policy.placement === 'balanced' || keepsTogether(input.view)) return preferredTargets(input);
  const live = eligibleTargets(input);
  const isStandby = (id: AllocId): boolean => policy.standbys.includes(id);
  if (owner === undefined || isStandby(owner)) return preferredTargets(input);
  // The primary returned before a standby took over.
  const itself = live.filter(({ id }) => id === owner);
  if (itself.length > 0) return itself;
  const standbys = live.filter(({ id }) => isStandby(id));
  // Choose by the primary's index, so that two primaries lost together go to different standbys.
  const standby = standbys[Math.max(0, primariesIn(input.view).indexOf(owner)) % Math.max(1, standbys.length)];
  return standby === undefined ? live : [standby];
}

/** The targets for everything but a standby's takeover from one of several primaries. */
function preferredTargets(input: PlannerInput, { isFailback = false } = {}): readonly Candidate[] {
  const { placement, standbys } = input.view.policy;
  const live = eligibleTargets(input);
  if (placement === 'balanced') return live;
  const primaries = live.filter(({ id }) => !standbys.includes(id));
  if (keepsTogether(input.view) && !(isFailback && primaries.length > 0)) return activeTarget(input);
  // Without a primary one standby takes everything, so there is only one switch.
  return primaries.length > 0 ? primaries : live.slice(0, 1);
}
