import { spawnSync } from 'node:child_process';
import { chmodSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { checkDataDir, makeFolder, withPathErrors } from '../../../../src/cli/dev/data-dir.ts';
import { IS_WINDOWS, symlinkOrSkip } from '../../../harness/platform.ts';
import { skip } from '../../../harness/skip.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('data directory of seqsvr dev', () => {
  let root = '';
  beforeEach(() => (root = temporaryFolder()));

  function refusalOf(use: () => unknown): string {
    try {
      use();
    } catch (error) {
      expect(SeqError.is(error, 'INVALID_ARGUMENT'), String(error)).to.equal(true);
      return (error as SeqError).message;
    }
    return 'not refused';
  }

  it('checkDataDir accepts a missing, empty, initialized or half-initialized folder, and creates none', () => {
    expect(checkDataDir(join(root, 'a', 'b'))).to.equal(join(root, 'a', 'b'));
    expect(readdirSync(root)).to.deep.equal([]);
    expect(checkDataDir(root)).to.equal(root);
    for (const name of ['pid', 'pid.77', 'cluster.json.new', '.gitignore']) writeFileSync(join(root, name), '');
    expect(checkDataDir(root)).to.equal(root);
    for (const name of ['cluster.json', 'notes.txt']) writeFileSync(join(root, name), '');
    expect(checkDataDir(root)).to.equal(root);
  });

  it('checkDataDir accepts a folder that contains only lost+found', () => {
    mkdirSync(join(root, 'lost+found'));
    expect(checkDataDir(root)).to.equal(root);
  });

  it('checkDataDir rejects an empty path', () => {
    expect(refusalOf(() => checkDataDir(''))).to.include("got '': the path is empty");
  });

  it('checkDataDir rejects a non-empty folder without cluster.json', () => {
    for (const name of ['photos', 'letters', 'pidgin', 'x']) mkdirSync(join(root, name));
    expect(refusalOf(() => checkDataDir(root)))
      .to.include(`got '${root}': it is not empty and has no cluster.json`)
      .and.to.include('letters, photos, pidgin');
  });

  it('checkDataDir rejects a file and a path below a file', () => {
    const file = join(root, 'file');
    writeFileSync(file, '');
    for (const path of [file, join(file, 'data')])
      expect(refusalOf(() => checkDataDir(path)))
        .to.include(`got '${path}'`)
        .and.to.include('not a folder');
  });

  it('checkDataDir rejects a path with a symlink loop', function () {
    symlinkOrSkip(this, { path: join(root, 'loop'), target: 'loop' });
    expect(refusalOf(() => checkDataDir(join(root, 'loop', 'data')))).to.include('ELOOP');
  });

  it('checkDataDir rejects a folder that is not writable', function () {
    if (IS_WINDOWS) skip(this, 'Windows has no modes for folders');
    const sealed = join(root, 'sealed');
    mkdirSync(sealed);
    chmodSync(root, 0o755);
    chmodSync(sealed, 0o555);
    // Root may write anywhere, so a child process gives up its rights first.
    const module = new URL('../../../../src/cli/dev/data-dir.ts', import.meta.url).href;
    const program = `import { checkDataDir } from '${module}';
      if (process.getuid() === 0) process.setuid(54321);
      checkDataDir(process.argv[1]);`;
    const { stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program, sealed], {
      encoding: 'utf8',
    });
    expect(stderr)
      .to.match(/^SeqError: .*EACCES/m)
      .and.to.include("code: 'INVALID_ARGUMENT'");
  });

  it('makeFolder creates parent folders, and leaves none behind on failure', () => {
    makeFolder(join(root, 'a', 'b'));
    makeFolder(join(root, 'a', 'b'));
    expect(readdirSync(join(root, 'a'))).to.deep.equal(['b']);
    expect(() => makeFolder(join(root, 'new', 'n'.repeat(300)))).to.throw(IS_WINDOWS ? 'nnn' : 'ENAMETOOLONG');
    expect(readdirSync(root)).to.deep.equal(['a']);
  });

  it('makeFolder rejects a dangling link', function () {
    symlinkOrSkip(this, { path: join(root, 'dangling'), target: 'nowhere' });
    expect(refusalOf(() => withPathErrors('x', () => makeFolder(join(root, 'dangling', 'data'))))).to.include('EEXIST');
    expect(readdirSync(root)).to.deep.equal(['dangling']);
  });

  it('withPathErrors rethrows an error unrelated to the path (ENOSPC) unchanged', () => {
    const full = Object.assign(new Error('no space left'), { code: 'ENOSPC' });
    expect(() =>
      withPathErrors('x', () => {
        throw full;
      }),
    ).to.throw(full);
  });

  async function refusedStart(...args: string[]): Promise<string> {
    let talk = '';
    // Imported as the program imports its commands, so that both have the same SeqError, whatever loads the tests.
    const { runProgram } = await import('../../../../src/cli/program.ts');
    const output = { out: () => undefined, talk: (line: string) => void (talk += `${line}\n`) };
    expect(await runProgram(['dev', ...args], { name: 'seqsvr', output }), talk).to.equal(2);
    return talk;
  }

  it('is unchanged when startup fails on a port in use, invalid counts or a second instance', async () => {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const bound = server.address();
    const port = String(typeof bound === 'object' ? bound?.port : 0);
    const data = join(root, 'new');
    try {
      expect(await refusedStart('--data', data, '--port', port)).to.include(`port ${port} is in use`);
      expect(await refusedStart('--data', data, '--port', port, '--stores', '2')).to.include(
        '--stores must be 1, 3 or 5, got 2',
      );
      expect(await refusedStart('--data', data, '--port', port, '--allocs', '0')).to.include('--allocs must be');
      expect(readdirSync(root)).to.deep.equal([]);
      writeFileSync(join(root, 'pid'), JSON.stringify({ pid: process.ppid, startedAt: '', children: [] }));
      expect(await refusedStart('--data', root, '--port', port)).to.include(`another seqsvr dev (pid ${process.ppid})`);
      expect(readdirSync(root)).to.deep.equal(['pid']);
    } finally {
      server.close();
    }
  });
});
