import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { type Clock, every, sleep } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import { FairQueue } from '../base/scheduler.js';
import type { UnderWay } from '../base/under-way.js';
import { cannotListen, isLoopback, isWildcard, splitAddress } from '../model/address.js';
import { payerNamed } from '../rpc/auth/authenticator.js';
import { certificateOf, TlsDoor } from '../rpc/auth/tls.js';
import { ConnectionTerms } from '../rpc/server/connection-age.js';
import type { ServerSecurity } from '../rpc/server/server.js';
import { Connections, Exchange, type HttpFigures } from './connections.js';
import type { Backend, Route } from './endpoints.js';
import { GATEWAY_LIMITS, type GatewayLimits } from './limits.js';
import { checkHead, parseBody, readBody, readHead, wantedBy } from './request.js';
import { type Answer, answerToError, HttpRefusal, refusal } from './response.js';

/** What a caller is told to wait, in ms, when too many requests are in flight, and while the node starts. */
const BUSY_RETRY_AFTER_MS = 100;
const STARTING_RETRY_AFTER_MS = 1_000;

export interface GatewayEvent {
  readonly type: 'requestAnswered';
  readonly status: number;
  /** From its headers to its answer. */
  readonly tookMs: number;
}

export interface GatewayOptions {
  /** `host:port`; port 0 takes a free one. */
  readonly address: string;
  readonly clock: Clock;
  readonly observe: Observer<GatewayEvent>;
  /** TLS, and who may ask for what, as on the gRPC ports. Undefined: plain, and everybody may ask for everything. */
  readonly security?: ServerSecurity | undefined;
  /** Hears what an answer failed with that is no SeqError: a bug. */
  readonly onBug: (error: unknown) => void;
  /** For tests. Default: GATEWAY_LIMITS. */
  readonly limits?: Partial<GatewayLimits>;
}

/**
 * Numbers over HTTP/1.1 and JSON, for who has no client of ours: it is a client itself, so any gateway answers for every uid. 64-bit numbers are
 * text in both directions. Pages of browsers are not served; what is too much, too slow or malformed is refused or cut (limits.ts).
 */
export class HttpGateway {
  /** `host:port` as bound: the port is the real one also when 0 was asked for. */
  readonly address: string;
  readonly #server: Server;
  readonly #desk: Desk;

  private constructor(server: Server, desk: Desk, address: string) {
    this.#server = server;
    this.#desk = desk;
    this.address = address;
  }

  /** Binds, and answers UNAVAILABLE until it can serve. Throws INVALID_ARGUMENT when the address cannot be had: in use, or not of this machine. */
  static async start(options: GatewayOptions): Promise<HttpGateway> {
    const limits = { ...GATEWAY_LIMITS, ...options.limits };
    const desk = new Desk(options, limits);
    const server = createServer(
      {
        maxHeaderSize: limits.headerBytesMax,
        headersTimeout: limits.headersMaxMs,
        requestTimeout: limits.requestMaxMs,
        connectionsCheckingInterval: limits.lateCheckEveryMs,
        keepAliveTimeout: limits.keepAliveMs,
        noDelay: true,
        // Node's own refusal says nothing.
        requireHostHeader: false,
      },
      (request, response) => void desk.serve(request, response),
    );
    // Without a listener Node would ask for the body of whatever it is, or refuse without a word.
    for (const event of ['checkContinue', 'checkExpectation'])
      server.on(event, (request: IncomingMessage, response: ServerResponse) => void desk.serve(request, response));
    // None: Node leaves out what is beyond, the length of the body, too. See checkHead().
    server.maxHeadersCount = 0;
    server.maxRequestsPerSocket = limits.requestsPerConnectionMax;
    const forget = guardDoor(server, desk.connections, options);
    server.on('clientError', (error: NodeJS.ErrnoException, socket: Socket) => desk.refuseBroken(error, socket));
    const { host } = splitAddress(options.address);
    await new Promise<void>((resolve, reject) => {
      server.once('error', (error) => {
        forget();
        reject(cannotListen(options.address, error));
      });
      server.listen(listenOptions(options.address), resolve);
    });
    // Too many open files: the connection is lost, and the server is not.
    server.on('error', () => (desk.connections.figures.refusedCount += 1));
    const stopChecks = every(options.clock, limits.lateCheckEveryMs, () => desk.connections.cutLate());
    server.once('close', stopChecks).once('close', forget);
    return new HttpGateway(server, desk, `${host}:${(server.address() as AddressInfo).port}`);
  }

  /** What it answers with from now on. */
  serve(backend: Backend): void {
    this.#desk.backend = backend;
  }

