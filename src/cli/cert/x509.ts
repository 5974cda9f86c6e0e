// Must be imported BEFORE @peculiar/x509, which needs it at load time.
import 'reflect-metadata';
import { KeyObject, webcrypto, X509Certificate as NodeCertificate } from 'node:crypto';
import { isIP } from 'node:net';
import * as x509 from '@peculiar/x509';
import { dateOf } from '../../base/clock.ts';
import { invalid, show } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import { type Principal, uriOf } from '../../rpc/auth/access.ts';
import { chainFrom, isRoot, readCertificates, readPrivateKeys, showName } from '../../rpc/auth/tls-material.ts';
import { rejectedUses, tryHandshake } from './handshake.ts';

/** A certificate and its private key, both PEM. */
export interface KeyedCertificate {
  readonly cert: string;
  readonly key: string;
}

/** The validity period of a certificate, in ms since 1970. */
export interface Validity {
  readonly fromMs: number;
  readonly toMs: number;
}

export interface LeafRequest {
  /** The issuer: a root CA, or an intermediate CA followed by its chain. */
  readonly ca: KeyedCertificate;
  readonly principal: Principal;
  /** The DNS names and IP addresses at which the node is dialled. A client needs none. */
  readonly hosts: readonly string[];
  /** Nodes get serverAuth and clientAuth. Clients get only clientAuth, so that they cannot impersonate a server. */
  readonly isServer: boolean;
  /** A certificate whose subject, names and usages are kept. Its names replace `hosts`. */
  readonly renews?: NodeCertificate;
  readonly validity: Validity;
  readonly random: Random;
}

const P256 = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
/** Signing algorithms by OpenSSL curve name. */
const CURVES: Readonly<Record<string, typeof P256>> = {
  prime256v1: P256,
  secp384r1: { name: 'ECDSA', namedCurve: 'P-384', hash: 'SHA-384' },
  secp521r1: { name: 'ECDSA', namedCurve: 'P-521', hash: 'SHA-512' },
};

/** Creates a self-signed P-256 root CA that can sign leaf certificates but no intermediate CAs. */
export async function makeCa(options: {
  readonly name: string;
  readonly validity: Validity;
  readonly random: Random;
}): Promise<KeyedCertificate> {
  const keys = await makeKeys();
  const name = new x509.Name([{ CN: [{ utf8String: options.name }] }]);
  const certificate = await x509.X509CertificateGenerator.create({
    ...serialAndValidity(options),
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
  return { cert: pemOf(certificate), key: keyPemOf(keys.privateKey) };
}

/**
 * Creates a leaf certificate and has OpenSSL verify it for each of its uses, under the certificates in `ca`. Throws
 * INVALID_ARGUMENT as makeLeaf() does, or if a constraint or the validity period of a CA rules the certificate out.
 */
export async function issueLeaf(request: LeafRequest): Promise<KeyedCertificate> {
  const leaf = await makeLeaf(request);
  const { certificates } = readCertificates(request.ca.cert);
  const chain = certificates.slice(0, 1).flatMap((signer) => chainFrom(signer, certificates));
  // Trust only the top of the chain, so that the constraints of every CA apply. The root itself may be absent.
  const result = await tryHandshake({ ...leaf, ca: chain.at(-1)?.text ?? '' }, { allowPartialTrustChain: true });
  const [use] = rejectedUses(result, request);
  if (use === undefined) return leaf;
  const names = [...request.hosts, uriOf(request.principal)].join(', ');
  throw invalid(`nothing was written: under this CA, OpenSSL would reject the certificate for ${names} as ${use}`);
}

/**
 * Creates a leaf certificate, followed by any intermediates. Throws INVALID_ARGUMENT if `ca` is not a CA or does not
 * match its key, or if a host is invalid.
 */
export async function makeLeaf({
  ca,
  principal,
  hosts,
  isServer,
  renews,
  validity,
  random,
}: LeafRequest): Promise<KeyedCertificate> {
  const signer = await readCa(ca);
  const keys = await makeKeys();
  const old = renews && new x509.X509Certificate(renews.raw);
  const names = [...hosts.map(altNameOf), { type: 'url' as const, value: uriOf(principal) }];
  const certificate = await x509.X509CertificateGenerator.create({
    ...serialAndValidity({ validity, random }),
    subject: old?.subjectName ?? new x509.Name([{ CN: [{ utf8String: principal.name }] }]),
    issuer: signer.name,
    publicKey: keys.publicKey,
    signingKey: signer.key,
    signingAlgorithm: signer.algorithm,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      ...usagesOf(isServer, old),
      old?.getExtension(x509.SubjectAlternativeNameExtension) ?? new x509.SubjectAlternativeNameExtension(names),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
      // Copy the issuer's key identifier exactly, or verifiers cannot build the chain.
      ...(signer.keyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(signer.keyId)]),
    ],
  });
  return { cert: pemOf(certificate) + signer.intermediates, key: keyPemOf(keys.privateKey) };
}

/** The usages of `old`, and those that the role needs. A certificate without one of these extensions allows all. */
function usagesOf(isServer: boolean, old: x509.X509Certificate | undefined): x509.Extension[] {
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage;
  const { digitalSignature } = x509.KeyUsageFlags;
  const basic = old?.getExtension(x509.KeyUsagesExtension);
  const extended = old?.getExtension(x509.ExtendedKeyUsageExtension);
  const purposes = new Set([...(extended?.usages ?? []), ...(isServer ? [serverAuth] : []), clientAuth]);
  return [
    new x509.KeyUsagesExtension((basic?.usages ?? digitalSignature) | digitalSignature, true),
    new x509.ExtendedKeyUsageExtension([...purposes], extended?.critical),
  ].filter(({ type }) => old?.getExtension(type) !== null);
}

