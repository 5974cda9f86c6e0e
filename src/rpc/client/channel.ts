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
import type { StopSignal } from '../../base/cancellation.js';
import type { Clock } from '../../base/clock.js';
import { optional, SeqError } from '../../base/errors.js';
import { type Span, Tracing } from '../../base/tracing.js';
import type { UnderWay } from '../../base/under-way.js';
import { splitAddress } from '../../model/address.js';
import { COUNTED_HEADER } from '../auth/authenticator.js';
import type { TlsIdentity } from '../auth/tls.js';
import { type Meant, setMeant } from '../misdirected.js';
import { closingSilentSockets } from '../server/grpc-internals.js';
import { errorFromWire, isOfServer } from '../status.js';
import { patienceAt, Silence } from './keepalive.js';

/** Connections that were given up while calls still waited in them. Beyond it the oldest is closed, and its calls fail. */
const RETIRED_MAX = 8;

/** The longest deadline that a call is sent with, in ms: grpc-js' own server takes one of 2^31 ms for one that is over. */
const DEADLINE_MAX_MS = 24 * 86_400_000;

/** What a stream's 'error' event carries. */
export type StreamError = ServiceError;

export interface CallOptions {
  /** For this one attempt, in ms; at least 1. Every attempt has a deadline. */
  readonly timeoutMs: number;
  readonly signal?: StopSignal | undefined;
}

/** How a channel shows who calls. */
export interface DialSecurity {
  readonly identity: TlsIdentity;
  /** Sent with every call. */
  readonly token?: string | undefined;
}

/** The header that names calls which belong together: the audit trail of a node has it. */
export const REQUEST_HEADER = 'seqsvr-request';

/** The way to one address. What goes wrong on it is a SeqError: definite only when the server's own trailer says so, or nothing was sent. */
export interface Channel {
  readonly address: string;
  /** One attempt. Rejects with a SeqError. */
  call<Request, Response>(method: MethodDefinition<Request, Response>, request: Request, options: CallOptions): Promise<Response>;
  /** Opens a server stream; it has no deadline, so its reader watches over it. */
  serverStream<Request, Response>(method: MethodDefinition<Request, Response>, request: Request): ClientReadableStream<Response>;
  /** Opens a stream in both directions; it has no deadline. */
  duplexStream<Request, Response>(method: MethodDefinition<Request, Response>): ClientDuplexStream<Request, Response>;
  /** The SeqError of a stream's 'error' event. */
  errorOf(error: ServiceError): SeqError;
  /** What was sent on a stream at `sentMs` has waited in vain until `dueMs`, and nothing else was heard on it since; in ms of the monotonic clock. */
  unanswered(sentMs: number, dueMs: number): void;
  /** Absent: a network that a test made. */
  readonly underWay?: UnderWay;
  close(): void;
}

export interface DialOptions {
  readonly address: string;
  readonly clock: Clock;
  /** Its callers were counted where they came in (payer.ts). */
  readonly isCounted?: boolean | undefined;
  /** Whom its calls are for, asked for each call: a caller learns it with time. */
  readonly meant?: (() => Meant) | undefined;
}

/** One connection to one address: unary calls and streams with deadlines, rebuilt when it is stuck. */
export class GrpcChannel implements Channel {
  readonly address: string;
  readonly #clock: Clock;
  readonly #security: DialSecurity | undefined;
  readonly #isCounted: boolean;
  readonly #meant: (() => Meant) | undefined;
  /** Undefined: nobody wants spans. */
  readonly #tracing = Tracing.find();
  readonly #request: string | undefined;
  #connection: Connection;
  /** Given up, and open until their calls have ended. */
  readonly #retired = new Set<Connection>();
  readonly #silence = new Silence();
  /** Streams that are open; they may stay for long. */
  #streamCount = 0;
  #isClosed = false;

  /** `security`: undefined for plain connections. `request`: what its calls belong to, for the audit trail. */
  constructor(options: DialOptions & { readonly security?: DialSecurity | undefined; readonly request?: string | undefined }) {
    this.address = options.address;
    this.#clock = options.clock;
    this.#security = options.security;
    this.#isCounted = options.isCounted ?? false;
    this.#meant = options.meant;
    this.#request = options.request;
    this.#connection = this.#dial();
  }

