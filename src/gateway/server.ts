import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { onAbort } from '../base/cancellation.js';
import { type Clock, every } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import { FairQueue } from '../base/scheduler.js';
import type { UnderWay } from '../base/under-way.js';
import { isLoopback } from '../model/address.js';
import { quotaKeyFor } from '../rpc/auth/authenticator.js';
import { certificateOf } from '../rpc/auth/tls.js';
import { Http1Listener } from '../rpc/server/http1.js';
import type { Listener, PortOptions } from '../rpc/server/listener.js';
import type { ServerSecurity } from '../rpc/server/server.js';
import type { Backend, Gateway } from './backend.js';
import { Connections, HttpRequest } from './connections.js';
import { Drain } from './drain.js';
import type { Endpoint } from './endpoints.js';
import { GATEWAY_LIMITS, type GatewayLimits } from './limits.js';
import { checkHead, parseBody, readBody, readHead, matchEndpoint } from './request.js';
import { type HttpResponse, errorResponse, HttpError, httpError } from './response.js';

/** The retry delays suggested to clients while the gateway is overloaded and while its node is starting. */
const BUSY_RETRY_AFTER_MS = 100;
const STARTING_RETRY_AFTER_MS = 1_000;

export interface GatewayEvent {
  readonly type: 'requestAnswered';
  readonly status: number;
  /** The time from receiving the headers to sending the response. */
  readonly tookMs: number;
}

/** Connection counters since the gateway started. */
interface ConnectionStats {
  openCount: number;
  /** Rejected or evicted at a connection limit, closed for pipelining too far, or from a blocked address. */
  refusedCount: number;
  /** Did not send a request in time. */
  lateCount: number;
  /** Did not read a response. */
  unreadCount: number;
  /** Sent invalid HTTP or oversized headers. */
  brokenCount: number;
}

export interface GatewayOptions extends PortOptions {
  readonly observe: Observer<GatewayEvent>;
  /** TLS and access control, as on the gRPC ports. `undefined` means plaintext and unrestricted access. */
  readonly security?: ServerSecurity | undefined;
  /** Called when a request fails with an unexpected error. */
  readonly onBug: (error: unknown) => void;
  /** For tests. Default: GATEWAY_LIMITS. */
  readonly limits?: Partial<GatewayLimits>;
}

/**
 * Serves sequence numbers over HTTP/1.1 and JSON to applications without a gRPC client. The gateway is itself a client,
 * so any gateway can serve any uid or key. 64-bit numbers are strings in both directions. Requests from web pages are
 * rejected, as are malformed requests and those that exceed GatewayLimits.
 */
export class HttpGateway implements Gateway {
  readonly #options: GatewayOptions;
  readonly #clock: Clock;
  readonly #limits: GatewayLimits;
  readonly #listener: Listener;
  readonly #connections: Connections;
  readonly #drain: Drain;
  readonly #isLocal: boolean;
  readonly #queue: FairQueue;
  readonly #faults = { lateCount: 0, unreadCount: 0, brokenCount: 0 };
  /** Each ends the wait of one long poll. */
  readonly #waits = new Set<AbortController>();
  /** `undefined` while the node is starting. */
  #backend: Backend | undefined;
  #isStopping = false;
  #stopChecks: (() => void) | undefined;

