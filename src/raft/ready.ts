import type { RaftLog } from './log.js';
import type { Message } from './message.js';
import type { ReadState } from './read-queue.js';
import type { Entry, EntryId, HardState, Index, NodeId, Role, Snapshot, Term } from './types.js';

/** What may be forgotten in a crash. */
export interface SoftState {
  readonly role: Role;
  readonly leaderId: NodeId | undefined;
}

/** Entries, hard state and snapshot for the disk, and what may be said only once they are there. */
export interface AppendWork {
  readonly entries: readonly Entry[];
  /** Undefined: as before. */
  readonly hardState: HardState | undefined;
  /** Takes the place of log and state; `entries` follow it. */
  readonly snapshot: Snapshot | undefined;
  /** False: only the commit index changed; it may ride on a later write. */
  readonly mustSync: boolean;
  /** Send AFTER the write is on disk; those to this node itself are stepped. */
  readonly replies: readonly Message[];
  /** Hand back through `appended` AFTER the write is on disk. */
  readonly ack: AppendAck | undefined;
}

/** Attests that the log up to `last` was written by the leader of `term`, and the snapshot whoever leads. */
export interface AppendAck {
  readonly term: Term;
  /** Undefined: no entries were on their way. */
  readonly last: EntryId | undefined;
  /** Was written, and the state machine now is what it says. */
  readonly snapshot: Snapshot | undefined;
}

/** What the driver must do. Persist BEFORE send: only `messages` may go out at once. */
export interface Ready {
  /** Undefined: as before. */
  readonly softState: SoftState | undefined;
  /** To other nodes, at once. A leader's appends go out while its own disk still works (thesis 10.2.1). */
  readonly messages: readonly Message[];
  readonly append: AppendWork | undefined;
  /** Committed and on this node's disk: apply in order, then call `applied`. */
  readonly apply: readonly Entry[];
  readonly reads: readonly ReadState[];
}

/** What a proposal became: where it will be, if it stays. */
export type Proposed =
  | { readonly type: 'accepted'; readonly firstIndex: Index; readonly term: Term }
  /** Passed on; nobody will tell this node what becomes of it. */
  | { readonly type: 'forwarded'; readonly to: NodeId }
  | { readonly type: 'refused'; readonly why: 'notLeader' | 'tooMuchUncommitted' | 'transferring' | 'notMember' };

/** unknownPeer: a reply of somebody who is no member. proposalDropped: what a follower passed on was refused. */
export type Stepped = 'stepped' | 'unknownPeer' | 'proposalDropped';

/** What a core shows of itself when it is asked for what there is to do. */
export interface Shown {
  readonly term: Term;
  readonly hardState: HardState;
  readonly softState: SoftState;
  readonly log: RaftLog;
}

/** What a core wants done and was not yet asked for, and what it has already said of its own state. */
export class Outbox {
  #messages: Message[] = [];
  #replies: Message[] = [];
  #reads: ReadState[] = [];
  #hardState: HardState;
  #softState: SoftState;

  constructor({ hardState, softState }: Pick<Shown, 'hardState' | 'softState'>) {
    this.#hardState = hardState;
    this.#softState = softState;
  }

  /** `isPromise`: it speaks of what is on disk only once the next AppendWork is. Persist BEFORE send. */
  add(message: Message, { isPromise }: { readonly isPromise: boolean }): void {
    (isPromise ? this.#replies : this.#messages).push(message);
  }

  addRead(read: ReadState): void {
    this.#reads.push(read);
  }

  hasAny({ hardState, softState, log }: Shown): boolean {
    return (
      this.#messages.length > 0 ||
      this.#replies.length > 0 ||
      this.#reads.length > 0 ||
      log.hasUnsaved ||
      log.unsavedSnapshot !== undefined ||
      log.hasApplicable ||
      !isSameHardState(hardState, this.#hardState) ||
      !isSameSoftState(softState, this.#softState)
    );
  }

  /** Everything, once. */
  take(shown: Shown): Ready {
    const { log, softState } = shown;
    const isSame = isSameSoftState(softState, this.#softState);
    this.#softState = softState;
    const apply = log.applicable();
    const append = this.#takeAppendWork(shown);
    if (apply.length > 0) log.applying(apply);
    const ready: Ready = { softState: isSame ? undefined : softState, messages: this.#messages, append, apply, reads: this.#reads };
    this.#messages = [];
    this.#reads = [];
    return ready;
  }

  #takeAppendWork({ term, hardState, log }: Shown): AppendWork | undefined {
    const entries = log.unsaved();
    const snapshot = log.unsavedSnapshot;
    const isSame = isSameHardState(hardState, this.#hardState);
    if (entries.length === 0 && isSame && snapshot === undefined && this.#replies.length === 0) return undefined;
    const isVote = hardState.term !== this.#hardState.term || hardState.votedFor !== this.#hardState.votedFor;
    // Every write attests to the end of the log again: an ack of a former term may have been ignored meanwhile.
    const last = log.hasUnstable ? log.last : undefined;
    const ack: AppendAck | undefined = last === undefined && snapshot === undefined ? undefined : { term, last, snapshot };
    log.saving();
    this.#hardState = hardState;
    const replies = this.#replies;
    this.#replies = [];
    return { entries, hardState: isSame ? undefined : hardState, snapshot, mustSync: entries.length > 0 || isVote, replies, ack };
  }
}

function isSameHardState(one: HardState, other: HardState): boolean {
  return one.term === other.term && one.votedFor === other.votedFor && one.commitIndex === other.commitIndex;
}

function isSameSoftState(one: SoftState, other: SoftState): boolean {
  return one.role === other.role && one.leaderId === other.leaderId;
}
