import { jointCommittedIndex, type JointVoters } from './quorum.ts';
import type { Index, NodeId } from './types.ts';

/** A confirmed read. The caller may read the state once `index` is applied. */
export interface ReadState {
  /** The caller's identifier for the read. */
  readonly context: number;
  readonly index: Index;
}

/** A request for a read index, from this node or from a follower. */
export interface ReadRequest {
  readonly from: NodeId;
  readonly context: number;
}

/** A request with the commit index at which it will be answered. */
export type PendingRead = ReadRequest & ReadState;

/**
 * Reads that wait for confirmation of leadership (Raft 8, thesis 6.4). Each read has a position. A heartbeat carries
 * the last pending position, and its reply confirms all reads up to there. The leader assigns the positions, so a late
 * reply never confirms a read that arrived after the heartbeat was sent (Raft hazard 42).
 */
export class ReadQueue {
  #pending: PendingRead[] = [];
  /** Position of #pending[0] is #confirmed + 1. */
  #confirmed = 0;
  readonly #acknowledged = new Map<NodeId, number>();

  get size(): number {
    return this.#pending.length;
  }

  /** The position of the last pending read, or 0 if there is none. */
  get lastPosition(): number {
    return this.#pending.length === 0 ? 0 : this.#confirmed + this.#pending.length;
  }

  add(read: PendingRead): void {
    this.#pending.push(read);
  }

  /** Records that `voter` replied to a heartbeat that carried `position`. */
  acknowledge(voter: NodeId, position: number): void {
    // A reply cannot confirm a position that has not been assigned yet.
    const capped = Math.min(position, this.#confirmed + this.#pending.length);
    this.#acknowledged.set(voter, Math.max(this.#acknowledged.get(voter) ?? 0, capped));
  }

  /** The reads that the voters have confirmed since this was last called. */
  takeConfirmed(voters: JointVoters): readonly PendingRead[] {
    const confirmed = jointCommittedIndex(voters, (id) => this.#acknowledged.get(id));
    if (confirmed <= this.#confirmed || !Number.isFinite(confirmed)) return [];
    const done = this.#pending.splice(0, confirmed - this.#confirmed);
    this.#confirmed = confirmed;
    return done;
  }
}
