import type { ServerHttp2Session } from 'node:http2';
import type { Socket } from 'node:net';
import { Server, ServerCredentials, type ServerOptions } from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.js';
import type { Observer } from '../../base/observer.js';
import type { UnderWay } from '../../base/under-way.js';
import { splitAddress } from '../../model/address.js';
import type { AuditEvent } from '../auth/audit.js';
import type { Authenticator } from '../auth/authenticator.js';
import { TlsAcceptor, type TlsIdentity } from '../auth/tls.js';
import { RESPONSE_BYTES_MAX } from '../limits.js';
import { AbuseTracker } from './abuse-tracker.js';
import { CallLimiter } from './call-limiter.js';
import { ConnectionAgeLimiter, MAX_CONNECTION_AGE_GRACE_MS, MAX_CONNECTION_AGE_MS, sendGoAway } from './connection-age.js';
import { ConnectionLimiter, type ConnectionStats } from './connection-limiter.js';
import { hasInternals } from './grpc-internals.js';
import { installHttp2Layer } from './http2-layer.js';
import { type CallStats, type MethodCounts, sumMethods } from './method-stats.js';
import type { Service } from './service.js';

/** The default for `maxRequestBytes`. */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024;

/** These limits are set explicitly because grpc-js leaves them unbounded by default. */
const SERVER_OPTIONS: ServerOptions = {
  'grpc.max_send_message_length': RESPONSE_BYTES_MAX,
  // This limit applies per connection.
  'grpc.max_concurrent_streams': 100,
  // The memory per connection in MiB, mostly responses that the client has not read.
  'grpc-node.max_session_memory': 16,
  // Close connections without calls. Clients reconnect automatically.
  'grpc.max_connection_idle_ms': 300_000,
  'grpc.keepalive_time_ms': 30_000,
  'grpc.keepalive_timeout_ms': 10_000,
  'grpc.enable_channelz': 0,
};

/**
 * Without access to its internals, grpc-js enforces the connection age. It adds 10% of jitter either way, so it always
 * acts before ConnectionAgeLimiter.
 */
const FALLBACK_OPTIONS: ServerOptions = {
  'grpc.max_connection_age_ms': 0.8 * MAX_CONNECTION_AGE_MS,
  'grpc.max_connection_age_grace_ms': MAX_CONNECTION_AGE_GRACE_MS,
};

/** How long open calls may continue after close() before they are cancelled. */
const CLOSE_GRACE_MS = 2_000;

/** How a server authenticates its callers. */
export interface ServerSecurity {
  readonly identity: TlsIdentity;
  readonly isCertificateRequired: boolean;
  readonly authenticator: Authenticator;
  /** Called with the reason when a handshake is rejected. */
  readonly onRefused?: ((reason: string) => void) | undefined;
}

export interface ServeOptions {
  readonly address: string;
  readonly services: readonly Service[];
  readonly clock: Clock;
  /** The largest accepted message. Defaults to REQUEST_BYTES_MAX. */
  readonly maxRequestBytes?: number;
  /** `undefined` for plaintext without access control. */
  readonly security?: ServerSecurity | undefined;
  /** Receives an event for every administrative call. */
  readonly audit?: Observer<AuditEvent> | undefined;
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

/** The stats of a server since it started. */
export interface ServerStats {
  readonly connections: Readonly<ConnectionStats>;
  readonly calls: Readonly<CallStats>;
  /** One entry for each served method. */
  readonly methods: readonly MethodCounts[];
}

/** The stats of a server that is simulated or not listening yet. */
export const NO_SERVER_STATS: ServerStats = {
  connections: { openCount: 0, refusedCount: 0, silentCount: 0, wrongProtocolCount: 0, faultyCount: 0, expiredCount: 0 },
  calls: { openCount: 0, refusedCount: 0, unfinishedCount: 0, compressedCount: 0, deniedCount: 0 },
  methods: [],
};

/**
 * A gRPC server behind a connection limiter and a call limiter, because grpc-js bounds neither connections nor
 * incomplete calls. If the internals of grpc-js differ from the tested version, the server uses only its public API
 * (see FALLBACK_LIMITATIONS).
 */
export class GrpcServer implements RpcServer {
  readonly #server: Server;
  readonly #clock: Clock;
  readonly #calls: CallLimiter;
  readonly #injector: ReturnType<Server['createConnectionInjector']>;
  #connections: ConnectionLimiter | undefined;
  readonly #acceptor: TlsAcceptor | undefined;
  /** Tracks sessions, or sockets if the sessions are not accessible. */
  readonly #ages: ConnectionAgeLimiter<ServerHttp2Session | Socket>;
  readonly #isPublicApiOnly = !hasInternals();
  #address = '';