  call<Request, Response>(method: MethodDefinition<Request, Response>, request: Request, options: CallOptions): Promise<Response> {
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
          if (error === null || isOfServer(error)) this.#silence.heard(this.#clock.nowMs());
          else if (error.code === status.DEADLINE_EXCEEDED) this.unanswered(beganMs, beganMs + options.timeoutMs);
          if (error !== null) return reject(this.#toSeqError(error, options.signal, beganMs + options.timeoutMs));
          if (response === undefined) return reject(new SeqError('PROTOCOL', `${this.address} answered without a message`));
          resolve(response);
        },
      );
      const onAbort = (): void => call.cancel();
      options.signal?.addEventListener('abort', onAbort, { once: true });
    });
  }

  serverStream<Request, Response>(method: MethodDefinition<Request, Response>, request: Request): ClientReadableStream<Response> {
    const { client } = this.#current();
    return this.#open(() =>
      client.makeServerStreamRequest(method.path, method.requestSerialize, method.responseDeserialize, request, this.#metadata()),
    );
  }

  duplexStream<Request, Response>(method: MethodDefinition<Request, Response>): ClientDuplexStream<Request, Response> {
    const { client } = this.#current();
    return this.#open(() => client.makeBidiStreamRequest(method.path, method.requestSerialize, method.responseDeserialize, this.#metadata()));
  }

  errorOf(error: ServiceError): SeqError {
    return this.#toSeqError(error, undefined);
  }

  unanswered(sentMs: number, dueMs: number): void {
    if (!this.#isClosed && this.#silence.missed(sentMs, dueMs, this.#clock.nowMs())) this.#replaceSilent();
  }

  /** Streams do not count: they end when their owners like. */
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

  /** A stream holds its connection as a call does; 'status' comes once, whatever ends it. It outlives the call that opened it, and is nobody's. */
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

  /** `dueMs`: the end of the call's time. */
  #toSeqError(error: ServiceError, signal: StopSignal | undefined, dueMs = Number.POSITIVE_INFINITY): SeqError {
    if (signal?.aborted && error.code === status.CANCELLED) return abortedBy(signal, false);
    this.#rebuildWhenStuck(patienceAt(this.#clock.nowMs(), dueMs));
    const told = errorFromWire(error, this.address);
    // The address is somebody else's now, or this connection leads to where it was: a new one looks the name up again.
    if (told.misdirected !== undefined && !this.#isClosed) this.#rebuild();
    return told;
  }

  /** Later calls get a connection of their own; those that wait in the old one keep it until they end. */
  #rebuildWhenStuck(patience: number): void {
    if (!this.#isClosed && this.#connection.isStuck(patience)) this.#replaceSilent();
  }

  /** A certificate that was replaced counts from the next call or stream on; what is under way ends where it began. */
  #current(): Connection {
    if (!this.#isClosed && this.#connection.context !== this.#security?.identity.context) this.#rebuild();
    return this.#connection;
  }

  #dial(): Connection {
    const connectTimeoutMs = this.#silence.patienceMs(CONNECT_TIMEOUT_MS);
    return new Connection({ address: this.address, clock: this.#clock, context: this.#security?.identity.context, connectTimeoutMs });
  }

  #metadata(caller?: Span): Metadata {
    const metadata = new Metadata();
    if (caller !== undefined) metadata.set('traceparent', caller.traceparent);
    const token = this.#security?.token;
    if (token !== undefined) metadata.set('authorization', `Bearer ${token}`);
    if (this.#meant !== undefined) setMeant(metadata, this.#meant());
    if (this.#isCounted) metadata.set(COUNTED_HEADER, 'yes');
    if (this.#request !== undefined) metadata.set(REQUEST_HEADER, this.#request);
    return metadata;
  }

  #replaceSilent(): void {
    this.#silence.renewed(this.#clock.nowMs());
    this.#rebuild();
  }

  #rebuild(): void {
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

function abortedBy(signal: StopSignal, definite: boolean): SeqError {
  return new SeqError('ABORTED', 'the call was aborted by its signal', { definite, ...optional('cause', signal.reason) });
}

const CHANNEL_OPTIONS: ChannelOptions = {
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  'grpc.keepalive_permit_without_calls': 1,
  'grpc.initial_reconnect_backoff_ms': 50,
  'grpc.max_reconnect_backoff_ms': 500,
  'grpc.max_receive_message_length': 16 * 1024 * 1024,
  // A name whose address has changed is looked up again with the next try; 30 s unless said otherwise.
  'grpc.dns_min_time_between_resolutions_ms': 500,
  'grpc.enable_retries': 0,
  'grpc.enable_http_proxy': 0,
  'grpc.enable_channelz': 0,
  'grpc.service_config_disable_resolution': 1,
  // Own subchannels, so that a channel that is dropped takes its stuck connection along.
  'grpc.use_local_subchannel_pool': 1,
};

/** grpc-js has no connect timeout (grpc-node #2785): one that has been connecting for longer than this, in ms, is stuck. */
export const CONNECT_TIMEOUT_MS = 1_000;

/** What a connection to an address that is a number says in place of a name, for TLS has no place for numbers (RFC 6066, 3). */
const NAMELESS = 'seqsvr.invalid';

/** One grpc-js client: the calls it carries, and since when it has been connecting without a break. */
export class Connection {
  readonly client: Client;
  /** What it began with. */
  readonly context: SecureContext | undefined;
  readonly #clock: Clock;
  readonly #connectTimeoutMs: number;
  #callCount = 0;
  #connectingSinceMs: number | undefined;
  #onIdle: (() => void) | undefined;

  /** `context`: undefined for a plain connection. `connectTimeoutMs`: connecting without a break for so long, it is stuck. */
  constructor(options: {
    readonly address: string;
    readonly clock: Clock;
    readonly context?: SecureContext | undefined;
    readonly connectTimeoutMs?: number;
  }) {
    const { address, context } = options;
    this.#clock = options.clock;
    this.#connectTimeoutMs = options.connectTimeoutMs ?? CONNECT_TIMEOUT_MS;
    this.context = context;
    const host = splitAddress(address).host.replace(/^\[(.*)\]$/, '$1');
    const named = context === undefined || isIP(host) === 0 ? {} : { 'grpc.ssl_target_name_override': NAMELESS };
    this.client = new Client(targetOf(address, host), closingSilentSockets(credentialsOf(host, context)), { ...CHANNEL_OPTIONS, ...named });
    this.#watch();
  }

  /** `patience`: how many times its time to connect it has. */
  isStuck(patience = 1): boolean {
    return this.#connectingSinceMs !== undefined && this.#clock.nowMs() - this.#connectingSinceMs >= this.#connectTimeoutMs * patience;
  }

  /** Calls and streams that have not ended. */
  get callCount(): number {
    return this.#callCount;
  }

  /** A call or a stream begins. */
  began(): void {
    this.#callCount++;
  }

  /** It ended, whatever came of it. */
  ended(): void {
    this.#callCount--;
    if (this.#callCount === 0) this.#onIdle?.();
  }

  /** Closes once the last call has ended: one that still waits here may yet be answered. Then calls `onClosed`. */
  retire(onClosed: () => void): void {
    this.#onIdle = () => {
      this.#onIdle = undefined;
      this.close();
      onClosed();
    };
    if (this.#callCount === 0) this.#onIdle();
  }

  /** Cuts the calls that wait for the connection; those on the wire may end. */
  close(): void {
    this.client.close();
  }

  /** Follows the state for as long as the client lives: a state that was only read now and then says nothing of "without a break". */
  #watch(): void {
    const channel = this.client.getChannel();
    const state = channel.getConnectivityState(false);
    this.#connectingSinceMs = state === connectivityState.CONNECTING ? this.#clock.nowMs() : undefined;
    if (state === connectivityState.SHUTDOWN) return;
    channel.watchConnectivityState(state, Infinity, () => this.#watch());
  }
}

/** An address that is a number is named as one: what looks names up costs much more than a connection, for each of them. */
function targetOf(address: string, host: string): string {
  const family = isIP(host);
  return family === 0 ? address : `ipv${family}:${address}`;
}

function credentialsOf(host: string, context: SecureContext | undefined): ChannelCredentials {
  if (context === undefined) return credentials.createInsecure();
  // Against the address that was dialled, whatever name stands in the handshake.
  return credentials.createFromSecureContext(context, { checkServerIdentity: (_name, certificate) => checkServerIdentity(host, certificate) });
}
