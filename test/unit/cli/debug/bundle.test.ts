import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { expect } from 'chai';
import { unpackTar } from 'modern-tar';
import { systemClock } from '../../../../src/base/clock.ts';
import { debugBundle, redactedConfig, tarOf } from '../../../../src/cli/debug/bundle.ts';
import type { Probes } from '../../../../src/cli/doctor/probes.ts';
import { ca, leaf } from '../../../harness/fixtures/certificates.ts';
import { expectMode } from '../../../harness/platform.ts';
import { need } from '../../../harness/processes/tools.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const PROBES: Probes = {
  clock: systemClock,
  syncTimes: () => Promise.resolve([1]),
  diskSpace: () => ({ freeBytes: 2 ** 40, sizeBytes: 2 ** 41, isMemory: false }),
  openFilesMax: () => 65_536,
  isClockSynced: () => Promise.resolve(true),
  timeDaemon: () => undefined,
};

describe('debug bundle', () => {
  const folder = temporaryFolder();
  const file = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text);
    return join(folder, name);
  };

  it('writes an archive that tar reads with names and contents intact', async function () {
    need(this, 'tar');
    const content = 'ü'.repeat(700);
    const archive = join(folder, 'a.tar');
    writeFileSync(
      archive,
      await tarOf([
        { name: 'd/one.txt', content },
        { name: 'd/empty', content: '' },
      ]),
    );
    expect(execFileSync('tar', ['-tf', archive], { encoding: 'utf8' })).to.match(/^d\/one.txt\r?\nd\/empty\r?\n$/);
    expect(execFileSync('tar', ['-xOf', archive, 'd/one.txt'], { encoding: 'utf8' })).to.equal(content);
    const long = `d/${'x'.repeat(200)}/metrics.txt`;
    writeFileSync(archive, await tarOf([{ name: long, content }]));
    expect(execFileSync('tar', ['-tvf', archive], { encoding: 'utf8' }))
      .to.match(/^-rw------- /)
      .and.to.include(long);
  });

  it('redacts the paths of a valid config and the values of an invalid one', () => {
    const good = "role: alloc\nname: b\nlisten: 127.0.0.1:3\nstores: ['127.0.0.1:1']\ndataDir: /home/hidden\n";
    expect(redactedConfig(file('good.yaml', good)))
      .to.include('(redacted)')
      .and.not.to.include('hidden');
    const bad = redactedConfig(file('bad.yaml', `${good}zone: 's3cret word'\nsecretToken: s3cret\n`));
    expect(bad).to.include('"line": 6').and.not.to.include('s3cret');
  });

  it("has the doctor's findings on each config's certificates, but not their contents or paths", async () => {
    const own = await leaf({ role: 'alloc', name: 'b' });
    const [caFile, cert, key] = [file('ca', ca.cert), file('crt', own.cert), file('key', own.key)];
    const config = file(
      'tls.yaml',
      `role: alloc\nname: c\nlisten: 127.0.0.1:3\nstores: ['127.0.0.1:1']\n` +
        `tls: {ca: ${caFile}, cert: ${cert}, key: ${key}}\n`,
    );
    const out = join(folder, 'tls.tar.gz');
    const args = {
      endpoints: ['127.0.0.1:1'],
      timeoutMs: 100,
      isTimeoutGiven: true,
      output: 'json',
      out,
      admins: [],
      configs: [config],
    } as const;
    await debugBundle(args, { output: { out: () => undefined, talk: () => undefined }, probes: PROBES });
    const all = [...(await filesIn(out)).values()].join('');
    expect(all).to.include('tls.cert was issued to alloc b, but this node is alloc c: stores refuse it');
    expect(all)
      .not.to.include('PRIVATE KEY')
      .and.not.to.include(own.key.split('\n')[1])
      .and.not.to.include('CERTIFICATE')
      .and.not.to.include(folder);
  });

  it('collects admin pages, lists missing items, and refuses to overwrite an existing file', async () => {
    const server = createServer((request, response) => response.end(`page ${request.url}\n`)).listen(0, '127.0.0.1');
    await new Promise((resolve) => server.once('listening', resolve));
    const admin = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const out = join(folder, 'b.tar.gz');
    let talk = '';
    const output = { out: () => undefined, talk: (line: string) => void (talk += `${line}\n`) };
    const args = {
      endpoints: ['127.0.0.1:1'],
      timeoutMs: 200,
      isTimeoutGiven: true,
      output: 'json',
      out,
      admins: [admin],
      configs: [join(folder, 'no.yaml')],
    } as const;
    try {
      expect(await debugBundle(args, { output, probes: PROBES })).to.equal(0);
      expect(talk).to.include('not collected: nodes.json').and.to.include('configs/1.json');
      const files = await filesIn(out);
      const read = (name: string): string => files.get(`seqsvr-debug/${name}`)!;
      expect(read(`http/${admin.replace(':', '_')}/metrics.txt`)).to.equal('page /metrics\n');
      expect(read(`http/${admin.replace(':', '_')}/readyz.txt`)).to.equal('page /readyz?verbose\n');
      expect(JSON.parse(read('doctor.json')).findings).to.have.length.greaterThan(3);
      expect(read('missing.txt')).to.include('nodes.json');
      expectMode(out, 0o600);
      const before = readFileSync(out);
      const error = await debugBundle(args, { output, probes: PROBES }).then(String, String);
      expect(error).to.include('EEXIST');
      expect(readFileSync(out).equals(before)).to.equal(true);
    } finally {
      server.close();
    }
  });
});

async function filesIn(archive: string): Promise<Map<string, string>> {
  const entries = await unpackTar(gunzipSync(readFileSync(archive)));
  return new Map(entries.map(({ header, data }) => [header.name, new TextDecoder().decode(data)]));
}
