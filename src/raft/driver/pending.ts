import { unreachable } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import type { RaftCore } from '../core.ts';
import type { ReadState } from '../read-queue.ts';
import type { Proposed } from '../ready.ts';
import type { Entry, EntryType, Index, Term } from '../types.ts';
import type { DriverStats } from './stats.ts';

/** Maximum pending proposals, and maximum pending reads. Further calls are rejected. */
const PENDING_MAX = 10_000;
/** A command and its framing must fit into a peer's message limit, or no later entry could commit. */
export const COMMAND_BYTES_MAX = 2 * 1024 * 1024;
/** The retry delay suggested to callers, about the duration of one commit. */
const RETRY_AFTER_MS = 50;

/** A committed and applied entry. */
export interface Applied<Result> {
  readonly index: Index;
  readonly term: Term;
  readonly result: Result;
}

interface PendingProposal<Result> {
  readonly type: EntryType;
  readonly data: Uint8Array;
  readonly resolve: (applied: Applied<Result>) => void;
  readonly reject: (error: SeqError) => void;
  readonly startMs: number;
}

interface ProposalWaiter<Result> extends PendingProposal<Result> {
  readonly term: Term;
}

interface Read {
  /** The read must not be forwarded, so it fails unless this node is the leader. */
  readonly mustLead: boolean;
  readonly resolve: (index: Index) => void;
  readonly reject: (error: SeqError) => void;
}

interface ReadBatch {
  readonly reads: readonly Read[];
  readonly startMs: number;
  readonly startTick: number;
}

/** Local proposals whose outcome is open. They are queued until the next turn, then tracked by log index. */
export class PendingProposals<Result> {
  #queue: PendingProposal<Result>[] = [];
  readonly #waiters = new Map<Index, ProposalWaiter<Result>>();
  readonly #clock: Clock;
  readonly #stats: DriverStats;

  constructor({ clock, stats }: { readonly clock: Clock; readonly stats: DriverStats }) {
    this.#clock = clock;
    this.#stats = stats;
  }

  get count(): number {
    return this.#queue.length + this.#waiters.size;
  }

  /** Rejects immediately if the command is empty or too large, or if too many proposals are pending. */
  add(type: EntryType, data: Uint8Array): Promise<Applied<Result>> {
    return new Promise((resolve, refuse) => {
      const reject = (error: SeqError): void => {
        this.#stats.failedCount += 1;
        refuse(error);
      };
      // An empty entry is a new leader's no-op. It never reaches the state machine, so it would have no result.
      if (type === 'normal' && data.length === 0)
        return reject(new SeqError('INVALID_ARGUMENT', 'a command must have at least 1 byte, got 0'));
      if (data.length > COMMAND_BYTES_MAX)
        return reject(
          new SeqError(
            'INVALID_ARGUMENT',
            `a command must have at most ${COMMAND_BYTES_MAX} bytes, got ${data.length}`,
          ),
        );
      if (this.count >= PENDING_MAX)
        return reject(
          new SeqError('RESOURCE_EXHAUSTED', `${PENDING_MAX} proposals are waiting`, { retryAfterMs: RETRY_AFTER_MS }),
        );
      this.#queue.push({ type, data, resolve, reject, startMs: this.#clock.nowMs() });
    });
  }

