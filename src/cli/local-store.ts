import { lookup } from 'node:dns/promises';
import { networkInterfaces } from 'node:os';
import { refusalOf, SeqError } from '../base/errors.js';
import { bareHostOf, isDialable, isLoopback, isWildcard } from '../model/address.js';
import { GATEWAY_ID } from '../model/routing.js';
import type { Channel, ChannelCallOptions, DialOptions } from '../rpc/client/channel.js';
import type { Dialer } from '../rpc/client/channel-pool.js';
import { AdminServiceService as Admin } from '../rpc/gen/seqsvr/v1/admin.js';
import { type GetRouteResponse, RouteServiceService as Route } from '../rpc/gen/seqsvr/v1/seq.js';
import { leaderAddressIn } from '../store/client/retry.js';
import { budgetOf } from './connection.js';

const ROUTE_REQUEST = { setsVersion: 0n };

/**
 * Redirects a channel from the main port of a `serve` on this machine to its store, which `plain` dials on loopback
 * without TLS. Every command first asks for a routing table or a status, and the reply reveals such a port, so other
 * nodes get no extra call.
 */
export function withLocalStore({ wire, plain }: Readonly<Record<'wire' | 'plain', Dialer>>): Dialer {
  const plainAddresses = new Set<string>();
  return { channel: (dial) => (plainAddresses.has(dial.address) ? plain.channel(dial) : redirectable(dial)) };

  function redirectable(dial: DialOptions): Channel {
    const channel = wire.channel(dial);
    const call = channel.call.bind(channel);
    channel.call = async (method, request, options) => {
      const leftMs = budgetOf(options.timeoutMs, dial.clock);
      const rest = (): ChannelCallOptions => ({ ...options, timeoutMs: leftMs() });
      const reply = call(method, request, options);
      const isGateway = await reply.then(
        (response) =>
          method.path === Route.getRoute.path && (response as GetRouteResponse).routing?.allocs[0]?.id === GATEWAY_ID,
        (error: unknown) => method.path === Admin.getStatus.path && SeqError.is(error, 'NOT_LEADER'),
      );
      const store = isGateway && (await isThisMachine(dial.address)) ? await dialStore(dial, call, rest) : undefined;
      if (store === undefined) return reply;
      redirect(channel, store);
      return store.call(method, request, rest());
    };
    return channel;
  }

  /** Behind a container's published port, the store's port is closed or belongs to another cluster. */
  async function dialStore(
    dial: DialOptions,
    call: Channel['call'],
    rest: () => ChannelCallOptions,
  ): Promise<Channel | undefined> {
    const refusal = await call(Admin.getStatus, {}, rest()).then(() => undefined, refusalOf);
    // Any other gateway lacks the method.
    if (refusal === undefined || refusal.code === 'PROTOCOL') return undefined;
    const address = leaderAddressIn(refusal);
    if (address === undefined || !isLoopback(address)) throw refusal;
    const cluster = (await call(Route.getRoute, ROUTE_REQUEST, rest())).routing?.clusterId;
    const store = plain.channel({ ...dial, address, target: () => ({ cluster: dial.target?.().cluster ?? cluster }) });
    const own = await store.call(Route.getRoute, ROUTE_REQUEST, rest()).catch((error: unknown) => {
      store.close();
      if (!SeqError.is(error) || error.code === 'TIMEOUT') throw error;
    });
    // A cluster that was restored from this one accepts its id too.
    if (!cluster || own?.routing?.clusterId !== cluster) {
      store.close();
      return undefined;
    }
    for (const node of [...own.routing.stores, ...own.routing.allocs])
      if (isDialable(node.address) && isLoopback(node.address)) plainAddresses.add(node.address);
    return store;
  }
}

function redirect(channel: Channel, store: Channel): void {
  const close = channel.close.bind(channel);
  channel.call = store.call.bind(store);
  channel.serverStream = store.serverStream.bind(store);
  channel.close = () => {
    close();
    store.close();
  };
}

/** A copy of a remote node's directory has the same cluster id, so the id alone is not enough. */
async function isThisMachine(endpoint: string): Promise<boolean> {
  if (isLoopback(endpoint) || isWildcard(endpoint)) return true;
  const found = await lookup(bareHostOf(endpoint), { all: true }).catch(() => []);
  const own = Object.values(networkInterfaces()).flatMap((entries = []) => entries.map(({ address }) => address));
  return found.some(({ address }) => address.startsWith('127.') || own.includes(address));
}
