import { type Http2Session, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import {
  Metadata,
  type MetadataValue,
  type sendUnaryData,
  type ServerInterceptingCallInterface,
  type ServiceDefinition,
  status,
} from '@grpc/grpc-js';
import { InvariantError } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { messageOf, optional } from '../../base/errors.ts';
import { certificateOf } from '../auth/tls.ts';
import { type MessageReader, PREFIX_BYTES, writeMessage } from '../message-reader.ts';
import { type CallLimiter, discardRest, type InterceptingListener, type Status } from './call-limiter.ts';
import type { PeerAddress } from './listener.ts';
import { DEADLINE_MAX_MS, type HandlerCall, type Service } from './service.ts';

/**
 * A request up to this size is not charged to the receive budget while it waits for the end of its stream. The call
 * limiter bounds the number of such requests.
 */
const UNCOUNTED_BYTES_MAX = 8 * 1024;

const HEADERS = { ':status': 200, 'content-type': 'application/grpc+proto' };
/** Node would add `endStream` to its copy of these options, which takes V8's slow path on every call. */
const WITH_TRAILERS = { waitForTrailers: true, endStream: false };
const OK_TRAILERS = { 'grpc-status': '0', 'grpc-message': 'OK' };
const TIMEOUT = /^(\d{1,8})([HMSmun])$/;
const UNIT_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 0.001, n: 0.000_001 };

type BodyReader = Pick<MessageReader, 'write' | 'keep' | 'close'>;
const NO_READER: BodyReader = { write: () => [], keep: () => undefined, close: () => undefined };

type MethodDefinition = ServiceDefinition[string];

type UnaryHandle = (call: HandlerCall<unknown>, answer: sendUnaryData<unknown>) => void;

interface Method {
  readonly definition: MethodDefinition;
  readonly handle: UnaryHandle;
}

interface UnaryFastPathOptions {
  readonly limiter: CallLimiter;
  readonly clock: Clock;
  readonly responseBytesMax: number;
  readonly services: readonly Service[];
}

/** Serves unary calls directly on their HTTP/2 streams. Streaming calls and unusual headers are left to grpc-js. */
export class UnaryFastPath {
  readonly #options: UnaryFastPathOptions;
  readonly #methods = new Map<string, Method>();
  readonly #peers = new WeakMap<Http2Session, PeerAddress>();

  constructor(options: UnaryFastPathOptions) {
    this.#options = options;
    for (const { definition, implementation } of options.services) {
      for (const [name, method] of Object.entries(definition)) {
        const handle = implementation[name];
        if (!method.requestStream && !method.responseStream && handle !== undefined)
          this.#methods.set(method.path, { definition: method, handle: handle as UnaryHandle });
      }
    }
  }

  /** Records the peer address of a new session. */
  opened(session: Http2Session, peer: PeerAddress): void {
    this.#peers.set(session, peer);
  }

  /** Returns false if grpc-js must serve the call. The caller listens for the stream's errors. */
  tryServe(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean {
    const method = this.#methods.get(headers[':path'] ?? '');
    if (method === undefined || !canUseFastPath(headers)) return false;
    const { limiter, clock, responseBytesMax } = this.#options;
    const peer = (stream.session && this.#peers.get(stream.session)) ?? {};
    const call = new UnaryCall({
      stream,
      headers,
      method: method.definition,
      responseBytesMax,
      peer,
      clock,
      wallMs: clock.wallMs(),
    });
    const limited = limiter.interceptor(method.definition, call);
    call.limiter = limited;
    limited.start(new HandlerRunner(limited, method, clock));
    return true;
  }
}

/** Runs the handler for a call that passed the limiter, and serves as the handler's view of the call. */
class HandlerRunner implements HandlerCall<unknown> {
  readonly #call: ServerInterceptingCallInterface;
  readonly #method: Method;
  readonly #clock: Clock;
  #isAnswered = false;
  #cancelDeadline: () => void = () => undefined;
  request: unknown;
  cancelled = false;
  declare metadata: Metadata;

  constructor(call: ServerInterceptingCallInterface, method: Method, clock: Clock) {
    this.#call = call;
    this.#method = method;
    this.#clock = clock;
  }

  onReceiveMetadata(metadata: Metadata): void {
    this.metadata = metadata;
  }

  onReceiveMessage(request: unknown): void {
    this.request = request;
  }

  onReceiveHalfClose(): void {
    this.#method.handle(this, (error, value) => this.#answer(error, value));
    if (!this.#isAnswered) this.#startDeadlineTimer();
  }

  onCancel(): void {
    this.cancelled = !this.#isAnswered;
    this.#cancelDeadline();
  }

  getPath(): string {
    return this.#method.definition.path;
  }

  getPeer(): string {
    return this.#call.getPeer();
  }

  getDeadline(): Date | number {
    return this.#call.getDeadline();
  }

  getAuthContext(): ReturnType<ServerInterceptingCallInterface['getAuthContext']> {
    return this.#call.getAuthContext();
  }

  #answer(...[error, value]: Parameters<sendUnaryData<unknown>>): void {
    this.#isAnswered = true;
    this.#cancelDeadline();
    if (error !== null) {
      const { code = status.UNKNOWN, details = '', metadata = null } = error;
      return this.#call.sendStatus({ code, details, metadata });
    }
    this.#call.sendMessage(value, () => undefined);
    this.#call.sendStatus({ code: status.OK, details: 'OK' });
  }

  /** Only a call that is not answered synchronously needs a timer. */
  #startDeadlineTimer(): void {
    const deadline = this.getDeadline();
    const leftMs = Number(deadline) - this.#clock.wallMs();
    if (!Number.isFinite(leftMs)) return;
    this.#cancelDeadline = this.#clock.after(Math.max(0, leftMs), () =>
      this.#call.sendStatus({ code: status.DEADLINE_EXCEEDED, details: 'Deadline exceeded' }),
    );
  }
}

