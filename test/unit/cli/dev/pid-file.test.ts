import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { isAlive, identityOf, PidFile } from '../../../../src/cli/dev/pid-file.ts';
import { skip } from '../../../harness/skip.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('pid file', () => {
  let folder = '';
  let path = '';
  const children: ChildProcess[] = [];

  /** A process that lives until the test ends it. */
  function living(): number {
    const child = spawn(process.execPath, ['-e', 'setInterval(() => {}, 1000)'], { stdio: 'ignore' });
    children.push(child);
    return child.pid as number;
  }

  /** The pid of a process that was there and is gone. */
  async function dead(): Promise<number> {
    const child = spawn(process.execPath, ['-e', '0'], { stdio: 'ignore' });
    await once(child, 'exit');
    return child.pid as number;
  }

  beforeEach(() => {
    folder = temporaryFolder();
    path = join(folder, 'pid');
  });
  afterEach(async () => {
    for (const child of children.splice(0)) {
      child.kill('SIGKILL');
      if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
    }
  });

  it("throws with the holder's pid while that process is alive", () => {
    const pid = living();
    writeFileSync(path, JSON.stringify({ ...identityOf(pid), children: [] }));
    expect(() => PidFile.acquire(path)).to.throw(SeqError, `pid ${pid}`);
    expect(JSON.parse(readFileSync(path, 'utf8')).pid).to.equal(pid);
  });

  it('refuses a second holder in the same process', function () {
    if (identityOf(process.pid).startedAt === '') skip(this, 'this system does not report when a process started');
    PidFile.acquire(path);
    expect(() => PidFile.acquire(path)).to.throw(SeqError, 'another seqsvr dev');
  });

  it('takes over from a dead process and reports its orphaned children', async () => {
    const orphan = identityOf(living());
    writeFileSync(path, JSON.stringify({ pid: await dead(), startedAt: 'then', children: [orphan] }));
    const file = PidFile.acquire(path);
    expect(file.orphans).to.deep.equal([orphan]);
    expect(JSON.parse(readFileSync(path, 'utf8')).pid).to.equal(process.pid);
    expect(isAlive(orphan)).to.equal(true);
  });

  it('takes over when another process has reused the pid', function () {
    const pid = living();
    if (identityOf(pid).startedAt === '') skip(this, 'this system does not report when a process started');
    writeFileSync(path, JSON.stringify({ pid, startedAt: 'before that', children: [] }));
    expect(PidFile.acquire(path).orphans).to.deep.equal([]);
  });

  for (const half of ['', '{"pid":', 'null', '{"pid":-5}', '{"pid":"x"}']) {
    it(`acquire overwrites a file with the invalid content '${half}'`, () => {
      writeFileSync(path, half);
      PidFile.acquire(path);
      expect(JSON.parse(readFileSync(path, 'utf8')).pid).to.equal(process.pid);
    });
  }

  it('records the processes passed to setChildren', () => {
    const file = PidFile.acquire(path);
    const pid = living();
    file.setChildren([pid]);
    const content = JSON.parse(readFileSync(path, 'utf8'));
    expect([content.pid, content.children]).to.deep.equal([process.pid, [identityOf(pid)]]);
  });

  it('leaves nothing behind when released', () => {
    const file = PidFile.acquire(path);
    file.setChildren([]);
    file[Symbol.dispose]();
    expect(existsSync(path)).to.equal(false);
    expect(readdirSync(folder)).to.deep.equal([]);
  });
});
