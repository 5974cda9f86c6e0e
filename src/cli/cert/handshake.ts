import { duplexPair } from 'node:stream';
import { connect, createSecureContext, createServer, type TLSSocket } from 'node:tls';
import type { TlsMaterial } from '../../rpc/auth/tls-material.ts';

/** OpenSSL's verification errors, e.g. 'UNABLE_TO_VERIFY_LEAF_SIGNATURE'. A field is `undefined` on success. */
export interface HandshakeResult {
  /** The error when the certificate is presented by a client. */
  readonly asCaller: string | undefined;
  /** The error when the certificate is presented by a server. */
  readonly asServer: string | undefined;
}

const CAUSES: Readonly<Record<string, string>> = {
  INVALID_PURPOSE: 'the key usage of the certificate or of a CA does not allow it',
  PATH_LENGTH_EXCEEDED: 'the path length of a CA allows fewer intermediate CAs below it',
  CERT_HAS_EXPIRED: 'the certificate or a CA has expired',
  CERT_NOT_YET_VALID: 'the certificate or a CA is not valid yet',
  // Node has no code for a violated name constraint.
  UNSPECIFIED:
    'a constraint of a CA is violated, usually its name constraints, ' +
    'which must permit every host and the seqsvr:// URI',
};

/**
 * Performs an in-memory handshake with the same material on both ends. Verification fails here just as it would between
 * two machines. With `allowPartialTrustChain`, an intermediate in `ca` is trusted without its root. Host names are not
 * checked. Throws if OpenSSL cannot load the material.
 */
export async function tryHandshake(
  material: TlsMaterial,
  { allowPartialTrustChain = false } = {},
): Promise<HandshakeResult> {
  const secureContext = createSecureContext({ ...material, allowPartialTrustChain });
  const [clientEnd, serverEnd] = duplexPair();
  // A server ignores allowPartialTrustChain, except in a context that SNI selects.
  const server = createServer({
    requestCert: true,
    rejectUnauthorized: false,
    SNICallback: (_name, select) => select(null, secureContext),
  });
  try {
    const asCaller = new Promise<string | undefined>((resolve) => {
      server.once('secureConnection', (socket) => resolve(verifyErrorOf(socket)));
      server.on('tlsClientError', (error) => resolve(error.message));
    });
    server.emit('connection', serverEnd);
    const client = connect({
      socket: clientEnd,
      servername: 'trial',
      secureContext,
      rejectUnauthorized: false,
      checkServerIdentity: () => undefined,
    });
    const asServer = new Promise<string | undefined>((resolve) => {
      client.once('secureConnect', () => resolve(verifyErrorOf(client)));
      client.on('error', (error) => resolve(error.message));
    });
    return { asCaller: await asCaller, asServer: await asServer };
  } finally {
    clientEnd.destroy();
    serverEnd.destroy();
  }
}

/** Describes each use for which OpenSSL rejected the certificate, such as 'a client certificate: CODE (cause)'. */
export function rejectedUses(
  { asCaller, asServer }: HandshakeResult,
  { isServer }: { readonly isServer: boolean },
): string[] {
  const errors = Object.entries({ client: asCaller, server: isServer ? asServer : undefined });
  return errors.flatMap(([use, code]) => {
    if (code === undefined) return [];
    return [`a ${use} certificate: ${code}${CAUSES[code] === undefined ? '' : ` (${CAUSES[code]})`}`];
  });
}

function verifyErrorOf(socket: TLSSocket): string | undefined {
  return socket.authorized ? undefined : String(socket.authorizationError);
}