interface UnaryCallOptions {
  readonly stream: ServerHttp2Stream;
  readonly headers: IncomingHttpHeaders;
  readonly method: MethodDefinition;
  readonly responseBytesMax: number;
  readonly peer: PeerAddress;
  readonly clock: Clock;
  /** The wall-clock time at which the call arrived. */
  readonly wallMs: number;
}

/**
 * A unary call on an HTTP/2 stream. Replaces the call class of grpc-js without its streaming support, which accounts
 * for more than half the cost of a call. The call limiter intercepts both classes in the same way.
 */
class UnaryCall implements ServerInterceptingCallInterface {
  /** Mirrors the private field of a grpc-js call. */
  readonly incomingEncoding = 'identity';
  /** Mirrors the private field of a grpc-js call. The call limiter installs the reader. */
  decoder: BodyReader = NO_READER;
  /** The call sends its own rejections through the limiter, so that they are counted. */
  limiter: Pick<ServerInterceptingCallInterface, 'sendStatus'> = this;
  readonly #options: UnaryCallOptions;
  /** The complete request, until it is decoded. */
  #message: Buffer | undefined;
  #response: Buffer | undefined;
  /** True once the status was sent or the caller is gone. */
  #isEnded = false;
  /** `undefined` once the listener was notified of the end of the call. */
  #listener: InterceptingListener | undefined;

  constructor(options: UnaryCallOptions) {
    this.#options = options;
  }

