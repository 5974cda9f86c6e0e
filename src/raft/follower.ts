import { isValidConf, trackedFrom } from './conf-change.ts';
import { campaign } from './election.ts';
import type { Append, MessageOf } from './message.ts';
import type { RaftState } from './state.ts';
import type { Index, NodeId, Snapshot } from './types.ts';

/** Appends entries from the current leader (Raft 5.3). */
export function onAppend(raft: RaftState, message: MessageOf<'append'>): void {
  if (!acceptLeader(raft, message.from)) return;
  const { log } = raft;
  const { previousIndex, previousTerm, entries } = message;
  // By the log matching property, the last entry that is committed here stands for all before it.
  const shared = entries[Math.min(log.commitIndex - previousIndex, entries.length) - 1];
  log.requireSameHistory(shared ?? { index: previousIndex, term: previousTerm });
  // The append is stale. Our committed entries match every leader's log, so acknowledge those.
  if (message.previousIndex < log.commitIndex) return acknowledge(raft, message.from, log.commitIndex);
  if (!isWellFormed(message)) return;
  const index = log.accept(
    { index: message.previousIndex, term: message.previousTerm },
    message.entries,
    message.commitIndex,
  );
  if (index !== undefined) return acknowledge(raft, message.from, index);

  // Hint at the highest index that can match, so that the leader backtracks by whole terms.
  const hint = log.findConflictByTerm(Math.min(message.previousIndex, log.lastIndex), message.previousTerm);
  raft.send(message.from, {
    type: 'appendReply',
    index: message.previousIndex,
    rejected: true,
    hintIndex: hint.index,
    hintTerm: hint.term,
  });
}

/** Resets the election timer and adopts the leader's commit index. */
export function onHeartbeat(raft: RaftState, message: MessageOf<'heartbeat'>): void {
  if (!acceptLeader(raft, message.from)) return;
  raft.log.commitTo(message.commitIndex);
  raft.send(message.from, { type: 'heartbeatReply', readRound: message.readRound });
}

/** Handles a snapshot, which the leader sends when it has compacted entries that this node needs (Raft 7). */
export function onSnapshot(raft: RaftState, message: MessageOf<'snapshot'>): void {
  if (!acceptLeader(raft, message.from)) return;
  raft.log.requireSameHistory(message.snapshot);
  const isRestored = tryRestore(raft, message.snapshot);
  acknowledge(raft, message.from, isRestored ? raft.log.lastIndex : raft.log.commitIndex);
}

export function onReadIndexReply(raft: RaftState, { context, index }: MessageOf<'readIndexReply'>): void {
  if (raft.role === 'follower') raft.answerRead({ context, index });
}

/** Campaigns immediately, without a pre-vote, because the leader is transferring leadership to this node. */
export function onTimeoutNow(raft: RaftState): void {
  if (raft.role === 'follower') campaign(raft, 'transfer');
}

/** Follows the sender. Returns false if this term already has a different leader, since it cannot have two. */
function acceptLeader(raft: RaftState, leaderId: NodeId): boolean {
  if (raft.role === 'leader') return false;
  if (raft.role !== 'follower') {
    raft.becomeFollower(raft.term, leaderId);
    return true;
  }
  if (raft.leaderId !== undefined && raft.leaderId !== leaderId) return false;
  raft.electionElapsed = 0;
  raft.leaderId = leaderId;
  return true;
}

/** Rejects an append with index gaps or impossible terms, because a peer's messages are untrusted. */
function isWellFormed({ previousIndex, previousTerm, entries, term }: Append & { readonly term: number }): boolean {
  let lastTerm = previousTerm;
  return entries.every((entry, offset) => {
    const isNext = entry.index === previousIndex + 1 + offset && entry.term >= lastTerm && entry.term <= term;
    lastTerm = entry.term;
    return isNext;
  });
}

/** Returns false if the log already covers the snapshot, or its configuration is invalid or lacks this node. */
function tryRestore(raft: RaftState, snapshot: Snapshot): boolean {
  const { log } = raft;
  const { index, confState } = snapshot;
  if (index <= log.commitIndex) return false;
  // `learnersNext` needs no check, because it is a subset of the outgoing voters.
  const isMember = [confState.voters, confState.votersOutgoing, confState.learners].some((ids) =>
    ids.includes(raft.id),
  );
  if (!isMember || confState.voters.length === 0 || !isValidConf(confState)) return false;
  if (log.has(snapshot)) {
    // The log already has these entries, so committing them is enough.
    log.commitTo(index);
    return false;
  }
  log.restore(snapshot);
  raft.track(trackedFrom(confState, { lastIndex: log.lastIndex, limits: raft.inflightLimits }));
  return true;
}

function acknowledge(raft: RaftState, leaderId: NodeId, index: Index): void {
  raft.send(leaderId, { type: 'appendReply', index, rejected: false, hintIndex: 0, hintTerm: 0 });
}
