import type { X509Certificate } from 'node:crypto';
import type { NodeConfig } from '../../config/config.ts';
import type { Finding, DoctorResult } from '../../daemon/alarms.ts';
import { bareHostOf } from '../../model/address.ts';
import { type Principal, principalOfAltNames, uriOf } from '../../rpc/auth/access.ts';
import {
  chainsToRoot,
  isRoot,
  namesHost,
  readCertificates,
  readPrivateKeys,
  type TlsMaterial,
} from '../../rpc/auth/tls-material.ts';
import { TlsIdentity } from '../../rpc/auth/tls.ts';
import { rejectedUses, tryHandshake } from '../cert/handshake.ts';
import { type CertificateRow, certificateRow } from '../cert/command.ts';

const WARN_DAYS = 14;
const RENEW_ADVICE =
  'issue a new certificate (seqctl cert, or your own tools) and replace the file: ' +
  'a running node reloads it within 10 s';

/** One set of TLS files from a config or from command-line flags, and what its certificate must identify. */
export interface TlsSetup {
  /** The config key ('tls' or 'tls.peer'), or '' for command-line flags. */
  readonly key: string;
  readonly files: { readonly ca: string; readonly cert?: string | undefined; readonly key?: string | undefined };
  /** The principal that the certificate must name, or `undefined` if any is acceptable. */
  readonly owner: Principal | undefined;
  /** The host at which the node is dialled, or `undefined` if it is never dialled. */
  readonly host: string | undefined;
}

/** The contents of the files of a TlsSetup. */
export interface TlsTexts {
  readonly ca: string;
  readonly cert: string | undefined;
  readonly key: string | undefined;
  /** The permission bits of the key file. */
  readonly keyMode: number | undefined;
}

/** Lists the TLS setups in a node's config. */
export function tlsSetupsOf(config: NodeConfig): TlsSetup[] {
  const { tls, role, name } = config;
  if (tls === undefined) return [];
  const setup = (key: string, files: TlsSetup['files'], address: string | undefined): TlsSetup => ({
    key,
    files,
    owner: { role, name },
    host: address === undefined ? undefined : bareHostOf(address),
  });
  if (config.role !== 'store') return [setup('tls', tls, config.advertise ?? config.listen)];
  return [
    setup('tls', tls, config.advertise),
    ...(tls.peer === undefined ? [] : [setup('tls.peer', tls.peer, config.peerAdvertise)]),
  ];
}

type ReportFinding = (verdict: DoctorResult, what: string, todo: string) => void;

/** Returns a finding with advice for each problem in a TLS setup, or a single 'ok' finding. Does no I/O. */
export function checkTlsSetup(setup: TlsSetup, texts: TlsTexts, nowMs: number): Finding[] {
  const findings: Finding[] = [];
  const report: ReportFinding = (verdict, what, todo) => void findings.push({ check: 'tls', verdict, what, todo });
  const read = (file: 'ca' | 'cert'): X509Certificate[] => {
    const { certificates, problems } = readCertificates(texts[file] ?? '');
    for (const problem of problems)
      report('fail', `${nameOf(setup, file)}: ${problem}`, 'provide complete PEM certificates, concatenated');
    return certificates.map(({ certificate }) => certificate);
  };
  const roots = read('ca');
  if (roots.length > 0 && !roots.some(isRoot))
    report(
      'fail',
      `${nameOf(setup, 'ca')} has no root: none of its certificates is self-signed`,
      'add the self-signed root certificate, which every chain must lead to',
    );
  const chain = texts.cert === undefined ? [] : read('cert');
  const key = readPrivateKeys(texts.key ?? '');
  // Pick the certificate as a node does, by matching the key, regardless of its position in the file.
  const leaf = chain.find((one) => matchesKey(key, one)) ?? chain[0];
  const lineFor = (one: X509Certificate, file: string): CertificateRow =>
    certificateRow(one, { file: nameOf(setup, file), nowMs, warnDays: WARN_DAYS });
  for (const line of [
    ...roots.map((root) => lineFor(root, 'ca')),
    ...(leaf === undefined ? [] : [lineFor(leaf, 'cert')]),
  ]) {
    const left =
      line.state === 'ends soon'
        ? `expires on ${line.validTo}, days left: ${line.daysLeft}`
        : `is valid from ${line.validFrom} to ${line.validTo}, not now`;
    if (line.state !== 'good')
      report(
        line.state === 'ends soon' ? 'warn' : 'fail',
        `${line.file}: ${line.name ?? line.subject} ${left}`,
        RENEW_ADVICE,
      );
  }
  if (leaf !== undefined) {
    checkKeyPair({ leaf, chain, key }, setup, report);
    checkTrust({ leaf, chain, roots }, setup, report);
    checkNames(leaf, setup, report);
  }
  if (((texts.keyMode ?? 0) & 0o007) !== 0)
    report(
      'fail',
      `every user on this machine can read or modify ${nameOf(setup, 'key')}`,
      'chmod 600 the file and make the user that runs seqsvr its owner; then replace the key',
    );
  if (findings.length > 0) return findings;
  const ends =
    leaf === undefined
      ? 'no certificate of its own'
      : `${uriOf(principalOfAltNames(leaf.subjectAltName) ?? { role: 'client', name: '' })}, days left: ` +
        lineFor(leaf, 'cert').daysLeft;
  const what =
    `${setup.key === '' ? 'the files of this command' : setup.key}: ` +
    `${ends}; ${roots.length} root${roots.length === 1 ? '' : 's'}`;
  return [{ check: 'tls', verdict: 'ok', what, todo: '' }];
}

