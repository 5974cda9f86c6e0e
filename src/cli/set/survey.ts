import { invalid, SeqError } from '../../base/errors.ts';
import { servedKeySlotsOf } from '../../model/keys.ts';
import type { RoutingTable } from '../../model/routing.ts';
import { NO_SETS, type SetEntry } from '../../model/sets.ts';
import { setMapFromWire, tableFromWire } from '../../rpc/codec/model.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { RouteServiceService as Route } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { bestOf, type StoreFinder } from '../../admin/store-finder.ts';
import type { SetAnswer, SetReport } from './plan.ts';

/** The shortest timeout for one set, and its share of the remaining time if that is more. */
const SET_LIMIT_MIN_MS = 3_000;
const SET_SHARE = 1 / 3;
/** How many sets are called concurrently. */
const SETS_AT_ONCE = 16;

/** The timeout for one set. An unreachable set leaves time for the others, and a longer --timeout helps a slow one. */
export function setLimitMsOf(leftMs: number): number {
  return Math.max(SET_LIMIT_MIN_MS, Math.floor(leftMs * SET_SHARE));
}

/**
 * Asks a set's leader who the set is. Throws UNAVAILABLE if none of its stores is a member yet, and INVALID_ARGUMENT if
 * the addresses lead to several clusters, none of which has a majority.
 */
export async function fetchSetReport(finder: StoreFinder): Promise<SetReport & { readonly table: RoutingTable }> {
  const stores = await finder.search().catch((error: unknown) => {
    throw SeqError.is(error) && error.misdirected === 'cluster' ? invalid(error.message) : error;
  });
  const addresses = stores.map(({ address }) => address).join(', ');
  const best = bestOf(stores);
  if (best === undefined)
    throw new SeqError('UNAVAILABLE', `no store is a member of a cluster yet (${addresses})`, { definite: true });
  const { clusterId } = best.status;
  return finder.callLeader(async (channel, options) => {
    const { sets, isRehearsal = false } = await channel.call(Placement.getSets, {}, options);
    const { routing } = await channel.call(Route.getRoute, { setsVersion: 0n }, options);
    if (routing === undefined)
      throw new SeqError('PROTOCOL', `the leader of cluster ${clusterId} sent no routing table`);
    const table = tableFromWire(routing);
    return {
      clusterId,
      foundingId: table.foundingId,
      lineage: table.formerClusterIds ?? [],
      isRehearsal,
      firstUid: table.geometry.firstUid,
      lastUid: table.geometry.lastUid,
      stores: best.store.members.map(({ address }) => address),
      servesKeys: servedKeySlotsOf(table) !== undefined,
      map: sets === undefined || sets.version === 0n ? NO_SETS : setMapFromWire(sets),
      table,
    };
  });
}

/** Asks the cluster at the seeds of each entry. A set that fails has its error in its answer. */
export function surveySets(finder: StoreFinder, entries: readonly SetEntry[]): Promise<SetAnswer[]> {
  return forEachSet(entries, async (entry) => {
    try {
      const report = await fetchSetReport(finder.elsewhere(entry.seeds, setLimitMsOf(finder.leftMs)));
      return { entry, report, error: '' };
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      return { entry, report: undefined, error: error.message };
    }
  });
}

/** Calls `act` for every entry, a few at a time, and returns the results in order. */
export async function forEachSet<Result>(
  entries: readonly SetEntry[],
  act: (entry: SetEntry) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let from = 0; from < entries.length; from += SETS_AT_ONCE)
    results.push(...(await Promise.all(entries.slice(from, from + SETS_AT_ONCE).map(act))));
  return results;
}
