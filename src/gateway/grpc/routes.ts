import { SeqError } from '../../base/errors.ts';
import type { SetConnection, SetConnections } from '../../client/routing/set.ts';
import { type ClusterIdentity, identityOf, isSameCluster } from '../../model/identity.ts';
import { toUid } from '../../model/ids.ts';
import { gatewayTableOf } from '../../model/routing.ts';
import { setMapToWire, tableToWire } from '../../rpc/codec/model.ts';
import type { GetRouteRequest, GetRouteResponse } from '../../rpc/gen/seqsvr/v1/seq.ts';

/**
 * Shows a gateway's callers each set as if the gateway were its only node, so that a client which routes sends
 * everything here. A caller says which set it means by the cluster id in its headers. Without one it means the set of
 * the gateway's endpoints.
 */
export class GatewayRoutes {
  readonly #sets: SetConnections;
  readonly #address: string;

  /** `address` names the gateway in its tables. The Node client keeps to its own endpoints instead. */
  constructor(sets: SetConnections, address: string) {
    this.#sets = sets;
    this.#address = address;
  }

  /** Returns `undefined` while the gateway has no table of that set. */
  identityFor(cluster: string | undefined): ClusterIdentity | undefined {
    const { cache, deps } = this.#connectionFor(cluster);
    const identity = cache.table && identityOf(cache.table);
    // The set may be new to this gateway, or the caller may have seen a restore through another.
    if (cluster !== undefined && cluster !== identity?.clusterId) void deps.route.refresh();
    return identity;
  }

  /** Fetches the table first, because callers ask when they expect a change, such as a new set or enabled keys. */
  async getRoute(cluster: string | undefined, { setsVersion, strict }: GetRouteRequest): Promise<GetRouteResponse> {
    const connection = this.#connectionFor(cluster);
    const { cache, deps } = connection;
    const error = await (strict ? connection.refreshStrictly() : deps.route.refresh());
    if (cache.table === undefined)
      throw new SeqError(
        'UNAVAILABLE',
        `the gateway has no routing table yet: ${error?.message ?? 'no node has one'}`,
        { definite: true },
      );
    const { map } = this.#sets;
    // A client names the cluster of a confirmed entry from its first call on.
    const sets = map.sets.map((entry) => ({ ...entry, seeds: [this.#address], isConfirmed: true }));
    return {
      // Also a caller with this version gets the table, because it may have it from another gateway.
      routing: tableToWire(gatewayTableOf(cache.table, this.#address)),
      routingDelta: undefined,
      sets: BigInt(map.version) > setsVersion ? setMapToWire({ ...map, sets }) : undefined,
      unconfirmed: strict && error !== undefined ? true : undefined,
    };
  }

  #connectionFor(cluster: string | undefined): SetConnection {
    const entry = cluster === undefined ? undefined : this.#sets.map.sets.find((set) => isSameCluster(cluster, set));
    const known = this.#sets.all.find(({ cache }) => cluster !== undefined && cache.clusterId === cluster);
    return known ?? (entry && this.#sets.find(toUid(entry.firstUid))) ?? this.#sets.home;
  }
}
