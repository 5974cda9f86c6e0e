import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { type Clock, every, wallMsOf } from '../base/clock.js';
import { messageOf, SeqError } from '../base/errors.js';
import { decodeText } from '../base/text-file.js';
import type { TlsConfig, TlsFiles } from '../config/tls.js';
import { readCertificates, type TlsMaterial, usableMaterial } from '../rpc/auth/tls-material.js';
import { TlsIdentity } from '../rpc/auth/tls.js';
import type { Voice } from './log-lines.js';

/** How often the files are looked at, in ms. A tool that puts them there does so days before the old ones expire. */
export const LOOK_EVERY_MS = 10_000;
/** A certificate that ends within this time, in ms, is worth a warning. */
export const EXPIRES_SOON_MS = 14 * 86_400_000;

/** Reads what a node or a command has. Throws INVALID_ARGUMENT, with the file, when one cannot be read. */
export function readTls({
  ca,
  cert,
  key,
}: {
  readonly ca: string;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}): TlsMaterial {
  return { ca: readPemFile(ca), cert: cert === undefined ? undefined : readPemFile(cert), key: key === undefined ? undefined : readPemFile(key) };
}

/** Throws INVALID_ARGUMENT unless all that is in the files of a node can be used: one that begins does not begin with half of its roots. */
export function requireTls(tls: TlsConfig | undefined): void {
  for (const files of [tls, tls?.peer]) {
    if (files === undefined) continue;
    const { problems } = usableMaterial(readTls(files));
    if (problems.length > 0) throw new SeqError('INVALID_ARGUMENT', `${files.ca} and ${files.cert}: ${problems.join('; ')}`);
  }
}

export interface WatchedFiles {
  readonly identity: TlsIdentity;
  readonly close: () => void;
}

/**
 * An identity that follows its files. New ones that are no good, or half written, change nothing and are said once; a certificate that ends soon is
 * said when it is read. Throws INVALID_ARGUMENT when they are no good to begin with.
 */
export function followTls(files: TlsFiles, { clock, log }: { readonly clock: Clock; readonly log: Voice<'security'> }): WatchedFiles {
  let seen = readTls(files);
  const identity = new TlsIdentity(seen, { mayBelieveNobody: true });
  for (const reason of identity.problems) log.write('error', 'certificatePassedOver', { ca: files.ca, cert: files.cert, reason });
  warn(identity.material);
  const close = every(clock, LOOK_EVERY_MS, () => {
    let found: TlsMaterial | undefined;
    try {
      found = readTls(files);
      if (found.ca === seen.ca && found.cert === seen.cert && found.key === seen.key) return;
      identity.replace(found);
      log.write('info', 'certificateReplaced', { cert: files.cert, ...endOf(identity.material) });
      warn(identity.material);
    } catch (error) {
      log.write('error', 'certificateRefused', { cert: files.cert, reason: messageOf(error) });
    }
    // What was refused is not tried again until it changes; what could not be read is.
    if (found !== undefined) seen = found;
  });
  return { identity, close };

  function warn(material: TlsMaterial): void {
    const { endsAt, endsInMs } = endOf(material);
    if (endsInMs < EXPIRES_SOON_MS) log.write('warn', 'certificateEndsSoon', { cert: files.cert, endsAt, days: Math.floor(endsInMs / 86_400_000) });
  }

  function endOf({ cert }: TlsMaterial): { readonly endsAt: string; readonly endsInMs: number } {
    const endsAt = cert === undefined ? '' : new X509Certificate(cert).validTo;
    return { endsAt, endsInMs: wallMsOf(endsAt) - clock.wallMs() };
  }
}

/**
 * Reads a file of certificates or of a key as PEM text, also where Windows saved it as UTF-16 or in binary (DER). Throws INVALID_ARGUMENT, with the
 * file, when it cannot be read.
 */
export function readPemFile(file: string): string {
  let bytes: Buffer;
  try {
    bytes = readFileSync(file);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `the file '${file}' cannot be read: ${messageOf(cause)}`, { cause });
  }
  return isDer(bytes) ? pemOf(bytes, file) : decodeText(bytes);
}

/** One sequence that is as long as it says. */
function isDer(bytes: Buffer): boolean {
  const [tag, length = 0] = bytes;
  if (tag !== 0x30 || bytes.length < 8) return false;
  const size = length & 0x7f;
  return length < 0x80 ? bytes.length === 2 + length : size >= 1 && size <= 4 && bytes.length === 2 + size + bytes.readUIntBE(2, size);
}

function pemOf(der: Buffer, file: string): string {
  const ways = [
    () => new X509Certificate(der).toString(),
    ...(['pkcs8', 'pkcs1', 'sec1'] as const).map(
      (type) => () => createPrivateKey({ key: der, format: 'der', type }).export({ type: 'pkcs8', format: 'pem' }).toString(),
    ),
  ];
  for (const read of ways) {
    try {
      return read();
    } catch {
      // It is something else: the next way may read it.
    }
  }
  throw new SeqError(
    'INVALID_ARGUMENT',
    `the file '${file}' is neither PEM nor a certificate or key in DER; of a .pfx 'openssl pkcs12 -in FILE -nodes' makes PEM`,
  );
}

/** When the first certificate of a PEM text ends, in ms since 1970. */
export function firstEndOf(pem: string): number {
  return Math.min(...readCertificates(pem).certificates.map(({ certificate }) => wallMsOf(certificate.validTo)));
}
