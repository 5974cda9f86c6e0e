import type { Clock } from '../../base/clock.ts';
import { type ErrorCode, messageOf, show } from '../../base/errors.ts';
import { afterReading } from '../../rpc/client/keepalive.ts';
import { ErrorAfterCommit } from '../errors.ts';
import { showTarget, type Target } from '../routing/table.ts';

/** The time limit of one call of `isVisible`. */
export const VISIBILITY_TIMEOUT_MS = 2_000;
/** How many calls of `isVisible` one write or scope makes concurrently. */
export const VISIBILITY_CHECKS_MAX = 8;

export interface SavedRecord {
  readonly target: Target;
  readonly seq: bigint;
}

interface VisibilityOptions {
  readonly clock: Clock;
  readonly isVisible: (record: SavedRecord) => unknown;
}

/**
 * Resolves if the application sees every record on another connection. Rejects at the first failure: INVALID_ARGUMENT
 * unless the answer is true, TIMEOUT without an answer, and UNAVAILABLE if `isVisible` throws. None is retryable.
 */
export async function checkVisible(records: readonly SavedRecord[], options: VisibilityOptions): Promise<void> {
  for (let at = 0; at < records.length; at += VISIBILITY_CHECKS_MAX)
    await Promise.all(records.slice(at, at + VISIBILITY_CHECKS_MAX).map((record) => checkOne(record, options)));
}

function checkOne(record: SavedRecord, { clock, isVisible }: VisibilityOptions): Promise<void> {
  return new Promise((resolve, reject) => {
    const fail = (code: ErrorCode, problem: string, cause?: unknown): void => {
      const message = `record ${record.seq} of ${showTarget(record.target)} ${problem}`;
      reject(new ErrorAfterCommit(code, message, { definite: false, cause }));
    };
    const onAnswer = (answer: unknown): void => {
      if (answer === true) return resolve();
      fail(
        'INVALID_ARGUMENT',
        answer === false
          ? 'is not visible to another connection, so its write was not settled. Likely causes: a transaction around ' +
              'the write without client.transaction(), a task that was only queued, or a query that never ran'
          : `may be committed, but isVisible must return true or false, got ${show(answer)}`,
      );
    };
    const onError = (error: unknown): void =>
      fail('UNAVAILABLE', `may be committed, but isVisible failed: ${messageOf(error)}`, error);
    const cancelTimer = afterReading(clock, VISIBILITY_TIMEOUT_MS, () =>
      fail(
        'TIMEOUT',
        `may be committed, but isVisible did not answer within ${VISIBILITY_TIMEOUT_MS} ms. ` +
          'It may be waiting for a lock or a connection that an open transaction holds',
      ),
    );
    Promise.resolve(record).then(isVisible).finally(cancelTimer).then(onAnswer, onError);
  });
}
