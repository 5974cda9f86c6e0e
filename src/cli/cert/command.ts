import { X509Certificate } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Clock, isoTime, systemClock, wallMsOf } from '../../base/clock.ts';
import { messageOf, optional, SeqError } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { NODE_ROLES } from '../../config/ports.ts';
import { EXIT } from '../../daemon/exit.ts';
import { readPemFile } from '../../daemon/tls-files.ts';
import { parseName } from '../../model/ids.ts';
import { principalOfAltNames, type Role } from '../../rpc/auth/access.ts';
import { showName } from '../../rpc/auth/tls-material.ts';
import { certificatesOf, DAY_MS, expiryMsOf, NODE_DAYS, requireDays, validityFrom } from './lifetime.ts';
import type { KeyedCertificate, Validity } from './x509.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, parseFormat, parseInteger } from '../connect/connection.ts';
import { type Format, type Output, print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';

const OUT = {
  type: 'string',
  default: '.',
  describe: 'Directory for NAME.crt and NAME.key; existing files are not overwritten',
  requiresArg: true,
} as const;
const SIGNER = {
  'ca-cert': { type: 'string', demandOption: true, describe: 'CA certificate file (PEM)', requiresArg: true },
  'ca-key': { type: 'string', demandOption: true, describe: 'CA private key file (PEM)', requiresArg: true },
} as const;
const days = (count: number) =>
  ({ type: 'string', default: String(count), describe: 'Validity period in days', requiresArg: true }) as const;
const text = (describe: string) => ({ type: 'string', describe, requiresArg: true }) as const;
const name = (describe: string) => ({ ...text(describe), demandOption: true }) as const;

/** The default validity for applications. */
const CLIENT_DAYS = 90;

/** `seqctl cert ...` creates certificates for sites without their own PKI. It works offline. */
export const certCommand = defineNoun({
  options: { output: CONNECTION_OPTIONS.output },
  examples: {
    '$0 cert create-ca': 'Create a CA to sign other certificates',
    '$0 cert inspect node.crt': 'Show the role, names and expiry of a certificate',
  },
  seeAlso: ['config check'],
  commands: [
    defineCommand({
      usage: 'create-ca',
      summary: 'Create a CA: ca.crt (distribute it) and ca.key (keep it secret)',
      options: {
        name: { type: 'string', default: 'seqsvr-ca', describe: 'Name of the CA', requiresArg: true },
        days: days(3_650),
        out: OUT,
      },
      examples: {
        '$0 cert create-ca --out callers': 'Create the CA for client connections',
        '$0 cert create-ca --name peers --out peers': 'Create a separate CA for connections between stores',
      },
      run(args, { output }) {
        const options = {
          name: args.name,
          days: parseInteger('--days', args.days),
          out: args.out,
          output: parseFormat(args.output),
        };
        return createCa(options, output);
      },
    }),
    defineCommand({
      usage: 'create-node',
      summary: 'Create a server and client certificate for a StoreSvr, an AllocSvr or a gateway',
      options: {
        ...SIGNER,
        role: { choices: NODE_ROLES, demandOption: true, describe: 'Role of the node' },
        name: name('Node name, as in its config file'),
        host: {
          type: 'string',
          demandOption: true,
          describe: 'Comma-separated host names and IP addresses of the node',
          requiresArg: true,
        },
        days: days(NODE_DAYS),
        out: OUT,
      },
      examples: {
        '$0 cert create-node --role store --name s1 --host s1.example,10.0.0.1 --ca-cert ca.crt --ca-key ca.key':
          'Create s1.crt and s1.key',
      },
      run(args, { output }) {
        const hosts = args.host.split(',').map((host) => host.trim());
        const options = {
          ...args,
          hosts,
          isServer: true,
          days: parseInteger('--days', args.days),
          output: parseFormat(args.output),
        };
        return createLeaf(options, output);
      },
    }),
    defineCommand({
      usage: 'create-client',
      summary: 'Create a client certificate for an application, an operator or a monitor',
      options: {
        ...SIGNER,
        role: {
          choices: ['client', 'admin', 'monitor'] as const,
          default: 'client' as const,
          describe: 'Role that determines permissions (see SECURITY.md)',
        },
        name: name('Client name, recorded in the audit log'),
        days: {
          type: 'string',
          describe: `Validity period in days (default: ${CLIENT_DAYS} for a client, otherwise ${NODE_DAYS})`,
          requiresArg: true,
        },
        out: OUT,
      },
      examples: {
        '$0 cert create-client --name orders --ca-cert ca.crt --ca-key ca.key':
          'Create a certificate for an application',
        '$0 cert create-client --role admin --name carol --ca-cert ca.crt --ca-key ca.key':
          'Create a certificate for an operator',
      },
      run(args, { output }) {
        const dayCount = args.days === undefined ? defaultDays(args, systemClock) : parseInteger('--days', args.days);
        const options = { ...args, hosts: [], isServer: false, days: dayCount, output: parseFormat(args.output) };
        return createLeaf(options, output);
      },
    }),
    defineCommand({
      usage: 'renew <paths..>',
      summary: 'Replace certificates and their keys with new ones for the same names, even after they have expired',
      positionals: {
        paths: {
          type: 'string',
          array: true,
          demandOption: true,
          describe: 'NAME.crt files or directories',
        },
      },
      options: {
        roots: text('The two CAs that init wrote (default: tls/roots in one of the paths)'),
        'ca-cert': {
          ...text('CA certificate file (PEM), instead of --roots'),
          implies: 'ca-key',
          conflicts: 'roots',
        },
        'ca-key': { ...text('CA private key file (PEM)'), implies: 'ca-cert' },
        days: text('Validity period in days (default: that of the old certificate)'),
      },
      repeatable: ['paths'],
      examples: {
        '$0 cert renew nodes orders': 'Renew all that init wrote, and an application',
        '$0 cert renew node.crt --ca-cert ca.crt --ca-key ca.key': 'Renew one certificate',
      },
      async run(args, { output }) {
        const dayCount = args.days === undefined ? undefined : requireDays(parseInteger('--days', args.days));
        const { renewCertificates } = await import('./renew.ts');
        return renewCertificates({ ...args, days: dayCount, output: parseFormat(args.output) }, output);
      },
    }),
    defineCommand({
      usage: 'inspect <files..>',
      summary: 'Show the contents and expiry of certificates',
      positionals: { files: { type: 'string', array: true, demandOption: true, describe: 'Certificate files (PEM)' } },
      options: {
        'warn-days': {
          type: 'string',
          default: '14',
          describe: 'Warn about certificates that expire within this many days',
          requiresArg: true,
        },
      },
      repeatable: ['files'],
      examples: {
        '$0 cert inspect node.crt ca.crt':
          'Inspect two files (exit code 4 if a certificate is not valid now or expires soon)',
      },
      run(args, { output }) {
        const options = {
          files: args.files,
          warnDays: parseInteger('--warn-days', args['warn-days']),
          output: parseFormat(args.output),
        };
        return inspectCerts(options, output);
      },
    }),
  ],
});

interface CreateArgs {
  readonly name: string;
  readonly days: number;
  /** The output directory. */
  readonly out: string;
  readonly output: Format;
}

export interface LeafArgs extends CreateArgs {
  readonly role: Role;
  readonly caCert: string;
  readonly caKey: string;
  readonly hosts: readonly string[];
  readonly isServer: boolean;
}

const COLUMNS: readonly TableColumn<CertificateRow>[] = [
  { title: 'FILE', cell: ({ file }) => file },
  { title: 'SUBJECT', cell: ({ subject }) => subject },
  { title: 'ROLE', cell: ({ isCa, role }) => (isCa ? 'root' : (role ?? 'none')) },
  { title: 'NAME', cell: ({ name }) => name ?? '' },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'DAYS LEFT', cell: ({ daysLeft }) => String(daysLeft) },
  { title: 'VALID TO', cell: ({ validTo }) => validTo },
  { title: 'VALID FROM', isWide: true, cell: ({ validFrom }) => validFrom },
  { title: 'ISSUER', isWide: true, cell: ({ issuer }) => issuer },
  { title: 'NAMES', isWide: true, cell: ({ names }) => names },
];

