import { lookup } from 'node:dns/promises';
import { budgetOf, systemClock } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { ownAddresses } from '../../daemon/own-address.ts';
import { bareHostOf, isDialable, isLoopback, isWildcard } from '../../model/address.ts';
import type { Channel, ChannelCallOptions, DialOptions } from '../../rpc/client/channel.ts';
import type { Dialer } from '../../rpc/client/channel-pool.ts';
import { AdminServiceService as Admin } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { type GetRouteResponse, RouteServiceService as Route } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { leaderAddressIn } from '../../store/client/retry.ts';
import { LocalServiceService as Local } from '../../rpc/gen/seqsvr/v1/local.ts';

const ROUTE_REQUEST = { setsVersion: 0n };

interface LocalNode {
  readonly cluster: string;
  /** Only a node with TLS has one, and gives it to an administrator. */
  readonly token: string | undefined;
}

/**
 * Lets discovery resolve the main port of a `serve` on this machine to its store, which `plain` dials on loopback
 * without TLS.
 */
export function withLocalStore({ wire, plain }: Readonly<Record<'wire' | 'plain', Dialer>>): Dialer {
  /** The node of each loopback port that was found. */
  const nodes = new Map<string, LocalNode>();
  return { channel: (dial) => channelTo(dial, nodes.get(dial.address)), storeBehind };

  function channelTo(dial: DialOptions, node: LocalNode | undefined): Channel {
    if (node === undefined) return wire.channel(dial);
    const target = () => ({ cluster: dial.target?.().cluster ?? node.cluster });
    return plain.channel({ ...dial, target, token: () => node.token });
  }

  async function storeBehind(gateway: Channel, options: ChannelCallOptions): Promise<string | undefined> {
    const leftMs = budgetOf(options.timeoutMs, systemClock);
    const rest = (): ChannelCallOptions => ({ ...options, timeoutMs: leftMs() });
    if (!(await isThisMachine(gateway.address))) return undefined;
    const refusal = await gateway.call(Admin.getStatus, {}, rest()).then(() => undefined, refusalOf);
    // Any other gateway lacks the method.
    if (refusal === undefined || refusal.code === 'PROTOCOL') return undefined;
    const address = leaderAddressIn(refusal);
    if (address === undefined || !isLoopback(address)) throw refusal;
    const granted = await gateway.call(Local.getLocalToken, {}, rest()).catch(refusalOf);
    // Only an administrator is answered. The routing table names the cluster too, but only once the node serves.
    const { clusterId: cluster, token } =
      granted instanceof SeqError
        ? {
            clusterId: (await gateway.call(Route.getRoute, ROUTE_REQUEST, rest())).routing?.clusterId,
            token: undefined,
          }
        : granted;
    if (!cluster) return undefined;
    const node = { cluster, token };
    const own = await routeOf(channelTo({ address, clock: systemClock }, node), rest());
    // A cluster that was restored from this one accepts its id too.
    if (own?.routing?.clusterId !== cluster) return undefined;
    for (const port of [{ address }, ...own.routing.stores, ...own.routing.allocs])
      if (isDialable(port.address) && isLoopback(port.address)) nodes.set(port.address, node);
    return address;
  }
}

/** Asks once, and closes the channel. Behind a container's published port, the store's port is closed or another's. */
async function routeOf(store: Channel, options: ChannelCallOptions): Promise<GetRouteResponse | undefined> {
  try {
    return await store.call(Route.getRoute, ROUTE_REQUEST, options);
  } catch (error) {
    if (!SeqError.is(error) || ['TIMEOUT', 'UNAUTHENTICATED'].includes(error.code)) throw error;
    return undefined;
  } finally {
    store.close();
  }
}

/** A copy of a remote node's directory has the same cluster id, so the id alone is not enough. */
async function isThisMachine(endpoint: string): Promise<boolean> {
  if (isLoopback(endpoint) || isWildcard(endpoint)) return true;
  const found = await lookup(bareHostOf(endpoint), { all: true }).catch(() => []);
  const own = ownAddresses().map(({ address }) => address);
  return found.some(({ address }) => address.startsWith('127.') || own.includes(address));
}
