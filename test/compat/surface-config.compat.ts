import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { stringify } from 'yaml';
import { projectRoot } from '../harness/project-root.ts';
import { figure } from '../harness/figure.ts';
import { describePreviousRelease, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import {
  atTheEdges,
  type FullConfig,
  FULL_CONFIGS,
  oneByOne,
  pathsOf,
  withDoubtfulValues,
} from './surface/config-files.ts';
import { loadVersion, type Version } from '../harness/releases/version.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const PEERS = 'a=10.0.0.1:7071,b=10.0.0.2:7071,c=10.0.0.3:7071';

describePreviousRelease('a config file of the released program', function (release) {
  this.timeout(60_000);
  let released: Released;
  let old: Version;
  let today: Version;
  let folder: string;

  before(async function () {
    released = await releasedOrSkip(this, release);
    old = await loadVersion(released.root);
    today = await loadVersion(projectRoot);
    folder = temporaryFolder();
  });

  /**
   * What `config show` says of a file: the value of each key, and whether the file, a default or another key says so.
   */
  async function settingsIn({ run }: Version, file: string): Promise<Readonly<Record<string, readonly unknown[]>>> {
    const { code, out, talk } = await run('config', 'show', file, '-o', 'json');
    expect(code, talk).to.equal(0);
    const { settings } = JSON.parse(out) as {
      readonly settings: readonly { readonly key: string; readonly value?: unknown; readonly origin: string }[];
    };
    return Object.fromEntries(settings.map(({ key, value, origin }) => [key, [value, origin]]));
  }

  /** Checks every file as operators do, and that each means what it meant. */
  async function expectSame(files: readonly string[]): Promise<void> {
    for (const path of new Set(files.map(dirname))) {
      const { code, talk } = await today.run('config', 'check', path);
      expect(code, talk).to.equal(0);
    }
    for (const file of files) {
      expect(await settingsIn(today, file), file).to.deep.include(await settingsIn(old, file));
    }
  }

  it('keeps the meaning of the example configs', async function () {
    const deploy = join(folder, 'deploy');
    cpSync(join(released.root, 'deploy'), deploy, { recursive: true });
    const yaml = readdirSync(deploy, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.yaml'));
    const files = yaml
      .map((name) => join(deploy, name))
      .filter((file) => /^role: (store|alloc|gateway)$/m.test(readFileSync(file, 'utf8')));
    for (const file of files)
      writeFileSync(file, readFileSync(file, 'utf8').replace('YOUR-CLUSTER-ID', '3c'.repeat(16)));
    figure(this, `${files.length} files`);
    expect(files).to.have.length.greaterThan(20);
    await expectSame(files);
  });

  for (const flags of [['--insecure'], ['--tls']]) {
    it(`keeps the meaning of the files from init ${flags.join(' ')}`, async () => {
      const out = join(folder, flags.join());
      const { code, talk } = await old.run('init', '--peers', PEERS, '--out', out, ...flags);
      expect(code, talk).to.equal(0);
      const files = readdirSync(out).filter((name) => name.endsWith('.yaml'));
      expect(files).to.have.length(6);
      await expectSame(files.map((name) => join(out, name)));
    });
  }

  it('keeps the meaning of seqctl contexts', async () => {
    const home = process.env['XDG_CONFIG_HOME'];
    process.env['XDG_CONFIG_HOME'] = folder;
    try {
      expect((await old.run('cert', 'create-ca', '--out', folder)).code).to.equal(0);
      const [certificate, key] = ['ca.crt', 'ca.key'].map((file) => join(folder, file)) as [string, string];
      const tls = ['--ca', certificate, '--cert', certificate, '--key', key];
      const settings = [
        '--endpoints',
        '10.0.0.1:7071,10.0.0.2:7071',
        '--timeout',
        '7s',
        '--default-output',
        'yaml',
        ...tls,
      ];
      const { code, talk } = await old.run('config', 'set-context', 'east', ...settings);
      expect(code, talk).to.equal(0);
      expect((await old.run('config', 'use-context', 'east')).code).to.equal(0);
      for (const command of ['get-contexts', 'view']) {
        const [before, now] = [
          await old.run('config', command, '-o', 'json'),
          await today.run('config', command, '-o', 'json'),
        ];
        expect(before.out).to.include('10.0.0.2:7071');
        expect(now.out).to.equal(before.out);
      }
    } finally {
      if (home === undefined) delete process.env['XDG_CONFIG_HOME'];
      else process.env['XDG_CONFIG_HOME'] = home;
    }
  });

  it('accepts every released key', async function () {
    const files = FULL_CONFIGS.map((config, at) => {
      const file = join(folder, `full-${at}.yaml`);
      writeFileSync(file, stringify(config));
      return file;
    });
    for (const role of Object.keys(old.configSchemas) as FullConfig['role'][]) {
      const paths = pathsOf(old.configKeysOf(old.configSchemas[role]));
      const used = FULL_CONFIGS.filter((config) => config.role === role).flatMap((config) => usedIn(config));
      expect(used, role).to.include.members(paths);
      figure(this, `${role} ${paths.length}`);
    }
    await expectSame(files);
  });

  it('accepts every released value', function () {
    const problemsBy = ({ examineConfig }: Version, config: object): readonly unknown[] =>
      examineConfig(stringify(config), 'x.yaml').problems;
    let count = 0;
    for (const full of FULL_CONFIGS) {
      const keys = old.configKeysOf(old.configSchemas[full.role]);
      for (const { what, config } of [...atTheEdges(full, keys), ...oneByOne(full, keys)]) {
        // Rules that tie keys together refuse some of them, then as now.
        if (problemsBy(old, config).length > 0) continue;
        expect(problemsBy(today, config), what).to.deep.equal([]);
        count += 1;
      }
    }
    figure(this, `${count} files`);
    expect(count).to.be.greaterThan(100);
  });

  it('config check accepts every suspicious value that the release accepted', async function () {
    const file = join(folder, 'doubtful.conf');
    const accepted: string[] = [];
    const refused: string[] = [];
    for (const full of FULL_CONFIGS) {
      const keys = old.configKeysOf(old.configSchemas[full.role]);
      for (const { what, text } of withDoubtfulValues(full, keys)) {
        if (old.examineConfig(text, file).problems.length > 0) continue;
        writeFileSync(file, text);
        const { code, talk } = await today.run('config', 'check', file);
        if (code === 0) accepted.push(what);
        else refused.push(`${what}: ${talk}`);
      }
    }
    figure(this, `${accepted.length} files`);
    expect(refused).to.deep.equal([]);
    expect(accepted).to.include.members(['drift: 0.01', 'raiseBy: 10.000', 'dataDir: ~/data']);
  });
});

/** The path of every key that a config has, without the places in lists. */
function usedIn(value: unknown, above = ''): string[] {
  if (Array.isArray(value)) return value.flatMap((item) => usedIn(item, above));
  if (typeof value !== 'object' || value === null) return [];
  return Object.entries(value).flatMap(([key, inside]) => [`${above}${key}`, ...usedIn(inside, `${above}${key}.`)]);
}
