import type { Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import { type Metadata, type sendUnaryData, type ServerInterceptingCallInterface, status } from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.js';
import type { CallLimiter } from './call-limiter.js';
import type { PeerAddress } from './connection-limiter.js';
import type { HandlerCall, Service } from './service.js';
import { canUseFastPath, type MethodDefinition, UnaryCall } from './unary-call.js';
type Handle = (call: HandlerCall<unknown>, answer: sendUnaryData<unknown>) => void;

interface Method {
  readonly definition: MethodDefinition;
  readonly handle: Handle;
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
          this.#methods.set(method.path, { definition: method, handle: handle as Handle });
      }
    }
  }

  /** Records the peer address of a new session. */
  opened(session: Http2Session, peer: PeerAddress): void {
    this.#peers.set(session, peer);
  }

  /** Returns false if grpc-js must serve the call. */
  tryServe(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean {
    const method = this.#methods.get(headers[':path'] ?? '');
    if (method === undefined || !canUseFastPath(headers)) return false;
    const { limiter, clock, responseBytesMax } = this.#options;
    const peer = (stream.session && this.#peers.get(stream.session)) ?? {};
    // The 'close' event that follows an error ends the call.
    stream.on('error', () => undefined);
    const call = new UnaryCall({ stream, headers, method: method.definition, responseBytesMax, peer, clock, wallMs: clock.wallMs() });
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
