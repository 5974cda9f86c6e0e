import { unreachable } from '../../base/assert.js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import type { RaftCore } from '../core.js';
import type { ReadState } from '../read-queue.js';
import type { Proposed } from '../ready.js';
import type { Entry, EntryType, Index, Term } from '../types.js';
import type { Tally } from './stats.js';

/** Proposals that wait for the next turn or for their fate; more are refused. */
const PENDING_MAX = 10_000;
/** Bytes of one command. Entry, append and frame around it must still fit into what a peer takes, or nothing after it commits. */
export const COMMAND_BYTES_MAX = 2 * 1024 * 1024;
/** What a caller is told to wait, in ms, before it tries again: about one commit. */
const RETRY_AFTER_MS = 50;

/** A committed and applied entry. */
export interface Applied<Result> {
  readonly index: Index;
  readonly term: Term;
  readonly result: Result;
}

interface Proposal<Result> {
  readonly type: EntryType;
  readonly data: Uint8Array;
  readonly resolve: (applied: Applied<Result>) => void;
  readonly reject: (error: SeqError) => void;
  readonly askedMs: number;
}

interface Waiter<Result> extends Proposal<Result> {
  readonly term: Term;
}

/** What was proposed at this node and has no fate yet: first queued for the next turn, then by its place in the log. */
export class PendingProposals<Result> {
  #queue: Proposal<Result>[] = [];
  readonly #waiters = new Map<Index, Waiter<Result>>();
  readonly #clock: Clock;
  readonly #tally: Tally;

  constructor({ clock, tally }: { readonly clock: Clock; readonly tally: Tally }) {
    this.#clock = clock;
    this.#tally = tally;
  }

  get count(): number {
    return this.#queue.length + this.#waiters.size;
  }

  /** Rejects at once when the command can never be taken, or too many wait. */
  add(type: EntryType, data: Uint8Array): Promise<Applied<Result>> {
    return new Promise((resolve, refuse) => {
      const reject = (error: SeqError): void => {
        this.#tally.failedCount += 1;
        refuse(error);
      };
      // A command without data is the no-op of a new leader: it is never applied, so it has no answer.
      if (type === 'normal' && data.length === 0) return reject(new SeqError('INVALID_ARGUMENT', 'a command must have at least 1 byte, got 0'));
      if (data.length > COMMAND_BYTES_MAX)
        return reject(new SeqError('INVALID_ARGUMENT', `a command has at most ${COMMAND_BYTES_MAX} bytes, got ${data.length}`));
      if (this.count >= PENDING_MAX)
        return reject(new SeqError('RESOURCE_EXHAUSTED', `${PENDING_MAX} proposals are waiting`, { retryAfterMs: RETRY_AFTER_MS }));
      this.#queue.push({ type, data, resolve, reject, askedMs: this.#clock.nowMs() });
    });
  }