/**
 * Reports OpenSSL's errors from a trial handshake, which catches problems that the static checks miss. Throws
 * INVALID_ARGUMENT if the files cannot be loaded.
 */
export async function checkHandshake(setup: TlsSetup, files: Required<TlsMaterial>): Promise<Finding[]> {
  const result = await tryHandshake(new TlsIdentity(files).material);
  // A command-line client never acts as a server.
  return rejectedUses(result, { isServer: setup.host !== undefined }).map((use) => ({
    check: 'tls',
    verdict: 'fail',
    what: `peers that trust ${nameOf(setup, 'ca')} reject ${nameOf(setup, 'cert')} as ${use}`,
    todo: "issue a new certificate, for example with 'seqctl cert'",
  }));
}

/** Findings name the config key or the flag, never a path. */
function nameOf({ key }: TlsSetup, file: string): string {
  return key === '' ? `--${file}` : `${key}.${file}`;
}

type ReadKeys = ReturnType<typeof readPrivateKeys>;

function matchesKey(read: ReadKeys, one: X509Certificate): boolean {
  return 'keys' in read && read.keys.some(({ key }) => one.checkPrivateKey(key));
}

interface KeyAndChain {
  readonly leaf: X509Certificate;
  readonly chain: readonly X509Certificate[];
  readonly key: ReadKeys;
}

function checkKeyPair({ leaf, chain, key }: KeyAndChain, setup: TlsSetup, report: ReportFinding): void {
  if ('problem' in key)
    return report(
      'fail',
      `${nameOf(setup, 'key')}: ${key.problem}`,
      'put the private key of the certificate there, as PEM',
    );
  if (!matchesKey(key, leaf))
    return report(
      'fail',
      `${nameOf(setup, 'key')} is not the key of ${nameOf(setup, 'cert')}: it belongs to another certificate`,
      'use a matching certificate and key',
    );
  if (leaf === chain[0]) return;
  report(
    'warn',
    `the order of the chain in ${nameOf(setup, 'cert')} is unusual: the leaf certificate is not first`,
    'seqsvr accepts this; other programs expect the leaf first, and each certificate followed by its issuer',
  );
}

function checkTrust(
  {
    leaf,
    chain,
    roots,
  }: {
    readonly leaf: X509Certificate;
    readonly chain: readonly X509Certificate[];
    readonly roots: readonly X509Certificate[];
  },
  setup: TlsSetup,
  report: ReportFinding,
): void {
  const intermediates = chain.filter((one) => one !== leaf);
  if (chainsToRoot(leaf, intermediates, roots)) return;
  report(
    'fail',
    `${nameOf(setup, 'cert')}: it does not chain to any root in ${nameOf(setup, 'ca')}`,
    'add its root to the CA file, and append any intermediates to the certificate file',
  );
}

function checkNames(leaf: X509Certificate, setup: TlsSetup, report: ReportFinding): void {
  const owner = principalOfAltNames(leaf.subjectAltName);
  if (owner === undefined)
    report(
      'fail',
      `${nameOf(setup, 'cert')} has no URI seqsvr://ROLE/NAME, so it identifies no principal`,
      'issue a certificate with such a URI',
    );
  else if (setup.owner !== undefined && uriOf(owner) !== uriOf(setup.owner))
    report(
      'fail',
      `${nameOf(setup, 'cert')} was issued to ${owner.role} ${owner.name}, ` +
        `but this node is ${setup.owner.role} ${setup.owner.name}: stores refuse it`,
      `issue a certificate with the URI ${uriOf(setup.owner)}`,
    );
  if (setup.host !== undefined && !namesHost(leaf, setup.host))
    report(
      'fail',
      `${nameOf(setup, 'cert')} does not name ${setup.host}, the advertised host of this node, so peers reject it`,
      `issue a certificate for this host (--host ${setup.host})`,
    );
}
