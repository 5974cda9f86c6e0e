import { SeqError } from '../base/errors.ts';
import type { Seq } from '../model/ids.ts';
import { BatchCall, type Chunk } from './retry-policy.ts';
import { type CallDependencies, type CallScope, ensureTable, retry } from './retry.ts';
import type { Target } from './routing/table.ts';

/** Sends one chunk. */
export type SendMany = (address: string, targets: Target[]) => Promise<(Seq | SeqError)[]>;

/**
 * Allocates one number per counter, in rounds, until every item is settled or `scope` ends. Results keep their order.
 * An item that fails, such as a uid outside the set, yields a SeqError. The whole call rejects only with ABORTED or
 * CLOSED. `firstRound` holds the results of an attempt made before the call had a scope.
 */
export async function callMany(
  deps: CallDependencies,
  scope: CallScope,
  targets: readonly Target[],
  send: SendMany,
  firstRound?: readonly (Seq | SeqError)[],
): Promise<(Seq | SeqError)[]> {
  const batch = new BatchCall(targets);
  try {
    const failed = firstRound && recordFirstRound(scope, batch, firstRound);
    if (firstRound !== undefined && failed === undefined) return batch.results();
    await retry(deps, scope, () => runRound(deps, scope, batch, send), { failed, errorsOf: () => batch.errors });
  } catch (error) {
    if (!(error instanceof SeqError)) throw error;
    if (error.code === 'ABORTED' || error.code === 'CLOSED') throw error.with({ definite: batch.isDefinite });
    batch.giveUp({ stop: scope.stopError, error });
  }
  return batch.results();
}

/** Returns the error to retry on, or `undefined` if all items are settled. */
function recordFirstRound(
  scope: CallScope,
  batch: BatchCall,
  firstRound: readonly (Seq | SeqError)[],
): SeqError | undefined {
  batch.record({ address: '', indexes: [...firstRound.keys()] }, firstRound, scope.stopError !== undefined);
  return batch.nextError();
}

/** Requests each pending item once. If any remain, throws the error that determines the next retry. */
async function runRound(deps: CallDependencies, scope: CallScope, batch: BatchCall, send: SendMany): Promise<void> {
  await ensureTable(deps, scope);
  await Promise.all(
    batch.plan((target) => deps.cache.pick(target)).map((chunk) => sendChunk(scope, batch, chunk, send)),
  );
  const error = batch.nextError();
  if (error !== undefined) throw error;
}

async function sendChunk(scope: CallScope, batch: BatchCall, chunk: Chunk, send: SendMany): Promise<void> {
  try {
    batch.record(chunk, await send(chunk.address, batch.targetsOf(chunk)), scope.stopError !== undefined);
  } catch (error) {
    if (!(error instanceof SeqError)) throw error;
    batch.record(chunk, error, scope.stopError !== undefined);
  }
}

/** Adds an item to the group of its destination. */
export function pushTo<Key, Item>(groups: Map<Key, Item[]>, key: Key, item: Item): void {
  groups.getOrInsert(key, []).push(item);
}
