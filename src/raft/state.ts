import { assert } from '../base/assert.ts';
import { type ConfChangeStep, type Tracked, trackedFrom } from './conf-change.ts';
import { type LogReader, RaftLog } from './log.ts';
import type { Body, Message } from './message.ts';
import { DEFAULT_MODES, type RaftModes, type RequiredOptions } from './options.ts';
import { Progress } from './progress.ts';
import type { JointVoters } from './quorum.ts';
import { ReadQueue, type ReadRequest, type ReadState } from './read-queue.ts';
import { Outbox, type Ready, type VisibleState } from './ready.ts';
import type { ConfState, HardState, Index, NodeId, RaftRole, Snapshot, Term } from './types.ts';

export type RaftOptions = RequiredOptions & Partial<RaftModes> & Hooks;

interface Hooks {
  /** Takes a snapshot for a follower that needs compacted entries. Returns `undefined` if none is available now. */
  readonly snapshot?: () => Snapshot | undefined;
  /** Returns the lowest term in which this node may campaign. Terms must only grow, and may skip numbers. */
  readonly leastTerm?: () => Term;
  /** Receives every state transition and message. */
  readonly trace?: (event: TraceEvent, raft: RaftState) => void;
}

/**
 * An event in etcd's TLA+ trace format. It is emitted right after the change, or right before it where the format
 * requires. Callers write `options.trace?.({ ... }, raft)`, so that no event is allocated without a listener.
 */
export type TraceEvent =
  | {
      readonly name:
        | 'InitState'
        | 'BecomeFollower'
        | 'BecomeCandidate'
        | 'BecomeLeader'
        | 'Replicate'
        | 'Commit'
        | 'Ready';
    }
  | { readonly name: 'ChangeConf'; readonly steps: readonly ConfChangeStep[] }
  | { readonly name: 'ApplyConfChange'; readonly voters: readonly NodeId[] }
  | { readonly name: 'Send' | 'Receive'; readonly message: Message };

/** The state that a node reads from disk at startup. */
export interface RestoredState {
  readonly hardState: HardState;
  readonly log: LogReader;
  readonly appliedIndex: Index;
  /** The members as of `appliedIndex`. */
  readonly confState: ConfState;
}

/**
 * The state of one Raft node, its role transitions and its outbox. The rules of the protocol are functions on this
 * state in election.ts, follower.ts and leader.ts. RaftCore adds the entry points that call them.
 */
export class RaftState {
  readonly id: NodeId;
  readonly options: RaftOptions & RaftModes;
  readonly log: RaftLog;

  // The driver, the checkers and the tests read these fields. Only the files of this folder write them.
  term: Term;
  votedFor: NodeId | undefined;
  role: RaftRole = 'follower';
  leaderId: NodeId | undefined;
  tracked: Tracked;
  votes = new Map<NodeId, boolean>();
  reads = new ReadQueue();
  /** Reads received before this leader committed an entry of its own term. */
  earlyReads: ReadRequest[] = [];
  electionElapsed = 0;
  heartbeatElapsed = 0;
  /** Randomized on every role change except the change to pre-candidate. */
  electionTimeoutTicks = 0;
  uncommittedBytes = 0;
  /** The leader accepts no membership change until this index is applied. */
  pendingConfIndex: Index = 0;
  /** The target of the leadership transfer in progress, if any. */
  transferee: NodeId | undefined;
  /** The last term in which this node campaigned because a leader asked it to. */
  transferTerm: Term | undefined;
  /** The leader sent `timeoutNow` in this term, so its read lease no longer proves leadership (Raft hazard 44). */
  isLeaseVoid = false;

  readonly #outbox: Outbox;

  constructor(options: RaftOptions, { hardState, log, appliedIndex, confState }: RestoredState) {
    this.options = { ...DEFAULT_MODES, ...options };
    this.id = options.id;
    this.log = new RaftLog(log, this.options);
    this.term = hardState.term;
    this.votedFor = hardState.votedFor;
    this.log.begin({ commitIndex: hardState.commitIndex, appliedIndex });
    this.tracked = trackedFrom(confState, { lastIndex: this.log.lastIndex, limits: this.inflightLimits });
    this.#restartProgress();
    this.#drawElectionTimeout();
    this.#outbox = new Outbox(this.#visibleState);
    this.options.trace?.({ name: 'InitState' }, this);
  }

  get confState(): ConfState {
    return this.tracked.conf;
  }

  /** Sorted by id, which fixes the order in which messages are sent. */
  get progress(): ReadonlyMap<NodeId, Progress> {
    return this.tracked.progress;
  }

  progressOf(id: NodeId): Progress {
    const progress = this.progress.get(id);
    assert(progress !== undefined, 'every member has a progress');
    return progress;
  }

  /** The incoming and the outgoing voters. */
  get voters(): JointVoters {
    const { voters, votersOutgoing } = this.tracked.conf;
    return [voters, votersOutgoing];
  }

