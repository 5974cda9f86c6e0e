import type { ServerHttp2Session } from 'node:http2';
import type { Socket } from 'node:net';
import {
  type handleBidiStreamingCall,
  type handleServerStreamingCall,
  logVerbosity,
  type Metadata,
  type sendUnaryData,
  Server,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerOptions,
  type ServerWritableStream,
  setLogVerbosity,
  status,
} from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Observer } from '../../base/observer.js';
import { Tracing } from '../../base/tracing.js';
import type { UnderWay } from '../../base/under-way.js';
import { splitAddress } from '../../model/address.js';
import type { Version } from '../../model/version.js';
import type { AuditEvent } from '../auth/audit.js';
import { type Authenticator, payerOf } from '../auth/authenticator.js';
import { TlsDoor, type TlsIdentity } from '../auth/tls.js';
import { type OwnName, requireMeant } from '../misdirected.js';
import { errorToWire } from '../status.js';
import { CallGate } from './call-limiter.js';
import { AGE_MAX_MS, ConnectionTerms, dismiss, FAREWELL_MS } from './connection-age.js';
import { ConnectionGate, FaultLedger, type GateFigures } from './connection-limiter.js';
import { hasInternals } from './grpc-internals.js';
import { serveBelow } from './http2-layer.js';
import { type CallFigures, type MethodCounts, sumMethods } from './method-stats.js';
import type { CallContext, Service } from './service.js';
import { type AskedCall, DEADLINE_MAX_MS } from './unary.js';

/** The largest answer, in bytes. */
const ANSWER_BYTES_MAX = 16 * 1024 * 1024;

/** The largest message that a server takes unless it says otherwise, in bytes. */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024;

/** Server limits. grpc-js' own defaults are open; each of these is a decision (ecosystem: hardening). */
const SERVER_OPTIONS: ServerOptions = {
  'grpc.max_send_message_length': ANSWER_BYTES_MAX,
  // Of one connection.
  'grpc.max_concurrent_streams': 100,
  // MiB that one connection may hold, answers above all that it does not read.
  'grpc-node.max_session_memory': 16,
  // A connection without a call; clients come back by themselves.
  'grpc.max_connection_idle_ms': 300_000,
  'grpc.keepalive_time_ms': 30_000,
  'grpc.keepalive_timeout_ms': 10_000,
  'grpc.enable_channelz': 0,
};

/** What grpc-js sees to where we cannot. It spreads the ends of connections over a tenth of this to either side: ConnectionTerms finds none so old. */
const PLAIN_OPTIONS: ServerOptions = {
  'grpc.max_connection_age_ms': 0.8 * AGE_MAX_MS,
  'grpc.max_connection_age_grace_ms': FAREWELL_MS,
};

/** How long open calls may take to end when a server closes, in ms; after it they are cut. */
const CLOSE_GRACE_MS = 2_000;
/** What a call without a deadline of its own gets, in ms: nothing waits for ever. */
const DEADLINE_DEFAULT_MS = 10_000;

/** How a server knows who calls. */
export interface ServerSecurity {
  readonly identity: TlsIdentity;
  readonly isCertificateRequired: boolean;
  readonly authenticator: Authenticator;
  /** Hears why a connection was cut in its handshake. */
  readonly onRefused?: ((why: string) => void) | undefined;
}

export interface ServeOptions {
  readonly address: string;
  readonly services: readonly Service[];
  readonly clock: Clock;
  /** The largest message it takes, in bytes. Default REQUEST_BYTES_MAX. */
  readonly maxRequestBytes?: number;
  /** Undefined: plain, and everybody may call everything. */
  readonly security?: ServerSecurity | undefined;
  /** Hears of every call that changes the cluster on somebody's word. */
  readonly audit?: Observer<AuditEvent> | undefined;
}

/** A server on one address. */
export interface RpcServer {
  /** `host:port` as bound: the port is the real one also when 0 was asked for. */
  readonly address: string;
  /** Live. Absent: a network that a test made, which has no gates. */
  readonly figures?: ServerFigures | undefined;
  /** Absent: the same. */
  readonly underWay?: UnderWay;
  /** Takes no new calls, lets the open ones end for a while, then cuts them. */
  close(): Promise<void>;
  /** Cuts every call and connection at once. */
  cut(): void;
}

