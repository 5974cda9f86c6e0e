import { assert } from '../base/assert.js';
import { changed, type ConfChange, decodeConfChange } from './conf-change.js';
import type { RaftCore } from './core.js';
import type { MessageOf } from './message.js';
import { jointCommittedIndex } from './quorum.js';
import type { AskedRead } from './read-queue.js';
import type { Proposed } from './ready.js';
import { type ConfState, type Index, type NodeId, payloadSize, type Proposal } from './types.js';

/** The leader's own entries: into its log. The caller sends them out at once, while the own disk still works. */
export function appendOwn(core: RaftCore, proposals: readonly Proposal[]): void {
  const firstIndex = core.log.lastIndex + 1;
  if (core.options.trace !== undefined) for (const { type } of proposals) if (type === 'normal') core.options.trace?.({ name: 'Replicate' }, core);
  core.log.append(proposals.map(({ type, data }, offset) => ({ index: firstIndex + offset, term: core.term, type, data })));
  // The own acknowledgement takes the way of all: it counts once the entries are on disk (raft.md hazard 19).
  core.send(core.id, { type: 'appendReply', index: core.log.lastIndex, rejected: false, hintIndex: 0, hintTerm: 0 });
}

export function broadcastAppend(core: RaftCore): void {
  for (const peer of core.progress.keys()) if (peer !== core.id) sendAppend(core, peer, { evenIfEmpty: true });
}

export function broadcastHeartbeat(core: RaftCore): void {
  const readRound = core.reads.lastPosition;
  for (const [peer, progress] of core.progress) {
    if (peer === core.id) continue;
    // Not past what it holds: behind that its log may differ (raft.md hazard 14).
    const commitIndex = Math.min(progress.match, core.log.commitIndex);
    core.send(peer, { type: 'heartbeat', commitIndex, readRound });
    progress.sentCommit = commitIndex;
  }
}

export function onAppendReply(core: RaftCore, message: MessageOf<'appendReply'>): void {
  const progress = core.role === 'leader' ? core.progress.get(message.from) : undefined;
  if (progress === undefined) return;
  progress.isActive = true;
  if (message.rejected) return onRejection(core, message);
  // Nobody holds what this leader never wrote.
  if (message.index > core.log.lastIndex) return;

  const isNews = progress.acknowledged(message.index);
  if (!isNews && !(progress.match === message.index && progress.state === 'probe')) return;
  if (progress.state === 'probe') progress.becomeReplicate();
  else if (progress.state === 'replicate') progress.free(message.index);
  // Whichever snapshot it was, and wherever it came from: what follows it is in the log.
  else if (progress.match + 1 >= core.log.firstIndex) progress.becomeReplicate();

  if (advanceCommit(core)) broadcastAppend(core);
  else if (message.from !== core.id && progress.canBumpCommit(core.log.commitIndex)) sendAppend(core, message.from, { evenIfEmpty: true });
  if (message.from === core.id) return;
  while (sendAppend(core, message.from, { evenIfEmpty: false }));
  sendTimeoutNowIfCaughtUp(core, message.from);
}

export function onHeartbeatReply(core: RaftCore, message: MessageOf<'heartbeatReply'>): void {
  const progress = core.role === 'leader' ? core.progress.get(message.from) : undefined;
  if (progress === undefined) return;
  progress.isActive = true;
  progress.isFlowPaused = false;
  if (progress.match < core.log.lastIndex || progress.state === 'probe') sendAppend(core, message.from, { evenIfEmpty: true });
  if (message.readRound > 0) acknowledgeReads(core, message.from, message.readRound);
}

function onRejection(core: RaftCore, message: MessageOf<'appendReply'>): void {
  const progress = core.progressOf(message.from);
  // Our own entries above its term cannot be there either.
  const hint = message.hintTerm > 0 ? core.log.findConflictByTerm(message.hintIndex, message.hintTerm).index : message.hintIndex;
  if (!progress.refused(message.index, hint)) return;
  if (progress.state === 'replicate') progress.becomeProbe();
  sendAppend(core, message.from, { evenIfEmpty: true });
}

/** Commits what a majority holds, but only by way of an entry of this term (Raft 5.4.2, figure 8). */
export function advanceCommit(core: RaftCore): boolean {
  const index = jointCommittedIndex(core.voters, (voter) => core.progress.get(voter)?.match);
  const isNews = index > core.log.commitIndex && core.log.termAt(index) === core.term;
  if (isNews) core.log.commitTo(index);
  core.options.trace?.({ name: 'Commit' }, core);
  if (isNews) answerEarlyReads(core);
  return isNews;
}

