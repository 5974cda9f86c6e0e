import { budgetOf, type Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { GATEWAY_ID } from '../model/routing.ts';
import type { ChannelCallOptions } from '../rpc/client/channel.ts';
import type { ChannelPool } from '../rpc/client/channel-pool.ts';
import { AdminServiceService as Admin, type GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.ts';
import { type GetRouteResponse, RouteServiceService as Route } from '../rpc/gen/seqsvr/v1/seq.ts';

// Every inspection of a cluster begins with one of these calls. If a gateway answers, they look for its store.

type DiscoveryOptions = ChannelCallOptions & { readonly pool: ChannelPool; readonly clock: Clock };

/** Asks one node for its status. Throws a SeqError. */
export async function discoverStatus(address: string, options: DiscoveryOptions): Promise<GetStatusResponse> {
  const { pool, clock, timeoutMs, signal } = options;
  const leftMs = budgetOf(timeoutMs, clock);
  const channel = pool.to(address);
  try {
    return await channel.call(Admin.getStatus, {}, { timeoutMs, signal });
  } catch (error) {
    const isGateway = SeqError.is(error, 'NOT_LEADER');
    if (!isGateway || !(await pool.resolveGateway(channel, { timeoutMs: leftMs(), signal }))) throw error;
    return pool.to(address).call(Admin.getStatus, {}, { timeoutMs: leftMs(), signal });
  }
}

/**
 * Asks one node for its routing table and set map. With `acceptsGateway`, a gateway's own reply is enough.
 * Throws a SeqError.
 */
export async function discoverRoute(
  address: string,
  options: DiscoveryOptions & { readonly acceptsGateway?: boolean },
): Promise<GetRouteResponse> {
  const { pool, clock, timeoutMs, signal } = options;
  const leftMs = budgetOf(timeoutMs, clock);
  const channel = pool.to(address);
  const reply = await channel.call(Route.getRoute, { setsVersion: 0n }, { timeoutMs, signal });
  const needsStore = reply.routing?.allocs[0]?.id === GATEWAY_ID && options.acceptsGateway !== true;
  if (!needsStore || !(await pool.resolveGateway(channel, { timeoutMs: leftMs(), signal }))) return reply;
  return pool.to(address).call(Route.getRoute, { setsVersion: 0n }, { timeoutMs: leftMs(), signal });
}
