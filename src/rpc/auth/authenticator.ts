import type { Metadata, ServerInterceptingCallInterface } from '@grpc/grpc-js';
import { SeqError } from '../../base/errors.ts';
import type { Holder } from '../../base/shares.ts';
import { authorize, nameOf, type Principal, principalOfAltNames } from './access.ts';
import type { CallSource } from '../../base/caller.ts';

/** Returns the holder of a token, or `undefined` if it is unknown. Takes constant time for a given token length. */
export type TokenLookup = (token: string) => Principal | undefined;

/** The fields of a verified certificate, as Node names them. */
interface CallerCertificate {
  readonly subjectaltname?: string | undefined;
}

/** The credentials presented with a call. */
export interface CallerCredentials {
  /** The verified certificate of the connection. All calls of a connection share one object. */
  readonly certificate?: CallerCertificate | undefined;
  /** The value of the `authorization` header. */
  readonly authorization?: string | undefined;
}

const BEARER = /^bearer ([A-Za-z0-9._~+/-]{1,256}=*)$/i;

/**
 * Marks a call as already charged to a quota. A gateway sends it with every call to an AllocSvr. Its value
 * identifies the gateway's process.
 */
export const COUNTED_HEADER = 'seqsvr-counted';
const FORWARDER = /^[!-~]{1,200}$/;

/** Identifies gRPC and HTTP callers by certificate or token. A certificate is parsed once per connection. */
export class Authenticator {
  readonly #byCertificate = new WeakMap<object, { readonly principal: Principal | undefined }>();
  readonly #tokens: TokenLookup;

  constructor(tokens: TokenLookup = () => undefined) {
    this.#tokens = tokens;
  }

  /**
   * Returns `undefined` for an anonymous call. A certificate with a role takes precedence over a token. An unknown
   * token throws UNAUTHENTICATED instead of being ignored, because its sender expects it to work.
   */
  identify({ certificate, authorization }: CallerCredentials): Principal | undefined {
    const principal = certificate === undefined ? undefined : this.#principalOf(certificate);
    if (principal !== undefined || authorization === undefined) return principal;
    const token = BEARER.exec(authorization)?.[1];
    const holder = token === undefined ? undefined : this.#tokens(token);
    if (holder === undefined)
      throw new SeqError(
        'UNAUTHENTICATED',
        "the header 'authorization' must be 'Bearer TOKEN' with a token that is known here",
      );
    return holder;
  }

  /** Identifies the caller and authorizes it for a gRPC path. Throws UNAUTHENTICATED or PERMISSION_DENIED. */
  admit(method: string, claim: CallerCredentials): Principal | undefined {
    const principal = this.identify(claim);
    authorize(method, principal);
    return principal;
  }

  #principalOf(certificate: CallerCertificate): Principal | undefined {
    const known = this.#byCertificate.getOrInsertComputed(certificate, () => ({
      principal: principalOfAltNames(certificate.subjectaltname),
    }));
    return known.principal;
  }
}

/** What TLS reveals about the peer of a call. */
export interface PeerInfo {
  /** `undefined` if the peer's certificate names no principal. */
  readonly principal: Principal | undefined;
}

/** Reads the peer's certificate. Returns `undefined` for plaintext and on a simulated network. */
export function peerInfoOf(stream: {
  getAuthContext?(): { readonly sslPeerCertificate?: { readonly subjectaltname?: string } };
}): PeerInfo | undefined {
  const certificate = stream.getAuthContext?.().sslPeerCertificate;
  return certificate === undefined ? undefined : { principal: principalOfAltNames(certificate.subjectaltname) };
}

/** The auth context of grpc-js, plus the principal once the call limiter has identified it. */
export type CallerContext = ReturnType<ServerInterceptingCallInterface['getAuthContext']> & {
  readonly principal?: Principal | undefined;
};

/** The parts of a call that identify its caller. */
interface IdentifiedCall {
  readonly metadata: Metadata;
  getPeer(): string;
  getAuthContext(): CallerContext;
}

interface RemoteEnd {
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
}

/** Identifies a caller by its principal, or else by its address. The name is also the key of its quota. */
export function holderOf(principal: Principal | undefined, { remoteAddress = '', remotePort }: RemoteEnd): Holder {
  if (principal !== undefined) return { name: nameOf(principal), connection: undefined };
  return { name: remoteAddress, connection: `${remoteAddress} ${remotePort}` };
}

/** Does holderOf() for a gRPC call. */
export function holderOfCall(call: IdentifiedCall): Holder {
  return holderOf(call.getAuthContext().principal, remoteEndOf(call));
}

/**
 * The quota key of a gRPC call, or `undefined` if a gateway has already charged it. COUNTED_HEADER is trusted from
 * AllocSvrs and gateways, and from any caller if authentication is disabled, where a liar could do worse anyway.
 */
export function quotaKeyOf(call: IdentifiedCall): string | undefined {
  return countedHeaderOf(call) === undefined ? holderOfCall(call).name : undefined;
}

/** Identifies the caller at a socket's other end for an operator. */
export function sourceOf(principal: Principal | undefined, { remoteAddress = '', remotePort }: RemoteEnd): CallSource {
  return { host: remoteAddress, port: remotePort, name: principal && nameOf(principal) };
}

/** Does sourceOf() for a gRPC call. */
export function sourceOfCall(call: IdentifiedCall): CallSource {
  const { principal } = call.getAuthContext();
  const source = sourceOf(principal, remoteEndOf(call));
  const header = countedHeaderOf(call);
  if (header === undefined) return source;
  return { ...source, forwarder: FORWARDER.test(header) ? header : (principal?.name ?? 'gateway') };
}

function remoteEndOf(call: IdentifiedCall): RemoteEnd {
  const peer = call.getPeer();
  const colon = peer.lastIndexOf(':');
  if (colon < 0) return { remoteAddress: peer };
  return { remoteAddress: peer.slice(0, colon), remotePort: Number(peer.slice(colon + 1)) };
}

function countedHeaderOf(call: IdentifiedCall): string | undefined {
  const { principal } = call.getAuthContext();
  const isTrusted = principal === undefined || principal.role === 'alloc' || principal.role === 'gateway';
  return isTrusted ? call.metadata.get(COUNTED_HEADER)[0]?.toString() : undefined;
}
