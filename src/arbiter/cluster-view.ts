import { type AllocId, type Incarnation, type SectionId, toSectionId } from '../model/ids.ts';
import type { LeaseTerms } from '../model/lease.ts';
import type { Policy } from '../model/policy.ts';
import type { Version } from '../model/version.ts';

/** A registered AllocSvr and its newest incarnation. */
export interface Candidate {
  readonly id: AllocId;
  readonly incarnation: Incarnation;
  readonly zone: string;
}

/** Neighbouring sections. */
export interface ViewRange {
  readonly firstSection: SectionId;
  /** At least 1. */
  readonly sectionCount: number;
}

/** Adjacent sections with the same owner and state. */
export interface OwnedRange extends ViewRange {
  /** The owner, which may be superseded. `undefined` if the sections are unassigned. */
  readonly ownerIncarnation: Incarnation | undefined;
  readonly ownerId: AllocId | undefined;
  /** The target of a planned move, or `undefined` if none is in progress. */
  readonly next: Incarnation | undefined;
  /** For unassigned sections, the AllocSvr that has the counters which the next owner may install. */
  readonly counterHolder: AllocId | undefined;
  /** Rebalancing skips pinned sections. They still move if their owner fails or drains. */
  readonly isPinned: boolean;
}

/** The committed state as the planner sees it, under one leader. */
export interface ClusterView {
  /** The leader's term. A decision based on this view is valid only in that term. */
  readonly term: number;
  readonly version: Version;
  readonly lease: LeaseTerms;
  /** Increases with every change of the lease terms, and every lowering of the write timeout. */
  readonly leaseNumber: number;
  /** The time after a renewal by which the lease has certainly expired. */
  readonly waitMs: number;
  /** Set while the write timeout is being lowered: how long readers wait for a writer with the old one. */
  readonly oldWriteWaitMs?: number | undefined;
  readonly policy: Policy;
  /** AllocSvrs that may be given sections, in id order. */
  readonly allocs: readonly Candidate[];
  /** AllocSvrs that are about to stop, in id order. */
  readonly draining: readonly Candidate[];
  /** The `host:port` of each incarnation in `allocs` and `draining`, in id order. */
  readonly addresses?: ReadonlyMap<Incarnation, string>;
  /** AllocSvrs whose supervisor reported their exit, and that have not returned yet. */
  readonly exited?: readonly AllocId[];
  /** Incarnations whose exit was reported. The arbiter does not wait for their leases. */
  readonly dead: ReadonlySet<Incarnation>;
  /** Covers the whole set, in section order. */
  readonly ownedRanges: readonly OwnedRange[];
  /** `undefined` if the set has no key sections. */
  readonly firstKeySection?: number | undefined;
}

/** A range and the incarnation that should receive it. */
export interface Move extends ViewRange {
  readonly to: Candidate;
}

/** Sections that change owner together, for one reason. */
export interface Plan {
  /** In section order, each section at most once. */
  readonly moves: readonly Move[];
  /** A sentence for the audit trail (see reasons.ts). Empty if there are no moves. */
  readonly reason: string;
}

export const NO_PLAN: Plan = { moves: [], reason: '' };

/** Calls per second by section. Idle sections are absent. */
export type LoadMap = ReadonlyMap<SectionId, number>;

/** Counts the sections of all ranges. */
export function sectionsIn(ranges: readonly ViewRange[]): number {
  return ranges.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
}

/** Returns the parts of the ranges that lie in [from, to). */
export function clipRanges(
  ranges: readonly OwnedRange[],
  { from, to }: { readonly from: number; readonly to: number },
): readonly OwnedRange[] {
  return ranges.flatMap((owned) => {
    const first = Math.max(from, owned.firstSection);
    const sectionCount = Math.min(to, owned.firstSection + owned.sectionCount) - first;
    if (sectionCount === owned.sectionCount) return owned;
    return sectionCount <= 0 ? [] : { ...owned, firstSection: toSectionId(first), sectionCount };
  });
}
