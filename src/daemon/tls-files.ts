import { createPrivateKey, X509Certificate } from 'node:crypto';
import { type Clock, every, wallMsOf } from '../base/clock.ts';
import { messageOf, SeqError } from '../base/errors.ts';
import { decodeText, readSmallFile } from '../base/text-file.ts';
import type { TlsConfig, TlsFiles } from '../config/tls.ts';
import { principalOfAltNames, uriOf } from '../rpc/auth/access.ts';
import { type Lifetime, lifetimesIn } from '../rpc/auth/expiry.ts';
import {
  chainsToRoot,
  invalidMaterial,
  isRoot,
  namesHost,
  readCertificates,
  type TlsMaterial,
  usableMaterial,
} from '../rpc/auth/tls-material.ts';
import { TlsIdentity } from '../rpc/auth/tls.ts';
import type { KnownCertificate } from './certificate-log.ts';
import type { ComponentLog } from './log-lines.ts';

/** How often the files are checked for changes. Renewal tools replace certificates days before they expire. */
export const RELOAD_EVERY_MS = 10_000;
/** The extended key usages of a server and of a client (RFC 5280, 4.2.1.12). */
const TLS_USES = ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2'];

/** Reads the TLS files of a node or command. Throws INVALID_ARGUMENT naming a file that cannot be read. */
export function readTls({
  ca,
  cert,
  key,
}: {
  readonly ca: string;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}): TlsMaterial {
  return {
    ca: readPemFile(ca),
    cert: cert === undefined ? undefined : readPemFile(cert),
    key: key === undefined ? undefined : readPemFile(key),
  };
}

/** Throws INVALID_ARGUMENT if a CA file has no usable root, because no connection could then be verified. */
export function requireTls(tls: TlsConfig | undefined): void {
  for (const files of [tls, tls?.peer]) {
    if (files === undefined) continue;
    const { problems, hasRoot } = usableMaterial(readTls(files));
    if (!hasRoot) throw new SeqError('INVALID_ARGUMENT', `${files.ca} and ${files.cert}: ${problems.join('; ')}`);
  }
}

export interface WatchedFiles {
  readonly identity: TlsIdentity;
  /** Whether the certificate in use had expired at the last check. */
  readonly hasExpired: () => boolean;
  /** The certificates in use, by their file. */
  readonly lifetimes: () => Readonly<Record<'cert' | 'ca', readonly KnownCertificate[]>>;
  readonly close: () => void;
}

interface FileWatchOptions {
  readonly clock: Clock;
  readonly log: ComponentLog<'security'>;
  /** The host at which other nodes dial this one, if any do. */
  readonly host?: string | undefined;
  /** Called after each check, with the reason why the node could not connect with its files after a restart. */
  readonly onChecked?: (trouble: string | undefined) => void;
}

/**
 * Loads a TLS identity and reloads it when its files change. An update that is invalid, half-written or worse than the
 * identity in use is logged once and ignored, but its roots still take effect, because removing one revokes a stolen
 * key. Throws INVALID_ARGUMENT if the files are invalid at the start.
 */
export function watchTlsFiles(files: TlsFiles, { clock, log, host, onChecked }: FileWatchOptions): WatchedFiles {
  let loaded = readTls(files);
  const identity = new TlsIdentity(loaded);
  for (const reason of identity.problems)
    log.write('error', 'certificatePassedOver', { ca: files.ca, cert: files.cert, reason });
  let lifetimes = lifetimesOf(identity.material, files);
  const flawOf = (material: TlsMaterial): string | undefined =>
    findFlaw(material, { inUse: identity.material, host, wallMs: clock.wallMs() });
  let refusal: string | undefined;
  /** The CA file at the previous check, if that refused the files. */
  let refusedCa: string | undefined;
  let hasExpired = false;
  let checked: { readonly validity: string; readonly flaw: string | undefined } | undefined;
  check();
  const close = every(clock, RELOAD_EVERY_MS, () => {
    try {
      reload();
      [refusal, refusedCa] = [undefined, undefined];
    } catch (error) {
      if (messageOf(error) !== refusal)
        log.write('error', 'certificateRefused', { cert: files.cert, reason: messageOf(error) });
      refusal = messageOf(error);
      reloadRoots();
    }
    check();
  });
  return { identity, hasExpired: () => hasExpired, lifetimes: () => lifetimes, close };

  function check(): void {
    const wallMs = clock.wallMs();
    const validity = [...lifetimes.cert, ...lifetimes.ca]
      .map(({ fromMs, toMs }) => fromMs <= wallMs && wallMs < toMs)
      .join();
    // Parsing and verifying take milliseconds, and give the same result until a certificate begins or ends.
    if (checked?.validity !== validity) checked = { validity, flaw: flawOf(identity.material) };
    const { flaw } = checked;
    // The file may hold an expired intermediate that the chain does not need.
    hasExpired = flaw !== undefined && earliestExpiryMs(lifetimes.cert) <= clock.wallMs();
    onChecked?.(refusal ?? flaw);
  }

  function reload(): void {
    const found = readTls(files);
    if (found.ca === loaded.ca && found.cert === loaded.cert && found.key === loaded.key) return;
    const { material, problems } = usableMaterial(found);
    const flaw = problems.length === 0 ? flawOf(material) : undefined;
    if (flaw !== undefined && flawOf(identity.material) === undefined) throw invalidMaterial(flaw);
    identity.replace(found);
    loaded = found;
    checked = undefined;
    log.write('info', 'certificateReplaced', { cert: files.cert, ...expiryOf(identity.material) });
    lifetimes = lifetimesOf(identity.material, files);
  }

  /** Waits until two checks have found the same CA file, because a tool may be in the middle of replacing the files. */
  function reloadRoots(): void {
    const [ca, previous] = [readIfPossible(files.ca), refusedCa];
    refusedCa = ca;
    if (ca === undefined || ca !== previous) return;
    const roots = rootsIn(ca, identity.material.ca);
    if (roots === undefined || roots === identity.material.ca) return;
    identity.replace({ ...identity.material, ca: roots });
    loaded = { ...loaded, ca: roots };
    checked = undefined;
    log.write('warn', 'rootsReplaced', { ca: files.ca });
    lifetimes = lifetimesOf(identity.material, files);
  }

  function expiryOf({ cert }: TlsMaterial): { readonly endsAt: string; readonly endsInMs: number } {
    const endsAt = cert === undefined ? '' : new X509Certificate(cert).validTo;
    return { endsAt, endsInMs: wallMsOf(endsAt) - clock.wallMs() };
  }
}

