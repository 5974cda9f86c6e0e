import type { ServerHttp2Session } from 'node:http2';
import { createServer, type Server, type Socket } from 'node:net';
import { type Clock, nextTurn } from '../../base/clock.js';
import { messageOf } from '../../base/errors.js';
import { FairQueue } from '../../base/scheduler.js';
import { cannotListen, splitAddress } from '../../model/address.js';
import type { AbuseTracker } from './abuse-tracker.js';

/** Maximum connections per server. Above it, a new connection evicts one that never made a call, or is closed. */
const CONNECTIONS_MAX = 12_288;
/** Maximum connections from one address. Thousands of clients may share it, but it must not take the whole capacity. */
const CONNECTIONS_PER_ADDRESS_MAX = 8_192;
/** The listen backlog is large because all clients reconnect at once after a restart. */
const BACKLOG = 4_096;
/**
 * This many connections per address get the full limit of concurrent calls. Later ones get REDUCED_CALLS_MAX, and their
 * clients queue the rest. Otherwise a hundred connections could start, and later end, ten thousand calls at once.
 */
export const FULL_CONNECTIONS_PER_ADDRESS_MAX = 16;
export const REDUCED_CALLS_MAX = 10;
/** How long a new connection may take to send its protocol preface. */
export const PREFACE_TIMEOUT_MS = 3_000;
/** How long an unused connection is safe from eviction. Its host may be busy opening a thousand others. */
export const EVICTION_GRACE_MS = 1_000;

/** The HTTP/2 connection preface (RFC 9113, 3.4). */
const PREFACE_TEXT = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';
const PREFACE = Buffer.from(PREFACE_TEXT, 'latin1');
/** The first byte of a TLS connection: the type of a handshake record (RFC 8446, 5.1). */
const TLS_HANDSHAKE = 0x16;

/** Matches the start of an HTTP/1.1 request. */
const HTTP1 = /^(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) /;
const HTTP1_BYTES = 8;

/** Connection counts since the server started. */
export interface ConnectionStats {
  openCount: number;
  /** Rejected or evicted because a connection limit was reached. */
  refusedCount: number;
  /** Closed because the preface did not arrive in time. */
  silentCount: number;
  /** Closed because the client used another protocol. */
  wrongProtocolCount: number;
  /** Closed because of protocol violations on the connection or from its address. */
  faultyCount: number;
  /** Closed because a certificate expired, a CA was removed, or the maximum age was reached. */
  expiredCount: number;
}

export interface ConnectionLimiterOptions {
  readonly address: string;
  readonly clock: Clock;
  /** Whether connections start with TLS instead of the HTTP/2 preface. */
  readonly isSecure: boolean;
  readonly tracker: AbuseTracker;
  /** Receives a connection with a valid preface. The preface can still be read from the socket. */
  readonly admit: (socket: Socket) => void;
  /** Overrides CONNECTIONS_MAX and CONNECTIONS_PER_ADDRESS_MAX. */
  readonly limits?: { readonly total: number; readonly perAddress: number };
}

/** The remote address and port of a connection. */
export interface PeerAddress {
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
}

/** A socket, or the session on it. */
interface Destroyable {
  readonly destroyed: boolean;
  destroy(): unknown;
}

/** A connection that has not made a call yet. */
interface IdleConnection {
  readonly from: string;
  readonly connection: Destroyable;
  readonly sinceMs: number;
}

/**
 * Accepts the connections of a gRPC server. grpc-js would keep any number of connections, even silent ones. The limiter
 * bounds them in total and per address, and passes on only those with a valid preface.
 */
export class ConnectionLimiter {
  readonly stats: ConnectionStats = { openCount: 0, refusedCount: 0, silentCount: 0, wrongProtocolCount: 0, faultyCount: 0, expiredCount: 0 };
  readonly #options: ConnectionLimiterOptions;
  readonly #server: Server;
  /** Admits one connection per turn of the event loop, because each may bring a hundred calls. */
  readonly #queue: FairQueue;
  #isClosed = false;
  readonly #countByAddress = new Map<string, number>();
  /** The admitted connections, by remote address and port. */
  readonly #admitted = new Map<string, Destroyable>();
  /** The candidates for eviction, oldest first: connections that have not yet sent their preface or a first call. */
  readonly #idle = new Map<string, IdleConnection>();

