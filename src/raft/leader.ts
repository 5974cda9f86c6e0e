import { assert } from '../base/assert.ts';
import { applyChange, type ConfChange, decodeConfChange } from './conf-change.ts';
import type { MessageOf } from './message.ts';
import { jointCommittedIndex } from './quorum.ts';
import type { PendingRead, ReadRequest } from './read-queue.ts';
import type { Proposed } from './ready.ts';
import type { RaftState } from './state.ts';
import { type ConfState, type Index, type NodeId, payloadSize, type Proposal } from './types.ts';

/** Maximum pending reads on a leader, including forwarded ones. Further reads are dropped and must be retried. */
const WAITING_READS_MAX = 10_000;

/** Appends on a leader, forwards on behalf of `from` on a follower that is configured to, and otherwise refuses. */
export function propose(raft: RaftState, proposals: readonly Proposal[], from: NodeId = raft.id): Proposed {
  if (raft.role === 'leader') return append(raft, proposals);
  const { leaderId } = raft;
  if (raft.role !== 'follower' || leaderId === undefined || !raft.options.forwardsProposals)
    return { type: 'refused', why: 'notLeader' };
  // Term 0 lets the recipient accept the proposal in any term.
  raft.send(leaderId, { type: 'propose', entries: proposals }, { term: 0, from });
  return { type: 'forwarded', to: leaderId };
}

export function proposeConfChange(raft: RaftState, data: Uint8Array): Proposed {
  return propose(raft, [{ type: 'confChange', data }]);
}

function append(raft: RaftState, proposals: readonly Proposal[]): Proposed {
  // A removed leader refuses proposals, because only other nodes could commit them.
  if (!raft.progress.has(raft.id)) return { type: 'refused', why: 'notMember' };
  if (raft.transferee !== undefined) return { type: 'refused', why: 'transferring' };
  const firstIndex = raft.log.lastIndex + 1;
  const accepted = proposals.map((proposal, offset) => validated(raft, proposal, firstIndex + offset));
  const bytes = payloadSize(accepted);
  // Always accept empty entries, and any proposal while nothing is uncommitted, so that a large one cannot starve.
  if (raft.uncommittedBytes > 0 && bytes > 0 && raft.uncommittedBytes + bytes > raft.options.maxUncommittedBytes)
    return { type: 'refused', why: 'tooMuchUncommitted' };
  raft.uncommittedBytes += bytes;
  appendOwn(raft, accepted);
  broadcastAppend(raft);
  return { type: 'accepted', firstIndex, term: raft.term };
}

/**
 * Replaces a membership change that is not allowed now by an empty entry. The previous change must be applied (Raft
 * hazard 22), a joint configuration must be left first, and the change must be valid for the configuration.
 */
function validated(raft: RaftState, proposal: Proposal, index: number): Proposal {
  if (proposal.type === 'normal') return proposal;
  const change = decodeConfChange(proposal.data);
  const isJoint = raft.confState.votersOutgoing.length > 0;
  const mayChange =
    change !== undefined &&
    raft.pendingConfIndex <= raft.log.appliedIndex &&
    isJoint === (change.steps.length === 0) &&
    !('refused' in applyChange(raft.tracked, change, { lastIndex: raft.log.lastIndex, limits: raft.inflightLimits }));
  if (change === undefined || (!mayChange && raft.options.validatesConfChanges))
    return { type: 'normal', data: new Uint8Array() };
  raft.pendingConfIndex = index;
  if (change.steps.length > 0) raft.options.trace?.({ name: 'ChangeConf', steps: change.steps }, raft);
  return proposal;
}

