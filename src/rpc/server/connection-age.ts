import { X509Certificate } from 'node:crypto';
import { constants, type ServerHttp2Session } from 'node:http2';
import type { Socket } from 'node:net';
import { type Clock, every, wallMsOf } from '../../base/clock.js';
import { certificateOf, type TlsIdentity } from '../auth/tls.js';

/** How long a connection lasts at most, in ms: who dials anew finds who is at that address now, and is counted and judged anew. */
export const AGE_MAX_MS = 86_400_000;
/** By how much at most one ends earlier, in ms: those that came together, as after a restart, must not all come again together. */
const SPREAD_MS = AGE_MAX_MS / 10;
const PORT_COUNT = 65_536;
/** How often connections are looked at, in ms: by so much at most one outlives its term. */
export const LOOK_EVERY_MS = 10_000;
/** How long a caller may go on with new calls, in ms: until it has surely heard that it is to go. */
export const NOTICE_MS = 500;
/** How long what is under way on a connection may take to end, in ms; after it the connection is cut. */
export const FAREWELL_MS = 2_000;
const LAST_STREAM_MAX = 2 ** 31 - 1;

export interface ConnectionTermsOptions<Connection> {
  readonly clock: Clock;
  /** Undefined: they are plain. */
  readonly identity: TlsIdentity | undefined;
  /** Ends one; called once for each. */
  readonly end: (connection: Connection) => void;
}

interface Term {
  /** Of its certificates, in ms since 1970. */
  readonly certifiedMs: number;
  /** Of its age, on the Clock's monotonic axis. */
  readonly agedMs: number;
}

/**
 * TLS looks at certificates when a connection begins, and never again; a connection with streams on it lasts for months. Here it ends with the first of
 * its two certificates, when a root is taken away, or after a day: its caller connects anew, and is judged anew. `Connection`: what speaks on it.
 */
export class ConnectionTerms<Connection extends { once(event: 'close', handle: () => void): unknown }> {
  readonly #options: ConnectionTermsOptions<Connection>;
  readonly #termOf = new Map<Connection, Term>();
  readonly #stop: (() => void)[];
  #ownEndMs: number;
  #roots: ReadonlySet<string>;

  constructor(options: ConnectionTermsOptions<Connection>) {
    const { clock, identity } = options;
    this.#options = options;
    this.#ownEndMs = endMsOf(identity);
    this.#roots = rootsOf(identity);
    this.#stop = [every(clock, LOOK_EVERY_MS, () => this.#look())];
    if (identity !== undefined) this.#stop.push(identity.onReplaced(() => this.#onReplaced(identity)));
  }

  /** `socket`: below the connection; its certificate was found good, or it showed none. */
  watch(connection: Connection, socket: Socket): void {
    const validTo = certificateOf(socket)?.valid_to;
    const certifiedMs = Math.min(this.#ownEndMs, validTo === undefined ? Number.POSITIVE_INFINITY : wallMsOf(validTo));
    const earlierMs = (SPREAD_MS * (socket.remotePort ?? 0)) / PORT_COUNT;
    this.#termOf.set(connection, { certifiedMs, agedMs: this.#options.clock.nowMs() + AGE_MAX_MS - earlierMs });
    connection.once('close', () => this.#termOf.delete(connection));
  }

  close(): void {
    for (const stop of this.#stop) stop();
  }

  #look(): void {
    const { clock } = this.#options;
    const nowMs = clock.nowMs();
    const wallMs = clock.wallMs();
    for (const [connection, { certifiedMs, agedMs }] of this.#termOf) if (certifiedMs <= wallMs || agedMs <= nowMs) this.#end(connection);
  }

  /** A root more harms nobody. With one less, who it vouched for must not stay, and who that was only a new handshake tells. */
  #onReplaced(identity: TlsIdentity): void {
    const former = this.#roots;
    this.#ownEndMs = endMsOf(identity);
    this.#roots = rootsOf(identity);
    if ([...former].every((root) => this.#roots.has(root))) return;
    for (const connection of this.#termOf.keys()) this.#end(connection);
  }

  #end(connection: Connection): void {
    this.#termOf.delete(connection);
    this.#options.end(connection);
  }
}

/** Tells the caller of a gRPC connection to go (GOAWAY), and has what is under way answered. */
export function dismiss(session: ServerHttp2Session, clock: Clock): void {
  // Takes no new calls any more, and closes once those that are open have ended.
  const cancels = [clock.after(NOTICE_MS, () => session.close()), clock.after(FAREWELL_MS, () => session.destroy())];
  session.once('close', () => cancels.forEach((cancel) => cancel()));
  // Without a last stream (RFC 9113, 6.8): what its caller has sent by the time it hears of it is still answered.
  session.goaway(constants.NGHTTP2_NO_ERROR, LAST_STREAM_MAX);
}

function endMsOf(identity: TlsIdentity | undefined): number {
  const cert = identity?.material.cert;
  return cert === undefined ? Number.POSITIVE_INFINITY : wallMsOf(new X509Certificate(cert).validTo);
}

function rootsOf(identity: TlsIdentity | undefined): ReadonlySet<string> {
  const ca = identity?.material.ca ?? '';
  return new Set(ca.replaceAll(/\s/g, '').match(/-----BEGINCERTIFICATE-----[^-]*/g) ?? []);
}
