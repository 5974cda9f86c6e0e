import type { Index, NodeId } from './types.ts';

export type VoteResult = 'won' | 'lost' | 'pending';

/** The outgoing half is empty except in a joint configuration, where both halves must agree (Raft 6). */
export type JointVoters = readonly [incoming: readonly NodeId[], outgoing: readonly NodeId[]];

export function majorityOf(voterCount: number): number {
  return Math.floor(voterCount / 2) + 1;
}

/** The highest index acknowledged by a majority. A voter without a reply counts as 0. Infinity without voters. */
export function committedIndex(voters: readonly NodeId[], acknowledged: (voter: NodeId) => Index | undefined): Index {
  if (voters.length === 0) return Number.POSITIVE_INFINITY;
  const indexes = voters.map((voter) => acknowledged(voter) ?? 0).sort((one, other) => other - one);
  return indexes[majorityOf(voters.length) - 1] ?? 0;
}

export function jointCommittedIndex(
  [incoming, outgoing]: JointVoters,
  acknowledged: (voter: NodeId) => Index | undefined,
): Index {
  return Math.min(committedIndex(incoming, acknowledged), committedIndex(outgoing, acknowledged));
}

/** Counts one vote per voter. `vote` returns `undefined` if the voter has not replied. An empty set of voters wins. */
export function voteResult(voters: readonly NodeId[], vote: (voter: NodeId) => boolean | undefined): VoteResult {
  if (voters.length === 0) return 'won';
  let granted = 0;
  let missing = 0;
  for (const voter of voters) {
    const answer = vote(voter);
    if (answer === undefined) missing += 1;
    else if (answer) granted += 1;
  }
  const needed = majorityOf(voters.length);
  if (granted >= needed) return 'won';
  return granted + missing >= needed ? 'pending' : 'lost';
}

export function jointVoteResult(
  [incoming, outgoing]: JointVoters,
  vote: (voter: NodeId) => boolean | undefined,
): VoteResult {
  const one = voteResult(incoming, vote);
  const other = voteResult(outgoing, vote);
  if (one === other) return one;
  return one === 'lost' || other === 'lost' ? 'lost' : 'pending';
}

/** The voters of both halves, ascending and without duplicates. */
export function jointIds([incoming, outgoing]: JointVoters): readonly NodeId[] {
  return outgoing.length === 0 ? incoming : [...new Set([...incoming, ...outgoing])].sort((one, other) => one - other);
}