/**
 * Returns the certificates of a CA file that may be damaged: those that are readable, and those in use whose text is
 * still in it. Returns `undefined` if none is a root, because such a file says nothing about whom to trust.
 */
function rootsIn(file: string, inUse: string): string | undefined {
  const squeezed = file.replaceAll(/\s|\\[nr]/g, '');
  const kept = readCertificates(inUse).certificates.filter(({ certificate }) =>
    squeezed.includes(certificate.raw.toString('base64')),
  );
  const all = [...kept, ...readCertificates(file).certificates];
  if (!all.some(({ certificate }) => isRoot(certificate))) return undefined;
  return [...new Set(all.map(({ text }) => text))].join('');
}

/** The refusal of the files has already named a file that cannot be read. */
function readIfPossible(file: string): string | undefined {
  try {
    return readPemFile(file);
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return undefined;
  }
}

/** Says why a node with the same roots would reject a certificate, or what it lacks that the one in use has. */
function findFlaw(
  material: TlsMaterial,
  { inUse, host, wallMs }: { readonly inUse: TlsMaterial; readonly host: string | undefined; readonly wallMs: number },
): string | undefined {
  const read = (pem = ''): X509Certificate[] => readCertificates(pem).certificates.map((each) => each.certificate);
  const isValid = ({ validFrom, validTo }: X509Certificate): boolean =>
    wallMsOf(validFrom) <= wallMs && wallMs < wallMsOf(validTo);
  const [[leaf, ...intermediates], [former]] = [read(material.cert), read(inUse.cert)];
  if (leaf === undefined || former === undefined) return undefined;
  if (!isValid(leaf)) return `the certificate is valid only from ${leaf.validFrom} to ${leaf.validTo}`;
  if (!chainsToRoot(leaf, intermediates.filter(isValid), read(material.ca).filter(isValid)))
    return 'the certificate does not chain to any valid root in the CA file';
  if (host === undefined) return undefined;
  if (namesHost(former, host) && !namesHost(leaf, host)) return `the certificate does not name ${host}`;
  const [owner, formerOwner] = [leaf, former].map(({ subjectAltName }) => principalOfAltNames(subjectAltName));
  if (formerOwner !== undefined && (owner === undefined || uriOf(owner) !== uriOf(formerOwner)))
    return `the certificate lacks the URI ${uriOf(formerOwner)}`;
  // Node gives `undefined` for a certificate that allows every use.
  const allows = (uses: readonly string[] | undefined, use: string): boolean => uses?.includes(use) ?? true;
  const isNarrower = TLS_USES.some((use) => allows(former.keyUsage, use) && !allows(leaf.keyUsage, use));
  return isNarrower ? 'the certificate must allow both server and client authentication' : undefined;
}

function lifetimesOf(material: TlsMaterial, files: TlsFiles): ReturnType<WatchedFiles['lifetimes']> {
  const read = (part: 'cert' | 'ca') => lifetimesIn(material)[part].map((each) => ({ ...each, file: files[part] }));
  return { cert: read('cert'), ca: read('ca') };
}

/** In ms since 1970. */
export function earliestExpiryMs(lifetimes: readonly Lifetime[]): number {
  return Math.min(...lifetimes.map(({ toMs }) => toMs));
}

/**
 * Reads certificates or a key as PEM, converting from UTF-16 or DER as saved by Windows tools. Throws INVALID_ARGUMENT
 * naming the file if it cannot be read.
 */
export function readPemFile(file: string): string {
  let bytes: Buffer;
  try {
    bytes = readSmallFile(file);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `the file '${file}' cannot be read: ${messageOf(cause)}`, { cause });
  }
  return isDer(bytes) ? pemOf(bytes, file) : decodeText(bytes, `the file '${file}'`, { isAsciiFormat: true });
}

/** Whether the bytes are exactly one ASN.1 SEQUENCE. */
function isDer(bytes: Buffer): boolean {
  const [tag, length = 0] = bytes;
  if (tag !== 0x30 || bytes.length < 8) return false;
  const size = length & 0x7f;
  return length < 0x80
    ? bytes.length === 2 + length
    : size >= 1 && size <= 4 && bytes.length === 2 + size + bytes.readUIntBE(2, size);
}

function pemOf(der: Buffer, file: string): string {
  const decoders = [
    () => new X509Certificate(der).toString(),
    ...(['pkcs8', 'pkcs1', 'sec1'] as const).map(
      (type) => () => createPrivateKey({ key: der, format: 'der', type }).export({ type: 'pkcs8', format: 'pem' }),
    ),
  ];
  for (const read of decoders) {
    try {
      return read();
    } catch {
      // Try the next format.
    }
  }
  throw new SeqError(
    'INVALID_ARGUMENT',
    `the file '${file}' is neither PEM nor a certificate or key in DER; ` +
      `convert a .pfx file with 'openssl pkcs12 -in FILE -nodes'`,
  );
}