/**
 * A gRPC server behind two gates, for grpc-js' own limits leave connections and half-made calls open without bound. Where grpc-js keeps its own things
 * elsewhere than the tested version, it serves by the documented interface alone, without LEFT_OUT_OF_PLAIN.
 */
export class GrpcServer implements RpcServer {
  readonly #server: Server;
  readonly #clock: Clock;
  readonly #calls: CallGate;
  readonly #injector: ReturnType<Server['createConnectionInjector']>;
  #connections: ConnectionGate | undefined;
  readonly #door: TlsDoor | undefined;
  /** Of sessions, or of their sockets where no session can be had. */
  readonly #terms: ConnectionTerms<ServerHttp2Session | Socket>;
  readonly #isPlain = !hasInternals();
  #address = '';

  private constructor({ clock, maxRequestBytes = REQUEST_BYTES_MAX, services, security, audit }: ServeOptions) {
    this.#clock = clock;
    this.#calls = new CallGate({
      clock,
      messageBytesMax: maxRequestBytes,
      isPlain: this.#isPlain,
      definitions: services.map(({ definition }) => definition),
      blame: (end) => this.#connections?.blame(end),
      authenticator: security?.authenticator,
      audit,
    });
    this.#server = new Server({
      ...SERVER_OPTIONS,
      ...(this.#isPlain ? PLAIN_OPTIONS : {}),
      'grpc.max_receive_message_length': maxRequestBytes,
      interceptors: [this.#calls.interceptor],
    });
    for (const { definition, implementation } of services) this.#server.addService(definition, implementation);
    // TLS ends at the door, which says what it takes and can exchange its certificate; what comes here is HTTP/2 in any case.
    this.#injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure());
    if (!this.#isPlain) this.#serveBelow(services);
    if (security !== undefined) this.#door = this.#doorOf(security);
    const end = (connection: ServerHttp2Session | Socket): void => {
      this.#connections?.expired();
      if ('goaway' in connection) dismiss(connection, clock);
      else connection.destroy();
    };
    this.#terms = new ConnectionTerms({ clock, identity: security?.identity, end });
  }

  /** Binds and serves. Throws INVALID_ARGUMENT when the address cannot be had: in use, or not of this machine. */
  static async start(options: ServeOptions): Promise<GrpcServer> {
    const { address, clock } = options;
    const { host } = splitAddress(address);
    const server = new GrpcServer(options);
    try {
      server.#connections = await ConnectionGate.listen({
        address,
        clock,
        isSecure: options.security !== undefined,
        ledger: new FaultLedger(clock),
        admit: (socket) => (server.#door === undefined ? server.#admit(socket) : server.#door.take(socket)),
      });
    } catch (error) {
      server.#calls.close();
      server.#terms.close();
      throw error;
    }
    server.#address = `${host}:${server.#connections.port}`;
    return server;
  }

  /** A connection that is secure by now, if it is to be. */
  #admit(socket: Socket): void {
    if (this.#isPlain) this.#terms.watch(socket, socket);
    this.#injector.injectConnection(socket);
  }

  #serveBelow(services: readonly Service[]): void {
    serveBelow(this.#server, {
      clock: this.#clock,
      services,
      gate: this.#calls,
      answerBytesMax: ANSWER_BYTES_MAX,
      blame: (end, count) => this.#connections?.blame(end, count),
      onSession: (session, end) => {
        this.#connections?.speaksBy(session, end);
        this.#terms.watch(session, session.socket);
      },
    });
  }

  get address(): string {
    return this.#address;
  }

  get figures(): ServerFigures {
    return { connections: this.#connections?.figures ?? NO_FIGURES.connections, calls: this.#calls.figures, methods: this.#calls.methods };
  }

  get underWay(): UnderWay {
    return this.#calls.underWay;
  }

  async close(): Promise<void> {
    this.#connections?.close();
    this.#door?.close();
    this.#terms.close();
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
    this.#door?.close();
    this.#terms.close();
    this.#calls.close();
    // forceShutdown() alone ends no session while channelz is off (grpc-js 1.14.7); drain() does.
    this.#injector.drain(0);
    this.#server.forceShutdown();
  }

  #doorOf({ identity, isCertificateRequired, onRefused = () => undefined }: ServerSecurity): TlsDoor {
    return new TlsDoor({
      identity,
      isCertificateRequired,
      protocols: ['h2'],
      onRefused,
      admit: (socket) => {
        // Who does not ask for it speaks something else.
        if (socket.alpnProtocol === 'h2') return this.#admit(socket);
        onRefused('NO_H2');
        socket.destroy();
      },
    });
  }
}

