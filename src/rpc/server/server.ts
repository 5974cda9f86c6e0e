import type { ServerHttp2Session } from 'node:http2';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { Server, ServerCredentials, type ServerOptions } from '@grpc/grpc-js';
import { nextTurn } from '../../base/clock.ts';
import type { Observer } from '../../base/observer.ts';
import type { UnderWay } from '../../base/under-way.ts';
import type { AuditEvent } from '../auth/audit.ts';
import type { Authenticator } from '../auth/authenticator.ts';
import type { LocalTokenGuard } from '../auth/local-token.ts';
import { RESPONSE_BYTES_MAX } from '../limits.ts';
import { AdmissionQueue } from './admission.ts';
import { CallLimiter } from './call-limiter.ts';
import { addHttp2Options } from './grpc-internals.ts';
import { CALLS_PER_CONNECTION_MAX, installHttp2Layer } from './http2-layer.ts';
import {
  Listener,
  type ListenerSecurity,
  type ListenerStats,
  peerOf,
  type PortOptions,
  type Served,
} from './listener.ts';
import { type CallStats, type MethodCounts, sumMethods } from './method-stats.ts';
import { awaitPreface } from './preface.ts';
import { NODE_RESET_LIMITS } from './resets.ts';
import type { Service } from './service.ts';

/** The default for `maxRequestBytes`. */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024;

/** These limits are set explicitly because grpc-js leaves them unbounded by default. */
const SERVER_OPTIONS: ServerOptions = {
  'grpc.max_send_message_length': RESPONSE_BYTES_MAX,
  'grpc.max_concurrent_streams': CALLS_PER_CONNECTION_MAX,
  // The memory per connection in MiB, mostly responses that the client has not read.
  'grpc-node.max_session_memory': 16,
  // Close connections without calls. Clients reconnect automatically.
  'grpc.max_connection_idle_ms': 300_000,
  'grpc.keepalive_time_ms': 30_000,
  'grpc.keepalive_timeout_ms': 10_000,
  'grpc.enable_channelz': 0,
};

/** How a server authenticates its callers. */
export interface ServerSecurity extends ListenerSecurity {
  readonly authenticator: Authenticator;
}

export interface ServeOptions extends PortOptions {
  readonly services: readonly Service[];
  /** The largest accepted message. Defaults to REQUEST_BYTES_MAX. */
  readonly maxRequestBytes?: number;
  /** Turns off the idle timer of grpc-js, which fails with the timers of Jest's jsdom environment. */
  readonly keepsIdleConnections?: boolean;
  /** `undefined` for plaintext without access control. */
  readonly security?: ServerSecurity | undefined;
  /** Restricts a port without `security`. */
  readonly guard?: LocalTokenGuard | undefined;
  /** Receives an event for every administrative call. */
  readonly audit?: Observer<AuditEvent> | undefined;
  /** Called whenever a call has an `authorization` header. */
  readonly onPassword?: (() => void) | undefined;
}

/** A server on one address. */
export interface RpcServer {
  /** The bound `host:port`, with the actual port if port 0 was requested. */
  readonly address: string;
  /** The live stats. Absent on a simulated network. */
  readonly stats?: ServerStats | undefined;
  /** The work in flight. Absent on a simulated network. */
  readonly underWay?: UnderWay;
  /** Stops accepting calls, and cancels those still open after a grace period. */
  close(): Promise<void>;
  /** Closes all calls and connections immediately. */
  cut(): void;
}

interface ConnectionStats extends ListenerStats {
  /** Closed because the preface did not arrive in time. */
  silentCount: number;
  /** Closed because the client used another protocol. */
  wrongProtocolCount: number;
}

/** The stats of a server since it started. */
export interface ServerStats {
  readonly connections: Readonly<ConnectionStats>;
  readonly calls: Readonly<CallStats>;
  /** One entry for each served method. */
  readonly methods: readonly MethodCounts[];
}

/** The stats of a server that is simulated or not listening yet. */
export const NO_SERVER_STATS: ServerStats = {
  connections: {
    openCount: 0,
    refusedCount: 0,
    silentCount: 0,
    wrongProtocolCount: 0,
    faultyCount: 0,
    expiredCount: 0,
    blockedCount: 0,
  },
  calls: { openCount: 0, refusedCount: 0, unfinishedCount: 0, compressedCount: 0, deniedCount: 0 },
  methods: [],
};

/**
 * A gRPC server behind a Listener and a CallLimiter, because grpc-js bounds neither connections nor
 * incomplete calls. Requires hasInternals().
 */
export class GrpcServer implements RpcServer {
  readonly #options: ServeOptions;
  readonly #listener: Listener;
  readonly #server: Server;
  readonly #calls: CallLimiter;
  readonly #injector: ReturnType<Server['createConnectionInjector']>;
  readonly #queue: AdmissionQueue;
  readonly #prefaceStats = { silentCount: 0, wrongProtocolCount: 0 };
  /** The sessions that grpc-js has created for the connection that is being accepted. */
  readonly #newSessions: ServerHttp2Session[] = [];

