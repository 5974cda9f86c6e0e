import { assert } from '../base/assert.ts';
import type { Index } from './types.ts';

export interface InflightLimits {
  /** Maximum appends in flight to one follower. */
  readonly messages: number;
  /** Maximum payload in flight, or 0 for no limit. One append may cross it, so that a large entry is never stuck. */
  readonly bytes: number;
}

/**
 * The leader's view of one follower's log, in one of three states.
 * - `probe`: the end of the follower's log is unknown, so the leader sends one append per heartbeat.
 * - `replicate`: appends are pipelined, and `next` advances optimistically.
 * - `snapshot`: the follower needs compacted entries, so appends wait until the snapshot is delivered.
 *
 * Invariant: 0 <= match < next. [1, match] is on the follower's disk, (match, next) is in flight, the rest is unsent.
 */
export class Progress {
  match: Index = 0;
  next: Index;
  state: 'probe' | 'replicate' | 'snapshot' = 'probe';
  isLearner: boolean;
  /** The follower has replied since the last quorum check. */
  isActive = false;
  /** The value of `isActive` at the last quorum check. */
  #wasActive = false;
  /** A probe is in flight or the pipeline is full. An append reply or a heartbeat reply clears the flag. */
  isFlowPaused = false;
  /** The index of the snapshot in flight, or 0 if there is none. */
  pendingSnapshot: Index = 0;
  /** The highest commit index sent to the follower. */
  sentCommit: Index = 0;
  #inflights: Inflights;
  readonly #limits: InflightLimits;

  constructor(next: Index, limits: InflightLimits, { isLearner = false }: { readonly isLearner?: boolean } = {}) {
    this.next = next;
    this.isLearner = isLearner;
    this.#limits = limits;
    this.#inflights = new Inflights(limits);
  }

  /** Resets `isActive` after a quorum check. */
  startActivityRound(): void {
    this.#wasActive = this.isActive;
    this.isActive = false;
  }

  /** The follower replied within the last one or two election timeouts. Unlike `isActive`, this survives a check. */
  get wasActiveLately(): boolean {
    return this.isActive || this.#wasActive;
  }

  becomeProbe(): void {
    // The snapshot may already have arrived, so the probe starts after it.
    const pendingSnapshot = this.state === 'snapshot' ? this.pendingSnapshot : 0;
    this.#reset('probe');
    this.next = Math.max(this.match, pendingSnapshot) + 1;
    this.sentCommit = Math.min(this.sentCommit, this.next - 1);
  }

  becomeReplicate(): void {
    this.#reset('replicate');
    this.next = this.match + 1;
  }

  becomeSnapshot(index: Index): void {
    this.#reset('snapshot');
    this.pendingSnapshot = index;
    this.next = index + 1;
    this.sentCommit = index;
  }

  /** Nothing more may be sent now. */
  get isPaused(): boolean {
    return this.state === 'snapshot' || this.isFlowPaused;
  }

  get isFull(): boolean {
    return this.#inflights.isFull;
  }

  get inflightCount(): number {
    return this.#inflights.count;
  }

  /** Records that an append with `count` entries and `bytes` of payload was sent. */
  sent({ count, bytes }: { readonly count: number; readonly bytes: number }): void {
    assert(this.state !== 'snapshot', 'nothing is appended while a snapshot is under way');
    if (this.state === 'probe') {
      if (count > 0) this.isFlowPaused = true;
      return;
    }
    if (count > 0) {
      this.next += count;
      this.#inflights.add({ lastIndex: this.next - 1, bytes });
    }
    // With a full pipeline an empty append acts as a probe, so the next append waits for a reply.
    this.isFlowPaused = this.#inflights.isFull;
  }

  /** Records that the follower has the log up to `index`. Returns false if the acknowledgement is stale. */
  acknowledged(index: Index): boolean {
    if (index <= this.match) return false;
    this.match = index;
    this.next = Math.max(this.next, index + 1);
    this.isFlowPaused = false;
    assert(this.match < this.next, 'match stays below next');
    return true;
  }

  /** Frees the in-flight appends up to `index`. */
  free(index: Index): void {
    this.#inflights.free(index);
  }

  /** Moves `next` back after the append that followed index `rejected` failed. Returns false for a stale rejection. */
  refused(rejected: Index, hint: Index): boolean {
    if (this.state === 'replicate') {
      if (rejected <= this.match) return false;
      this.next = this.match + 1;
    } else {
      if (this.next - 1 !== rejected) return false;
      this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1);
      this.isFlowPaused = false;
    }
    this.sentCommit = Math.min(this.sentCommit, this.next - 1);
    return true;
  }

  /** Whether sending this commit index would let the follower apply more entries. */
  canBumpCommit(commitIndex: Index): boolean {
    return commitIndex > this.sentCommit && this.sentCommit < this.next - 1;
  }

  clone(): Progress {
    const copy = new Progress(this.next, this.#limits, this);
    copy.match = this.match;
    copy.state = this.state;
    copy.isActive = this.isActive;
    copy.#wasActive = this.#wasActive;
    copy.isFlowPaused = this.isFlowPaused;
    copy.pendingSnapshot = this.pendingSnapshot;
    copy.sentCommit = this.sentCommit;
    copy.#inflights = this.#inflights.clone();
    return copy;
  }

  #reset(state: Progress['state']): void {
    this.state = state;
    this.isFlowPaused = false;
    this.pendingSnapshot = 0;
    this.#inflights = new Inflights(this.#limits);
  }
}

interface Inflight {
  readonly lastIndex: Index;
  readonly bytes: number;
}

/** The last index and size of each append in flight to one follower, oldest first. */
export class Inflights {
  readonly #limits: InflightLimits;
  #list: Inflight[] = [];
  /** The index in #list of the oldest append that has not been freed. */
  #head = 0;
  #bytes = 0;

  constructor(limits: InflightLimits) {
    this.#limits = limits;
  }

  get count(): number {
    return this.#list.length - this.#head;
  }

  get isFull(): boolean {
    const { messages, bytes } = this.#limits;
    return this.count >= messages || (bytes > 0 && this.#bytes >= bytes);
  }

  add(inflight: Inflight): void {
    assert(!this.isFull, 'nothing is added to a full pipeline');
    this.#list.push(inflight);
    this.#bytes += inflight.bytes;
  }

  /** Frees the appends up to `index`. */
  free(index: Index): void {
    for (
      let first = this.#list[this.#head];
      first !== undefined && first.lastIndex <= index;
      first = this.#list[this.#head]
    ) {
      this.#bytes -= first.bytes;
      this.#head += 1;
    }
    // Compact the list only when half of it is freed, which keeps the amortized cost constant.
    if (this.#head * 2 < this.#list.length) return;
    this.#list = this.#list.slice(this.#head);
    this.#head = 0;
  }

  clone(): Inflights {
    const copy = new Inflights(this.#limits);
    copy.#list = this.#list.slice(this.#head);
    copy.#bytes = this.#bytes;
    return copy;
  }
}
