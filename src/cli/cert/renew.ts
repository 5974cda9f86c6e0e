import type { X509Certificate } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { isoTime, systemClock } from '../../base/clock.ts';
import { overwriteFile, writeFileDurably } from '../../base/durable-file.ts';
import { invalid } from '../../base/errors.ts';
import { statIfExists } from '../../base/file-stats.ts';
import { systemRandom } from '../../base/random.ts';
import { readTextFile } from '../../base/text-file.ts';
import { NODE_ROLES } from '../../config/ports.ts';
import { EXIT } from '../../daemon/exit.ts';
import { readPemFile } from '../../daemon/tls-files.ts';
import { packageFolder } from '../../daemon/version.ts';
import { principalOfAltNames } from '../../rpc/auth/access.ts';
import { ROOTS } from './roots.ts';
import { type Format, type Output, print } from '../print/output.ts';
import { certificatesOf, daysOf, expiryMsOf, validityFrom } from './lifetime.ts';
import { droppedFrom, issueLeaf, type KeyedCertificate } from './x509.ts';

/** The path of a certificate in a host's bundle. The group is the bundle. */
const BUNDLED = /^(.*hosts[\\/][^\\/]+)[\\/]etc[\\/]tls[\\/]/;
/** A bundle that a newer one has replaced. */
const OLD_BUNDLE = /\.old-\d+[\\/]/;
const ROTATE = 'see "Rotate a CA" in docs/operations/certificates.md';

interface RenewArgs {
  /** Certificate files, or directories that are searched for them. Each NAME.crt needs its NAME.key. */
  readonly paths: readonly string[];
  readonly roots: string | undefined;
  readonly caCert: string | undefined;
  readonly caKey: string | undefined;
  /** `undefined` keeps the lifetime of each certificate. */
  readonly days: number | undefined;
  readonly output: Format;
}

/** The files of a CA. It also renews the certificates of the CAs in `retired`, which it has replaced. */
interface Issuer {
  readonly cert: string;
  readonly key: string;
  readonly retired: readonly string[];
}

interface OldCertificate {
  readonly cert: string;
  readonly key: string;
  readonly parsed: X509Certificate;
}

interface NewCertificate extends KeyedCertificate {
  readonly toMs: number;
  /** The CA expires before the lifetime that was wanted. */
  readonly isShortened: boolean;
}

/**
 * `seqctl cert renew` replaces certificates in place, and gives each bundle a script that installs them. The keys are
 * new too, or a stolen one would never expire. Throws INVALID_ARGUMENT before it writes anything. It can be repeated.
 */
export async function renewCertificates(args: RenewArgs, output: Output): Promise<number> {
  const found = args.paths.flatMap(findCertificates);
  const issuers = issuersOf(args);
  // Copies of one certificate stay equal.
  const byFingerprint = new Map<string, NewCertificate>();
  const renewals: { readonly old: OldCertificate; readonly renewed: NewCertificate }[] = [];
  for (const old of found) {
    const renewed = byFingerprint.get(old.parsed.fingerprint256) ?? (await reissue(old, issuers, args.days));
    byFingerprint.set(old.parsed.fingerprint256, renewed);
    renewals.push({ old, renewed });
  }
  const bundles = [...new Set(found.flatMap(({ cert }) => BUNDLED.exec(cert)?.[1] ?? []))];
  for (const bundle of bundles) {
    const script = readTextFile(join(packageFolder(), 'deploy', 'systemd', 'renew.sh'), 'script');
    await writeFileDurably(join(bundle, 'renew.sh'), script, { mode: 0o755 });
  }
  for (const { old, renewed } of renewals) {
    const dropped = droppedFrom(old.parsed, renewed);
    if (dropped.length > 0) output.talk(`warning: ${old.cert} no longer has ${dropped.join(', ')}`);
    await overwriteFile(old.key, renewed.key);
    await overwriteFile(old.cert, renewed.cert);
  }

  const certificates = renewals.map(({ old: { cert, key }, renewed }) => ({
    cert,
    key,
    validTo: isoTime(renewed.toMs),
  }));
  const table = certificates.map(({ cert, validTo }) => `${cert} is valid until ${validTo.slice(0, 10)}\n`).join('');
  print(output, args.output, { kind: 'CertificatesRenewed', body: { certificates, bundles }, table });
  if (renewals.some(({ renewed }) => renewed.isShortened))
    output.talk(`warning: certificates were shortened to expire with their CA; ${ROTATE}, then renew with --days`);
  if (bundles.length > 0) output.talk('copy each bundle to its machine, and run its renew.sh there as root');
  output.talk('nodes reload an installed certificate and key within 10 s, but applications need a restart');
  return EXIT.ok;
}

