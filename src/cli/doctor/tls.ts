import type { X509Certificate } from 'node:crypto';
import { duplexPair } from 'node:stream';
import { connect } from 'node:tls';
import type { NodeConfig } from '../../config/config.js';
import type { Finding, Verdict } from '../../daemon/alarms.js';
import { EXPIRES_SOON_MS } from '../../daemon/tls-files.js';
import { splitAddress } from '../../model/address.js';
import { type Principal, principalOfAltNames, uriOf } from '../../rpc/auth/access.js';
import { isRoot, readCertificates, readPrivateKeys, type TlsMaterial } from '../../rpc/auth/tls-material.js';
import { TlsDoor, TlsIdentity } from '../../rpc/auth/tls.js';
import { type CertificateLine, lineOf } from '../commands/cert.js';

/** Certificates between a node's own and its root, at most: more is a mistake, or a circle. */
const CHAIN_MAX = 8;
const WARN_DAYS = EXPIRES_SOON_MS / 86_400_000;
const RENEW = 'make a new one (seqctl cert, or your own tools) and put it in its place: a running node takes it within 10 s';

/** One side of TLS, as a config or a command names it. */
export interface TlsUse {
  /** The key of the config that it stands under: 'tls', 'tls.peer'; '' for the flags of a command. Findings name it, and never a path. */
  readonly key: string;
  readonly files: { readonly ca: string; readonly cert?: string | undefined; readonly key?: string | undefined };
  /** Whom the certificate must name. Undefined: anybody. */
  readonly owner: Principal | undefined;
  /** Under which others dial it. Undefined: nobody does. */
  readonly host: string | undefined;
}

/** What its files hold. */
export interface TlsTexts {
  readonly ca: string;
  readonly cert: string | undefined;
  readonly key: string | undefined;
  /** Permissions of the key's file. */
  readonly keyMode: number | undefined;
}

/** Every side of TLS that a node has. */
export function tlsUsesOf(config: NodeConfig): TlsUse[] {
  const { tls, role, name } = config;
  if (tls === undefined) return [];
  const use = (key: string, files: TlsUse['files'], address: string | undefined): TlsUse => ({
    key,
    files,
    owner: { role, name },
    host: address === undefined ? undefined : splitAddress(address).host.replace(/^\[(.*)\]$/, '$1'),
  });
  if (config.role === 'alloc') return [use('tls', tls, config.advertise ?? config.listen)];
  return [use('tls', tls, config.advertise), ...(tls.peer === undefined ? [] : [use('tls.peer', tls.peer, config.peerAdvertise)])];
}

type Say = (verdict: Verdict, what: string, todo: string) => void;

/** What is wrong with one side of TLS, each with what to do; one finding that all is well when nothing is. Pure. */
export function judgeTls(use: TlsUse, texts: TlsTexts, nowMs: number): Finding[] {
  const found: Finding[] = [];
  const say: Say = (verdict, what, todo) => void found.push({ check: 'tls', verdict, what, todo });
  const read = (file: 'ca' | 'cert'): X509Certificate[] => {
    const { certificates, problems } = readCertificates(texts[file] ?? '');
    for (const problem of problems) say('fail', `${nameOf(use, file)}: ${problem}`, 'put whole PEM files there, one after the other');
    return certificates.map(({ certificate }) => certificate);
  };
  const roots = read('ca');
  if (roots.length > 0 && !roots.some(isRoot))
    say(
      'fail',
      `${nameOf(use, 'ca')} has no root: others signed all that is in it`,
      'add the one that signed itself, for every way of trust ends there',
    );
  const given = texts.cert === undefined ? [] : read('cert');
  const key = readPrivateKeys(texts.key ?? '');
  // As a node reads the file: the certificate of the key, wherever it stands.
  const own = given.find((one) => isOf(key, one)) ?? given[0];
  const lineFor = (one: X509Certificate, file: string): CertificateLine => lineOf(one, { file: nameOf(use, file), nowMs, warnDays: WARN_DAYS });
  for (const line of [...roots.map((root) => lineFor(root, 'ca')), ...(own === undefined ? [] : [lineFor(own, 'cert')])]) {
    const left =
      line.state === 'ends soon'
        ? `ends on ${line.validTo}, days left: ${line.daysLeft}`
        : `counts from ${line.validFrom} to ${line.validTo}, not now`;
    if (line.state !== 'good') say(line.state === 'ends soon' ? 'warn' : 'fail', `${line.file}: ${line.name ?? line.subject} ${left}`, RENEW);
  }
  if (own !== undefined) {
    judgePair({ own, given, key }, use, say);
    judgeTrust({ own, given, roots }, use, say);
    judgeNames(own, use, say);
  }
  if (((texts.keyMode ?? 0) & 0o007) !== 0)
    say(
      'fail',
      `everybody on this machine can read ${nameOf(use, 'key')}, or change it`,
      'chmod 600, its owner being the user that runs this; then take another key',
    );
  if (found.length > 0) return found;
  const ends =
    own === undefined
      ? 'no certificate of its own'
      : `${uriOf(principalOfAltNames(own.subjectAltName) ?? { role: 'client', name: '' })}, days left: ${lineFor(own, 'cert').daysLeft}`;
  const what = `${use.key === '' ? 'the files of this command' : use.key}: ${ends}; ${roots.length} root${roots.length === 1 ? '' : 's'}`;
  return [{ check: 'tls', verdict: 'ok', what, todo: '' }];
}

