import { Canceller } from '../../base/cancellation.ts';
import { sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { groupByHistory, isSameCluster, type NodeIdentity, nodeIdentityOf } from '../../model/identity.ts';
import { NO_SETS, type SetMap } from '../../model/sets.ts';
import type { Channel } from '../../rpc/client/channel.ts';
import { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { setMapFromWire, tableFromWire, versionToWire } from '../../rpc/codec/model.ts';
import { type GetRouteRequest, type GetRouteResponse, RouteServiceService } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { misdirected } from '../../rpc/misdirected.ts';
import { closedError } from '../errors.ts';
import type { ClientConfig } from '../options.ts';
import type { FetchWaits } from './route-refresh.ts';
import type { RoutingCache } from './table.ts';

/** A client in use asks one endpoint for its history this often, in turn. */
export const RECHECK_EVERY_MS = 5_000;
const RECHECK_TIMEOUT_MS = 2_000;
/** Each of a new client's two waits for silent endpoints takes at most this share of a call's timeout. */
const FIRST_WAIT_SHARE = 0.25;
/** With fewer endpoints, a history that has one of them cannot be outvoted. */
const OUTVOTING_ENDPOINTS_MIN = 3;

const WHOLE_ROUTE: GetRouteRequest = { routingVersion: undefined, setsVersion: 0n, strict: undefined };

interface Ballot {
  readonly address: string;
  readonly identity: NodeIdentity;
}

/** The connection to the set of the configured endpoints. */
interface Home {
  readonly cache: RoutingCache;
  channelTo(address: string): Channel;
}

/**
 * Decides whether a client may use a cluster when its endpoints lead to several histories, so that neither their order
 * nor timing chooses one. Each endpoint votes with the identity that it last reported, even while it is down.
 */
export class EndpointVote {
  /** Set while another history has more endpoints than the client's own. No reply may be used then. */
  refusal: SeqError | undefined;
  readonly #config: ClientConfig;
  readonly #sets: { readonly home: Home; readonly map: SetMap };
  readonly #endpoints: readonly string[];
  readonly #votes = new Map<string, Ballot>();
  readonly #asking = new Map<string, Promise<void>>();
  readonly #closing = new Canceller();
  #recheckAtMs = Number.POSITIVE_INFINITY;
  #recheckCount = 0;

  constructor(config: ClientConfig, sets: { readonly home: Home; readonly map: SetMap }) {
    this.#config = config;
    this.#sets = sets;
    this.#endpoints = [...new Set(config.endpoints)];
  }

  /**
   * Resolves if a new client may take its first table from this reply. Rejects with UNAVAILABLE if the endpoints show
   * several histories and this one has no majority of them, or if one of them shows its successor.
   */
  async admit(address: string, reply: GetRouteResponse, waits: FetchWaits): Promise<void> {
    const isOpen = this.#endpoints.length > 1 && this.#sets.home.cache.table === undefined;
    const identity = isOpen ? identityIn(reply) : undefined;
    if (identity === undefined) return;
    this.#votes.set(address, { address, identity });
    // A busy process would not read the votes in time. A stray or unrelated node does not list the other endpoints.
    if (!waits.isBusy || !listsAll(reply, this.#endpoints)) await this.#askOthers(reply, waits);
    if (this.#closing.aborted) throw closedError();
    const groups = this.#groups();
    const own = groups.find((group) => group.some((vote) => vote.address === address)) ?? [];
    if (groups.length > 1 && !this.#isMajority(own)) throw disagreementError(groups);
    if (own.some((vote) => vote.identity.formerClusterIds?.includes(identity.clusterId)))
      throw misdirected('cluster', `the node belongs to cluster ${identity.clusterId}, which a restore has replaced`);
    if (this.#endpoints.length >= OUTVOTING_ENDPOINTS_MIN)
      this.#recheckAtMs = this.#config.clock.nowMs() + RECHECK_EVERY_MS;
  }

  /** Call after every attempt. There is no timer, so an idle client sends nothing and lets its process exit. */
  recheckIfDue(): void {
    const nowMs = this.#config.clock.nowMs();
    if (nowMs < this.#recheckAtMs) return;
    this.#recheckAtMs = nowMs + RECHECK_EVERY_MS;
    void this.#recheck();
  }

  close(): void {
    this.#closing.abort(closedError());
  }

  /**
   * Connections are costly when many clients start together. So this first asks only enough endpoints for a majority,
   * and prefers AllocSvrs with sections, which the client will call anyway.
   */
  async #askOthers({ routing }: GetRouteResponse, { timeoutMs, hedgeMs }: FetchWaits): Promise<void> {
    const allocs = routing?.allocs.map(({ address }) => address) ?? [];
    const owners = new Set(routing?.runs.map(({ alloc }) => allocs[alloc - 1]));
    const rankOf = (address: string): number =>
      this.#votes.has(address) ? 3 : Number(allocs.includes(address)) + Number(owners.has(address));
    const endpoints = this.#endpoints.toSorted((one, other) => rankOf(other) - rankOf(one));
    const majority = endpoints.slice(this.#votes.size, Math.floor(endpoints.length / 2) + 1);
    const limitMs = FIRST_WAIT_SHARE * this.#config.timeoutMs;
    await this.#askUntilDecided(majority, { timeoutMs, waitMs: Math.min(hedgeMs, limitMs) });
    await this.#askUntilDecided(endpoints, { timeoutMs, waitMs: Math.min(timeoutMs / 2, limitMs) });
  }

  /** Resolves once a majority agrees, all these endpoints have answered or failed, or the wait is over. */
  async #askUntilDecided(
    addresses: readonly string[],
    { timeoutMs, waitMs }: { readonly timeoutMs: number; readonly waitMs: number },
  ): Promise<void> {
    const isDecided = (): boolean => this.#groups().some((group) => this.#isMajority(group));
    if (isDecided()) return;
    const waiting = new Canceller();
    const ask = async (address: string): Promise<void> => {
      await this.#ask(address, timeoutMs);
      if (isDecided()) waiting.abort(undefined);
    };
    await Promise.race([Promise.all(addresses.map(ask)), sleep(this.#config.clock, waitMs, waiting)]);
    waiting.abort(undefined);
  }

  async #recheck(): Promise<void> {
    const endpoints = this.#endpoints;
    await this.#ask(endpoints[this.#recheckCount++ % endpoints.length] ?? '', RECHECK_TIMEOUT_MS);
    if (this.#groups().length > 1)
      await Promise.all(endpoints.map((address) => this.#ask(address, RECHECK_TIMEOUT_MS)));
    const groups = this.#groups();
    const pin = this.#pin();
    // Without an endpoint, the client's cluster has merely moved to the other addresses of its routing table.
    const own = pin && groups.find((group) => isOneHistory([pin, ...group.map(({ identity }) => identity)]));
    const isOutvoted = own !== undefined && groups.some((group) => group.length > own.length);
    this.refusal = isOutvoted ? disagreementError(groups) : undefined;
  }

  /** Updates the vote of an endpoint. Concurrent callers share one request. */
  #ask(address: string, timeoutMs: number): Promise<void> {
    return this.#asking.getOrInsertComputed(address, () =>
      this.#updateVote(address, timeoutMs).finally(() => this.#asking.delete(address)),
    );
  }

  async #updateVote(address: string, timeoutMs: number): Promise<void> {
    try {
      const identity = await this.#identityAt(address, timeoutMs);
      if (identity !== undefined) this.#votes.set(address, { address, identity });
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      // The `cluster` option excludes this node.
      if (error.misdirected === 'cluster') this.#votes.delete(address);
    }
  }

  async #identityAt(address: string, timeoutMs: number): Promise<NodeIdentity | undefined> {
    const { home } = this.#sets;
    const fetch = (channel: Channel, request: GetRouteRequest): Promise<GetRouteResponse> =>
      channel.call(RouteServiceService.getRoute, request, { timeoutMs, signal: this.#closing });
    const pin = this.#pin();
    if (pin === undefined) return identityIn(await fetch(home.channelTo(address), WHOLE_ROUTE));
    try {
      // The call names the client's history, so a node that accepts it need not send its table.
      const request = { ...WHOLE_ROUTE, routingVersion: versionToWire(home.cache.version) };
      return identityIn(await fetch(home.channelTo(address), request)) ?? pin;
    } catch (error) {
      if (!(error instanceof SeqError) || error.misdirected === undefined) throw error;
    }
    // Any other node tells its identity only to a caller that does not name that history.
    const { clock, wire, cluster } = this.#config;
    const unpinned = new ChannelPool({ clock, wire, isUnref: true, targetAt: () => ({ cluster }) });
    return identityIn(await fetch(unpinned.to(address), WHOLE_ROUTE).finally(() => unpinned.close()));
  }

  #pin(): NodeIdentity | undefined {
    const { home, map } = this.#sets;
    return home.cache.table && nodeIdentityOf(home.cache.table, map);
  }

  #groups(): Ballot[][] {
    const { cluster } = this.#config;
    const counts = ({ identity }: Ballot): boolean => cluster === undefined || isSameCluster(cluster, identity);
    return groupByHistory([...this.#votes.values()].filter(counts), ({ identity }) => identity);
  }

  #isMajority(group: readonly Ballot[]): boolean {
    return 2 * group.length > this.#endpoints.length;
  }
}

/** Returns `undefined` if the reply has no whole table, or one without a cluster id. */
function identityIn({ routing, sets }: GetRouteResponse): NodeIdentity | undefined {
  return routing && nodeIdentityOf(tableFromWire(routing), sets === undefined ? NO_SETS : setMapFromWire(sets));
}

function listsAll({ routing }: GetRouteResponse, endpoints: readonly string[]): boolean {
  const nodes = routing === undefined ? [] : [...routing.allocs, ...routing.stores];
  return endpoints.every((endpoint) => nodes.some(({ address }) => address === endpoint));
}

function isOneHistory(identities: readonly NodeIdentity[]): boolean {
  return groupByHistory(identities, (identity) => identity).length === 1;
}

function disagreementError(groups: readonly (readonly Ballot[])[]): SeqError {
  const ids = groups.map(([first]) => first?.identity.clusterId);
  const clusters = groups.map((group, at) => `${ids[at]} at ${group.map(({ address }) => address).join(', ')}`);
  const advice =
    new Set(ids).size === ids.length
      ? 'Correct the endpoints or set the cluster option'
      : "One was bootstrapped again on an empty data directory. Find it with 'seqctl cluster status' and stop it";
  return misdirected(
    'cluster',
    `the endpoints belong to different clusters (${clusters.join('; ')}), so numbers could repeat. ` +
      `${advice}, then restart this client`,
  );
}
