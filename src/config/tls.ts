import { resolve } from 'node:path';
import { z } from 'zod';
import { isLoopback } from '../model/address.js';
import * as fields from './fields.js';
import { invalid } from './fields.js';

/** Where one side of TLS has its files, each PEM; absolute paths. */
export interface TlsFiles {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** What protects the ports of a node. */
export interface TlsConfig extends TlsFiles {
  /** Between stores: roots of their own, so that no certificate of a client is of any use there. Undefined in an AllocSvr. */
  readonly peer: TlsFiles | undefined;
  /** Where the tokens of callers without certificates are. Undefined: everybody shows a certificate. */
  readonly tokens: string | undefined;
}

const files = {
  ca: fields.pathField.describe(
    'The roots, PEM, of everybody who may connect, and of the stores that it dials itself. Several while roots are exchanged.',
  ),
  cert: fields.pathField.describe("This node's certificate and what is between it and its root, PEM: its hosts, and a URI `seqsvr://ROLE/NAME`."),
  key: fields.pathField.describe("The certificate's private key, PEM."),
};

const tokens = fields.pathField
  .describe('A file with a line `SHA256 ROLE NAME` for each token of a caller without a certificate. Left out: everybody shows a certificate.')
  .optional();

const peer = z.strictObject({
  ca: fields.pathField.describe('The roots of the other stores, PEM; best other ones than `tls.ca`.'),
  cert: fields.pathField.describe('What this store shows to the other stores: the role `store`.'),
  key: fields.pathField.describe("The certificate's private key, PEM."),
});

export const allocTls = z
  .strictObject({ ...files, tokens })
  .describe(
    'TLS on `listen`, `adminListen` and `httpListen`, and towards the stores. Both sides show certificates, read again when the files change.',
  )
  .optional();

export const storeTls = z
  .strictObject({ ...files, tokens, peer: peer.describe('The same between stores, on `peerListen`.') })
  .describe('TLS on all ports. Both sides show certificates, read again when the files change.')
  .optional();

type Raw = (z.infer<typeof allocTls> & { readonly peer?: z.infer<typeof peer> }) | undefined;

export function toTls(raw: Raw): TlsConfig | undefined {
  return raw === undefined ? undefined : { ...absolute(raw), peer: raw.peer && absolute(raw.peer), tokens: raw.tokens && resolve(raw.tokens) };
}

function absolute({ ca, cert, key }: TlsFiles): TlsFiles {
  return { ca: resolve(ca), cert: resolve(cert), key: resolve(key) };
}

/** One address that a node listens on. */
export interface Listener {
  /** The key of the config file that names it. */
  readonly key: string;
  /** Undefined: it does not listen there. */
  readonly address: string | undefined;
  /** The file has `tls`. */
  readonly isProtected: boolean;
}

/**
 * Throws INVALID_ARGUMENT unless a listener off loopback is protected, or the file says by name that it need not be:
 * whoever reaches a plain port can take numbers, and whoever reaches a plain store port can take part in the cluster.
 */
export function checkExposure({ key, address, isProtected }: Listener, isInsecure: boolean): void {
  if (isInsecure || address === undefined || isProtected || isLoopback(address)) return;
  throw invalid(`${key}: others can reach ${address} and nothing protects it: it needs tls, or insecure: true, or an address on loopback`);
}
