import { reasonFor } from '../../model/audit-reason.ts';
import type { AllocId } from '../../model/ids.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { fetchArbiter } from '../connect/session.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';

/** The whole audit trail. */
const HISTORY_LIMIT = 500;

/**
 * Removes an AllocSvr, and then its entry. The stores need a request for each step, and keep the entry of one that
 * still owns sections. `note` goes to the audit trail. Throws the leader's error.
 */
export async function removeAlloc(
  finder: StoreFinder,
  { name, note }: { readonly name: AllocId; readonly note: string },
): Promise<void> {
  const request = { allocId: name, reason: reasonFor(`remove ${name}`, note) };
  const send = () => finder.callLeader((channel, options) => channel.call(Placement.removeAlloc, request, options));
  await send();
  const { allocs } = await fetchArbiter(finder);
  if (allocs.some(({ id, state }) => id === name && state === 'gone')) await send();
}

/** Returns the names of the AllocSvrs whose removal is still in the audit trail. */
export async function fetchRemovedAllocs(finder: StoreFinder): Promise<string[]> {
  const { records } = await finder.callLeader((channel, options) =>
    channel.call(Placement.getHistory, { limit: HISTORY_LIMIT }, options),
  );
  return records.flatMap(
    ({ kind, reason }) => (kind === 'removeAlloc' && /\bremove ([\w.-]+)/.exec(reason)?.[1]) || [],
  );
}
