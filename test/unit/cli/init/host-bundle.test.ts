import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { expect } from 'chai';
import { packTar } from 'modern-tar';
import { systemClock } from '../../../../src/base/clock.ts';
import { messageOf } from '../../../../src/base/errors.ts';
import { systemRandom } from '../../../../src/base/random.ts';
import { init, parseLayout, parseNamed } from '../../../../src/cli/init/command.ts';
import { contextFile, readContexts } from '../../../../src/cli/connect/contexts.ts';
import { loadConfig } from '../../../../src/config/config.ts';
import { expectMode, pathsBelow } from '../../../harness/platform.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

type InitArgs = Parameters<typeof init>[0];

const SYSTEMD_FILES = [
  'install-bundle.sh',
  'seqsvr.service',
  'seqsvr-store.service',
  'seqsvr-alloc.service',
  'seqsvr-backup.service',
];

describe('init --release', () => {
  const folder = temporaryFolder();
  const [out, release, npmPackage] = [join(folder, 'nodes'), join(folder, 'release.tgz'), join(folder, 'npm.tgz')];
  const configHome = process.env['XDG_CONFIG_HOME'];

  before(async () => {
    process.env['XDG_CONFIG_HOME'] = folder;
    const paths = SYSTEMD_FILES.map((name) => `deploy/systemd/${name}`);
    await writeArchive(release, [...paths, 'SHA256SUMS']);
    await writeArchive(npmPackage, paths);
  });
  afterEach(() => rmSync(out, { recursive: true, force: true }));
  after(() => {
    if (configHome === undefined) delete process.env['XDG_CONFIG_HOME'];
    else process.env['XDG_CONFIG_HOME'] = configHome;
  });

  function run(change: Partial<InitArgs> = {}): Promise<number> {
    const nodes = {
      stores: parseNamed('', 'a=one.example:7071'),
      allocs: parseNamed('', 'b=ONE.example:7091,a2=[fd00::2]:7091'),
    };
    const args = {
      ...nodes,
      dataRoot: '/var/lib/seqsvr',
      insecure: false,
      isTls: true,
      tlsDir: undefined,
      isDryRun: false,
      out,
      release,
    };
    const output = { out: () => undefined, talk: () => undefined };
    return init({ ...args, output: 'json', ...change }, { output, random: systemRandom, clock: systemClock });
  }

  it('configures one service, the Redis and HTTP ports and the standbys for each of --hosts', async () => {
    await run(parseLayout({ hosts: '10.0.0.1, two.example:8071,fd00::3' }));
    const configOf = (host: string, role: string) => loadConfig(join(out, 'hosts', host, 'etc', `${role}.yaml`));
    expect(readdirSync(join(out, 'hosts/10.0.0.1/units'))).to.have.members(['seqsvr.service', 'seqsvr-backup.service']);
    expect(configOf('10.0.0.1', 'alloc')).to.include({ redisListen: '0.0.0.0:7078', httpListen: '0.0.0.0:7080' });
    expect(configOf('two.example', 'alloc')).to.include({ advertise: 'two.example:8091', redisListen: '*:8078' });
    expect(configOf('fd00__3', 'store')).to.deep.include({
      advertise: '[fd00::3]:7071',
      standbys: ['alloc-1', 'alloc-2', 'alloc-3'],
    });
  });

  for (const [flags, words] of [
    [{}, 'needs --hosts or --peers'],
    [{ hosts: 'a,b' }, '1, 3 or 5 machines'],
    [{ hosts: 'a,b,a' }, 'a:7071 twice'],
    [{ hosts: 'a,,b' }, ':7071'],
    [{ hosts: '0.0.0.0' }, 'that others can dial'],
    [{ hosts: '127.0.0.1:7071,127.0.0.1:7072,127.0.0.1:7073' }, 'twice'],
    [{ hosts: 'a', peers: 'a=a:1' }, 'cannot be used with'],
    [{ hosts: 'a,b,c', adopt: 'c'.repeat(32) }, 'with one machine'],
    [{ hosts: 'a', adopt: 'prod' }, '32 hex digits'],
  ] as const) {
    const title = `rejects the flags ${JSON.stringify(flags)} with an error containing "${words}", and writes nothing`;
    it(title, async () => {
      const attempt = async (): Promise<number> => run(parseLayout(flags));
      expect(await attempt().catch(messageOf)).to.include(words);
      expect(existsSync(out)).to.equal(false);
    });
  }

  it('gives each host its own configs, keys and units', async () => {
    await run();
    const filesOf = (host: string, pattern: RegExp): string[] =>
      pathsBelow(join(out, 'hosts', host)).filter((path) => pattern.test(path));
    expect(readdirSync(join(out, 'hosts'))).to.have.members(['one.example', 'fd00__2']);
    expect(filesOf('one.example', /\.key$/)).to.have.members([
      'etc/tls/a/a.key',
      'etc/tls/a/peers/a.key',
      'etc/tls/b/b.key',
    ]);
    expect(filesOf('one.example', /\.service$/)).to.have.length(3);
    expect(filesOf('fd00__2', /\.(key|yaml|service)$/)).to.have.members([
      'etc/tls/a2/a2.key',
      'etc/alloc.yaml',
      'units/seqsvr-alloc.service',
    ]);
    const etc = join(out, 'hosts', 'one.example', 'etc');
    expectMode(join(etc, 'tls/a/a.key'), 0o600);
    expect(loadConfig(join(etc, 'store.yaml')).tls?.key).to.equal('/etc/seqsvr/tls/a/a.key');
    expect(readFileSync(join(etc, 'environment'), 'utf8')).to.include('SEQSVR_KEY=/etc/seqsvr/tls/a/a.key\n');
  });

  const refusals: readonly [string, Partial<InitArgs>, string][] = [
    ['the npm package', { release: npmPackage }, 'it has no SHA256SUMS'],
    ['a release that does not exist', { release: join(folder, 'none') }, 'ENOENT'],
    ['two AllocSvrs on one host', { allocs: parseNamed('', 'b=h:7091,c=h:7092') }, 'but h has b, c'],
    ['a --data path other than the default', { dataRoot: '/data' }, '--data must be /var/lib/seqsvr'],
    ['a --tls-dir other than the default', { tlsDir: '/tls' }, '--tls-dir must be /etc/seqsvr/tls'],
    ['a node named backup', { allocs: parseNamed('', 'backup=h:7091') }, 'a node must not be named backup'],
  ];
  for (const [what, change, words] of refusals) {
    it(`rejects ${what} and writes nothing`, async () => {
      expect(
        await run({ isTls: change.tlsDir !== undefined, insecure: change.tlsDir === undefined, ...change }).catch(
          messageOf,
        ),
      ).to.include(words);
      expect(existsSync(out)).to.equal(false);
    });
  }

  it('saves a context, but never overwrites one, and changes the current context only on request', async () => {
    await run({ context: 'dry', isDryRun: true });
    await run({ context: 'prod' });
    const other = { isTls: false, insecure: true, out: join(out, 'other') };
    expect(await run({ ...other, context: 'prod' }).catch(messageOf)).to.include('the context prod exists');
    await run({ ...other, context: 'test' });
    const [endpoints, admin] = ['one.example:7071', join(out, 'tls', 'admin')];
    const prod = {
      endpoints,
      ca: join(admin, 'ca.crt'),
      cert: join(admin, 'admin.crt'),
      key: join(admin, 'admin.key'),
    };
    expect(readContexts(contextFile())).to.deep.equal({ current: 'prod', contexts: { prod, test: { endpoints } } });
    await run({ ...other, out: join(out, 'third'), context: 'third', usesContext: true });
    expect(readContexts(contextFile()).current).to.equal('third');
  });
});

async function writeArchive(file: string, paths: readonly string[]): Promise<void> {
  writeFileSync(
    file,
    gzipSync(await packTar(paths.map((path) => ({ header: { name: `top/${path}`, size: path.length }, body: path })))),
  );
}
