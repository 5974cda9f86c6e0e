import type { Clock } from '../base/clock.js';
import { messageOf, optional, SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import type { Random } from '../base/random.js';
import { sumUnderWay, type UnderWay } from '../base/under-way.js';
import { isWildcard, splitAddress } from '../model/address.js';
import { AlarmBoard } from '../model/alarms.js';
import { type Incarnation, parseAllocId, parseIncarnation } from '../model/ids.js';
import type { RoutingTable } from '../model/routing.js';
import type { Cost } from '../rpc/auth/authenticator.js';
import { ChannelPool } from '../rpc/client/channel-pool.js';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.js';
import { Health } from '../rpc/server/health.js';
import { Handlers, type RpcServer, type ServeOptions, type ServerFigures, sumFigures } from '../rpc/server/server.js';
import { grpcWire, type Wire } from '../rpc/transport.js';
import { StoreClient } from '../store/client/client.js';
import type { ExchangeFigures } from './api/exchange-stream.js';
import { type BurnLimits, type Limits, quotasOf } from './api/limits.js';
import { AllocService } from './api/service.js';
import { DEFAULT_RAISE_AHEAD_MS } from './counters/preallocator.js';
import type { AllocEvent } from './events.js';
import { CountersFile } from './handoff/counters-file.js';
import type { SavedCounters } from './handoff/handoff.js';
import { pullOver } from './handoff/service.js';
import { KnownStoresFile } from './known-stores.js';
import { AllocNode } from './node.js';

/** How long a clean stop may take until all sections have moved or been given back, in ms. */
export const DRAIN_LIMIT_MS = 20_000;

export interface AllocServerOptions {
  /** The name of this AllocSvr: 1 to 63 of [A-Za-z0-9._-], unique within the set. */
  readonly id: string;
  /** `host:port` for clients; port 0 takes a free one. */
  readonly listen: string;
  /** `host:port` that clients are told to dial; `listen` unless given. */
  readonly advertise?: string;
  /** Failure domain; '' for none. */
  readonly zone: string;
  /** `host:port` of StoreSvrs, at least one. */
  readonly stores: readonly string[];
  /** The cluster that it belongs to, 32 hex digits. Absent: the one it belonged to by its folder, else the first that answers. */
  readonly clusterId?: string | undefined;
  /** Absolute path of a folder of its own, where counters survive a clean stop. Absent: they do not. */
  readonly dataDir?: string;
  /** The same, and not in a folder. */
  readonly saved?: SavedCounters;
  /** Fixed by whoever spawned this process. Absent: drawn. */
  readonly incarnation?: Incarnation;
  /** The pace of lease renewals, in ms; at most a quarter of the lease. */
  readonly renewEveryMs: number;
  /** How long one raise is to last at the recent rate, in ms. Default DEFAULT_RAISE_AHEAD_MS. */
  readonly raiseAheadMs?: number;
  /** Every call is STRICT, whatever it says itself. Default false. */
  readonly isStrict?: boolean;
  /** What each caller may take, and how fast a counter may be used up. Default: as much as they like, DEFAULT_BURN_LIMITS. */
  readonly limits?: Limits & BurnLimits;
  readonly clock: Clock;
  /** How calls travel. Default: gRPC. */
  readonly wire?: Wire | undefined;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  /** This process must end: its incarnation was superseded, or it met a bug. */
  readonly onFatal: (error: unknown) => void;
  /** The program's version, for GetStatus. */
  readonly version?: string;
  /** What this run asks somebody to look at; its composition root raises them. Default: one that stays empty. */
  readonly alarms?: AlarmBoard;
}

/** An AllocSvr: one run of one process, on one address. */
export class AllocServer {
  /** `host:port` that clients dial. */
  readonly address: string;
  readonly #server: RpcServer;
  readonly #service: AllocService;
  readonly #node: AllocNode;
  readonly #store: StoreClient;
  readonly #peers: ChannelPool;
  readonly #health: Health;

  private constructor(parts: {
    readonly address: string;
    readonly server: RpcServer;
    readonly service: AllocService;
    readonly node: AllocNode;
    readonly store: StoreClient;
    readonly peers: ChannelPool;
    readonly health: Health;
  }) {
    this.address = parts.address;
    this.#server = parts.server;
    this.#service = parts.service;
    this.#node = parts.node;
    this.#store = parts.store;
    this.#peers = parts.peers;
    this.#health = parts.health;
  }

  /**
   * Listens, registers, and resolves when it holds its first lease; waits for the StoreSvrs as long as it takes.
   * Throws INVALID_ARGUMENT for a bad name or address, a port in use, or a pace that cannot keep the set's lease.
   */
  static async start(options: AllocServerOptions): Promise<AllocServer> {
    const { clock, wire = grpcWire, random, observe, zone, renewEveryMs, onFatal } = options;
    const id = parseAllocId(options.id);
    if (options.advertise !== undefined) splitAddress(options.advertise);
    const { dataDir } = options;
    const file = dataDir === undefined ? undefined : new KnownStoresFile(dataDir);
    const known = await file?.read();
    const store = new StoreClient({
      endpoints: [...new Set([...(known?.stores ?? []), ...options.stores])],
      clusterId: options.clusterId ?? known?.clusterId,
      onStores: (found) => {
        // Without it the next start begins with the stores of the config file: nothing that a full disk should end a process for.
        file?.write(found).catch((error: unknown) => observe({ type: 'storesNotSaved', why: messageOf(error) }));
      },
      clock,
      random,
      wire,
    });
    const incarnation = options.incarnation ?? parseIncarnation(random.id128());
    const peers = new ChannelPool({ clock, wire, meantAt: (address) => ({ cluster: node.table?.clusterId, node: nameAt(node.table, address) }) });
    const pull = pullOver(peers, { allocId: id, incarnation });
    const saved = optional('saved', options.saved ?? (options.dataDir === undefined ? undefined : new CountersFile(options.dataDir, id)));
    const { raiseAheadMs = DEFAULT_RAISE_AHEAD_MS, isStrict = false } = options;
    const limits = optional('limits', options.limits);
    const node = new AllocNode({
      id,
      incarnation,
      zone,
      renewEveryMs,
      raiseAheadMs,
      store,
      clock,
      random,
      observe,
      onFatal,
      pull,
      ...saved,
      ...limits,
    });
    const handlers = new Handlers({
      clock,
      onBug: onFatal,
      routingVersion: () => node.table?.version,
      ownName: () => ({ clusterId: node.registration?.clusterId, formerClusterIds: node.table?.formerClusterIds ?? [], node: id }),
    });
    const service = new AllocService({
      node,
      clock,
      version: options.version ?? '',
      isStrict,
      quotas: options.limits === undefined ? undefined : quotasOf(options.limits),
      alarms: options.alarms ?? new AlarmBoard(),
    });
    const health = new Health(['seqsvr.v1.SeqService', 'seqsvr.v1.RouteService'], { clock, isServing: () => node.isServingAt(clock.now()) });
    // Listens BEFORE it registers: a port in use is a plain message, and never costs a former run its place.
    const server = await listen(wire, { address: options.listen, services: [...service.services(handlers), health.service(handlers)], clock }, () =>
      shut(node, store, peers),
    );
    const address = options.advertise ?? server.address;
    const alloc = new AllocServer({ address, server, service, node, store, peers, health });
    try {
      if (isWildcard(address)) {
        throw new SeqError('INVALID_ARGUMENT', `clients cannot dial ${address}: say with advertise which address they can`);
      }
      await node.start({ address });
    } catch (error) {
      alloc.cut();
      throw error;
    }
    return alloc;
  }

  /** For metrics and probes; never call it to serve. */
  get node(): AllocNode {
    return this.#node;
  }

  /** Counts a call that came in elsewhere, as AllocService.charge(). */
  charge(payer: string, cost: Cost): void {
    this.#service.charge(payer, cost);
  }

  /** What its streams have carried. */
  get exchangeFigures(): Readonly<ExchangeFigures> {
    return this.#service.exchangeFigures;
  }

  /** What GetStatus answers. */
  status(): GetStatusResponse {
    return this.#service.status();
  }

  /** By whom it serves, and on its way to the StoreSvrs and to its siblings. */
  get underWay(): UnderWay {
    return sumUnderWay([this.#service.underWay, this.#server.underWay, this.#store.underWay, this.#peers.underWay]);
  }

  /** What the gates of its port have counted. */
  get gateFigures(): ServerFigures {
    return sumFigures([this.#server]);
  }

  get incarnation(): Incarnation {
    return this.#node.incarnation;
  }

  /** Hands its sections over to others while it serves on, gives back what nobody takes, and closes: within DRAIN_LIMIT_MS and a little. */
  async drainAndStop(): Promise<void> {
    this.#health.close();
    await this.#node.drain({ withinMs: DRAIN_LIMIT_MS });
    shut(this.#node, this.#store, this.#peers);
    this.#service.closeStreams();
    await this.#server.close();
  }

  /** Ends at once, as a crash would: nothing is released. */
  cut(): void {
    this.#health.close();
    shut(this.#node, this.#store, this.#peers);
    this.#server.cut();
  }
}

/** The AllocSvr that the table has at this address. */
function nameAt(table: RoutingTable | undefined, address: string): string | undefined {
  return table?.allocs.find((alloc) => alloc.address === address)?.id;
}

async function listen(wire: Wire, options: ServeOptions, onFailure: () => void): Promise<RpcServer> {
  try {
    return await wire.serve(options);
  } catch (error) {
    onFailure();
    throw error;
  }
}

function shut(node: AllocNode, store: StoreClient, peers: ChannelPool): void {
  node.stop();
  store.close();
  peers.close();
}
