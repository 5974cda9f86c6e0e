import { execFileSync, spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemRandom as random } from '../../../../src/base/random.ts';
import { type KeyedCertificate, makeCa, makeLeaf } from '../../../../src/cli/cert/x509.ts';
import { tryHandshake } from '../../../../src/cli/cert/handshake.ts';
import { readPemFile } from '../../../../src/daemon/tls-files.ts';
import { DAY_MS, nowMs } from '../../../harness/fixtures/certificates.ts';
import { errorOf } from '../../rpc/fixture.ts';
import { skip } from '../../../harness/skip.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const validity = { fromMs: nowMs - DAY_MS, toMs: nowMs + DAY_MS };

describe('certificate interoperability with OpenSSL', () => {
  const folder = temporaryFolder();
  before(function () {
    if (spawnSync('openssl', ['version']).error === undefined) return;
    skip(this, 'openssl is not installed');
  });
  const openssl = (...args: readonly string[]): string =>
    execFileSync('openssl', args, { cwd: folder, encoding: 'utf8', stdio: 'pipe' });
  const write = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text);
    return name;
  };
  const read = (name: string): string => readPemFile(join(folder, name));

  /** Throws unless OpenSSL believes it for both purposes, and both ends of a connection do. */
  async function check(ca: string, { cert, key }: KeyedCertificate, ...strictness: readonly string[]): Promise<void> {
    write('root.pem', ca);
    write('leaf.pem', cert);
    for (const purpose of ['sslserver', 'sslclient'])
      expect(
        openssl(
          'verify',
          ...strictness,
          '-purpose',
          purpose,
          '-CAfile',
          'root.pem',
          '-untrusted',
          'leaf.pem',
          'leaf.pem',
        ),
      ).to.equal('leaf.pem: OK\n');
    expect(await tryHandshake({ ca, cert, key })).to.deep.equal({ asCaller: undefined, asServer: undefined });
  }

  const EC = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256'];
  const leafOf = (ca: KeyedCertificate): Promise<KeyedCertificate> =>
    makeLeaf({
      ca,
      principal: { role: 'store', name: 's1' },
      hosts: ['s1.example', '10.0.0.1', '::ffff:10.0.0.1'],
      isServer: true,
      validity,
      random,
    });

  it('makeLeaf passes strict verification when signed by a root from makeCa', async () => {
    const ca = await makeCa({ name: 'ours', validity, random });
    await check(ca.cert, await leafOf(ca), '-x509_strict');
  });

  /** A root as an administrator makes one, and what else its command line has. */
  const roots: readonly [string, readonly string[]][] = [
    ['P-256', ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-subj', '/CN=root']],
    [
      'P-384, with a long name',
      [
        '-newkey',
        'ec',
        '-pkeyopt',
        'ec_paramgen_curve:P-384',
        '-subj',
        '/C=CH/ST=Zürich/O=Acme, Inc. + "Co"/OU=IT/CN=Root CA 1',
        '-utf8',
      ],
    ],
    ['P-521', ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-521', '-subj', '/O=Acme/CN=root']],
    ['RSA', ['-newkey', 'rsa:2048', '-subj', '/DC=example/DC=acme/CN=root/emailAddress=it@acme.example']],
    ['Ed25519', ['-newkey', 'ed25519', '-subj', '/CN=root']],
    [
      'with a key id that is no hash of the key',
      [
        '-newkey',
        'ed25519',
        '-subj',
        '/CN=root',
        '-addext',
        'subjectKeyIdentifier=00010203',
        '-addext',
        'authorityKeyIdentifier=none',
      ],
    ],
    [
      'RSA, without a key id',
      [
        '-newkey',
        'rsa:2048',
        '-subj',
        '/CN=root',
        '-addext',
        'subjectKeyIdentifier=none',
        '-addext',
        'authorityKeyIdentifier=none',
      ],
    ],
  ];
  for (const [kind, args] of roots) {
    it(`makeLeaf passes verification when signed by an OpenSSL root: ${kind}`, async function () {
      if (/ed25519|=none/.test(args.join()) && openssl('version').startsWith('LibreSSL'))
        skip(this, 'LibreSSL cannot create such a root');
      openssl('req', '-x509', '-nodes', '-days', '30', '-keyout', 'ca.key', '-out', 'ca.crt', ...args);
      const own = await leafOf({ cert: read('ca.crt'), key: read('ca.key') });
      await check(read('ca.crt'), own);
      expect(new X509Certificate(own.cert).issuer).to.equal(new X509Certificate(read('ca.crt')).subject);
    });
  }

  it('makeLeaf includes the chain and passes verification when signed by an intermediate CA', async () => {
    openssl('req', '-x509', '-nodes', '-days', '30', ...EC, '-subj', '/CN=root', '-keyout', 'ca.key', '-out', 'ca.crt');
    openssl('req', '-nodes', ...EC, '-subj', '/CN=issuing', '-keyout', 'sub.key', '-out', 'sub.csr');
    write(
      'sub.ext',
      'basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n' +
        'subjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid\n',
    );
    openssl(
      'x509',
      '-req',
      '-in',
      'sub.csr',
      '-CA',
      'ca.crt',
      '-CAkey',
      'ca.key',
      '-CAcreateserial',
      '-days',
      '20',
      '-extfile',
      'sub.ext',
      '-out',
      'sub.crt',
    );
    const own = await leafOf({ cert: read('sub.crt') + read('ca.crt'), key: read('sub.key') });
    expect(own.cert.match(/BEGIN/g)).to.have.length(2);
    await check(read('ca.crt'), own);
  });

  it('readPemFile reads DER and UTF-16 files, and rejects a .pfx file with a conversion hint', () => {
    openssl('req', '-x509', '-nodes', ...EC, '-subj', '/CN=root', '-keyout', 'ca.key', '-out', 'ca.crt');
    openssl('x509', '-in', 'ca.crt', '-outform', 'DER', '-out', 'ca.cer');
    openssl('pkey', '-in', 'ca.key', '-outform', 'DER', '-out', 'key.der');
    expect(read('ca.cer')).to.equal(read('ca.crt'));
    expect(read('key.der')).to.equal(read('ca.key'));
    writeFileSync(join(folder, 'wide.crt'), `\uFEFF${read('ca.crt')}`, 'utf16le');
    expect(read('wide.crt')).to.equal(read('ca.crt'));
    openssl('pkcs12', '-export', '-in', 'ca.crt', '-inkey', 'ca.key', '-passout', 'pass:', '-out', 'ca.pfx');
    expect(() => read('ca.pfx')).to.throw(
      "ca.pfx' is neither PEM nor a certificate or key in DER; convert a .pfx file with 'openssl pkcs12",
    );
  });

  it('makeLeaf rejects a CA key that has a passphrase, and reports that as the cause', async () => {
    openssl(
      'req',
      '-x509',
      ...EC,
      '-subj',
      '/CN=root',
      '-passout',
      'pass:secret',
      '-keyout',
      'ca.key',
      '-out',
      'ca.crt',
    );
    openssl('ec', '-in', 'ca.key', '-passin', 'pass:secret', '-aes128', '-passout', 'pass:secret', '-out', 'old.key');
    for (const key of ['ca.key', 'old.key'])
      expect((await errorOf(leafOf({ cert: read('ca.crt'), key: read(key) }))).message).to.include(
        "the root's key must be PEM: it has a passphrase",
      );
  });
});
