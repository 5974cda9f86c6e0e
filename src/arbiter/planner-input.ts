import { wantsOneActive } from '../model/active.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import { type WeightedRange, weightedRangesOf, type WeightedCandidate, weightsOf } from './balancer.ts';
import {
  type Candidate,
  clipRanges,
  type ClusterView,
  type OwnedRange,
  type LoadMap,
  sectionsIn,
} from './cluster-view.ts';

/** Everything that the planner reads. The same input always produces the same plan. */
export interface PlannerInput {
  readonly view: ClusterView;
  /** Newest incarnations, including draining ones, that renewed within the last lease period. */
  readonly live: ReadonlySet<Incarnation>;
  /**
   * Owners and targets of moves whose lease has certainly expired or that were reported dead. Their sections may be
   * reassigned.
   */
  readonly expired: ReadonlySet<Incarnation>;
  /** Newest incarnations that missed at least two renewals. */
  readonly silent: ReadonlySet<Incarnation>;
  /** Newest incarnations that renewed recently. They count towards a mass failure even if they own nothing now. */
  readonly recentlyLive: ReadonlySet<Incarnation>;
  readonly loads: LoadMap;
  /** False while a new set waits for more AllocSvrs. Sections with no owner and no counter holder stay unassigned. */
  readonly isSettled: boolean;
  /** Sections still wait for the absent AllocSvr that has their counters. */
  readonly waitsForCounterHolder: boolean;
  /** The owner that counts as draining because it is unreachable, and the AllocSvrs that may take its sections. */
  readonly eviction?: { readonly owner: Incarnation; readonly successors: ReadonlySet<Incarnation> } | undefined;
}

/** The AllocSvrs that are live and not draining. */
export function eligibleTargets({ view, live }: PlannerInput): readonly Candidate[] {
  return view.allocs.filter(({ incarnation }) => live.has(incarnation));
}

/** Whether the range has no owner, or one whose lease has expired. */
export function isOrphan({ expired }: PlannerInput, { ownerIncarnation }: OwnedRange): boolean {
  return ownerIncarnation === undefined || expired.has(ownerIncarnation);
}

/** Whether any range has a planned move, even a stale one. This is cheaper than counting them. */
export function hasMoves({ ownedRanges }: ClusterView): boolean {
  return ownedRanges.some(({ next }) => next !== undefined);
}

/**
 * Indexes the uid sections and the key sections apart, so that each kind is spread evenly in its own right. The key
 * sections are few and all equally hot. In one pool with thousands of uid sections they would land on a single
 * AllocSvr.
 */
export function poolsOf(input: PlannerInput): readonly PlacementIndex[] {
  const { ownedRanges, firstKeySection } = input.view;
  if (firstKeySection === undefined) return [new PlacementIndex(input)];
  return [
    new PlacementIndex(input, clipRanges(ownedRanges, { from: 0, to: firstKeySection })),
    new PlacementIndex(input, clipRanges(ownedRanges, { from: firstKeySection, to: Number.POSITIVE_INFINITY })),
  ];
}

/** The weighted ranges of a set or a pool, and the weight that each incarnation owns or is about to receive. */
export class PlacementIndex {
  readonly ranges: readonly WeightedRange[];
  /** Sections with a planned move that can still complete. */
  readonly movingCount: number;
  readonly #mayMoveTo: ReadonlySet<Incarnation>;
  readonly #input: PlannerInput;

  constructor(input: PlannerInput, ownedRanges = input.view.ownedRanges) {
    const { view, expired, loads } = input;
    this.#input = input;
    this.#mayMoveTo = new Set(
      view.allocs.map(({ incarnation }) => incarnation).filter((incarnation) => !expired.has(incarnation)),
    );
    this.ranges = weightedRangesOf(ownedRanges, weightsOf(loads));
    this.movingCount = sectionsIn(ownedRanges.filter((owned) => this.isMoving(owned) && !isOrphan(input, owned)));
  }

  /** Whether the range is moving to a target that is joined and has not expired. A merely silent target counts. */
  isMoving({ next }: OwnedRange): boolean {
    return next !== undefined && this.#mayMoveTo.has(next);
  }

  /** Returns the weight that each candidate has of `ranges` once the planned moves are complete. */
  targets(candidates: readonly Candidate[], ranges = this.ranges): readonly WeightedCandidate[] {
    const targets = new Map(candidates.map((to) => [to.incarnation, { to, weight: 0 }]));
    for (const { owned, sectionCount, weight } of ranges) {
      const at = this.isMoving(owned) ? owned.next : owned.ownerIncarnation;
      const target = at === undefined || isOrphan(this.#input, owned) ? undefined : targets.get(at);
      if (target !== undefined) target.weight += sectionCount * weight;
    }
    return [...targets.values()];
  }
}

/** All AllocSvrs of the view except standbys, in id order. */
export function primariesIn({ allocs, draining, ownedRanges, policy }: ClusterView): readonly AllocId[] {
  const ids = new Set([...allocs, ...draining].map(({ id }) => id));
  for (const { ownerId } of ownedRanges) if (ownerId !== undefined) ids.add(ownerId);
  for (const id of policy.standbys) ids.delete(id);
  return [...ids].sort();
}

/** Whether one AllocSvr should own all sections, which is so under `primary-standby` with at most one primary. */
export function keepsTogether(view: ClusterView): boolean {
  const { policy, exited = [] } = view;
  return policy.placement !== 'balanced' && wantsOneActive(policy, [...primariesIn(view), ...exited]);
}

/**
 * Chooses the AllocSvr on which the sections are kept together, or none if there is no eligible target. It prefers one
 * that has sections, then the primary, then the one with the most. Sections count for the target of their move, or else
 * for their last owner, so a decision that takes several entries or leaders keeps its direction.
 */
export function activeTarget(input: PlannerInput): readonly Candidate[] {
  const { ownedRanges, policy } = input.view;
  const targets = eligibleTargets(input);
  const counts = new Map<AllocId | undefined, number>();
  for (const { next, ownerId, counterHolder, sectionCount, isPinned } of ownedRanges) {
    const id = targets.find(({ incarnation }) => incarnation === next)?.id ?? ownerId ?? counterHolder;
    if (!isPinned) counts.set(id, (counts.get(id) ?? 0) + sectionCount);
  }
  const countOf = ({ id }: Candidate): number => counts.get(id) ?? 0;
  const holders = targets.filter((target) => countOf(target) > 0).sort((one, other) => countOf(other) - countOf(one));
  const choices = holders.length > 0 ? holders : targets;
  const primary = choices.find(({ id }) => !policy.standbys.includes(id));
  return primary === undefined ? choices.slice(0, 1) : [primary];
}
