import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Canceller } from '../../base/cancellation.ts';
import type { RoomClaim } from '../../base/room-claim.ts';
import type { Holder } from '../../base/shares.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { type Listener, type PeerAddress, peerOf } from '../../rpc/server/listener.ts';
import { Budget, type BudgetHost } from '../budget.ts';
import { callerLeftError } from '../errors.ts';
import type { GatewayLimits } from './limits.ts';
import { hasBody } from './request.ts';
import { type HttpResponse, jsonText, PreparedJson } from './response.ts';

/**
 * The penalty for each request that Node still parses after its connection was closed for pipelining too far. A client
 * that is slightly ahead costs its address about one fault, and a 64 KiB flood of requests costs 50 to 100.
 */
const FAULTS_PER_DISCARDED_REQUEST = 1 / 32;

/** What a request holds of a budget. */
interface BudgetClaim {
  readonly budget: Budget;
  /** Set while the claim is set aside. See Budget.setAside(). */
  aside?: RoomClaim | undefined;
  readonly holder: Holder;
  readonly amount: number;
}

/** Tracks and limits the requests of the gateway's connections. */
export class Connections {
  readonly #limits: GatewayLimits;
  readonly #listener: Pick<Listener, 'penalize' | 'expel'>;
  /** The unfinished requests of each connection, at most `pipelineDepthMax`. */
  readonly #requestsBySocket = new Map<Socket, HttpRequest[]>();
  /** Connections that were closed for pipelining too far, with their addresses. */
  readonly #offenders = new WeakMap<Socket, PeerAddress>();
  readonly #started: Budget;
  readonly #bodies: Budget;
  readonly #longPolls: Budget;
  /** The requests that are queued, being processed or waiting for their response to be read. */
  readonly #inFlight = new Set<HttpRequest>();

  constructor(limits: GatewayLimits, host: BudgetHost, listener: Pick<Listener, 'penalize' | 'expel'>) {
    const { inFlightMax, bodyBytesMax, bodyBytesInFlightMax, longPollsMax } = limits;
    this.#limits = limits;
    this.#listener = listener;
    this.#started = new Budget('http_requests', { max: inFlightMax, asideMax: limits.connectionsMax }, host);
    const bodyLimits = {
      max: bodyBytesInFlightMax,
      waitingMax: 2 * inFlightMax * bodyBytesMax,
      asideMax: bodyBytesInFlightMax,
    };
    this.#bodies = new Budget('http_body_bytes', bodyLimits, host);
    this.#longPolls = new Budget('http_long_polls', { max: longPollsMax }, host);
  }

