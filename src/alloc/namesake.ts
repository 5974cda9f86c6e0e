import type { Clock } from '../base/clock.ts';
import { refusalOf, SeqError } from '../base/errors.ts';
import type { RoutingTable } from '../model/routing.ts';
import { probeAlloc } from '../rpc/client/alloc-probe.ts';
import { type FindNamesakeResponse, StoreServiceService } from '../rpc/gen/seqsvr/v1/store.ts';
import type { Transport } from '../rpc/transport.ts';
import type { StoreClient } from '../store/client/client.ts';
import type { StoreCall } from '../store/client/retry.ts';
import { NameInUseError } from './registration.ts';

/** Without an answer in this time, the address counts as this process's own. */
const ASK_LIMIT_MS = 1_000;
/** The limit of a second attempt, on a network that is too slow for the first. */
const SLOW_ASK_LIMIT_MS = 3_000;

interface NamesakeOptions {
  readonly id: string;
  /** The advertised `host:port`. */
  readonly address: string;
  readonly store: Pick<StoreClient, 'route'>;
  readonly clock: Clock;
  readonly wire: Pick<Transport, 'channel'>;
}

/**
 * Asks whether another incarnation of this AllocSvr answers at its advertised address, as the original of a cloned
 * machine does. Throws NameInUseError if that one serves, UNAVAILABLE if it drains or lacks a lease, or the errors of
 * the stores. Call it BEFORE registering: until then, this process answers no call that names a cluster.
 */
export async function requireNoNamesake(options: NamesakeOptions, call: StoreCall): Promise<void> {
  const { id, address, store, clock, wire } = options;
  const table = await store.route(call);
  if (table?.clusterId === undefined || !table.allocs.some((alloc) => alloc.id === id)) return;
  for (const timeoutMs of [ASK_LIMIT_MS, SLOW_ASK_LIMIT_MS]) {
    const [direct, replies] = await Promise.all([
      // Without `via`, the transport would connect to this process.
      probeAlloc({ id, address, via: address, table, clock, wire }, { ...call, timeoutMs: ASK_LIMIT_MS }),
      askStores(options, table, { ...call, timeoutMs }),
    ]);
    const found = [direct, ...replies.map(({ isServing }) => isServing)];
    if (found.includes(true)) throw new NameInUseError(`another ${id} already serves at ${address}`);
    if (found.includes(false))
      throw new SeqError('UNAVAILABLE', `waiting for another ${id} at ${address} to stop`, { definite: true });
    // Silence means nothing until the network works, and a lone follower may be on this machine.
    if (replies.length !== 1 || replies[0]?.isLeader || table.stores.length === 1) return;
  }
  throw new SeqError('UNAVAILABLE', 'only one store answers, and it does not lead', { definite: true });
}

/** A clone may resolve its host name to itself, so the stores ask too. Leaves out those that do not answer. */
async function askStores(
  { id, address, clock, wire }: NamesakeOptions,
  table: RoutingTable,
  call: StoreCall,
): Promise<FindNamesakeResponse[]> {
  const replies = table.stores.map((store) => {
    const channel = wire.channel({ address: store.address, clock, target: () => ({ cluster: table.clusterId }) });
    return channel
      .call(StoreServiceService.findNamesake, { allocId: id, address }, call)
      .catch(refusalOf)
      .finally(() => channel.close());
  });
  return (await Promise.all(replies)).flatMap((reply) => (reply instanceof SeqError ? [] : [reply]));
}
