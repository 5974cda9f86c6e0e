import { renameSync } from 'node:fs';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { projectRoot } from '../harness/project-root.ts';
import {
  MIGRATED_LEVEL,
  describeEachRelease,
  type Release,
  releasedOrSkip,
  RELEASES,
} from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { violation } from '../harness/violation.ts';
import { LARGE_SEQ } from './own-ceilings.ts';

const LAYOUT = { stores: 1, allocs: 1, storeConfig: { geometry: { firstUid: 0, lastUid: 199, uidsPerSection: 100 } } };
/** The last release whose stores rewrote their state for a seqctl of a lower cluster level. */
const REWRITING_RELEASE = RELEASES.find(({ version }) => version === '0.11.0')!;

describeEachRelease(
  'a snapshot that its seqctl saved from newer stores',
  defineSuite,
  ({ level }) => level < MIGRATED_LEVEL,
);

function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(120_000);
  let cluster: TestCluster;
  let restored: TestCluster;
  let old: Seqctl;

  before(async function () {
    old = await Seqctl.of((await releasedOrSkip(this, release)).root);
    cluster = await TestCluster.start({ ...LAYOUT, program: (await releasedOrSkip(this, REWRITING_RELEASE)).main });
    restored = await TestCluster.prepare(LAYOUT);
  });

  after(() => Promise.all([cluster?.dispose(), restored?.dispose()]));

  it("restores above every number, also above a key's own ceiling", async () => {
    const [file, folder] = [cluster.path('saved.snap'), restored.path('restored')];
    const before = await numbersOf(cluster, LARGE_SEQ);
    await old.ok(`snapshot save ${file}`, cluster.storeEndpoints);
    await cluster.killAll();
    const target = `--config ${restored.configOf('store-1')} --data-dir ${folder} --confirm ${restored.clusterId}`;
    await (await Seqctl.of(projectRoot)).ok(`snapshot restore ${file} ${target} --bump auto`);
    renameSync(`${folder}/store-1`, restored.dataDirOf('store-1'));
    await restored.startAll();
    const repeated = (await numbersOf(restored, 1n)).filter((seq, at) => seq <= before[at]!);
    expect(repeated, violation('the restored cluster repeated numbers')).to.deep.equal([]);
  });
}

async function numbersOf({ endpoints }: TestCluster, largeFloor: bigint): Promise<readonly bigint[]> {
  await using client = await SeqClient.connect({ endpoints, timeoutMs: 20_000 });
  await client.key('large').advance(largeFloor);
  return await Promise.all([client.next(7n), client.key('inbox/ada').next(), client.key('large').next()]);
}