  /** Everything queued, in one append. */
  propose(core: RaftCore): void {
    if (this.#queue.length === 0) return;
    const queue = this.#queue;
    this.#queue = [];
    const proposed = core.propose(queue);
    if (proposed.type === 'accepted') {
      queue.forEach((proposal, offset) => this.#waiters.set(proposed.firstIndex + offset, { ...proposal, term: proposed.term }));
      return;
    }
    const error = refusalOf(proposed);
    for (const { reject } of queue) reject(error);
  }

  /** This entry was applied, with this result; undefined for the no-op. Another one in its place says that it will never be. */
  applied({ index, term, type }: Entry, result: { readonly value: Result } | undefined): void {
    const waiter = this.#waiters.get(index);
    if (waiter === undefined) return;
    this.#waiters.delete(index);
    if (waiter.term !== term) return waiter.reject(new SeqError('UNAVAILABLE', 'another leader replaced this entry', { definite: true }));
    if (waiter.type === type && result !== undefined) {
      this.#tally.committedCount += 1;
      this.#tally.commits.add(this.#clock.nowMs() - waiter.askedMs);
      return waiter.resolve({ index, term, result: result.value });
    }
    // The core made it an empty entry: one change at a time.
    const options = { definite: true, retryAfterMs: RETRY_AFTER_MS };
    waiter.reject(new SeqError('UNAVAILABLE', 'another membership change is under way, or this one cannot be made now', options));
  }

  /** Leadership is gone: what is in a log may stay or go. */
  rejectWaiting(error: SeqError): void {
    for (const { reject } of this.#waiters.values()) reject(error);
    this.#waiters.clear();
  }

  /** Certainly in no log. */
  rejectQueued(error: SeqError): void {
    for (const { reject } of this.#queue) reject(error);
    this.#queue = [];
  }
}

function refusalOf(proposed: Exclude<Proposed, { type: 'accepted' }>): SeqError {
  if (proposed.type === 'forwarded')
    return new SeqError('UNAVAILABLE', 'passed on to the leader; nobody will tell what becomes of it', { definite: false });
  switch (proposed.why) {
    case 'tooMuchUncommitted':
      return new SeqError('RESOURCE_EXHAUSTED', 'too many bytes wait to be committed', { retryAfterMs: RETRY_AFTER_MS });
    case 'transferring':
      return new SeqError('UNAVAILABLE', 'leadership is being handed over', { definite: true, retryAfterMs: RETRY_AFTER_MS });
    case 'notLeader':
    case 'notMember':
      return new SeqError('NOT_LEADER', 'this StoreSvr does not lead');
    default:
      return unreachable(proposed.why);
  }
}

interface Read {
  /** Only this node itself may answer, by leading. */
  readonly mustLead: boolean;
  readonly resolve: (index: Index) => void;
  readonly reject: (error: SeqError) => void;
}

interface AskedReads {
  readonly reads: readonly Read[];
  readonly askedMs: number;
  readonly askedTick: number;
}

/** Reads of this node that wait: for the next turn, then for proof of leadership, then for this node to have applied enough. */
export class PendingReads {
  #new: Read[] = [];
  readonly #asked = new Map<number, AskedReads>();
  #confirmed: { readonly index: Index; readonly reads: readonly Read[]; readonly askedMs: number }[] = [];
  /** Neither resolved nor rejected. */
  #count = 0;
  #nextContext: number;
  readonly #clock: Clock;
  readonly #tally: Tally;

  constructor({ random, clock, tally }: { readonly random: Random; readonly clock: Clock; readonly tally: Tally }) {
    this.#clock = clock;
    this.#tally = tally;
    // A leader may answer late what a former run of this process asked: that must not be taken for an answer to this one.
    this.#nextContext = random.below(2 ** 30) * 2 ** 20;
  }

  add({ mustLead }: { readonly mustLead: boolean }): Promise<Index> {
    return new Promise((resolve, reject) => {
      if (this.#count >= PENDING_MAX) return reject(new SeqError('RESOURCE_EXHAUSTED', `${PENDING_MAX} reads are waiting`, { retryAfterMs: 50 }));
      this.#count += 1;
      this.#new.push({ mustLead, resolve, reject });
    });
  }

  /** All reads of this turn share one context and one round. */
  ask(core: RaftCore, tick: number): void {
    if (this.#new.length === 0) return;
    const isLeader = core.role === 'leader';
    const reads = this.#new.filter(({ mustLead }) => isLeader || !mustLead);
    this.#reject(
      this.#new.filter(({ mustLead }) => !isLeader && mustLead),
      notLed(),
    );
    this.#new = [];
    if (reads.length === 0) return;
    const context = this.#nextContext++;
    if (core.readIndex(context)) this.#asked.set(context, { reads, askedTick: tick, askedMs: this.#clock.nowMs() });
    else this.#reject(reads, notLed());
  }

  get count(): number {
    return this.#count;
  }

  /** An answer is waited for. */
  get isAsking(): boolean {
    return this.#asked.size > 0;
  }

  confirmed({ context, index }: ReadState): void {
    const asked = this.#asked.get(context);
    this.#asked.delete(context);
    if (asked !== undefined) this.#confirmed.push({ index, reads: asked.reads, askedMs: asked.askedMs });
  }

  /** Resolves what is confirmed up to `appliedIndex`. */
  answer(appliedIndex: Index): void {
    if (this.#confirmed.length === 0) return;
    const ready = this.#confirmed.filter(({ index }) => index <= appliedIndex);
    this.#confirmed = this.#confirmed.filter(({ index }) => index > appliedIndex);
    for (const { index, reads, askedMs } of ready) {
      this.#count -= reads.length;
      this.#tally.reads.add(this.#clock.nowMs() - askedMs);
      for (const { resolve } of reads) resolve(index);
    }
  }

  /** A question or its answer may be lost on the way to a leader elsewhere: after this many ticks it is given up. */
  expire(tick: number, afterTicks: number): void {
    for (const [context, { reads, askedTick }] of this.#asked) {
      // In the order in which they were asked: what follows is younger.
      if (tick - askedTick < afterTicks) return;
      this.#asked.delete(context);
      this.#reject(reads, notLed());
    }
  }

  /** Whoever led when they were asked does not any more. Nothing was read. */
  rejectAll(): void {
    const reads = [
      ...this.#new,
      ...[...this.#asked.values()].flatMap(({ reads: asked }) => asked),
      ...this.#confirmed.flatMap(({ reads: done }) => done),
    ];
    this.#new = [];
    this.#asked.clear();
    this.#confirmed = [];
    this.#reject(reads, notLed());
  }

  #reject(reads: readonly Read[], error: SeqError): void {
    this.#count -= reads.length;
    for (const { reject } of reads) reject(error);
  }
}

function notLed(): SeqError {
  return new SeqError('NOT_LEADER', 'no leadership was confirmed for this read');
}
