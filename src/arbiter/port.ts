import type { Clock } from '../base/clock.ts';
import type { Version } from '../model/version.ts';
import type { ClusterView, Move } from './cluster-view.ts';
import type { Cause } from './reasons.ts';

/** A decision of the arbiter. It is valid only in this term and on this version (allocation rule 5). */
export interface Decision {
  readonly arbiterTerm: number;
  readonly basedOn: Version;
  readonly moves: readonly Move[];
  readonly cause: Cause;
  /** A sentence for the audit trail (see reasons.ts). */
  readonly reason: string;
}

/** What the arbiter needs from the StoreSvr that hosts it. */
export interface ArbiterPort {
  /** The applied state, or `undefined` if this node is not the leader or the cluster is not bootstrapped. */
  view(): ClusterView | undefined;
  /**
   * Resolves once the entry is applied, with `undefined` or the reason for its refusal. Rejects with a SeqError if the
   * proposal was not accepted or the term ended. In every case the decision is no longer pending.
   */
  assign(decision: Decision): Promise<string | undefined>;
  planMove(decision: Decision): Promise<string | undefined>;
  /**
   * Shortens the wait to match a lowered lease, after this leader has waited out the old one. Settles like `assign`.
   */
  settleWait(settled: { readonly arbiterTerm: number; readonly leaseNumber: number }): Promise<string | undefined>;
  /** Shortens the readers' wait to match a lowered write timeout, in the same way. */
  settleWriteTimeout(settled: {
    readonly arbiterTerm: number;
    readonly leaseNumber: number;
  }): Promise<string | undefined>;
}

/** A completed takeover, for the metrics. */
export interface Takeover {
  readonly cause: Cause;
  readonly reason: string;
  /** Time from the last renewal of the longest-silent old owner until the decision was applied. */
  readonly tookMs: number;
  /** The numbers that the old owners last reported as unused. They are skipped. */
  readonly skippedCount: bigint;
}

export interface ArbiterOptions {
  readonly port: ArbiterPort;
  readonly clock: Clock;
  /** A new set is assigned once this many AllocSvrs are live, or after a timeout. The default, 0, means unknown. */
  readonly allocsAwaited?: number;
  /** Called if a decision fails with anything but a SeqError. That is a bug, and the process must exit. */
  readonly onFatal: (error: unknown) => void;
  /** Called when sections of expired incarnations have new owners. */
  readonly onTakenOver?: (takeover: Takeover) => void;
  /** Called when decisions become blocked, every minute while they are, and with `undefined` when the block ends. */
  readonly onBlocked?: (why: string | undefined) => void;
}
