import { SeqError } from '../../base/errors.ts';
import { contextFile, readContexts } from '../connect/contexts.ts';
import type { Output } from '../print/output.ts';

/** A change of the stores' addresses. */
interface AddressChange {
  /** All members before the change. */
  readonly before: readonly { readonly address: string }[];
  readonly removed?: string | undefined;
  readonly added?: string | undefined;
}

/** Names the saved contexts that a change of members has outdated, each with the command that updates it. */
export function reportOutdatedContexts(output: Output, change: AddressChange): void {
  try {
    for (const [name, { endpoints = '' }] of Object.entries(readContexts(contextFile()).contexts)) {
      const updated = updatedEndpoints(endpoints, change);
      if (updated !== undefined)
        output.talk(
          `the context ${name} is outdated: run "seqctl config set-context ${name} --endpoints '${updated}'"`,
        );
    }
  } catch (error) {
    // The members have changed already, so the command has succeeded.
    if (!SeqError.is(error)) throw error;
    output.talk(`warning: ${error.message}`);
  }
}

/**
 * Returns the endpoints that a context needs after a change, or `undefined` if it needs none. A context that names no
 * member belongs to another cluster, or reaches this one through a gateway or a name of all stores.
 */
export function updatedEndpoints(endpoints: string, { before, removed, added }: AddressChange): string | undefined {
  const saved = endpoints.split(',').map((endpoint) => endpoint.trim());
  const old = before.map(({ address }) => address);
  if (!saved.some((endpoint) => old.includes(endpoint))) return undefined;
  const kept = saved.filter((endpoint) => endpoint !== removed || removed === added);
  if (kept.length === saved.length && (added === undefined || saved.includes(added))) return undefined;
  const members = [...old.filter((address) => address !== removed), ...(added === undefined ? [] : [added])];
  return [...new Set([...kept, ...members])].join();
}
