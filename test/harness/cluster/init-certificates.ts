import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { systemClock } from '../../../src/base/clock.ts';
import { TlsIdentity } from '../../../src/rpc/auth/tls.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import { clientTransport } from '../../../src/rpc/transport.ts';

/** The paths of the PEM files of one identity. */
export interface CertificateFiles {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** Returns where `init --tls --out FOLDER` puts the files of a node, or of `admin`. */
export function certificateIn(folder: string, name: string): CertificateFiles {
  const own = join(folder, 'tls', name);
  return { ca: join(own, 'ca.crt'), cert: join(own, `${name}.crt`), key: join(own, `${name}.key`) };
}

/** Returns the PEM texts, which the Node client, ioredis and `node:https` all accept. */
export function readCertificate({ ca, cert, key }: CertificateFiles): Record<keyof CertificateFiles, string> {
  return { ca: readFileSync(ca, 'utf8'), cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') };
}

/** Returns the flags with which seqctl presents a certificate, if there is one. */
export function certificateFlags(files: CertificateFiles | undefined): string[] {
  return Object.entries(files ?? {}).map(([flag, file]) => `--${flag}=${file}`);
}

/** Returns channels that present the certificate, or channels without TLS if there is none. The caller closes them. */
export function openChannels(files: CertificateFiles | undefined): ChannelPool {
  const security = files && { identity: new TlsIdentity(readCertificate(files)) };
  return new ChannelPool({ clock: systemClock, wire: clientTransport({ security }) });
}
