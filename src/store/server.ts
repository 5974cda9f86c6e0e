import type { Clock } from '../base/clock.js';
import type { Observer } from '../base/observer.js';
import type { Random } from '../base/random.js';
import { sumUnderWay, type UnderWay } from '../base/under-way.js';
import { AlarmBoard } from '../model/alarms.js';
import type { LeaseTerms } from '../model/lease.js';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.js';
import { Health } from '../rpc/server/health.js';
import { Handlers, type RpcServer, type ServerFigures, sumFigures } from '../rpc/server/server.js';
import { grpcWire, type Wire } from '../rpc/transport.js';
import { type DiskUse, storeAdminService, storeStatus } from './api/admin-service.js';
import { placementService } from './api/placement-service.js';
import { RouteHistory } from './api/route-history.js';
import { assignmentOf, storeRouteService, storeService, Watchers } from './api/store-service.js';
import type { LeaseAuthority, PlacementPort } from './arbiter-port.js';
import type { Bootstrap, ConfiguredMember } from './bootstrap.js';
import { levelNotesFile } from './cluster-level.js';
import type { StoreEvent } from './events.js';
import { StoreNode, type StoreNodeListener, type StoreNodeOptions } from './node.js';
import { type Identity, isJoiner, openDataDir } from './storage/data-dir.js';
import { type Begin, LevelStorage, type Opened } from './storage/raft-storage.js';

/** The arbiter as this node sees it: it leads and stops with the node. */
type Authority = LeaseAuthority & { lead(): void; stop(): void; wake(): void };

/** A leader makes every table for its AllocSvrs; the others make one in so many ms, to have a history when they lead. */
const FOLLOWER_NOTES_EVERY_MS = 1_000;

/** A frame of one entry may be as large as what a client may propose, and then some. */
const PEER_FRAME_BYTES_MAX = 16 * 1024 * 1024;

export interface StoreServerOptions {
  readonly name: string;
  readonly clusterId: string;
  /** The Raft id of a founder. Undefined: it joins, and a new directory draws its own. */
  readonly nodeId: number | undefined;
  readonly dataDir: string;
  /** `host:port` of the store API: AllocSvrs, table-less clients, tools. */
  readonly listen: string;
  /** `host:port` of the peer listener: other StoreSvrs. */
  readonly peerListen: string;
  /** What others dial to reach `listen` and `peerListen`. */
  readonly advertise: string;
  readonly peerAdvertise: string;
  /** The founders, under the addresses that others dial; for one who joins, the members that it knows of. */
  readonly members: readonly ConfiguredMember[];
  readonly bootstrap: Bootstrap;
  /** As `Founding` has it. */
  readonly leaseInFile?: Partial<LeaseTerms> | undefined;
  readonly heartbeatMs: number;
  readonly electionMinMs: number;
  readonly keepLogEntries: number;
  readonly build: { readonly version: string; readonly pid: number };
  /** What this run asks somebody to look at; its composition root raises them. Default: one that stays empty. */
  readonly alarms?: AlarmBoard;
  /** For its status. Default: not known. */
  readonly diskUse?: () => DiskUse | undefined;
  /** Brings the arbiter, a role that this node plays while it leads. */
  readonly makeArbiter: (node: StoreNode) => { readonly authority: Authority; readonly placement: PlacementPort };
  readonly clock: Clock;
  /** How calls travel. Default: gRPC. */
  readonly wire?: Wire | undefined;
  /** The same between StoreSvrs. Default: `wire`. */
  readonly peerWire?: Wire | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
  /** Hears the first storage error or broken invariant: the process must end at once. */
  readonly onFatal: (error: unknown) => void;
  /** The cluster has removed this node: the process is to stop. */
  readonly onRemoved: () => void;
}

/** A StoreSvr: one node of the Raft group, with its services. */
export class StoreServer {
  readonly node: StoreNode;
  /** What GetStatus answers. */
  readonly status: () => GetStatusResponse;
  readonly #servers: readonly RpcServer[];
  readonly #health: Health;
  readonly #watchers: Watchers;
  readonly #authority: Authority;

  private constructor(parts: {
    readonly node: StoreNode;
    readonly status: () => GetStatusResponse;
    readonly servers: readonly RpcServer[];
    readonly health: Health;
    readonly watchers: Watchers;
    readonly authority: Authority;
  }) {
    this.node = parts.node;
    this.status = parts.status;
    this.#servers = parts.servers;
    this.#health = parts.health;
    this.#watchers = parts.watchers;
    this.#authority = parts.authority;
  }

