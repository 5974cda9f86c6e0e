import type { Clock } from '../base/clock.ts';
import type { Observer } from '../base/observer.ts';
import type { Random } from '../base/random.ts';
import { sumUnderWay, type UnderWay } from '../base/under-way.ts';
import { ActiveAlarms } from '../model/alarms.ts';
import type { LeaseTerms } from '../model/lease.ts';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.ts';
import { GrpcHealth } from '../rpc/server/health.ts';
import { withReflection } from '../rpc/server/reflection.ts';
import { type RpcServer, type ServerStats, sumServerStats } from '../rpc/server/server.ts';
import { Handlers, type Service } from '../rpc/server/service.ts';
import { grpcTransport, type Transport } from '../rpc/transport.ts';
import { type DiskUse, storeAdminService, storeStatus } from './api/admin-service.ts';
import { placementService } from './api/placement-service.ts';
import { RouteHistory } from './api/route-history.ts';
import { assignmentOf, storeRouteService, storeService } from './api/store-service.ts';
import { TableWatchers } from './api/watchers.ts';
import type { LeaseAuthority, PlacementPort } from './arbiter-port.ts';
import type { Bootstrap, ConfiguredMember } from './bootstrap.ts';
import { levelNotesFile } from './cluster-level.ts';
import type { StoreEvent } from './events.ts';
import { StoreNode, type StoreNodeListener, type StoreNodeOptions } from './node.ts';
import { type Identity, isJoiningMember, openDataDir } from './storage/data-dir.ts';
import { DiskStorage, type InitMode, type OpenedStorage } from './storage/raft-storage.ts';

/** The arbiter as the server sees it. It starts and stops with this node's leadership. */
type Authority = LeaseAuthority & { lead(): void; stop(): void; wake(): void };

/**
 * How often a follower records the routing table, so that it has a history if elected. The leader builds every table
 * for its AllocSvrs anyway.
 */
const FOLLOWER_RECORD_EVERY_MS = 1_000;

/** A peer frame must fit the largest entry that a client may propose, with room to spare. */
const PEER_FRAME_BYTES_MAX = 16 * 1024 * 1024;

export interface StoreServerOptions {
  readonly name: string;
  readonly clusterId: string;
  /** The Raft id of an initial member. `undefined` for a joining node, whose new directory picks a random id. */
  readonly nodeId: number | undefined;
  readonly dataDir: string;
  /**
   * Absent unless `serve` runs the store. It may reject the data, under the database's lock. It resolves with when the
   * data last served, in Unix ms.
   */
  readonly prepare?: ((opened: OpenedStorage) => Promise<number>) | undefined;
  /** The least numbers that old data jumps for each second of its age. 0 turns jumps off. */
  readonly jumpRate: number;
  /** `host:port` of the store API, used by AllocSvrs, tools and clients without a routing table. */
  readonly listen: string;
  /** `host:port` of the peer listener, used by other StoreSvrs. */
  readonly peerListen: string;
  /** The addresses that others dial to reach `listen` and `peerListen`. */
  readonly advertise: string;
  readonly peerAdvertise: string;
  /** The initial members with their advertised addresses or, for a joining node, the members that it knows. */
  readonly members: readonly ConfiguredMember[];
  readonly bootstrap: Bootstrap;
  /** The lease terms that the config file sets explicitly. */
  readonly leaseInFile?: Partial<LeaseTerms> | undefined;
  /** The number of key slots, if the config file sets it. */
  readonly keySlotsInFile?: number | undefined;
  /** The standbys of the first policy, if the config file names any. */
  readonly standbys?: readonly string[] | undefined;
  readonly heartbeatMs: number;
  readonly electionMinMs: number;
  readonly keepLogEntries: number;
  readonly build: { readonly version: string; readonly pid: number };
  /** The alarms of this process, which the daemon raises. Defaults to an empty board. */
  readonly alarms?: ActiveAlarms;
  /** Whether the node's own certificate has expired, which fails its health check. */
  readonly isCertificateExpired?: (() => boolean) | undefined;
  /** Disk usage for the status. Unknown by default. */
  readonly diskUse?: () => DiskUse | undefined;
  /** The daemon's part of the status, such as the admin port. */
  readonly adminStatus?: (() => Partial<GetStatusResponse> | undefined) | undefined;
  /** Creates the service of the console, if there is one. */
  readonly consoleService?: ((handlers: Handlers) => Service) | undefined;
  /** Creates the arbiter, which is active while this node is the leader. */
  readonly makeArbiter: (node: StoreNode) => { readonly authority: Authority; readonly placement: PlacementPort };
  readonly clock: Clock;
  /** Defaults to gRPC. */
  readonly wire?: Transport | undefined;
  /** The transport between StoreSvrs. Defaults to that of the store API. */
  readonly peerWire?: Transport | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
  /** Called on the first storage error or broken invariant. The process must exit at once. */
  readonly onFatal: (error: unknown) => void;
  /** Called when the cluster has removed this node. The process should stop. */
  readonly onRemoved: () => void;
}

