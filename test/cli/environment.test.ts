import { spawnSync } from 'node:child_process';
import { chmodSync, closeSync, fstatSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { ServedNode } from '../harness/cluster/served-node.ts';
import { skip } from '../harness/skip.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

describe('the program under a service manager or in a container', function () {
  this.timeout(60_000);
  let folder: string;
  beforeEach(() => {
    folder = temporaryFolder();
  });

  /** Returns the lines of a command's standard error. A file stands for the journal's socket. */
  function linesOf(args: readonly string[], inodeOffset = 0n): string[] {
    const file = openSync(join(folder, 'log'), 'w');
    const { dev, ino } = fstatSync(file, { bigint: true });
    const env = { ...process.env, JOURNAL_STREAM: `${dev}:${ino + inodeOffset}` };
    spawnSync(process.execPath, [PROGRAM, ...args], { env, stdio: ['ignore', 'ignore', file], timeout: 30_000 });
    closeSync(file);
    return readFileSync(join(folder, 'log'), 'utf8').trimEnd().split('\n');
  }

  it('prefixes log lines and errors with their level only if JOURNAL_STREAM names standard error', () => {
    mkdirSync(join(folder, 'store-1/stray'), { recursive: true });
    const args = ['serve', '--data', folder, '--port', '0'];
    expect(linesOf(args).join('\n')).to.match(/^<6>\{"level":"info".*\n<3>error .*stray/s);
    expect(linesOf(args, 1n).join('\n')).to.match(/^\{"level":"info".*\nerror .*stray/s);
    expect(linesOf(['serve', '--nonsense']).map((line) => line.slice(0, 3))).to.deep.equal(['<3>', '<3>']);
    expect(linesOf(['completion', 'bash', '--timeout', '1s'])[0]).to.match(/^<4>warning/);
  });

  it('exits as process 1 on a SIGTERM that arrives while it loads', async function () {
    const prefix = ['unshare', '--pid', '--kill-child'];
    if (spawnSync('env', [...prefix, 'true']).status !== 0) skip(this, 'it cannot create a pid namespace');
    // The program listens for SIGUSR2 just before it loads its commands.
    const hook = join(folder, 'hook.cjs');
    writeFileSync(hook, "process.on('newListener', (name) => name === 'SIGUSR2' && process.kill(process.pid));");
    const args = ['serve', '--data', join(folder, 'data'), '--port', '0'];
    const node = new ServedNode(args, { prefix, env: { NODE_OPTIONS: `--require ${hook}` } });
    try {
      // If it has finished loading before Node delivers the signal, it stops gracefully. Process 1 could ignore it.
      expect(await node.ended()).to.be.oneOf([143, 0]);
    } finally {
      await node.stop('SIGKILL');
    }
  });

  for (const line of [
    'serve --port 0 --data closed/data',
    'start --config closed/store.yaml',
    'config check closed/store.yaml',
    'check tls --config closed/store.yaml',
    'snapshot verify closed/seq.snap',
    'snapshot status closed/seq.snap',
    'snapshot list closed/backup',
    'cert inspect closed/node.crt',
    'init --hosts 127.0.0.1:7071 --out closed/nodes',
  ])
    it(`'${line}' reports the permission error and the user`, function () {
      // Without its capabilities, root obeys the mode of a file.
      const prefix = process.getuid?.() === 0 ? ['setpriv', '--bounding-set=-all', '--inh-caps=-all'] : [];
      if (spawnSync('env', [...prefix, 'true']).status !== 0) skip(this, 'root cannot drop its capabilities');
      mkdirSync(join(folder, 'closed'), { mode: 0 });
      const command = [...prefix, process.execPath, PROGRAM, ...line.split(' ')];
      const { stdout, stderr, status } = spawnSync('env', command, { cwd: folder, encoding: 'utf8', timeout: 30_000 });
      chmodSync(join(folder, 'closed'), 0o700);
      expect(stdout + stderr)
        .to.include('permission denied')
        .and.include(`running as user ${userInfo().username}`);
      expect(status).to.be.above(0);
    });
});
