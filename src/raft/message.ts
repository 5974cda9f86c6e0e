import type { Entry, Index, NodeId, Proposal, Snapshot, Term } from './types.ts';

/** The header of a message. A pre-vote carries the term it would start. Forwarded proposals and reads carry term 0. */
export interface Envelope {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly term: Term;
}

/** Asks whether the recipient would grant a vote in the next term, without changing its state (thesis 9.6). */
export type PreVote = { readonly type: 'preVote'; readonly lastIndex: Index; readonly lastTerm: Term };
export type PreVoteReply = { readonly type: 'preVoteReply'; readonly granted: boolean };
/** Candidates ask for votes (Raft 5.2); voters compare logs before they grant one (5.4.1). */
export type Vote = {
  readonly type: 'vote';
  readonly lastIndex: Index;
  readonly lastTerm: Term;
  /** The leader requested this election (thesis 3.10), so a recent heartbeat is no reason to reject the vote. */
  readonly isTransfer: boolean;
};
export type VoteReply = { readonly type: 'voteReply'; readonly granted: boolean };

/** Entries that follow (previousIndex, previousTerm) in the leader's log (Raft 5.3). */
export type Append = {
  readonly type: 'append';
  readonly previousIndex: Index;
  readonly previousTerm: Term;
  readonly commitIndex: Index;
  readonly entries: readonly Entry[];
};

export type AppendReply = {
  readonly type: 'appendReply';
  /** If accepted, the last matching index on the follower's disk. If rejected, the append's previousIndex. */
  readonly index: Index;
  readonly rejected: boolean;
  /** If rejected, the highest index that may match and its term on the follower. Otherwise 0. */
  readonly hintIndex: Index;
  readonly hintTerm: Term;
};

/** Replaces log entries that the leader has compacted (Raft 7). */
export type InstallSnapshot = { readonly type: 'snapshot'; readonly snapshot: Snapshot };

export type Heartbeat = {
  readonly type: 'heartbeat';
  /** The leader's commit index, capped at the follower's match index. */
  readonly commitIndex: Index;
  /** The position of the last read that this round can confirm, or 0 if no read is pending. */
  readonly readRound: number;
};
export type HeartbeatReply = { readonly type: 'heartbeatReply'; readonly readRound: number };

/** Proposals that a follower forwards to the leader, with term 0. */
export type Propose = { readonly type: 'propose'; readonly entries: readonly Proposal[] };
/** A follower's request for a read index (Raft 8), with term 0. `context` identifies the read on the follower. */
export type ReadIndex = { readonly type: 'readIndex'; readonly context: number };
export type ReadIndexReply = { readonly type: 'readIndexReply'; readonly context: number; readonly index: Index };
/** A transfer request that a follower forwards to the leader (thesis 3.10). */
export type TransferLeader = { readonly type: 'transferLeader'; readonly transferee: NodeId };
/** Makes the target of a leadership transfer campaign immediately (thesis 3.10). */
export type TimeoutNow = { readonly type: 'timeoutNow' };

export type Body =
  | PreVote
  | PreVoteReply
  | Vote
  | VoteReply
  | Append
  | AppendReply
  | InstallSnapshot
  | Heartbeat
  | HeartbeatReply
  | Propose
  | ReadIndex
  | ReadIndexReply
  | TransferLeader
  | TimeoutNow;
export type Message = Envelope & Body;

/** A message of one type, envelope included. */
export type MessageOf<Type extends Body['type']> = Envelope & Extract<Body, { type: Type }>;

/** Whether the message is a reply. Replies are accepted only from members. */
export function isReply({ type }: Pick<Message, 'type'>): boolean {
  return (
    type === 'appendReply' ||
    type === 'voteReply' ||
    type === 'preVoteReply' ||
    type === 'heartbeatReply' ||
    type === 'readIndexReply'
  );
}
