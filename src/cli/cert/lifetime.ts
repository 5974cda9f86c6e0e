import { wallMsOf } from '../../base/clock.ts';
import { invalid } from '../../base/errors.ts';
import { readPemFile } from '../../daemon/tls-files.ts';
import { chainFrom, type PemCertificate, readCertificates } from '../../rpc/auth/tls-material.ts';
import type { Validity } from './x509.ts';

/** The default validity for nodes, operators and monitors, so that all of them are renewed together. */
export const NODE_DAYS = 365;
const DAYS_MAX = 36_500;

export const DAY_MS = 86_400_000;
/** Certificates are backdated to tolerate clocks that are behind. */
const BACKDATED_MS = 3_600_000;

/** Returns the value of --days. Throws INVALID_ARGUMENT if it is out of range. */
export function requireDays(days: number): number {
  if (days < 1 || days > DAYS_MAX) throw invalid(`--days must be in [1, ${DAYS_MAX}], got ${days}`);
  return days;
}

/** Returns a validity period that starts shortly before `nowMs` (Unix time). */
export function validityFrom(nowMs: number, days: number): Validity {
  return { fromMs: nowMs - BACKDATED_MS, toMs: nowMs + days * DAY_MS };
}

/** The number of days for which the first certificate of a file was issued, at least 1. */
export function daysOf(file: string): number {
  const { validFrom = '', validTo = '' } = certificatesOf(file)[0]?.certificate ?? {};
  return Math.max(1, Math.round((wallMsOf(validTo) - wallMsOf(validFrom)) / DAY_MS));
}

/** When the first CA of the file expires, or a CA above it if that is earlier. */
export function expiryMsOf(file: string): number {
  const certificates = certificatesOf(file);
  const chain = certificates.slice(0, 1).flatMap((signer) => chainFrom(signer, certificates));
  return Math.min(...chain.map(({ certificate }) => wallMsOf(certificate.validTo)));
}

/** Reads all certificates of a file, in order. Throws INVALID_ARGUMENT if there is none or one is malformed. */
export function certificatesOf(file: string): readonly PemCertificate[] {
  const { certificates, problems } = readCertificates(readPemFile(file));
  if (problems.length > 0) throw invalid(`${file}: ${problems.join('; ')}`);
  return certificates;
}
