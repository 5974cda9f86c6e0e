import { LateCommit } from 'seqsvr/client';
import { renumber } from './queries.ts';

/**
 * Handles a transaction that has committed so late that readers may have passed its numbers. It gives the record `id` a
 * new number in each late counter, and returns the transaction's result, which may still contain an old number.
 *
 * Call it as `transaction(work).catch((error) => renumberIfLate(error, message.id))`. It rethrows any other error.
 */
export async function renumberIfLate<T>(error: unknown, id: string): Promise<T> {
  if (!LateCommit.is(error)) throw error;
  try {
    // The update commits by itself on a separate pool, so it is independent of any transaction around this call.
    for (const { counter } of error.late)
      await counter.write((seq) => renumber(counter, id, seq), { independent: true, repeatable: true });
  } catch (cause) {
    // The caller gets the LateCommit again. It must repeat the renumbering, and never the committed transaction.
    throw Object.assign(error, { cause });
  }
  return error.result as T;
}
