import { assert, unreachable } from '../base/assert.ts';
import { onVote, onVoteReply } from './election.ts';
import { onAppend, onHeartbeat, onReadIndexReply, onSnapshot, onTimeoutNow } from './follower.ts';
import { onAppendReply, onHeartbeatReply, propose, readIndex, transferLeader } from './leader.ts';
import { isReply, type Message } from './message.ts';
import type { Stepped } from './ready.ts';
import type { RaftState } from './state.ts';

/** Applies the term rules (Raft 5.1), which may reject or drop the message, and then dispatches it by type. */
export function step(raft: RaftState, message: Message): Stepped {
  assert(message.to === raft.id, 'a message for this node');
  if (isReply(message) && !raft.progress.has(message.from)) return 'unknownPeer';
  raft.options.trace?.({ name: 'Receive', message }, raft);
  // Forwarded proposals and reads carry no term, so the term rules do not apply.
  if (message.type === 'propose')
    return propose(raft, message.entries, message.from).type === 'refused' ? 'proposalDropped' : 'stepped';
  if (message.type === 'readIndex') readIndex(raft, message.context, message.from);
  else if (checkTerm(raft, message)) dispatch(raft, message);
  return 'stepped';
}

type TermMessage = Exclude<Message, { type: 'propose' | 'readIndex' }>;

/** Adopts a higher term and rejects a lower one. Returns whether the message should be dispatched. */
function checkTerm(raft: RaftState, message: TermMessage): boolean {
  if (message.term > raft.term) return onHigherTerm(raft, message);
  if (message.term === raft.term) return true;
  onLowerTerm(raft, message);
  return false;
}

/** Returns false if the message must be dropped. */
function onHigherTerm(raft: RaftState, message: TermMessage): boolean {
  if (message.type === 'vote' || message.type === 'preVote') {
    const hasLiveLeader =
      raft.options.checkQuorum && raft.leaderId !== undefined && raft.electionElapsed < raft.options.electionTicks;
    // A node with a live leader ignores vote requests (thesis 4.2.3), except in a leadership transfer. This keeps a
    // removed or partitioned node from disrupting the group.
    if (hasLiveLeader && !(message.type === 'vote' && message.isTransfer)) return false;
  }
  if (message.type === 'preVote') return true; // A pre-vote names a term that has not started.
  if (message.type === 'preVoteReply' && message.granted) return true; // A grant echoes the term we proposed.
  const isFromLeader = message.type === 'append' || message.type === 'heartbeat' || message.type === 'snapshot';
  raft.becomeFollower(message.term, isFromLeader ? message.from : undefined);
  return true;
}

/** Replies only where liveness requires it. Other senders learn the current term from later messages. */
function onLowerTerm(raft: RaftState, message: TermMessage): void {
  const { checkQuorum, preVote } = raft.options;
  // Either the sender is a deposed leader or this node is stuck in a higher term. The reply makes the sender step down,
  // which lets this node rejoin.
  if ((checkQuorum || preVote) && (message.type === 'append' || message.type === 'heartbeat'))
    return raft.send(message.from, { type: 'appendReply', index: 0, rejected: false, hintIndex: 0, hintTerm: 0 });
  // Without a rejection the pre-candidate could retry forever (Raft hazard 8).
  if (message.type === 'preVote') raft.send(message.from, { type: 'preVoteReply', granted: false });
}

function dispatch(raft: RaftState, message: TermMessage): void {
  switch (message.type) {
    case 'preVote':
    case 'vote':
      return onVote(raft, message);
    case 'preVoteReply':
    case 'voteReply':
      return onVoteReply(raft, message);
    case 'append':
      return onAppend(raft, message);
    case 'heartbeat':
      return onHeartbeat(raft, message);
    case 'snapshot':
      return onSnapshot(raft, message);
    case 'appendReply':
      return onAppendReply(raft, message);
    case 'heartbeatReply':
      return onHeartbeatReply(raft, message);
    case 'readIndexReply':
      return onReadIndexReply(raft, message);
    case 'transferLeader':
      return transferLeader(raft, message.transferee);
    case 'timeoutNow':
      return onTimeoutNow(raft);
    default:
      return unreachable(message);
  }
}
