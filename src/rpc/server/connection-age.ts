import { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import { type Clock, every, wallMsOf } from '../../base/clock.ts';
import { certificateOf, type TlsIdentity } from '../auth/tls.ts';

/** Maximum age of a connection. On reconnecting, a client resolves the address and is counted and verified again. */
export const MAX_CONNECTION_AGE_MS = 86_400_000;
/** A connection ends up to this part earlier, so that clients that connected together do not reconnect together. */
const JITTER_PART = 1 / 10;
const PORT_COUNT = 65_536;
/** The interval between expiry checks, and therefore the longest that a connection outlives its expiry. */
export const EXPIRY_CHECK_EVERY_MS = 10_000;

export interface ConnectionAgeOptions<Connection> {
  readonly clock: Clock;
  /** `undefined` for plaintext connections. */
  readonly identity: TlsIdentity | undefined;
  /** Whether every replacement of the identity closes all connections. */
  readonly closesOnRenewal: boolean;
  /** Infinity for no limit. */
  readonly ageMaxMs: number;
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
 * Closes a connection when either certificate expires, when a CA is removed, or at its maximum age. TLS checks
 * certificates only during the handshake, and a connection with streams could otherwise last for months.
 */
export class ConnectionAgeLimiter<Connection> {
  readonly #options: ConnectionAgeOptions<Connection>;
  readonly #expiries = new Map<Connection, Expiry>();
  readonly #stop: (() => void)[] = [];
  #ownValidUntilMs = Number.POSITIVE_INFINITY;
  #roots: ReadonlySet<string> = new Set();

  constructor(options: ConnectionAgeOptions<Connection>) {
    this.#options = options;
  }

  start(): void {
    const { clock, identity } = this.#options;
    this.#stop.push(every(clock, EXPIRY_CHECK_EVERY_MS, () => this.#closeExpired()));
    if (identity === undefined) return;
    this.#onReplaced(identity);
    this.#stop.push(identity.onReplaced(() => this.#onReplaced(identity)));
  }

  /**
   * Sets the expiry of a connection. Call it again with the TLS socket, once the handshake has verified its
   * certificate.
   */
  watch(connection: Connection, socket: Socket): void {
    const validTo = certificateOf(socket)?.valid_to;
    const validUntilMs = Math.min(
      this.#ownValidUntilMs,
      validTo === undefined ? Number.POSITIVE_INFINITY : wallMsOf(validTo),
    );
    const ageMs = this.#options.ageMaxMs * (1 - (JITTER_PART * (socket.remotePort ?? 0)) / PORT_COUNT);
    this.#expiries.set(connection, { validUntilMs, maxAgeAtMs: this.#options.clock.nowMs() + ageMs });
  }

  forget(connection: Connection): void {
    this.#expiries.delete(connection);
  }

  close(): void {
    for (const stop of this.#stop.splice(0)) stop();
  }

  #closeExpired(): void {
    const { clock } = this.#options;
    const nowMs = clock.nowMs();
    const wallMs = clock.wallMs();
    for (const [connection, { validUntilMs, maxAgeAtMs }] of this.#expiries)
      if (validUntilMs <= wallMs || maxAgeAtMs <= nowMs) this.#end(connection);
  }

  /**
   * Adding a CA is harmless. When a CA is removed, all connections are closed, because only a new handshake shows which
   * clients it had signed.
   */
  #onReplaced(identity: TlsIdentity): void {
    const former = this.#roots;
    this.#ownValidUntilMs = validUntilMsOf(identity);
    this.#roots = rootsOf(identity);
    if (!this.#options.closesOnRenewal && [...former].every((root) => this.#roots.has(root))) return;
    for (const connection of this.#expiries.keys()) this.#end(connection);
  }

  #end(connection: Connection): void {
    this.#expiries.delete(connection);
    this.#options.end(connection);
  }
}

function validUntilMsOf(identity: TlsIdentity): number {
  const cert = identity.material.cert;
  return cert === undefined ? Number.POSITIVE_INFINITY : wallMsOf(new X509Certificate(cert).validTo);
}

function rootsOf(identity: TlsIdentity): ReadonlySet<string> {
  const ca = identity.material.ca;
  return new Set(ca.replaceAll(/\s/g, '').match(/-----BEGINCERTIFICATE-----[^-]*/g) ?? []);
}
