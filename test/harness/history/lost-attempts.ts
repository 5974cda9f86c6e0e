import { ATTEMPT_MAX_MS } from '../../../src/client/retry.ts';
import type { AnyOperation } from '../../../src/verify/history.ts';

/**
 * Adds a `next` with an unknown outcome for each attempt that may have timed out during a slow `next`. On a busy
 * machine that happens without any fault, and an exact `current` may then return the number that the lost attempt took.
 */
export function withLostAttempts(operations: readonly AnyOperation[]): AnyOperation[] {
  const outcome = { type: 'unknown', error: 'an attempt may have timed out' } as const;
  const lost = operations.flatMap((operation) => {
    if (operation.call !== 'next' || operation.outcome.type === 'refused') return [];
    const length = Math.floor((operation.returnedNs - operation.invokedNs) / 1e6 / ATTEMPT_MAX_MS);
    return Array.from({ length }, () => ({ ...operation, outcome }));
  });
  return [...operations, ...lost];
}