/** What no rule above foresaw, in the word of OpenSSL: the files were tried out. Pure. */
export function judgeRehearsal(use: TlsUse, { asCaller, asServer }: Rehearsal): Finding[] {
  const refusals = [
    { word: asCaller, whom: 'who calls with it' },
    // Nobody dials who only runs a command.
    { word: use.host === undefined ? undefined : asServer, whom: 'this node when they dial it' },
  ];
  return refusals.flatMap(({ word, whom }) => {
    if (word === undefined) return [];
    const what = `who has the roots of ${nameOf(use, 'ca')} does not believe ${nameOf(use, 'cert')}, and refuses ${whom}: ${word}`;
    return [{ check: 'tls', verdict: 'fail', what, todo: "have another one made: 'seqctl cert' makes one that is believed" }];
  });
}

/** Findings name the key of the config, or the flag, and never a path. */
function nameOf({ key }: TlsUse, file: string): string {
  return key === '' ? `--${file}` : `${key}.${file}`;
}

type ReadKeys = ReturnType<typeof readPrivateKeys>;

function isOf(read: ReadKeys, one: X509Certificate): boolean {
  return 'keys' in read && read.keys.some(({ key }) => one.checkPrivateKey(key));
}

interface Pair {
  readonly own: X509Certificate;
  readonly given: readonly X509Certificate[];
  readonly key: ReadKeys;
}

function judgePair({ own, given, key }: Pair, use: TlsUse, say: Say): void {
  if ('problem' in key) return say('fail', `${nameOf(use, 'key')}: ${key.problem}`, 'put the private key of the certificate there, as PEM');
  if (!isOf(key, own))
    return say(
      'fail',
      `${nameOf(use, 'key')} is not the key of ${nameOf(use, 'cert')}: it is that of another certificate`,
      'put the two that were made together there',
    );
  if (own === given[0]) return;
  say(
    'warn',
    `the order of the chain in ${nameOf(use, 'cert')} is not the usual one: the certificate of the key is not the first`,
    'seqsvr reads it all the same; other programs want it first, and behind each one the one that signed it',
  );
}

function judgeTrust(
  { own, given, roots }: { readonly own: X509Certificate; readonly given: readonly X509Certificate[]; readonly roots: readonly X509Certificate[] },
  use: TlsUse,
  say: Say,
): void {
  const between = given.filter((one) => one !== own);
  if (isVouchedFor(own, between, roots)) return;
  say(
    'fail',
    `${nameOf(use, 'cert')}: no root in ${nameOf(use, 'ca')} vouches for it`,
    'put the root that signed it there, and what is between them behind the certificate',
  );
}

function judgeNames(own: X509Certificate, use: TlsUse, say: Say): void {
  const owner = principalOfAltNames(own.subjectAltName);
  if (owner === undefined) say('fail', `${nameOf(use, 'cert')} has no URI seqsvr://ROLE/NAME, so its holder is nobody`, 'have one made with it');
  else if (use.owner !== undefined && uriOf(owner) !== uriOf(use.owner))
    say(
      'fail',
      `${nameOf(use, 'cert')} is of ${owner.role} ${owner.name}, this is ${use.owner.role} ${use.owner.name}: stores refuse it`,
      `have one made with the URI ${uriOf(use.owner)}`,
    );
  if (use.host !== undefined && own.checkHost(use.host) === undefined && own.checkIP(use.host) === undefined)
    say(
      'fail',
      `${nameOf(use, 'cert')} does not name ${use.host}, under which others dial this node: they refuse it`,
      `have one made with it (--host ${use.host})`,
    );
}

/** Is there a way from the certificate to a root, each signed by the next? */
function isVouchedFor(own: X509Certificate, between: readonly X509Certificate[], roots: readonly X509Certificate[]): boolean {
  const isBy = (one: X509Certificate, issuer: X509Certificate): boolean => one.checkIssued(issuer) && one.verify(issuer.publicKey);
  let last = own;
  for (let length = 0; length < CHAIN_MAX; length += 1) {
    if (roots.some((root) => isBy(last, root))) return true;
    const next = between.find((issuer) => issuer !== last && isBy(last, issuer));
    if (next === undefined) return false;
    last = next;
  }
  return false;
}

/** What OpenSSL says of a certificate when it is shown, in its own word: 'UNABLE_TO_VERIFY_LEAF_SIGNATURE'. Undefined: it is good. */
export interface Rehearsal {
  /** Shown by who dials. */
  readonly asCaller: string | undefined;
  /** Shown by who serves. */
  readonly asServer: string | undefined;
}

/**
 * A handshake of one side's files with themselves, over no network: whatever would keep a certificate from being believed shows here as it would
 * between two machines. Throws INVALID_ARGUMENT when the files cannot be used.
 */
export async function rehearse(material: Required<TlsMaterial>): Promise<Rehearsal> {
  const identity = new TlsIdentity(material);
  const [callerEnd, serverEnd] = duplexPair();
  let door: TlsDoor | undefined;
  try {
    const asCaller = new Promise<string | undefined>((resolve) => {
      door = new TlsDoor({ identity, isCertificateRequired: true, protocols: ['h2'], admit: () => resolve(undefined), onRefused: resolve });
    });
    door?.take(serverEnd);
    const caller = connect({
      socket: callerEnd,
      secureContext: identity.context,
      ALPNProtocols: ['h2'],
      // Judged below, and by what the certificate is worth alone: whom it names is for others to check.
      rejectUnauthorized: false,
      checkServerIdentity: () => undefined,
    });
    const asServer = new Promise<string | undefined>((resolve) => {
      caller.once('secureConnect', () => resolve(caller.authorized ? undefined : String(caller.authorizationError)));
      caller.on('error', (error) => resolve(error.message));
    });
    return { asCaller: await asCaller, asServer: await asServer };
  } finally {
    door?.close();
    callerEnd.destroy();
    serverEnd.destroy();
  }
}
