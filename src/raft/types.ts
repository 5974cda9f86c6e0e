/**
 * The vocabulary of the Raft paper. Ids, terms and indexes are plain numbers, which a codec or the storage has
 * validated. The core accepts well-formed messages from members and ignores or rejects implausible ones.
 */

/** A member's id, at least 1. Never reused for another data directory. */
export type NodeId = number;
/** Raft's election counter, which is 0 before the first election. */
export type Term = number;
/** A position in the log. The first entry has index 1, and 0 is the position before it. */
export type Index = number;

/** A `normal` entry is a state machine command. A `confChange` entry is a membership change (conf-change.ts). */
export type EntryType = 'normal' | 'confChange';

/** An entry before the leader has assigned its index and term. */
export interface Proposal {
  readonly type: EntryType;
  readonly data: Uint8Array;
}

export interface Entry {
  readonly index: Index;
  readonly term: Term;
  readonly type: EntryType;
  /** An empty `normal` entry is the no-op that starts a term. An empty `confChange` leaves a joint configuration. */
  readonly data: Uint8Array;
}

/** Names an entry, and by the Log Matching Property the whole log before it (Raft 5.3). */
export interface EntryId {
  readonly index: Index;
  readonly term: Term;
}

/** Persistent state besides the log (Raft, figure 2). `commitIndex` may lag, because a quorum can rebuild it. */
export interface HardState {
  readonly term: Term;
  readonly votedFor: NodeId | undefined;
  readonly commitIndex: Index;
}

export const INITIAL_HARD_STATE: HardState = { term: 0, votedFor: undefined, commitIndex: 0 };

/**
 * The configuration at one log index. Each list is ascending and has no duplicates. The configuration is joint while
 * `votersOutgoing` is not empty, and decisions then need a majority of both voter lists (Raft 6).
 */
export interface ConfState {
  readonly voters: readonly NodeId[];
  readonly votersOutgoing: readonly NodeId[];
  /** Members that receive the log but do not count towards a quorum. */
  readonly learners: readonly NodeId[];
  /** Outgoing voters that become learners when the joint configuration is left. */
  readonly learnersNext: readonly NodeId[];
  /** The leader leaves this joint configuration as soon as it is applied. */
  readonly autoLeave: boolean;
}

export const EMPTY_CONF_STATE: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
};

/** The state machine after entry `index`, in place of the log up to there. */
export interface Snapshot extends EntryId {
  readonly confState: ConfState;
  /** Opaque to Raft. */
  readonly data: Uint8Array;
}

export type RaftRole = 'follower' | 'preCandidate' | 'candidate' | 'leader';

/** The protobuf size of an entry in bytes. The limits on messages and queues count this size. */
export function sizeOf({ index, term, type, data }: Entry): number {
  const dataBytes = data.length === 0 ? 0 : 1 + varintBytes(data.length) + data.length;
  return 2 + varintBytes(index) + varintBytes(term) + (type === 'normal' ? 0 : 2) + dataBytes;
}

export function totalSize(entries: readonly Entry[]): number {
  return entries.reduce((sum, entry) => sum + sizeOf(entry), 0);
}

/** The size of the entries' data in bytes, 0 for a no-op. The uncommitted and in-flight limits count this size. */
export function payloadSize(entries: readonly { readonly data: Uint8Array }[]): number {
  return entries.reduce((sum, { data }) => sum + data.length, 0);
}

/** A protobuf varint holds seven bits per byte. */
function varintBytes(value: number): number {
  let bytes = 1;
  for (let left = value; left >= 128; left = Math.floor(left / 128)) bytes += 1;
  return bytes;
}
