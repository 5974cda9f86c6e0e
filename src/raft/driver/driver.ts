import { assert } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { type ConfChange, decodeConfChange, encodeConfChange, leavesJoint } from '../conf-change.ts';
import { RaftCore, type RaftOptions } from '../core.ts';
import type { Message } from '../message.ts';
import type { AppendWork, SoftState } from '../ready.ts';
import type { ConfState, Entry, EntryId, HardState, Index, NodeId, Snapshot, Term } from '../types.ts';
import { ElectionBackoff } from './election-backoff.ts';
import { Handover } from './handover.ts';
import { type Applied, PendingProposals, PendingReads } from './pending.ts';
import type { RaftEvent, RaftStorage, StateMachine, RaftTransport } from './ports.ts';
import { DriverStats } from './stats.ts';
import { Ticker } from './ticker.ts';
import { ProposalSpans } from './tracing.ts';
import { LogWriter } from './writer.ts';

export { type Applied, COMMAND_BYTES_MAX } from './pending.ts';

/** Applied entries kept in the log, so that a member needs no snapshot after a short outage. */
const KEPT_ENTRIES = 10_000;
/** Maximum entries kept for an active but slow follower. Beyond this a snapshot is cheaper. */
const KEPT_FOR_SLOW_ENTRIES = 50_000;
/** The minimum number of entries that makes a compaction worth a write. */
const COMPACTION_STEP = 1_000;
/** How long a commit index update waits to be piggybacked on new entries. */
const COMMIT_UPDATE_DELAY_MS = 2;
/** A forwarded read expires after this many election timeouts. */
const READ_TIMEOUT_ELECTIONS = 2;

export interface DriverOptions<Result> {
  readonly raft: Omit<RaftOptions, 'snapshot'>;
  readonly tickMs: number;
  readonly hardState: HardState;
  readonly appliedIndex: Index;
  /** The members as of `appliedIndex`. */
  readonly confState: ConfState;
  /** Applied entries that stay in the log. Default 10,000. */
  readonly keptEntries?: number;
  readonly storage: RaftStorage;
  readonly transport: RaftTransport;
  readonly machine: StateMachine<Result>;
  readonly clock: Clock;
  readonly observe: Observer<RaftEvent>;
  /** Receives the first storage error or broken invariant. The driver has then stopped, and the process must exit. */
  readonly onFatal: (error: unknown) => void;
}

/**
 * Connects a RaftCore to a clock, a disk and a network. It handles each Ready in a fixed order: send the immediate
 * messages, persist, THEN send votes and acknowledgements, apply, and answer callers. All input from one turn of the
 * event loop shares one Ready, one append and one write (group commit).
 */
export class RaftDriver<Result> {
  readonly core: RaftCore;
  readonly stats: DriverStats;
  readonly #options: DriverOptions<Result>;
  readonly #writer: LogWriter;
  readonly #ticker: Ticker;
  readonly #backoff: ElectionBackoff;
  /** `undefined` unless this node is the leader. */
  #handover: Handover | undefined;
  readonly #proposals: PendingProposals<Result>;
  readonly #reads: PendingReads;
  readonly #spans = ProposalSpans.find();
  /** The last entry applied to the state machine. */
  #applied: EntryId;
  #isPumpDue = false;
  #isStopped = false;
  /** The last term in which this node emitted `leaderReady`, or 0. */
  #readyTerm: Term = 0;
  #isStallReported = false;
  /** The latest delayed empty append for each follower. */
  readonly #held = new Map<NodeId, Message>();
  #cancelHold: () => void = () => undefined;

