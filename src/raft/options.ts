import type { Random } from '../base/random.ts';
import type { NodeId } from './types.ts';

/** Options that have no default. */
export interface RequiredOptions {
  readonly id: NodeId;
  /** The minimum election timeout. The actual timeout is random in [electionTicks, 2 x electionTicks - 1]. */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** Maximum size of the entries in one append. A single entry may exceed it. */
  readonly maxAppendBytes: number;
  /** Maximum appends in flight to one follower. */
  readonly maxInflightMessages: number;
  /** Maximum payload in flight to one follower, or 0 for no limit. */
  readonly maxInflightBytes: number;
  /** Maximum uncommitted payload in the leader's log. Further proposals are refused. */
  readonly maxUncommittedBytes: number;
  /** Maximum size of the committed entries being applied. A single entry may exceed it. */
  readonly maxApplyBytes: number;
  readonly random: Random;
}

/** Switches that production leaves at their defaults. The conformance tests change them to match etcd. */
export interface RaftModes {
  /** A node holds a pre-vote before it campaigns (thesis 9.6). */
  readonly preVote: boolean;
  /** A leader without a quorum steps down, and a follower with a live leader does not vote (thesis 6.2, 4.2.3). */
  readonly checkQuorum: boolean;
  /** `lease` serves reads without a heartbeat round. It needs checkQuorum and trusts clocks, so seqsvr avoids it. */
  readonly readOnly: 'safe' | 'lease';
  /** The heartbeat round of a read replaces the next periodic round. etcd sends both. */
  readonly readsAreHeartbeats: boolean;
  /** A follower forwards proposals to the leader and never learns their outcome. */
  readonly forwardsProposals: boolean;
  /** Membership changes that may not be made now become empty entries. */
  readonly validatesConfChanges: boolean;
  /** A leader that applied its own removal or demotion becomes a follower. */
  readonly stepsDownOnRemoval: boolean;
  /** Committed entries are returned before they are stable. The driver must then persist a Ready before applying it. */
  readonly appliesUnstable: boolean;
  /**
   * With `afterWrite`, a candidate requests votes once its term and own vote are on disk. Otherwise it could win with
   * the other votes, crash, forget the term and lead it twice. `atOnce` is etcd's order, which is safe if each Ready is
   * persisted before it is sent.
   */
  readonly voteRequests: 'afterWrite' | 'atOnce';
}

export const DEFAULT_MODES: RaftModes = {
  preVote: true,
  checkQuorum: true,
  readOnly: 'safe',
  readsAreHeartbeats: true,
  forwardsProposals: false,
  validatesConfChanges: true,
  stepsDownOnRemoval: true,
  appliesUnstable: false,
  voteRequests: 'afterWrite',
};
