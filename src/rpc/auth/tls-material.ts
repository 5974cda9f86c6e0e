import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { messageOf, SeqError } from '../../base/errors.ts';

/** The maximum length of a certificate chain. A longer one is a misconfiguration or a cycle. */
const CHAIN_MAX = 8;

/** The credentials of one side of a TLS connection, as PEM text. */
export interface TlsMaterial {
  /** The trusted root certificates. There are several during a CA rotation. */
  readonly ca: string;
  /** This side's certificate and intermediates. `undefined` if it uses a token or is anonymous. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** TLS material in a form that OpenSSL accepts. */
export interface UsableMaterial {
  readonly material: TlsMaterial;
  /** The defects that were found. The readable parts are used regardless. */
  readonly problems: readonly string[];
  /** False if no root could be read, in which case no peer can be verified. */
  readonly hasRoot: boolean;
}

/**
 * Normalizes certificate, key and roots, because OpenSSL silently ignores badly formatted PEM. An unreadable or
 * mismatched certificate and key are passed on unchanged for OpenSSL to judge. Throws INVALID_ARGUMENT if only one of
 * the two is given.
 */
export function usableMaterial({ ca, cert, key }: TlsMaterial): UsableMaterial {
  if ((cert === undefined) !== (key === undefined))
    throw invalidMaterial('a certificate and its key must both be given, but one of them is missing');
  const { certificates: roots, problems } = readCertificates(ca);
  const isEmpty = !ca.includes('-----BEGIN ');
  const hasRoot = roots.some(({ certificate }) => isRoot(certificate));
  const rootless = hasRoot
    ? []
    : roots.slice(0, 1).map(({ certificate: { subject, issuer } }) => {
        return `no root certificate found: '${showName(subject)}' is signed by '${showName(issuer)}', which is missing`;
      });
  const own = cert === undefined || key === undefined ? undefined : ownMaterial(cert, key);
  // Never reduce the roots to an empty string, because Node would then trust its built-in public roots.
  const trusted = roots.length === 0 ? ca : roots.map(({ text }) => text).join('');
  return {
    material: { ca: trusted, ...own?.material },
    problems: [
      ...(isEmpty
        ? ['the CA file contains no certificate']
        : [...problems, ...rootless].map((problem) => `CA file: ${problem}`)),
      ...(own?.problems ?? []),
    ],
    hasRoot,
  };
}

/** Puts the certificate that matches the key first, followed by its chain. */
function ownMaterial(
  cert: string,
  key: string,
): { readonly material: Pick<TlsMaterial, 'cert' | 'key'>; readonly problems: readonly string[] } {
  const asGiven = (...problems: readonly string[]) => ({ material: { cert, key }, problems });
  // Empty strings mean that there is no certificate.
  if (cert === '' && key === '') return asGiven();
  const { certificates, problems: found } = readCertificates(cert);
  const problems = found.map((problem) => `certificate file: ${problem}`);
  const read = readPrivateKeys(key);
  if ('problem' in read) return asGiven(`key file: ${read.problem}`);
  const pairs = certificates.flatMap((leaf) =>
    read.keys.filter((own) => leaf.certificate.checkPrivateKey(own.key)).map((own) => ({ leaf, own })),
  );
  const [pair] = pairs;
  if (pair === undefined) return asGiven(...problems, 'the private key does not match the certificate');
  const { leaf, own } = pair;
  const chain = leaf === certificates[0] ? certificates : orderChain(leaf, certificates);
  return { material: { cert: chain.map((each) => each.text).join(''), key: own.text }, problems };
}

export interface PemKey {
  readonly key: KeyObject;
  readonly text: string;
}

/** Returns the private keys in a PEM text, or the reason why there is none. The reason never quotes the text. */
export function readPrivateKeys(
  pem: string,
): { readonly keys: readonly [PemKey, ...PemKey[]] } | { readonly problem: string } {
  const { blocks, problems } = readPem(pem);
  const found = blocks.filter(({ label }) => label.endsWith('PRIVATE KEY'));
  const read = found.map(readPrivateKey);
  const [first, ...others] = read.flatMap((each) => ('problem' in each ? [] : [each]));
  if (first !== undefined) return { keys: [first, ...others] };
  return {
    problem:
      [
        ...read.flatMap((each) => ('problem' in each ? [each.problem] : [])),
        ...problems,
        'no PEM private key found',
      ][0] ?? '',
  };
}

function readPrivateKey({ label, text }: PemBlock): PemKey | { readonly problem: string } {
  if (label.startsWith('ENCRYPTED') || /^Proc-Type: .*ENCRYPTED/m.test(text))
    return {
      problem:
        'it has a passphrase, which is not supported: ' +
        "remove it with 'openssl pkey -in KEY -out NEW', and make the file readable only by its owner",
    };
  try {
    return { key: createPrivateKey(text), text };
  } catch (cause) {
    return { problem: messageOf(cause) };
  }
}

/** Orders a chain so that each certificate precedes its issuer. */
function orderChain(leaf: PemCertificate, certificates: readonly PemCertificate[]): readonly PemCertificate[] {
  const chain = chainFrom(leaf, certificates);
  return [...chain, ...certificates.filter((each) => !chain.includes(each))];
}

/** Returns `first`, its issuer, that one's issuer and so on, as far as `certificates` has them. */
export function chainFrom(first: PemCertificate, certificates: readonly PemCertificate[]): readonly PemCertificate[] {
  const chain = [first];
  for (let last = first; !isRoot(last.certificate);) {
    const next = certificates.find((each) => !chain.includes(each) && last.certificate.checkIssued(each.certificate));
    if (next === undefined) break;
    chain.push(next);
    last = next;
  }
  return chain;
}

/**
 * Formats a subject or an issuer on one line. Node gives `undefined` for an empty name, although its types say string.
 */
export function showName(name: string | undefined): string {
  return name?.replaceAll('\n', ', ') ?? '';
}

export function invalidMaterial(reason: string, cause?: unknown): SeqError {
  return new SeqError('INVALID_ARGUMENT', `invalid TLS credentials: ${reason}`, { cause });
}

/** One PEM block, formatted as OpenSSL expects. */
export interface PemBlock {
  /** 'CERTIFICATE', 'EC PRIVATE KEY', ... */
  readonly label: string;
  /** Includes the BEGIN and END lines and a final newline. */
  readonly text: string;
  /** The number of the BEGIN line, counted from 1. */
  readonly line: number;
}

/**
 * The readable blocks of a PEM text and the problems with the rest. Problems never quote the text, which may be a key.
 */
export interface Pem {
  readonly blocks: readonly PemBlock[];
  readonly problems: readonly string[];
}

export interface PemCertificate {
  readonly certificate: X509Certificate;
  readonly text: string;
}

const LINE_LENGTH = 64;

/**
 * Parses PEM leniently. Accepts indentation, any line endings and files concatenated without a newline, which OpenSSL
 * silently treats as empty. Skips text between blocks.
 */
export function readPem(text: string): Pem {
  const blocks: PemBlock[] = [];
  const problems: string[] = [];
  let open:
    | { readonly label: string; readonly line: number; readonly headers: string[]; data: string; isValid: boolean }
    | undefined;
  const reportUnterminated = (line: number): void =>
    void problems.push(`the block at line ${line} has no END line; the file may be truncated`);
  for (const [at, whole] of text
    .replaceAll('\uFEFF', '')
    .split(/\r\n?|\n/)
    .entries()) {
    // If `cat` joined two files, one line ends a block and begins the next.
    for (const piece of whole.split(/(?<=-----END [A-Z0-9 ]+-----)(?=-----BEGIN )/)) {
      const line = piece.trim();
      const data = line.replaceAll(/\s/g, '');
      const [, boundary, label = ''] = /^-----(BEGIN|END) ([A-Z0-9 ]+)-----$/.exec(line) ?? [];
      if (boundary === 'BEGIN') {
        if (open !== undefined) reportUnterminated(open.line);
        open = { label, line: at + 1, headers: [], data: '', isValid: true };
      } else if (boundary === 'END' && open?.label === label) {
        if (open.isValid) blocks.push({ label, line: open.line, text: blockOf(open) });
        open = undefined;
      } else if (boundary !== undefined || /-----(BEGIN|END) /.test(line)) {
        // Do not report the END line of a block whose BEGIN line was already reported.
        if (open !== undefined || line.includes('-----BEGIN ') || problems.length === 0)
          problems.push(
            `line ${at + 1}: '-----BEGIN ...-----' and '-----END ...-----' must come in pairs, each on its own line`,
          );
        open = undefined;
      } else if (open !== undefined && /^[A-Za-z-]+: /.test(line)) {
        open.headers.push(line);
      } else if (open?.isValid === true && !/^[A-Za-z0-9+/]*={0,2}$/.test(data)) {
        problems.push(`line ${at + 1}: invalid base64`);
        open.isValid = false;
      } else if (open !== undefined) open.data += data;
    }
  }
  if (open !== undefined) reportUnterminated(open.line);
  return { blocks, problems };
}

/** Returns the certificates of a PEM text in order, and the problems with the rest. */
export function readCertificates(text: string): {
  readonly certificates: readonly PemCertificate[];
  readonly problems: readonly string[];
} {
  const { blocks, problems } = readPem(text);
  const found = blocks.filter(({ label }) => label.endsWith('CERTIFICATE'));
  const certificates: PemCertificate[] = [];
  const unreadable: string[] = [];
  for (const block of found) {
    try {
      certificates.push({ certificate: new X509Certificate(block.text), text: block.text });
    } catch (error) {
      unreadable.push(`the certificate at line ${block.line} cannot be read: ${messageOf(error)}`);
    }
  }
  const others = blocks.map(({ label }) => label).join(', ');
  const none =
    found.length > 0 || problems.length > 0
      ? []
      : [`no PEM certificate found${others === '' ? '' : `, only ${others}`}`];
  return { certificates, problems: [...problems, ...unreadable, ...none] };
}

/** True if a chain of valid signatures leads from the certificate to one of the roots. */
export function chainsToRoot(
  leaf: X509Certificate,
  intermediates: readonly X509Certificate[],
  roots: readonly X509Certificate[],
): boolean {
  const isIssuedBy = (one: X509Certificate, issuer: X509Certificate): boolean =>
    one.checkIssued(issuer) && one.verify(issuer.publicKey);
  let last = leaf;
  for (let length = 0; length < CHAIN_MAX; length += 1) {
    if (roots.some((root) => isIssuedBy(last, root))) return true;
    const next = intermediates.find((issuer) => issuer !== last && isIssuedBy(last, issuer));
    if (next === undefined) return false;
    last = next;
  }
  return false;
}

/** Whether a certificate is valid for a host name or an IP address. */
export function namesHost(certificate: X509Certificate, host: string): boolean {
  return (isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) !== undefined;
}

/** Whether a certificate is self-signed and can end a trust chain. Compares names only, as issuer lookup does. */
export function isRoot({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer;
}

function blockOf({
  label,
  headers,
  data,
}: {
  readonly label: string;
  readonly headers: readonly string[];
  readonly data: string;
}): string {
  const lines = data.match(new RegExp(`.{1,${LINE_LENGTH}}`, 'g')) ?? [];
  // A blank line ends the headers of a key with a passphrase (RFC 1421).
  const head = headers.length === 0 ? [] : [...headers, ''];
  return [`-----BEGIN ${label}-----`, ...head, ...lines, `-----END ${label}-----`, ''].join('\n');
}
