import 'reflect-metadata';
import { createPrivateKey, webcrypto, X509Certificate } from 'node:crypto';
import { chmodSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { cp } from 'node:fs/promises';
import { join } from 'node:path';
import * as x509 from '@peculiar/x509';
import { expect } from 'chai';
import { daysOf } from '../../../../src/cli/cert/lifetime.ts';
import { runProgram } from '../../../../src/cli/program.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const STORE = 'nodes/tls/store-1/store-1';
const PEER = 'nodes/tls/store-1/peers/store-1';
const ADMIN = 'nodes/tls/admin/admin';
const CALLERS = 'nodes/tls/roots/callers';

describe('seqctl cert renew', () => {
  let scratch: string;
  const at = (path: string): string => join(scratch, path);
  const read = (name: string) => new X509Certificate(readFileSync(at(`${name}.crt`)));

  /** A word that begins with @ is a path in the scratch folder. Returns the messages. */
  async function seqctl(line: string, code = 0): Promise<string> {
    let talk = '';
    const args = line.split(' ').map((word) => (word.startsWith('@') ? at(word.slice(1)) : word));
    const output = { out: () => undefined, talk: (text: string) => void (talk += `${text}\n`) };
    expect(await runProgram(args, { name: 'seqctl', output }), talk).to.equal(code);
    return talk;
  }

  beforeEach(async () => {
    scratch = temporaryFolder({ isInProject: true });
    await seqctl('init --hosts seq.example --tls --days 40 --out @nodes');
  });

  it('keeps names, uses, issuer, lifetime and file mode, and replaces the keys', async () => {
    const factsOf = (name: string) => {
      const { subjectAltName, keyUsage, issuer } = read(name);
      return [subjectAltName, keyUsage, issuer, statSync(at(`${name}.key`)).mode];
    };
    const before = [STORE, PEER, ADMIN].map((name) => ({ name, facts: factsOf(name), old: read(name) }));
    await cp(at('nodes/tls/admin'), at('copy'), { recursive: true });
    await seqctl('cert renew @nodes @copy');
    for (const { name, facts, old } of before) {
      const key = createPrivateKey(readFileSync(at(`${name}.key`)));
      expect([factsOf(name), daysOf(at(`${name}.crt`))]).to.deep.equal([facts, 40]);
      expect([read(name).checkPrivateKey(key), old.checkPrivateKey(key)]).to.deep.equal([true, false]);
    }
    expect(read('copy/admin').serialNumber).to.equal(read(ADMIN).serialNumber);
  });

  it("keeps the subject, names and usages of another tool's certificate, and says what it drops", async () => {
    const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
    const caKey = createPrivateKey(readFileSync(at(`${CALLERS}/ca.key`))).export({ type: 'pkcs8', format: 'der' });
    const foreign = await x509.X509CertificateGenerator.create({
      subject: 'O=Example, CN=Operator',
      issuer: read(`${CALLERS}/ca`).subject,
      publicKey: new x509.X509Certificate(read(ADMIN).raw).publicKey,
      signingKey: await webcrypto.subtle.importKey('pkcs8', caKey, algorithm, false, ['sign']),
      signingAlgorithm: algorithm,
      extensions: [
        new x509.SubjectAlternativeNameExtension([
          { type: 'url', value: 'seqsvr://admin/admin' },
          { type: 'email', value: 'ops@seq.example' },
          { type: 'dns', value: 'ops_1.example' },
        ]),
        new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.clientAuth, x509.ExtendedKeyUsage.serverAuth]),
        new x509.CertificatePolicyExtension(['1.2.3']),
      ],
    });
    writeFileSync(at(`${ADMIN}.crt`), foreign.toString());
    const factsOf = ({ subject, subjectAltName, keyUsage }: X509Certificate) => [subject, subjectAltName, keyUsage];
    const before = factsOf(read(ADMIN));
    const talk = await seqctl('cert renew @nodes');
    expect(factsOf(read(ADMIN))).to.deep.equal(before);
    expect(talk.match(/no longer has .*/g)).to.deep.equal(['no longer has the extension 2.5.29.32']);
  });

  it('keeps the permissions for a user other than root, under a strict umask', async () => {
    const key = at(`${STORE}.key`);
    chmodSync(key, 0o640);
    const [{ mode }, { getuid }, umask] = [statSync(key), process, process.umask(0o077)];
    process.getuid = () => 1_000;
    try {
      await seqctl('cert renew @nodes');
    } finally {
      Object.assign(process, { getuid }).umask(umask);
    }
    expect(statSync(key).mode).to.equal(mode);
  });

  it('shortens --days to the life of the CA, and warns', async () => {
    expect(
      await seqctl(`cert renew @${ADMIN}.crt --days 5000 --ca-cert @${CALLERS}/ca.crt --ca-key @${CALLERS}/ca.key`),
    ).to.match(/Rotate a CA.* --days/);
    expect(read(ADMIN).validTo).to.equal(read(`${CALLERS}/ca`).validTo);
  });

  it('uses the successor of a retired CA', async () => {
    renameSync(at(CALLERS), at(`${CALLERS}-retired-2030-01-01`));
    await seqctl(`cert create-ca --name second --out @${CALLERS}`);
    await seqctl('cert renew @nodes');
    expect([STORE, PEER].map((name) => read(name).issuer)).to.deep.equal(['CN=second', 'CN=seqsvr-peers']);
  });

  it('changes nothing if any input is wrong', async () => {
    await seqctl('init --hosts seq.example --tls --out @staging');
    rmSync(at('staging/tls/alloc-1/alloc-1.key'));
    const { serialNumber } = read(ADMIN);
    for (const [flags, message] of Object.entries({
      '@staging/tls/admin': 'was not issued by',
      '@staging/tls/alloc-1': 'alloc-1.key',
      '@missing': 'cannot be read',
      [`@${CALLERS}/ca.crt`]: 'Rotate a CA',
      '--roots @missing': 'there are no CAs',
      '--days 0': '--days must be in',
    }))
      expect(await seqctl(`cert renew @nodes ${flags}`, 2)).to.include(message);
    expect(read(ADMIN).serialNumber).to.equal(serialNumber);
  });
});
