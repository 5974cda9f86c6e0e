import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { messageOf, SeqError } from '../../base/errors.js';

/** What one side of a TLS connection has, each as PEM text. */
export interface TlsMaterial {
  /** The roots that it believes: several, one after the other, while they are exchanged. */
  readonly ca: string;
  /** Its own certificate, and those between it and its root. Undefined: it has none, and is known by a token or not at all. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

/** The same as OpenSSL can use it. */
export interface UsableMaterial {
  readonly material: TlsMaterial;
  /** What is wrong with the roots, and with what is beside its own certificate: what could be read counts all the same. */
  readonly problems: readonly string[];
  /** False: no root could be read, so nobody at the other end is ever believed. */
  readonly isBelieving: boolean;
}

/**
 * Puts certificate, key and roots into the form that OpenSSL reads; of what has another form it believes nothing, without a word. A certificate and key
 * that cannot be read, or do not belong together, are left as they are: OpenSSL has the last word. Throws INVALID_ARGUMENT when one of them is missing.
 */
export function usableMaterial({ ca, cert, key }: TlsMaterial): UsableMaterial {
  if ((cert === undefined) !== (key === undefined)) throw refused('a certificate and its key come together, and one of them is missing');
  const { certificates: roots, problems } = readCertificates(ca);
  const isEmpty = !ca.includes('-----BEGIN ');
  const isBelieving = roots.some(({ certificate }) => isRoot(certificate));
  const rootless = isBelieving
    ? []
    : roots.slice(0, 1).map(({ certificate: { subject, issuer } }) => {
        return `no root is in it: ${inLine(subject)} is signed by ${inLine(issuer)}, which is missing`;
      });
  const own = cert === undefined || key === undefined ? undefined : ownMaterial(cert, key);
  // Never an empty text: Node would take that for its own list of public roots.
  const believed = roots.length === 0 ? ca : roots.map(({ text }) => text).join('');
  return {
    material: { ca: believed, ...own?.material },
    problems: [
      ...(isEmpty ? ['the roots hold no certificate'] : [...problems, ...rootless].map((problem) => `the roots: ${problem}`)),
      ...(own?.problems ?? []),
    ],
    isBelieving,
  };
}

/** The certificate of the key comes first, and those that lead to its root behind it. */
function ownMaterial(cert: string, key: string): { readonly material: Pick<TlsMaterial, 'cert' | 'key'>; readonly problems: readonly string[] } {
  const asGiven = (...problems: readonly string[]) => ({ material: { cert, key }, problems });
  // Somebody has none, and says so with an empty text.
  if (cert === '' && key === '') return asGiven();
  const { certificates, problems: found } = readCertificates(cert);
  const problems = found.map((problem) => `the certificate: ${problem}`);
  const read = readPrivateKeys(key);
  if ('problem' in read) return asGiven(`the key: ${read.problem}`);
  const pairs = certificates.flatMap((leaf) => read.keys.filter((own) => leaf.certificate.checkPrivateKey(own.key)).map((own) => ({ leaf, own })));
  const [pair] = pairs;
  if (pair === undefined) return asGiven(...problems, 'the key is that of another certificate');
  const { leaf, own } = pair;
  const chain = leaf === certificates[0] ? certificates : inOrder(leaf, certificates);
  return { material: { cert: chain.map((each) => each.text).join(''), key: own.text }, problems };
}

export interface PemKey {
  readonly key: KeyObject;
  readonly text: string;
}

/** The private keys in a PEM text, at least one, or why there is none: never with a word of the text. */
export function readPrivateKeys(pem: string): { readonly keys: readonly [PemKey, ...PemKey[]] } | { readonly problem: string } {
  const { blocks, problems } = readPem(pem);
  const found = blocks.filter(({ label }) => label.endsWith('PRIVATE KEY'));
  const read = found.map(readPrivateKey);
  const [first, ...others] = read.flatMap((each) => ('problem' in each ? [] : [each]));
  if (first !== undefined) return { keys: [first, ...others] };
  return {
    problem: [...read.flatMap((each) => ('problem' in each ? [each.problem] : [])), ...problems, 'there is no private key in it (PEM)'][0] ?? '',
  };
}

function readPrivateKey({ label, text }: PemBlock): PemKey | { readonly problem: string } {
  if (label.startsWith('ENCRYPTED') || /^Proc-Type: .*ENCRYPTED/m.test(text))
    return {
      problem: "it has a passphrase, which nobody can give here: take it off ('openssl pkey -in KEY -out NEW'), and let only its owner read the file",
    };
  try {
    return { key: createPrivateKey(text), text };
  } catch (cause) {
    return { problem: messageOf(cause) };
  }
}

/** Each certificate before the one that signed it. */
function inOrder(leaf: PemCertificate, certificates: readonly PemCertificate[]): readonly PemCertificate[] {
  const chain = [leaf];
  for (let last = leaf; ; ) {
    const next = certificates.find((each) => !chain.includes(each) && last.certificate.checkIssued(each.certificate));
    if (next === undefined) return [...chain, ...certificates.filter((each) => !chain.includes(each))];
    chain.push(next);
    last = next;
  }
}

function inLine(name: string): string {
  return `'${name.replaceAll('\n', ', ')}'`;
}

export function refused(why: string, cause?: unknown): SeqError {
  return new SeqError('INVALID_ARGUMENT', `TLS: certificate, key and roots must be PEM and belong together: ${why}`, { cause });
}

/** One block of a PEM text, as OpenSSL wants it. */
export interface PemBlock {
  /** 'CERTIFICATE', 'EC PRIVATE KEY', ... */
  readonly label: string;
  /** With its first and last line, and a line end. */
  readonly text: string;
  /** Where it begins, from 1. */
  readonly line: number;
}

/** What a PEM text holds, and why the rest of it could not be read: never with the words of the text, which may be a key. */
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
 * Reads PEM as people copy it: indented, with any line ends, two files joined without a line end between them. OpenSSL takes the same for nothing at
 * all, and says nothing. What stands between blocks is passed over. Pure.
 */
export function readPem(text: string): Pem {
  const blocks: PemBlock[] = [];
  const problems: string[] = [];
  let open: { readonly label: string; readonly line: number; readonly headers: string[]; data: string; isGood: boolean } | undefined;
  const endless = (line: number): void => void problems.push(`the block that begins in line ${line} has no end: is the file whole?`);
  for (const [at, whole] of text
    .replaceAll('\uFEFF', '')
    .split(/\r\n?|\n/)
    .entries()) {
    // Where `cat` joined two files, one line ends a block and begins the next.
    for (const piece of whole.split(/(?<=-----END [A-Z0-9 ]+-----)(?=-----BEGIN )/)) {
      const line = piece.trim();
      const data = line.replaceAll(/\s/g, '');
      const [, edge, label = ''] = /^-----(BEGIN|END) ([A-Z0-9 ]+)-----$/.exec(line) ?? [];
      if (edge === 'BEGIN') {
        if (open !== undefined) endless(open.line);
        open = { label, line: at + 1, headers: [], data: '', isGood: true };
      } else if (edge === 'END' && open?.label === label) {
        if (open.isGood) blocks.push({ label, line: open.line, text: blockOf(open) });
        open = undefined;
      } else if (edge !== undefined || /-----(BEGIN|END) /.test(line)) {
        // The end of a block whose beginning was no good is no second mistake.
        if (open !== undefined || line.includes('-----BEGIN ') || problems.length === 0)
          problems.push(`line ${at + 1}: '-----BEGIN ...-----' and '-----END ...-----' must be there in pairs, each alone in its line`);
        open = undefined;
      } else if (open !== undefined && /^[A-Za-z-]+: /.test(line)) {
        open.headers.push(line);
      } else if (open?.isGood === true && !/^[A-Za-z0-9+/]*={0,2}$/.test(data)) {
        problems.push(`line ${at + 1}: this is not base64`);
        open.isGood = false;
      } else if (open !== undefined) open.data += data;
    }
  }
  if (open !== undefined) endless(open.line);
  return { blocks, problems };
}

/** The certificates of a PEM text, in its order, and what is wrong with the rest. Pure. */
export function readCertificates(text: string): { readonly certificates: readonly PemCertificate[]; readonly problems: readonly string[] } {
  const { blocks, problems } = readPem(text);
  const found = blocks.filter(({ label }) => label.endsWith('CERTIFICATE'));
  const certificates: PemCertificate[] = [];
  const unreadable: string[] = [];
  for (const block of found) {
    try {
      certificates.push({ certificate: new X509Certificate(block.text), text: block.text });
    } catch (error) {
      unreadable.push(`the certificate that begins in line ${block.line} cannot be read: ${messageOf(error)}`);
    }
  }
  const others = blocks.map(({ label }) => label).join(', ');
  const none = found.length > 0 || problems.length > 0 ? [] : [`there is no certificate in it (PEM)${others === '' ? '' : `, but: ${others}`}`];
  return { certificates, problems: [...problems, ...unreadable, ...none] };
}

/** Is it signed by itself? Every way of trust ends at such a one. Goes by the names alone, as those who look for the signer do. */
export function isRoot({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer;
}

function blockOf({ label, headers, data }: { readonly label: string; readonly headers: readonly string[]; readonly data: string }): string {
  const lines = data.match(new RegExp(`.{1,${LINE_LENGTH}}`, 'g')) ?? [];
  // A blank line ends the headers of a key with a passphrase (RFC 1421).
  const head = headers.length === 0 ? [] : [...headers, ''];
  return [`-----BEGIN ${label}-----`, ...head, ...lines, `-----END ${label}-----`, ''].join('\n');
}
