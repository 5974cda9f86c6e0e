import { isGeneratorObject, isPromise } from 'node:util/types';
import { SeqError } from '../../base/errors.ts';
import { RolledBack } from '../errors.ts';

const RULE = 'save must commit the record before it returns or resolves';

/** How many levels of returned arrays, sets and maps are searched for promises. */
const NESTING_MAX = 3;
/** A collection with more items than this and no promise is searched only once. */
const SEARCHED_AGAIN_MAX = 1_000;

/** The application's own tables, such as the Map that `db.set(id, row)` returns from every write. */
const tables = new WeakSet<object>();

/**
 * Looks at what a `save` has resolved with, and returns a promise if that still holds running work, as the result of
 * `seqs.map(async ...)` does. Throws INVALID_ARGUMENT for a function, an iterator or an observable, which may
 * never run.
 */
export function pendingWorkOf(result: unknown): Promise<void> | undefined {
  const items: readonly unknown[] = Array.isArray(result) ? result : [result];
  if (items.some((item) => hasMethod(item, 'then') || holdsPromise(item, 1))) return awaitAll(items);
  for (const item of items) checkHasRun(item);
  return undefined;
}

async function awaitAll(items: readonly unknown[]): Promise<void> {
  for (const item of await Promise.allSettled(items.map((each) => finish(each, 1)))) {
    // The rollback of one item says nothing about the others, so it must not cancel their numbers.
    if (item.status === 'rejected') throw RolledBack.is(item.reason) ? item.reason.cause : item.reason;
    checkHasRun(item.value);
  }
}

/**
 * Awaits an item, and the promises in its lists. Another `then` in there may belong to a query that has already run.
 */
async function finish(item: unknown, depth: number): Promise<unknown> {
  const value = await item;
  if (!isCollection(value) || !holdsPromise(value, depth)) return value;
  const inner = [...value.values()].filter((each) => holdsPromise(each, depth + 1));
  for (const outcome of await Promise.allSettled(inner.map((each) => finish(each, depth + 1))))
    if (outcome.status === 'rejected') throw outcome.reason;
  return value;
}

function holdsPromise(value: unknown, depth: number): boolean {
  return countPlainItems(value, depth) === undefined;
}

/** Returns how many nested items it has searched, or `undefined` at the first promise. */
function countPlainItems(value: unknown, depth: number): number | undefined {
  if (typeof value !== 'object') return 0;
  if (isPromise(value)) return undefined;
  if (depth >= NESTING_MAX || !isCollection(value) || tables.has(value)) return 0;
  let count = 0;
  for (const item of value.values()) {
    const innerCount = countPlainItems(item, depth + 1);
    if (innerCount === undefined) return undefined;
    count += 1 + innerCount;
  }
  if (count > SEARCHED_AGAIN_MAX) tables.add(value);
  return count;
}

function isCollection(value: unknown): value is unknown[] | Set<unknown> | Map<unknown, unknown> {
  return Array.isArray(value) || value instanceof Set || value instanceof Map;
}

function checkHasRun(value: unknown): void {
  const kind = lazyKindOf(value);
  if (kind === undefined) return;
  // A save may also return an undo function or a cursor after its commit, so the error is not definite.
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${RULE}, but it returned ${kind}, which nothing runs. If the record is committed, return nothing`,
    { definite: false },
  );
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
