import type { AllocId, Incarnation, SectionId } from '../model/ids.ts';
import type { ProbeReport, RenewalOrders } from '../model/probes.ts';
import type { RenewalLoad } from './client/types.ts';

/** Sections that would move. */
export interface PlannedMove {
  readonly firstSection: SectionId;
  readonly sectionCount: number;
  readonly toAllocId: AllocId;
  readonly reason: string;
}

export interface ArbiterRequestOptions {
  /** The text for the audit trail, or '' if the operator gave none. */
  readonly reason: string;
  readonly isDryRun: boolean;
}

/**
 * Operator access to the arbiter, supplied by the daemon. `plan`, `move` and `rebalance` fail with a SeqError if this
 * node is not the leader.
 */
export interface PlacementPort {
  /** Why decisions are blocked, or `undefined` if they are not. */
  readonly blockedBy: string | undefined;
  /** The moves that the arbiter would make now. */
  plan(): readonly PlannedMove[];
  /**
   * Resolves once the first batch is committed; the arbiter continues with the rest. A dry run only lists the moves.
   */
  move(
    range: { readonly firstSection: number; readonly sectionCount: number },
    to: AllocId,
    options: ArbiterRequestOptions,
  ): Promise<readonly PlannedMove[]>;
  rebalance(options: ArbiterRequestOptions): Promise<readonly PlannedMove[]>;
  /** Time until the incarnation's lease has certainly expired, or 0 if it has. */
  waitLeftMs(incarnation: Incarnation): number;
  callsPerSecond(incarnation: Incarnation): number;
  /** Time until a lowering of the write timeout ends, or 0 if there is none. */
  loweringLeftMs(): number;
}

/** The arbiter's part in lease renewals, supplied by the daemon. */
export interface LeaseAuthority {
  /** Whether a renewal of this incarnation may be granted now. Check again after every await. */
  mayRenew(incarnation: Incarnation): boolean;
  /**
   * Records a renewal in the turn that sends the reply. The AllocSvr reports its hottest sections (`loads`) and how
   * many numbers would be skipped if it failed now (`unusedCount`).
   */
  recordRenewal(incarnation: Incarnation, loads: readonly RenewalLoad[], unusedCount: bigint): void;
  /** Call after recordRenewal(), with the replies that the AllocSvr has received. */
  recordReplyCount?(incarnation: Incarnation, replyCount: bigint): void;
  /** Call after recordRenewal(). */
  exchangeProbes?(incarnation: Incarnation, report: ProbeReport): RenewalOrders | undefined;
  /** Whether other AllocSvrs can no longer connect to the incarnation. */
  isUnreachable?(incarnation: Incarnation): boolean;
  /** Time since the last renewal that this leader granted, or `undefined` if there was none. */
  heardMsAgo(incarnation: Incarnation): number | undefined;
  /** Time until the incarnation's lease has certainly expired. A new leader counts from its election. */
  waitLeftMs(incarnation: Incarnation): number | undefined;
}
