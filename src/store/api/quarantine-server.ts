import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import {
  AdminServiceService,
  type GetStatusRequest,
  type GetStatusResponse,
  type RejoinRequest,
  type RejoinResponse,
} from '../../rpc/gen/seqsvr/v1/admin.ts';
import { RouteServiceService } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { StoreServiceService } from '../../rpc/gen/seqsvr/v1/store.ts';
import { GrpcHealth } from '../../rpc/server/health.ts';
import { type RpcServer, type ServerStats, sumServerStats } from '../../rpc/server/server.ts';
import { Handlers, type Service } from '../../rpc/server/service.ts';
import { grpcTransport, type Transport } from '../../rpc/transport.ts';
import type { Identity, Quarantine } from '../storage/data-dir.ts';
import { type Build, requireCluster } from './admin-service.ts';

export interface QuarantineServerOptions {
  readonly name: string;
  readonly clusterId: string;
  /** The identity of the data directory, or `undefined` if it is unreadable. */
  readonly identity: Identity | undefined;
  /** The corruption that was found, and when. */
  readonly quarantine: Quarantine;
  /** `host:port` of the store API. */
  readonly listen: string;
  readonly advertise: string;
  readonly peerAdvertise: string;
  readonly build: Build;
  readonly clock: Clock;
  /** Defaults to gRPC. */
  readonly wire?: Transport | undefined;
  /** Moves the corrupt data aside and resolves with its new path once that is durable. A rejection ends the process. */
  readonly setAside: () => Promise<string>;
  /** Called on a bug or if the data could not be moved. The process must exit. */
  readonly onFatal: (error: unknown) => void;
}

/**
 * Replaces a StoreSvr whose data cannot be trusted, and only reports that fact. It has no Raft and no peer listener, so
 * it never votes, acknowledges entries or serves reads (allocation rule 26).
 */
export class QuarantineServer {
  /** Resolves once Rejoin has moved the data aside. The caller then stops this server and starts a joining node. */
  readonly rejoined: Promise<void>;
  readonly #options: QuarantineServerOptions;
  readonly #health = new GrpcHealth(['seqsvr.v1.StoreService', 'seqsvr.v1.RouteService', 'seqsvr.v1.AdminService']);
  readonly #startedMs: number;
  #server: RpcServer | undefined;
  #movedTo: Promise<string> | undefined;
  readonly #rejoining = Promise.withResolvers<void>();

  private constructor(options: QuarantineServerOptions) {
    this.#options = options;
    this.#startedMs = options.clock.nowMs();
    this.rejoined = this.#rejoining.promise;
  }

  /** Throws INVALID_ARGUMENT if the address cannot be bound. */
  static async start(options: QuarantineServerOptions): Promise<QuarantineServer> {
    const server = new QuarantineServer(options);
    const handlers = new Handlers({ clock: options.clock, onBug: options.onFatal });
    const why = `${options.name} is quarantined: ${options.quarantine.reason}`;
    const services = [
      refusing(StoreServiceService, handlers, why),
      refusing(RouteServiceService, handlers, why),
      server.#adminService(handlers, why),
      server.#health.service(handlers),
    ];
    server.#server = await (options.wire ?? grpcTransport).serve({
      address: options.listen,
      services,
      clock: options.clock,
    });
    return server;
  }

  get address(): string {
    return this.#server?.address ?? '';
  }

  /** The call and connection stats of the listener. */
  get serverStats(): ServerStats {
    return sumServerStats(this.#server === undefined ? [] : [this.#server]);
  }

  /** Closes gracefully, so that the reply to Rejoin is still sent. */
  async stop(): Promise<void> {
    this.#health.close();
    await this.#server?.close();
  }

  #adminService(handlers: Handlers, why: string): Service {
    const { definition, implementation } = refusing(AdminServiceService, handlers, why);
    return {
      definition,
      implementation: {
        ...implementation,
        getStatus: handlers.unary<GetStatusRequest, GetStatusResponse>(() => this.#status()),
        rejoin: handlers.unary<RejoinRequest, RejoinResponse>((request) => this.#rejoin(request)),
      },
    };
  }

  #status(): GetStatusResponse {
    const { name, clusterId, build, clock, identity, quarantine, advertise, peerAdvertise } = this.#options;
    const { reason, sinceUnixMs, highestCeiling } = quarantine;
    const newer = highestCeiling !== undefined && { highestCeiling: BigInt(highestCeiling) };
    const nothing = {
      firstIndex: 0n,
      lastIndex: 0n,
      commitIndex: 0n,
      appliedIndex: 0n,
      term: 0n,
      leaderId: 0,
      stateHash: '',
    };
    return {
      name,
      clusterId,
      ...build,
      uptimeMs: BigInt(Math.round(clock.nowMs() - this.#startedMs)),
      role: {
        $case: 'store',
        value: {
          ...nothing,
          nodeId: identity?.nodeId ?? 0,
          nodeUuid: identity?.nodeUuid ?? '',
          raftRole: 'quarantined',
          standing: 'quarantined',
          quarantine: { reason, sinceUnixMs: BigInt(sinceUnixMs), ...newer },
          peerAddress: peerAdvertise,
          address: advertise,
          dataBytes: 0n,
          diskFreeBytes: 0n,
          sectionCount: 0,
          unassignedCount: 0,
          allocs: [],
          members: [],
        },
      },
      // The quarantine field makes an alarm redundant.
      alarms: [],
    };
  }

  /** Validates every request but moves the data only once, so concurrent or repeated calls get the same reply. */
  async #rejoin(request: RejoinRequest): Promise<RejoinResponse> {
    const { clusterId, identity, setAside, onFatal } = this.#options;
    requireCluster(request.clusterId, clusterId);
    const own = identity?.nodeUuid ?? '';
    if (request.nodeUuid !== '' && request.nodeUuid !== own) {
      const what = own === '' ? 'one that cannot be read' : own;
      throw new SeqError(
        'INVALID_ARGUMENT',
        `the data directory here is ${what}, the caller expects ${request.nodeUuid}`,
      );
    }
    this.#movedTo ??= setAside();
    try {
      const movedTo = await this.#movedTo;
      this.#rejoining.resolve();
      return { movedTo };
    } catch (error) {
      onFatal(error);
      throw new SeqError('UNAVAILABLE', 'the data could not be put aside; the process ends', {
        cause: error,
        definite: false,
      });
    }
  }
}

/** Builds a service whose methods all fail with a definite UNAVAILABLE. */
function refusing(definition: Service['definition'], handlers: Handlers, why: string): Service {
  const refuse = (): never => {
    throw new SeqError('UNAVAILABLE', why, { definite: true });
  };
  const implementation = Object.fromEntries(
    Object.entries(definition).map(([name, { requestStream, responseStream }]) => {
      if (requestStream) return [name, handlers.duplex(refuse)];
      return [name, responseStream ? handlers.serverStream(refuse) : handlers.unary(refuse)];
    }),
  );
  return { definition, implementation };
}
