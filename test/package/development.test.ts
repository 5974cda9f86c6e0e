import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SYNC_PROBE_FILE } from '../../src/daemon/sync-probe.ts';
import { blocksOf } from '../harness/blocks.ts';
import { projectRoot } from '../harness/project-root.ts';
import { until } from '../harness/until.ts';
import { installation, type Installation } from './installation.ts';
import { atEnd, environment, run } from './project.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 60_000;
/** The extensions that nodemon or Jest watch by default. */
const WATCHED = /\.(?:[cm]?[jt]s|[jt]sx|json|node|py)$/;
const RECIPE = blocksOf(readFileSync(join(projectRoot, 'docs/client.md'), 'utf8')).find(({ text }) =>
  text.includes("spawn('seqsvr'"),
)!.text;

describe("the package in a developer's project", function () {
  this.timeout(240_000);
  let stranger: Installation;
  before(async () => {
    stranger = await installation();
  });

  describe('a running dev cluster', () => {
    const modifiedTimes = (): Map<string, number | undefined> => {
      const data = join(stranger.folder, 'data');
      const names = readdirSync(data, { recursive: true, encoding: 'utf8' });
      return new Map(names.map((name) => [name, statSync(join(data, name), { throwIfNoEntry: false })?.mtimeMs]));
    };

    it('probes its disk and serves without touching a file that watchers follow', async () => {
      const probe = join('store-1', SYNC_PROBE_FILE);
      await until('the store has probed its disk', LIMIT_MS, () => modifiedTimes().get(probe));
      const before = modifiedTimes();
      const next = await stranger.run('seqctl', ['seq', 'next', '--key', 'watched', '--endpoints', stranger.address]);
      expect(next.code, next.talk).to.equal(0);
      await until('it has probed again', LIMIT_MS, () => modifiedTimes().get(probe) !== before.get(probe) || undefined);
      const touched = [...modifiedTimes()].filter(([name, timeMs]) => timeMs !== before.get(name));
      expect(touched.filter(([name]) => WATCHED.test(name))).to.deep.equal([]);
    });

    it('shows git none of its files', async () => {
      const git = ['--git-dir', temporaryFolder(), '--work-tree', '.'];
      await stranger.run('git', [...git, 'init']);
      const { out } = await stranger.run('git', [...git, 'status', '--porcelain', '-uall', 'data', 'package.json']);
      expect(out).to.equal('?? package.json\n');
    });
  });

  describe("the node of the manual's test", () => {
    const throughNpx = (text: string) => text.replace("spawn('seqsvr', [", "spawn('npx', ['seqsvr', ");
    for (const [title, line, wrap] of [
      ['fails', "throw new Error('reached');", String],
      ['is killed', "console.error('reached'); process.kill(process.pid, 'SIGKILL');", String],
      [
        'started it through npx and is killed',
        "console.error('reached'); process.kill(process.pid, 'SIGKILL');",
        throughNpx,
      ],
    ] as const)
      it(`ends if the test ${title}`, async () => {
        writeFileSync(join(stranger.folder, 'own-test.mjs'), wrap(RECIPE.replace(/console\.log\(.*/, line)));
        const env = { ...environment(stranger.folder), TMPDIR: temporaryFolder() };
        const test = spawn(process.execPath, ['own-test.mjs'], { cwd: stranger.folder, env, detached: true });
        let [talk, hasEnded] = ['', false];
        atEnd(() => void (hasEnded || process.kill(-test.pid!, 'SIGKILL')));
        test.stderr.on('data', (chunk) => (talk += chunk));
        // The node shares this pipe, so it closes only when both have ended.
        void once(test, 'close').then(() => (hasEnded = true));
        await until('the pipe has closed', LIMIT_MS, () => hasEnded || undefined);
        expect(talk).to.include('reached').and.include('"signal":"stdin closed"').and.include('processStopped');
      });

    it('refuses to start without a pipe on its stdin', async () => {
      const command = 'seqsvr serve --port 0 --data unused --stop-on-stdin-close < /dev/null';
      const { code, talk } = await run('sh', ['-c', command], { folder: stranger.folder });
      expect([code, talk.includes('needs a pipe on stdin')], talk).to.deep.equal([2, true]);
    });
  });
});
