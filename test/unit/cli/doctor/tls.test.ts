import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { systemRandom as random } from '../../../../src/base/random.ts';
import { makeCa } from '../../../../src/cli/cert/x509.ts';
import { examine } from '../../../../src/cli/doctor/command.ts';
import type { Probes } from '../../../../src/cli/doctor/probes.ts';
import { checkTlsSetup, type TlsTexts, type TlsSetup } from '../../../../src/cli/doctor/tls.ts';
import { ca, DAY_MS, leaf, nowMs, strangers } from '../../../harness/fixtures/certificates.ts';
import { IS_WINDOWS } from '../../../harness/platform.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const USE: TlsSetup = { key: 'tls', files: { ca: '' }, owner: { role: 'alloc', name: 'a1' }, host: '127.0.0.1' };
const lasting = (days: number) => ({ validity: { fromMs: nowMs - DAY_MS, toMs: nowMs + days * DAY_MS + 60_000 } });
const root = await makeCa({ name: 'old', ...lasting(365), random });
const older = await makeCa({ name: 'older', ...lasting(2), random });
const own = await leaf({ role: 'alloc', name: 'a1' }, { by: root, ...lasting(90) });
const GOOD: TlsTexts = { ca: root.cert, ...own, keyMode: 0o100600 };

describe('the TLS checks of doctor', () => {
  it('reports one ok finding with the principal and days left for valid files', () => {
    expect(checkTlsSetup(USE, GOOD, nowMs)).to.deep.equal([
      { check: 'tls', verdict: 'ok', what: 'tls: seqsvr://alloc/a1, days left: 90; 1 root', todo: '' },
    ]);
    expect(
      checkTlsSetup(
        { ...USE, key: '' },
        { ca: root.cert, cert: undefined, key: undefined, keyMode: undefined },
        nowMs,
      )[0],
    ).to.include({
      verdict: 'ok',
      what: 'the files of this command: no certificate of its own; 1 root',
    });
  });

  const made = (options: Parameters<typeof leaf>[1], name = 'a1'): Promise<Partial<TlsTexts>> =>
    leaf({ role: 'alloc', name }, { by: root, ...options });
  const rows: readonly [string, Partial<TlsTexts> | Promise<Partial<TlsTexts>>, 'warn' | 'fail', string][] = [
    ['a certificate that expires soon', made(lasting(13)), 'warn', 'days left: 13'],
    ['an expired certificate', made(lasting(-0.5)), 'fail', 'tls.cert: a1 is valid from '],
    ['a root that expires soon', { ca: root.cert + older.cert }, 'warn', 'tls.ca: CN=older expires on '],
    [
      'the key of another certificate',
      { key: ca.key },
      'fail',
      'tls.key is not the key of tls.cert: it belongs to another certificate',
    ],
    ['a key that is not PEM', { key: 'x' }, 'fail', 'tls.key: no PEM private key found'],
    ['an unrelated root', { ca: strangers.cert }, 'fail', 'it does not chain to any root in tls.ca'],
    [
      'the certificate of another node',
      made({}, 'a2'),
      'fail',
      'tls.cert was issued to alloc a2, but this node is alloc a1: stores refuse it',
    ],
    [
      'a certificate without a valid role URI',
      leaf({ role: 'root' as 'admin', name: 'a1' }, { by: root }),
      'fail',
      'has no URI seqsvr://ROLE/NAME',
    ],
    ['a host mismatch', made({ hosts: ['10.0.0.1', 'a1.example'] }), 'fail', 'tls.cert does not name 127.0.0.1'],
    ['a world-readable key', { keyMode: 0o100644 }, 'fail', 'every user on this machine can read or modify tls.key'],
    ['a file without a certificate', { ca: 'x' }, 'fail', 'tls.ca: no PEM certificate found'],
  ];
  for (const [what, change, verdict, words] of rows) {
    it(`reports ${verdict} with advice for ${what}`, async () => {
      const found = checkTlsSetup(USE, { ...GOOD, ...(await change) }, nowMs);
      const finding = found.find((one) => one.what.includes(words));
      expect(finding?.verdict, JSON.stringify(found)).to.equal(verdict);
      expect(finding?.todo).not.to.equal('');
    });
  }

  it('fails for a certificate that lacks the host name of the node', () => {
    const [finding] = checkTlsSetup({ ...USE, host: 'a1.example' }, GOOD, nowMs);
    expect(finding?.what).to.include('tls.cert does not name a1.example');
  });

  it('accepts a certificate file that also contains an unrelated CA and the root', () => {
    expect(checkTlsSetup(USE, { ...GOOD, cert: own.cert + strangers.cert + root.cert }, nowMs)[0]?.verdict).to.equal(
      'ok',
    );
  });

  it("reports problems with a config's TLS files by config key, never by path", async () => {
    const folder = temporaryFolder();
    const write = (name: string, text: string, mode = 0o600): string => {
      writeFileSync(join(folder, name), text, { mode });
      chmodSync(join(folder, name), mode);
      return join(folder, name);
    };
    const [caFile, cert, key] = [write('ca', root.cert), write('crt', own.cert), write('key', own.key, 0o644)];
    const textOf = (keyFile: string): string =>
      `role: alloc\nname: a1\nlisten: 127.0.0.1:3\nstores: ['127.0.0.1:1']\n` +
      `tls: {ca: ${caFile}, cert: ${cert}, key: ${keyFile}}\n`;
    const probes = { clock: systemClock } as Probes;
    const look = async (config: string) =>
      examine({ parts: ['tls'], config, folder: undefined, endpoints: [] }, probes);
    const found = [
      ...(await look(write('a.yaml', textOf(key)))),
      ...(await look(write('b.yaml', textOf(join(folder, 'none'))))),
    ];
    const problems = found.filter(({ verdict }) => verdict !== 'ok');
    expect(problems.map(({ verdict, what }) => `${verdict} ${what}`)).to.deep.equal([
      ...(IS_WINDOWS ? [] : ['fail every user on this machine can read or modify tls.key']),
      'fail tls.key cannot be read: ENOENT',
    ]);
    expect(JSON.stringify(found)).not.to.include('hidden');
  });
});
