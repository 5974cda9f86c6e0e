import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { need } from '../processes/tools.ts';
import { type ReleasedSource, releasedProgram } from './released.ts';
import { temporaryFolder } from '../temporary-folder.ts';

describe('releasedProgram', () => {
  let folder: string;
  let repository: string;
  let cacheFolder: string;
  let commit: string;

  before(function () {
    for (const tool of ['git', 'tar']) need(this, tool);
  });

  beforeEach(() => {
    folder = temporaryFolder();
    repository = join(folder, 'repository');
    cacheFolder = join(folder, 'cache');
    mkdirSync(repository);
    git('init', '-q');
    writeFileSync(join(repository, 'program.txt'), 'released');
    git('add', '.');
    git('-c', 'user.name=a test', '-c', 'user.email=test@example.org', 'commit', '-qm', 'Release');
    commit = git('rev-parse', 'HEAD').trim();
    writeFileSync(join(repository, 'program.txt'), 'changed since');
  });

  it('builds the release from Git history once and caches it', async () => {
    const builds: string[] = [];
    const build = async (root: string): Promise<void> =>
      void builds.push(readFileSync(join(root, 'program.txt'), 'utf8'));
    const first = await releasedProgram(source({ build }));
    const second = await releasedProgram(source({ build }));
    expect(first?.main).to.equal(join(cacheFolder, `seqsvr-${commit.slice(0, 7)}`, 'dist', 'src', 'cli', 'main.js'));
    expect(second).to.deep.equal(first);
    expect(builds).to.deep.equal(['released']);
  });

  it('builds again after a failed or abandoned build, and removes its leftovers', async () => {
    const broken = releasedProgram(source({ build: () => Promise.reject(new Error('no registry')) }));
    expect(await broken.catch((error: Error) => error.message)).to.equal('no registry');
    expect(readdirSync(cacheFolder)).to.deep.equal([]);
    const { pid } = spawnSync(process.execPath, ['--version']);
    mkdirSync(join(cacheFolder, `unfinished-${pid}-abc`));
    const released = await releasedProgram(source({}));
    expect(readdirSync(cacheFolder).map((name) => join(cacheFolder, name))).to.deep.equal([released?.root]);
  });

  it('keeps the build that finishes first when two run concurrently', async () => {
    const root = join(cacheFolder, `seqsvr-${commit.slice(0, 7)}`);
    const build = async (): Promise<void> => {
      mkdirSync(root);
      writeFileSync(join(root, 'program.txt'), 'of the first');
    };
    expect((await releasedProgram(source({ build })))?.root).to.equal(root);
    expect(readFileSync(join(root, 'program.txt'), 'utf8')).to.equal('of the first');
    expect(readdirSync(cacheFolder)).to.have.length(1);
  });

  it('returns undefined if the repository lacks the commit', async () => {
    const build = (): Promise<void> => expect.fail('there is nothing to build');
    const missing = { build, commit: '0123456789012345678901234567890123456789' };
    expect(await releasedProgram(source(missing))).to.equal(undefined);
  });

  function source(changed: Partial<ReleasedSource>): ReleasedSource {
    return { repository, commit, cacheFolder, workFolder: cacheFolder, build: () => Promise.resolve(), ...changed };
  }

  function git(...args: readonly string[]): string {
    return execFileSync('git', args, { cwd: repository, encoding: 'utf8' });
  }
});