/** A StoreSvr: one node of the Raft group, with its services. */
export class StoreServer {
  readonly node: StoreNode;
  /** Builds the reply to GetStatus. */
  readonly status: () => GetStatusResponse;
  readonly #servers: readonly RpcServer[];
  readonly #health: GrpcHealth;
  readonly #watchers: TableWatchers;
  readonly #authority: Authority;

  private constructor(parts: {
    readonly node: StoreNode;
    readonly status: () => GetStatusResponse;
    readonly servers: readonly RpcServer[];
    readonly health: GrpcHealth;
    readonly watchers: TableWatchers;
    readonly authority: Authority;
  }) {
    this.node = parts.node;
    this.status = parts.status;
    this.#servers = parts.servers;
    this.#health = parts.health;
    this.#watchers = parts.watchers;
    this.#authority = parts.authority;
  }

  /**
   * Opens the data directory, listens, then dials the peers. Throws INVALID_ARGUMENT or CorruptionError before anything
   * starts.
   */
  static async start(options: StoreServerOptions): Promise<StoreServer> {
    const { clusterId, nodeId, random } = options;
    const dataDir = await openDataDir(options.dataDir, { clusterId, nodeId, random });
    const begin: InitMode = isJoiningMember(dataDir.identity)
      ? { type: 'joining' }
      : { type: 'founding', voters: options.members.map(({ id }) => id) };
    const opened = await DiskStorage.open(dataDir, begin, options.onFatal);
    try {
      const soleServedAtMs = await options.prepare?.(opened);
      const file = levelNotesFile(options.dataDir);
      const levelNotes = { file, notes: await file.read() };
      return await StoreServer.serve({ ...options, levelNotes, soleServedAtMs }, dataDir.identity, opened);
    } catch (error) {
      await opened.storage.close();
      throw error;
    }
  }

