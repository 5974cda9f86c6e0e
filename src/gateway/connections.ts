import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Clock } from '../base/clock.js';
import type { UnderWay } from '../base/under-way.js';
import type { GatewayLimits } from './limits.js';
import { bodyBytesOf, hasBody } from './request.js';
import { type Answer, jsonText, PreparedJson } from './response.js';

/** What became of connections, since the gateway started. */
export interface HttpFigures {
  openCount: number;
  /** Above one of the bounds in number, of connections or of the requests of one. */
  refusedCount: number;
  /** Did not send a request in time. */
  lateCount: number;
  /** Did not read an answer. */
  unreadCount: number;
  /** Sent what is no HTTP, or headers that are too long. */
  brokenCount: number;
}

/** Who is connected, and what each waits for. */
export class Connections {
  readonly figures: HttpFigures = { openCount: 0, refusedCount: 0, lateCount: 0, unreadCount: 0, brokenCount: 0 };
  readonly #limits: GatewayLimits;
  readonly #countOf = new Map<string, number>();
  readonly #admitted = new Set<Socket>();
  readonly #exchangesOf = new Map<Socket, Set<Exchange>>();
  readonly #dismissed = new WeakSet<Socket>();
  #inFlightCount = 0;
  #bodyBytesInFlight = 0;
  /** By address, in the order in which they were cut: until when none of it is taken. */
  readonly #coolUntilMs = new Map<string, number>();
  readonly #clock: Pick<Clock, 'nowMs'>;

  constructor(limits: GatewayLimits, clock: Pick<Clock, 'nowMs'>) {
    this.#limits = limits;
    this.#clock = clock;
  }

