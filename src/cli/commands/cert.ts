import { X509Certificate } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Argv } from 'yargs';
import { type Clock, isoTime, systemClock, wallMsOf } from '../../base/clock.js';
import { messageOf, optional, SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { EXIT } from '../../daemon/exit.js';
import { readPemFile } from '../../daemon/tls-files.js';
import { parseName } from '../../model/ids.js';
import { principalOfAltNames, type Role } from '../../rpc/auth/access.js';
import { readCertificates } from '../../rpc/auth/tls-material.js';
import type { KeyedCertificate, Validity } from '../cert/x509.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, parseFormat, parseWhole } from '../connection.js';
import { type Column, type Format, type Output, print, renderTable } from '../output.js';
import type { Voices } from '../terminal.js';

const OUT = {
  type: 'string',
  default: '.',
  describe: 'the folder where NAME.crt and NAME.key go; nothing is written over',
  requiresArg: true,
} as const;
const SIGNER = {
  'ca-cert': { type: 'string', demandOption: true, describe: "the root's certificate, PEM", requiresArg: true },
  'ca-key': { type: 'string', demandOption: true, describe: "the root's private key, PEM", requiresArg: true },
} as const;
const days = (count: number) => ({ type: 'string', default: String(count), describe: 'how long it counts', requiresArg: true }) as const;
const name = (describe: string) => ({ type: 'string', demandOption: true, describe, requiresArg: true }) as const;

/** `seqctl cert ...`: certificates for sites without a public-key infrastructure of their own. Works on files alone. */
export function addCert(program: Argv, { output }: Voices, choose: Choose): void {
  program.command('cert', 'make and read certificates', (group) =>
    group
      .options({ output: CONNECTION_OPTIONS.output })
      .demandCommand(1, needOf('cert'))
      .command(
        'create-ca',
        'make a root: ca.crt, which everybody gets, and ca.key, which nobody does',
        (leaf) =>
          asLeaf(leaf)
            .option('name', { type: 'string', default: 'seqsvr-ca', describe: 'its name', requiresArg: true })
            .option('days', days(3_650))
            .option('out', OUT)
            .example('$0 cert create-ca --out callers', 'whoever may call')
            .example('$0 cert create-ca --name peers --out peers', 'another one for the ports between stores'),
        (args) =>
          choose(async () => {
            const options = { name: args.name, days: parseWhole('--days', args.days), out: args.out, output: parseFormat(args.output) };
            return createCa(options, output);
          }),
      )
      .command(
        'create-node',
        'a certificate for a store or an AllocSvr, which serves and dials',
        (leaf) =>
          asLeaf(leaf)
            .options(SIGNER)
            .option('role', { choices: ['store', 'alloc'] as const, demandOption: true, describe: 'what it is' })
            .option('name', name('its name in its config file'))
            .option('host', { type: 'string', demandOption: true, describe: 'names and addresses that others dial, with commas', requiresArg: true })
            .option('days', days(365))
            .option('out', OUT)
            .example(
              '$0 cert create-node --role store --name s1 --host s1.example,10.0.0.1 --ca-cert ca.crt --ca-key ca.key',
              'makes s1.crt and s1.key',
            ),
        (args) =>
          choose(async () => {
            const hosts = args.host.split(',').map((host) => host.trim());
            const options = { ...args, hosts, isServer: true, days: parseWhole('--days', args.days), output: parseFormat(args.output) };
            return createLeaf(options, output);
          }),
      )
      .command(
        'create-client',
        'a certificate for who only calls: a client, an operator, a monitor',
        (leaf) =>
          asLeaf(leaf)
            .options(SIGNER)
            .option('role', {
              choices: ['client', 'admin', 'monitor'] as const,
              default: 'client' as const,
              describe: 'what it may do (SECURITY.md)',
            })
            .option('name', name('who it is, for the audit trail'))
            .option('days', days(90))
            .option('out', OUT)
            .example('$0 cert create-client --name orders --ca-cert ca.crt --ca-key ca.key', 'may take numbers')
            .example('$0 cert create-client --role admin --name carol --ca-cert ca.crt --ca-key ca.key', 'may operate the cluster'),
        (args) =>
          choose(async () => {
            const options = { ...args, hosts: [], isServer: false, days: parseWhole('--days', args.days), output: parseFormat(args.output) };
            return createLeaf(options, output);
          }),
      )
      .command(
        'inspect <files..>',
        'what stands in certificates, and how long they count',
        (leaf) =>
          asLeaf(leaf)
            .positional('files', { type: 'string', array: true, demandOption: true, describe: 'PEM files' })
            .option('warn-days', { type: 'string', default: '14', describe: 'warn of what ends within so many days', requiresArg: true })
            .example('$0 cert inspect node.crt ca.crt', 'exit code 4 when one does not count, or ends soon'),
        (args) =>
          choose(async () => {
            const options = { files: args.files, warnDays: parseWhole('--warn-days', args['warn-days']), output: parseFormat(args.output) };
            return inspectCerts(options, output);
          }),
      )
      .example('$0 cert create-ca', 'where all others begin')
      .example('$0 cert inspect node.crt', 'role, names, and days left'),
  );
}

const DAYS_MAX = 36_500;

interface MakeArgs {
  readonly name: string;
  readonly days: number;
  /** The folder where certificate and key go. */
  readonly out: string;
  readonly output: Format;
}

export interface LeafArgs extends MakeArgs {
  readonly role: Role;
  readonly caCert: string;
  readonly caKey: string;
  readonly hosts: readonly string[];
  readonly isServer: boolean;
}

const COLUMNS: readonly Column<CertificateLine>[] = [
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

/** `seqctl cert create-ca`: a root of its own making. Throws INVALID_ARGUMENT when a file of that name is there already. */
export async function createCa({ name, days, out, output: format }: MakeArgs, output: Output): Promise<number> {
  // Loaded late, for no other command needs the library behind it.
  const { makeCa } = await import('../cert/x509.js');
  const made = await makeCa({ name: parseName(name, '--name'), validity: validityOf(days, systemClock), random: systemRandom });
  return keep(made, { name: 'ca', out, format }, output);
}

/** `seqctl cert create-node` and `create-client`: a certificate that a root signs. */
export async function createLeaf(args: LeafArgs, output: Output): Promise<number> {
  const { role, hosts, isServer, out, output: format } = args;
  const name = parseName(args.name, '--name');
  const ca = { cert: readPemFile(args.caCert), key: readPemFile(args.caKey) };
  const validity = validityOf(args.days, systemClock);
  const caEndMs = wallMsOf(certificatesOf(args.caCert)[0]?.validTo ?? '');
  if (validity.toMs > caEndMs) {
    throw new SeqError('INVALID_ARGUMENT', `--days ${args.days} is longer than the root lasts, until ${isoTime(caEndMs)}`);
  }
  const { makeLeaf } = await import('../cert/x509.js');
  const made = await makeLeaf({ ca, principal: { role, name }, hosts, isServer, validity, random: systemRandom });
  return keep(made, { name, out, format }, output);
}

/** `seqctl cert inspect FILE...`: what stands in certificates. Exit code 4 when one does not count now, or ends within `warnDays`. */
export function inspectCerts(
  args: { readonly files: readonly string[]; readonly warnDays: number; readonly output: Format },
  output: Output,
): number {
  const lines = args.files.flatMap((file) =>
    certificatesOf(file).map((one) => lineOf(one, { file, nowMs: systemClock.wallMs(), warnDays: args.warnDays })),
  );
  print(output, args.output, { kind: 'Certificates', body: { certificates: lines }, table: renderTable(COLUMNS, lines, args.output) });
  for (const { file, name, subject, state, validTo } of lines) {
    if (state !== 'good') output.talk(`warning: ${file}: ${name ?? subject}: ${state} (${validTo})`);
  }
  return lines.every(({ state }) => state === 'good') ? EXIT.ok : EXIT.unhealthy;
}

/** All that a file has, in its order. Throws INVALID_ARGUMENT when it has none, or one cannot be read. */
function certificatesOf(file: string): X509Certificate[] {
  const { certificates, problems } = readCertificates(readPemFile(file));
  if (problems.length > 0) throw new SeqError('INVALID_ARGUMENT', `${file}: ${problems.join('; ')}`);
  return certificates.map(({ certificate }) => certificate);
}

function validityOf(days: number, clock: Clock): Validity {
  if (days < 1 || days > DAYS_MAX) throw new SeqError('INVALID_ARGUMENT', `--days must be in [1, ${DAYS_MAX}], got ${days}`);
  return validityFrom(clock.wallMs(), days);
}

function keep(made: KeyedCertificate, how: { readonly name: string; readonly out: string; readonly format: Format }, output: Output): number {
  const { name, out, format } = how;
  const [cert, key] = [join(out, `${name}.crt`), join(out, `${name}.key`)];
  try {
    mkdirSync(out, { recursive: true });
    // A key that is in use is never written over; the key first, for a certificate without one is of no use.
    writeFileSync(key, made.key, { mode: 0o600, flag: 'wx' });
    writeFileSync(cert, made.cert, { flag: 'wx' });
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `${cert} and ${key} cannot be made: ${messageOf(cause)}`, { cause });
  }
  const { role, validTo } = lineOf(new X509Certificate(made.cert), { file: cert, nowMs: 0, warnDays: 0 });
  print(output, format, { kind: 'CertificateMade', body: { name, ...optional('role', role), cert, key, validTo }, table: `${cert}\n${key}\n` });
  return EXIT.ok;
}

const DAY_MS = 86_400_000;
/** A certificate counts from a little before it was made, in ms, for clocks that are behind. */
const BACKDATED_MS = 3_600_000;

/** One certificate of a file, as `cert inspect` tells it. */
export interface CertificateLine {
  readonly file: string;
  readonly subject: string;
  readonly issuer: string;
  readonly isCa: boolean;
  readonly role: string | undefined;
  readonly name: string | undefined;
  /** As the certificate has them: 'DNS:a.example, IP Address:10.0.0.7'. */
  readonly names: string;
  readonly validFrom: string;
  readonly validTo: string;
  readonly daysLeft: number;
  readonly state: 'good' | 'ends soon' | 'expired' | 'not yet';
}

/** Pure. `file`: where it was found. */
export function lineOf(one: X509Certificate, where: { readonly file: string; readonly nowMs: number; readonly warnDays: number }): CertificateLine {
  const { file, nowMs, warnDays } = where;
  const [fromMs, toMs] = [wallMsOf(one.validFrom), wallMsOf(one.validTo)];
  const principal = principalOfAltNames(one.subjectAltName);
  const soon = toMs - nowMs < warnDays * DAY_MS ? 'ends soon' : 'good';
  return {
    file,
    subject: one.subject.replaceAll('\n', ', '),
    issuer: one.issuer.replaceAll('\n', ', '),
    isCa: one.ca,
    role: principal?.role,
    name: principal?.name,
    names: one.subjectAltName ?? '',
    validFrom: isoTime(fromMs),
    validTo: isoTime(toMs),
    daysLeft: Math.floor((toMs - nowMs) / DAY_MS),
    state: toMs <= nowMs ? 'expired' : fromMs > nowMs ? 'not yet' : soon,
  };
}

/** Counts from now on, ms since 1970, and a little before. */
export function validityFrom(nowMs: number, days: number): Validity {
  return { fromMs: nowMs - BACKDATED_MS, toMs: nowMs + days * DAY_MS };
}