/** Appends to the leader's own log. The caller replicates the entries in parallel with the local write. */
export function appendOwn(raft: RaftState, proposals: readonly Proposal[]): void {
  const firstIndex = raft.log.lastIndex + 1;
  if (raft.options.trace !== undefined)
    for (const { type } of proposals) if (type === 'normal') raft.options.trace?.({ name: 'Replicate' }, raft);
  raft.log.append(
    proposals.map(({ type, data }, offset) => ({ index: firstIndex + offset, term: raft.term, type, data })),
  );
  // The leader sends an acknowledgement to itself, which counts only once the entries are on disk (Raft hazard 19).
  raft.send(raft.id, { type: 'appendReply', index: raft.log.lastIndex, rejected: false, hintIndex: 0, hintTerm: 0 });
}

export function broadcastAppend(raft: RaftState): void {
  for (const peer of raft.progress.keys()) if (peer !== raft.id) sendAppend(raft, peer, { evenIfEmpty: true });
}

export function broadcastHeartbeat(raft: RaftState): void {
  const readRound = raft.reads.lastPosition;
  for (const [peer, progress] of raft.progress) {
    if (peer === raft.id) continue;
    // Cap the index at `match`, because the follower's log may differ beyond it (Raft hazard 14).
    const commitIndex = Math.min(progress.match, raft.log.commitIndex);
    raft.send(peer, { type: 'heartbeat', commitIndex, readRound });
    progress.sentCommit = commitIndex;
  }
}

export function onAppendReply(raft: RaftState, message: MessageOf<'appendReply'>): void {
  const progress = raft.role === 'leader' ? raft.progress.get(message.from) : undefined;
  if (progress === undefined) return;
  progress.isActive = true;
  if (message.rejected) return onRejection(raft, message);
  // Ignore an acknowledgement of entries that this leader never wrote.
  if (message.index > raft.log.lastIndex) return;

  const hasAdvanced = progress.acknowledged(message.index);
  if (!hasAdvanced && !(progress.match === message.index && progress.state === 'probe')) return;
  if (progress.state === 'probe') progress.becomeReplicate();
  else if (progress.state === 'replicate') progress.free(message.index);
  // The follower can now catch up from the log, whichever snapshot it installed.
  else if (progress.match + 1 >= raft.log.firstIndex) progress.becomeReplicate();

  if (advanceCommit(raft)) broadcastAppend(raft);
  else if (message.from !== raft.id && progress.canBumpCommit(raft.log.commitIndex))
    sendAppend(raft, message.from, { evenIfEmpty: true });
  if (message.from === raft.id) return;
  while (sendAppend(raft, message.from, { evenIfEmpty: false }));
  sendTimeoutNowIfCaughtUp(raft, message.from);
}

export function onHeartbeatReply(raft: RaftState, message: MessageOf<'heartbeatReply'>): void {
  const progress = raft.role === 'leader' ? raft.progress.get(message.from) : undefined;
  if (progress === undefined) return;
  progress.isActive = true;
  progress.isFlowPaused = false;
  if (progress.match < raft.log.lastIndex || progress.state === 'probe')
    sendAppend(raft, message.from, { evenIfEmpty: true });
  if (message.readRound > 0) acknowledgeReads(raft, message.from, message.readRound);
}

function onRejection(raft: RaftState, message: MessageOf<'appendReply'>): void {
  const progress = raft.progressOf(message.from);
  // Also skip our entries whose term is above the hint's term, because they cannot match.
  const hint =
    message.hintTerm > 0 ? raft.log.findConflictByTerm(message.hintIndex, message.hintTerm).index : message.hintIndex;
  if (!progress.refused(message.index, hint)) return;
  if (progress.state === 'replicate') progress.becomeProbe();
  sendAppend(raft, message.from, { evenIfEmpty: true });
}

/** Commits up to the index that a majority has stored, if that entry is of the current term (Raft 5.4.2, figure 8). */
function advanceCommit(raft: RaftState): boolean {
  const index = jointCommittedIndex(raft.voters, (voter) => raft.progress.get(voter)?.match);
  const hasAdvanced = index > raft.log.commitIndex && raft.log.termAt(index) === raft.term;
  if (hasAdvanced) raft.log.commitTo(index);
  raft.options.trace?.({ name: 'Commit' }, raft);
  if (hasAdvanced) answerEarlyReads(raft);
  return hasAdvanced;
}

