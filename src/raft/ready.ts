import type { RaftLog } from './log.ts';
import type { Message } from './message.ts';
import type { ReadState } from './read-queue.ts';
import type { Entry, EntryId, HardState, Index, NodeId, RaftRole, Snapshot, Term } from './types.ts';

/** Volatile state, which is not persisted. */
export interface SoftState {
  readonly role: RaftRole;
  readonly leaderId: NodeId | undefined;
}

/** Data to persist, and the messages that must wait until it is on disk. */
export interface AppendWork {
  readonly entries: readonly Entry[];
  /** `undefined` if unchanged. */
  readonly hardState: HardState | undefined;
  /** Replaces the log and the state. `entries` follow the snapshot. */
  readonly snapshot: Snapshot | undefined;
  /** False if only the commit index changed, which may be saved with a later write. */
  readonly mustSync: boolean;
  /** Send these AFTER the write is on disk. Pass those addressed to this node to `step`. */
  readonly replies: readonly Message[];
  /** Hand back through `appended` AFTER the write is on disk. */
  readonly ack: AppendAck | undefined;
}

/** Confirms a write. `last` is valid only in `term`, whereas the snapshot is valid in any term. */
export interface AppendAck {
  readonly term: Term;
  /** `undefined` if there were no unstable entries. */
  readonly last: EntryId | undefined;
  /** The snapshot that was written and restored into the state machine. */
  readonly snapshot: Snapshot | undefined;
}

/** What the driver must do. Persist BEFORE send: only `messages` may go out at once. */
export interface Ready {
  /** `undefined` if unchanged. */
  readonly softState: SoftState | undefined;
  /** Send these immediately. A leader replicates in parallel with its own write (thesis 10.2.1). */
  readonly messages: readonly Message[];
  readonly append: AppendWork | undefined;
  /** Entries that are committed and stable. Apply them in order, then call `applied`. */
  readonly apply: readonly Entry[];
  readonly reads: readonly ReadState[];
}

/** The immediate outcome of a proposal. An accepted entry can still be replaced by a later leader. */
export type Proposed =
  | { readonly type: 'accepted'; readonly firstIndex: Index; readonly term: Term }
  /** Forwarded to the leader. This node will not learn the outcome. */
  | { readonly type: 'forwarded'; readonly to: NodeId }
  | { readonly type: 'refused'; readonly why: 'notLeader' | 'tooMuchUncommitted' | 'transferring' | 'notMember' };

/** `unknownPeer` is a reply from a non-member. `proposalDropped` is a forwarded proposal that was refused. */
export type Stepped = 'stepped' | 'unknownPeer' | 'proposalDropped';

/** The part of a node's state from which a Ready is built. */
export interface VisibleState {
  readonly term: Term;
  readonly hardState: HardState;
  readonly softState: SoftState;
  readonly log: RaftLog;
}

/** Collects the effects for the next Ready, and remembers the hard and soft state that it last reported. */
export class Outbox {
  #messages: Message[] = [];
  #replies: Message[] = [];
  #reads: ReadState[] = [];
  #hardState: HardState;
  #softState: SoftState;

  constructor({ hardState, softState }: Pick<VisibleState, 'hardState' | 'softState'>) {
    this.#hardState = hardState;
    this.#softState = softState;
  }

  /** A message with `awaitsWrite` is held until the next AppendWork is on disk. Persist BEFORE send. */
  add(message: Message, { awaitsWrite }: { readonly awaitsWrite: boolean }): void {
    (awaitsWrite ? this.#replies : this.#messages).push(message);
  }

  addRead(read: ReadState): void {
    this.#reads.push(read);
  }

  hasAny({ hardState, softState, log }: VisibleState): boolean {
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

  /** Builds a Ready and empties the outbox. */
  take(state: VisibleState): Ready {
    const { log, softState } = state;
    const isSame = isSameSoftState(softState, this.#softState);
    this.#softState = softState;
    const apply = log.applicable();
    const append = this.#takeAppendWork(state);
    if (apply.length > 0) log.applying(apply);
    const ready: Ready = {
      softState: isSame ? undefined : softState,
      messages: this.#messages,
      append,
      apply,
      reads: this.#reads,
    };
    this.#messages = [];
    this.#reads = [];
    return ready;
  }

  #takeAppendWork({ term, hardState, log }: VisibleState): AppendWork | undefined {
    const entries = log.unsaved();
    const snapshot = log.unsavedSnapshot;
    const isSame = isSameHardState(hardState, this.#hardState);
    if (entries.length === 0 && isSame && snapshot === undefined && this.#replies.length === 0) return undefined;
    const isVote = hardState.term !== this.#hardState.term || hardState.votedFor !== this.#hardState.votedFor;
    // Every write acknowledges the end of the log again, because an ack from an earlier term may have been ignored.
    const last = log.hasUnstable ? log.last : undefined;
    const ack: AppendAck | undefined =
      last === undefined && snapshot === undefined ? undefined : { term, last, snapshot };
    log.saving();
    this.#hardState = hardState;
    const replies = this.#replies;
    this.#replies = [];
    return {
      entries,
      hardState: isSame ? undefined : hardState,
      snapshot,
      mustSync: entries.length > 0 || isVote,
      replies,
      ack,
    };
  }
}

function isSameHardState(one: HardState, other: HardState): boolean {
  return one.term === other.term && one.votedFor === other.votedFor && one.commitIndex === other.commitIndex;
}

function isSameSoftState(one: SoftState, other: SoftState): boolean {
  return one.role === other.role && one.leaderId === other.leaderId;
}