  /** Open connections do not count as work, but bookkeeping that has outlived its socket does. */
  get underWay(): UnderWay {
    return {
      requests: this.#inFlight.size,
      startedRequests: this.#started.total,
      requestsOfConnections: [...this.#requestsBySocket.values()].reduce((sum, requests) => sum + requests.length, 0),
      longPolls: this.#longPolls.total,
      bodyBytes: this.#bodies.total,
      connectionsWithoutSocket: [...this.#requestsBySocket.keys()].filter(({ destroyed }) => destroyed).length,
    };
  }

  /** Starts tracking a new connection. */
  register(socket: Socket): void {
    const requests: HttpRequest[] = [];
    this.#requestsBySocket.set(socket, requests);
    socket.once('close', () => {
      this.#requestsBySocket.delete(socket);
      for (const httpRequest of requests.slice()) {
        httpRequest.abort();
        this.#end(httpRequest, requests);
      }
    });
  }

  /**
   * Counts a request until its response is sent, and returns whether it may wait for start(). Returns `undefined`
   * after closing a connection that has pipelined too far.
   */
  begin(httpRequest: HttpRequest): boolean | undefined {
    const { socket } = httpRequest;
    const pipeline = this.#requestsBySocket.get(socket);
    if (pipeline === undefined) return void socket.destroy();
    if (pipeline.length >= this.#limits.pipelineDepthMax) {
      this.#offenders.set(socket, peerOf(socket));
      this.#listener.expel(socket);
      return undefined;
    }
    // Every connection may queue one request, so that a burst from thousands of clients is served.
    const mayQueue = pipeline.length === 0 || this.#inFlight.size < this.#limits.inFlightMax;
    pipeline.push(httpRequest);
    this.#inFlight.add(httpRequest);
    httpRequest.onEnd(() => this.#end(httpRequest, pipeline));
    return mayQueue;
  }

  /** Throws RESOURCE_EXHAUSTED if the caller has its share of requests already, and ABORTED if it has disconnected. */
  start(httpRequest: HttpRequest, holder: Holder): void {
    this.#take(httpRequest, { budget: this.#started, holder, amount: 1 });
  }

  /** Waits up to `timeoutMs` for room to process a body that was read. Rejects like start(). */
  async admitBody(
    httpRequest: HttpRequest,
    holder: Holder,
    { sizeBytes, timeoutMs }: { readonly sizeBytes: number; readonly timeoutMs: number },
  ): Promise<void> {
    await this.#bodies.acquire(holder, sizeBytes, { timeoutMs, signal: httpRequest.signal });
    httpRequest.claims.push({ budget: this.#bodies, holder, amount: sizeBytes });
    if (this.#inFlight.has(httpRequest)) return;
    this.#leaveInFlight(httpRequest);
    throw callerLeftError();
  }

  /**
   * Moves a started request from the limits for requests in flight to that for long polls, so that its wait takes no
   * room from other requests. Throws like start().
   */
  park(httpRequest: HttpRequest, holder: Holder): void {
    const earlier = httpRequest.claims.length;
    this.#take(httpRequest, { budget: this.#longPolls, holder, amount: 1 });
    this.#leaveInFlight(httpRequest, earlier);
  }

  /** Frees the room of a request that waits for an unavailable owner. Idempotent. */
  setAside({ claims }: HttpRequest): void {
    for (const claim of claims) claim.aside ??= claim.budget.setAside(claim.holder, claim.amount);
  }

  /** Accounts for a request that Node parsed from data that it had read before the connection was closed. */
  discard(socket: Socket): void {
    const peer = this.#offenders.get(socket);
    if (peer !== undefined) this.#listener.penalize(peer, FAULTS_PER_DISCARDED_REQUEST);
  }

  /** Whether a response is being sent on the connection, in which case nothing else may be written to it. */
  isAnswering(socket: Socket): boolean {
    return (this.#requestsBySocket.get(socket) ?? []).some((httpRequest) => httpRequest.isAnswered);
  }

  /** Closes the connections whose clients do not read their responses, and returns their number. */
  closeUnread(): number {
    let count = 0;
    for (const [socket, requests] of this.#requestsBySocket) {
      const late = requests.filter((httpRequest) => httpRequest.isLate(this.#limits.lateChecksMax));
      if (late.length === 0) continue;
      count += 1;
      socket.destroy();
    }
    return count;
  }

  /** Releases a request. Idempotent, because both the response and the socket report its end. */
  #end(httpRequest: HttpRequest, pipeline: HttpRequest[]): void {
    const at = pipeline.indexOf(httpRequest);
    if (at < 0) return;
    pipeline.splice(at, 1);
    this.#leaveInFlight(httpRequest);
  }

  #take(httpRequest: HttpRequest, claim: BudgetClaim): void {
    // The client may have disconnected while the request was queued.
    if (!this.#inFlight.has(httpRequest)) throw callerLeftError();
    claim.budget.take(claim.holder, claim.amount);
    httpRequest.claims.push(claim);
  }

  /** Releases the oldest `claimCount` claims of a request. */
  #leaveInFlight(httpRequest: HttpRequest, claimCount = httpRequest.claims.length): void {
    this.#inFlight.delete(httpRequest);
    for (const { budget, holder, amount, aside } of httpRequest.claims.splice(0, claimCount)) {
      aside?.restore();
      budget.release(holder, amount);
    }
  }
}

/** One request and its response. */
export class HttpRequest {
  readonly request: IncomingMessage;
  readonly startedMs: number;
  readonly socket: Socket;
  /** Connections owns this list. */
  readonly claims: BudgetClaim[] = [];
  /** Aborted when the client disconnects. */
  readonly signal = new Canceller();
  readonly #response: ServerResponse;
  #lateCheckCount = 0;
  #isAnswered = false;

  constructor(request: IncomingMessage, response: ServerResponse, startedMs: number) {
    this.request = request;
    this.startedMs = startedMs;
    this.socket = request.socket;
    this.#response = response;
  }

  get isAnswered(): boolean {
    return this.#isAnswered;
  }

  /** Sends 100 Continue if the client waits for it before sending the body (RFC 9110, 10.1.1). */
  sendContinue(): void {
    if (this.request.headers.expect !== undefined) this.#response.writeContinue();
  }

  /** Sends the response, unless the client has disconnected. `isLast` closes the connection afterwards. */
  answer({ status, headers, body }: HttpResponse, isLast: boolean): void {
    this.#isAnswered = true;
    const text = body instanceof PreparedJson ? body.text : jsonText(body);
    // An unread body would block the next request.
    const isClosing = isLast || (hasBody(this.request) && !this.request.complete);
    const head: OutgoingHttpHeaders = {
      'content-type': 'application/json; charset=utf-8',
      'content-length': Buffer.byteLength(text),
      'cache-control': 'no-store',
      'x-content-type-options': 'nosniff',
      ...headers,
    };
    if (isClosing) head.connection = 'close';
    this.#response.writeHead(status, head).end(text);
  }

  /** Calls `handle` once the response has been sent or can no longer be sent. */
  onEnd(handle: () => void): void {
    this.#response.on('close', handle);
  }

  /** Called when the connection has closed. */
  abort(): void {
    this.signal.abort(undefined);
  }

  /**
   * Counts a check and returns whether the response has stayed unread for too long. Checks do not count while it is
   * queued behind earlier responses.
   */
  isLate(checksMax: number): boolean {
    if (this.#isAnswered && this.#response.socket !== null) this.#lateCheckCount += 1;
    return this.#lateCheckCount > checksMax;
  }
}