/** Leaves out CAs. */
function findCertificates(path: string): OldCertificate[] {
  const names = statIfExists(path)?.isDirectory()
    ? readdirSync(path, { recursive: true, encoding: 'utf8' })
    : undefined;
  const files = names
    ?.filter((name) => name.endsWith('.crt') && !OLD_BUNDLE.test(name))
    .map((name) => join(path, name));
  const found = (files?.sort() ?? [path]).flatMap((cert) => {
    const parsed = certificatesOf(cert)[0]?.certificate;
    if (parsed === undefined || parsed.ca) return [];
    const key = `${cert.replace(/\.\w+$/, '')}.key`;
    if (!existsSync(key)) throw invalid(`nothing was written: the key of ${cert} must be in ${key}`);
    return { cert, key, parsed };
  });
  if (found.length === 0)
    throw invalid(`${path} must contain the certificate of a node or caller; for a CA, ${ROTATE}`);
  return found;
}

function issuersOf({ paths, roots, caCert, caKey }: RenewArgs): Issuer[] {
  if (caCert !== undefined && caKey !== undefined) return [{ cert: caCert, key: caKey, retired: [] }];
  const folder = roots ?? paths.map((path) => join(path, 'tls', ROOTS)).find((path) => existsSync(path));
  if (folder === undefined || !existsSync(folder))
    throw invalid(`there are no CAs in ${roots ?? paths.join(', ')}: pass --roots, or --ca-cert and --ca-key`);
  return ['callers', 'peers'].map((name) => ({
    cert: join(folder, name, 'ca.crt'),
    key: join(folder, name, 'ca.key'),
    retired: readdirSync(folder).flatMap((other) =>
      other.startsWith(`${name}-retired-`) ? join(folder, other, 'ca.crt') : [],
    ),
  }));
}

/** Only its own CA renews a certificate. Otherwise one of a staging cluster could gain access to production. */
async function reissue(
  { cert, parsed }: OldCertificate,
  issuers: readonly Issuer[],
  days = daysOf(cert),
): Promise<NewCertificate> {
  const hasSigned = (file: string): boolean =>
    certificatesOf(file).some(({ certificate }) => parsed.verify(certificate.publicKey));
  const issuer = issuers.find((each) => [each.cert, ...each.retired].some(hasSigned));
  if (issuer === undefined)
    throw invalid(`nothing was written: ${cert} was not issued by ${issuers.map((each) => each.cert).join(' or ')}`);
  const { subjectAltName = '' } = parsed;
  const principal = principalOfAltNames(subjectAltName);
  if (principal === undefined) throw invalid(`nothing was written: ${cert} must have a URI seqsvr://ROLE/NAME`);
  const [nowMs, caEndMs] = [systemClock.wallMs(), expiryMsOf(issuer.cert)];
  if (caEndMs <= nowMs) throw invalid(`nothing was written: ${issuer.cert} expired at ${isoTime(caEndMs)}; ${ROTATE}`);
  const wanted = validityFrom(nowMs, days);
  const toMs = Math.min(wanted.toMs, caEndMs);
  const issued = await issueLeaf({
    ca: { cert: readPemFile(issuer.cert), key: readPemFile(issuer.key) },
    principal,
    hosts: [],
    renews: parsed,
    isServer: NODE_ROLES.some((role) => role === principal.role),
    validity: { ...wanted, toMs },
    random: systemRandom,
  });
  return { ...issued, toMs, isShortened: toMs < wanted.toMs };
}
