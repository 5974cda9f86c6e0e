import { X509Certificate } from 'node:crypto';
import { constants, type ServerHttp2Session } from 'node:http2';
import type { Socket } from 'node:net';
import { type Clock, every, wallMsOf } from '../../base/clock.js';
import { certificateOf, type TlsIdentity } from '../auth/tls.js';

/** Maximum age of a connection. On reconnecting, a client resolves the address and is counted and verified again. */
export const MAX_CONNECTION_AGE_MS = 86_400_000;
/** A connection ends up to this much earlier, so that clients that connected together do not reconnect together. */
const JITTER_MS = MAX_CONNECTION_AGE_MS / 10;
const PORT_COUNT = 65_536;
/** The interval between expiry checks, and therefore the longest that a connection outlives its expiry. */
export const EXPIRY_CHECK_EVERY_MS = 10_000;
/** How long new calls are still accepted after GOAWAY, which needs time to reach the client. */
export const GOAWAY_DELIVERY_MS = 500;
/** How long calls in flight may continue after GOAWAY before the connection is destroyed. */
export const MAX_CONNECTION_AGE_GRACE_MS = 2_000;
const LAST_STREAM_MAX = 2 ** 31 - 1;

export interface ConnectionAgeOptions<Connection> {
  readonly clock: Clock;
  /** `undefined` for plaintext connections. */
  readonly identity: TlsIdentity | undefined;
  /** Closes an expired connection. Called once per connection. */
  readonly end: (connection: Connection) => void;
}

interface Expiry {
  /** When the first of the two certificates expires, in Unix ms. */
  readonly validUntilMs: number;
  /** When the connection reaches its maximum age, in monotonic time. */
  readonly maxAgeAtMs: number;
}

/**
 * Closes a connection when either certificate expires, when a CA is removed, or after a day. TLS checks certificates
 * only during the handshake, and a connection with streams could otherwise last for months. `Connection` is a socket or
 * the session on it.
 */
export class ConnectionAgeLimiter<Connection extends { once(event: 'close', handle: () => void): unknown }> {
  readonly #options: ConnectionAgeOptions<Connection>;
  readonly #expiries = new Map<Connection, Expiry>();
  readonly #stop: (() => void)[];
  #ownValidUntilMs: number;
  #roots: ReadonlySet<string>;

  constructor(options: ConnectionAgeOptions<Connection>) {
    const { clock, identity } = options;
    this.#options = options;
    this.#ownValidUntilMs = validUntilMsOf(identity);
    this.#roots = rootsOf(identity);
    this.#stop = [every(clock, EXPIRY_CHECK_EVERY_MS, () => this.#closeExpired())];
    if (identity !== undefined) this.#stop.push(identity.onReplaced(() => this.#onReplaced(identity)));
  }

  /** Starts tracking a connection. The certificate of its `socket`, if any, must already be verified. */
  watch(connection: Connection, socket: Socket): void {
    const validTo = certificateOf(socket)?.valid_to;
    const validUntilMs = Math.min(this.#ownValidUntilMs, validTo === undefined ? Number.POSITIVE_INFINITY : wallMsOf(validTo));
    const earlierMs = (JITTER_MS * (socket.remotePort ?? 0)) / PORT_COUNT;
    this.#expiries.set(connection, { validUntilMs, maxAgeAtMs: this.#options.clock.nowMs() + MAX_CONNECTION_AGE_MS - earlierMs });
    connection.once('close', () => this.#expiries.delete(connection));
  }

  close(): void {
    for (const stop of this.#stop) stop();
  }

  #closeExpired(): void {
    const { clock } = this.#options;
    const nowMs = clock.nowMs();
    const wallMs = clock.wallMs();
    for (const [connection, { validUntilMs, maxAgeAtMs }] of this.#expiries) if (validUntilMs <= wallMs || maxAgeAtMs <= nowMs) this.#end(connection);
  }

  /**
   * Adding a CA is harmless. When a CA is removed, all connections are closed, because only a new handshake shows which
   * clients it had signed.
   */
  #onReplaced(identity: TlsIdentity): void {
    const former = this.#roots;
    this.#ownValidUntilMs = validUntilMsOf(identity);
    this.#roots = rootsOf(identity);
    if ([...former].every((root) => this.#roots.has(root))) return;
    for (const connection of this.#expiries.keys()) this.#end(connection);
  }

  #end(connection: Connection): void {
    this.#expiries.delete(connection);
    this.#options.end(connection);
  }
}

/** Closes a gRPC connection gracefully, letting calls in flight finish. */
export function sendGoAway(session: ServerHttp2Session, clock: Clock): void {
  // close() rejects new calls and waits for the open ones.
  const cancels = [clock.after(GOAWAY_DELIVERY_MS, () => session.close()), clock.after(MAX_CONNECTION_AGE_GRACE_MS, () => session.destroy())];
  session.once('close', () => cancels.forEach((cancel) => cancel()));
  // With the highest stream id (RFC 9113, 6.8), calls sent before the client receives GOAWAY are still served.
  session.goaway(constants.NGHTTP2_NO_ERROR, LAST_STREAM_MAX);
}

function validUntilMsOf(identity: TlsIdentity | undefined): number {
  const cert = identity?.material.cert;
  return cert === undefined ? Number.POSITIVE_INFINITY : wallMsOf(new X509Certificate(cert).validTo);
}

function rootsOf(identity: TlsIdentity | undefined): ReadonlySet<string> {
  const ca = identity?.material.ca ?? '';
  return new Set(ca.replaceAll(/\s/g, '').match(/-----BEGINCERTIFICATE-----[^-]*/g) ?? []);
}