  private constructor(options: ServeOptions) {
    const { clock, maxRequestBytes = REQUEST_BYTES_MAX, services, security, audit, isShared = false } = options;
    this.#options = options;
    this.#queue = new AdmissionQueue({ nowMs: () => clock.nowMs(), defer: nextTurn });
    this.#listener = new Listener(options, {
      alpn: ['h2'],
      screen: (socket, admit) => this.#screen(socket, admit),
      accept: (socket, onRequest) => this.#accept(socket, onRequest),
    });
    this.#calls = new CallLimiter({
      clock,
      messageBytesMax: maxRequestBytes,
      definitions: services.map(({ definition }) => definition),
      listener: this.#listener,
      isShared,
      authenticator: security?.authenticator,
      guard: options.guard,
      audit,
      onPassword: options.onPassword,
    });
    this.#server = new Server({
      ...SERVER_OPTIONS,
      ...(options.keepsIdleConnections && { 'grpc.max_connection_idle_ms': Number.POSITIVE_INFINITY }),
      'grpc.max_receive_message_length': maxRequestBytes,
      interceptors: [this.#calls.interceptor],
    });
    for (const { definition, implementation } of services) this.#server.addService(definition, implementation);
    addHttp2Options(this.#server, NODE_RESET_LIMITS);
    // The listener terminates TLS, so grpc-js always sees plaintext HTTP/2.
    this.#injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure());
    installHttp2Layer(this.#server, {
      clock,
      services,
      limiter: this.#calls,
      responseBytesMax: RESPONSE_BYTES_MAX,
      listener: this.#listener,
      isShared,
      onSession: (session) => this.#newSessions.push(session),
    });
  }

  /** Binds and serves. Throws like Listener.listen(). */
  static async start(options: ServeOptions): Promise<GrpcServer> {
    const server = new GrpcServer(options);
    await server.#listener.listen();
    return server;
  }

  get address(): string {
    return this.#listener.address;
  }

  get stats(): ServerStats {
    return {
      connections: { ...this.#listener.stats, ...this.#prefaceStats },
      calls: this.#calls.stats,
      methods: this.#calls.methods,
    };
  }

  get underWay(): UnderWay {
    return this.#calls.underWay;
  }

  async close(): Promise<void> {
    // grpc-js drains its sessions, and the listener waits for their sockets.
    this.#server.tryShutdown(() => undefined);
    await this.#listener.close();
    this.#calls.close();
  }

  cut(): void {
    this.#listener.cut();
    this.#calls.close();
    this.#server.forceShutdown();
  }

  #screen(socket: Socket, admit: () => void): void {
    const { clock, security } = this.#options;
    const peer = peerOf(socket);
    this.#queue.noteAccepted();
    awaitPreface(socket, { clock, isSecure: security !== undefined }, (outcome) => {
      if (outcome === 'valid') return this.#queue.enqueue(admit, peer.remoteAddress);
      this.#prefaceStats[outcome === 'invalid' ? 'wrongProtocolCount' : 'silentCount'] += 1;
      // Complete silence may just be an overloaded client.
      if (outcome !== 'silent') this.#listener.penalize(peer);
    });
  }

  #accept(socket: Socket, onRequest: () => void): Served {
    // A client that does not negotiate h2 is not a gRPC client.
    if (socket instanceof TLSSocket && socket.alpnProtocol !== 'h2') {
      this.#options.security?.onRefused?.('NO_H2');
      socket.destroy();
    } else this.#injector.injectConnection(socket);
    const session = this.#newSessions.pop();
    if (session === undefined) {
      // The socket was refused or has closed already.
      onRequest();
      return { drain: () => socket.destroy(), destroy: () => socket.destroy() };
    }
    session.once('stream', onRequest);
    // close() sends GOAWAY and waits for the open calls. A call that crosses it is refused, which is safe to retry.
    return { drain: () => session.close(), destroy: () => session.destroy() };
  }
}

/** Sums the current stats of several servers. */
export function sumServerStats(servers: readonly { readonly stats?: ServerStats | undefined }[]): ServerStats {
  return servers.reduce<ServerStats>(
    (sum, { stats = NO_SERVER_STATS }) => ({
      connections: addCounts(sum.connections, stats.connections),
      calls: addCounts(sum.calls, stats.calls),
      methods: sumMethods([sum.methods, stats.methods]),
    }),
    NO_SERVER_STATS,
  );
}

function addCounts<Key extends string>(
  one: Readonly<Record<Key, number>>,
  other: Readonly<Record<Key, number>>,
): Record<Key, number> {
  const sum: Record<Key, number> = { ...one };
  for (const key of Object.keys(sum) as Key[]) sum[key] += other[key];
  return sum;
}