  /** Whether this node may campaign. It must be a voter with no snapshot waiting to replace its log. */
  get isPromotable(): boolean {
    const progress = this.progress.get(this.id);
    return progress !== undefined && !progress.isLearner && !this.log.hasUnstableSnapshot;
  }

  /** The leader has committed an entry of its own term. */
  get hasCommittedInTerm(): boolean {
    return this.log.termAt(this.log.commitIndex) === this.term;
  }

  get inflightLimits() {
    return { messages: this.options.maxInflightMessages, bytes: this.options.maxInflightBytes };
  }

  becomeFollower(term: Term, leaderId: NodeId | undefined): void {
    this.#reset(term);
    this.role = 'follower';
    this.leaderId = leaderId;
    this.options.trace?.({ name: 'BecomeFollower' }, this);
  }

  /** Keeps the term and vote, but forgets the leader so that pre-candidates can vote for each other (Raft hazard 7). */
  becomePreCandidate(): void {
    assert(this.role !== 'leader', 'a leader does not campaign');
    this.role = 'preCandidate';
    this.leaderId = undefined;
    this.votes = new Map();
  }

  becomeCandidate(): void {
    assert(this.role !== 'leader', 'a leader does not campaign');
    this.#reset(Math.max(this.term + 1, this.options.leastTerm?.() ?? 0));
    this.role = 'candidate';
    this.votedFor = this.id;
    this.options.trace?.({ name: 'BecomeCandidate' }, this);
  }

  becomeLeader(): void {
    assert(this.role === 'candidate', 'one leader per term: only a candidate that won it leads it');
    this.#reset(this.term);
    this.role = 'leader';
    this.leaderId = this.id;
    const own = this.progressOf(this.id);
    own.becomeReplicate();
    own.isActive = true;
    // The log may contain an unapplied change. Scanning for it could be slow, so block changes until all is applied.
    this.pendingConfIndex = this.log.lastIndex;
    this.options.trace?.({ name: 'BecomeLeader' }, this);
  }

  /** Switches to a new configuration, effective immediately. */
  track(tracked: Tracked): void {
    this.options.trace?.({ name: 'ApplyConfChange', voters: tracked.conf.voters }, this);
    this.tracked = tracked;
  }

  send(
    to: NodeId,
    body: Body,
    { term = this.term, from = this.id }: { readonly term?: Term; readonly from?: NodeId } = {},
  ): void {
    const message: Message = { from, to, term, ...body };
    const awaitsWrite = vouchesForDisk(body) || (body.type === 'vote' && this.options.voteRequests === 'afterWrite');
    this.#outbox.add(message, { awaitsWrite });
    this.options.trace?.({ name: 'Send', message }, this);
  }

  answerRead(read: ReadState): void {
    this.#outbox.addRead(read);
  }

  get hasReady(): boolean {
    return this.#outbox.hasAny(this.#visibleState);
  }

  /** Returns all pending work. Each item is returned only once. */
  takeReady(): Ready {
    const ready = this.#outbox.take(this.#visibleState);
    this.options.trace?.({ name: 'Ready' }, this);
    return ready;
  }

  #reset(term: Term): void {
    assert(term >= this.term, 'a term never goes back');
    if (term !== this.term) {
      this.term = term;
      // Clear the vote only when the term changes, or the node could vote twice in one term (Raft hazard 3).
      this.votedFor = undefined;
      this.isLeaseVoid = false;
    }
    this.leaderId = undefined;
    this.electionElapsed = 0;
    this.heartbeatElapsed = 0;
    this.uncommittedBytes = 0;
    this.pendingConfIndex = 0;
    this.transferee = undefined;
    this.votes = new Map();
    this.reads = new ReadQueue();
    this.earlyReads = [];
    this.#restartProgress();
    this.#drawElectionTimeout();
  }

  /** Forgets the progress of all other members. */
  #restartProgress(): void {
    const { lastIndex } = this.log;
    const progress = new Map<NodeId, Progress>();
    for (const [id, { isLearner }] of this.progress)
      progress.set(id, new Progress(lastIndex + 1, this.inflightLimits, { isLearner }));
    const own = progress.get(this.id);
    if (own !== undefined) own.match = lastIndex;
    this.tracked = { conf: this.tracked.conf, progress };
  }

  #drawElectionTimeout(): void {
    const { electionTicks, random } = this.options;
    this.electionTimeoutTicks = electionTicks + random.below(electionTicks);
  }

  get #visibleState(): VisibleState {
    const { term, votedFor, role, leaderId, log } = this;
    return { term, log, hardState: { term, votedFor, commitIndex: log.commitIndex }, softState: { role, leaderId } };
  }
}

/** Votes and acknowledgements vouch for what is on disk. Persist BEFORE send. */
function vouchesForDisk({ type }: Body): boolean {
  return type === 'appendReply' || type === 'voteReply' || type === 'preVoteReply';
}
