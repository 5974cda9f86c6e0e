import { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { createCa, createLeaf, inspectCerts, type LeafArgs, certificateRow } from '../../../../src/cli/cert/command.ts';
import { runProgram } from '../../../../src/cli/program.ts';
import { principalOfAltNames } from '../../../../src/rpc/auth/access.ts';
import { expectMode } from '../../../harness/platform.ts';
import { errorOf } from '../../rpc/fixture.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const DAY_MS = 86_400_000;

describe('seqctl cert', () => {
  const folder = temporaryFolder();
  const said = { out: '', talk: '' };
  const output = {
    out: (text: string) => void (said.out += text),
    talk: (line: string) => void (said.talk += `${line}\n`),
  };
  beforeEach(() => {
    said.out = '';
    said.talk = '';
  });

  const at = (name: string): string => join(folder, name);
  const leaf = (change: Partial<LeafArgs>): LeafArgs => ({
    role: 'alloc',
    name: 'a1',
    days: 30,
    out: folder,
    output: 'json',
    hosts: ['a1.example'],
    isServer: true,
    caCert: at('ca.crt'),
    caKey: at('ca.key'),
    ...change,
  });

  it('creates a CA and a certificate signed by it, whose key file has mode 0600', async () => {
    expect(await createCa({ name: 'ours', days: 365, out: folder, output: 'table' }, output)).to.equal(0);
    expect(said.out).to.equal(`${at('ca.crt')}\n${at('ca.key')}\n`);
    expect(await createLeaf(leaf({}), output)).to.equal(0);
    const [root, own] = [at('ca.crt'), at('a1.crt')].map((file) => new X509Certificate(readFileSync(file)));
    expect(root && own?.checkIssued(root)).to.equal(true);
    expect(principalOfAltNames(own?.subjectAltName)).to.deep.equal({ role: 'alloc', name: 'a1' });
    expectMode(at('a1.key'), 0o600);
  });

  it("rejects an existing file, --days beyond the CA's expiry or 0, and an invalid --name", async () => {
    const before = readFileSync(at('a1.key'), 'utf8');
    expect((await errorOf(createLeaf(leaf({}), output))).message).to.match(/^cannot create .*: EEXIST/);
    expect(readFileSync(at('a1.key'), 'utf8')).to.equal(before);
    expect((await errorOf(createLeaf(leaf({ name: 'long', days: 366 }), output))).message).to.include(
      '--days 366 outlasts the CA',
    );
    expect((await errorOf(createLeaf(leaf({ name: 'no/name' }), output))).message).to.include(
      '--name must be 1 to 63 of',
    );
    expect((await errorOf(createLeaf(leaf({ name: 'never', days: 0 }), output))).message).to.include(
      '--days must be in [1, 36500], got 0',
    );
    expect(existsSync(at('long.key'))).to.equal(false);
  });

  it('inspect reports the subject, role and days left of each certificate in a file', () => {
    writeFileSync(at('both.pem'), readFileSync(at('a1.crt'), 'utf8') + readFileSync(at('ca.crt'), 'utf8'));
    expect(inspectCerts({ files: [at('both.pem')], warnDays: 14, output: 'json' }, output)).to.equal(0);
    const { certificates } = JSON.parse(said.out);
    expect(
      certificates.map(({ subject, role, isCa, daysLeft }: Record<string, unknown>) => [subject, role, isCa, daysLeft]),
    ).to.deep.equal([
      ['CN=a1', 'alloc', false, 29],
      ['CN=ours', undefined, true, 364],
    ]);
    expect(said.talk).to.equal('');
  });

  it('inspect warns and exits with 4 when a certificate expires within --warn-days', () => {
    expect(inspectCerts({ files: [at('ca.crt'), at('a1.crt')], warnDays: 31, output: 'table' }, output)).to.equal(4);
    expect(said.talk).to.match(/^warning: .*a1\.crt: a1: ends soon \(\d{4}-/);
  });

  it('inspects every file of the command line, and takes the last of a repeated flag', async () => {
    const line = ['cert', 'inspect', at('a1.crt'), at('ca.crt'), '--warn-days', '1', '--warn-days', '31', '-o', 'json'];
    expect(await runProgram(line, { name: 'seqctl', output })).to.equal(4);
    expect(JSON.parse(said.out).certificates).to.have.length(2);
  });

  it('classifies a certificate as not yet valid, valid, expiring or expired', () => {
    const one = new X509Certificate(readFileSync(at('a1.crt')));
    const stateAt = (nowMs: number): string => certificateRow(one, { file: 'x', nowMs, warnDays: 14 }).state;
    const nowMs = Date.now();
    expect([-1, 0, 17, 31].map((days) => stateAt(nowMs + days * DAY_MS))).to.deep.equal([
      'not yet',
      'good',
      'ends soon',
      'expired',
    ]);
  });

  it('inspect rejects a file without a certificate', () => {
    expect(() => inspectCerts({ files: [at('a1.key')], warnDays: 1, output: 'table' }, output)).to.throw(
      'no PEM certificate found',
    );
  });
});
