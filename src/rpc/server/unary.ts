import { constants, type Http2Session, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import {
  Metadata,
  type MetadataValue,
  type sendUnaryData,
  type ServerInterceptingCallInterface,
  type ServerUnaryCall,
  type ServiceDefinition,
  status,
} from '@grpc/grpc-js';
import { InvariantError } from '../../base/assert.js';
import type { Clock } from '../../base/clock.js';
import { messageOf, optional } from '../../base/errors.js';
import { certificateOf } from '../auth/tls.js';
import type { CallGate } from './call-limiter.js';
import type { RemoteEnd } from './connection-limiter.js';
import type { MessageReader } from './message-reader.js';
import type { Service } from './service.js';

/** What a handler of ours asks of a unary call. */
export type AskedCall<Request> = Pick<
  ServerUnaryCall<Request, unknown>,
  'request' | 'metadata' | 'cancelled' | 'getPath' | 'getPeer' | 'getDeadline' | 'getAuthContext'
>;
type Handle = (call: AskedCall<unknown>, answer: sendUnaryData<unknown>) => void;

interface Method {
  readonly definition: MethodDefinition;
  readonly handle: Handle;
}

interface DoorOptions {
  readonly gate: CallGate;
  readonly clock: Clock;
  readonly answerBytesMax: number;
  readonly services: readonly Service[];
}

/** Serves the unary calls of a server; streams, and what is odd about a call, are left to grpc-js. */
export class UnaryDoor {
  readonly #options: DoorOptions;
  readonly #methods = new Map<string, Method>();
  readonly #ends = new WeakMap<Http2Session, RemoteEnd>();

  constructor(options: DoorOptions) {
    this.#options = options;
    for (const { definition, implementation } of options.services) {
      for (const [name, method] of Object.entries(definition)) {
        const handle = implementation[name];
        if (!method.requestStream && !method.responseStream && handle !== undefined)
          this.#methods.set(method.path, { definition: method, handle: handle as Handle });
      }
    }
  }

  /** The calls of this connection come from there. */
  opened(session: Http2Session, end: RemoteEnd): void {
    this.#ends.set(session, end);
  }

  /** False: grpc-js is to take it. */
  takes(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean {
    const method = this.#methods.get(headers[':path'] ?? '');
    if (method === undefined || !isPlainCall(headers)) return false;
    const { gate, clock, answerBytesMax } = this.#options;
    const end = (stream.session && this.#ends.get(stream.session)) ?? {};
    // Its end is news enough.
    stream.on('error', () => undefined);
    const call = new UnaryCall({ stream, headers, method: method.definition, answerBytesMax, end, clock, wallMs: clock.wallMs() });
    const gated = gate.interceptor(method.definition, call);
    call.gate = gated;
    gated.start(new Served(gated, method, clock));
    return true;
  }
}

/** One call behind the gate, and what its handler sees of it. */
class Served implements AskedCall<unknown> {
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
    if (!this.#isAnswered) this.#waitNoLonger();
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

  /** A timer for who does wait: most calls are answered by now. */
  #waitNoLonger(): void {
    const deadline = this.getDeadline();
    const leftMs = Number(deadline) - this.#clock.wallMs();
    if (!Number.isFinite(leftMs)) return;
    this.#cancelDeadline = this.#clock.after(Math.max(0, leftMs), () =>
      this.#call.sendStatus({ code: status.DEADLINE_EXCEEDED, details: 'Deadline exceeded' }),
    );
  }
}

type Listener = Parameters<ServerInterceptingCallInterface['start']>[0];
type Status = Parameters<ServerInterceptingCallInterface['sendStatus']>[0];
export type MethodDefinition = ServiceDefinition[string];

/** Before each message: one byte that says whether it is compressed, and its length (gRPC over HTTP/2, Length-Prefixed-Message). */
const PREFIX_BYTES = 5;
const HEADERS = { ':status': 200, 'content-type': 'application/grpc+proto' };
const WITH_TRAILERS = { waitForTrailers: true };
const TRAILERS_OF_SUCCESS = { 'grpc-status': '0', 'grpc-message': 'OK' };
type Reader = Pick<MessageReader, 'write' | 'keep' | 'close'>;
const NO_READER: Reader = { write: () => [], keep: () => undefined, close: () => undefined };
/** A request up to here may wait for the end of its stream uncounted, in bytes: there are few that do (call-gate.ts). */
const UNCOUNTED_BYTES_MAX = 64 * 1024;
/** How long the caller of a refused call may take to end its stream, in ms. */
export const REST_MAX_MS = 1_000;
/** No call is waited for longer than this, in ms, whatever its deadline. */
export const DEADLINE_MAX_MS = 600_000;
const TIMEOUT = /^(\d{1,8})([HMSmun])$/;
const UNIT_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 0.001, n: 0.000_001 };

/** False: its headers ask for something that grpc-js is to answer, if only to refuse it. */
export function isPlainCall(headers: IncomingHttpHeaders): boolean {
  const { 'content-type': contentType = '', 'grpc-encoding': encoding = 'identity', 'grpc-timeout': timeout } = headers;
  return contentType.startsWith('application/grpc') && encoding === 'identity' && (timeout === undefined || TIMEOUT.test(String(timeout)));
}

/** How long its caller waits for it, in ms. Infinity: as long as it takes. */
export function timeoutMsOf({ 'grpc-timeout': timeout }: IncomingHttpHeaders): number {
  const [, value, unit = ''] = TIMEOUT.exec(String(timeout)) ?? [];
  return value === undefined ? Infinity : Number(value) * (UNIT_MS[unit] ?? 0);
}

export interface UnaryCallOptions {
  readonly stream: ServerHttp2Stream;
  readonly headers: IncomingHttpHeaders;
  readonly method: MethodDefinition;
  readonly answerBytesMax: number;
  /** Where it comes from. */
  readonly end: RemoteEnd;
  readonly clock: Clock;
  /** When it came, by the wall clock. */
  readonly wallMs: number;
}

/**
 * A call with one request and one answer, on its HTTP/2 stream: what grpc-js' own class does, without all that it does for streams of messages,
 * which is more than half of what such a call costs. A call gate stands before it as before grpc-js' own.
 */
export class UnaryCall implements ServerInterceptingCallInterface {
  /** As grpc-js keeps it. */
  readonly incomingEncoding = 'identity';
  /** The same: the gate brings its own. */
  decoder: Reader = NO_READER;
  /** Whom it hands its own refusals: the gate before it, which counts them and passes them on. */
  gate: Pick<ServerInterceptingCallInterface, 'sendStatus'> = this;
  readonly #options: UnaryCallOptions;
  /** Its request, once that is here whole. */
  #message: Buffer | undefined;
  #answer: Buffer | undefined;
  /** It has its status, or its caller is gone. */
  #isEnded = false;
  /** Hears that the call is over; undefined once it has. */
  #listener: Listener | undefined;

  constructor(options: UnaryCallOptions) {
    this.#options = options;
  }

  /** Says nothing to `listener` when the call was taken back already. */
  start(listener: Listener): void {
    const { stream, headers } = this.#options;
    if (stream.destroyed || stream.closed) return;
    stream.on('data', (chunk: Buffer) => this.#onData(chunk));
    stream.on('end', () => this.#onRequest(listener));
    stream.on('close', () => {
      this.#isEnded = true;
      this.#over();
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
        return this.#refuse(status.UNIMPLEMENTED, 'such a call has one request, and here are more');
      this.#message = message;
      if (message.length > UNCOUNTED_BYTES_MAX) this.decoder.keep(message);
    } catch (error) {
      this.#refuse(status.RESOURCE_EXHAUSTED, messageOf(error));
    }
  }

  /** Its stream has ended: by its caller, or because the call was taken back, which looks the same when no reason is given. */
  #onRequest(listener: Listener): void {
    if (this.#isEnded || this.#options.stream.closed) return;
    this.decoder.close();
    const message = this.#message;
    if (message === undefined) return this.#refuse(status.UNIMPLEMENTED, 'such a call has one request, and here is none that is whole');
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
    this.gate.sendStatus({ code, details });
  }

  /** Headers go with the answer. */
  sendMetadata(): void {
    return undefined;
  }

  /** Leaves with the status. Throws when no message can be made of it. */
  sendMessage(message: unknown, callback: () => void): void {
    const { method, answerBytesMax } = this.#options;
    const body = method.responseSerialize(message);
    if (body.length > answerBytesMax)
      return this.#refuse(status.RESOURCE_EXHAUSTED, `an answer has at most ${answerBytesMax} bytes, got ${body.length}`);
    const answer = Buffer.allocUnsafe(PREFIX_BYTES + body.length);
    answer[0] = 0;
    answer.writeUInt32BE(body.length, 1);
    answer.set(body, PREFIX_BYTES);
    this.#answer = answer;
    callback();
  }

  /** Ends the call; whoever comes second is not heard. */
  sendStatus({ code, details, metadata }: Status): void {
    const { stream } = this.#options;
    if (this.#isEnded || stream.destroyed || stream.closed) return;
    this.#isEnded = true;
    if (code === status.OK && this.#answer !== undefined) {
      stream.respond(HEADERS, WITH_TRAILERS);
      stream.on('wantTrailers', () => {
        stream.sendTrailers(TRAILERS_OF_SUCCESS);
        this.#over();
      });
      stream.end(this.#answer);
      return;
    }
    const trailers = { 'grpc-status': String(code ?? status.UNKNOWN), 'grpc-message': encodeURI(details ?? '') };
    stream.respond({ ...HEADERS, ...trailers, ...metadata?.toHttp2Headers() }, { endStream: true });
    if (!stream.readableEnded) this.#leaveRest();
    // Whoever sends the status is not done with it.
    queueMicrotask(() => this.#over());
  }

  /** What still comes of the request is read and forgotten. Not ended at once: an end that overtakes the status is all that its caller would hear of. */
  #leaveRest(): void {
    const { stream, clock } = this.#options;
    const cancel = clock.after(REST_MAX_MS, () => stream.close(constants.NGHTTP2_NO_ERROR));
    stream.resume().on('close', cancel);
  }

  #over(): void {
    const listener = this.#listener;
    this.#listener = undefined;
    listener?.onCancel();
  }

  startRead(): void {
    return undefined;
  }

  getPeer(): string {
    const { remoteAddress, remotePort } = this.#options.end;
    return `${remoteAddress}:${remotePort}`;
  }

  /** At most DEADLINE_MAX_MS after it came. Infinity: it has none. */
  getDeadline(): number {
    const timeoutMs = timeoutMsOf(this.#options.headers);
    return timeoutMs === Infinity ? Infinity : this.#options.wallMs + Math.min(DEADLINE_MAX_MS, timeoutMs);
  }

  getAuthContext(): ReturnType<ServerInterceptingCallInterface['getAuthContext']> {
    const socket = this.#options.stream.session?.socket;
    return optional('sslPeerCertificate', socket && certificateOf(socket));
  }

  getConnectionInfo(): RemoteEnd {
    return this.#options.end;
  }

  getHost(): string {
    return this.#options.headers[':authority'] ?? '';
  }

  getMetricsRecorder(): never {
    throw new InvariantError('no call of ours reports its load to its caller');
  }
}

/** The headers of a call, read when they are asked for: most calls are answered without a look at them. */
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
