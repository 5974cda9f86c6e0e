import type { FeatureLoad } from './loads.ts';

export interface Workload extends FeatureLoad {
  readonly keys: readonly string[];
  /** Aborted when the next load begins. */
  readonly signal: AbortSignal;
}

/** Makes one call, on the key with the index `at`. Rejects if any part of it fails. */
export type Call = (at: number, caller: number) => Promise<unknown>;
export type Prepare = (workload: Workload) => Promise<Call>;

/** Returns `size` neighbouring items, whose place depends on `at`. */
export function sliceAt<Item>(items: readonly Item[], at: number, size: number): Item[] {
  const first = at % (items.length - size + 1);
  return items.slice(first, first + size);
}