  /** Proposes the whole queue in one append. */
  propose(core: RaftCore): void {
    if (this.#queue.length === 0) return;
    const queue = this.#queue;
    this.#queue = [];
    const proposed = core.propose(queue);
    if (proposed.type === 'accepted') {
      queue.forEach((proposal, offset) =>
        this.#waiters.set(proposed.firstIndex + offset, { ...proposal, term: proposed.term }),
      );
      return;
    }
    const error = refusalOf(proposed);
    for (const { reject } of queue) reject(error);
  }

  /** Settles the proposal at this entry's index, rejecting it if it was replaced. A no-op has no `result`. */
  applied({ index, term, type }: Entry, result: { readonly value: Result } | undefined): void {
    const waiter = this.#waiters.get(index);
    if (waiter === undefined) return;
    this.#waiters.delete(index);
    if (waiter.term !== term)
      return waiter.reject(new SeqError('UNAVAILABLE', 'another leader replaced this entry', { definite: true }));
    if (waiter.type === type && result !== undefined) {
      this.#stats.committedCount += 1;
      this.#stats.commits.add(this.#clock.nowMs() - waiter.startMs);
      return waiter.resolve({ index, term, result: result.value });
    }
    // The core replaced this membership change with an empty entry.
    const options = { definite: true, retryAfterMs: RETRY_AFTER_MS };
    waiter.reject(
      new SeqError('UNAVAILABLE', 'another membership change is under way, or this one cannot be made now', options),
    );
  }

  /** Rejects the proposals that are already in the log. They may still commit. */
  rejectWaiting(error: SeqError): void {
    for (const { reject } of this.#waiters.values()) reject(error);
    this.#waiters.clear();
  }

  /** Rejects the proposals that never reached the log. */
  rejectQueued(error: SeqError): void {
    for (const { reject } of this.#queue) reject(error);
    this.#queue = [];
  }
}

/** Local reads. Each waits for the next turn, then for confirmation of leadership, then for its index to be applied. */
export class PendingReads {
  #queued: Read[] = [];
  readonly #unconfirmed = new Map<number, ReadBatch>();
  #confirmed: { readonly index: Index; readonly reads: readonly Read[]; readonly startMs: number }[] = [];
  /** The number of unsettled reads. */
  #count = 0;
  #nextContext: number;
  readonly #clock: Clock;
  readonly #stats: DriverStats;

  constructor({
    random,
    clock,
    stats,
  }: { readonly random: Random; readonly clock: Clock; readonly stats: DriverStats }) {
    this.#clock = clock;
    this.#stats = stats;
    // Start at a random context, so that a late reply to a request from before a restart matches no new read.
    this.#nextContext = random.below(2 ** 30) * 2 ** 20;
  }

  add({ mustLead }: { readonly mustLead: boolean }): Promise<Index> {
    return new Promise((resolve, reject) => {
      if (this.#count >= PENDING_MAX)
        return reject(
          new SeqError('RESOURCE_EXHAUSTED', `${PENDING_MAX} reads are waiting`, { retryAfterMs: RETRY_AFTER_MS }),
        );
      this.#count += 1;
      this.#queued.push({ mustLead, resolve, reject });
    });
  }

  /** All reads of this turn share one context and one round. */
  request(core: RaftCore, tick: number): void {
    if (this.#queued.length === 0) return;
    const isLeader = core.role === 'leader';
    const reads = this.#queued.filter(({ mustLead }) => isLeader || !mustLead);
    if (!isLeader) this.#reject(this.#queued.filter(({ mustLead }) => mustLead));
    this.#queued = [];
    if (reads.length === 0) return;
    const context = this.#nextContext++;
    if (core.readIndex(context))
      this.#unconfirmed.set(context, { reads, startTick: tick, startMs: this.#clock.nowMs() });
    else this.#reject(reads);
  }

  get count(): number {
    return this.#count;
  }

  /** Whether any read is waiting for confirmation. */
  get hasUnconfirmed(): boolean {
    return this.#unconfirmed.size > 0;
  }

  confirmed({ context, index }: ReadState): void {
    const batch = this.#unconfirmed.get(context);
    this.#unconfirmed.delete(context);
    if (batch !== undefined) this.#confirmed.push({ index, reads: batch.reads, startMs: batch.startMs });
  }

  /** Resolves the confirmed reads whose index is applied. */
  answer(appliedIndex: Index): void {
    if (this.#confirmed.length === 0) return;
    const ready = this.#confirmed.filter(({ index }) => index <= appliedIndex);
    this.#confirmed = this.#confirmed.filter(({ index }) => index > appliedIndex);
    for (const { index, reads, startMs } of ready) {
      this.#count -= reads.length;
      this.#stats.reads.add(this.#clock.nowMs() - startMs);
      for (const { resolve } of reads) resolve(index);
    }
  }

  /** Rejects reads that are unconfirmed after `afterTicks`, because a forwarded request or its reply can be lost. */
  expire(tick: number, afterTicks: number): void {
    for (const [context, { reads, startTick }] of this.#unconfirmed) {
      // The map is in request order, so all remaining reads are newer.
      if (tick - startTick < afterTicks) return;
      this.#unconfirmed.delete(context);
      this.#reject(reads);
    }
  }

  /** Rejects all reads with NOT_LEADER. */
  rejectAll(): void {
    const reads = [
      ...this.#queued,
      ...[...this.#unconfirmed.values()].flatMap(({ reads: batch }) => batch),
      ...this.#confirmed.flatMap(({ reads: done }) => done),
    ];
    this.#queued = [];
    this.#unconfirmed.clear();
    this.#confirmed = [];
    this.#reject(reads);
  }

  #reject(reads: readonly Read[]): void {
    if (reads.length === 0) return;
    const error = new SeqError('NOT_LEADER', 'no leadership was confirmed for this read');
    this.#count -= reads.length;
    for (const { reject } of reads) reject(error);
  }
}

function refusalOf(proposed: Exclude<Proposed, { type: 'accepted' }>): SeqError {
  if (proposed.type === 'forwarded')
    return new SeqError('UNAVAILABLE', 'forwarded to the leader; the outcome is unknown', { definite: false });
  switch (proposed.why) {
    case 'tooMuchUncommitted':
      return new SeqError('RESOURCE_EXHAUSTED', 'too many bytes are waiting to be committed', {
        retryAfterMs: RETRY_AFTER_MS,
      });
    case 'transferring':
      return new SeqError('UNAVAILABLE', 'leadership is being transferred', {
        definite: true,
        retryAfterMs: RETRY_AFTER_MS,
      });
    case 'notLeader':
    case 'notMember':
      return new SeqError('NOT_LEADER', 'this StoreSvr does not lead');
    default:
      return unreachable(proposed.why);
  }
}
