import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { UnderWay } from '../base/under-way.js';
import { type Listener, type PeerAddress, peerOf } from '../rpc/server/listener.js';
import { BodyBudget } from './body-budget.js';
import type { GatewayLimits } from './limits.js';
import { hasBody } from './request.js';
import { type HttpResponse, jsonText, PreparedJson } from './response.js';

/**
 * The penalty for each request that Node still parses after its connection was closed for pipelining too far. A client
 * that is slightly ahead costs its address about one fault, and a 64 KiB flood of requests costs 50 to 100.
 */
const FAULTS_PER_DISCARDED_REQUEST = 1 / 32;

/** The retry delay suggested for a long poll that found no room. */
const LONG_POLL_RETRY_AFTER_MS = 1_000;

/** The requests of a connection share one signal, which is created on demand because an AbortController is costly. */
const DISCONNECTS = new WeakMap<Socket, AbortController>();

/** Tracks and limits the requests of the gateway's connections. */
export class Connections {
  readonly #limits: GatewayLimits;
  readonly #listener: Pick<Listener, 'penalize' | 'expel'>;
  /** The unfinished requests of each connection, at most `pipelineDepthMax`. */
  readonly #requestsBySocket = new Map<Socket, HttpRequest[]>();
  /** The long polls that are waiting, with their callers. */
  readonly #parked = new Map<HttpRequest, string>();
  readonly #parkedCountByCaller = new Map<string, number>();
  /** Connections that were closed for pipelining too far, with their addresses. */
  readonly #offenders = new WeakMap<Socket, PeerAddress>();
  readonly #bodies: BodyBudget<HttpRequest>;
  #inFlightCount = 0;
  /** The requests in flight that have passed start(). */
  #startedCount = 0;

  constructor(limits: GatewayLimits, clock: Clock, listener: Pick<Listener, 'penalize' | 'expel'>) {
    this.#limits = limits;
    this.#listener = listener;
    this.#bodies = new BodyBudget(limits.bodyBytesInFlightMax, clock);
  }

  /** Open connections do not count as work, but bookkeeping that has outlived its socket does. */
  get underWay(): UnderWay {
    return {
      requests: this.#inFlightCount,
      startedRequests: this.#startedCount,
      requestsOfConnections: [...this.#requestsBySocket.values()].reduce((sum, requests) => sum + requests.length, 0),
      longPolls: this.#parked.size,
      callersWithLongPolls: this.#parkedCountByCaller.size,
      bodyBytes: this.#bodies.heldBytes,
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
    const mayQueue = pipeline.length === 0 || this.#inFlightCount < this.#limits.inFlightMax;
    pipeline.push(httpRequest);
    this.#inFlightCount += 1;
    httpRequest.onEnd(() => this.#end(httpRequest, pipeline));
    return mayQueue;
  }

  /** Returns whether a queued request may be processed now. If not, the gateway is overloaded. */
  start(httpRequest: HttpRequest): boolean {
    if (this.#startedCount >= this.#limits.inFlightMax) return false;
    // The client may have disconnected while the request was queued.
    httpRequest.isStarted = this.#requestsBySocket.get(httpRequest.socket)?.includes(httpRequest) === true;
    if (httpRequest.isStarted) this.#startedCount += 1;
    return true;
  }

  /**
   * Waits for room to process a body that was read. Resolves to false after `timeoutMs`, or if the client has
   * disconnected.
   */
  admitBody(
    httpRequest: HttpRequest,
    body: { readonly sizeBytes: number; readonly timeoutMs: number },
  ): Promise<boolean> {
    return httpRequest.isStarted ? this.#bodies.acquire(httpRequest, body) : Promise.resolve(false);
  }

  /**
   * Moves a started request from the limits for requests in flight to those for long polls, so that its wait takes no
   * room from other requests. Throws RESOURCE_EXHAUSTED at a limit, and ABORTED if the client has disconnected.
   */
  park(httpRequest: HttpRequest, caller: string): void {
    if (!httpRequest.isStarted) throw new SeqError('ABORTED', 'the client disconnected', { definite: true });
    const { longPollsMax, longPollsPerCallerMax } = this.#limits;
    const count = this.#parkedCountByCaller.get(caller) ?? 0;
    if (this.#parked.size >= longPollsMax || count >= longPollsPerCallerMax) {
      const rule = `a gateway holds at most ${longPollsMax} long polls, and ${longPollsPerCallerMax} for one caller`;
      throw new SeqError('RESOURCE_EXHAUSTED', `${rule}: retry later, or ask without waitMs`, {
        retryAfterMs: LONG_POLL_RETRY_AFTER_MS,
      });
    }
    this.#leaveInFlight(httpRequest);
    this.#parked.set(httpRequest, caller);
    this.#parkedCountByCaller.set(caller, count + 1);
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
    const caller = this.#parked.get(httpRequest);
    if (caller === undefined) this.#leaveInFlight(httpRequest);
    else this.#unpark(httpRequest, caller);
  }

  #leaveInFlight(httpRequest: HttpRequest): void {
    if (httpRequest.isStarted) this.#startedCount -= 1;
    httpRequest.isStarted = false;
    this.#inFlightCount -= 1;
    this.#bodies.release(httpRequest);
  }

  #unpark(httpRequest: HttpRequest, caller: string): void {
    this.#parked.delete(httpRequest);
    const count = (this.#parkedCountByCaller.get(caller) ?? 1) - 1;
    if (count === 0) this.#parkedCountByCaller.delete(caller);
    else this.#parkedCountByCaller.set(caller, count);
  }
}

/** One request and its response. */
export class HttpRequest {
  readonly request: IncomingMessage;
  readonly startedMs: number;
  readonly socket: Socket;
  /** Whether Connections counts the request as started. */
  isStarted = false;
  readonly #response: ServerResponse;
  #lateCheckCount = 0;
  #isAnswered = false;

  constructor(request: IncomingMessage, response: ServerResponse, startedMs: number) {
    this.request = request;
    this.startedMs = startedMs;
    this.socket = request.socket;
    this.#response = response;
  }

  get #abort(): AbortController {
    const controller = DISCONNECTS.get(this.socket) ?? new AbortController();
    DISCONNECTS.set(this.socket, controller);
    return controller;
  }

  /** Aborted when the client disconnects. It outlives the request, so remove any listener. */
  get signal(): AbortSignal {
    return this.#abort.signal;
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
    this.#abort.abort(new Error('the client disconnected'));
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
