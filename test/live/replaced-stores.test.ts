import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { failedOf, lastSeqsOf } from '../harness/history/history-figures.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';

const LIMIT_MS = 15_000;
const UID = 7n;

describe('a real AllocSvr whose stores are all replaced', function () {
  this.timeout(120_000);
  this.bail(true);
  let cluster: TestCluster;
  const history = new History();
  let steady: CallLoad;

  before(async () => {
    cluster = await TestCluster.start({ allocs: 1, allocConfig: { adminListen: '127.0.0.1:0' } });
    steady = await CallLoad.start({
      pattern: ONE_CALLER_EACH,
      endpoints: cluster.endpoints,
      uids: [UID, 2_000_000_000n],
      history,
    });
  });

  after(async () => {
    await steady?.close();
    await cluster?.dispose();
  });

  it('serves every call while they are replaced one after the other', async () => {
    await cluster.run('config', 'set-context', 'east', '--endpoints', cluster.storeEndpoints);
    for (const number of [1, 2, 3]) {
      const [old, name] = [`store-${number}`, `store-${number + 3}`];
      const address = await cluster.startJoiner(name);
      const { code, stderr } = await cluster.run(
        'member',
        'replace',
        old,
        name,
        address,
        '--yes',
        '--endpoints',
        cluster.storeEndpoints,
      );
      expect(code, stderr).to.equal(0);
      expect(stderr).to.include(`'stores' in the config of alloc-1 still names ${cluster.addressOf(old)}`);
      const [, updated = ''] = /run "seqctl config set-context east --endpoints '(.*)'"/.exec(stderr) ?? [];
      expect(updated.split(','), stderr).to.have.length(3).and.include(address).and.not.include(cluster.addressOf(old));
      await cluster.run('config', 'set-context', 'east', '--endpoints', updated);
      await cluster.ended(old, LIMIT_MS);
    }
    await cluster.run('config', 'delete-context', 'east');
    await cluster.outlastLease('alloc-1');
    await steady.close();
    expect(history.operations.length).to.be.above(50);
    expect([failedOf(history.operations), steady.skips().jumps]).to.deep.equal([[], []]);
    expect(cluster.logHas('alloc-1', 'leaseLost')).to.equal(false);
  });

  it('finds the new stores after a restart, although its config names only the old ones', async () => {
    expect(await cluster.stop('alloc-1')).to.equal(0);
    await cluster.start('alloc-1');
    const last = lastSeqsOf(history.operations).get(UID)!;
    expectSeq(await nextAt(cluster), last + 1n);
  });
});

describe("a real AllocSvr whose store's address goes to another cluster", function () {
  this.timeout(120_000);
  let own: TestCluster;
  let foreign: TestCluster;

  before(async () => {
    own = await TestCluster.start({ stores: 1, allocs: 1 });
    foreign = await TestCluster.prepare({ stores: 1, allocs: 0 });
    foreign.editConfig('store-1', (config) =>
      JSON.parse(JSON.stringify(config).replaceAll(foreign.addressOf('store-1'), own.addressOf('store-1'))),
    );
  });

  after(() => Promise.all([own?.dispose(), foreign?.dispose()]));

  it('waits for its own cluster, also after a restart, and then continues above its last number', async () => {
    const last = await nextAt(own);
    const turnedAway = () =>
      until(
        'the AllocSvr meets the foreign store',
        LIMIT_MS,
        () => own.lastLines('alloc-1', 50).includes(foreign.clusterId) || undefined,
      );
    await own.kill('store-1');
    await foreign.start('store-1');
    await turnedAway();
    expect(own.isRunning('alloc-1')).to.equal(true);

    await own.kill('alloc-1');
    const giveAddressBack = async (): Promise<void> => {
      await turnedAway();
      expect(own.logHas('alloc-1', 'registered')).to.equal(false);
      await foreign.kill('store-1');
      await own.start('store-1');
    };
    await Promise.all([own.start('alloc-1'), giveAddressBack()]);
    expect(Number(await nextAt(own)), violation('order')).to.be.above(Number(last));
  });
});

/** Uses a new client, which has seen neither a cluster nor a number and so cannot hide a server's mistake. */
async function nextAt({ endpoints }: TestCluster): Promise<bigint> {
  const client = await SeqClient.connect({ endpoints, timeoutMs: LIMIT_MS });
  try {
    return await client.next(UID);
  } finally {
    await client.close();
  }
}
