import { isGeneratorObject, isPromise } from 'node:util/types';
import { SeqError } from '../../base/errors.js';
import { RolledBack } from '../errors.js';

const RULE = 'store must commit the record before it returns or resolves';

/** How many levels of returned arrays, sets and maps are searched for promises. */
const NESTING_MAX = 3;

type Warn = (message: string) => void;

/**
 * Looks at what a `store` has resolved with, and returns a promise if that still holds running work, as the result of
 * `seqs.map(async ...)` does. Throws INVALID_ARGUMENT for a generator, whose body runs only when it is iterated.
 */
export function pendingWorkOf(result: unknown, warn: Warn): Promise<void> | undefined {
  const items: readonly unknown[] = Array.isArray(result) ? result : [result];
  if (items.some((item) => hasMethod(item, 'then') || itemsOf(item).length > 0)) return awaitAll(items, warn);
  for (const item of items) checkHasRun(item, warn);
  return undefined;
}

async function awaitAll(items: readonly unknown[], warn: Warn): Promise<void> {
  for (const item of await Promise.allSettled(items.map((each) => finish(each, 1)))) {
    // The rollback of one item says nothing about the others, so it must not cancel their numbers.
    if (item.status === 'rejected') throw RolledBack.is(item.reason) ? item.reason.cause : item.reason;
    checkHasRun(item.value, warn);
  }
}

/**
 * Awaits an item, and the promises in its lists. Another `then` in there may belong to a query that has already run.
 */
async function finish(item: unknown, depth: number): Promise<unknown> {
  const value = await item;
  const inner = depth < NESTING_MAX ? itemsOf(value).filter((each) => isPromise(each) || itemsOf(each).length > 0) : [];
  for (const outcome of await Promise.allSettled(inner.map((each) => finish(each, depth + 1))))
    if (outcome.status === 'rejected') throw outcome.reason;
  return value;
}

function itemsOf(value: unknown): readonly unknown[] {
  if (Array.isArray(value)) return value;
  return value instanceof Set || value instanceof Map ? [...value.values()] : [];
}

function checkHasRun(value: unknown, warn: Warn): void {
  const kind = lazyKindOf(value);
  if (kind === undefined) return;
  const message = `${RULE}, but it returned ${kind}, which nothing runs`;
  if (kind === 'a generator') throw new SeqError('INVALID_ARGUMENT', message, { definite: false });
  // A correct store may return an undo function, a cursor, or an observable that is already running.
  warn(`${message}. If the record is committed, return nothing to avoid this warning`);
}

function lazyKindOf(value: unknown): string | undefined {
  if (typeof value === 'function') return 'a function';
  if (hasMethod(value, 'next') && hasMethod(value, 'return'))
    return isGeneratorObject(value) ? 'a generator' : 'an iterator';
  return hasMethod(value, 'subscribe') && hasMethod(value, 'pipe') ? 'an observable' : undefined;
}

function hasMethod(value: unknown, name: string): boolean {
  return typeof value === 'object' && value !== null && typeof Reflect.get(value, name) === 'function';
}
