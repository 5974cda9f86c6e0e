import { constants } from 'node:crypto';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import {
  createSecureContext,
  createServer,
  type PeerCertificate,
  type SecureContext,
  type Server,
  TLSSocket,
} from 'node:tls';
import { messageOf } from '../../base/errors.ts';
import { type Lifetime, lifetimeOf } from './expiry.ts';
import { invalidMaterial, type TlsMaterial, usableMaterial, type UsableMaterial } from './tls-material.ts';

/** Every current client supports TLS 1.2. TLS 1.3 is used whenever both sides support it. */
const TLS_MIN_VERSION = 'TLSv1.2';

/** A busy client may need seconds for each step of the handshake. */
const HANDSHAKE_MAX_MS = 10_000;

/**
 * The certificate and trusted roots of a node or client. They can be replaced at runtime: new connections use the new
 * material, and open connections keep the old.
 */
export class TlsIdentity {
  #context: SecureContext;
  #material: TlsMaterial;
  readonly #listeners = new Set<() => void>();

  /** The defects of the initial material. Its readable parts are in use. */
  readonly problems: readonly string[];

  /** Throws INVALID_ARGUMENT if OpenSSL rejects the certificate and key, or if no root can be read. */
  constructor(material: TlsMaterial) {
    const usable = usableMaterial(material);
    if (!usable.hasRoot) throw invalidMaterial(usable.problems.join('; '));
    this.problems = usable.problems;
    this.#material = usable.material;
    this.#context = contextOf(usable);
  }

  /** The context for new connections. Each replace() creates a new object. */
  get context(): SecureContext {
    return this.#context;
  }

  get material(): TlsMaterial {
    return this.#material;
  }

  /**
   * Throws INVALID_ARGUMENT and keeps the current material unless every part of the new one is usable. A partial set of
   * roots would lock out some callers.
   */
  replace(material: TlsMaterial): void {
    const usable = usableMaterial(material);
    if (usable.problems.length > 0) throw invalidMaterial(usable.problems.join('; '));
    this.#context = contextOf(usable);
    this.#material = usable.material;
    for (const listener of this.#listeners) listener();
  }

  /** Calls `listener` after each replace(). Returns a function that unsubscribes. */
  onReplaced(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }
}

function contextOf({ material: { ca, cert, key }, problems }: UsableMaterial): SecureContext {
  try {
    return createSecureContext({ ca, cert, key, minVersion: TLS_MIN_VERSION });
  } catch (cause) {
    // Our own findings are more helpful than OpenSSL's message.
    throw invalidMaterial(problems.length > 0 ? problems.join('; ') : messageOf(cause), cause);
  }
}

export interface TlsAcceptorOptions {
  readonly identity: TlsIdentity;
  /**
   * If false, a caller without a certificate may connect and use a token. An invalid certificate is always rejected.
   */
  readonly isCertificateRequired: boolean;
  /** The ALPN protocols, in order of preference. */
  readonly protocols: readonly string[];
  /** Receives a connection after the handshake and the certificate check. */
  readonly admit: (socket: TLSSocket) => void;
  /** Called for a rejected connection, with OpenSSL's error code and the certificate, if it presented one. */
  readonly onRefused?: ((reason: string, presented?: Lifetime) => void) | undefined;
  /** Called for a connection with a valid certificate. Its result is called when the connection closes. */
  readonly onVerified?: ((presented: Lifetime) => () => void) | undefined;
}

/** Terminates TLS for a plaintext server. It does not listen itself; connections are passed to it. */
export class TlsAcceptor {
  readonly #server: Server;
  readonly #options: TlsAcceptorOptions;
  readonly #unsubscribe: () => void;

  constructor(options: TlsAcceptorOptions) {
    const { identity, protocols } = options;
    this.#options = options;
    this.#server = createServer(tlsOptionsOf(identity, protocols), (socket) => this.#onSecure(socket));
    this.#server.on('tlsClientError', (error: Error & { readonly code?: string }, socket) => {
      options.onRefused?.(error.code ?? error.message);
      socket.destroy();
    });
    this.#unsubscribe = identity.onReplaced(() => this.#server.setSecureContext(tlsOptionsOf(identity, protocols)));
  }

  /** Starts the handshake on a socket, or on a stream that wraps one. */
  accept(socket: Duplex): void {
    this.#server.emit('connection', socket);
  }

  close(): void {
    this.#unsubscribe();
  }

  #onSecure(socket: TLSSocket): void {
    // Without a listener, an early connection reset would crash the process.
    socket.on('error', () => socket.destroy());
    const { isCertificateRequired, admit, onVerified, onRefused } = this.#options;
    const reason = refusalOf(socket, isCertificateRequired);
    const certificate = socket.getPeerCertificate();
    const presented = 'raw' in certificate ? lifetimeOf(certificate) : undefined;
    if (reason === undefined && presented && onVerified) socket.once('close', onVerified(presented));
    if (reason === undefined) return admit(socket);
    onRefused?.(reason, presented);
    socket.destroy();
  }
}

/** Session tickets are disabled because a resumed session could outlive its certificate. */
function tlsOptionsOf(identity: TlsIdentity, protocols: readonly string[]) {
  return {
    ...identity.material,
    minVersion: TLS_MIN_VERSION,
    requestCert: true,
    // refusalOf() checks the certificate instead, because Node's own rejection reports no reason.
    rejectUnauthorized: false,
    ALPNProtocols: [...protocols],
    handshakeTimeout: HANDSHAKE_MAX_MS,
    secureOptions: constants.SSL_OP_NO_TICKET,
  } as const;
}

/** The peer's verified certificate, or `undefined` if it sent none or the connection is plaintext. */
export function certificateOf(socket: Socket): PeerCertificate | undefined {
  return socket instanceof TLSSocket && socket.authorized ? socket.getPeerCertificate() : undefined;
}

/**
 * Returns the reason to reject a TLS connection, or `undefined` to accept it. Also caches the peer's certificate on the
 * socket, so that calls share one object instead of copying it.
 */
function refusalOf(socket: TLSSocket, isCertificateRequired: boolean): string | undefined {
  const certificate: Partial<PeerCertificate> = socket.getPeerCertificate(socket.authorized);
  socket.getPeerCertificate = (() => certificate) as TLSSocket['getPeerCertificate'];
  if (socket.authorized) return undefined;
  if (certificate.raw === undefined) return isCertificateRequired ? 'NO_CERTIFICATE' : undefined;
  return String(socket.authorizationError);
}
