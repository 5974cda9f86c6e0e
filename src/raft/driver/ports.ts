import type { ConfChange } from '../conf-change.ts';
import type { LogReader } from '../log.ts';
import type { Message } from '../message.ts';
import type { ConfState, Entry, HardState, Index, NodeId, RaftRole, Term } from '../types.ts';

/** A write to one key of the persisted state. An `undefined` value deletes the key. */
export interface StateWrite {
  readonly key: string;
  readonly value: Uint8Array | undefined;
}

/** The writes that bring the persisted state up to `index`. They are piggybacked on a log write. */
export interface AppliedWrites {
  readonly index: Index;
  /** The members as of `index`. */
  readonly confState: ConfState;
  readonly writes: readonly StateWrite[];
}

/** The contents of one atomic write. */
export interface StorageBatch {
  /** Contiguous entries. If the first index is already in the log, they replace the log from that index on. */
  readonly entries: readonly Entry[];
  readonly hardState: HardState | undefined;
  readonly applied: AppliedWrites | undefined;
  /** The storage may drop entries up to and including this index, which was saved as applied BEFORE this batch. */
  readonly compactTo: Index | undefined;
}

/** A snapshot that replaces the log, the state and the configuration in one atomic write. */
export interface InstallBatch {
  readonly index: Index;
  readonly term: Term;
  readonly confState: ConfState;
  /** Its commitIndex is at least `index`. */
  readonly hardState: HardState;
  /** The whole state. */
  readonly state: ReadonlyMap<string, Uint8Array>;
}

/**
 * Durable storage, written by one call at a time. Both methods resolve when the data is synced and visible to readers.
 * Any rejection is fatal, because the contents of a disk are unknown after a failed write.
 */
export interface RaftStorage extends LogReader {
  write(batch: StorageBatch): Promise<void>;
  install(batch: InstallBatch): Promise<void>;
}

/** A best-effort network that never blocks. It reports dropped messages through `RaftDriver.reportUnreachable`. */
export interface RaftTransport {
  /** A `snapshot` message is transferred separately, and its outcome goes to `RaftDriver.reportSnapshot`. */
  send(message: Message): void;
}

/** The replicated state machine. It must be deterministic, so that all replicas agree. */
export interface StateMachine<Result> {
  /** Applies one committed command synchronously, in log order. */
  apply(entry: Entry): Result;
  /** Applies a membership change. If `isAccepted` is false, Raft keeps its current configuration. */
  applyConfChange(entry: Entry, change: ConfChange): { readonly result: Result; readonly isAccepted: boolean };
  /** Returns the writes of all entries applied since the last call. */
  takeWrites(): readonly StateWrite[];
  /** Serializes the whole state as of the last applied entry. */
  snapshot(): Uint8Array;
  /** Parses a snapshot without changing the state. Returns `undefined` if it is malformed. */
  parseSnapshot(data: Uint8Array): ReadonlyMap<string, Uint8Array> | undefined;
  /** Replaces the state and discards the writes not yet taken. */
  restore(state: ReadonlyMap<string, Uint8Array>): void;
}

export type RaftEvent =
  | {
      readonly type: 'roleChanged';
      readonly role: RaftRole;
      readonly term: Term;
      readonly leaderId: NodeId | undefined;
    }
  /** The leader has applied an entry of its own term, so it may serve reads and plan. */
  | { readonly type: 'leaderReady'; readonly term: Term }
  | { readonly type: 'confChanged'; readonly index: Index; readonly confState: ConfState }
  /** A snapshot replaced this node's log and state. */
  | { readonly type: 'snapshotInstalled'; readonly index: Index; readonly term: Term }
  /** A peer sent a malformed snapshot, which was dropped. */
  | { readonly type: 'snapshotUnreadable'; readonly from: NodeId; readonly index: Index }
  | { readonly type: 'written'; readonly entryCount: number; readonly tookMs: number }
  /** A write has taken longer than an election timeout. A leader then hands over if a quorum is faster. */
  | { readonly type: 'diskStalled'; readonly forMs: number; readonly isLeader: boolean }
  | { readonly type: 'lateTick'; readonly lateMs: number };
