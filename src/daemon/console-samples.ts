import type { AllocServer } from '../alloc/server.ts';
import { type Clock, sleep } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { consoleAddressOf, DECISIONS_MAX, type Sample } from '../console/overview.ts';
import { isDialable } from '../model/address.ts';
import { nodeIdentityOf } from '../model/identity.ts';
import type { RoutingTable } from '../model/routing.ts';
import { ChannelPool } from '../rpc/client/channel-pool.ts';
import { ConsoleServiceService } from '../rpc/gen/seqsvr/v1/console.ts';
import type { Transport } from '../rpc/transport.ts';
import type { StoreServer } from '../store/server.ts';
import { wasRemoved } from '../store/state/lift.ts';
import { fetchStatuses, type QueryOptions } from '../admin/cluster-health.ts';
import { fetchSighting, judgeHistories, withHistories } from '../admin/histories.ts';

/** How long a node may take to report its status to the console. */
const STATUS_LIMIT_MS = 1_000;
/** Limits the concurrent status calls, because hundreds of TLS handshakes at once would delay Raft's heartbeats. */
const STATUS_CALLS_MAX = 32;
/** Concurrent calls start this far apart, so that neither they nor their replies add up to one long turn. */
const STATUS_CALL_GAP_MS = 5;
/** The console's connections to other nodes are closed after this long without a viewer. */
const IDLE_LIMIT_MS = 60_000;

/** Calls `ask` for each of `addresses`, which must belong to the cluster if it has an id. Sorts by address. */
export type QueryNodes = <Answer extends { readonly address: string }>(
  cluster: Pick<RoutingTable, 'clusterId'>,
  addresses: readonly string[],
  ask: (address: string, options: QueryOptions) => Promise<Answer[]>,
) => Promise<Answer[]>;

export function nodeQueries(clock: Clock, wire: Transport | undefined): { readonly query: QueryNodes; close(): void } {
  const pool = new ChannelPool({ clock, wire });
  let cancelIdleTimer = (): void => undefined;
  return {
    query: async ({ clusterId }, addresses, ask) => {
      cancelIdleTimer();
      cancelIdleTimer = clock.after(IDLE_LIMIT_MS, () => pool.keepOnly(new Set()));
      const wanted = new Set(addresses.filter(isDialable));
      pool.setCluster(clusterId);
      pool.keepOnly(wanted);
      const queue = wanted.values();
      const answers: Awaited<ReturnType<typeof ask>> = [];
      const work = async (index: number): Promise<void> => {
        await sleep(clock, index * STATUS_CALL_GAP_MS);
        for (const address of queue) answers.push(...(await ask(address, { pool, clock, timeoutMs: STATUS_LIMIT_MS })));
      };
      await Promise.all(Array.from({ length: Math.min(wanted.size, STATUS_CALLS_MAX) }, (_, index) => work(index)));
      return answers.sort((one, other) => one.address.localeCompare(other.address));
    },
    close: () => {
      cancelIdleTimer();
      pool.close();
    },
  };
}

/**
 * Samples the cluster for a store's console. Routes and decisions come from its own replica, so no leader is needed.
 */
export async function storeSample(server: Pick<StoreServer, 'node'> | undefined, query: QueryNodes): Promise<Sample> {
  const table = server?.node.state.table();
  if (server === undefined || table === undefined)
    throw new SeqError('UNAVAILABLE', 'this store is starting or waiting to join');
  const { node } = server;
  const allocs = node.state.allocs.filter((alloc) => !wasRemoved(alloc));
  const addresses = [...table.stores, ...node.members.list(), ...allocs].map(({ address }) => address);
  const answers = await query(table, addresses, (address, options) => fetchStatuses([address], options));
  const inspection = await withHistories(
    { table, answers },
    // A query closes the connections that it does not list.
    {
      sight: (wanted) =>
        query({}, addresses, async (at, options) => (wanted.includes(at) ? fetchSighting(at, options) : [])),
    },
  );
  const decisions = node.state.audit
    .slice(-DECISIONS_MAX)
    .map(({ atMs, kind, reason, sectionCount }) => ({ atUnixMs: atMs, kind, reason, sectionCount }));
  // Sections may have moved during the queries.
  return { ...inspection, table: node.state.table() ?? table, decisions };
}

/** Samples an AllocSvr for its own console. The stores are queried only for their consoles and histories. */
export async function allocSample(
  server: Pick<AllocServer, 'node' | 'status'> | undefined,
  query: QueryNodes,
): Promise<Sample> {
  const table = server?.node.table;
  if (server === undefined || table === undefined)
    throw new SeqError('UNAVAILABLE', 'this AllocSvr has not received a routing table from the stores yet');
  const addresses = table.stores.map(({ address }) => address);
  const stores = await query({}, addresses, fetchSighting);
  const bounds = await query(table, addresses, askForConsole);
  const consoles = new Map(bounds.map(({ address, bound }) => [address, consoleAddressOf(address, bound)]));
  const storeLinks = table.stores.map(({ name, address }) => ({ name, address, adminAddress: consoles.get(address) }));
  const status = await server.status();
  const address = table.allocs.find(({ id }) => id === status.name)?.address ?? '';
  // The page needs no link to itself.
  const answers = [{ address, status: { ...status, adminAddress: undefined }, error: '' }];
  const identity = nodeIdentityOf(table, server.node.routing.sets);
  const sightings = identity === undefined ? [] : [{ address, table, identity }, ...stores];
  return { ...judgeHistories(sightings, [{ table, answers }]), decisions: [], storeLinks };
}

/** Returns nothing if the store does not respond or has no admin port. */
async function askForConsole(
  address: string,
  { pool, timeoutMs }: QueryOptions,
): Promise<{ address: string; bound: string }[]> {
  try {
    const { adminAddress } = await pool
      .to(address)
      .call(ConsoleServiceService.checkIn, { hasStopped: false }, { timeoutMs });
    return [{ address, bound: adminAddress }];
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}