  private constructor(options: ConnectionLimiterOptions) {
    this.#options = options;
    this.#queue = new FairQueue({ nowMs: () => options.clock.nowMs(), defer: nextTurn }, { tasksPerTurn: 1 });
    this.#server = createServer({ noDelay: true }, (socket) => this.#onConnection(socket));
  }

  /** Throws INVALID_ARGUMENT if the address is in use or not local. */
  static async listen(options: ConnectionLimiterOptions): Promise<ConnectionLimiter> {
    const limiter = new ConnectionLimiter(options);
    const { host, port } = splitAddress(options.address);
    const server = limiter.#server;
    await new Promise<void>((resolve, reject) => {
      const fail = (error: Error): void => reject(cannotListen(options.address, new Error(messageOf(error), { cause: error })));
      server.once('error', fail);
      server.listen({ host: host.replace(/^\[|\]$/g, ''), port, backlog: BACKLOG }, () => {
        server.off('error', fail);
        resolve();
      });
    });
    // A failed accept (too many open files) loses one connection and must not crash the server.
    server.on('error', () => (limiter.stats.refusedCount += 1));
    return limiter;
  }

  /** The port that was actually bound. */
  get port(): number {
    const bound = this.#server.address();
    return bound === null || typeof bound === 'string' ? 0 : bound.port;
  }

