import { appendOwn, broadcastAppend } from './leader.ts';
import type { MessageOf } from './message.ts';
import { jointIds, jointVoteResult } from './quorum.ts';
import type { RaftState } from './state.ts';

/** A `transfer` round is an election that the leader requested, so voters ignore the leader's lease. */
type Round = 'preVote' | 'vote' | 'transfer';

/** Starts an election unless this node is the leader or is not promotable. */
export function campaign(raft: RaftState, cause?: 'transfer'): void {
  if (raft.role === 'leader' || !raft.isPromotable) return;
  // Until the change is applied, the node does not know whose votes count (Raft hazard 26).
  if (hasUnappliedConfChange(raft)) return;
  // A transfer skips the pre-vote, because the node is known not to be partitioned (thesis 3.10).
  startRound(raft, cause ?? (raft.options.preVote ? 'preVote' : 'vote'));
}

/** Starts a round of votes, or of pre-votes (Raft 5.2, thesis 9.6). */
function startRound(raft: RaftState, round: Round): void {
  const type = round === 'preVote' ? 'preVote' : 'vote';
  if (type === 'preVote') raft.becomePreCandidate();
  else raft.becomeCandidate();
  if (round === 'transfer') raft.transferTerm = raft.term;
  const term = type === 'preVote' ? raft.term + 1 : raft.term;
  const { index: lastIndex, term: lastTerm } = raft.log.last;
  for (const voter of jointIds(raft.voters)) {
    // The candidate sends its own vote to itself, so that the vote counts only once it is on disk.
    if (voter === raft.id) raft.send(voter, { type: `${type}Reply`, granted: true }, { term });
    else if (type === 'preVote') raft.send(voter, { type, lastIndex, lastTerm }, { term });
    else raft.send(voter, { type, lastIndex, lastTerm, isTransfer: round === 'transfer' }, { term });
  }
}

/**
 * Grants one vote per term, to the first candidate whose log is at least as up to date as ours (Raft 5.2, 5.4.1). A
 * learner votes too, because it may have been promoted without knowing it, and the group may need its vote to elect a
 * leader (Raft hazard 27).
 */
export function onVote(raft: RaftState, message: MessageOf<'vote'> | MessageOf<'preVote'>): void {
  const canVote =
    raft.votedFor === message.from ||
    (raft.votedFor === undefined && raft.leaderId === undefined) ||
    (message.type === 'preVote' && message.term > raft.term);
  const granted = canVote && raft.log.isUpToDate({ index: message.lastIndex, term: message.lastTerm });
  if (granted && message.type === 'vote') {
    raft.votedFor = message.from;
    raft.electionElapsed = 0;
  }
  // A grant carries the requested term. A rejection carries our term, so that a stale candidate learns it.
  raft.send(message.from, { type: `${message.type}Reply`, granted }, { term: granted ? message.term : raft.term });
}

export function onVoteReply(raft: RaftState, message: MessageOf<'voteReply'> | MessageOf<'preVoteReply'>): void {
  if (message.type === 'preVoteReply' ? raft.role !== 'preCandidate' : raft.role !== 'candidate') return;
  // Ignore a grant from an earlier pre-vote round.
  if (message.type === 'preVoteReply' && message.granted && message.term !== raft.term + 1) return;
  // Only a voter's first reply counts, so a duplicate message is not a second vote (Raft hazard 4).
  if (!raft.votes.has(message.from)) raft.votes.set(message.from, message.granted);

  const result = jointVoteResult(raft.voters, (voter) => raft.votes.get(voter));
  if (result === 'lost') return raft.becomeFollower(raft.term, undefined);
  if (result === 'pending') return;
  if (raft.role === 'preCandidate') return startRound(raft, 'vote');
  raft.becomeLeader();
  // Append a no-op, because a leader commits by counting replicas only for entries of its own term (Raft 5.4.2).
  appendOwn(raft, [{ type: 'normal', data: new Uint8Array() }]);
  broadcastAppend(raft);
}

function hasUnappliedConfChange({ log, options }: RaftState): boolean {
  // Scan in pages, because the number of committed but unapplied entries is unbounded.
  for (let from = log.appliedIndex + 1; from <= log.commitIndex;) {
    const entries = log.entries(from, log.commitIndex, options.maxApplyBytes);
    if (entries.some(({ type }) => type === 'confChange')) return true;
    from += entries.length;
  }
  return false;
}
