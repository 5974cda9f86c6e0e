import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import type { Clock } from '../../base/clock.ts';
import { cannotListen, splitAddress } from '../../model/address.ts';
import { principalOfAltNames } from '../auth/access.ts';
import { certificateOf, TlsAcceptor, type TlsAcceptorOptions, type TlsIdentity } from '../auth/tls.ts';
import { AbuseTracker, ADDRESSES_MAX, FAULTS_MAX } from './abuse-tracker.ts';
import { ConnectionAgeLimiter, MAX_CONNECTION_AGE_MS } from './connection-age.ts';
import { FileLimit } from './file-limit.ts';

/** The listen backlog is large because all clients reconnect at once after a restart. */
const BACKLOG = 4_096;
/** Probes keep an idle connection in a NAT, which may forget it after four minutes, and find a peer that is gone. */
const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 60_000 };
/** How long an unused connection is safe from eviction. Its host may be busy opening a thousand others. */
export const EVICTION_GRACE_MS = 1_000;

/** The pace at which an address with too many faults gets new connections, if it is not blocked. */
export const PACED_CONNECTION_MS = 10;
/** Each offender that is closed delays the next paced connection by this much, to outlast the work that it caused. */
export const PACED_OFFENCE_MS = 150;
/** A connection that would wait longer for its turn is closed. */
const PACED_WAIT_MAX_MS = 3_000;
/** The faults of such an address count this many times for its connections, so that a reconnect earns nothing. */
const PACED_FAULT_FACTOR = 16;
/**
 * What a call that was reset before it began counts towards that pace. Any client does that when this process stalls.
 */
const RESET_FAULTS = 1 / 16;

/** How long a connection is not read after a burst of resets. */
const REST_MS = 50;

const processFiles = new FileLimit();

export interface ListenerLimits {
  /** Open connections. A further connection evicts one that has never sent a request, or is closed. */
  readonly connectionsMax: number;
  /** Open connections per address. Thousands of clients may share an address, but it cannot take the whole capacity. */
  readonly connectionsPerAddressMax: number;
  /** Time for requests in flight to finish when the listener closes. Then their connections are destroyed. */
  readonly drainMs: number;
  /** Time for requests in flight to finish when their connection expires. Then it is destroyed. */
  readonly expiryGraceMs: number;
  /** A connection expires at this age, or up to a tenth earlier. */
  readonly ageMaxMs: number;
}

export const LISTENER_LIMITS: ListenerLimits = {
  connectionsMax: 12_288,
  connectionsPerAddressMax: 8_192,
  drainMs: 2_000,
  expiryGraceMs: 2_000,
  ageMaxMs: MAX_CONNECTION_AGE_MS,
};

export interface ListenerSecurity extends Pick<TlsAcceptorOptions, 'onRefused' | 'onVerified'> {
  readonly identity: TlsIdentity;
  /** If false, a caller without a certificate may connect. An invalid certificate is always rejected. */
  readonly isCertificateRequired: boolean;
  /** Whether connections close when the identity is replaced, so that their peers must verify the new one. */
  readonly closesOnRenewal?: boolean;
}

/** Where and how a port listens, whatever its protocol. */
export interface PortOptions {
  /** `host:port`. The host `*` means all interfaces, and port 0 any free port. */
  readonly address: string;
  readonly clock: Clock;
  /** `undefined` for plaintext. */
  readonly security?: ListenerSecurity | undefined;
  /** Overrides LISTENER_LIMITS. */
  readonly limits?: Partial<ListenerLimits>;
  /** Set on the ports of a gateway, where one address may be that of all callers. Such a port blocks none. */
  readonly isShared?: boolean;
  /** Called when an address becomes blocked. */
  readonly onBlocked?: ((address: string) => void) | undefined;
  /** Called when a connection is closed because it has reset too many calls. */
  readonly onResetFlood?: ((address: string) => void) | undefined;
}

