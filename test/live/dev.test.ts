import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect } from 'chai';
import { isAlive, identityOf, type ProcessIdentity } from '../../src/cli/dev/pid-file.ts';
import { type DevCluster, startDevCluster } from '../harness/cluster/dev-cluster.ts';
import { freeDevPort } from '../harness/ports.ts';
import { untilTrue } from '../harness/until.ts';
import { skip } from '../harness/skip.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** The compiled program: what users run, and what the supervisor gives to its children. */
const MAIN = resolve('src/cli/main.ts');

describe('seqsvr dev', function () {
  this.timeout(120_000);
  let data = '';
  let port = 0;
  const started: DevCluster[] = [];

  before(async function () {
    if (!existsSync(MAIN)) skip(this, 'the program is not built');
    data = temporaryFolder();
    port = await freeDevPort();
  });
  after(async () => {
    await Promise.all(started.map((cluster) => cluster.stop()));
    if (data !== '') rmSync(data, { recursive: true, force: true, maxRetries: 5 });
  });

  async function start(): Promise<DevCluster & { readonly pids: Map<string, number> }> {
    const cluster = await startDevCluster({ folder: data, port, flags: ['--stores', '1', '--allocs', '2'] });
    started.push(cluster);
    const text = cluster.text();
    expect(text, text).to.include(`clients use 127.0.0.1:${port}`);
    const lines = [...text.matchAll(/^((?:store|alloc)-\d) +\S+ +(\d+)$/gm)];
    return { ...cluster, pids: new Map(lines.map(([, name, pid]) => [name as string, Number(pid)])) };
  }

  function run(...args: string[]): Promise<{ code: number; out: string; talk: string }> {
    return new Promise((done) => {
      const child = execFile(process.execPath, [MAIN, ...args], (_error, out, talk) =>
        done({ code: child.exitCode ?? -1, out, talk }),
      );
    });
  }

  async function next(): Promise<bigint> {
    const { out, talk } = await run(
      'seq',
      'next',
      '42',
      '-o',
      'json',
      '--endpoints',
      `127.0.0.1:${port}`,
      '--timeout',
      '15s',
    );
    expect(out, talk).to.include('"uid": "42"');
    return BigInt(JSON.parse(out).seq);
  }

  it('serves, survives kill -9, refuses a second instance, stops cleanly and reports deleted data', async () => {
    const first = await start();
    const one = await next();
    expect(await next()).to.equal(one + 1n);
    expect((await run('cluster', 'status', '--endpoints', `127.0.0.1:${port}`)).code).to.equal(0);
    // The door takes turns, so one of the two is answered by who does not own the uid.
    for (const seq of [one + 2n, one + 3n]) {
      const answer = await (
        await fetch(`http://${first.httpAddress}/v1/uids/42:next`, { method: 'POST', headers: { connection: 'close' } })
      ).json();
      expect(answer).to.deep.include({ uid: '42', seq: String(seq) });
    }

    // As when the terminal is closed of whoever started it under nohup.
    first.process.kill('SIGHUP');
    // A log rotation may signal every process.
    for (const pid of [first.process.pid as number, ...first.pids.values()])
      for (const signal of ['SIGUSR1', 'SIGUSR2']) process.kill(pid, signal);
    const twin = await run('dev', '--data', data);
    expect([twin.code, twin.talk]).to.deep.include(2);
    expect(twin.talk).to.include(`pid ${first.process.pid}`);

    process.kill(first.pids.get('alloc-1') as number, 'SIGKILL');
    await untilTrue(() => /alloc-1 \(pid \d+\) serves again/.test(first.text()));
    const afterKill = await next();
    expect(afterKill > one + 1n).to.equal(true);

    const children: ProcessIdentity[] = JSON.parse(readFileSync(join(data, 'pid'), 'utf8')).children;
    expect(children.filter(isAlive)).to.have.length(3);
    first.process.kill('SIGKILL');
    await untilTrue(() => !children.some(isAlive));

    const second = await start();
    expect((await next()) > afterKill).to.equal(true);
    const marks = [...second.pids.values()].map(identityOf);
    second.process.kill('SIGINT');
    const [code] = await once(second.process, 'exit');
    expect(code, second.text()).to.equal(0);
    expect(marks.some(isAlive)).to.equal(false);
    expect(existsSync(join(data, 'pid'))).to.equal(false);

    const third = await start();
    rmSync(data, { recursive: true, maxRetries: 5 });
    const [deleted] = await once(third.process, 'exit');
    expect([deleted, third.text()]).to.deep.include(1);
    expect(third.text())
      .to.include(`error: ${data} was deleted while the cluster ran on it`)
      .and.not.match(/^\s+at /m);
  });
});