/** `seqctl cert create-ca` creates a self-signed CA. Throws INVALID_ARGUMENT if an output file exists. */
export async function createCa({ name, days, out, output: format }: CreateArgs, output: Output): Promise<number> {
  // Loaded on demand, because only creating certificates needs the X.509 library.
  const { makeCa } = await import('./x509.ts');
  const created = await makeCa({
    name: parseName(name, '--name'),
    validity: validityOf(days, systemClock),
    random: systemRandom,
  });
  return writeCertificate(created, { name: 'ca', out, format }, output);
}

/**
 * `seqctl cert create-node` and `create-client` create a certificate signed by a CA. Throws INVALID_ARGUMENT, without
 * writing anything, if the certificate would outlast the CA or OpenSSL would reject it.
 */
export async function createLeaf(args: LeafArgs, output: Output): Promise<number> {
  const { role, hosts, isServer, out, output: format } = args;
  const name = parseName(args.name, '--name');
  const ca = { cert: readPemFile(args.caCert), key: readPemFile(args.caKey) };
  const validity = validityOf(args.days, systemClock);
  const caEndMs = expiryMsOf(args.caCert);
  if (caEndMs <= systemClock.wallMs())
    throw new SeqError('INVALID_ARGUMENT', `the CA in ${args.caCert} expired at ${isoTime(caEndMs)}`);
  if (validity.toMs > caEndMs) {
    throw new SeqError('INVALID_ARGUMENT', `--days ${args.days} outlasts the CA, which expires at ${isoTime(caEndMs)}`);
  }
  const { issueLeaf } = await import('./x509.ts');
  const created = await issueLeaf({ ca, principal: { role, name }, hosts, isServer, validity, random: systemRandom });
  return writeCertificate(created, { name, out, format }, output);
}

