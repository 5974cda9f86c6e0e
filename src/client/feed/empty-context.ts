import { AsyncResource } from 'node:async_hooks';

/** The symbols under which a resource holds the values of AsyncLocalStorage, with --no-async-context-frame or not. */
const CONTEXT_SYMBOLS: readonly unknown[] = ['kResourceStore', 'context_frame'];
const ROOT = newEmptyResource();

/** Runs a call that serves many callers, so it must not see the tenant or the transaction of any of them. */
export function runInEmptyContext<Result>(call: () => Result): Result {
  // Each call gets its own resource, because with that flag enterWith() leaves its value there.
  return ROOT.runInAsyncScope(() => new AsyncResource('seqsvr.feed').runInAsyncScope(call));
}

/** A request may be the first to import this module, and Node has no public way to leave that request's context. */
function newEmptyResource(): AsyncResource {
  const resource = new AsyncResource('seqsvr.feed');
  for (const symbol of Object.getOwnPropertySymbols(resource))
    if (CONTEXT_SYMBOLS.includes(symbol.description)) Reflect.deleteProperty(resource, symbol);
  return resource;
}
