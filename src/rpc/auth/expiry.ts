import type { PeerCertificate } from 'node:tls';
import { wallMsOf } from '../../base/clock.ts';
import { principalOfAltNames } from './access.ts';
import { chainFrom, type PemCertificate, readCertificates } from './tls-material.ts';

/** A certificate is announced for this long before it expires, or for a tenth of its lifetime if that is shorter. */
const ANNOUNCED_MAX_MS = 30 * 86_400_000;
const ANNOUNCED_PART = 1 / 10;
/** The most certificates that one node announces. */
export const ANNOUNCED_COUNT_MAX = 20;
/** A longer name is cut, because it may come from an untrusted certificate. */
export const HOLDER_LENGTH_MAX = 100;

/** Whose certificate it is, and when it is valid, in Unix ms. */
export interface Lifetime {
  /** `ROLE/NAME`, or else the common name. That of a CA has the prefix `ca/`. */
  readonly holder: string;
  readonly fromMs: number;
  readonly toMs: number;
  /** `toMs` as OpenSSL prints it. */
  readonly endsAt: string;
  /** The CAs above a certificate that a caller has presented. */
  readonly issuers?: readonly Lifetime[];
  /** It is in the files of a node or an operator, but their own certificate does not depend on it. */
  readonly isSpare?: boolean;
}

type ChainedCertificate = PeerCertificate & { readonly issuerCertificate?: ChainedCertificate };

export function lifetimeOf(certificate: ChainedCertificate): Lifetime {
  // A root is its own issuer.
  const chain = new Set([certificate]);
  for (const { issuerCertificate } of chain) if (issuerCertificate !== undefined) chain.add(issuerCertificate);
  return { ...describe(certificate), issuers: [...chain].slice(1).map(describe) };
}

function describe(certificate: PeerCertificate): Lifetime {
  const principal = principalOfAltNames(certificate.subjectaltname);
  // Node omits an empty subject, although its types say otherwise.
  const subject: Partial<PeerCertificate['subject']> | undefined = certificate.subject;
  const name = `${certificate.ca ? 'ca/' : ''}${String(subject?.CN ?? certificate.serialNumber)}`;
  return {
    holder: principal ? `${principal.role}/${principal.name}` : name.slice(0, HOLDER_LENGTH_MAX),
    fromMs: wallMsOf(certificate.valid_from),
    toMs: wallMsOf(certificate.valid_to),
    endsAt: certificate.valid_to,
  };
}

/** Describes each readable certificate of an identity's two PEM texts. */
export function lifetimesIn(pems: {
  readonly cert?: string | undefined;
  readonly ca: string;
}): Record<'cert' | 'ca', Lifetime[]> {
  const [cert, ca] = [readCertificates(pems.cert ?? '').certificates, readCertificates(pems.ca).certificates];
  const endOf = ({ certificate }: PemCertificate): number => wallMsOf(certificate.validTo);
  // A CA that was reissued replaces its earlier certificate.
  const latestFirst = [...ca, ...cert].sort((one, other) => endOf(other) - endOf(one));
  const used = cert.slice(0, 1).flatMap((leaf) => chainFrom(leaf, latestFirst));
  const read = (each: PemCertificate): Lifetime => ({
    ...describe(each.certificate.toLegacyObject()),
    isSpare: !used.includes(each) && !(ca.length === 1 && each === ca[0]),
  });
  return { cert: cert.map(read), ca: ca.map(read) };
}

/** Whether the certificate has expired, or soon will. */
export function isExpiring({ fromMs, toMs }: Lifetime, wallMs: number): boolean {
  return toMs - wallMs <= Math.min(ANNOUNCED_MAX_MS, (toMs - fromMs) * ANNOUNCED_PART);
}

/** Names the command that renews the certificate of `holder`. */
export function renewalOf(holder: string): string {
  if (holder.startsWith('ca/'))
    return `run 'seqctl cert create-ca', and follow "Rotate a CA" in docs/operations/certificates.md`;
  if (/^(store\/|alloc\/|admin\/admin$)/.test(holder))
    return "run 'seqctl cert renew nodes' on the directory that init wrote, and install the result on each machine";
  return "run 'seqctl cert renew FILE --ca-cert CA.crt --ca-key CA.key', and install the new certificate and key";
}
