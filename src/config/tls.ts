import * as z from 'zod';
import { invalid } from '../base/errors.ts';
import { resolveNodePath } from '../base/paths.ts';
import { isLoopback } from '../model/address.ts';
import * as fields from './fields.ts';

/** The absolute paths of the PEM files of one TLS identity. */
export interface TlsFiles {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** The TLS settings of a node. */
export interface TlsConfig extends TlsFiles {
  /**
   * The files for connections between stores. A separate CA makes client certificates useless on the peer port.
   * `undefined` for an AllocSvr.
   */
  readonly peer: TlsFiles | undefined;
  /** The token file for callers without certificates. `undefined` if every caller must present a certificate. */
  readonly tokens: string | undefined;
}

const files = {
  ca: fields.pathField.describe(
    'The CA certificates (PEM) used to verify callers and the stores that this node dials. ' +
      'The file may hold several during a CA rotation.',
  ),
  cert: fields.pathField.describe(
    "This node's certificate and any intermediates (PEM). " +
      "It must list the node's hosts and a URI `seqsvr://ROLE/NAME`.",
  ),
  key: fields.pathField.describe("The certificate's private key (PEM)."),
};

const tokens = fields.pathField
  .describe(
    'A file of tokens for callers without certificates, with one `SHA256 ROLE NAME` line per token. ' +
      'If omitted, every caller must present a certificate.',
  )
  .optional();

const peer = z.strictObject({
  ca: fields.pathField.describe(
    'The CA certificates (PEM) used to verify other stores. They should differ from `tls.ca`.',
  ),
  cert: fields.pathField.describe(
    'The certificate that this store presents to other stores. Its role must be `store`.',
  ),
  key: fields.pathField.describe("The certificate's private key (PEM)."),
});

export const allocTls = z
  .strictObject({ ...files, tokens })
  .describe(
    'Enables mutual TLS on all ports, and for connections to the stores. The files are reloaded when they change.',
  )
  .optional();

export const storeTls = z
  .strictObject({
    ...files,
    tokens,
    peer: peer.describe('The TLS files for connections between stores, on `peerListen`.'),
  })
  .describe('Enables mutual TLS on all ports. The files are reloaded when they change.')
  .optional();

type TlsSettings = (z.infer<typeof allocTls> & { readonly peer?: z.infer<typeof peer> }) | undefined;

export function toTls(raw: TlsSettings): TlsConfig | undefined {
  return raw === undefined
    ? undefined
    : { ...absolute(raw), peer: raw.peer && absolute(raw.peer), tokens: raw.tokens && resolveNodePath(raw.tokens) };
}

function absolute({ ca, cert, key }: TlsFiles): TlsFiles {
  return { ca: resolveNodePath(ca), cert: resolveNodePath(cert), key: resolveNodePath(key) };
}

/** One address that a node listens on. */
interface Port {
  /** The config key that sets the address. */
  readonly key: string;
  /** `undefined` if the listener is disabled. */
  readonly address: string | undefined;
  /** TLS is configured. */
  readonly isProtected: boolean;
}

/**
 * Throws INVALID_ARGUMENT if a non-loopback listener has no TLS and the file does not set `insecure`. Any host that
 * reaches a plaintext port can take numbers or, on a store, take part in the cluster.
 */
export function checkExposure({ key, address, isProtected }: Port, isInsecure: boolean): void {
  if (isInsecure || address === undefined || isProtected || isLoopback(address)) return;
  throw invalid(
    `${key}: others can reach ${address} without authentication: ` +
      'set tls, use a loopback address, or set insecure: true',
  );
}