type UnaryHandler<Request, Response> = (call: AskedCall<Request>, answer: sendUnaryData<Response>) => void;

/** Adapts handlers to grpc-js: errors become statuses with our trailer, deadlines become moments of the Clock. */
export class Handlers {
  readonly #clock: Clock;
  readonly #routingVersion: () => Version | undefined;
  readonly #ownName: (() => OwnName) | undefined;
  readonly #onBug: (error: unknown) => void;
  /** Undefined: nobody wants spans. */
  readonly #tracing = Tracing.find();

  /** `onBug` hears everything a handler throws that is not a SeqError. */
  constructor(options: {
    readonly clock: Clock;
    readonly onBug: (error: unknown) => void;
    readonly routingVersion?: () => Version | undefined;
    /** Calls for another node or cluster are refused. Absent: nobody is asked whom a call is for. */
    readonly ownName?: () => OwnName;
  }) {
    this.#clock = options.clock;
    this.#onBug = options.onBug;
    this.#routingVersion = options.routingVersion ?? (() => undefined);
    this.#ownName = options.ownName;
  }

  /** The handler may answer at once or later; an answer at once costs no promise. */
  unary<Request, Response>(handle: (request: Request, context: CallContext) => Response | Promise<Response>): UnaryHandler<Request, Response> {
    return this.#traced((call, callback) => {
      try {
        this.#requireMeant(call.metadata);
        const answer = handle(call.request, new UnaryContext(call, this.#clock));
        if (answer instanceof Promise) {
          // Also for what no message can be made of.
          answer.then((value) => callback(null, value)).catch((error: unknown) => callback(this.#toWire(error)));
        } else callback(null, answer);
      } catch (error) {
        callback(this.#toWire(error));
      }
    });
  }

  /** A call of a sampled trace is served as a span of it. */
  #traced<Request, Response>(serve: UnaryHandler<Request, Response>): UnaryHandler<Request, Response> {
    const tracing = this.#tracing;
    if (tracing === undefined) return serve;
    return (call, callback) => {
      const [traceparent] = call.metadata.get('traceparent');
      const span = traceparent === undefined ? undefined : tracing.served(call.getPath().slice(1), traceparent.toString());
      if (span === undefined) return serve(call, callback);
      tracing.within(span, () =>
        serve(call, (error, answer) => {
          if (error) span.fail(status[error.code ?? status.UNKNOWN]);
          else span.end();
          callback(error, answer);
        }),
      );
    };
  }

  /** The handler owns the stream until it ends it; what it throws ends the stream with a status. */
  serverStream<Request, Response>(
    handle: (request: Request, stream: ServerWritableStream<Request, Response>) => void,
  ): handleServerStreamingCall<Request, Response> {
    return (call) => {
      try {
        this.#requireMeant(call.metadata);
        handle(call.request, call);
      } catch (error) {
        call.emit('error', this.#toWire(error));
      }
    };
  }

  /** The handler reads and writes the stream until it ends it; what it throws ends the stream with a status. */
  duplex<Request, Response>(handle: (stream: ServerDuplexStream<Request, Response>) => void): handleBidiStreamingCall<Request, Response> {
    return (call) => {
      // A peer that goes away in the middle is no news; without a listener it would end the process.
      call.on('error', () => call.end());
      try {
        this.#requireMeant(call.metadata);
        handle(call);
      } catch (error) {
        call.emit('error', this.#toWire(error));
      }
    };
  }

  #requireMeant(metadata: Metadata): void {
    if (this.#ownName !== undefined) requireMeant(metadata, this.#ownName());
  }

  /** Ends a stream with a refusal. */
  refuse(call: { emit(event: 'error', error: unknown): boolean }, error: unknown): void {
    call.emit('error', this.#toWire(error));
  }

  /** The status for anything thrown; reports bugs. */
  #toWire(error: unknown) {
    if (!(error instanceof SeqError)) this.#onBug(error);
    return errorToWire(error, this.#routingVersion());
  }
}

/** Works the deadline out when somebody is about to wait: most calls are answered at once. */
class UnaryContext implements CallContext {
  readonly #call: AskedCall<unknown>;
  readonly #clock: Clock;
  #deadlineMs: number | undefined;

  constructor(call: AskedCall<unknown>, clock: Clock) {
    this.#call = call;
    this.#clock = clock;
  }

  get deadlineMs(): number {
    if (this.#deadlineMs === undefined) {
      const deadline = this.#call.getDeadline();
      const wallMs = deadline instanceof Date ? deadline.getTime() : deadline;
      // grpc hands the deadline out on the wall clock; only its distance from now means anything.
      const leftMs = Number.isFinite(wallMs) ? wallMs - this.#clock.wallMs() : DEADLINE_DEFAULT_MS;
      this.#deadlineMs = this.#clock.nowMs() + Math.min(leftMs, DEADLINE_MAX_MS);
    }
    return this.#deadlineMs;
  }

  get payer(): string | undefined {
    return payerOf(this.#call);
  }

  isCancelled(): boolean {
    return this.#call.cancelled;
  }
}

/**
 * Keeps grpc-js from writing to stderr by itself: a program says in its own words what went wrong. For programs only,
 * never called by the client library, whose user owns the process. Who asks grpc-js to talk, by its own variables, is heard.
 */
export function quietGrpc(): void {
  const asked = process.env['GRPC_VERBOSITY'] ?? process.env['GRPC_NODE_VERBOSITY'];
  if (asked === undefined) setLogVerbosity(logVerbosity.NONE);
}

/** What a server has counted since it started: its two gates, and by method. */
export interface ServerFigures {
  readonly connections: Readonly<GateFigures>;
  readonly calls: Readonly<CallFigures>;
  /** Every method that it has. */
  readonly methods: readonly MethodCounts[];
}

/** Before a server listens, and of a network that has no gates. */
export const NO_FIGURES: ServerFigures = {
  connections: { openCount: 0, refusedCount: 0, silentCount: 0, strangerCount: 0, faultyCount: 0, expiredCount: 0 },
  calls: { openCount: 0, refusedCount: 0, unfinishedCount: 0, compressedCount: 0, deniedCount: 0 },
  methods: [],
};

/** All servers of a process together, as they are now. */
export function sumFigures(servers: readonly { readonly figures?: ServerFigures | undefined }[]): ServerFigures {
  return servers.reduce<ServerFigures>(({ connections, calls, methods }, { figures = NO_FIGURES }) => {
    return {
      connections: {
        openCount: connections.openCount + figures.connections.openCount,
        refusedCount: connections.refusedCount + figures.connections.refusedCount,
        silentCount: connections.silentCount + figures.connections.silentCount,
        strangerCount: connections.strangerCount + figures.connections.strangerCount,
        faultyCount: connections.faultyCount + figures.connections.faultyCount,
        expiredCount: connections.expiredCount + figures.connections.expiredCount,
      },
      calls: {
        openCount: calls.openCount + figures.calls.openCount,
        refusedCount: calls.refusedCount + figures.calls.refusedCount,
        unfinishedCount: calls.unfinishedCount + figures.calls.unfinishedCount,
        compressedCount: calls.compressedCount + figures.calls.compressedCount,
        deniedCount: calls.deniedCount + figures.calls.deniedCount,
      },
      methods: sumMethods([methods, figures.methods]),
    };
  }, NO_FIGURES);
}
