import { isIP } from 'node:net';
import { checkServerIdentity, type SecureContext } from 'node:tls';
import {
  type ChannelCredentials,
  type ChannelOptions,
  Client,
  type ClientDuplexStream,
  type ClientReadableStream,
  connectivityState,
  credentials,
  Metadata,
  type MethodDefinition,
  type ServiceError,
  status,
} from '@grpc/grpc-js';
import type { CancelSignal } from '../../base/cancellation.ts';
import { backgroundClock, type Clock } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { type Span, Tracing } from '../../base/tracing.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { bareHostOf } from '../../model/address.ts';
import { REQUEST_HEADER } from '../auth/audit.ts';
import { COUNTED_HEADER } from '../auth/authenticator.ts';
import type { TlsIdentity } from '../auth/tls.ts';
import { RESPONSE_BYTES_MAX } from '../limits.ts';
import { type CallTarget, setTarget } from '../misdirected.ts';
import { controlSockets } from '../server/grpc-internals.ts';
import { errorFromWire, isFromServer } from '../status.ts';
import { processHosts } from './host-cache.ts';
import { timeoutFactorAt, SilenceDetector } from './keepalive.ts';
import { resolvedTargetOf, RESOLVER_OPTION, type ResolverContext } from './resolver.ts';

/** Maximum replaced connections that still carry calls. Above it, the oldest is closed and its calls fail. */
const RETIRED_MAX = 8;

/** The longest deadline that is sent. A grpc-js server treats a deadline of 2^31 ms as already expired. */
const DEADLINE_MAX_MS = 24 * 86_400_000;

/** A connection attempt that takes longer is considered stuck. grpc-js has no such timeout (grpc-node #2785). */
const CONNECT_TIMEOUT_MS = 1_000;

/** The server name sent when dialing an IP address, which SNI does not allow (RFC 6066, 3). */
const PLACEHOLDER_SERVER_NAME = 'seqsvr.invalid';

const CHANNEL_OPTIONS: ChannelOptions = {
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  'grpc.keepalive_permit_without_calls': 1,
  'grpc.initial_reconnect_backoff_ms': 50,
  'grpc.max_reconnect_backoff_ms': 500,
  'grpc.max_receive_message_length': RESPONSE_BYTES_MAX,
  'grpc.enable_retries': 0,
  'grpc.enable_http_proxy': 0,
  'grpc.enable_channelz': 0,
  'grpc.service_config_disable_resolution': 1,
  // Do not share subchannels, so that closing a channel also closes its stuck connection.
  'grpc.use_local_subchannel_pool': 1,
};

/** The payload of a stream's 'error' event. */
export type StreamError = ServiceError;

export type DuplexStream<Request, Response> = ClientDuplexStream<Request, Response>;

export interface ChannelCallOptions {
  /** The timeout of this attempt; at least 1. */
  readonly timeoutMs: number;
  readonly signal?: CancelSignal | undefined;
}

/** The credentials that a channel presents. */
export interface DialSecurity {
  readonly identity: TlsIdentity;
  /** Sent with every call. */
  readonly token?: string | undefined;
}

/**
 * Sends calls to one address. Every failure is a SeqError, which is definite only if the server's trailer confirms it
 * or nothing was sent.
 */
export interface Channel {
  readonly address: string;
  /** Makes one attempt. Rejects with a SeqError. */
  call<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
    options: ChannelCallOptions,
  ): Promise<Response>;
  /** Opens a server stream. It has no deadline, so the reader must detect stalls. */
  serverStream<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
  ): ClientReadableStream<Response>;
  /** Opens a bidirectional stream without a deadline. */
  duplexStream<Request, Response>(method: MethodDefinition<Request, Response>): ClientDuplexStream<Request, Response>;
  /** Converts a stream's 'error' event to a SeqError. */
  errorOf(error: ServiceError): SeqError;
  /**
   * Reports that a stream message sent at `sentMs` timed out at `dueMs` and that the stream has received nothing since.
   * Both are monotonic times.
   */
  unanswered(sentMs: number, dueMs: number): void;
  /** Absent on a simulated network. */
  readonly underWay?: UnderWay;
  close(): void;
}