  constructor(options: DriverOptions<Result>) {
    this.#options = options;
    const { hardState, appliedIndex, confState, storage, machine, clock, observe } = options;
    this.stats = new DriverStats({ heartbeatMs: options.raft.heartbeatTicks * options.tickMs });
    this.#proposals = new PendingProposals({ clock, stats: this.stats });
    this.#reads = new PendingReads({ random: options.raft.random, clock, stats: this.stats });
    this.core = new RaftCore(
      { ...options.raft, snapshot: () => this.snapshot() },
      { hardState, log: storage, appliedIndex, confState },
    );
    this.#applied = { index: appliedIndex, term: this.core.log.termAt(appliedIndex) ?? 0 };
    this.#backoff = new ElectionBackoff(this.core);
    this.#writer = new LogWriter({
      storage,
      machine,
      clock,
      observe,
      appliedIndex,
      spans: this.#spans,
      onWritten: (works) => this.#onWritten(works),
      onFatal: (error) => this.#fail(error),
    });
    this.#ticker = new Ticker({
      core: this.core,
      tickMs: options.tickMs,
      clock,
      hasTimeouts: () => this.#writer.isWriting || this.#reads.hasUnconfirmed,
      onLate: (lateMs) => observe({ type: 'lateTick', lateMs }),
      onTick: () => this.#tick(),
    });
  }

  start(): void {
    this.#ticker.start();
    this.#schedule();
  }

  /** Processes a message from a peer. */
  receive(message: Message): void {
    if (this.#isStopped || message.to !== this.core.id) return;
    // Validate a snapshot first. Once the core has accepted it, the node must install it.
    if (message.type === 'snapshot' && this.#options.machine.parseSnapshot(message.snapshot.data) === undefined)
      return this.#options.observe({ type: 'snapshotUnreadable', from: message.from, index: message.snapshot.index });
    if (message.type === 'heartbeatReply') this.stats.heartbeatAnswered(message.from, this.#options.clock.nowMs());
    if (message.type === 'appendReply') this.#spans?.answered(message);
    this.#guard(() => {
      if (message.type === 'preVote') {
        if (this.#backoff.isPremature(message.from, this.#ticker.count)) return;
        this.#backoff.yieldTo(message);
      }
      this.core.step(message);
    });
    this.#schedule();
  }

  /**
   * Resolves with the result of applying the command. Rejects with NOT_LEADER, RESOURCE_EXHAUSTED or a definite
   * UNAVAILABLE if the command is certainly not in the log. Rejects with an indefinite UNAVAILABLE if leadership was
   * lost while the entry could still commit.
   */
  propose(data: Uint8Array): Promise<Applied<Result>> {
    if (this.#isStopped) return Promise.reject(stopping());
    this.#schedule();
    const add = (): Promise<Applied<Result>> => this.#proposals.add('normal', data);
    return this.#spans === undefined ? add() : this.#spans.trace(data, add);
  }

  /** Proposes a membership change. Fails like `propose`, and with a definite UNAVAILABLE during another change. */
  changeMembers(change: ConfChange): Promise<Applied<Result>> {
    if (this.#isStopped) return Promise.reject(stopping());
    this.#schedule();
    return this.#proposals.add('confChange', encodeConfChange(change));
  }

  /**
   * Resolves once a quorum has confirmed this leader in a round started after the call, and all entries committed
   * before the call are applied here. Rejects with NOT_LEADER otherwise.
   */
  confirmLeadership(): Promise<Index> {
    return this.#read({ mustLead: true });
  }

  /** Works like `confirmLeadership`, except that a follower forwards the request to its leader. */
  readIndex(): Promise<Index> {
    return this.#read({ mustLead: false });
  }

  /** Tries to transfer leadership while `to` makes progress, or for one election timeout if it is unreachable. */
  transferLeader(to: NodeId): void {
    this.#guard(() => this.core.transferLeader(to));
    this.#handover?.prolongTransfer();
    this.#schedule();
  }

  /** Stops leading at once, without choosing a successor. */
  stepDown(): void {
    this.#guard(() => this.core.stepDown());
    this.#schedule();
  }

  /** Reports that messages to this peer were lost. */
  reportUnreachable(id: NodeId): void {
    if (this.#isStopped) return;
    this.#guard(() => this.core.reportUnreachable(id));
    this.#handover?.reportUnreachable(id);
    this.#schedule();
  }

  /** Reports whether the snapshot sent to this peer was delivered. */
  reportSnapshot(id: NodeId, isDelivered: boolean): void {
    if (this.#isStopped) return;
    this.#guard(() => this.core.reportSnapshot(id, isDelivered));
    this.#schedule();
  }

  /** The last entry that the state machine has applied. */
  get appliedIndex(): Index {
    return this.#applied.index;
  }

  /** Takes a snapshot of the state machine and the matching configuration. */
  snapshot(): Snapshot {
    return { ...this.#applied, confState: this.core.confState, data: this.#options.machine.snapshot() };
  }

  /** This node leads, and has applied an entry of its own term. */
  get isReadyLeader(): boolean {
    return this.core.role === 'leader' && this.#readyTerm === this.core.term;
  }

  /** The age of the disk write in progress, or 0 if there is none. */
  get stalledMs(): number {
    return this.#writer.stalledMs;
  }

  /** Whether this node would count votes by an earlier configuration if it restarted now. */
  get isSavingMembers(): boolean {
    return this.#writer.isSavingMembers;
  }

  /** The number of local proposals whose outcome is still open. */
  get pendingCount(): number {
    return this.#proposals.count;
  }

  /** Counts the work in progress. `readRounds` includes the reads that followers forwarded to this leader. */
  get underWay(): UnderWay {
    return {
      proposals: this.pendingCount,
      reads: this.#reads.count,
      readRounds: this.core.reads.size,
      uncommittedBytes: this.core.uncommittedBytes,
      writes: Number(this.#writer.isWriting),
    };
  }

  /** Stops accepting input, and resolves when the write in progress is on disk. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#ticker.stop();
    this.#cancelHold();
    this.#proposals.rejectWaiting(new SeqError('CLOSED', 'this node is stopping', { definite: false }));
    this.#proposals.rejectQueued(stopping());
    this.#reads.rejectAll();
    await this.#writer.stop();
  }

  #read(ask: { readonly mustLead: boolean }): Promise<Index> {
    if (this.#isStopped) return Promise.reject(stopping());
    this.#schedule();
    return this.#reads.add(ask);
  }

  #tick(): void {
    this.#guard(() => {
      if (this.#writer.stalledMs >= this.#options.tickMs) this.#backoff.busy(this.#ticker.count);
      this.core.tick(this.#backoff.extraTicksAt(this.#ticker.count));
      this.#reportStall();
      if (this.core.role === 'leader') this.#handover?.tick(this.#writer.stalledMs);
      this.#compact();
    });
    if (this.#isStopped) return;
    this.#reads.expire(this.#ticker.count, READ_TIMEOUT_ELECTIONS * this.core.options.electionTicks);
    if (this.core.hasReady || this.#writer.isDue) this.#schedule();
  }

  get #electionMs(): number {
    return this.core.options.electionTicks * this.#options.tickMs;
  }

  #reportStall(): void {
    const forMs = this.#writer.stalledMs;
    const isStalled = forMs >= this.#electionMs;
    if (isStalled && !this.#isStallReported)
      this.#options.observe({ type: 'diskStalled', forMs, isLeader: this.core.role === 'leader' });
    this.#isStallReported = isStalled;
  }

  /** Compacts entries that are in the saved state and on all active members, but keeps a tail for absent members. */
  #compact(): void {
    const saved = this.#writer.savedAppliedIndex;
    const kept = this.#options.keptEntries ?? KEPT_ENTRIES;
    const followers =
      this.core.role === 'leader'
        ? [...this.core.progress.values()].filter(({ wasActiveLately }) => wasActiveLately)
        : [];
    const slowest = Math.min(saved, ...followers.map(({ match }) => match));
    const compactTo = Math.max(Math.min(saved - kept, slowest), saved - Math.max(kept, KEPT_FOR_SLOW_ENTRIES));
    const { firstIndex } = this.core.log;
    if (compactTo < firstIndex - 1 + Math.min(kept, COMPACTION_STEP) || compactTo < firstIndex) return;
    this.#writer.compact(compactTo);
  }

  /** Pumps once, after all input of this turn has been read. */
  #schedule(): void {
    if (this.#isPumpDue || this.#isStopped) return;
    this.#isPumpDue = true;
    this.#options.clock.defer(() => {
      this.#isPumpDue = false;
      if (!this.#isStopped) this.#guard(() => this.#pump());
    });
  }

  #pump(): void {
    this.#proposals.propose(this.core);
    this.#reads.request(this.core, this.#ticker.count);
    while (this.core.hasReady) {
      const ready = this.core.takeReady();
      if (ready.append !== undefined) this.#backoff.queued(ready.append, this.#ticker.count);
      if (ready.softState !== undefined) this.#onSoftState(ready.softState);
      for (const message of ready.messages) this.#send(message);
      if (ready.append !== undefined) this.#writer.push(ready.append);
      if (ready.apply.length > 0) this.#applyAll(ready.apply);
      for (const read of ready.reads) this.#reads.confirmed(read);
      this.#reads.answer(this.core.log.appliedIndex);
    }
    this.#handover?.measure();
    this.#writer.kick();
    this.#ticker.arm();
  }

  #send(message: Message): void {
    if (message.type === 'append' && message.entries.length === 0) return this.#hold(message);
    // This append carries the commit index too, so the delayed one is redundant.
    if (message.type === 'append') this.#held.delete(message.to);
    if (message.type === 'append') this.#spans?.sent(message);
    if (message.type === 'heartbeat') this.stats.heartbeatSent(message.to, this.#options.clock.nowMs());
    this.#options.transport.send(message);
  }

  /**
   * Briefly delays an empty append, which only updates a follower's commit index and has no waiting caller. Callers are
   * answered first, and under load the next entries make the append unnecessary.
   */
  #hold(message: Message): void {
    const isFirst = this.#held.size === 0;
    this.#held.set(message.to, message);
    if (!isFirst) return;
    this.#cancelHold = this.#options.clock.after(COMMIT_UPDATE_DELAY_MS, () => {
      const held = [...this.#held.values()];
      this.#held.clear();
      this.#guard(() => {
        for (const each of held) this.#options.transport.send(each);
      });
    });
  }

  #onSoftState({ role, leaderId }: SoftState): void {
    const { clock } = this.#options;
    this.#handover = role === 'leader' ? new Handover(this.core, { clock, electionMs: this.#electionMs }) : undefined;
    this.#backoff.roleChanged();
    this.stats.forgetUnanswered();
    this.#reads.rejectAll();
    if (role !== 'leader')
      this.#proposals.rejectWaiting(
        new SeqError('UNAVAILABLE', 'this StoreSvr lost its leadership before the outcome was known', {
          definite: false,
        }),
      );
    this.#options.observe({ type: 'roleChanged', role, term: this.core.term, leaderId });
  }

  #applyAll(entries: readonly Entry[]): void {
    const { clock } = this.#options;
    const startMs = clock.nowMs();
    for (const entry of entries) this.#apply(entry);
    this.core.applied(entries);
    this.stats.applies.add(clock.nowMs() - startMs);
  }

  #apply(entry: Entry): void {
    const { index, term } = entry;
    // Set this BEFORE executing. A membership change may send a snapshot, which must carry this entry's index.
    this.#applied = { index, term };
    this.#proposals.applied(entry, this.#execute(entry));
    this.#writer.applied({ index, confState: this.core.confState }, { isUrgent: entry.type === 'confChange' });
    if (this.core.role === 'leader' && term === this.core.term && this.#readyTerm !== term) {
      this.#readyTerm = term;
      this.#options.observe({ type: 'leaderReady', term });
    }
  }

  #execute(entry: Entry): { readonly value: Result } | undefined {
    const { machine, observe } = this.#options;
    // The no-op carries no command.
    if (entry.type === 'normal') return entry.data.length === 0 ? undefined : { value: machine.apply(entry) };
    const change = decodeConfChange(entry.data);
    assert(change !== undefined, 'a membership change that was committed can be read');
    const { result, isAccepted } = machine.applyConfChange(entry, change);
    // Raft applies a rejected change as a no-op. Leaving a joint configuration cannot be rejected, because it only
    // completes a change that was already accepted.
    const accepted =
      isAccepted || leavesJoint(change)
        ? change
        : { ...change, transition: 'auto' as const, steps: [{ type: 'update' as const, nodeId: 0 }] };
    const confState = this.core.applyConfChange(accepted);
    observe({ type: 'confChanged', index: entry.index, confState });
    return { value: result };
  }

  /** Sends the votes and acknowledgements that were waiting for this write. */
  #onWritten(works: readonly AppendWork[]): void {
    if (this.#isStopped) return;
    this.#guard(() => {
      this.#backoff.written(works, this.#ticker.count);
      for (const { replies, ack, snapshot } of works) {
        if (snapshot !== undefined) this.#restore(snapshot);
        if (ack !== undefined) this.core.appended(ack);
        for (const reply of replies) {
          if (reply.to === this.core.id) this.core.step(reply);
          else this.#options.transport.send(reply);
        }
      }
      this.#pump();
    });
  }

  #restore({ index, term, data }: Snapshot): void {
    const { machine, observe } = this.#options;
    const state = machine.parseSnapshot(data);
    assert(state !== undefined, 'a snapshot is validated before it is accepted');
    machine.restore(state);
    this.#applied = { index, term };
    observe({ type: 'snapshotInstalled', index, term });
  }

  /** Brings the ticks up to date and calls `work`. Any exception is fatal, because an invariant may be broken. */
  #guard(work: () => void): void {
    try {
      this.#ticker.catchUp();
      work();
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.#ticker.stop();
    this.#cancelHold();
    this.#writer.halt();
    this.#options.onFatal(error);
  }
}

function stopping(): SeqError {
  return new SeqError('CLOSED', 'this node is stopping');
}
