import { assert } from '../base/assert.js';
import type { Calls } from './calls.js';
import type { SetConnections } from './routing/set.js';
import type { Subscriptions } from './transport/watch.js';

/** What lies beneath the public API of a SeqClient. A gateway needs it to relay tables and the owners' own answers. */
export interface ClientParts {
  readonly sets: SetConnections;
  readonly calls: Calls;
  readonly subscriptions: Subscriptions;
}

const PARTS = new WeakMap<object, ClientParts>();

export function setParts(client: object, parts: ClientParts): void {
  PARTS.set(client, parts);
}

export function partsOf(client: object): ClientParts {
  const parts = PARTS.get(client);
  assert(parts !== undefined, 'a SeqClient has parts');
  return parts;
}
