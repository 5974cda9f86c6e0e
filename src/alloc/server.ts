import type { Clock } from '../base/clock.ts';
import { messageOf, optional, SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import type { Random } from '../base/random.ts';
import { sumUnderWay, type UnderWay } from '../base/under-way.ts';
import { isWildcard, splitAddress } from '../model/address.ts';
import { ActiveAlarms } from '../model/alarms.ts';
import { type ClusterIdentity, identityOf } from '../model/identity.ts';
import { type AllocId, type Incarnation, parseAllocId, parseIncarnation } from '../model/ids.ts';
import type { Cost } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import { ChannelPool } from '../rpc/client/channel-pool.ts';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { OpsServerStream } from '../rpc/codec/exchange.ts';
import type { WatchCountersRequest } from '../rpc/gen/seqsvr/v1/seq.ts';
import type { CallerEnd } from '../rpc/local-stream.ts';
import type { CallTarget } from '../rpc/misdirected.ts';
import { GrpcHealth } from '../rpc/server/health.ts';
import { withReflection } from '../rpc/server/reflection.ts';
import { type RpcServer, type ServeOptions, type ServerStats, sumServerStats } from '../rpc/server/server.ts';
import { Handlers, type StartObstacle } from '../rpc/server/service.ts';
import { grpcTransport, type Transport } from '../rpc/transport.ts';
import { CallSampler } from '../service/call-sampler.ts';
import { type KnownStores, StoreClient } from '../store/client/client.ts';
import type { ExchangeStats } from './api/exchange-stream.ts';
import { type AdvanceLimits, callerQuotas, type QuotaLimits } from './api/limits.ts';
import type { LocalOwner } from './api/local.ts';
import { AllocService } from './api/service.ts';
import { DEFAULT_RAISE_AHEAD_MS } from './counters/preallocator.ts';
import { DRAIN_STALL_LIMIT_MS } from './drain-deadline.ts';
import type { AllocEvent } from './events.ts';
import { CountersFile } from './handoff/counters-file.ts';
import type { SavedCounters } from './handoff/handoff.ts';
import { pullOver } from './handoff/service.ts';
import { KnownStoresFile } from './known-stores.ts';
import type { ReachedAddresses } from './lease/prober.ts';
import { requireNoNamesake } from './namesake.ts';
import { AllocNode } from './node.ts';
import type { StabilityLimits } from './readers/limits.ts';

export interface AllocServerOptions extends StartObstacle {
  /** The name of this AllocSvr: 1 to 63 of [A-Za-z0-9._-], unique within the set. */
  readonly id: string;
  /** The `host:port` to listen on. Port 0 picks a free port. */
  readonly listen: string;
  /** The `host:port` that clients should dial. Defaults to `listen`. */
  readonly advertise?: string;
  /** Failure domain; '' for none. */
  readonly zone: string;
  /** `host:port` of StoreSvrs, at least one. */
  readonly stores: readonly string[];
  /** The cluster's id, 32 hex digits. Defaults to the id saved in `dataDir`, or else the first cluster that answers. */
  readonly clusterId?: string | undefined;
  /** Absolute path of this AllocSvr's own folder. Without it, counters do not survive a clean stop. */
  readonly dataDir?: string;
  /** Replaces the counters file in `dataDir` with other storage. */
  readonly saved?: SavedCounters;
  /** Replaces the file of known stores in `dataDir` with other storage. */
  readonly knownStores?: Pick<KnownStoresFile, 'read' | 'write'>;
  /** The IP addresses of this process, to be saved with the known stores. */
  readonly hostAddresses?: readonly string[] | undefined;
  /** Asks at the advertised address for another process with this name, before it registers. Defaults to false. */
  readonly mayHaveNamesake?: boolean;
  /** Runs before each attempt to register. If it rejects with a retryable error, that attempt fails. */
  readonly beforeRegistering?: (() => Promise<void>) | undefined;
  /** Chosen by the supervisor that spawned this process. Defaults to a random one. */
  readonly incarnation?: Incarnation;
  /** Interval between lease renewals, at most a quarter of the lease. */
  readonly renewEveryMs: number;
  /** Replaces `renewEveryMs` while this AllocSvr has no sections. Defaults to it. */
  readonly standbyRenewEveryMs?: number | undefined;
  /** How long one raise should last at the recent rate. Defaults to DEFAULT_RAISE_AHEAD_MS. */
  readonly raiseAheadMs?: number;
  /** Treats every call as STRICT. Defaults to false. */
  readonly isStrict?: boolean;
  /** Caller quotas and advance limits. Defaults to no quotas and DEFAULT_ADVANCE_LIMITS. */
  readonly limits?: QuotaLimits & AdvanceLimits;
  /** Defaults to STABILITY_LIMITS. */
  readonly stabilityLimits?: StabilityLimits | undefined;
  readonly clock: Clock;
  /** Defaults to gRPC. */
  readonly wire?: Transport | undefined;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  /** Called when the process must exit because its incarnation was superseded or it hit a bug. */
  readonly onFatal: (error: unknown) => void;
  /** Replaces `onFatal` when only the incarnation must end. It no longer serves, and the caller must cut() it. */
  readonly onEnded?: ((error: SeqError) => void) | undefined;
  /** The program's version, for GetStatus. */
  readonly version?: string;
  /** The alarms that GetStatus reports. The daemon sets them. Defaults to an empty board. */
  readonly alarms?: ActiveAlarms;
  /** Shared with the other ports of the process. Defaults to a new one. */
  readonly sampler?: CallSampler | undefined;
  /** Whether the node's own certificate has expired, which fails its health check. */
  readonly isCertificateExpired?: (() => boolean) | undefined;
  /** The fields of GetStatus that come from the admin port. */
  readonly adminStatus?: () => Partial<GetStatusResponse> | undefined;
}

/** A running AllocSvr: an AllocNode with its listener and its connections to stores and peers. */
export class AllocServer {
  /** `host:port` that clients dial. */
  readonly address: string;
  readonly #server: RpcServer;
  readonly #service: AllocService;
  readonly #handlers: Handlers;
  readonly #node: AllocNode;
  readonly #store: StoreClient;
  readonly #peers: ChannelPool;
  readonly #health: GrpcHealth;

  private constructor(parts: {
    readonly address: string;
    readonly server: RpcServer;
    readonly service: AllocService;
    readonly handlers: Handlers;
    readonly node: AllocNode;
    readonly store: StoreClient;
    readonly peers: ChannelPool;
    readonly health: GrpcHealth;
  }) {
    this.address = parts.address;
    this.#server = parts.server;
    this.#service = parts.service;
    this.#handlers = parts.handlers;
    this.#node = parts.node;
    this.#store = parts.store;
    this.#peers = parts.peers;
    this.#health = parts.health;
  }

  /**
   * Listens, registers and resolves with the first lease, however long the StoreSvrs take. Throws INVALID_ARGUMENT for
   * a bad name or address, a port in use, or renewals that are too infrequent for the set's lease.
   */
  static async start(options: AllocServerOptions): Promise<AllocServer> {
    const { clock, wire = grpcTransport, isStrict = false, onFatal } = options;
    const id = parseAllocId(options.id);
    if (options.advertise !== undefined) splitAddress(options.advertise);
    const { store, reached } = await connectToStores(options);
    const { node, peers } = createNode(options, { id, store, reached });
    const handlers = new Handlers({
      clock,
      onBug: onFatal,
      whyNotStarted: options.whyNotStarted,
      routingVersion: () => node.table?.version,
      ownName: () => ({ cluster: clusterOf(node), isFounded: true, node: id }),
    });
    const service = new AllocService({
      node,
      clock,
      version: options.version ?? '',
      isStrict,
      quotas: options.limits === undefined ? undefined : callerQuotas(options.limits),
      alarms: options.alarms ?? new ActiveAlarms(),
      sampler: options.sampler ?? new CallSampler({ clock, node: id }),
      adminStatus: options.adminStatus,
    });
    const health = new GrpcHealth(['seqsvr.v1.SeqService', 'seqsvr.v1.RouteService'], {
      clock,
      isServing: () => node.isServingAt(clock.now()) && !options.isCertificateExpired?.(),
    });
    // Listen BEFORE registering, so that a start that fails on a busy port does not supersede a running incarnation.
    const server = await listen(
      wire,
      {
        address: options.listen,
        services: withReflection([...service.services(handlers), health.service(handlers)]),
        clock,
      },
      () => closeAll(node, store, peers),
    );
    const address = options.advertise ?? server.address;
    const alloc = new AllocServer({ address, server, service, handlers, node, store, peers, health });
    try {
      if (isWildcard(address)) {
        throw new SeqError(
          'INVALID_ARGUMENT',
          `clients cannot dial ${address}: set advertise to an address that they can reach`,
        );
      }
      await node.start({ address });
    } catch (error) {
      alloc.cut();
      throw error;
    }
    return alloc;
  }

  /** For metrics and probes only. Never serve calls through it. */
  get node(): AllocNode {
    return this.#node;
  }

  get local(): LocalOwner {
    return this.#service.local;
  }

  /** Opens a Watch stream within the process if this AllocSvr is serving at `address`. */
  watchLocally(address: string): CallerEnd<WatchCountersRequest> | undefined {
    return address === this.address ? this.#service.watchLocally(this.#handlers) : undefined;
  }

  /** See AllocService.adoptExchange(). */
  adoptExchange(stream: OpsServerStream, handlers: Handlers): boolean {
    return this.#service.adoptExchange(stream, handlers);
  }

  /** Charges a call that arrived on another listener. See AllocService.charge(). */
  charge(quotaKey: string, cost: Cost): void {
    this.#service.charge(quotaKey, cost);
  }

  get exchangeStats(): Readonly<ExchangeStats> {
    return this.#service.exchangeStats;
  }

  /** The reply to GetStatus. */
  status(): Promise<GetStatusResponse> {
    return this.#service.status();
  }

  /** Counts incoming calls as well as outgoing calls to stores and peers. */
  get underWay(): UnderWay {
    return sumUnderWay([this.#service.underWay, this.#server.underWay, this.#store.underWay, this.#peers.underWay]);
  }

  /** Counts from the listener's connection and call limiters. */
  get serverStats(): ServerStats {
    return sumServerStats([this.#server]);
  }

  get incarnation(): Incarnation {
    return this.#node.incarnation;
  }

  /** Hands off sections while still serving, releases the rest and closes. Takes at most about `withinMs`. */
  async drainAndStop(withinMs = DRAIN_STALL_LIMIT_MS): Promise<void> {
    this.#health.close();
    await this.#node.drain({ withinMs });
    closeAll(this.#node, this.#store, this.#peers);
    this.#service.closeStreams();
    await this.#server.close();
  }

  /** Stops immediately without releasing any section, like a crash. */
  cut(): void {
    this.#health.close();
    closeAll(this.#node, this.#store, this.#peers);
    this.#service.closeLocalStreams();
    this.#server.cut();
  }
}

/** Dials the last known stores as well as the configured ones, and saves the addresses that it discovers. */
async function connectToStores(
  options: AllocServerOptions,
): Promise<{ store: StoreClient; reached: ReachedAddresses }> {
  const { dataDir, clock, random, observe, wire = grpcTransport } = options;
  let file = options.knownStores;
  if (file === undefined && dataDir !== undefined) file = new KnownStoresFile(dataDir);
  const known = await file?.read();
  let found: KnownStores | undefined;
  let reached = known?.reached;
  const save = (): void => {
    if (found === undefined) return;
    // A full disk must not end the process here, because the next start can still use the configured stores.
    file
      ?.write({ ...found, ...optional('hostAddresses', options.hostAddresses), ...optional('reached', reached) })
      .catch((error: unknown) => observe({ type: 'storesNotSaved', why: messageOf(error) }));
  };
  const saveReached = (addresses: readonly string[]): void => {
    reached = addresses;
    save();
  };
  const store = new StoreClient({
    endpoints: [...new Set([...(known?.stores ?? []), ...options.stores])],
    clusterId: options.clusterId ?? known?.clusterId,
    founding: known,
    onStores: (stores) => {
      found = stores;
      save();
    },
    clock,
    random,
    wire,
  });
  return { store, reached: { saved: reached ?? [], save: saveReached } };
}

/** Creates the node and the connections over which it pulls counters from other AllocSvrs. */
function createNode(
  options: AllocServerOptions,
  { id, store, reached }: { readonly id: AllocId; readonly store: StoreClient; readonly reached: ReachedAddresses },
): { readonly node: AllocNode; readonly peers: ChannelPool } {
  const {
    clock,
    wire = grpcTransport,
    random,
    observe,
    zone,
    renewEveryMs,
    onFatal,
    dataDir,
    raiseAheadMs = DEFAULT_RAISE_AHEAD_MS,
  } = options;
  const incarnation = options.incarnation ?? parseIncarnation(random.id128());
  const peers = new ChannelPool({ clock, wire, targetAt: (address) => targetAt(node.table, address) });
  const { probe } = wire;
  let { saved } = options;
  if (saved === undefined && dataDir !== undefined) saved = new CountersFile(dataDir, id);
  const node: AllocNode = new AllocNode({
    id,
    incarnation,
    zone,
    renewEveryMs,
    raiseAheadMs,
    store,
    clock,
    random,
    observe,
    onFatal: options.onEnded ?? onFatal,
    stabilityLimits: options.stabilityLimits,
    standbyRenewEveryMs: options.standbyRenewEveryMs,
    probe: probe && ((address) => probe(address, clock)),
    reached,
    checkName: async (address, call) => {
      await options.beforeRegistering?.();
      if (options.mayHaveNamesake) await requireNoNamesake({ id, address, store, clock, wire }, call);
    },
    pull: pullOver(peers, { allocId: id, incarnation }),
    ...optional('saved', saved),
    ...optional('limits', options.limits),
  });
  return { node, peers };
}

/** Returns `undefined` before the first table. */
function clusterOf({ table }: AllocNode): ClusterIdentity | undefined {
  return table && identityOf(table);
}

/** Names the AllocSvr that the table lists at `address`. */
function targetAt(table: RoutingTable | undefined, address: string): CallTarget {
  return {
    cluster: table?.clusterId,
    founding: table && identityOf(table),
    node: table?.allocs.find((alloc) => alloc.address === address)?.id,
  };
}

async function listen(wire: Transport, options: ServeOptions, onFailure: () => void): Promise<RpcServer> {
  try {
    return await wire.serve(options);
  } catch (error) {
    onFailure();
    throw error;
  }
}

function closeAll(node: AllocNode, store: StoreClient, peers: ChannelPool): void {
  node.stop();
  store.close();
  peers.close();
}