  /** Opens the data directory, listens, then joins its peers. Throws INVALID_ARGUMENT or DamageError before anything runs. */
  static async start(options: StoreServerOptions): Promise<StoreServer> {
    const { clusterId, nodeId, random } = options;
    const dataDir = await openDataDir(options.dataDir, { clusterId, nodeId, random });
    const begin: Begin = isJoiner(dataDir.identity) ? { type: 'joining' } : { type: 'founding', voters: options.members.map(({ id }) => id) };
    const opened = await LevelStorage.open(dataDir, begin, options.onFatal);
    try {
      const file = levelNotesFile(options.dataDir);
      const levelNotes = { file, notes: await file.read() };
      return await StoreServer.serve({ ...options, levelNotes }, dataDir.identity, opened);
    } catch (error) {
      await opened.storage.close();
      throw error;
    }
  }

  /** As `start`, on storage that is open already; it is the caller's until this resolves. */
  static async serve(
    options: Omit<StoreServerOptions, 'clusterId' | 'dataDir' | 'nodeId'> & Pick<StoreNodeOptions, 'knownLevel' | 'levelNotes'>,
    identity: Identity,
    opened: Opened,
  ): Promise<StoreServer> {
    const { clock, observe, onFatal, wire = grpcWire, peerWire = wire } = options;
    const node = new StoreNode({ ...options, wire: peerWire, identity, opened });
    const { authority, placement } = options.makeArbiter(node);
    const watchers = new Watchers({ assignmentOf: (caller) => assignmentOf(node, caller), version: () => node.state.version });
    const health = new Health(['seqsvr.v1.StoreService', 'seqsvr.v1.RouteService', 'seqsvr.v1.AdminService']);
    node.listen(roles({ node, authority, watchers, health }));
    const routes = new RouteHistory();
    let notedMs = Number.NEGATIVE_INFINITY;
    const noteTable = (): void => {
      notedMs = clock.nowMs();
      const table = node.state.table();
      if (table !== undefined) routes.note(table, clock.wallMs());
    };
    noteTable();
    const noteAtTimes = (): void => {
      if (node.isLeading || clock.nowMs() - notedMs >= FOLLOWER_NOTES_EVERY_MS) noteTable();
    };
    node.listen({ onLead: noteTable, onFollow: () => undefined, onVersion: noteAtTimes });

    const handlers = new Handlers({
      clock,
      onBug: onFatal,
      routingVersion: () => node.state.cluster?.version,
      ownName: () => ({ clusterId: identity.clusterId, formerClusterIds: node.state.lineage, node: options.name }),
    });
    const { alarms = new AlarmBoard() } = options;
    const status = storeStatus({ ...options, alarms, node, authority });
    const services = [
      storeService({ node, authority, watchers, handlers, clock }),
      storeRouteService(node, handlers),
      storeAdminService({ ...options, alarms, node, status, handlers }),
      // As raft's election timeout is drawn from [min, 2 x min).
      placementService({ ...options, electionMaxMs: options.electionMinMs * 2, node, authority, placement, routes, handlers }),
      health.service(handlers),
    ];
    const server = await wire.serve({ address: options.listen, services, clock });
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
    observe({ type: 'started', nodeUuid: identity.nodeUuid, lastIndex: node.raft.log.lastIndex, appliedIndex: node.raft.log.appliedIndex });
    return new StoreServer({ node, servers: [server, peerServer], health, watchers, authority, status });
  }

  get address(): string {
    return this.#servers[0]?.address ?? '';
  }

  get underWay(): UnderWay {
    return sumUnderWay([this.node.underWay, ...this.#servers.map((server) => server.underWay)]);
  }

  /** What the gates of its ports have counted. */
  get gateFigures(): ServerFigures {
    return sumFigures(this.#servers);
  }

  /** Takes nothing more in, saves what is applied, closes. */
  async stop(): Promise<void> {
    this.#health.close();
    this.#watchers.close();
    this.#authority.stop();
    await this.node.stop();
    for (const server of this.#servers) server.cut();
  }
}

/** What lives and dies with leadership. */
function roles(parts: { node: StoreNode; authority: Authority; watchers: Watchers; health: Health }): StoreNodeListener {
  const { node, authority, watchers, health } = parts;
  return {
    onLead: () => authority.lead(),
    onFollow: () => {
      authority.stop();
      watchers.close();
    },
    onVersion: () => {
      health.set(node.state.cluster !== undefined);
      if (!node.isLeading) return;
      watchers.push();
      authority.wake();
    },
  };
}