  /** Live. */
  get figures(): Readonly<HttpFigures> {
    return this.#desk.connections.figures;
  }

  get underWay(): UnderWay {
    return this.#desk.underWay;
  }

  /** Says that it is not ready, and serves on; each answer is the last of its connection, so that who comes again may find another gateway. */
  leave(): void {
    this.#desk.leave();
  }

  /** Resolves once nobody comes for numbers any more, for a load balancer learns late that it is leaving, or `leaveMaxMs` after it began to. */
  untilQuiet(): Promise<void> {
    return this.#desk.untilQuiet();
  }

  /** Takes no more connections, lets requests under way end for a while, then cuts them. Resolves when the port is free. */
  async stop(): Promise<void> {
    this.leave();
    const closed = new Promise<void>((resolve) => {
      this.#server.close(() => resolve());
    });
    this.#server.closeIdleConnections();
    const { clock, limits } = this.#desk;
    const cancel = clock.after(limits.drainMs, () => this.#desk.connections.cutAll());
    await closed;
    cancel();
  }
}

/** Who answers. */
class Desk {
  readonly connections: Connections;
  readonly clock: Clock;
  readonly limits: GatewayLimits;
  /** Undefined: the node starts. */
  backend: Backend | undefined;
  /** Undefined: it is not. */
  #leavingSinceMs: number | undefined;
  /** When somebody came last for a number; probes come for ever. */
  #askedMs = Number.NEGATIVE_INFINITY;
  readonly #options: GatewayOptions;
  readonly #isLocal: boolean;
  readonly #turns: FairQueue;

  constructor(options: GatewayOptions, limits: GatewayLimits) {
    this.#options = options;
    this.#isLocal = isLoopback(options.address);
    this.clock = options.clock;
    this.limits = limits;
    this.connections = new Connections(limits, options.clock);
    this.#turns = new FairQueue(options.clock, { tasksPerTurn: limits.beginsPerTurnMax });
  }

  get underWay(): UnderWay {
    return { ...this.connections.underWay, turns: this.#turns.waitingCount };
  }

  /** Never rejects. */
  async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    // What came in one packet with the request that it was cut for.
    if (request.socket.destroyed) return;
    const exchange = new Exchange(request, response, this.clock.nowMs());
    const isAdmitted = this.connections.begin(exchange);
    if (isAdmitted === undefined) return;
    const turn = isAdmitted ? this.#turns.admit() : undefined;
    if (turn !== undefined) await turn;
    const answer = isAdmitted ? await this.#answerTo(exchange) : answerToError(tooMany());
    exchange.answer(answer, this.#leavingSinceMs !== undefined || !isAdmitted);
    this.#options.observe({ type: 'requestAnswered', status: answer.status, tookMs: this.clock.nowMs() - exchange.startedMs });
  }

  leave(): void {
    this.#leavingSinceMs ??= this.clock.nowMs();
  }

  async untilQuiet(): Promise<void> {
    const { quietMs, leaveMaxMs } = this.limits;
    const latestMs = (this.#leavingSinceMs ?? this.clock.nowMs()) + leaveMaxMs;
    for (;;) {
      const leftMs = Math.min(this.#askedMs + quietMs, latestMs) - this.clock.nowMs();
      if (leftMs <= 0) return;
      await sleep(this.clock, leftMs);
    }
  }

  async #answerTo(exchange: Exchange): Promise<Answer> {
    try {
      return { status: 200, body: await this.#bodyFor(exchange) };
    } catch (error) {
      if (!(error instanceof SeqError) && !(error instanceof HttpRefusal)) this.#options.onBug(error);
      return answerToError(error);
    }
  }

  async #bodyFor(exchange: Exchange): Promise<object> {
    const { request } = exchange;
    checkHead(request, this.limits);
    const { route, path } = wantedBy(request, this.#isLocal);
    if (route.isCall) this.#askedMs = exchange.startedMs;
    const payer = this.#admit(route, request);
    const { query, timeoutMs } = readHead(request, route, this.limits);
    const body = parseBody(await readBody(request, this.limits.bodyBytesMax, () => exchange.invite()), request.headers);
    return route.answer(
      { path, query, body },
      {
        backend: () => this.#requireBackend(),
        requireReady: () => this.#requireReady(),
        charge: (cost) => this.#requireBackend().charge(payer, cost),
        limits: () => this.#limitsOf(exchange, timeoutMs),
      },
    );
  }

  /** Whose share it uses up, once its caller may ask for it. Throws UNAUTHENTICATED or PERMISSION_DENIED. */
  #admit({ rpc }: Route, { socket, headers: { authorization } }: IncomingMessage): string {
    const { security } = this.#options;
    const principal = security?.authenticator.admit(rpc, { certificate: certificateOf(socket), authorization });
    return payerNamed(principal, socket.remoteAddress ?? '');
  }

  #limitsOf({ signal, startedMs }: Exchange, waitsMs: number): { readonly timeoutMs: number; readonly signal: AbortSignal } {
    const timeoutMs = Math.ceil(waitsMs - (this.clock.nowMs() - startedMs));
    if (timeoutMs >= 1) return { timeoutMs, signal };
    throw new SeqError('TIMEOUT', `the request took longer to arrive than the ${waitsMs}ms that its caller waits`, { definite: true });
  }

  #requireReady(): void {
    this.#requireBackend();
    if (this.#leavingSinceMs !== undefined) throw new SeqError('UNAVAILABLE', 'this node is leaving, and serves until it has', { definite: true });
  }

  #requireBackend(): Backend {
    if (this.backend !== undefined) return this.backend;
    throw new SeqError('UNAVAILABLE', 'this node is starting and has no lease yet', { definite: true, retryAfterMs: STARTING_RETRY_AFTER_MS });
  }