  private constructor({ clock, maxRequestBytes = REQUEST_BYTES_MAX, services, security, audit }: ServeOptions) {
    this.#clock = clock;
    this.#calls = new CallLimiter({
      clock,
      messageBytesMax: maxRequestBytes,
      isPublicApiOnly: this.#isPublicApiOnly,
      definitions: services.map(({ definition }) => definition),
      penalize: (peer) => this.#connections?.penalize(peer),
      authenticator: security?.authenticator,
      audit,
    });
    this.#server = new Server({
      ...SERVER_OPTIONS,
      ...(this.#isPublicApiOnly ? FALLBACK_OPTIONS : {}),
      'grpc.max_receive_message_length': maxRequestBytes,
      interceptors: [this.#calls.interceptor],
    });
    for (const { definition, implementation } of services) this.#server.addService(definition, implementation);
    // The TlsAcceptor terminates TLS and handles certificate rotation, so grpc-js always sees plaintext HTTP/2.
    this.#injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure());
    if (!this.#isPublicApiOnly) this.#installHttp2Layer(services);
    if (security !== undefined) this.#acceptor = this.#acceptorOf(security);
    const end = (connection: ServerHttp2Session | Socket): void => {
      this.#connections?.expired();
      if ('goaway' in connection) sendGoAway(connection, clock);
      else connection.destroy();
    };
    this.#ages = new ConnectionAgeLimiter({ clock, identity: security?.identity, end });
  }

  /** Binds and serves. Throws INVALID_ARGUMENT if the address is in use or not local. */
  static async start(options: ServeOptions): Promise<GrpcServer> {
    const { address, clock } = options;
    const { host } = splitAddress(address);
    const server = new GrpcServer(options);
    try {
      server.#connections = await ConnectionLimiter.listen({
        address,
        clock,
        isSecure: options.security !== undefined,
        tracker: new AbuseTracker(clock),
        admit: (socket) => (server.#acceptor === undefined ? server.#admit(socket) : server.#acceptor.accept(socket)),
      });
    } catch (error) {
      server.#calls.close();
      server.#ages.close();
      throw error;
    }
    server.#address = `${host}:${server.#connections.port}`;
    return server;
  }

  /** Passes a connection to grpc-js, after the TLS handshake if there is one. */
  #admit(socket: Socket): void {
    if (this.#isPublicApiOnly) this.#ages.watch(socket, socket);
    this.#injector.injectConnection(socket);
  }

  #installHttp2Layer(services: readonly Service[]): void {
    installHttp2Layer(this.#server, {
      clock: this.#clock,
      services,
      limiter: this.#calls,
      responseBytesMax: RESPONSE_BYTES_MAX,
      penalize: (peer, count) => this.#connections?.penalize(peer, count),
      onSession: (session, peer) => {
        this.#connections?.attachSession(session, peer);
        this.#ages.watch(session, session.socket);
      },
    });
  }

  get address(): string {
    return this.#address;
  }

  get stats(): ServerStats {
    return { connections: this.#connections?.stats ?? NO_SERVER_STATS.connections, calls: this.#calls.stats, methods: this.#calls.methods };
  }

  get underWay(): UnderWay {
    return this.#calls.underWay;
  }

  async close(): Promise<void> {
    this.#connections?.close();
    this.#acceptor?.close();
    this.#ages.close();
    await new Promise<void>((resolve) => {
      const cancel = this.#clock.after(CLOSE_GRACE_MS, () => this.cut());
      this.#server.tryShutdown(() => {
        cancel();
        resolve();
      });
    });
    this.#calls.close();
  }

  cut(): void {
    this.#connections?.close();
    this.#acceptor?.close();
    this.#ages.close();
    this.#calls.close();
    // forceShutdown() alone ends no session while channelz is off (grpc-js 1.14.7); drain() does.
    this.#injector.drain(0);
    this.#server.forceShutdown();
  }

  #acceptorOf({ identity, isCertificateRequired, onRefused = () => undefined }: ServerSecurity): TlsAcceptor {
    return new TlsAcceptor({
      identity,
      isCertificateRequired,
      protocols: ['h2'],
      onRefused,
      admit: (socket) => {
        // A client that does not negotiate h2 is not a gRPC client.
        if (socket.alpnProtocol === 'h2') return this.#admit(socket);
        onRefused('NO_H2');
        socket.destroy();
      },
    });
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

function addCounts<Key extends string>(one: Readonly<Record<Key, number>>, other: Readonly<Record<Key, number>>): Record<Key, number> {
  const sum: Record<Key, number> = { ...one };
  for (const key of Object.keys(sum) as Key[]) sum[key] += other[key];
  return sum;
}