  /** Never calls `listener` if the stream was already reset. */
  start(listener: InterceptingListener): void {
    const { stream, headers } = this.#options;
    if (stream.destroyed || stream.closed) return;
    stream.on('data', (chunk: Buffer) => this.#onData(chunk));
    stream.on('end', () => this.#onRequest(listener));
    stream.on('close', () => {
      this.#isEnded = true;
      this.#notifyClosed();
    });
    this.#listener = listener;
    listener.onReceiveMetadata(new HeaderMetadata(headers));
  }

  #onData(chunk: Buffer): void {
    if (this.#isEnded) return;
    try {
      const [message, surplus] = this.decoder.write(chunk);
      if (message === undefined) return;
      if (surplus !== undefined || this.#message !== undefined)
        return this.#refuse(status.UNIMPLEMENTED, 'a unary call must have exactly one request, got more');
      this.#message = message;
      if (message.length > UNCOUNTED_BYTES_MAX) this.decoder.keep(message);
    } catch (error) {
      this.#refuse(status.RESOURCE_EXHAUSTED, messageOf(error));
    }
  }

  /** Handles the end of the request stream. A reset without an error code emits the same event. */
  #onRequest(listener: InterceptingListener): void {
    if (this.#isEnded || this.#options.stream.closed) return;
    this.decoder.close();
    const message = this.#message;
    // A call may stay open for minutes, and no budget counts these bytes any longer.
    this.#message = undefined;
    if (message === undefined)
      return this.#refuse(status.UNIMPLEMENTED, 'a unary call must have exactly one complete request, got none');
    if (message[0] !== 0)
      return this.#refuse(status.INTERNAL, 'the request says that it is compressed, and its headers do not say how');
    let request: unknown;
    try {
      request = this.#options.method.requestDeserialize(message.subarray(PREFIX_BYTES));
    } catch {
      return this.#refuse(status.INTERNAL, 'the request cannot be read');
    }
    listener.onReceiveMessage(request);
    listener.onReceiveHalfClose();
  }

  #refuse(code: status, details: string): void {
    this.limiter.sendStatus({ code, details });
  }

  /** Does nothing, because the headers are sent with the response. */
  sendMetadata(): void {
    return undefined;
  }

  /** Buffers the response until sendStatus(). Throws if it cannot be serialized. */
  sendMessage(message: unknown, callback: () => void): void {
    const { method, responseBytesMax } = this.#options;
    const body = method.responseSerialize(message);
    if (body.length > responseBytesMax)
      return this.#refuse(
        status.RESOURCE_EXHAUSTED,
        `a response must have at most ${responseBytesMax} bytes, got ${body.length}`,
      );
    this.#response = writeMessage(body, Buffer.allocUnsafe(PREFIX_BYTES + body.length));
    callback();
  }

  /** Ends the call. Only the first status is sent. */
  sendStatus({ code, details, metadata }: Status): void {
    const { stream } = this.#options;
    if (this.#isEnded || stream.destroyed || stream.closed) return;
    this.#isEnded = true;
    if (code === status.OK && this.#response !== undefined) {
      stream.respond(HEADERS, WITH_TRAILERS);
      stream.on('wantTrailers', () => {
        stream.sendTrailers(OK_TRAILERS);
        this.#notifyClosed();
      });
      stream.end(this.#response);
      return;
    }
    const trailers = { 'grpc-status': String(code ?? status.UNKNOWN), 'grpc-message': encodeURI(details ?? '') };
    stream.respond({ ...HEADERS, ...trailers, ...metadata?.toHttp2Headers() }, { endStream: true });
    discardRest(stream, this.#options.clock);
    // Notify the listener later, because the sender of the status is still using the call.
    queueMicrotask(() => this.#notifyClosed());
  }

  #notifyClosed(): void {
    const listener = this.#listener;
    this.#listener = undefined;
    listener?.onCancel();
  }

  startRead(): void {
    return undefined;
  }

  getPeer(): string {
    const { remoteAddress, remotePort } = this.#options.peer;
    return `${remoteAddress}:${remotePort}`;
  }

  /** At most DEADLINE_MAX_MS after the call arrived, or Infinity if it has no deadline. */
  getDeadline(): number {
    const timeoutMs = timeoutMsOf(this.#options.headers);
    return timeoutMs === Infinity ? Infinity : this.#options.wallMs + Math.min(DEADLINE_MAX_MS, timeoutMs);
  }

  getAuthContext(): ReturnType<ServerInterceptingCallInterface['getAuthContext']> {
    const socket = this.#options.stream.session?.socket;
    return optional('sslPeerCertificate', socket && certificateOf(socket));
  }

  getConnectionInfo(): PeerAddress {
    return this.#options.peer;
  }

  getHost(): string {
    return this.#options.headers[':authority'] ?? '';
  }

  getMetricsRecorder(): never {
    throw new InvariantError('per-call load reports are not supported');
  }
}

/** Returns false if the headers require grpc-js to serve or reject the call. */
function canUseFastPath(headers: IncomingHttpHeaders): boolean {
  const { 'content-type': contentType = '', 'grpc-encoding': encoding = 'identity', 'grpc-timeout': timeout } = headers;
  return (
    contentType.startsWith('application/grpc') &&
    encoding === 'identity' &&
    (timeout === undefined || TIMEOUT.test(String(timeout)))
  );
}

/** Parses the `grpc-timeout` header. Returns Infinity if there is none. */
export function timeoutMsOf({ 'grpc-timeout': timeout }: IncomingHttpHeaders): number {
  const [, value, unit = ''] = TIMEOUT.exec(String(timeout)) ?? [];
  return value === undefined ? Infinity : Number(value) * (UNIT_MS[unit] ?? 0);
}

/** Reads headers on demand, because most calls never need them. */
class HeaderMetadata extends Metadata {
  readonly #headers: IncomingHttpHeaders;

  constructor(headers: IncomingHttpHeaders) {
    super();
    this.#headers = headers;
  }

  override get(name: string): MetadataValue[] {
    const key = name.toLowerCase();
    const value = this.#headers[key];
    if (value === undefined) return [];
    return key.endsWith('-bin') ? Metadata.fromHttp2Headers({ [key]: value }).get(key) : [value].flat();
  }
}
