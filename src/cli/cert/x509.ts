// Before the library, which asks for it when it is loaded.
import 'reflect-metadata';
import { KeyObject, webcrypto, X509Certificate as NodeCertificate } from 'node:crypto';
import { isIP } from 'node:net';
import * as x509 from '@peculiar/x509';
import { dateOf } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import { type Principal, uriOf } from '../../rpc/auth/access.js';
import { isRoot, readCertificates, readPrivateKeys } from '../../rpc/auth/tls-material.js';

/** A certificate and its private key, both PEM. */
export interface KeyedCertificate {
  readonly cert: string;
  readonly key: string;
}

/** From when to when it counts, ms since 1970. */
export interface Validity {
  readonly fromMs: number;
  readonly toMs: number;
}

export interface LeafRequest {
  /** The one to sign with: a root, or what a root has signed to sign others, with those between the two behind it. */
  readonly ca: KeyedCertificate;
  readonly principal: Principal;
  /** The hosts under which others dial it: names and addresses. A client needs none. */
  readonly hosts: readonly string[];
  /** A node serves and dials; a client only dials, so that its certificate can never pass for a server's. */
  readonly isServer: boolean;
  readonly validity: Validity;
  readonly random: Random;
}

const P256 = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
/** How a key signs, by what OpenSSL calls its curve. */
const CURVES: Readonly<Record<string, typeof P256>> = {
  prime256v1: P256,
  secp384r1: { name: 'ECDSA', namedCurve: 'P-384', hash: 'SHA-384' },
  secp521r1: { name: 'ECDSA', namedCurve: 'P-521', hash: 'SHA-512' },
};

/** A root of its own making, P-256, that signs leaves and no other roots. */
export async function makeCa(options: { readonly name: string; readonly validity: Validity; readonly random: Random }): Promise<KeyedCertificate> {
  const keys = await makeKeys();
  const name = new x509.Name([{ CN: [{ utf8String: options.name }] }]);
  const certificate = await x509.X509CertificateGenerator.create({
    ...commonOf(options),
    subject: name,
    issuer: name,
    publicKey: keys.publicKey,
    signingKey: keys.privateKey,
    signingAlgorithm: P256,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return { cert: pemOf(certificate), key: textOf(keys.privateKey) };
}

/** With the certificates between it and its root. Throws INVALID_ARGUMENT when `ca` may not sign or is not with its key, or a host is none. */
export async function makeLeaf({ ca, principal, hosts, isServer, validity, random }: LeafRequest): Promise<KeyedCertificate> {
  const signer = await readCa(ca);
  const keys = await makeKeys();
  const names = [...hosts.map(hostName), { type: 'url' as const, value: uriOf(principal) }];
  const certificate = await x509.X509CertificateGenerator.create({
    ...commonOf({ validity, random }),
    subject: new x509.Name([{ CN: [{ utf8String: principal.name }] }]),
    issuer: signer.name,
    publicKey: keys.publicKey,
    signingKey: signer.key,
    signingAlgorithm: signer.algorithm,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([...(isServer ? [x509.ExtendedKeyUsage.serverAuth] : []), x509.ExtendedKeyUsage.clientAuth]),
      new x509.SubjectAlternativeNameExtension(names),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      // Word for word as the signer has it: another one, and nobody finds the way to it.
      ...(signer.keyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(signer.keyId)]),
    ],
  });
  return { cert: pemOf(certificate) + signer.between, key: textOf(keys.privateKey) };
}

function commonOf({ validity, random }: { readonly validity: Validity; readonly random: Random }) {
  // 1 in front: never 0, never negative, and drawn from 2^120.
  return { serialNumber: `01${random.id128().slice(2)}`, notBefore: dateOf(validity.fromMs), notAfter: dateOf(validity.toMs) };
}

interface Signer {
  readonly name: x509.Name;
  readonly key: webcrypto.CryptoKey;
  readonly algorithm: { readonly name: string; readonly hash?: string };
  /** Hexadecimal. Undefined: its certificate has none. */
  readonly keyId: string | undefined;
  /** What others need to find the way from it to its root, PEM: '' when it is the root. */
  readonly between: string;
}

async function readCa({ cert, key }: KeyedCertificate): Promise<Signer> {
  const { certificates, problems } = readCertificates(cert);
  const [own] = certificates;
  if (own === undefined || problems.length > 0) throw invalid(`the root's certificate must be PEM: ${problems.join('; ')}`);
  const found = readPrivateKeys(key);
  if ('problem' in found) throw invalid(`the root's key must be PEM: ${found.problem}`);
  const [{ key: signer }] = found.keys;
  if (!own.certificate.ca) throw invalid('the certificate to sign with must be a root, and is none');
  if (!own.certificate.checkPrivateKey(signer)) throw invalid("the root's certificate and key do not belong together");
  const parsed = new x509.X509Certificate(own.certificate.raw);
  const between = certificates.filter(({ certificate }) => !isRoot(certificate));
  return {
    name: parsed.subjectName,
    ...(await signingKeyOf(signer)),
    keyId: parsed.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId,
    between: between.map(({ text }) => text).join(''),
  };
}

async function signingKeyOf(key: KeyObject): Promise<Pick<Signer, 'key' | 'algorithm'>> {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  const algorithm =
    type === 'rsa' ? { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' } : type === 'ed25519' ? { name: 'Ed25519' } : CURVES[details?.namedCurve ?? ''];
  if (algorithm === undefined) throw invalid(`the root's key must be RSA, P-256, P-384, P-521 or Ed25519, got ${details?.namedCurve ?? type}`);
  const der = key.export({ type: 'pkcs8', format: 'der' });
  return { algorithm, key: await webcrypto.subtle.importKey('pkcs8', der, algorithm, false, ['sign']) };
}

function makeKeys(): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(P256, true, ['sign', 'verify']);
}

function pemOf(certificate: x509.X509Certificate): string {
  return new NodeCertificate(Buffer.from(certificate.rawData)).toString();
}

function textOf(key: webcrypto.CryptoKey): string {
  return KeyObject.from(key).export({ type: 'pkcs8', format: 'pem' }).toString();
}

/** An entry of subjectAltName. Throws INVALID_ARGUMENT. */
function hostName(host: string): { readonly type: 'ip' | 'dns'; readonly value: string } {
  if (isIP(host) === 4) return { type: 'ip', value: host };
  // A URL has the groups of an IPv6 address in hexadecimal, also where it was written with an IPv4 address at its end.
  if (isIP(host) === 6) return { type: 'ip', value: new URL(`http://[${host}]`).hostname.slice(1, -1) };
  if (!/^(\*\.)?[A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?$/.test(host)) throw invalid(`a host must be a name or an address, got '${host}'`);
  return { type: 'dns', value: host };
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
