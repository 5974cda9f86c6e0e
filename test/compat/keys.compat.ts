import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { projectRoot } from '../harness/project-root.ts';
import { describeEachRelease, hasKeys, type Release, releasedOrSkip } from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';

const GEOMETRY = { firstUid: 0, lastUid: 1_199, uidsPerSection: 100 };
const UID = 100n;
/** The first key reads like the uid, whose counter would jump if a node mixed them up. */
const KEYS = [String(UID), 'inbox/ada', 'caf\u00e9', 'cafe\u0301', 'k'.repeat(512)];

describeEachRelease('data without key slots', defineSuite, (release) => !hasKeys(release));

function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(120_000);
  let cluster: TestCluster;

  before(async function () {
    const { main, root } = await releasedOrSkip(this, release);
    cluster = await TestCluster.start({ program: main, stores: 1, allocs: 1, storeConfig: { geometry: GEOMETRY } });
    await (await Seqctl.of(root)).ok(`seq next ${UID}`, cluster.storeEndpoints);
  });

  afterEach(function () {
    if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
  });

  after(() => cluster?.dispose());

  it('serves keys once they are enabled, and keeps them across a restart', async () => {
    await restart();
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: 20_000 });
    const count = () => Promise.all([client.next(UID), ...KEYS.map((key) => client.key(key).next())]);
    expect(await client.key('0').next().catch(messageOf)).to.include('seqctl keys enable');
    await (await Seqctl.of(projectRoot)).ok('keys enable --yes', cluster.storeEndpoints);
    expectSeq(await count(), [2n, ...KEYS.map(() => 1n)]);
    await restart();
    expectSeq(await count(), [3n, ...KEYS.map(() => 2n)]);
  });

  async function restart(): Promise<void> {
    await cluster.stopAll();
    for (const name of ['store-1', 'alloc-1']) cluster.useProgram(name, PROGRAM);
    await cluster.startAll();
  }
}
