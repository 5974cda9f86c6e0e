import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import { Metadata, type MetadataValue, type ServerInterceptingCallInterface, type ServiceDefinition, status } from '@grpc/grpc-js';
import { InvariantError } from '../../base/assert.js';
import type { Clock } from '../../base/clock.js';
import { messageOf, optional } from '../../base/errors.js';
import { certificateOf } from '../auth/tls.js';
import type { Listener, Status } from './call-limiter.js';
import type { PeerAddress } from './connection-limiter.js';
import { type MessageReader, PREFIX_BYTES } from './message-reader.js';
import { DEADLINE_MAX_MS } from './service.js';

/**
 * A request up to this size is not charged to the receive budget while it waits for the end of its stream. The call
 * limiter keeps the number of such requests small.
 */
const UNCOUNTED_BYTES_MAX = 64 * 1024;
/** How long the caller of a rejected call may take to end its stream. */
export const DISCARD_MAX_MS = 1_000;

const HEADERS = { ':status': 200, 'content-type': 'application/grpc+proto' };
const WITH_TRAILERS = { waitForTrailers: true };
const OK_TRAILERS = { 'grpc-status': '0', 'grpc-message': 'OK' };
const TIMEOUT = /^(\d{1,8})([HMSmun])$/;
const UNIT_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 0.001, n: 0.000_001 };

type Reader = Pick<MessageReader, 'write' | 'keep' | 'close'>;
const NO_READER: Reader = { write: () => [], keep: () => undefined, close: () => undefined };

export type MethodDefinition = ServiceDefinition[string];

export interface UnaryCallOptions {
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
export class UnaryCall implements ServerInterceptingCallInterface {
  /** Mirrors the private field of a grpc-js call. */
  readonly incomingEncoding = 'identity';
  /** Mirrors the private field of a grpc-js call. The call limiter installs the reader. */
  decoder: Reader = NO_READER;
  /** The call sends its own rejections through the limiter, so that they are counted. */
  limiter: Pick<ServerInterceptingCallInterface, 'sendStatus'> = this;
  readonly #options: UnaryCallOptions;
  /** The request, once it is complete. */
  #message: Buffer | undefined;
  #response: Buffer | undefined;
  /** True once the status was sent or the caller is gone. */
  #isEnded = false;
  /** `undefined` once the listener was notified of the end of the call. */
  #listener: Listener | undefined;

  constructor(options: UnaryCallOptions) {
    this.#options = options;
  }

  /** Never calls `listener` if the stream was already reset. */
  start(listener: Listener): void {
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
        return this.#refuse(status.UNIMPLEMENTED, 'a unary call needs exactly one request, got more');
      this.#message = message;
      if (message.length > UNCOUNTED_BYTES_MAX) this.decoder.keep(message);
    } catch (error) {
      this.#refuse(status.RESOURCE_EXHAUSTED, messageOf(error));
    }
  }

  /** Handles the end of the request stream. A reset without an error code emits the same event. */
  #onRequest(listener: Listener): void {
    if (this.#isEnded || this.#options.stream.closed) return;
    this.decoder.close();
    const message = this.#message;
    if (message === undefined) return this.#refuse(status.UNIMPLEMENTED, 'a unary call needs exactly one complete request, got none');
    if (message[0] !== 0) return this.#refuse(status.INTERNAL, 'the request says that it is compressed, and its headers do not say how');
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
      return this.#refuse(status.RESOURCE_EXHAUSTED, `a response has at most ${responseBytesMax} bytes, got ${body.length}`);
    const response = Buffer.allocUnsafe(PREFIX_BYTES + body.length);
    response[0] = 0;
    response.writeUInt32BE(body.length, 1);
    response.set(body, PREFIX_BYTES);
    this.#response = response;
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
    if (!stream.readableEnded) this.#discardRest();
    // Notify the listener later, because the sender of the status is still using the call.
    queueMicrotask(() => this.#notifyClosed());
  }

  /** Discards the rest of the request. An immediate reset could overtake the status and hide it from the caller. */
  #discardRest(): void {
    const { stream, clock } = this.#options;
    const cancel = clock.after(DISCARD_MAX_MS, () => stream.close(constants.NGHTTP2_NO_ERROR));
    stream.resume().on('close', cancel);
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
export function canUseFastPath(headers: IncomingHttpHeaders): boolean {
  const { 'content-type': contentType = '', 'grpc-encoding': encoding = 'identity', 'grpc-timeout': timeout } = headers;
  return contentType.startsWith('application/grpc') && encoding === 'identity' && (timeout === undefined || TIMEOUT.test(String(timeout)));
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