export interface DialOptions {
  readonly address: string;
  readonly clock: Clock;
  /** The `host:port` to connect to instead. The certificate must still be valid for `address`. */
  readonly via?: string | undefined;
  /** Identifies this process if it forwards calls that it has already charged to a quota (see COUNTED_HEADER). */
  readonly forwarder?: string | undefined;
  /** Returns the token of a loopback port of `serve`. Evaluated for each call, because a restart changes it. */
  readonly token?: (() => string | undefined) | undefined;
  /** Returns the intended cluster and node. Evaluated for each call, because a caller learns them over time. */
  readonly target?: (() => CallTarget) | undefined;
  /** If true, open calls and streams do not keep the process alive. The caller's own timers must do that. */
  readonly isUnref?: boolean | undefined;
}

/** A channel over one gRPC connection, which is replaced when it is stuck. */
export class GrpcChannel implements Channel {
  readonly address: string;
  readonly #clock: Clock;
  readonly #security: DialSecurity | undefined;
  readonly #via: string | undefined;
  readonly #forwarder: string | undefined;
  readonly #token: DialOptions['token'];
  readonly #isUnref: boolean;
  readonly #target: (() => CallTarget) | undefined;
  /** `undefined` if tracing is disabled. */
  readonly #tracing = Tracing.find();
  readonly #requestId: string | undefined;
  #connection: ChannelConnection;
  /** Replaced connections, which stay open until their calls end. */
  readonly #retired = new Set<ChannelConnection>();
  readonly #silence = new SilenceDetector();
  #streamCount = 0;
  #isClosed = false;

  /** `security` is `undefined` for plaintext. `request` is the request id for the audit trail. */
  constructor(
    options: DialOptions & { readonly security?: DialSecurity | undefined; readonly request?: string | undefined },
  ) {
    this.address = options.address;
    this.#clock = options.clock;
    this.#via = options.via;
    this.#security = options.security;
    this.#forwarder = options.forwarder;
    this.#token = options.token;
    this.#isUnref = options.isUnref ?? false;
    this.#target = options.target;
    this.#requestId = options.request;
    this.#connection = this.#dial();
  }

