import { readFileSync, renameSync, rmSync } from 'node:fs';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';

const LIMIT_MS = 30_000;

describe('a real cluster whose stores lose their directories', function () {
  this.timeout(120_000);
  this.bail(true);
  let cluster: TestCluster;
  let running: SeqClient;

  before(async () => {
    cluster = await TestCluster.start({ allocs: 1 });
    running = await SeqClient.connect({
      endpoints: cluster.endpoints,
      timeoutMs: LIMIT_MS,
      retry: { maxAttempts: 200 },
    });
    await running.key('order').nextRange(5_000);
  });

  after(async () => {
    await running?.close();
    await cluster?.dispose();
  });

  async function restartStores(change: (dataDir: string) => void): Promise<void> {
    await Promise.all(cluster.storeNames.map((name) => cluster.kill(name)));
    for (const name of cluster.storeNames) change(cluster.dataDirOf(name));
    await Promise.all(cluster.storeNames.map((name) => cluster.start(name)));
  }

  async function nextOfNewClient(timeoutMs: number): Promise<unknown> {
    const client = SeqClient.lazy({
      endpoints: cluster.endpoints,
      cluster: cluster.clusterId,
      timeoutMs,
      retry: { maxAttempts: 200 },
    });
    const outcome = await client
      .key('order')
      .next()
      .catch((error: unknown) => error);
    await client.close();
    return outcome;
  }

  // Checks rule 35.
  it('allocates nothing after all stores start on empty directories, until the old ones are back', async () => {
    expect(await cluster.stop('alloc-1')).to.equal(0);
    await restartStores((dataDir) => renameSync(dataDir, `${dataDir}-unmounted`));
    await cluster.create();
    const started = cluster.start('alloc-1');
    await until(
      'the AllocSvr names the cure',
      LIMIT_MS,
      () =>
        /bootstrapped again.*snapshot restore.*start-over/.test(readFileSync(cluster.logOf('alloc-1'), 'utf8')) ||
        undefined,
    );
    expect(await nextOfNewClient(1_000), violation('the empty cluster gave a number')).to.be.instanceOf(Error);
    await restartStores((dataDir) => {
      rmSync(dataDir, { recursive: true });
      renameSync(`${dataDir}-unmounted`, dataDir);
    });
    await started;
    expectSeq(await running.key('order').next(), 5_001n);
  });

  it('is degraded while its directories are deleted, and can still save a snapshot', async () => {
    for (const name of cluster.storeNames) rmSync(cluster.dataDirOf(name), { recursive: true });
    const status = () => cluster.run('cluster', 'status', '--endpoints', cluster.storeEndpoints);
    await until('a store notices', LIMIT_MS, () => cluster.logHas('store-1', 'dataDeleted') || undefined);
    const { code, stdout, stderr } = await status();
    expect([code, stdout + stderr]).to.match(/^4,[^]*data directory of store-1 were deleted[^]*seqctl snapshot save/);
    expect(
      (await cluster.run('snapshot', 'save', cluster.path('last.snap'), '--endpoints', cluster.storeEndpoints)).code,
    ).to.equal(0);
  });

  it('starts at 1 again only after start-over, and never for a client that ran before', async () => {
    await cluster.kill('alloc-1');
    await restartStores(() => undefined);
    await cluster.create();
    expect((await cluster.run('start-over', '--config', cluster.configOf('alloc-1'))).code).to.equal(5);
    expect((await cluster.run('start-over', '--config', cluster.configOf('alloc-1'), '--yes')).code).to.equal(0);
    await cluster.start('alloc-1');
    expect(await nextOfNewClient(LIMIT_MS)).to.equal(1n);
    const error = await running.next(9).catch((thrown: unknown) => thrown);
    expect(error, violation('a running client accepted another history')).not.to.be.a('bigint');
    expect(error).to.have.property('message').that.includes('bootstrapped again');
  });
});