/** What a port speaks. */
export interface Protocol {
  /** The names that the TLS handshake offers (ALPN). */
  readonly alpn: readonly string[];
  /** Inspects a connection BEFORE its TLS handshake, and either calls `admit` or destroys the socket. */
  screen?(socket: Socket, admit: () => void): void;
  /**
   * Serves a connection, after its TLS handshake if there is one. Calls `onRequest` no later than at its first request.
   */
  accept(socket: Socket, onRequest: () => void): Served;
  /**
   * If present, a closing listener calls this instead of draining each connection. The others have `drainMs` to end.
   */
  readonly closeIdle?: (() => void) | undefined;
}

/** A connection that a protocol serves. */
export interface Served {
  /**
   * Closes the connection once its requests in flight are answered. An expired connection must stop taking new ones.
   */
  drain(cause: 'expired' | 'closing'): void;
  destroy(): void;
}

/** Connection counts since the listener started. */
export interface ListenerStats {
  openCount: number;
  /** Rejected or evicted because a connection limit was reached. */
  refusedCount: number;
  /** Closed because of protocol violations on the connection or from its address. */
  faultyCount: number;
  /** Closed because a certificate expired, a CA was removed, or the maximum age was reached. */
  expiredCount: number;
  /** How often an address became blocked. */
  blockedCount: number;
}

/** Identifies a connection. A TLS socket or an HTTP/2 session has the same values as the TCP socket beneath it. */
export interface PeerAddress {
  readonly localAddress?: string | undefined;
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
}

interface Connection {
  /** The TCP socket. */
  readonly socket: Socket;
  readonly from: string;
  readonly sinceMs: number;
  /** `undefined` until the protocol has accepted the connection. */
  served: Served | undefined;
  /** Whether its certificate is that of an AllocSvr or a gateway, whose calls are those of others. */
  isNode: boolean;
}

/**
 * The part that all ports share. It binds an address, limits connections in total and per address, blocks or slows
 * abusive addresses, terminates TLS with the current certificates, closes expired connections, and drains when it
 * closes.
 */
export class Listener {
  readonly stats: ListenerStats = { openCount: 0, refusedCount: 0, faultyCount: 0, expiredCount: 0, blockedCount: 0 };
  readonly #options: PortOptions;
  readonly #protocol: Protocol;
  readonly #limits: ListenerLimits;
  readonly #server: Server;
  /** The faults that block an address. */
  readonly #abuse: AbuseTracker;
  /** The faults that pace an address, and those that close one connection. */
  readonly #strain: AbuseTracker;
  /** The addresses from which an AllocSvr or a gateway has connected, oldest first. They are never blocked. */
  readonly #nodeAddresses = new Set<string>();
  /** When the next paced connection may be served. */
  #pacedUntilMs = Number.NEGATIVE_INFINITY;
  readonly #ages: ConnectionAgeLimiter<Connection>;
  #tls: TlsAcceptor | undefined;
  #address = '';
  #isClosing = false;
  readonly #byPeer = new Map<string, Connection>();
  readonly #byAddress = new Map<string, Set<Connection>>();
  /** The candidates for eviction, oldest first: connections that have never sent a request. */
  readonly #unused = new Set<Connection>();

