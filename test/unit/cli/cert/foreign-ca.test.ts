import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { createLeaf, inspectCerts, type LeafArgs } from '../../../../src/cli/cert/command.ts';
import { checkHandshake, checkTlsSetup, type TlsSetup } from '../../../../src/cli/doctor/tls.ts';
import { readPemFile } from '../../../../src/daemon/tls-files.ts';
import { usableMaterial } from '../../../../src/rpc/auth/tls-material.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { errorOf } from '../../rpc/fixture.ts';
import { skip } from '../../../harness/skip.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

interface Made {
  readonly subject?: string;
  readonly days?: number;
  readonly extensions?: readonly string[];
  /** The name of the issuer. Absent: self-signed. */
  readonly by?: string;
}

/** LibreSSL, as on macOS, has no Ed25519, and must be told to name the curve. */
const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-pkeyopt', 'ec_param_enc:named_curve'];

describe('seqctl cert with an external CA', () => {
  const folder = temporaryFolder();
  before(function () {
    if (spawnSync('openssl', ['version']).error !== undefined) skip(this, 'openssl is not installed');
  });
  const at = (name: string): string => join(folder, name);
  const read = (name: string): string => readPemFile(at(name));
  const silent = { out: () => undefined, talk: () => undefined };

  function make(name: string, { subject = `/CN=${name}`, days = 30, extensions = [], by }: Made = {}): void {
    const files = [
      '-keyout',
      `${name}.key`,
      '-out',
      `${name}.crt`,
      ...(by === undefined ? [] : ['-CA', `${by}.crt`, '-CAkey', `${by}.key`]),
    ];
    const fields = [
      '-subj',
      subject,
      '-days',
      String(days),
      ...extensions.flatMap((extension) => ['-addext', extension]),
    ];
    execFileSync('openssl', ['req', '-x509', '-nodes', ...NEW_KEY, ...files, ...fields], {
      cwd: folder,
      stdio: 'pipe',
    });
  }

  /** Issues a node's certificate with the first CA of `chain`, into a directory that does not exist yet. */
  function issue(chain: readonly string[], change: Partial<LeafArgs> = {}): Promise<number> {
    writeFileSync(at('chain.crt'), chain.map((name) => read(`${name}.crt`)).join(''));
    const signer = { caCert: at('chain.crt'), caKey: at(`${chain[0]}.key`) };
    return createLeaf(
      {
        role: 'store',
        name: 's1',
        hosts: ['s1.example'],
        isServer: true,
        days: 5,
        out: at('out'),
        output: 'json',
        ...signer,
        ...change,
      },
      silent,
    );
  }
  afterEach(() => rmSync(at('out'), { recursive: true, force: true }));

  const refusals: readonly [string, Made, string][] = [
    ['permits other names', { extensions: ['nameConstraints=critical,permitted;DNS:.corp'] }, 'name constraints'],
    ['permits other URIs', { extensions: ['nameConstraints=critical,permitted;URI:.corp'] }, 'name constraints'],
    [
      'is for servers only',
      { extensions: ['extendedKeyUsage=serverAuth'] },
      'as a client certificate: INVALID_PURPOSE',
    ],
    [
      'is for clients only',
      { extensions: ['extendedKeyUsage=clientAuth'] },
      'as a server certificate: INVALID_PURPOSE',
    ],
    ['expires first', { days: 2 }, '--days 5 outlasts the CA'],
  ];
  for (const [what, root, words] of refusals) {
    it(`refuses to issue a certificate under a root that ${what}`, async () => {
      make('root', root);
      make('issuing', { by: 'root' });
      for (const chain of [['root'], ['issuing', 'root']]) {
        const error = await errorOf(issue(chain));
        expect([error.code, existsSync(at('out'))]).to.deep.equal(['INVALID_ARGUMENT', false]);
        expect(error.message).to.include(words);
      }
    });
  }

  it("refuses to issue with an intermediate CA that exceeds the root's path length", async () => {
    make('root', { extensions: ['basicConstraints=critical,CA:TRUE,pathlen:0'] });
    make('issuing', { by: 'root' });
    expect((await errorOf(issue(['issuing', 'root']))).message).to.include('PATH_LENGTH_EXCEEDED');
  });

  it('enforces the name constraints of an intermediate CA given without its root', async () => {
    make('root');
    make('issuing', {
      by: 'root',
      extensions: ['nameConstraints=critical,permitted;DNS:.example', 'extendedKeyUsage=clientAuth'],
    });
    expect((await errorOf(issue(['issuing'], { isServer: false, hosts: ['s1.corp'] }))).message).to.include(
      'name constraints',
    );
    expect(await issue(['issuing'], { role: 'client', isServer: false, hosts: [] })).to.equal(0);
  });

  it('doctor follows two intermediate CAs in either order, and fails if one is missing', () => {
    make('root');
    make('upper', { by: 'root' });
    make('lower', { by: 'upper' });
    make('a1', { by: 'lower', extensions: ['basicConstraints=CA:FALSE', 'subjectAltName=URI:seqsvr://alloc/a1'] });
    const setup: TlsSetup = { key: 'tls', files: { ca: '' }, owner: undefined, host: undefined };
    const verdictsOf = (...chain: string[]) => {
      const cert = chain.map((name) => read(`${name}.crt`)).join('');
      const texts = { ca: read('root.crt'), cert, key: read('a1.key'), keyMode: 0o600 };
      return checkTlsSetup(setup, texts, Date.now()).map(({ verdict }) => verdict);
    };
    expect(verdictsOf('a1', 'lower', 'upper')).to.deep.equal(['ok']);
    expect(verdictsOf('a1', 'upper', 'lower')).to.deep.equal(['ok']);
    expect(verdictsOf('a1', 'lower')).to.deep.equal(['fail']);
    expect(verdictsOf('a1', 'upper')).to.deep.equal(['fail']);
  });

  it('leaves no key file behind if the certificate cannot be written', async () => {
    make('root');
    await issue(['root']);
    rmSync(at('out/s1.key'));
    expect((await errorOf(issue(['root']))).message).to.include('EEXIST');
    expect(readdirSync(at('out'))).to.deep.equal(['s1.crt']);
  });

  it('rejects a host that is invalid in a certificate, and reports the cause', async () => {
    make('root');
    const causes = {
      store_1: 'underscore',
      's1:7071': 'without a port',
      'bücher.example': 'xn--',
      's1.example.': 'end with a letter',
    };
    for (const [host, cause] of Object.entries(causes))
      expect((await errorOf(issue(['root'], { hosts: [host] }))).message).to.include(cause);
  });

  it('accepts a certificate without a subject in inspect, doctor, startup and reload', async () => {
    make('root');
    const extensions = ['basicConstraints=CA:FALSE', 'subjectAltName=critical,DNS:a1.example,URI:seqsvr://alloc/a1'];
    make('a1', { by: 'root', subject: '/', extensions });
    let json = '';
    expect(
      inspectCerts(
        { files: [at('a1.crt')], warnDays: 1, output: 'json' },
        { ...silent, out: (text) => void (json += text) },
      ),
    ).to.equal(0);
    expect(JSON.parse(json).certificates[0]).to.include({ subject: '', issuer: 'CN=root', role: 'alloc', name: 'a1' });

    const files = { ca: read('root.crt'), cert: read('a1.crt'), key: read('a1.key') };
    const setup: TlsSetup = { key: 'tls', files: { ca: '' }, owner: { role: 'alloc', name: 'a1' }, host: 'a1.example' };
    expect(checkTlsSetup(setup, { ...files, keyMode: 0o600 }, Date.now()).map(({ verdict }) => verdict)).to.deep.equal([
      'ok',
    ]);
    expect(await checkHandshake(setup, files)).to.deep.equal([]);
    new TlsIdentity(files).replace(files);
    expect(usableMaterial({ ca: files.cert }).problems[0]).to.include(
      "no root certificate found: '' is signed by 'CN=root'",
    );
  });
});
