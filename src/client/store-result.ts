import { SeqError } from '../base/errors.js';
import { RolledBack } from './errors.js';

/**
 * Looks at what a `store` has resolved with, and returns a promise if that still holds running work, as the result of
 * `seqs.map(async ...)` does. Throws INVALID_ARGUMENT if it is work that runs only when its receiver starts it.
 */
export function pendingWorkOf(result: unknown): Promise<void> | undefined {
  if (!Array.isArray(result)) checkHasRun(result);
  else if (result.some((item) => hasMethod(item, 'then'))) return awaitAll(result);
  else result.forEach(checkHasRun);
  return undefined;
}

async function awaitAll(items: readonly unknown[]): Promise<void> {
  for (const item of await Promise.allSettled(items)) {
    // The rollback of one item says nothing about the others, so it must not cancel their numbers.
    if (item.status === 'rejected') throw RolledBack.is(item.reason) ? item.reason.cause : item.reason;
    checkHasRun(item.value);
  }
}

function checkHasRun(value: unknown): void {
  const kind = lazyKindOf(value);
  if (kind === undefined) return;
  const rule = 'store must commit the record before it returns or resolves';
  throw new SeqError('INVALID_ARGUMENT', `${rule}, but it returned ${kind}, which nothing runs`, { definite: false });
}

function lazyKindOf(value: unknown): string | undefined {
  if (typeof value === 'function') return 'a function';
  if (hasMethod(value, 'next') && hasMethod(value, 'return')) return 'a generator';
  return hasMethod(value, 'subscribe') && hasMethod(value, 'pipe') ? 'an observable' : undefined;
}

function hasMethod(value: unknown, name: string): boolean {
  return typeof value === 'object' && value !== null && typeof Reflect.get(value, name) === 'function';
}