  /** Starts on storage that is already open. The caller owns the storage until this resolves. */
  static async serve(
    options: Omit<StoreServerOptions, 'clusterId' | 'dataDir' | 'nodeId'> &
      Pick<StoreNodeOptions, 'knownLevel' | 'levelNotes' | 'soleServedAtMs'>,
    identity: Identity,
    opened: OpenedStorage,
  ): Promise<StoreServer> {
    const { clock, observe, onFatal, wire = grpcTransport, peerWire = wire } = options;
    const node = new StoreNode({ ...options, wire: peerWire, identity, opened });
    const { authority, placement } = options.makeArbiter(node);
    const watchers = new TableWatchers({
      assignmentOf: (caller, query) => assignmentOf(node, caller, query),
      version: () => node.state.version,
    });
    const health = new GrpcHealth(['seqsvr.v1.StoreService', 'seqsvr.v1.RouteService', 'seqsvr.v1.AdminService'], {
      clock,
      isServing: () => node.state.cluster !== undefined && !options.isCertificateExpired?.(),
    });
    node.listen(leadershipListener({ node, authority, watchers }));
    const routes = recordRoutes(node, clock);

    const handlers = new Handlers({
      clock,
      onBug: onFatal,
      routingVersion: () => node.state.cluster?.version,
      ownName: () => ({
        cluster: {
          clusterId: identity.clusterId,
          foundingId: node.state.cluster?.foundingId,
          formerClusterIds: node.state.lineage,
        },
        isFounded: node.state.cluster !== undefined,
        node: options.name,
      }),
    });
    const { alarms = new ActiveAlarms() } = options;
    const status = storeStatus({ ...options, alarms, node, authority, placement, routes });
    const services = [
      storeService({ node, authority, watchers, handlers, clock, wire }),
      storeRouteService(node, handlers),
      storeAdminService({ ...options, alarms, node, status, handlers }),
      // Raft picks its election timeout from [min, 2 x min).
      placementService({
        ...options,
        electionMaxMs: options.electionMinMs * 2,
        node,
        authority,
        placement,
        routes,
        handlers,
      }),
      health.service(handlers),
      ...(options.consoleService === undefined ? [] : [options.consoleService(handlers)]),
    ];
    const server = await wire.serve({ address: options.listen, services: withReflection(services), clock });
    const peerServer = await peerWire
      .serve({
        address: options.peerListen,
        services: [node.transport.service(handlers)],
        clock,
        maxRequestBytes: PEER_FRAME_BYTES_MAX,
      })
      .catch((error: unknown) => {
        server.cut();
        throw error;
      });
    node.start();
    observe({
      type: 'started',
      nodeUuid: identity.nodeUuid,
      lastIndex: node.raft.log.lastIndex,
      appliedIndex: node.raft.log.appliedIndex,
    });
    return new StoreServer({ node, servers: [server, peerServer], health, watchers, authority, status });
  }

  get address(): string {
    return this.#servers[0]?.address ?? '';
  }

  get underWay(): UnderWay {
    return sumUnderWay([this.node.underWay, ...this.#servers.map((server) => server.underWay)]);
  }

  /** The call and connection stats of both listeners. */
  get serverStats(): ServerStats {
    return sumServerStats(this.#servers);
  }

  /** Stops accepting work, saves the applied state and closes the listeners. */
  async stop(): Promise<void> {
    this.#health.close();
    this.#watchers.close();
    this.#authority.stop();
    await this.node.stop();
    for (const server of this.#servers) server.cut();
  }
}

/** Starts, notifies and stops the parts that depend on leadership. */
function leadershipListener(parts: {
  node: StoreNode;
  authority: Authority;
  watchers: TableWatchers;
}): StoreNodeListener {
  const { node, authority, watchers } = parts;
  return {
    onLead: () => authority.lead(),
    onFollow: () => {
      authority.stop();
      watchers.close();
    },
    onVersion: () => {
      if (!node.isLeading) return;
      watchers.push();
      authority.wake();
    },
  };
}

/** Records the versions of the routing table as the node applies them. */
function recordRoutes(node: StoreNode, clock: Clock): RouteHistory {
  const routes = new RouteHistory();
  let recordedAtMs = Number.NEGATIVE_INFINITY;
  const recordTable = (): void => {
    recordedAtMs = clock.nowMs();
    const table = node.state.table();
    if (table !== undefined) routes.note(table, clock.wallMs());
  };
  recordTable();
  const recordIfDue = (): void => {
    if (node.isLeading || clock.nowMs() - recordedAtMs >= FOLLOWER_RECORD_EVERY_MS) recordTable();
  };
  node.listen({ onLead: recordTable, onFollow: () => undefined, onVersion: recordIfDue });
  return routes;
}
