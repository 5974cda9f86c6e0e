import type { RequestOptions } from 'node:https';
import { readTls } from '../daemon/tls-files.js';
import { readToken } from '../daemon/token-file.js';
import { TlsIdentity } from '../rpc/auth/tls.js';
import type { DialSecurity } from '../rpc/client/channel.js';
import { toldWire } from '../rpc/client/logging-channel.js';
import { dialWire, type Wire } from '../rpc/transport.js';
import type { ConnectionArgs, DialFiles } from './connection.js';

/**
 * How the calls of a command travel: plain, unless --ca says whom to believe. Apart from the flags themselves, for help does not wait for gRPC.
 * Throws INVALID_ARGUMENT for a file that cannot be read or used.
 */
export function wireOf({ tls, calls }: Pick<ConnectionArgs, 'tls' | 'calls'>): Wire {
  const wire = dialWire({ security: securityOf(tls), request: calls?.request });
  const tell = calls?.tell;
  if (tell === undefined) return wire;
  return toldWire(wire, ({ address, method, outcome, tookMs }) =>
    tell(`${address} ${method.replace(/^\/seqsvr\.v1\./, '')}: ${outcome}${outcome === 'opened' ? '' : ` after ${Math.round(tookMs)}ms`}`),
  );
}

function securityOf(tls: DialFiles | undefined): DialSecurity | undefined {
  if (tls === undefined) return undefined;
  const { ca, cert, key, tokenFile } = tls;
  return {
    identity: new TlsIdentity(readTls({ ca, cert, key })),
    token: tokenFile === undefined ? undefined : readToken(tokenFile),
  };
}

/** The same for a page of an admin port: certificate or token, as --ca and the others say. Throws INVALID_ARGUMENT for a file that cannot be read. */
export function httpOptionsOf(tls: ConnectionArgs['tls']): RequestOptions {
  if (tls === undefined) return {};
  const { tokenFile } = tls;
  const { material } = new TlsIdentity(readTls(tls));
  return { ...material, ...(tokenFile === undefined ? {} : { headers: { authorization: `Bearer ${readToken(tokenFile)}` } }) };
}