  private constructor(options: GatewayOptions) {
    const limits = { ...GATEWAY_LIMITS, ...options.limits };
    this.#options = options;
    this.#clock = options.clock;
    this.#limits = limits;
    this.#drain = new Drain(options.clock, limits);
    this.#isLocal = isLoopback(options.address);
    this.#queue = new FairQueue(options.clock, { tasksPerTurn: limits.startsPerTurnMax });
    const server = createHttpServer(limits)
      .on('connection', (socket: Socket) => this.#connections.register(socket))
      .on('clientError', (error: NodeJS.ErrnoException, socket: Socket) => this.#onClientError(error, socket));
    this.#listener = new Http1Listener(
      { ...options, limits, awaitsRequests: true },
      server,
      (request, response) => void this.#handle(request, response),
    );
    this.#connections = new Connections(limits, options.clock, this.#listener);
  }

  /** Starts listening, and responds with UNAVAILABLE until serve() is called. Throws like Listener.listen(). */
  static async start(options: GatewayOptions): Promise<HttpGateway> {
    const gateway = new HttpGateway(options);
    await gateway.#listener.listen();
    gateway.#stopChecks = every(options.clock, gateway.#limits.lateCheckEveryMs, () => {
      gateway.#faults.unreadCount += gateway.#connections.closeUnread();
    });
    return gateway;
  }

  /** The bound `host:port`, with the actual port if 0 was requested. */
  get address(): string {
    return this.#listener.address;
  }

  get stats(): Readonly<ConnectionStats> {
    const { openCount, refusedCount, faultyCount } = this.#listener.stats;
    return { openCount, refusedCount: refusedCount + faultyCount, ...this.#faults };
  }

  get underWay(): UnderWay {
    return { ...this.#connections.underWay, queuedRequests: this.#queue.waitingCount, waits: this.#waits.size };
  }

  /** Starts serving requests from `backend`. */
  serve(backend: Backend): void {
    this.#backend = backend;
  }

  /**
   * Starts draining. The gateway reports that it is not ready but keeps serving. Each response closes its connection,
   * so that the client can reconnect to another gateway.
   */
  drain(): void {
    this.#drain.begin();
  }

  untilQuiet(): Promise<void> {
    return this.#drain.untilQuiet();
  }

  /** Stops accepting connections and gives requests in flight `drainMs` to finish. Resolves when the port is free. */
  async stop(): Promise<void> {
    this.drain();
    // Long polls answer at once from now on, so that stopping cuts none of them off.
    this.#isStopping = true;
    for (const wait of this.#waits) wait.abort();
    await this.#listener.close();
    this.#stopChecks?.();
  }

  /** Never rejects. */
  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (request.socket.destroyed) return this.#connections.discard(request.socket);
    const httpRequest = new HttpRequest(request, response, this.#clock.nowMs());
    const isQueued = this.#connections.begin(httpRequest);
    if (isQueued === undefined) return;
    // Addresses are served round-robin, so that a burst from one does not starve the others.
    if (isQueued && !this.#queue.tryStart())
      await new Promise<void>((resolve) => this.#queue.enqueue(resolve, request.socket.remoteAddress));
    const isAdmitted = isQueued && this.#connections.start(httpRequest);
    const answer = isAdmitted ? await this.#responseFor(httpRequest) : errorResponse(overloadedError());
    httpRequest.answer(answer, this.#drain.isDraining || !isAdmitted);
    this.#options.observe({
      type: 'requestAnswered',
      status: answer.status,
      tookMs: this.#clock.nowMs() - httpRequest.startedMs,
    });
  }

  async #responseFor(httpRequest: HttpRequest): Promise<HttpResponse> {
    try {
      return { status: 200, body: await this.#bodyFor(httpRequest) };
    } catch (error) {
      if (!(error instanceof SeqError) && !(error instanceof HttpError)) this.#options.onBug(error);
      return errorResponse(error);
    }
  }

  async #bodyFor(httpRequest: HttpRequest): Promise<object> {
    const { request } = httpRequest;
    checkHead(request, this.#limits);
    const { endpoint, path } = matchEndpoint(request, this.#isLocal);
    if (endpoint.isCall) this.#drain.noteCall(httpRequest.startedMs);
    const quotaKey = this.#authorize(endpoint, request);
    const { query, timeoutMs } = readHead(request, endpoint, this.#limits);
    const body = parseBody(await this.#readBody(httpRequest, timeoutMs), request.headers);
    const leftMs = endpoint.isCall ? this.#leftMsOf(httpRequest, timeoutMs) : timeoutMs;
    return await endpoint.answer(
      { path, query, body },
      {
        backend: () => this.#requireBackend(),
        requireReady: () => this.#requireReady(),
        caller: quotaKey,
        charge: (cost) => this.#requireBackend().charge(quotaKey, cost),
        limits: () => ({ timeoutMs: leftMs, signal: httpRequest.signal }),
        longPoll: (wait) => this.#longPoll(httpRequest, quotaKey, wait),
      },
    );
  }

  /**
   * A body counts only once it has arrived, because a chunked one declares no size and a slow one would block others.
   */
  async #readBody(httpRequest: HttpRequest, totalMs: number): Promise<Buffer> {
    const bytes = await readBody(httpRequest.request, this.#limits.bodyBytesMax, () => httpRequest.sendContinue());
    if (bytes.length === 0) return bytes;
    const timeoutMs = this.#leftMsOf(httpRequest, totalMs);
    if (await this.#connections.admitBody(httpRequest, { sizeBytes: bytes.length, timeoutMs })) return bytes;
    throw httpRequest.signal.aborted
      ? new SeqError('ABORTED', 'the client disconnected', { definite: true })
      : overloadedError();
  }

  async #longPoll<Result>(
    httpRequest: HttpRequest,
    caller: string,
    wait: (signal: AbortSignal) => Promise<Result>,
  ): Promise<Result | undefined> {
    if (this.#isStopping) return undefined;
    this.#connections.park(httpRequest, caller);
    const ending = new AbortController();
    const detach = onAbort([httpRequest.signal], () => ending.abort());
    this.#waits.add(ending);
    try {
      return await wait(ending.signal);
    } catch (error) {
      if (this.#isStopping && SeqError.is(error, 'ABORTED')) return undefined;
      throw error;
    } finally {
      detach();
      this.#waits.delete(ending);
    }
  }

  /** Authorizes the caller and returns its quota key. Throws UNAUTHENTICATED or PERMISSION_DENIED. */
  #authorize({ rpc }: Endpoint, { socket, headers: { authorization } }: IncomingMessage): string {
    const { security } = this.#options;
    const principal = security?.authenticator.admit(rpc, { certificate: certificateOf(socket), authorization });
    return quotaKeyFor(principal, socket.remoteAddress ?? '');
  }

  /** Throws TIMEOUT if no time is left. */
  #leftMsOf({ startedMs }: HttpRequest, totalMs: number): number {
    const timeoutMs = Math.ceil(totalMs - (this.#clock.nowMs() - startedMs));
    if (timeoutMs >= 1) return timeoutMs;
    throw new SeqError('TIMEOUT', `the request took longer to arrive than the ${totalMs}ms timeout`, {
      definite: true,
    });
  }

  #requireReady(): void {
    this.#requireBackend();
    if (this.#drain.isDraining)
      throw new SeqError('UNAVAILABLE', 'this node is draining; it serves requests until it stops', { definite: true });
  }

  #requireBackend(): Backend {
    if (this.#backend !== undefined) return this.#backend;
    throw new SeqError('UNAVAILABLE', 'this node is starting and has no lease yet', {
      definite: true,
      retryAfterMs: STARTING_RETRY_AFTER_MS,
    });
  }

  /** Handles a request that Node could not parse or that did not arrive in time. */
  #onClientError(error: NodeJS.ErrnoException, socket: Socket): void {
    if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT') this.#faults.lateCount += 1;
    // Only parser errors count. A connection reset is not a protocol violation.
    else if (error.code?.startsWith('HPE_') === true) this.#faults.brokenCount += 1;
    if (!socket.writable || this.#connections.isAnswering(socket)) return void socket.destroy();
    socket.end(serializeResponse(clientErrorResponse(error, this.#limits)), () => socket.destroy());
  }
}

function createHttpServer(limits: GatewayLimits): Server {
  const server = createServer({
    maxHeaderSize: limits.headerBytesMax,
    headersTimeout: limits.headersMaxMs,
    requestTimeout: limits.requestMaxMs,
    connectionsCheckingInterval: limits.lateCheckEveryMs,
    keepAliveTimeout: limits.keepAliveMs,
    // checkHead() does this check, because Node's own rejection has no explanation.
    requireHostHeader: false,
  });
  server.maxRequestsPerSocket = limits.requestsPerConnectionMax;
  return server;
}

function overloadedError(): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', 'too many requests are in flight', { retryAfterMs: BUSY_RETRY_AFTER_MS });
}

/** `reason` comes from Node's HTTP parser. */
function clientErrorResponse(
  { code, reason }: { readonly code?: string | undefined; readonly reason?: string },
  limits: GatewayLimits,
): HttpResponse {
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT') {
    return errorResponse(
      new HttpError(408, new SeqError('TIMEOUT', 'the request did not arrive in time', { definite: true })),
    );
  }
  if (code === 'HPE_HEADER_OVERFLOW') {
    return errorResponse(
      httpError(431, `request line and headers must be at most ${limits.headerBytesMax} bytes together`),
    );
  }
  return errorResponse(
    new SeqError('INVALID_ARGUMENT', `this is not HTTP/1.1${reason === undefined ? '' : `: ${reason}`}`),
  );
}

/** Serializes a response by hand, because Node creates no ServerResponse for a request that it could not parse. */
function serializeResponse({ status, body }: HttpResponse): string {
  const text = `${JSON.stringify(body)}\n`;
  const reason = { 400: 'Bad Request', 408: 'Request Timeout', 431: 'Request Header Fields Too Large' }[status] ?? '';
  return [
    `HTTP/1.1 ${status} ${reason}`,
    'content-type: application/json; charset=utf-8',
    `content-length: ${Buffer.byteLength(text)}`,
    'connection: close',
    '',
    text,
  ].join('\r\n');
}
