import type { RequestOptions } from 'node:https';
import { systemClock } from '../../base/clock.ts';
import { readTls } from '../../daemon/tls-files.ts';
import { readToken } from '../../daemon/token-file.ts';
import { TlsIdentity } from '../../rpc/auth/tls.ts';
import type { DialSecurity, Channel, DialOptions } from '../../rpc/client/channel.ts';
import { withCallLogging } from '../../rpc/client/logging-channel.ts';
import { clientTransport, type Transport, withLookupWait } from '../../rpc/transport.ts';
import type { ConnectionArgs, DialFiles } from './connection.ts';
import { readLocalToken } from '../../daemon/local-token.ts';

/**
 * Creates the transport for a command, with TLS if --ca is set. It is separate from connection.ts so that parsing flags
 * does not load gRPC. Throws INVALID_ARGUMENT for an unreadable or invalid file.
 */
export function transportOf(
  args: Pick<ConnectionArgs, 'calls'> & { readonly tls?: DialFiles | undefined; readonly timeoutMs?: number },
): Transport {
  const { tls, calls, timeoutMs = 0 } = args;
  const grpc = clientTransport({ security: securityOf(tls), request: calls?.request });
  const channel = (dial: DialOptions): Channel =>
    grpc.channel({ ...dial, token: () => dial.token?.() ?? readLocalToken(dial.address) });
  // A name that never resolves must leave time for the other nodes.
  const wire = withLookupWait({ ...grpc, channel }, systemClock.nowMs() + timeoutMs / 2);
  const log = calls?.log;
  if (log === undefined) return wire;
  return withCallLogging(wire, ({ address, method, outcome, tookMs }) =>
    log(
      `${address} ${method.replace(/^\/seqsvr\.v1\./, '')}: ` +
        `${outcome}${outcome === 'opened' ? '' : ` after ${Math.round(tookMs)}ms`}`,
    ),
  );
}

/** Throws INVALID_ARGUMENT for an unreadable or invalid file. */
export function requireCredentials(tls: DialFiles | undefined): void {
  securityOf(tls);
}

function securityOf(tls: DialFiles | undefined): DialSecurity | undefined {
  if (tls === undefined) return undefined;
  const { ca, cert, key, tokenFile } = tls;
  return {
    identity: new TlsIdentity(readTls({ ca, cert, key })),
    token: tokenFile === undefined ? undefined : readToken(tokenFile),
  };
}

/** Returns the HTTPS credentials for an admin port. Throws INVALID_ARGUMENT for an unreadable file. */
export function httpOptionsOf(tls: ConnectionArgs['tls']): RequestOptions {
  if (tls === undefined) return {};
  const { tokenFile } = tls;
  const { material } = new TlsIdentity(readTls(tls));
  return {
    ...material,
    ...(tokenFile === undefined ? {} : { headers: { authorization: `Bearer ${readToken(tokenFile)}` } }),
  };
}