/** Sends what the peer lacks, if it may take more now. False when nothing was sent. */
export function sendAppend(core: RaftCore, to: NodeId, { evenIfEmpty }: { readonly evenIfEmpty: boolean }): boolean {
  const progress = core.progressOf(to);
  if (progress.isPaused) return false;
  const previousIndex = progress.next - 1;
  const previousTerm = core.log.termAt(previousIndex);
  if (previousTerm === undefined) return sendSnapshot(core, to);
  // A full pipeline still gets empty appends, so that a lost message is noticed.
  const mayCarry = progress.state === 'probe' || !progress.isFull;
  const entries = mayCarry ? core.log.entries(progress.next, core.log.lastIndex, core.options.maxAppendBytes) : [];
  if (entries.length === 0 && !evenIfEmpty) return false;
  core.send(to, { type: 'append', previousIndex, previousTerm, commitIndex: core.log.commitIndex, entries });
  progress.sent({ count: entries.length, bytes: payloadSize(entries) });
  progress.sentCommit = core.log.commitIndex;
  return true;
}

/** What it lacks was compacted away (Raft 7). False: not to somebody who is silent, and not while there is none. */
function sendSnapshot(core: RaftCore, to: NodeId): boolean {
  const progress = core.progressOf(to);
  const snapshot = progress.isActive ? core.options.snapshot?.() : undefined;
  if (snapshot === undefined) return false;
  progress.becomeSnapshot(snapshot.index);
  core.send(to, { type: 'snapshot', snapshot });
  return true;
}

/** A leader appends, a follower may pass on in the name of who proposed, and nobody else knows where to. */
export function propose(core: RaftCore, proposals: readonly Proposal[], from: NodeId = core.id): Proposed {
  if (core.role === 'leader') return append(core, proposals);
  const { leaderId } = core;
  if (core.role !== 'follower' || leaderId === undefined || !core.options.forwardsProposals) return { type: 'refused', why: 'notLeader' };
  // Of no term: whoever leads when it arrives may take it.
  core.send(leaderId, { type: 'propose', entries: proposals }, { term: 0, from });
  return { type: 'forwarded', to: leaderId };
}

export function proposeConfChange(core: RaftCore, data: Uint8Array): Proposed {
  return propose(core, [{ type: 'confChange', data }]);
}

function append(core: RaftCore, proposals: readonly Proposal[]): Proposed {
  // Removed while it leads: what it appends now could be committed only by others.
  if (!core.progress.has(core.id)) return { type: 'refused', why: 'notMember' };
  if (core.transferee !== undefined) return { type: 'refused', why: 'transferring' };
  const firstIndex = core.log.lastIndex + 1;
  const accepted = proposals.map((proposal, offset) => validated(core, proposal, firstIndex + offset));
  const bytes = payloadSize(accepted);
  // The first proposal on an empty tail always passes, or a large one never would; and so does what has no bytes.
  if (core.uncommittedBytes > 0 && bytes > 0 && core.uncommittedBytes + bytes > core.options.maxUncommittedBytes)
    return { type: 'refused', why: 'tooMuchUncommitted' };
  core.uncommittedBytes += bytes;
  appendOwn(core, accepted);
  broadcastAppend(core);
  return { type: 'accepted', firstIndex, term: core.term };
}

/**
 * A membership change that may not be made now becomes an empty entry: one at a time, each applied before the next
 * (raft.md hazard 22), out of a joint configuration first, and nothing that could not be applied.
 */
function validated(core: RaftCore, proposal: Proposal, index: number): Proposal {
  if (proposal.type === 'normal') return proposal;
  const change = decodeConfChange(proposal.data);
  const isJoint = core.confState.votersOutgoing.length > 0;
  const mayChange =
    change !== undefined &&
    core.pendingConfIndex <= core.log.appliedIndex &&
    isJoint === (change.steps.length === 0) &&
    !('refused' in changed(core.tracked, change, { lastIndex: core.log.lastIndex, limits: core.inflightLimits }));
  if (change === undefined || (!mayChange && core.options.validatesConfChanges)) return { type: 'normal', data: new Uint8Array() };
  core.pendingConfIndex = index;
  if (change.steps.length > 0) core.options.trace?.({ name: 'ChangeConf', steps: change.steps }, core);
  return proposal;
}

/** Reads that wait at a leader, its followers' among them; beyond it the asker is not answered and asks again. */
const WAITING_READS_MAX = 10_000;

/** A leader proves that it leads and answers; a follower asks its leader. False: nobody to ask, or too many wait. */
export function readIndex(core: RaftCore, context: number, from: NodeId = core.id): boolean {
  if (core.role === 'leader') return askLeader(core, { from, context });
  const { leaderId } = core;
  if (core.role !== 'follower' || leaderId === undefined) return false;
  // Of no term: whoever leads when it arrives may answer, to whoever asked first.
  core.send(leaderId, { type: 'readIndex', context }, { term: 0, from });
  return true;
}

export function onReadIndexReply(core: RaftCore, { context, index }: MessageOf<'readIndexReply'>): void {
  if (core.role === 'follower') core.answerRead({ context, index });
}

/** `voter` answered a heartbeat of the round that began with the read at `position`. */
export function acknowledgeReads(core: RaftCore, voter: NodeId, position: number): void {
  if (core.options.readOnly !== 'safe' && core.reads.size === 0) return;
  core.reads.acknowledge(voter, position);
  answerConfirmedReads(core);
}

