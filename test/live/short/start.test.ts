import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { expect } from 'chai';
import { freePorts } from '../../harness/ports.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const MAIN = join(projectRoot, 'src/cli/main.ts');

describe('seqsvr start with config warnings', () => {
  const folder = temporaryFolder();
  let ports: readonly number[];
  const running = new Set<ChildProcess>();
  before(async () => {
    ports = await freePorts(2);
  });
  after(async () => {
    for (const child of running) await ended(child, 'SIGKILL');
  });

  const storeText = (dataDir: string, more = ''): string =>
    `role: store\nname: a\ncluster: '${'a'.repeat(32)}'\nnodeId: 1\ndataDir: ${dataDir}\n` +
    `listen: 127.0.0.1:${ports[0]}\npeerListen: 127.0.0.1:${ports[1]}\n` +
    `members: [{ id: 1, name: a, peerAddress: '127.0.0.1:${ports[1]}', address: '127.0.0.1:${ports[0]}' }]\n${more}`;

  /** Starts a node in `folder` and reads its log until it serves or has ended. */
  async function start(text: string): Promise<{
    readonly child: ChildProcess;
    readonly log: readonly Record<string, unknown>[];
    readonly said: string;
  }> {
    writeFileSync(join(folder, 'node.yaml'), text);
    const child = spawn(process.execPath, [MAIN, 'start', '--config', 'node.yaml'], {
      cwd: folder,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    running.add(child);
    child.once('exit', () => running.delete(child));
    const log: Record<string, unknown>[] = [];
    let said = '';
    await new Promise<void>((resolve) => {
      createInterface({ input: child.stderr }).on('line', (line) => {
        if (line.startsWith('{')) log.push(JSON.parse(line) as Record<string, unknown>);
        else said += `${line}\n`;
        if (log.at(-1)?.['event'] === 'processReady') resolve();
      });
      child.once('close', () => resolve());
    });
    return { child, log, said };
  }

  function ended(child: ChildProcess, signal?: NodeJS.Signals): Promise<number | null> {
    if (child.exitCode !== null) return Promise.resolve(child.exitCode);
    const exit = new Promise<number | null>((resolve) => child.once('exit', resolve));
    if (signal !== undefined) child.kill(signal);
    return exit;
  }

  it('exits with 2 for a new store whose address contains an unexpanded variable', async () => {
    const { child, said } = await start(storeText('b', "adminListen: '$HOST:7171'\ninsecure: true\n"));
    expect(await ended(child)).to.equal(2);
    expect(said).to.include('node.yaml:9: adminListen: is used literally');
    expect(existsSync(join(folder, 'b'))).to.equal(false);
  });

  it('starts a new store with the values as written, and logs each warning', async () => {
    const { child, log, said } = await start(storeText('~/a', 'drift: 0.01\nkeepLogEntries: 10.000\n'));
    expect(log.at(-1)?.['event'], said).to.equal('processReady');
    expect(
      log.filter(({ event }) => event === 'settingDoubted').map(({ level, at, key }) => [level, at, key]),
    ).to.deep.equal([
      ['warn', 'node.yaml:5', 'dataDir'],
      ['warn', 'node.yaml:9', 'drift'],
      ['warn', 'node.yaml:10', 'keepLogEntries'],
    ]);
    expect(existsSync(join(folder, '~/a/identity.json'))).to.equal(true);
    await ended(child, 'SIGTERM');
  });
});
