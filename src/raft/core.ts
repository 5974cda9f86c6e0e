import { assert } from '../base/assert.ts';
import type { ConfChange } from './conf-change.ts';
import { campaign } from './election.ts';
import {
  applyConfChange,
  broadcastHeartbeat,
  propose,
  proposeConfChange,
  readIndex,
  transferLeader,
} from './leader.ts';
import type { Message } from './message.ts';
import { jointVoteResult } from './quorum.ts';
import type { AppendAck, Proposed, Stepped } from './ready.ts';
import { RaftState } from './state.ts';
import { step } from './step.ts';
import type { ConfState, Entry, NodeId, Proposal } from './types.ts';

export type { AppendAck, AppendWork, Proposed, Ready, SoftState, Stepped } from './ready.ts';
export type { RaftOptions } from './state.ts';

/**
 * Raft (Ongaro & Ousterhout 2014) with PreVote, CheckQuorum, joint consensus, learners, leadership transfer and
 * snapshots, as a pure state machine. It takes messages, ticks and proposals, and returns its effects from `takeReady`.
 * It uses no clock or I/O, and its randomness is injected. It makes the same decisions as etcd/raft 3.7, message by
 * message (test/conformance).
 */
export class RaftCore extends RaftState {
  /**
   * Advances the logical clock by one tick. A caller that is late must not make up for missed ticks. The node campaigns
   * only once its election timeout and `extraTicks` have passed.
   */
  tick(extraTicks = 0): void {
    this.electionElapsed += 1;
    if (this.role === 'leader') return this.#tickLeader();
    if (!this.isPromotable || this.electionElapsed < this.electionTimeoutTicks + extraTicks) return;
    this.electionElapsed = 0;
    this.campaign();
  }

  /** The number of upcoming ticks that would only advance counters, unless input arrives first. */
  get idleTicks(): number {
    const { electionTicks, heartbeatTicks } = this.options;
    if (this.role === 'leader')
      return Math.min(electionTicks - this.electionElapsed, heartbeatTicks - this.heartbeatElapsed) - 1;
    return this.isPromotable ? Math.max(0, this.electionTimeoutTicks - this.electionElapsed - 1) : electionTicks - 1;
  }

  /** Advances the logical clock by `ticks`, which must be at most `idleTicks`. */
  idle(ticks: number): void {
    assert(ticks <= this.idleTicks, 'only idle ticks are skipped');
    this.electionElapsed += ticks;
    if (this.role === 'leader') this.heartbeatElapsed += ticks;
  }

  /** Starts an election, beginning with a pre-vote. Does nothing if this node is the leader or is not promotable. */
  campaign(): void {
    campaign(this);
  }

  /** Processes one message. Its effects are returned by the next `takeReady`. */
  step(message: Message): Stepped {
    return step(this, message);
  }

  /**
   * Appends the proposals to the leader's log in one batch. They may or may not be committed later. A membership change
   * that is not allowed now is replaced by an empty entry.
   */
  propose(proposals: readonly Proposal[]): Proposed {
    return propose(this, proposals);
  }

  /**
   * Requests the commit index, confirmed by a heartbeat round that starts after this call. Returns false if no leader
   * is known or too many reads are pending.
   */
  readIndex(context: number): boolean {
    return readIndex(this, context);
  }

  /** Tries for one election timeout to transfer leadership. A follower forwards the request to its leader. */
  transferLeader(transferee: NodeId): void {
    transferLeader(this, transferee);
  }

  /** Makes a follower forget its leader, so that it grants votes at once. Meant for quiesced groups. */
  forgetLeader(): void {
    // Lease reads rely on followers not voting while they have a recent heartbeat.
    if (this.role === 'follower' && this.options.readOnly !== 'lease') this.leaderId = undefined;
  }

  /** Makes a leader that cannot do its work step down immediately, without choosing a successor. */
  stepDown(): void {
    if (this.role === 'leader') this.becomeFollower(this.term, undefined);
  }

  /** Reports that messages to this member were lost. The leader goes back to probing its log. */
  reportUnreachable(id: NodeId): void {
    const progress = this.role === 'leader' ? this.progress.get(id) : undefined;
    if (progress?.state === 'replicate') progress.becomeProbe();
  }

  /** Reports whether the snapshot sent to this member was delivered. */
  reportSnapshot(id: NodeId, isDelivered: boolean): void {
    const progress = this.role === 'leader' ? this.progress.get(id) : undefined;
    if (progress?.state !== 'snapshot') return;
    // Clear this BEFORE becomeProbe, or the probe would start after a snapshot that never arrived.
    if (!isDelivered) progress.pendingSnapshot = 0;
    progress.becomeProbe();
    // The next append reply or heartbeat reply resumes the flow.
    progress.isFlowPaused = true;
  }

  /** Puts a committed membership change into effect and returns the new configuration. */
  applyConfChange(change: ConfChange): ConfState {
    return applyConfChange(this, change);
  }

  /** Reports that an AppendWork is on disk. Entries acknowledged for an earlier term may have been replaced since. */
  appended({ term, last, snapshot }: AppendAck): void {
    if (last !== undefined && term === this.term) this.log.stableTo(last);
    // A snapshot contains only committed entries, so its acknowledgement is valid in every term.
    if (snapshot === undefined) return;
    this.log.snapshotStable(snapshot.index);
    this.#leaveJointIfDue();
  }

  /** Reports that the log is applied up to the last of these entries. */
  applied(entries: readonly Entry[]): void {
    if (entries.length === 0) return;
    const bytes = this.log.applied(entries);
    this.#leaveJointIfDue();
    this.uncommittedBytes = Math.max(0, this.uncommittedBytes - bytes);
  }

  #tickLeader(): void {
    if (this.electionElapsed >= this.options.electionTicks) {
      this.electionElapsed = 0;
      if (this.options.checkQuorum) this.#checkQuorum();
      // Abort a transfer that did not finish within an election timeout, so that proposals are accepted again.
      this.transferee = undefined;
      if (this.role !== 'leader') return;
    }
    this.heartbeatElapsed += 1;
    if (this.heartbeatElapsed < this.options.heartbeatTicks) return;
    this.heartbeatElapsed = 0;
    broadcastHeartbeat(this);
  }

  /** Steps down unless a majority replied during the last election timeout (thesis 6.2). */
  #checkQuorum(): void {
    const isActive = (id: NodeId): boolean => this.progressOf(id).isActive;
    if (jointVoteResult(this.voters, isActive) !== 'won') return this.becomeFollower(this.term, undefined);
    for (const [id, progress] of this.progress) if (id !== this.id) progress.startActivityRound();
  }

  /** The current leader leaves an `autoLeave` joint configuration as soon as it is applied (Raft hazard 24). */
  #leaveJointIfDue(): void {
    const isDue =
      this.tracked.conf.autoLeave && this.log.appliedIndex >= this.pendingConfIndex && this.role === 'leader';
    // The proposal is rejected during a leadership transfer. Every applied entry retries it.
    if (isDue) proposeConfChange(this, new Uint8Array());
  }
}