/** The validity of a caller's certificate if --days is absent. It shrinks to fit the CA, but not below a client's. */
export function defaultDays({ role, caCert }: Pick<LeafArgs, 'role' | 'caCert'>, clock: Clock): number {
  if (role === 'client') return CLIENT_DAYS;
  const caDays = Math.floor((expiryMsOf(caCert) - clock.wallMs()) / DAY_MS);
  return Math.max(CLIENT_DAYS, Math.min(NODE_DAYS, caDays));
}

/** `seqctl cert inspect FILE...`. Exits with 4 if a certificate is not valid now or expires within `warnDays`. */
export function inspectCerts(
  args: { readonly files: readonly string[]; readonly warnDays: number; readonly output: Format },
  output: Output,
): number {
  const rows = args.files.flatMap((file) =>
    certificatesOf(file).map(({ certificate }) =>
      certificateRow(certificate, { file, nowMs: systemClock.wallMs(), warnDays: args.warnDays }),
    ),
  );
  print(output, args.output, {
    kind: 'Certificates',
    body: { certificates: rows },
    table: renderTable(COLUMNS, rows, args.output),
  });
  for (const { file, name, subject, state, validTo } of rows) {
    if (state !== 'good') output.talk(`warning: ${file}: ${name ?? subject}: ${state} (${validTo})`);
  }
  return rows.every(({ state }) => state === 'good') ? EXIT.ok : EXIT.unhealthy;
}

function validityOf(days: number, clock: Clock): Validity {
  return validityFrom(clock.wallMs(), requireDays(days));
}

function writeCertificate(
  created: KeyedCertificate,
  how: { readonly name: string; readonly out: string; readonly format: Format },
  output: Output,
): number {
  const { name, out, format } = how;
  const [cert, key] = [join(out, `${name}.crt`), join(out, `${name}.key`)];
  let isKeyWritten = false;
  try {
    mkdirSync(out, { recursive: true });
    // Never overwrite a key that may be in use. Write the key first, because a certificate is useless without it.
    writeFileSync(key, created.key, { mode: 0o600, flag: 'wx' });
    isKeyWritten = true;
    writeFileSync(cert, created.cert, { flag: 'wx' });
  } catch (cause) {
    if (isKeyWritten) rmSync(key);
    throw new SeqError('INVALID_ARGUMENT', `cannot create ${cert} and ${key}: ${messageOf(cause)}`, { cause });
  }
  const { role, validTo } = certificateRow(new X509Certificate(created.cert), { file: cert, nowMs: 0, warnDays: 0 });
  print(output, format, {
    kind: 'CertificateMade',
    body: { name, ...optional('role', role), cert, key, validTo },
    table: `${cert}\n${key}\n`,
  });
  return EXIT.ok;
}

/** One row of `seqctl cert inspect`. */
export interface CertificateRow {
  readonly file: string;
  /** '' if the certificate has only alternative names. */
  readonly subject: string;
  readonly issuer: string;
  readonly isCa: boolean;
  readonly role: string | undefined;
  readonly name: string | undefined;
  /** The subject alternative names, such as 'DNS:a.example, IP Address:10.0.0.7'. */
  readonly names: string;
  readonly validFrom: string;
  readonly validTo: string;
  readonly daysLeft: number;
  readonly state: 'good' | 'ends soon' | 'expired' | 'not yet';
}

export function certificateRow(
  certificate: X509Certificate,
  where: { readonly file: string; readonly nowMs: number; readonly warnDays: number },
): CertificateRow {
  const { file, nowMs, warnDays } = where;
  const [fromMs, toMs] = [wallMsOf(certificate.validFrom), wallMsOf(certificate.validTo)];
  const principal = principalOfAltNames(certificate.subjectAltName);
  const soon = toMs - nowMs < warnDays * DAY_MS ? 'ends soon' : 'good';
  return {
    file,
    subject: showName(certificate.subject),
    issuer: showName(certificate.issuer),
    isCa: certificate.ca,
    role: principal?.role,
    name: principal?.name,
    names: certificate.subjectAltName ?? '',
    validFrom: isoTime(fromMs),
    validTo: isoTime(toMs),
    daysLeft: Math.floor((toMs - nowMs) / DAY_MS),
    state: toMs <= nowMs ? 'expired' : fromMs > nowMs ? 'not yet' : soon,
  };
}
