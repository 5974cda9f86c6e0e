import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Canceller } from '../../base/cancellation.ts';
import { type Clock, every } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import { FairQueue } from '../../base/scheduler.ts';
import type { Holder } from '../../base/shares.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { isLoopback } from '../../model/address.ts';
import type { Principal } from '../../rpc/auth/access.ts';
import { sourceOf, holderOf } from '../../rpc/auth/authenticator.ts';
import { certificateOf } from '../../rpc/auth/tls.ts';
import { Http1Listener } from '../../rpc/server/http1.ts';
import type { Listener, PortOptions } from '../../rpc/server/listener.ts';
import type { ServerSecurity } from '../../rpc/server/server.ts';
import type { StartObstacle } from '../../rpc/server/service.ts';
import type { Backend } from '../backend.ts';
import { type BudgetHost, BUDGETS } from '../budget.ts';
import { type Gateway, requireBackend, unreadinessOf, unreadyError } from '../port.ts';
import { Connections, HttpRequest } from './connections.ts';
import { GatewayDrain } from '../drain.ts';
import type { Endpoint } from './endpoints.ts';
import { GATEWAY_LIMITS, type GatewayLimits } from './limits.ts';
import { READY_PATH } from './openapi.ts';
import { checkHead, parseBody, readBody, readHead, matchEndpoint } from './request.ts';
import { type HttpResponse, errorResponse, HttpError, httpError } from './response.ts';

export interface GatewayEvent {
  readonly type: 'requestAnswered';
  readonly status: number;
  /** The time from receiving the headers to sending the response. */
  readonly tookMs: number;
}

/** Connection counters since the gateway started. */
interface HttpConnectionStats {
  openCount: number;
  /** Rejected or evicted at a connection limit, or closed for pipelining too far. */
  refusedCount: number;
  /** Did not send a request in time. */
  lateCount: number;
  /** Did not read a response. */
  unreadCount: number;
  /** Sent invalid HTTP or oversized headers. */
  brokenCount: number;
}

export interface GatewayOptions extends PortOptions, BudgetHost, StartObstacle {
  readonly observe: Observer<GatewayEvent>;
  /** TLS and access control, as on the gRPC ports. `undefined` means plaintext and unrestricted access. */
  readonly security?: ServerSecurity | undefined;
  /** Called whenever a request has an `authorization` header. */
  readonly onPassword?: () => void;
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
  readonly #drain: GatewayDrain;
  readonly #isLocal: boolean;
  readonly #queue: FairQueue;
  readonly #faults = { lateCount: 0, unreadCount: 0, brokenCount: 0 };
  /** Ends the waits of all long polls. */
  readonly #stopping = new Canceller();
  /** `undefined` while the node is starting. */
  #backend: Backend | undefined;
  #stopChecks: (() => void) | undefined;

  private constructor(options: GatewayOptions) {
    const limits = { ...GATEWAY_LIMITS, ...options.limits };
    this.#options = options;
    this.#clock = options.clock;
    this.#limits = limits;
    this.#drain = new GatewayDrain(options.clock, limits);
    this.#isLocal = isLoopback(options.address);
    this.#queue = new FairQueue(options.clock, { tasksPerTurn: limits.startsPerTurnMax });
    const server = createHttpServer(limits)
      .on('connection', (socket: Socket) => this.#connections.register(socket))
      .on('clientError', (error: NodeJS.ErrnoException, socket: Socket) => this.#onClientError(error, socket));
    this.#listener = new Http1Listener(
      { ...options, limits, isShared: true, awaitsRequests: true },
      server,
      (request, response) => void this.#handle(request, response),
    );
    this.#connections = new Connections(limits, options, this.#listener);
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

  get stats(): Readonly<HttpConnectionStats> {
    const { openCount, refusedCount, faultyCount } = this.#listener.stats;
    return { openCount, refusedCount: refusedCount + faultyCount, ...this.#faults };
  }

  get underWay(): UnderWay {
    return { ...this.#connections.underWay, queuedRequests: this.#queue.waitingCount };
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
    this.#stopping.abort(undefined);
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
    const answer = isQueued ? await this.#responseFor(httpRequest) : errorResponse(overloadedError());
    const shouldMove = this.#backend?.balancers?.prefersAnother(request.socket.remoteAddress) === true;
    httpRequest.answer(answer, this.#drain.isDraining || !isQueued || shouldMove);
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
    const principal = this.#authorize(endpoint, request);
    const { remoteAddress, remotePort } = request.socket;
    const holder = holderOf(principal, { remoteAddress, remotePort });
    const caller = sourceOf(principal, { remoteAddress, remotePort });
    // A health check must tell of the node, however busy the callers behind the same balancer are.
    if (endpoint.path !== READY_PATH) this.#connections.start(httpRequest, holder);
    const { query, timeoutMs } = readHead(request, endpoint, this.#limits);
    const body = parseBody(await this.#readBody(httpRequest, holder, timeoutMs), request.headers);
    const leftMs = endpoint.isCall ? this.#leftMsOf(httpRequest, timeoutMs) : timeoutMs;
    const onOutage = (): void => this.#connections.setAside(httpRequest);
    return await endpoint.answer(
      { path, query, body },
      {
        backend: () => requireBackend(this.#backend, this.#options),
        requireReady: () => this.#requireReady(),
        terms: { holder, caller, timeoutMs: leftMs, signal: httpRequest.signal, requestedBy: holder.name, onOutage },
        park: () => {
          this.#connections.park(httpRequest, holder);
          return this.#stopping;
        },
      },
    );
  }

  /**
   * A body counts only once it has arrived, because a chunked one declares no size and a slow one would block others.
   */
  async #readBody(httpRequest: HttpRequest, holder: Holder, totalMs: number): Promise<Buffer> {
    const bytes = await readBody(httpRequest.request, this.#limits.bodyBytesMax, () => httpRequest.sendContinue());
    if (bytes.length === 0) return bytes;
    const timeoutMs = this.#leftMsOf(httpRequest, totalMs);
    await this.#connections.admitBody(httpRequest, holder, { sizeBytes: bytes.length, timeoutMs });
    return bytes;
  }

  /** Authorizes the caller. Throws UNAUTHENTICATED or PERMISSION_DENIED. */
  #authorize({ rpc }: Endpoint, { socket, headers: { authorization } }: IncomingMessage): Principal | undefined {
    const { security, onPassword } = this.#options;
    if (authorization !== undefined) onPassword?.();
    return security?.authenticator.admit(rpc, { certificate: certificateOf(socket), authorization });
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
    const reason = unreadinessOf(this.#backend, this.#drain);
    if (reason !== undefined) throw unreadyError(reason, this.#options);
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
  return new SeqError('RESOURCE_EXHAUSTED', 'too many requests are in flight', {
    retryAfterMs: BUDGETS.http_requests.retryAfterMs,
  });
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
