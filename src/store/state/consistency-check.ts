import { majorityOf } from '../../raft/quorum.ts';
import type { Index, NodeId } from '../../raft/types.ts';

/** The number of log entries between two checkpoints. */
export const CHECKPOINT_EVERY = 100;
/** The number of recent local checkpoints kept for comparison. */
const CHECKPOINTS_MAX = 64;

/** Checkpoints kept per member, so that this node can compare them once it reaches their index. */
const REPORTS_PER_MEMBER_MAX = 4;

/** The running hash of the state after the entry at `index`, a multiple of CHECKPOINT_EVERY. */
export interface Checkpoint {
  readonly index: Index;
  readonly stateHash: string;
}

/**
 * The result of comparing state hashes.
 * - `agrees`: no member reported a different hash for the same index.
 * - `differs`: a member reported a different hash, but it is unclear which side is wrong.
 * - `alone`: a majority of the voters agrees on a different hash, so this node is wrong.
 */
export type ConsistencyResult =
  | { readonly type: 'agrees' }
  | { readonly type: 'differs'; readonly from: NodeId; readonly index: number }
  | { readonly type: 'alone'; readonly index: number };

/** Compares the state hashes that members report with this node's hashes at the same indexes. */
export class Divergence {
  readonly #reported = new Map<NodeId, readonly Checkpoint[]>();

  record(from: NodeId, checkpoint: Checkpoint): void {
    const known = (this.#reported.get(from) ?? []).filter(({ index }) => index !== checkpoint.index);
    this.#reported.set(from, [...known, checkpoint].slice(-REPORTS_PER_MEMBER_MAX));
  }

  /** Also drops the reports of non-voters. `ownHashAt` returns `undefined` for a future or forgotten index. */
  check(voters: readonly NodeId[], ownHashAt: (index: number) => string | undefined): ConsistencyResult {
    for (const id of this.#reported.keys()) if (!voters.includes(id)) this.#reported.delete(id);
    const others = new Map<string, number>();
    let differs: ConsistencyResult | undefined;
    for (const [from, checkpoints] of this.#reported) {
      for (const { index, stateHash } of checkpoints) {
        const own = ownHashAt(index);
        if (own === undefined || own === stateHash) continue;
        const key = `${index} ${stateHash}`;
        const count = (others.get(key) ?? 0) + 1;
        others.set(key, count);
        if (count >= majorityOf(voters.length)) return { type: 'alone', index };
        differs = { type: 'differs', from, index };
      }
    }
    return differs ?? { type: 'agrees' };
  }
}

/** One replica's state hashes at the indexes where all replicas take a checkpoint. */
export class Checkpoints {
  readonly #hashes = new Map<Index, string>();
  #lastIndex: Index | undefined;

  /** Records the hashes before and after an applied entry. Indexes skipped since the last call were no-ops. */
  add(index: Index, { before, after }: { readonly before: string; readonly after: string }): void {
    const checkpointIndex = index - (index % CHECKPOINT_EVERY);
    // Hashes from before a restart or a snapshot are unknown.
    if (checkpointIndex === index) this.#set(checkpointIndex, after);
    else if (this.#lastIndex !== undefined && this.#lastIndex < checkpointIndex) this.#set(checkpointIndex, before);
    this.#lastIndex = index;
  }

  at(index: Index): string | undefined {
    return this.#hashes.get(index);
  }

  get latest(): Checkpoint | undefined {
    const [index, stateHash] = [...this.#hashes].at(-1) ?? [];
    return index === undefined || stateHash === undefined ? undefined : { index, stateHash };
  }

  clear(): void {
    this.#hashes.clear();
    this.#lastIndex = undefined;
  }

  #set(index: Index, hash: string): void {
    this.#hashes.set(index, hash);
    const oldest = this.#hashes.keys().next().value;
    if (this.#hashes.size > CHECKPOINTS_MAX && oldest !== undefined) this.#hashes.delete(oldest);
  }
}
