import { join } from 'node:path';
import { expect } from 'chai';
import type { Context } from 'mocha';
import pg from 'pg';
import { findProgram } from '../harness/processes/find-program.ts';
import { startPostgresServer } from '../harness/processes/postgres.ts';
import { projectRoot } from '../harness/project-root.ts';
import { type Ran, runProgram, TestCluster } from '../harness/cluster/cluster.ts';
import { skip } from '../harness/skip.ts';
import { outcomeOfCheck, violation } from '../harness/violation.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const EXAMPLE = join(projectRoot, 'examples', 'inbox-sync', 'main.ts');

describe('examples/inbox-sync on a real cluster', function () {
  this.timeout(90_000);
  let cluster: TestCluster;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: 599, uidsPerSection: 100 };
    cluster = await TestCluster.start({
      stores: 1,
      allocs: 2,
      storeConfig: { geometry, keySlots: 0, writeTimeout: '1s' },
    });
  });

  after(() => cluster?.dispose());

  it('reports missed messages and exits with 1 with --plain', async () => {
    const ran = await run('--plain', '--uid', '1');
    const { code, stdout, stderr } = ran;
    expect([code, /WRONG: .* misses number/.test(stdout)], stdout + stderr).to.deep.equal([1, true]);
    expect(
      outcomeOfCheck(() => expectDelivered(ran)),
      'the check of the other tests',
    ).to.equal('violated');
  });

  it('delivers every message from PostgreSQL through kill -9 of a server', async function () {
    await withPostgres(this, async (url) => expectDelivered(await run('--uid', '2', '--postgres', url)));
  });

  it('delivers every message with --mark, and then rejects an edit behind the devices', async function () {
    await withPostgres(this, async (url) => {
      expectDelivered(await run('--uid', '4', '--postgres', url, '--mark'));
      const pool = new pg.Pool({ connectionString: url });
      const outcome = await pool.query("UPDATE inbox_entries SET edited_text = 'unnumbered'").catch(String);
      await pool.end();
      expect(outcome).to.match(/a reader has passed/);
    });
  });

  it('rejects --mark without --postgres', async () => {
    const { code, stderr } = await run('--mark');
    expect([code, stderr.includes('--mark needs --postgres')], stderr).to.deep.equal([2, true]);
  });

  it('delivers every message from the embedded database through kill -9 of a server and of the AllocSvr', async () => {
    expectDelivered(await run('--kill', 'auto'));
    expect(cluster.allocNames.filter((name) => cluster.isRunning(name))).to.have.length(1);
  });

  function run(...args: readonly string[]): Promise<Ran> {
    return runProgram(EXAMPLE, ['--endpoints', cluster.endpoints.join(','), ...args]);
  }
});

async function withPostgres(context: Context, use: (url: string) => Promise<void>): Promise<void> {
  const postgres = findProgram('postgres') ?? skip(context, 'postgres is not installed');
  const folder = temporaryFolder();
  const { port, user, stop } = await startPostgresServer(postgres, folder);
  try {
    await use(`postgresql://${user}@127.0.0.1:${port}/postgres`);
  } finally {
    await stop();
  }
}

function expectDelivered({ code, stdout, stderr }: Ran): void {
  expect(stdout, violation(stdout)).not.to.match(/WRONG: .* (?:misses number|shows another order)/);
  expect([code, stderr], stdout).to.deep.equal([0, '']);
  expect(stdout).to.include('another message has the id');
  expect(stdout).to.include("unread: 290 on the phone, 290 on the tablet\na friend's laptop: 100 messages\n");
  expect(stdout).to.include('phone: 300 messages\ntablet: 300 messages\nOK:');
}
