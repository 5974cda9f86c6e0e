import type { Metadata, ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { SeqError } from '../../base/errors.js';
import { authorize, nameOf, type Principal, principalOfAltNames } from './access.js';

/** Who holds a token. Undefined: nobody, it is not one of ours. Takes the same time for every token of one length. */
export type TokenLookup = (token: string) => Principal | undefined;

/** What a call says of its caller. */
export interface Claim {
  /** The certificate of its connection, found good; one object for one connection. */
  readonly certificate?: { readonly subjectaltname?: string | undefined } | undefined;
  /** Of the header of that name. */
  readonly authorization?: string | undefined;
}

const BEARER = /^bearer ([A-Za-z0-9._~+/-]{1,256}=*)$/i;

/** Tells from certificate or token who calls, for gRPC and HTTP alike. A certificate is read once, and then known as long as its connection lives. */
export class Authenticator {
  readonly #ofCertificate = new WeakMap<object, { readonly principal: Principal | undefined }>();
  readonly #tokens: TokenLookup;

  constructor(tokens: TokenLookup = () => undefined) {
    this.#tokens = tokens;
  }

  /**
   * Undefined: the call says nothing of its caller. A certificate that has a role counts before a token. Throws UNAUTHENTICATED for a token that
   * is not one of ours: who sends it believes it counts.
   */
  identify({ certificate, authorization }: Claim): Principal | undefined {
    const principal = certificate === undefined ? undefined : this.#principalOf(certificate);
    if (principal !== undefined || authorization === undefined) return principal;
    const token = BEARER.exec(authorization)?.[1];
    const holder = token === undefined ? undefined : this.#tokens(token);
    if (holder === undefined)
      throw new SeqError('UNAUTHENTICATED', "the header 'authorization' must be 'Bearer TOKEN' with a token that is known here");
    return holder;
  }

  /** The caller, once they may call the method (its path on the wire). Throws UNAUTHENTICATED or PERMISSION_DENIED. */
  admit(method: string, claim: Claim): Principal | undefined {
    const principal = this.identify(claim);
    authorize(method, principal);
    return principal;
  }

  #principalOf(certificate: { readonly subjectaltname?: string | undefined }): Principal | undefined {
    let known = this.#ofCertificate.get(certificate);
    if (known === undefined) {
      known = { principal: principalOfAltNames(certificate.subjectaltname) };
      this.#ofCertificate.set(certificate, known);
    }
    return known.principal;
  }
}

/** What is known of the other end of a call. */
export interface FarEnd {
  /** Undefined: its certificate names nobody. */
  readonly principal: Principal | undefined;
}

/** Who the certificate at the other end of a stream says that it is. Undefined: it travels in plain, or on a network that a test made. */
export function farEndOf(stream: { getAuthContext?(): { readonly sslPeerCertificate?: { readonly subjectaltname?: string } } }): FarEnd | undefined {
  const certificate = stream.getAuthContext?.().sslPeerCertificate;
  return certificate === undefined ? undefined : { principal: principalOfAltNames(certificate.subjectaltname) };
}

/** Says that the caller behind a call was counted where it came in: an HTTP gateway sends it with whatever it asks of AllocSvrs. */
export const COUNTED_HEADER = 'seqsvr-counted';

/** What grpc-js tells of a connection, and who calls, once the gate knows. */
export type CallerContext = ReturnType<ServerInterceptingCallInterface['getAuthContext']> & { readonly principal?: Principal | undefined };

/** What a call counts for. */
export interface Cost {
  readonly opCount: number;
  readonly numberCount: number;
}

/** What a handler can ask of its call. */
interface Asked {
  readonly metadata: Metadata;
  getPeer(): string;
  getAuthContext(): CallerContext;
}

/** Whose share a call uses up: the holder of the certificate or the token, or else the address it came from. */
export function payerNamed(principal: Principal | undefined, address: string): string {
  return principal === undefined ? address : nameOf(principal);
}

/**
 * The same for a gRPC call. Undefined: nobody's, for its caller was counted already. That is believed of a node; and of everybody where nobody is known,
 * for who lies there could do worse.
 */
export function payerOf(call: Asked): string | undefined {
  const { principal } = call.getAuthContext();
  const isBelieved = principal === undefined || principal.role === 'alloc';
  if (isBelieved && call.metadata.get(COUNTED_HEADER).length > 0) return undefined;
  // One caller has many ports.
  const peer = call.getPeer();
  return payerNamed(principal, peer.slice(0, Math.max(0, peer.lastIndexOf(':'))));
}