  /** Stops accepting connections. Admitted connections stay open. */
  close(): void {
    this.#isClosed = true;
    this.#server.close();
    for (const [key, { connection }] of this.#idle) if (!this.#admitted.has(key)) connection.destroy();
  }

  /** Records `count` protocol violations by a peer, and closes its connection if its address is now blocked. */
  penalize({ remoteAddress = '', remotePort = 0 }: PeerAddress, count = 1): void {
    if (this.#options.tracker.penalize(remoteAddress, count)) return;
    const connection = this.#admitted.get(peerKeyOf(remoteAddress, remotePort));
    if (connection === undefined || connection.destroyed) return;
    this.stats.faultyCount += 1;
    connection.destroy();
  }

  /** Counts a connection that ConnectionAgeLimiter closed. */
  expired(): void {
    this.stats.expiredCount += 1;
  }

  /**
   * Tracks the HTTP/2 session in place of its socket. Destroying the session also discards the data that it has already
   * buffered.
   */
  attachSession(session: Destroyable & Pick<ServerHttp2Session, 'settings' | 'once'>, { remoteAddress = '', remotePort = 0 }: PeerAddress): void {
    if ((this.#countByAddress.get(remoteAddress) ?? 0) > FULL_CONNECTIONS_PER_ADDRESS_MAX)
      session.settings({ maxConcurrentStreams: REDUCED_CALLS_MAX });
    const key = peerKeyOf(remoteAddress, remotePort);
    if (!this.#admitted.has(key)) return;
    this.#admitted.set(key, session);
    this.#idle.set(key, { from: remoteAddress, connection: session, sinceMs: this.#options.clock.nowMs() });
    session.once('stream', () => this.#idle.delete(key));
  }

  #onConnection(socket: Socket): void {
    const from = socket.remoteAddress ?? '';
    const addressCount = this.#countByAddress.get(from) ?? 0;
    // Without a listener, an early connection reset would crash the process.
    socket.on('error', () => socket.destroy());
    if (!this.#options.tracker.isAllowed(from)) {
      this.stats.faultyCount += 1;
      socket.destroy();
      return;
    }
    const { total, perAddress } = this.#options.limits ?? { total: CONNECTIONS_MAX, perAddress: CONNECTIONS_PER_ADDRESS_MAX };
    if (addressCount >= perAddress || this.stats.openCount >= total) {
      this.stats.refusedCount += 1;
      const idle = this.#takeOldestIdle(addressCount >= perAddress ? from : undefined);
      if (idle === undefined) {
        socket.destroy();
        return;
      }
      idle.connection.destroy();
    }
    this.stats.openCount += 1;
    this.#countByAddress.set(from, (this.#countByAddress.get(from) ?? 0) + 1);
    const key = peerKeyOf(from, socket.remotePort ?? 0);
    this.#idle.set(key, { from, connection: socket, sinceMs: this.#options.clock.nowMs() });
    socket.once('close', () => {
      this.#admitted.delete(key);
      this.#idle.delete(key);
      this.#onClose(from);
    });
    this.#awaitPreface(socket, key);
  }

  /**
   * Picks the connection to evict, from the address `from` if given. Returns `undefined` if all connections are in use
   * or too new.
   */
  #takeOldestIdle(from: string | undefined): IdleConnection | undefined {
    const untilMs = this.#options.clock.nowMs() - EVICTION_GRACE_MS;
    for (const [key, idle] of this.#idle) {
      if (idle.sinceMs > untilMs) return undefined;
      if (from !== undefined && idle.from !== from) continue;
      this.#idle.delete(key);
      return idle;
    }
    return undefined;
  }

  #onClose(from: string): void {
    this.stats.openCount -= 1;
    const left = (this.#countByAddress.get(from) ?? 0) - 1;
    if (left > 0) this.#countByAddress.set(from, left);
    else this.#countByAddress.delete(from);
  }

  /** Waits for the protocol preface, then queues the connection for admission or closes it. */
  #awaitPreface(socket: Socket, key: string): void {
    let received: Buffer = Buffer.alloc(0);
    let isSettled = false;
    const settle = (): void => {
      isSettled = true;
      cancel();
      socket.off('readable', onReadable).off('close', settle);
    };
    const onTimeout = (): void => {
      if (isSettled) return;
      settle();
      this.stats.silentCount += 1;
      // A partial preface suggests abuse. Complete silence may just be an overloaded client.
      if (received.length > 0) this.#options.tracker.penalize(socket.remoteAddress ?? '');
      socket.destroy();
    };
    const onReadable = (): void => {
      const chunk = socket.read() as Buffer | null;
      if (chunk === null) return;
      received = Buffer.concat([received, chunk]);
      const preface = this.#checkPreface(received);
      if (preface === 'unfinished') return;
      settle();
      if (preface === 'invalid') {
        this.stats.wrongProtocolCount += 1;
        this.#options.tracker.penalize(socket.remoteAddress ?? '');
        if (HTTP1.test(received.toString('latin1', 0, HTTP1_BYTES))) socket.end(wrongPortResponse(this.#options.isSecure), () => socket.destroy());
        else socket.destroy();
        return;
      }
      this.#queue.enqueue(() => this.#admit(socket, key, received), socket.remoteAddress ?? '');
    };
    // Wait two more turns, so that data that arrived while this process was stalled is read first.
    const cancel = this.#options.clock.after(PREFACE_TIMEOUT_MS, () => nextTurn(() => nextTurn(onTimeout)));
    socket.on('readable', onReadable).once('close', settle);
  }

  /** Checks again, because the socket may have closed or its address been blocked while it was queued. */
  #admit(socket: Socket, key: string, received: Buffer): void {
    if (socket.destroyed) return;
    if (this.#isClosed) {
      socket.destroy();
      return;
    }
    if (!this.#options.tracker.isAllowed(socket.remoteAddress ?? '')) {
      this.stats.faultyCount += 1;
      socket.destroy();
      return;
    }
    socket.unshift(received);
    this.#idle.delete(key);
    this.#admitted.set(key, socket);
    this.#options.admit(socket);
  }

  #checkPreface(received: Buffer): 'valid' | 'unfinished' | 'invalid' {
    if (this.#options.isSecure) return received[0] === TLS_HANDSHAKE ? 'valid' : 'invalid';
    const length = Math.min(received.length, PREFACE.length);
    if (!received.subarray(0, length).equals(PREFACE.subarray(0, length))) return 'invalid';
    return length === PREFACE.length ? 'valid' : 'unfinished';
  }
}

/** An HTTP/1.1 response for a client that dialed the wrong port. Closing silently would leave the user guessing. */
function wrongPortResponse(isSecure: boolean): string {
  const text = `this port speaks gRPC, which is HTTP/2${isSecure ? ' over TLS' : ''}; HTTP/1.1 is spoken at httpListen and adminListen of the node's config\n`;
  const head = ['HTTP/1.1 400 Bad Request', 'content-type: text/plain; charset=utf-8', `content-length: ${text.length}`, 'connection: close'];
  return `${head.join('\r\n')}\r\n\r\n${text}`;
}

function peerKeyOf(address: string, port: number): string {
  return `${address} ${port}`;
}
