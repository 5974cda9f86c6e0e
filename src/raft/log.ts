import { assert } from '../base/assert.ts';
import {
  type Entry,
  type EntryId,
  type Index,
  payloadSize,
  sizeOf,
  type Snapshot,
  type Term,
  totalSize,
} from './types.ts';

/** Synchronous access to the part of the log that is on disk. The driver's storage implements it. */
export interface LogReader {
  /** The first index that has not been compacted, initially 1. */
  readonly firstIndex: Index;
  /** `firstIndex - 1` if the log is empty. */
  readonly lastIndex: Index;
  /** Returns `undefined`, never 0, outside [firstIndex - 1, lastIndex]. Index 0 has term 0. */
  termAt(index: Index): Term | undefined;
  /**
   * Entries in [from, to], in order, as many as fit into `maxBytes` but at least one. `from` is at least firstIndex.
   */
  entries(from: Index, to: Index, maxBytes: number): readonly Entry[];
}

/** This node, or a majority of the others, has lost entries that it acknowledged, as after a return to old disks. */
export class LogLostError extends Error {
  override readonly name = 'LogLostError';
}

/** The leader lacks entries that this node has committed. */
export class LogForkedError extends LogLostError {}

/**
 * The Raft log, made of the stable entries on disk followed by the unstable entries that are still being written.
 *
 * Invariants:
 * - Entries are contiguous from firstIndex, and committed entries never change.
 * - appliedIndex <= applyingIndex <= commitIndex <= lastIndex.
 * - Only stable entries are applied, unless `appliesUnstable` is set.
 */
export class RaftLog {
  commitIndex: Index;
  /** The last index passed to the driver to apply. */
  applyingIndex: Index;
  /** The last index that the driver reported as applied. */
  appliedIndex: Index;
  readonly #stable: LogReader;
  readonly #maxApplyBytes: number;
  readonly #appliesUnstable: boolean;
  /** Entries not yet known to be on disk. The first has index #offset. */
  #unstable: Entry[] = [];
  #offset: Index;
  /** Entries below this index have been passed to the storage. */
  #inProgress: Index;
  /** A snapshot that replaces everything before #offset and is not yet known to be on disk. */
  #snapshot: Snapshot | undefined;
  #isSnapshotInProgress = false;
  /** The size of the entries in (appliedIndex, applyingIndex]. */
  #applyingBytes = 0;
  #isApplyingPaused = false;

  constructor(
    stable: LogReader,
    { maxApplyBytes, appliesUnstable }: { readonly maxApplyBytes: number; readonly appliesUnstable: boolean },
  ) {
    this.#stable = stable;
    this.#maxApplyBytes = maxApplyBytes;
    this.#appliesUnstable = appliesUnstable;
    this.#offset = stable.lastIndex + 1;
    this.#inProgress = this.#offset;
    // Compacted entries have always been applied.
    this.commitIndex = stable.firstIndex - 1;
    this.applyingIndex = this.commitIndex;
    this.appliedIndex = this.commitIndex;
  }

  get firstIndex(): Index {
    return this.#snapshot === undefined ? this.#stable.firstIndex : this.#snapshot.index + 1;
  }

  get lastIndex(): Index {
    return this.#offset + this.#unstable.length - 1;
  }

  get last(): EntryId {
    const index = this.lastIndex;
    const term = this.termAt(index);
    assert(term !== undefined, 'the last entry of the log has a term');
    return { index, term };
  }

