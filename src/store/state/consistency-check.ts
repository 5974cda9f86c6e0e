import { majorityOf } from '../../raft/quorum.js';
import type { Index, NodeId } from '../../raft/types.js';

/** What was heard of each member and kept until this node has come to the same place. */
const HEARD_PER_MEMBER_MAX = 4;

/**
 * agrees: nobody who spoke of the same places has another state. differs: somebody has, and it is not clear who is wrong.
 * alone: a majority of the voters has one state at one place, and this node has another: it is the odd one.
 */
export type Verdict =
  | { readonly type: 'agrees' }
  | { readonly type: 'differs'; readonly from: NodeId; readonly index: number }
  | { readonly type: 'alone'; readonly index: number };

/** Compares the state hashes that members tell with this node's own, place by place (invariant 6). */
export class Divergence {
  readonly #heard = new Map<NodeId, readonly Checkpoint[]>();

  note(from: NodeId, checkpoint: Checkpoint): void {
    const known = (this.#heard.get(from) ?? []).filter(({ index }) => index !== checkpoint.index);
    this.#heard.set(from, [...known, checkpoint].slice(-HEARD_PER_MEMBER_MAX));
  }

  /** `ownHashAt`: undefined where this node has not been, or no longer knows. Forgets who is no voter any more. */
  verdict(voters: readonly NodeId[], ownHashAt: (index: number) => string | undefined): Verdict {
    for (const id of this.#heard.keys()) if (!voters.includes(id)) this.#heard.delete(id);
    const others = new Map<string, number>();
    let differs: Verdict | undefined;
    for (const [from, checkpoints] of this.#heard) {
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

/** Between two places in the log at which all replicas note their hash. */
export const CHECKPOINT_EVERY = 100;
/** Kept to be compared with what others say; older ones are forgotten. */
const CHECKPOINTS_MAX = 64;

/** The running hash of the state after the entry at `index`, a multiple of CHECKPOINT_EVERY. */
export interface Checkpoint {
  readonly index: Index;
  readonly stateHash: string;
}

/** The state hashes of one replica at places that are the same for all of them. */
export class Checkpoints {
  readonly #hashes = new Map<Index, string>();
  #lastIndex: Index | undefined;

  /** An entry was applied: the hash before it and after it. Those between the last one and it changed nothing (no-ops). */
  add(index: Index, { before, after }: { readonly before: string; readonly after: string }): void {
    const place = index - (index % CHECKPOINT_EVERY);
    // What came before this run of the process, or before a snapshot, is not known.
    if (place === index) this.#set(place, after);
    else if (this.#lastIndex !== undefined && this.#lastIndex < place) this.#set(place, before);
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