  /** Connections themselves do not count, but for what each of them is said to have. */
  get underWay(): UnderWay {
    const requestsOfAll = [...this.#exchangesOf.values()].reduce((sum, exchanges) => sum + exchanges.size, 0);
    const ofAddresses = [...this.#countOf.values()].reduce((sum, count) => sum + count, 0);
    return {
      requests: this.#inFlightCount,
      requestsOfConnections: requestsOfAll,
      bodyBytes: this.#bodyBytesInFlight,
      connectionsWithoutSocket: Math.max(this.figures.openCount, ofAddresses) - this.#admitted.size,
    };
  }

  /** False: it is one too many, and was cut. */
  admit(socket: Socket): boolean {
    const from = socket.remoteAddress ?? '';
    const ofOne = this.#countOf.get(from) ?? 0;
    if (this.figures.openCount >= this.#limits.connectionsMax || ofOne >= this.#limits.connectionsOfOneMax || this.#isCooling(from)) {
      this.figures.refusedCount += 1;
      socket.destroy();
      return false;
    }
    this.figures.openCount += 1;
    this.#countOf.set(from, ofOne + 1);
    this.#admitted.add(socket);
    socket.once('close', () => this.#onClose(socket, from));
    return true;
  }

  /** Requests come by this socket from now on: by the one that was admitted, or by the secure one above it. */
  speaksBy(socket: Socket): void {
    const exchanges = new Set<Exchange>();
    this.#exchangesOf.set(socket, exchanges);
    socket.once('close', () => {
      this.#exchangesOf.delete(socket);
      for (const exchange of exchanges) {
        exchange.abort();
        this.#end(exchange, exchanges);
      }
    });
  }

  /** Cuts all of them, those that have not said a word included. */
  cutAll(): void {
    for (const socket of [...this.#exchangesOf.keys(), ...this.#admitted]) socket.destroy();
  }

  /** What is under way on it is answered, and nothing after that. */
  dismiss(socket: Socket): void {
    this.#dismissed.add(socket);
    if (this.#exchangesOf.get(socket)?.size === 0) socket.destroySoon();
  }

  /** Undefined: its connection is cut, for it was too far ahead, or has been dismissed. False: it is one too many to be served; refused, it counts until it is over. */
  begin(exchange: Exchange): boolean | undefined {
    if (this.#dismissed.has(exchange.socket)) return void exchange.socket.destroy();
    const ofOne = this.#exchangesOf.get(exchange.socket);
    if (ofOne === undefined || ofOne.size >= this.#limits.inFlightOfOneMax) {
      this.figures.refusedCount += 1;
      this.#cool(exchange.socket.remoteAddress ?? '');
      exchange.socket.destroy();
      return undefined;
    }
    const isAdmitted =
      this.#inFlightCount < this.#limits.inFlightMax && this.#bodyBytesInFlight + this.#bodyBytesOf(exchange) <= this.#limits.bodyBytesInFlightMax;
    ofOne.add(exchange);
    this.#inFlightCount += 1;
    this.#bodyBytesInFlight += this.#bodyBytesOf(exchange);
    exchange.onOver(() => this.#end(exchange, ofOne));
    return isAdmitted;
  }

  #cool(from: string): void {
    this.#coolUntilMs.delete(from);
    this.#coolUntilMs.set(from, this.#clock.nowMs() + this.#limits.coolingMs);
    const [first] = this.#coolUntilMs.keys();
    if (first !== undefined && this.#coolUntilMs.size > this.#limits.coolingMax) this.#coolUntilMs.delete(first);
  }

  #isCooling(from: string): boolean {
    const untilMs = this.#coolUntilMs.get(from);
    if (untilMs === undefined) return false;
    if (untilMs > this.#clock.nowMs()) return true;
    this.#coolUntilMs.delete(from);
    return false;
  }

  /** Once for each exchange, whatever ends it first. */
  #end(exchange: Exchange, ofOne: Set<Exchange>): void {
    if (!ofOne.delete(exchange)) return;
    this.#inFlightCount -= 1;
    this.#bodyBytesInFlight -= this.#bodyBytesOf(exchange);
    if (ofOne.size === 0 && this.#dismissed.has(exchange.socket)) exchange.socket.destroySoon();
  }

  /** A body that is longer is not read. */
  #bodyBytesOf({ bodyBytes }: Exchange): number {
    return Math.min(bodyBytes, this.#limits.bodyBytesMax);
  }

  /** True when an answer is on its way on that connection: nothing may be written between. */
  isAnswering(socket: Socket): boolean {
    return [...(this.#exchangesOf.get(socket) ?? [])].some((exchange) => exchange.isAnswered);
  }

  /** Cuts the connections whose answers are not read. */
  cutLate(): void {
    for (const [socket, exchanges] of this.#exchangesOf) {
      const late = [...exchanges].filter((exchange) => exchange.isLate(this.#limits.lateChecksMax));
      if (late.length === 0) continue;
      this.figures.unreadCount += 1;
      socket.destroy();
    }
  }

  #onClose(socket: Socket, from: string): void {
    this.#admitted.delete(socket);
    this.figures.openCount -= 1;
    const left = (this.#countOf.get(from) ?? 0) - 1;
    if (left > 0) this.#countOf.set(from, left);
    else this.#countOf.delete(from);
  }
}

/** One request and its answer. */
export class Exchange {
  readonly request: IncomingMessage;
  readonly startedMs: number;
  readonly socket: Socket;
  /** How long its body is, as it says itself; Infinity: it does not say. */
  readonly bodyBytes: number;
  readonly #response: ServerResponse;
  readonly #abort = new AbortController();
  #lateCheckCount = 0;
  #isAnswered = false;

  constructor(request: IncomingMessage, response: ServerResponse, startedMs: number) {
    this.request = request;
    this.startedMs = startedMs;
    this.socket = request.socket;
    this.bodyBytes = bodyBytesOf(request);
    this.#response = response;
  }

  /** Aborted once the caller has gone away. */
  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  get isAnswered(): boolean {
    return this.#isAnswered;
  }

  /** Lets a caller that asks first send the body (RFC 9110, 10.1.1); the others send it anyway. */
  invite(): void {
    if (this.request.headers.expect !== undefined) this.#response.writeContinue();
  }

  /** `isLast`: of its connection. Does nothing when the caller has gone away. */
  answer({ status, headers, body }: Answer, isLast: boolean): void {
    this.#isAnswered = true;
    const text = body instanceof PreparedJson ? body.text : jsonText(body);
    // A body that was not read is in the way of the next request.
    const isClosing = isLast || (hasBody(this.request) && !this.request.complete);
    this.#response.writeHead(status, {
      'content-type': 'application/json; charset=utf-8',
      'content-length': Buffer.byteLength(text),
      'cache-control': 'no-store',
      'x-content-type-options': 'nosniff',
      ...headers,
      ...(isClosing ? { connection: 'close' } : {}),
    });
    this.#response.end(text);
  }

  /** Calls `handle` when the answer has left, or never will. */
  onOver(handle: () => void): void {
    this.#response.once('close', handle);
  }

  /** The connection is gone. */
  abort(): void {
    this.#abort.abort(new Error('the caller has gone away'));
  }

  /** True once `checksMax` checks found the answer on its way and not read. One that waits for those before it is not on its way yet. */
  isLate(checksMax: number): boolean {
    if (this.#isAnswered && this.#response.socket !== null) this.#lateCheckCount += 1;
    return this.#lateCheckCount > checksMax;
  }
}