/** Sends the entries that the peer lacks, as far as flow control allows. Returns whether anything was sent. */
function sendAppend(raft: RaftState, to: NodeId, { evenIfEmpty }: { readonly evenIfEmpty: boolean }): boolean {
  const progress = raft.progressOf(to);
  if (progress.isPaused) return false;
  const previousIndex = progress.next - 1;
  const previousTerm = raft.log.termAt(previousIndex);
  if (previousTerm === undefined) return sendSnapshot(raft, to);
  // A full pipeline still gets empty appends, so that a lost message is noticed.
  const mayCarry = progress.state === 'probe' || !progress.isFull;
  const entries = mayCarry ? raft.log.entries(progress.next, raft.log.lastIndex, raft.options.maxAppendBytes) : [];
  if (entries.length === 0 && !evenIfEmpty) return false;
  raft.send(to, { type: 'append', previousIndex, previousTerm, commitIndex: raft.log.commitIndex, entries });
  progress.sent({ count: entries.length, bytes: payloadSize(entries) });
  progress.sentCommit = raft.log.commitIndex;
  return true;
}

/** Sends a snapshot in place of compacted entries (Raft 7). Returns false if the peer is inactive or none exists. */
function sendSnapshot(raft: RaftState, to: NodeId): boolean {
  const progress = raft.progressOf(to);
  const snapshot = progress.isActive ? raft.options.snapshot?.() : undefined;
  if (snapshot === undefined) return false;
  progress.becomeSnapshot(snapshot.index);
  raft.send(to, { type: 'snapshot', snapshot });
  return true;
}

/** Starts a read on a leader, or forwards it from a follower. Returns false without a leader or at the limit. */
export function readIndex(raft: RaftState, context: number, from: NodeId = raft.id): boolean {
  if (raft.role === 'leader') return enqueueRead(raft, { from, context });
  const { leaderId } = raft;
  if (raft.role !== 'follower' || leaderId === undefined) return false;
  // Term 0 lets the recipient serve the read in any term. It replies to the original requester.
  raft.send(leaderId, { type: 'readIndex', context }, { term: 0, from });
  return true;
}

function enqueueRead(raft: RaftState, read: ReadRequest): boolean {
  if (raft.reads.size + raft.earlyReads.length >= WAITING_READS_MAX) return false;
  // A leader does not know the true commit index until it has committed an entry of its own term (Raft 8). This holds
  // even for a single voter (Raft hazard 45).
  if (raft.hasCommittedInTerm) startRead(raft, read);
  else raft.earlyReads.push(read);
  return true;
}

function startRead(raft: RaftState, request: ReadRequest): void {
  const read = { ...request, index: raft.log.commitIndex };
  const [voters, outgoing] = raft.voters;
  const isAlone = voters.length === 1 && voters[0] === raft.id && outgoing.length === 0;
  // A leadership transfer voids the lease (Raft hazard 44).
  const hasLease = raft.options.readOnly === 'lease' && raft.transferee === undefined && !raft.isLeaseVoid;
  if (isAlone || hasLease) return answer(raft, read);
  raft.reads.add(read);
  raft.reads.acknowledge(raft.id, raft.reads.lastPosition);
  broadcastHeartbeat(raft);
  if (raft.options.readsAreHeartbeats) raft.heartbeatElapsed = 0;
}

/** Records that `voter` replied to the heartbeat round started by the read at `position`. */
function acknowledgeReads(raft: RaftState, voter: NodeId, position: number): void {
  if (raft.options.readOnly !== 'safe' && raft.reads.size === 0) return;
  raft.reads.acknowledge(voter, position);
  answerConfirmedReads(raft);
}

