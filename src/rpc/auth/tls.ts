import { constants } from 'node:crypto';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { createSecureContext, createServer, type PeerCertificate, type SecureContext, type Server, TLSSocket } from 'node:tls';
import { messageOf } from '../../base/errors.js';
import { refused, type TlsMaterial, usableMaterial, type UsableMaterial } from './tls-material.js';

/** Everything younger than 15 years speaks it; 1.3 is taken whenever both sides can. */
export const TLS_MIN_VERSION = 'TLSv1.2';

/**
 * A node's or a client's own certificate and the roots it believes, exchangeable while it runs: connections that begin after `replace` have the new
 * ones, those that are open keep what they began with.
 */
export class TlsIdentity {
  #context: SecureContext;
  #material: TlsMaterial;
  readonly #listeners = new Set<() => void>();

  /** What could not be read of what it began with: the rest counts. */
  readonly problems: readonly string[];

  /**
   * Throws INVALID_ARGUMENT when OpenSSL refuses certificate and key, or no root can be read. `mayBelieveNobody`: a node that always started with such
   * roots, and let nobody in, still does.
   */
  constructor(material: TlsMaterial, { mayBelieveNobody = false }: { readonly mayBelieveNobody?: boolean } = {}) {
    const usable = usableMaterial(material);
    const isTaken = usable.isBelieving || (mayBelieveNobody && material.ca.includes('-----BEGIN CERTIFICATE-----'));
    if (!isTaken) throw refused(usable.problems.join('; '));
    this.problems = usable.problems;
    this.#material = usable.material;
    this.#context = contextOf(usable);
  }

  /** For connections that begin now: another object after each `replace`. */
  get context(): SecureContext {
    return this.#context;
  }

  get material(): TlsMaterial {
    return this.#material;
  }

  /** Throws INVALID_ARGUMENT, and keeps what it has, unless every part of it can be used: half of the roots would lock out half of the callers. */
  replace(material: TlsMaterial): void {
    const usable = usableMaterial(material);
    if (usable.problems.length > 0) throw refused(usable.problems.join('; '));
    this.#context = contextOf(usable);
    this.#material = usable.material;
    for (const tell of this.#listeners) tell();
  }

  /** Calls `tell` after each `replace`. The returned function ends it. */
  onReplaced(tell: () => void): () => void {
    this.#listeners.add(tell);
    return () => this.#listeners.delete(tell);
  }
}

function contextOf({ material: { ca, cert, key }, problems }: UsableMaterial): SecureContext {
  try {
    return createSecureContext({ ca, cert, key, minVersion: TLS_MIN_VERSION });
  } catch (cause) {
    // What was found in the files says more than a word of OpenSSL.
    throw refused(problems.length > 0 ? problems.join('; ') : messageOf(cause), cause);
  }
}

/** How long a handshake may take, in ms. */
export const HANDSHAKE_MAX_MS = 5_000;

/** What a TLS server asks of its callers, beside its own certificate. */
export interface TlsDoorOptions {
  readonly identity: TlsIdentity;
  /** False: a caller without a certificate comes in, and is known by a token or not at all. One whose certificate is not good never does. */
  readonly isCertificateRequired: boolean;
  /** Protocols that it speaks above TLS, best first. */
  readonly protocols: readonly string[];
  /** Takes a connection over once it is secure and its certificate was found good. */
  readonly admit: (socket: TLSSocket) => void;
  /** One was cut before; `why` is a word of OpenSSL. */
  readonly onRefused: (why: string) => void;
}

/** What every TLS server of ours has in common. No tickets: a session that is taken up again would keep a certificate that has expired since. */
export function tlsOptionsOf(identity: TlsIdentity, protocols: readonly string[]) {
  return {
    ...identity.material,
    minVersion: TLS_MIN_VERSION,
    requestCert: true,
    // Judged by isWelcome(): a server that refuses by itself does not say why.
    rejectUnauthorized: false,
    ALPNProtocols: [...protocols],
    handshakeTimeout: HANDSHAKE_MAX_MS,
    secureOptions: constants.SSL_OP_NO_TICKET,
  } as const;
}

/** TLS in front of a server that knows nothing of it. It does not listen: connections are brought to it. */
export class TlsDoor {
  readonly #server: Server;
  readonly #options: TlsDoorOptions;
  readonly #forget: () => void;

  constructor(options: TlsDoorOptions) {
    const { identity, protocols } = options;
    this.#options = options;
    this.#server = createServer(tlsOptionsOf(identity, protocols), (socket) => this.#onSecure(socket));
    this.#server.on('tlsClientError', (error: Error & { readonly code?: string }, socket) => {
      options.onRefused(error.code ?? error.message);
      socket.destroy();
    });
    this.#forget = identity.onReplaced(() => this.#server.setSecureContext(tlsOptionsOf(identity, protocols)));
  }

  /** `socket`: or what stands for one. */
  take(socket: Duplex): void {
    this.#server.emit('connection', socket);
  }

  close(): void {
    this.#forget();
  }

  #onSecure(socket: TLSSocket): void {
    // Without a listener a connection that is reset before anybody has it would end the process.
    socket.on('error', () => socket.destroy());
    const why = refusalOf(socket, this.#options.isCertificateRequired);
    if (why === undefined) return this.#options.admit(socket);
    this.#options.onRefused(why);
    socket.destroy();
  }
}

/** What the other end of a connection has shown and was found good, for an Authenticator. Undefined: nothing, or the connection is plain. */
export function certificateOf(socket: Socket): PeerCertificate | undefined {
  return socket instanceof TLSSocket && socket.authorized ? socket.getPeerCertificate() : undefined;
}

/**
 * Why the caller behind a secure socket is not let in; undefined: it is. Reads the certificate once: from here on the socket gives everybody who asks
 * the very same object, so that a call costs no copy of it.
 */
export function refusalOf(socket: TLSSocket, isCertificateRequired: boolean): string | undefined {
  const certificate: Partial<PeerCertificate> = socket.getPeerCertificate();
  socket.getPeerCertificate = (() => certificate) as TLSSocket['getPeerCertificate'];
  if (socket.authorized) return undefined;
  if (certificate.raw === undefined) return isCertificateRequired ? 'NO_CERTIFICATE' : undefined;
  return String(socket.authorizationError);
}