/** After an answer to a round, or when the voters changed: fewer may be enough now, and nobody else may ever answer. */
export function answerConfirmedReads(core: RaftCore): void {
  for (const read of core.reads.takeConfirmed(core.voters)) answer(core, read);
}

/** The leader has committed an entry of its own term, so it knows now how far the log is committed. */
export function answerEarlyReads(core: RaftCore): void {
  const early = core.earlyReads;
  core.earlyReads = [];
  for (const read of early) startRead(core, read);
}

function askLeader(core: RaftCore, read: Asked): boolean {
  if (core.reads.size + core.earlyReads.length >= WAITING_READS_MAX) return false;
  // Before an entry of its own term is committed a leader does not know how far the log is committed (Raft 8), not even
  // one that is alone (raft.md hazard 45).
  if (core.hasCommittedInTerm) startRead(core, read);
  else core.earlyReads.push(read);
  return true;
}

interface Asked {
  readonly from: NodeId;
  readonly context: number;
}

function startRead(core: RaftCore, asked: Asked): void {
  const read = { ...asked, index: core.log.commitIndex };
  const [voters, outgoing] = core.voters;
  const isAlone = voters.length === 1 && voters[0] === core.id && outgoing.length === 0;
  // A lease is worth nothing once somebody was told to campaign in spite of this leader (raft.md hazard 44).
  const hasLease = core.options.readOnly === 'lease' && core.transferee === undefined && !core.isLeaseVoid;
  if (isAlone || hasLease) return answer(core, read);
  core.reads.add(read);
  core.reads.acknowledge(core.id, core.reads.lastPosition);
  broadcastHeartbeat(core);
  if (core.options.readsAreHeartbeats) core.heartbeatElapsed = 0;
}

function answer(core: RaftCore, { from, context, index }: AskedRead): void {
  if (from === core.id) core.answerRead({ context, index });
  else core.send(from, { type: 'readIndexReply', context, index });
}

/** The members change when the entry is applied, not before (etcd; raft.md hazard 26 and its guard in election.ts). */
export function applyConfChange(core: RaftCore, change: ConfChange): ConfState {
  const made = { lastIndex: core.log.lastIndex, limits: core.inflightLimits };
  const next = changed(core.tracked, change, made);
  assert(!('refused' in next), 'a change that was committed can be applied: the leader tried it first');
  core.track(next);
  const { conf, progress } = next;
  const own = progress.get(core.id);
  if (core.role !== 'leader') return conf;
  if (own === undefined || own.isLearner) {
    // It no longer counts (thesis 4.2.2). Who leads next is for the others to say.
    if (core.options.stepsDownOnRemoval) core.becomeFollower(core.term, undefined);
    return conf;
  }
  if (conf.voters.length === 0) return conf;
  // Fewer voters may need fewer acknowledgements; new ones need not wait for the next heartbeat.
  if (advanceCommit(core)) broadcastAppend(core);
  else for (const peer of progress.keys()) if (peer !== core.id) sendAppend(core, peer, { evenIfEmpty: false });
  answerConfirmedReads(core);
  const [voters, outgoing] = core.voters;
  if (core.transferee !== undefined && !voters.includes(core.transferee) && !outgoing.includes(core.transferee)) core.transferee = undefined;
  return conf;
}

/**
 * Hands leadership over (thesis 3.10): no proposals meanwhile, the target gets what it lacks and is told to campaign at
 * once. Given up after one election timeout. A follower passes the wish on.
 */
export function transferLeader(core: RaftCore, transferee: NodeId): void {
  if (core.role === 'follower' && core.leaderId !== undefined) return core.send(core.leaderId, { type: 'transferLeader', transferee });
  const progress = core.role === 'leader' ? core.progress.get(transferee) : undefined;
  if (progress === undefined || progress.isLearner || core.transferee === transferee) return;
  core.transferee = undefined;
  if (transferee === core.id) return;
  core.electionElapsed = 0;
  core.transferee = transferee;
  if (progress.match === core.log.lastIndex) sendTimeoutNow(core, transferee);
  else sendAppend(core, transferee, { evenIfEmpty: true });
}

/** The voter to lead next: heard lately, and with the most of the log. */
export function mostCaughtUp(core: RaftCore): NodeId | undefined {
  const [voters] = core.voters;
  let best: { readonly id: NodeId; readonly match: Index } | undefined;
  for (const [id, { wasActiveLately, match }] of core.progress) {
    if (id === core.id || !wasActiveLately || !voters.includes(id)) continue;
    if (best === undefined || match > best.match) best = { id, match };
  }
  return best?.id;
}

/** The target of a transfer has acknowledged something: is that all there is? */
export function sendTimeoutNowIfCaughtUp(core: RaftCore, from: NodeId): void {
  if (from === core.transferee && core.progressOf(from).match === core.log.lastIndex) sendTimeoutNow(core, from);
}

function sendTimeoutNow(core: RaftCore, to: NodeId): void {
  // From here on somebody may win an election although this leader is heard: its lease reads end for this term.
  core.isLeaseVoid = true;
  core.send(to, { type: 'timeoutNow' });
}