/** Answers the reads that a quorum has confirmed. A membership change can complete a quorum without a new reply. */
function answerConfirmedReads(raft: RaftState): void {
  for (const read of raft.reads.takeConfirmed(raft.voters)) answer(raft, read);
}

/** Starts the reads that were waiting for the leader's first commit in its term. */
function answerEarlyReads(raft: RaftState): void {
  const early = raft.earlyReads;
  raft.earlyReads = [];
  for (const read of early) startRead(raft, read);
}

function answer(raft: RaftState, { from, context, index }: PendingRead): void {
  if (from === raft.id) raft.answerRead({ context, index });
  else raft.send(from, { type: 'readIndexReply', context, index });
}

/** As in etcd, a change takes effect when its entry is applied. election.ts has the guard for Raft hazard 26. */
export function applyConfChange(raft: RaftState, change: ConfChange): ConfState {
  const made = { lastIndex: raft.log.lastIndex, limits: raft.inflightLimits };
  const next = applyChange(raft.tracked, change, made);
  assert(!('refused' in next), 'a change that was committed can be applied: the leader tried it first');
  raft.track(next);
  const { conf, progress } = next;
  const own = progress.get(raft.id);
  if (raft.role !== 'leader') return conf;
  if (own === undefined || own.isLearner) {
    // The leader was removed or demoted (thesis 4.2.2). The remaining voters elect the next leader.
    if (raft.options.stepsDownOnRemoval) raft.becomeFollower(raft.term, undefined);
    return conf;
  }
  if (conf.voters.length === 0) return conf;
  // A smaller quorum may commit more entries. Probe new members now rather than at the next heartbeat.
  if (advanceCommit(raft)) broadcastAppend(raft);
  else for (const peer of progress.keys()) if (peer !== raft.id) sendAppend(raft, peer, { evenIfEmpty: false });
  answerConfirmedReads(raft);
  const [voters, outgoing] = raft.voters;
  if (raft.transferee !== undefined && !voters.includes(raft.transferee) && !outgoing.includes(raft.transferee))
    raft.transferee = undefined;
  return conf;
}

/**
 * Transfers leadership (thesis 3.10). The leader stops accepting proposals, catches the target up and sends it
 * `timeoutNow`. It aborts after one election timeout. A follower forwards the request.
 */
export function transferLeader(raft: RaftState, transferee: NodeId): void {
  if (raft.role === 'follower' && raft.leaderId !== undefined)
    return raft.send(raft.leaderId, { type: 'transferLeader', transferee });
  const progress = raft.role === 'leader' ? raft.progress.get(transferee) : undefined;
  if (progress === undefined || progress.isLearner || raft.transferee === transferee) return;
  raft.transferee = undefined;
  if (transferee === raft.id) return;
  raft.electionElapsed = 0;
  raft.transferee = transferee;
  if (progress.match === raft.log.lastIndex) sendTimeoutNow(raft, transferee);
  else sendAppend(raft, transferee, { evenIfEmpty: true });
}

/** Picks a transfer target, the recently active voter with the highest match index. */
export function mostCaughtUp(raft: RaftState): NodeId | undefined {
  const [voters] = raft.voters;
  let best: { readonly id: NodeId; readonly match: Index } | undefined;
  for (const [id, { wasActiveLately, match }] of raft.progress) {
    if (id === raft.id || !wasActiveLately || !voters.includes(id)) continue;
    if (best === undefined || match > best.match) best = { id, match };
  }
  return best?.id;
}

function sendTimeoutNowIfCaughtUp(raft: RaftState, from: NodeId): void {
  if (from === raft.transferee && raft.progressOf(from).match === raft.log.lastIndex) sendTimeoutNow(raft, from);
}

function sendTimeoutNow(raft: RaftState, to: NodeId): void {
  // The target can now win although followers still receive heartbeats, so lease reads end for this term.
  raft.isLeaseVoid = true;
  raft.send(to, { type: 'timeoutNow' });
}
