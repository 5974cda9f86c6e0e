import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { skip } from '../harness/skip.ts';
import { buildShim, FaultyDisk, whyNoShim } from '../harness/processes/faulty-disk.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** With this random source, a power loss keeps none of the unsynced data. */
const KEEPS_NOTHING = Object.assign(new SeededRandom(1), { below: () => 0 });

/** Tests the fault injector itself, because runs that use it prove nothing if its faults do not happen. */
describe('FaultyDisk', function () {
  this.timeout(60_000);
  let folder: string;
  let disk: FaultyDisk;
  const path = (): string => join(folder, 'data', 'file');

  before(function () {
    const why = whyNoShim();
    if (why === undefined) return;
    skip(this, why);
  });

  beforeEach(() => {
    folder = temporaryFolder();
    mkdirSync(join(folder, 'data'));
    disk = new FaultyDisk({ library: buildShim(folder), folder: join(folder, 'notes'), dataDir: join(folder, 'data') });
  });

  afterEach(() => {
    if (folder === undefined) return;
    disk?.close();
  });

  it('losePower keeps synced data and discards the rest', () => {
    run("fs.writeSync(fd, 'synced'); fs.fdatasyncSync(fd); fs.writeSync(fd, ', and not')");
    expect(disk.losePower(KEEPS_NOTHING)).to.equal(', and not'.length);
    expect(readFileSync(path(), 'utf8')).to.equal('synced');
  });

  it('losePower reverts overwrites that were not synced', () => {
    run("fs.writeSync(fd, 'aaaaaa', 0); fs.fsyncSync(fd); fs.writeSync(fd, 'bb', 2); fs.writeSync(fd, 'c', 3)");
    expect(readFileSync(path(), 'utf8')).to.equal('aabcaa');
    disk.losePower(KEEPS_NOTHING);
    expect(readFileSync(path(), 'utf8')).to.equal('aaaaaa');
  });

  it('losePower discards data whose fsync was faked with lie()', () => {
    disk.lie();
    expect(run("fs.writeSync(fd, 'acknowledged'); fs.fsyncSync(fd)").status).to.equal(0);
    expect(disk.counts.lied).to.equal(1);
    disk.losePower(KEEPS_NOTHING);
    expect(statSync(path()).size).to.equal(0);
  });

  it('failSync with once fails only the selected fsync with EIO', () => {
    disk.failSync({ after: 1, once: true });
    const { stdout } = run(
      'for (let at = 0; at < 3; at++) try { fs.fsyncSync(fd); ' +
        "console.log('ok') } catch (error) { console.log(error.code) }",
    );
    expect(stdout.trim().split('\n')).to.deep.equal(['ok', 'EIO', 'ok']);
    expect(disk.counts.failed).to.equal(1);
  });

  it('fill causes ENOSPC after the given number of bytes, until heal', () => {
    disk.fill(4);
    const { stdout } = run(
      "console.log(fs.writeSync(fd, 'abcdef')); " +
        "try { fs.writeSync(fd, 'gh') } catch (error) { console.log(error.code) }",
    );
    expect(stdout.trim().split('\n')).to.deep.equal(['4', 'ENOSPC']);
    expect(readFileSync(path(), 'utf8')).to.equal('abcd');
    disk.heal();
    expect(run("console.log(fs.writeSync(fd, 'abcdef'))").stdout.trim()).to.equal('6');
  });

  it('losePower keeps synced LevelDB writes and discards one whose sync was faked', () => {
    const batches = (keys: readonly string[]): string => `
      import { ClassicLevel } from 'classic-level';
      const level = new ClassicLevel(${JSON.stringify(join(folder, 'data', 'db'))});
      await level.open();
      for (const key of ${JSON.stringify(keys)}) await level.put(key, 'value', { sync: true });
      console.log((await level.keys().all()).join(' '));
      process.kill(process.pid, 'SIGKILL');`;
    expect(script(batches(['one', 'two'])).stdout.trim()).to.equal('one two');
    disk.losePower(KEEPS_NOTHING);
    disk.lie();
    expect(script(batches(['three'])).stdout.trim()).to.equal('one three two');
    disk.heal();
    disk.losePower(KEEPS_NOTHING);
    expect(script(batches([])).stdout.trim()).not.to.include('three');
  });

  it('fill makes a LevelDB write fail', () => {
    const { stdout } = script(
      `
      import { ClassicLevel } from 'classic-level';
      const level = new ClassicLevel(${JSON.stringify(join(folder, 'data', 'db'))});
      await level.open();
      for (let at = 0; ; at++) await level.put('key ' + at, 'x'.repeat(1000), { sync: true }).catch((error) =>
        (console.log(error.code), process.kill(process.pid, 'SIGKILL')));
    `,
      () => disk.fill(100_000),
    );
    expect(stdout.trim()).to.match(/^LEVEL_/);
    expect(disk.counts.refused).to.be.above(0);
  });

  /** Runs `body` in a child process on the faulty disk, with `fd` open for writing. */
  function run(body: string) {
    return script(`import fs from 'node:fs'; const fd = fs.openSync(${JSON.stringify(path())}, 'w+'); ${body}`);
  }

  function script(source: string, before: () => void = () => undefined) {
    before();
    const args = ['--input-type=module', '-e', source];
    return spawnSync(process.execPath, args, {
      cwd: projectRoot,
      encoding: 'utf8',
      timeout: 30_000,
      env: { ...process.env, ...disk.env },
    });
  }
});