  /** What Node could not read, or waited for in vain. */
  refuseBroken(error: NodeJS.ErrnoException, socket: Socket): void {
    if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT') this.connections.figures.lateCount += 1;
    // A connection that was reset, or is gone, sent nothing wrong.
    else if (error.code?.startsWith('HPE_') === true) this.connections.figures.brokenCount += 1;
    if (!socket.writable || this.connections.isAnswering(socket)) return void socket.destroy();
    socket.end(rawAnswer(brokenAnswer(error, this.limits)), () => socket.destroy());
  }
}

function tooMany(): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', 'too many requests are in flight', { retryAfterMs: BUSY_RETRY_AFTER_MS });
}

/** `reason`: of Node's parser. */
function brokenAnswer({ code, reason }: { readonly code?: string | undefined; readonly reason?: string }, limits: GatewayLimits): Answer {
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT') {
    return answerToError(new HttpRefusal(408, new SeqError('TIMEOUT', 'the request did not arrive in time', { definite: true })));
  }
  if (code === 'HPE_HEADER_OVERFLOW') {
    return answerToError(refusal(431, `request line and headers must be at most ${limits.headerBytesMax} bytes together`));
  }
  return answerToError(new SeqError('INVALID_ARGUMENT', `this is not HTTP/1.1${reason === undefined ? '' : `: ${reason}`}`));
}

/** An answer without a response of Node's: the request was never one. */
function rawAnswer({ status, body }: Answer): string {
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

function listenOptions(address: string): { readonly host?: string; readonly port: number } {
  const { host, port } = splitAddress(address);
  // '*' is every address of the machine, which Node says by naming none; an IPv6 host stands in brackets only in text.
  return isWildcard(address) && host === '*' ? { port } : { host: host.replace(/^\[(.*)\]$/, '$1'), port };
}

interface DoorOptions {
  readonly clock: Clock;
  /** Undefined: plain. */
  readonly security?: ServerSecurity | undefined;
}

/**
 * Puts a door in front of a server: it counts connections, and with TLS brings only those to HTTP that are secure and whose certificate is good. Who has
 * none comes in, to be known by a token or told what it takes. A connection ends with its certificates, or after a day. The returned function ends it.
 */
export function guardDoor(server: Server, connections: Connections, { clock, security }: DoorOptions): () => void {
  // How Node begins to read requests from a socket.
  const listeners = server.listeners('connection');
  server.removeAllListeners('connection');
  const terms = new ConnectionTerms({ clock, identity: security?.identity, end: (socket: Socket) => connections.dismiss(socket) });
  const admit = (socket: Socket): void => {
    terms.watch(socket, socket);
    connections.speaksBy(socket);
    for (const listener of listeners) listener.call(server, socket);
  };
  const door = security && doorOf(security, admit);
  server.on('connection', (socket: Socket) => {
    if (!connections.admit(socket)) return;
    if (door === undefined) return admit(socket);
    // Without a listener a connection that is reset before it is secure would end the process.
    socket.on('error', () => socket.destroy());
    door.take(socket);
  });
  return () => {
    door?.close();
    terms.close();
  };
}

function doorOf({ identity, onRefused = () => undefined }: ServerSecurity, admit: (socket: TLSSocket) => void): TlsDoor {
  return new TlsDoor({ identity, onRefused, admit, isCertificateRequired: false, protocols: ['http/1.1'] });
}