  call<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
    options: ChannelCallOptions,
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) return reject(new SeqError('CLOSED', `the channel to ${this.address} is closed`));
      if (options.signal?.aborted) return reject(abortedBy(options.signal, true));
      const deadline = this.#clock.wallMs() + Math.min(Math.max(1, options.timeoutMs), DEADLINE_MAX_MS);
      const connection = this.#current();
      const beganMs = this.#clock.nowMs();
      connection.began();
      const call = connection.client.makeUnaryRequest(
        method.path,
        method.requestSerialize,
        method.responseDeserialize,
        request,
        this.#metadata(this.#tracing?.active()),
        { deadline },
        (error, response) => {
          options.signal?.removeEventListener('abort', onAbort);
          connection.ended();
          if (error === null || isFromServer(error)) this.#silence.onReply(this.#clock.nowMs());
          else if (error.code === status.DEADLINE_EXCEEDED) this.unanswered(beganMs, beganMs + options.timeoutMs);
          if (error !== null) return reject(this.#toSeqError(error, options.signal, beganMs + options.timeoutMs));
          if (response === undefined)
            return reject(new SeqError('PROTOCOL', `${this.address} answered without a message`));
          resolve(response);
        },
      );
      const onAbort = (): void => call.cancel();
      options.signal?.addEventListener('abort', onAbort, { once: true });
    });
  }

  serverStream<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
  ): ClientReadableStream<Response> {
    const { client } = this.#current();
    return this.#open(() =>
      client.makeServerStreamRequest(
        method.path,
        method.requestSerialize,
        method.responseDeserialize,
        request,
        this.#metadata(),
      ),
    );
  }

  duplexStream<Request, Response>(method: MethodDefinition<Request, Response>): ClientDuplexStream<Request, Response> {
    const { client } = this.#current();
    return this.#open(() =>
      client.makeBidiStreamRequest(method.path, method.requestSerialize, method.responseDeserialize, this.#metadata()),
    );
  }

  errorOf(error: ServiceError): SeqError {
    return this.#toSeqError(error, undefined);
  }

  unanswered(sentMs: number, dueMs: number): void {
    if (!this.#isClosed && this.#silence.onTimeout(sentMs, dueMs, this.#clock.nowMs())) this.#replaceSilent();
  }

  /** The work in flight. Streams are excluded because they may stay open indefinitely. */
  get underWay(): UnderWay {
    const callCount = [this.#connection, ...this.#retired].reduce((sum, connection) => sum + connection.callCount, 0);
    return { channelCalls: callCount - this.#streamCount, formerConnections: this.#retired.size };
  }

  close(): void {
    this.#isClosed = true;
    this.#connection.close();
    for (const connection of this.#retired) connection.close();
    this.#retired.clear();
  }

  /**
   * Opens a stream and keeps its connection open until 'status', which fires exactly once. The stream belongs to no
   * span, because it outlives the call that opened it.
   */
  #open<Stream extends { on(event: 'status', handle: () => void): unknown }>(open: () => Stream): Stream {
    const stream = this.#tracing === undefined ? open() : this.#tracing.within(undefined, open);
    const connection = this.#connection;
    connection.began();
    this.#streamCount += 1;
    stream.on('status', () => {
      this.#streamCount -= 1;
      connection.ended();
    });
    return stream;
  }

  /** `dueMs` is the deadline of the call. */
  #toSeqError(error: ServiceError, signal: CancelSignal | undefined, dueMs = Number.POSITIVE_INFINITY): SeqError {
    if (signal?.aborted && error.code === status.CANCELLED) return abortedBy(signal, false);
    this.#reconnectIfStuck(timeoutFactorAt(this.#clock.nowMs(), dueMs));
    const converted = errorFromWire(error, this.address);
    // The connection leads to the wrong node. A new connection resolves the host name again.
    if (converted.misdirected !== undefined && !this.#isClosed) this.#reconnect();
    return converted;
  }

  /** Later calls use a new connection. Pending calls stay on the old one until they end. */
  #reconnectIfStuck(timeoutFactor: number): void {
    if (!this.#isClosed && this.#connection.isStuck(timeoutFactor)) this.#replaceSilent();
  }

  /** Reconnects if the certificate was replaced. Calls in flight finish on the old connection. */
  #current(): ChannelConnection {
    if (!this.#isClosed && this.#connection.context !== this.#security?.identity.context) this.#reconnect();
    return this.#connection;
  }

  #dial(): ChannelConnection {
    const connectTimeoutMs = this.#silence.timeoutMs(CONNECT_TIMEOUT_MS);
    return new ChannelConnection({
      address: this.address,
      via: this.#via,
      clock: this.#clock,
      context: this.#security?.identity.context,
      connectTimeoutMs,
      isUnref: this.#isUnref,
    });
  }

  #metadata(caller?: Span): Metadata {
    const metadata = new Metadata();
    if (caller !== undefined) metadata.set('traceparent', caller.traceparent);
    const token = this.#security === undefined ? this.#token?.() : this.#security.token;
    if (token !== undefined) metadata.set('authorization', `Bearer ${token}`);
    if (this.#target !== undefined) setTarget(metadata, this.#target());
    if (this.#forwarder !== undefined) metadata.set(COUNTED_HEADER, this.#forwarder);
    if (this.#requestId !== undefined) metadata.set(REQUEST_HEADER, this.#requestId);
    return metadata;
  }

  #replaceSilent(): void {
    this.#silence.onReplaced(this.#clock.nowMs());
    this.#reconnect();
  }

  #reconnect(): void {
    const former = this.#connection;
    this.#connection = this.#dial();
    this.#retired.add(former);
    former.retire(() => this.#retired.delete(former));
    const [oldest] = this.#retired;
    if (oldest === undefined || this.#retired.size <= RETIRED_MAX) return;
    this.#retired.delete(oldest);
    oldest.close();
  }
}

/** Wraps one grpc-js client. Tracks its open calls and how long it has been connecting. */
export class ChannelConnection {
  readonly client: Client;
  /** The TLS context that the connection was created with. */
  readonly context: SecureContext | undefined;
  readonly #clock: Clock;
  readonly #connectTimeoutMs: number;
  #callCount = 0;
  #connectingSinceMs: number | undefined;
  #onIdle: (() => void) | undefined;

  /** `context` is `undefined` for plaintext. */
  constructor(options: {
    readonly address: string;
    readonly clock: Clock;
    readonly via?: string | undefined;
    readonly context?: SecureContext | undefined;
    readonly connectTimeoutMs?: number;
    readonly isUnref?: boolean;
  }) {
    const { address, via = address, context } = options;
    this.#clock = options.clock;
    this.#connectTimeoutMs = options.connectTimeoutMs ?? CONNECT_TIMEOUT_MS;
    this.context = context;
    const host = bareHostOf(via);
    const named =
      context === undefined || isIP(host) === 0 ? {} : { 'grpc.ssl_target_name_override': PLACEHOLDER_SERVER_NAME };
    const dialing = controlSockets(credentialsOf(bareHostOf(address), context), { isUnref: options.isUnref ?? false });
    const isConnecting = (): boolean => this.#connectingSinceMs !== undefined;
    const resolver: ResolverContext = { hosts: processHosts, clock: backgroundClock, isConnecting };
    const channelOptions = { ...CHANNEL_OPTIONS, ...named, [RESOLVER_OPTION]: resolver };
    this.client = new Client(targetOf(via, host), dialing, channelOptions);
    this.#watch();
  }

  /** Whether the client has been connecting continuously for `timeoutFactor` times the connect timeout. */
  isStuck(timeoutFactor = 1): boolean {
    return (
      this.#connectingSinceMs !== undefined &&
      this.#clock.nowMs() - this.#connectingSinceMs >= this.#connectTimeoutMs * timeoutFactor
    );
  }

  /** The number of open calls and streams. */
  get callCount(): number {
    return this.#callCount;
  }

  /** Records the start of a call or stream. */
  began(): void {
    this.#callCount++;
  }

  /** Records the end of a call or stream, whatever its outcome. */
  ended(): void {
    this.#callCount--;
    if (this.#callCount === 0) this.#onIdle?.();
  }

  /** Closes after the last call has ended, since pending calls may still succeed. Then calls `onClosed`. */
  retire(onClosed: () => void): void {
    this.#onIdle = () => {
      this.#onIdle = undefined;
      this.close();
      onClosed();
    };
    if (this.#callCount === 0) this.#onIdle();
  }

  /** Fails the calls that are waiting to connect. Calls that were already sent may complete. */
  close(): void {
    this.client.close();
  }

  /** Observes every state change, because polling could not show that the client was connecting continuously. */
  #watch(): void {
    const channel = this.client.getChannel();
    const state = channel.getConnectivityState(false);
    this.#connectingSinceMs = state === connectivityState.CONNECTING ? this.#clock.nowMs() : undefined;
    if (state === connectivityState.SHUTDOWN) return;
    channel.watchConnectivityState(state, Infinity, () => this.#watch());
  }
}

function abortedBy(signal: CancelSignal, definite: boolean): SeqError {
  return new SeqError('ABORTED', 'the call was aborted by its signal', {
    definite,
    ...optional('cause', signal.reason),
  });
}

/** Marks IP addresses as such to bypass the DNS resolver, which costs much more than the connection itself. */
function targetOf(address: string, host: string): string {
  const family = isIP(host);
  return family === 0 ? resolvedTargetOf(address) : `ipv${family}:${address}`;
}

function credentialsOf(host: string, context: SecureContext | undefined): ChannelCredentials {
  if (context === undefined) return credentials.createInsecure();
  // Verify the certificate against the dialed host, not the server name in the handshake.
  return credentials.createFromSecureContext(context, {
    checkServerIdentity: (_name, certificate) => checkServerIdentity(host, certificate),
  });
}
