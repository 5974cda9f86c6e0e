import { expect } from 'chai';
import { runProgram } from '../../src/cli/program.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';

describe('--timeout and -o json against a live cluster', function () {
  this.timeout(120_000);
  let cluster: TestCluster;
  let endpoints: string;

  async function run(line: string) {
    let out = '';
    const output = { out: (text: string) => void (out += text), talk: () => undefined };
    const args = [...line.split(' '), '-o', 'json', '--endpoints', endpoints];
    const startMs = performance.now();
    const code = await runProgram(args, { name: 'seqctl', output });
    return { code, tookMs: performance.now() - startMs, json: JSON.parse(out) as Record<string, unknown> };
  }

  before(async () => {
    cluster = await TestCluster.start({ stores: 1, allocs: 1 });
    endpoints = cluster.storeEndpoints;
    await until('a number is taken', 30_000, async () => (await run('seq next 9')).code === 0 || undefined);
  });
  after(() => cluster.dispose());

  it('shortens a sample to the timeout', async () => {
    const { json } = await run('seq busiest --for 1m --timeout 3s');
    expect(json['sampledMs']).to.be.below(3_000);
    expect(String(json['warnings'])).to.include('--timeout shortened the sample');
  });

  it('explains the state after a wait, not before it', async () => {
    await run('seq reserve 1 --id open');
    const waiting = run('seq stable 1 --wait 1m');
    expect((await run('seq stable 1')).json).to.nested.include({ stable: '0', 'explanation.hold': 'reservation' });
    await run('seq settle 1 --id open');
    expect((await waiting).json).to.nested.include({ stable: '1', latest: '1', 'explanation.hold': '' });
  });

  it('gives up at the timeout if the owner is frozen', async () => {
    await cluster.run('arbiter', 'pause', '--yes');
    cluster.signal('alloc-1', 'SIGSTOP');
    for (const line of ['seq stable 1', 'seq current 1', 'seq busiest --for 1m']) {
      const { code, tookMs, json } = await run(`${line} --timeout 5s`);
      expect([code, json['kind']], line).to.deep.equal([3, 'Outage']);
      expect(tookMs, line).to.be.below(5_000 + scaled(1_000));
    }
  });

  it('prints a status and a refusal to stop if no node answers', async () => {
    await cluster.killAll();
    expect((await run('cluster status')).json).to.include({ kind: 'ClusterStatus', health: 'unknown' });
    expect((await run('cluster can-stop store-1')).json).to.include({ kind: 'CanStop', canStop: false });
  });
});