/** Names what a certificate has, and its renewal lacks. */
export function droppedFrom(old: NodeCertificate, renewed: KeyedCertificate): string[] {
  const kept = new x509.X509Certificate(renewed.cert);
  const lost = new x509.X509Certificate(old.raw).extensions.filter(({ type }) => kept.getExtension(type) === null);
  const keyType = old.publicKey.asymmetricKeyDetails?.namedCurve ?? old.publicKey.asymmetricKeyType;
  const key = keyType === 'prime256v1' ? [] : [`its key type ${keyType} (now P-256)`];
  return [...key, ...lost.map(({ type }) => `the extension ${type}`)];
}

function serialAndValidity({ validity, random }: { readonly validity: Validity; readonly random: Random }) {
  // The serial number has 120 random bits. The leading 01 keeps it positive.
  return {
    serialNumber: `01${random.id128().slice(2)}`,
    notBefore: dateOf(validity.fromMs),
    notAfter: dateOf(validity.toMs),
  };
}

interface Signer {
  readonly name: x509.Name;
  readonly key: webcrypto.CryptoKey;
  readonly algorithm: { readonly name: string; readonly hash?: string };
  /** The subject key identifier in hex, or `undefined` if the certificate has none. */
  readonly keyId: string | undefined;
  /** The chain from the signer up to but excluding the root, as PEM. '' if the signer is the root. */
  readonly intermediates: string;
}

async function readCa({ cert, key }: KeyedCertificate): Promise<Signer> {
  const { certificates, problems } = readCertificates(cert);
  const [issuer] = certificates;
  if (issuer === undefined || problems.length > 0)
    throw invalid(`the root's certificate must be PEM: ${problems.join('; ')}`);
  const found = readPrivateKeys(key);
  if ('problem' in found) throw invalid(`the root's key must be PEM: ${found.problem}`);
  const [{ key: signer }] = found.keys;
  if (!issuer.certificate.ca)
    throw invalid(
      'the certificate to sign with must be a root or intermediate CA whose key usage allows signing certificates',
    );
  if (showName(issuer.certificate.subject) === '')
    throw invalid('the certificate to sign with must have a subject, which names the issuer');
  if (!issuer.certificate.checkPrivateKey(signer))
    throw invalid("the root's certificate and key do not belong together");
  const parsed = new x509.X509Certificate(issuer.certificate.raw);
  const intermediates = certificates.filter(({ certificate }) => !isRoot(certificate));
  return {
    name: parsed.subjectName,
    ...(await signingKeyOf(signer)),
    keyId: parsed.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId,
    intermediates: intermediates.map(({ text }) => text).join(''),
  };
}

async function signingKeyOf(key: KeyObject): Promise<Pick<Signer, 'key' | 'algorithm'>> {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  const algorithm =
    type === 'rsa'
      ? { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
      : type === 'ed25519'
        ? { name: 'Ed25519' }
        : CURVES[details?.namedCurve ?? ''];
  if (algorithm === undefined)
    throw invalid(`the root's key must be RSA, P-256, P-384, P-521 or Ed25519, got ${details?.namedCurve ?? type}`);
  const der = key.export({ type: 'pkcs8', format: 'der' });
  return { algorithm, key: await webcrypto.subtle.importKey('pkcs8', der, algorithm, false, ['sign']) };
}

function makeKeys(): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(P256, true, ['sign', 'verify']);
}

function pemOf(certificate: x509.X509Certificate): string {
  return new NodeCertificate(Buffer.from(certificate.rawData)).toString();
}

function keyPemOf(key: webcrypto.CryptoKey): string {
  return KeyObject.from(key).export({ type: 'pkcs8', format: 'pem' });
}

/** Returns the subjectAltName entry for a host. Throws INVALID_ARGUMENT if the host is invalid. */
function altNameOf(host: string): { readonly type: 'ip' | 'dns'; readonly value: string } {
  if (isIP(host) === 4) return { type: 'ip', value: host };
  // URL normalises an IPv6 address to hex groups, even if it ends in dotted IPv4 notation.
  if (isIP(host) === 6) return { type: 'ip', value: new URL(`http://[${host}]`).hostname.slice(1, -1) };
  if (!/^(\*\.)?[A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?$/.test(host))
    throw invalid(`a host must be a name or an address, got ${show(host)}: ${faultOf(host)}`);
  return { type: 'dns', value: host };
}

/** Says why a certificate cannot hold this host name (RFC 5280, 4.2.1.6). */
function faultOf(host: string): string {
  if (host.includes('_'))
    return (
      'a name in a certificate must not contain an underscore (RFC 5280); ' +
      "use the IP address, or a name with '-' instead"
    );
  if (/[:/[]/.test(host)) return 'give the host alone, without a port, a scheme or brackets';
  if (/\P{ASCII}/u.test(host)) return 'write an international name in its ASCII form, which begins with xn--';
  return "a name must have 1 to 253 letters, digits, '-' and '.', and begin and end with a letter or a digit";
}