  /** Returns `undefined` if the index is compacted or beyond the end of the log. */
  termAt(index: Index): Term | undefined {
    if (index >= this.#offset) return this.#unstable[index - this.#offset]?.term;
    if (this.#snapshot !== undefined) return index === this.#snapshot.index ? this.#snapshot.term : undefined;
    return this.#stable.termAt(index);
  }

  has({ index, term }: EntryId): boolean {
    return this.termAt(index) === term;
  }

  /** Whether a log that ends with `other` is at least as up to date as this log (Raft 5.4.1). */
  isUpToDate(other: EntryId): boolean {
    const last = this.last;
    return other.term > last.term || (other.term === last.term && other.index >= last.index);
  }

  /**
   * Returns the entries in [from, to] that fit into `maxBytes`, but at least one unless from > to. `from` must be at
   * least firstIndex.
   */
  entries(from: Index, to: Index, maxBytes: number): readonly Entry[] {
    if (from > to) return [];
    const stable = from < this.#offset ? this.#stable.entries(from, Math.min(to, this.#offset - 1), maxBytes) : [];
    const next = from + stable.length;
    if (next > to || next < this.#offset) return stable;
    let leftBytes = stable.length === 0 ? maxBytes : maxBytes - totalSize(stable);
    const taken = stable.length === 0 ? [] : [...stable];
    for (let offset = next - this.#offset; offset <= to - this.#offset; offset += 1) {
      const entry = this.#unstable[offset];
      if (entry === undefined) break;
      leftBytes -= sizeOf(entry);
      if (leftBytes < 0 && taken.length > 0) break;
      taken.push(entry);
    }
    return taken;
  }

  /** Appends entries that directly follow the last one. */
  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      assert(entry.index === this.lastIndex + 1, 'entries are contiguous');
      this.#unstable.push(entry);
    }
  }

  /**
   * Accepts the leader's entries after `previous`. Returns the last index known to match the leader's log, or
   * `undefined` if this log lacks `previous`. Truncates only at a real conflict, so that a delayed append cannot remove
   * acknowledged entries (Raft hazard 15).
   */
  accept(previous: EntryId, entries: readonly Entry[], commitIndex: Index): Index | undefined {
    if (!this.has(previous)) return undefined;
    const lastNew = previous.index + entries.length;
    const conflict = entries.find((entry) => !this.has(entry));
    if (conflict !== undefined) {
      assert(conflict.index > this.commitIndex, 'committed entries never change');
      this.#truncate(conflict.index);
      this.append(entries.slice(conflict.index - previous.index - 1));
    }
    // Entries after lastNew have not been verified against this leader, so they must not be committed.
    this.commitTo(Math.min(commitIndex, lastNew));
    return lastNew;
  }

  /** Finds the last entry up to `index` whose term is at most `term`. Two logs cannot match beyond that entry. */
  findConflictByTerm(index: Index, term: Term): EntryId {
    for (let at = index; at > 0; at -= 1) {
      const ours = this.termAt(at);
      // Compacted entries are committed, so they match.
      if (ours === undefined) return { index: at, term: 0 };
      if (ours <= term) return { index: at, term: ours };
    }
    return { index: 0, term: 0 };
  }

  /**
   * Throws LogForkedError if this entry of the leader contradicts the entries that are committed here. That happens
   * only if a majority has lost entries, as when its disks were replaced by old copies.
   */
  requireSameHistory({ index, term }: EntryId): void {
    if (index > this.commitIndex) return;
    // Terms never decrease along a log, so the last compacted entry bounds those before it.
    const known = Math.max(index, this.firstIndex - 1);
    const ownTerm = this.termAt(known) ?? term;
    if (known === index ? ownTerm === term : ownTerm >= term) return;
    throw new LogForkedError(
      `the leader has entry ${index} of term ${term}, but this node has committed entry ${known} of term ${ownTerm}: ` +
        'the other stores have continued from old copies of their disks',
    );
  }

  /** Throws LogLostError if `index` is beyond the end of the log. */
  commitTo(index: Index): void {
    if (index <= this.commitIndex) return;
    if (index > this.lastIndex) {
      throw new LogLostError(
        `the leader says that this node holds entry ${index}, ` +
          `but its log ends at ${this.lastIndex}: its disk was lost or is an old copy`,
      );
    }
    this.commitIndex = index;
  }

  /** Replaces the whole log with the snapshot. */
  restore(snapshot: Snapshot): void {
    this.commitIndex = snapshot.index;
    this.#offset = snapshot.index + 1;
    this.#inProgress = this.#offset;
    this.#unstable = [];
    this.#snapshot = snapshot;
    this.#isSnapshotInProgress = false;
  }

  /** Entries not yet handed to the storage. */
  unsaved(): readonly Entry[] {
    return this.#inProgress > this.lastIndex ? [] : this.#unstable.slice(this.#inProgress - this.#offset);
  }

  get hasUnsaved(): boolean {
    return this.#inProgress <= this.lastIndex;
  }

  /** Some entries are not known to be on disk. */
  get hasUnstable(): boolean {
    return this.#unstable.length > 0;
  }

  /** The snapshot that was not yet handed to the storage. */
  get unsavedSnapshot(): Snapshot | undefined {
    return this.#isSnapshotInProgress ? undefined : this.#snapshot;
  }

  /** Whether a snapshot is still being written. Meanwhile this node neither applies entries nor campaigns. */
  get hasUnstableSnapshot(): boolean {
    return this.#snapshot !== undefined;
  }

  /** Records that `unsaved()` and `unsavedSnapshot` were passed to the storage. */
  saving(): void {
    this.#inProgress = this.lastIndex + 1;
    this.#isSnapshotInProgress = this.#snapshot !== undefined;
  }

  /** Marks the log as stable up to this entry. A replaced entry is recognised by its term and ignored. */
  stableTo(id: EntryId): void {
    if (id.index < this.#offset || !this.has(id)) return;
    this.#unstable = this.#unstable.slice(id.index + 1 - this.#offset);
    this.#offset = id.index + 1;
    this.#inProgress = Math.max(this.#inProgress, this.#offset);
  }

  /** Records that the snapshot at `index` is on disk and restored into the state machine. */
  snapshotStable(index: Index): void {
    if (this.#snapshot?.index === index) {
      this.#snapshot = undefined;
      this.#isSnapshotInProgress = false;
    }
    const appliedIndex = Math.max(index, this.appliedIndex);
    this.applyingIndex = Math.max(this.applyingIndex, appliedIndex);
    this.appliedIndex = appliedIndex;
  }

  /** Returns the next committed entries to apply, within the size limit but at least one if any is available. */
  applicable(): readonly Entry[] {
    if (!this.hasApplicable) return [];
    return this.entries(this.applyingIndex + 1, this.#applicableTo, this.#maxApplyBytes - this.#applyingBytes);
  }

  get hasApplicable(): boolean {
    return !this.#isApplyingPaused && this.#snapshot === undefined && this.applyingIndex < this.#applicableTo;
  }

  /** Records that `entries` were passed to the driver, and pauses further entries at the size limit. */
  applying(entries: readonly Entry[]): void {
    const index = entries.at(-1)?.index ?? this.applyingIndex;
    assert(index >= this.applyingIndex && index <= this.commitIndex, 'only committed entries are applied, in order');
    this.applyingIndex = index;
    this.#applyingBytes += totalSize(entries);
    this.#isApplyingPaused = this.#applyingBytes >= this.#maxApplyBytes || index < this.#applicableTo;
  }

  /** Records that `entries` were applied, and returns their payload size in bytes. */
  applied(entries: readonly Entry[]): number {
    const index = entries.at(-1)?.index ?? this.appliedIndex;
    assert(index >= this.appliedIndex && index <= this.commitIndex, 'entries are applied in order');
    this.appliedIndex = index;
    this.applyingIndex = Math.max(this.applyingIndex, index);
    this.#applyingBytes = Math.max(0, this.#applyingBytes - totalSize(entries));
    this.#isApplyingPaused = this.#applyingBytes >= this.#maxApplyBytes;
    return payloadSize(entries);
  }

  /**
   * Sets the indexes at startup. Applied entries are committed even if the saved commit index lags (Raft hazard 45).
   */
  begin({ commitIndex, appliedIndex }: { readonly commitIndex: Index; readonly appliedIndex: Index }): void {
    assert(appliedIndex >= this.appliedIndex, 'compacted entries are applied');
    this.commitTo(Math.max(commitIndex, appliedIndex));
    this.applyingIndex = appliedIndex;
    this.appliedIndex = appliedIndex;
  }

  get #applicableTo(): Index {
    return this.#appliesUnstable ? this.commitIndex : Math.min(this.commitIndex, this.#offset - 1);
  }

  #truncate(from: Index): void {
    if (from <= this.#offset) {
      this.#unstable = [];
      this.#offset = from;
    } else {
      this.#unstable = this.#unstable.slice(0, from - this.#offset);
    }
    this.#inProgress = Math.min(this.#inProgress, from);
  }
}