  constructor(options: PortOptions, protocol: Protocol) {
    const { clock, security } = options;
    this.#options = options;
    this.#protocol = protocol;
    this.#limits = { ...LISTENER_LIMITS, ...options.limits };
    this.#server = createServer(SOCKET_OPTIONS, (socket) => this.#onConnection(socket));
    this.#abuse = new AbuseTracker(clock);
    this.#strain = new AbuseTracker(clock);
    this.#ages = new ConnectionAgeLimiter({
      clock,
      identity: security?.identity,
      closesOnRenewal: security?.closesOnRenewal ?? false,
      ageMaxMs: this.#limits.ageMaxMs,
      end: (connection) => this.#expire(connection),
    });
  }

  /** Binds and serves. Throws INVALID_ARGUMENT if the address is in use, and UNAVAILABLE if it is not local (yet). */
  async listen(): Promise<void> {
    const { address, security } = this.#options;
    processFiles.refresh();
    const { host, port } = splitAddress(address);
    // Node listens on all interfaces if the host is omitted, and expects IPv6 hosts without brackets.
    const where = host === '*' ? { port } : { host: host.replace(/^\[|\]$/g, ''), port };
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', (error) => reject(cannotListen(address, error)));
      this.#server.listen({ ...where, backlog: BACKLOG }, resolve);
    });
    // A failed accept (too many open files) loses one connection and must not crash the server.
    this.#server.on('error', () => (this.stats.refusedCount += 1));
    this.#address = `${host}:${(this.#server.address() as AddressInfo).port}`;
    this.#ages.start();
    this.#tls =
      security &&
      new TlsAcceptor({ ...security, protocols: this.#protocol.alpn, admit: (socket) => this.#onSecure(socket) });
  }

  /** The bound `host:port`, with the actual port if 0 was requested. */
  get address(): string {
    return this.#address;
  }

  /** Stops accepting and drains all connections. Resolves when they have closed, which takes at most `drainMs`. */
  async close(): Promise<void> {
    const closed = new Promise<void>((resolve) => this.#stopAccepting(resolve));
    const cancel = this.#options.clock.after(this.#limits.drainMs, () => this.cut());
    this.#isClosing = true;
    if (this.#protocol.closeIdle !== undefined) this.#closeIdleIfDue();
    else for (const connection of this.#connections()) drain(connection, 'closing');
    await closed;
    cancel();
  }

  /** Stops accepting and destroys all connections. */
  cut(): void {
    this.#stopAccepting();
    for (const connection of this.#connections()) destroy(connection);
  }

  /** Records `count` protocol violations by a peer. Too many block its address, or slow it if others may share it. */
  penalize(peer: PeerAddress, count = 1): void {
    const from = peer.remoteAddress ?? '';
    if (this.#options.isShared || this.#nodeAddresses.has(from)) return void this.#slow(peer, count);
    const wasAllowed = this.#abuse.isAllowed(from);
    if (this.#abuse.penalize(from, count)) return;
    this.#closeFaulty(this.#byPeer.get(keyOf(peer)));
    if (!wasAllowed) return;
    this.stats.blockedCount += 1;
    this.#options.onBlocked?.(from);
  }

  /**
   * Records a call that its peer reset before it began. Too many pace its address and close its connection. They block
   * the address only if they have no deadline, because a stall of this process makes honest calls miss theirs.
   */
  noteReset(peer: PeerAddress, { hasDeadline }: { readonly hasDeadline: boolean }): void {
    if (this.#slow(peer, RESET_FAULTS) !== 'closed') return;
    this.#options.onResetFlood?.(peer.remoteAddress ?? '');
    if (!hasDeadline) this.penalize(peer, FAULTS_MAX);
  }

  /** Stops reading a peer's connection for REST_MS, so that the others get their turn. */
  rest(peer: PeerAddress): void {
    const { socket } = this.#byPeer.get(keyOf(peer)) ?? {};
    // An HTTP/2 session reads from the handle directly, so socket.pause() has no effect.
    const handleOf = () => (socket as { _handle?: { readStart(): void; readStop(): void } } | undefined)?._handle;
    handleOf()?.readStop();
    this.#options.clock.after(REST_MS, () => handleOf()?.readStart());
  }

  /** Closes a connection that has reset more calls than any client has reason to. */
  endResetFlood(peer: PeerAddress): void {
    const connection = this.#byPeer.get(keyOf(peer));
    if (connection === undefined || connection.socket.destroyed) return;
    this.#options.onResetFlood?.(connection.from);
    this.penalize(peer, FAULTS_MAX);
    this.#closeFaulty(connection);
  }

  /** Closes a peer's connection for a protocol violation. */
  expel(peer: PeerAddress): void {
    this.#closeFaulty(this.#byPeer.get(keyOf(peer)));
    this.penalize(peer);
  }

  /** The number of open connections from a remote address. */
  countFrom(address: string): number {
    return this.#byAddress.get(address)?.size ?? 0;
  }

  #onConnection(socket: Socket): void {
    // Without a listener, an early connection reset would crash the process.
    socket.on('error', () => socket.destroy());
    const from = socket.remoteAddress;
    // A connection that was reset before it was accepted has no address.
    if (from === undefined) return void socket.destroy();
    const connection: Connection = {
      socket,
      from,
      sinceMs: this.#options.clock.nowMs(),
      served: undefined,
      isNode: false,
    };
    if (!this.#abuse.isAllowed(from)) return this.#closeFaulty(connection);
    if (!this.#makeRoom(from)) return destroy(connection);
    this.#track(connection);
    if (this.#strain.isAllowed(from)) this.#screen(connection);
    else this.#pace(connection);
  }

  #pace(connection: Connection): void {
    const { clock } = this.#options;
    const nowMs = clock.nowMs();
    this.#pacedUntilMs = Math.max(nowMs, this.#pacedUntilMs) + PACED_CONNECTION_MS;
    const delayMs = this.#pacedUntilMs - nowMs;
    if (delayMs > PACED_WAIT_MAX_MS) {
      this.#pacedUntilMs -= PACED_CONNECTION_MS;
      return this.#closeFaulty(connection);
    }
    const cancel = clock.after(delayMs, () => this.#screen(connection));
    connection.socket.once('close', cancel);
  }

  #screen(connection: Connection): void {
    if (this.#protocol.screen === undefined) this.#admit(connection);
    else this.#protocol.screen(connection.socket, () => this.#admit(connection));
  }

  /** Returns whether another connection from an address fits, evicting the oldest unused connection if necessary. */
  #makeRoom(from: string): boolean {
    const isAddressFull = this.countFrom(from) >= this.#limits.connectionsPerAddressMax;
    const { openCount } = this.stats;
    if (!isAddressFull && openCount < this.#limits.connectionsMax && processFiles.hasRoom(openCount)) return true;
    this.stats.refusedCount += 1;
    const cutoffMs = this.#options.clock.nowMs() - EVICTION_GRACE_MS;
    for (const unused of this.#unused) {
      if (unused.sinceMs > cutoffMs) break;
      if (isAddressFull && unused.from !== from) continue;
      this.#unused.delete(unused);
      destroy(unused);
      return true;
    }
    return false;
  }

  #track(connection: Connection): void {
    const { socket, from } = connection;
    const key = keyOf(socket);
    const siblings = this.#byAddress.getOrInsert(from, new Set()).add(connection);
    this.#byPeer.set(key, connection);
    this.#unused.add(connection);
    // Watch from BEFORE the handshake, which would still trust a CA that is removed meanwhile.
    this.#ages.watch(connection, socket);
    this.stats.openCount += 1;
    processFiles.openCount += 1;
    socket.once('close', () => {
      this.stats.openCount -= 1;
      processFiles.openCount -= 1;
      this.#ages.forget(connection);
      this.#forgetUnused(connection);
      if (this.#byPeer.get(key) === connection) this.#byPeer.delete(key);
      siblings.delete(connection);
      if (siblings.size === 0) this.#byAddress.delete(from);
    });
  }

  /** Checks again, because the socket may have closed or its address been blocked while it was screened. */
  #admit(connection: Connection): void {
    if (connection.socket.destroyed) return;
    if (!this.#abuse.isAllowed(connection.from)) return this.#closeFaulty(connection);
    joinBufferedChunks(connection.socket);
    if (this.#tls === undefined) this.#serve(connection, connection.socket);
    else this.#tls.accept(connection.socket);
  }

  #onSecure(socket: Socket): void {
    const connection = this.#byPeer.get(keyOf(socket));
    if (connection === undefined || connection.socket.destroyed) return void socket.destroy();
    this.#ages.watch(connection, socket);
    const role = principalOfAltNames(certificateOf(socket)?.subjectaltname)?.role;
    if (role === 'alloc' || role === 'gateway') this.#trust(connection);
    this.#serve(connection, socket);
  }

  #trust(connection: Connection): void {
    connection.isNode = true;
    this.#nodeAddresses.delete(connection.from);
    const [oldest] = this.#nodeAddresses.add(connection.from);
    if (oldest !== undefined && this.#nodeAddresses.size > ADDRESSES_MAX) this.#nodeAddresses.delete(oldest);
  }

  /** Paces the address once it has too many faults, and closes the connection once that has. */
  #slow(peer: PeerAddress, count: number): 'closed' | undefined {
    const key = keyOf(peer);
    const connection = this.#byPeer.get(key);
    if (connection?.isNode) return undefined;
    const isPaced = !this.#strain.penalize(peer.remoteAddress ?? '', count);
    if (connection === undefined || connection.socket.destroyed) return undefined;
    if (this.#strain.penalize(key, isPaced ? count * PACED_FAULT_FACTOR : count)) return undefined;
    this.#closeFaulty(connection);
    const nowMs = this.#options.clock.nowMs();
    const delayMs = Math.max(0, this.#pacedUntilMs - nowMs) + PACED_OFFENCE_MS;
    if (delayMs <= PACED_WAIT_MAX_MS / 2) this.#pacedUntilMs = nowMs + delayMs;
    return 'closed';
  }

  #serve(connection: Connection, socket: Socket): void {
    connection.served = this.#protocol.accept(socket, () => this.#forgetUnused(connection));
  }

  #forgetUnused(connection: Connection): void {
    if (this.#unused.delete(connection)) this.#closeIdleIfDue();
  }

  /** Waits for the first request of each new connection, because Node would close it as idle. */
  #closeIdleIfDue(): void {
    if (this.#isClosing && this.#unused.size === 0) this.#protocol.closeIdle?.();
  }

  #expire(connection: Connection): void {
    this.stats.expiredCount += 1;
    const cancel = this.#options.clock.after(this.#limits.expiryGraceMs, () => destroy(connection));
    connection.socket.once('close', cancel);
    drain(connection, 'expired');
  }

  #closeFaulty(connection: Connection | undefined): void {
    if (connection === undefined || connection.socket.destroyed) return;
    this.stats.faultyCount += 1;
    destroy(connection);
  }

  #stopAccepting(onClosed?: () => void): void {
    this.#server.close(onClosed);
    this.#tls?.close();
    this.#ages.close();
  }

  #connections(): Connection[] {
    return [...this.#byAddress.values()].flatMap((siblings) => [...siblings]);
  }
}

function drain({ socket, served }: Connection, cause: 'expired' | 'closing'): void {
  if (served === undefined) socket.destroy();
  else served.drain(cause);
}

/**
 * Node feeds the buffered chunks of a socket to a new HTTP/2 session one by one. If one of them ends the session, the
 * next throws an uncaught exception.
 */
function joinBufferedChunks(socket: Socket): void {
  if (socket.readableLength > 0) socket.unshift(socket.read(socket.readableLength));
}

/** The protocol goes first, so that it discards the data that it has already buffered. */
function destroy({ socket, served }: Connection): void {
  served?.destroy();
  socket.destroy();
}

function keyOf({ localAddress, remoteAddress, remotePort }: PeerAddress): string {
  return `${localAddress} ${remoteAddress} ${remotePort}`;
}

/** Copies the addresses of a socket, which it may no longer report once it has closed. */
export function peerOf({ localAddress, remoteAddress, remotePort }: PeerAddress): PeerAddress {
  return { localAddress, remoteAddress, remotePort };
}
