import { inspect } from 'node:util';

/** A broken invariant: a bug in this program, never a bad request. Only main may catch it. */
export class InvariantError extends Error {
  override readonly name = 'InvariantError';
}

/** Throws InvariantError unless `condition` holds. `why` states the invariant. */
export function assert(condition: boolean, why: string): asserts condition {
  if (!condition) throw new InvariantError(why);
}

/** Ends an exhaustive switch over a union, so that an unhandled variant fails to compile. */
export function unreachable(value: never): never {
  throw new InvariantError(`unreachable: ${inspect(value)}`);
}
