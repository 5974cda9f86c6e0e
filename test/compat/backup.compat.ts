import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.js';
import { NEWEST_LEVEL } from '../../src/model/cluster-level.js';
import { TestCluster } from '../jepsen/cluster.js';
import { PROGRAM } from '../jepsen/node-process.js';
import { projectRoot } from '../project-root.js';
import { describeEachRelease, hasKeys, releasedOrSkip } from './released.js';
import { Seqctl } from './seqctl.js';

const HOME = { firstUid: 0, lastUid: 1_199, uidsPerSection: 100 };
const OTHER = { firstUid: 1_200, lastUid: 2_399, uidsPerSection: 100 };
const SMALL = { stores: 1, allocs: 1 };

/** The backup host keeps its old seqctl while the cluster is upgraded, rises, and uses what the new level adds to the state. */
describeEachRelease('backups by the released seqctl at the newest cluster level', function (release) {
  this.timeout(120_000);
  this.bail(true);
  const clusters: TestCluster[] = [];
  let old: Seqctl;
  let current: Seqctl;
  let cluster: TestCluster;

  before(async function () {
    const released = await releasedOrSkip(this, release);
    [old, current] = [await Seqctl.of(released.root, release), await Seqctl.of(projectRoot)];
    cluster = await TestCluster.start({ ...SMALL, program: released.main, storeConfig: { geometry: HOME } });
    clusters.push(cluster);
    await cluster.stopAll();
    for (const name of [...cluster.storeNames, ...cluster.allocNames]) cluster.useProgram(name, PROGRAM);
    await cluster.startAll();
    const other = await TestCluster.start({ ...SMALL, storeConfig: { geometry: OTHER, keySlots: 0 } });
    clusters.push(other);
    writeFileSync(cluster.path('counters.csv'), 'uid,seq\n7,70000\n');
    const lines = [
      'cluster level raise --yes --timeout 30s',
      `set add west --home east --seeds ${other.storeEndpoints} --yes`,
      `import --from csv --file ${cluster.path('counters.csv')} --yes`,
      // This lowering outlasts the test. Release 0.1.0 cannot read a backup with a write timeout.
      ...(hasKeys(release) ? ['lease set --write-timeout 1h --yes', 'lease set --write-timeout 5s --allow-lower --yes'] : []),
    ];
    for (const line of lines) await current.ok(line, cluster.storeEndpoints);
    expect((await cluster.storeStatus('store-1')).level).to.equal(NEWEST_LEVEL);
  });

  after(async () => {
    for (const one of clusters) await one.dispose();
  });

  it('saves, schedules, lists and verifies backups, and calls none damaged', async () => {
    const [file, folder] = [cluster.path('saved.snap'), cluster.path('backups')];
    mkdirSync(folder);
    await old.ok(`snapshot save ${file}`, cluster.storeEndpoints);
    await old.ok(`snapshot status ${file}`);
    for (const seqctl of [old, current]) expect((await seqctl.ok(`snapshot verify ${file}`))['verdict']).to.equal('OK');
    const { code, talk } = await old.run(['snapshot', 'schedule', '--dir', folder, '--once'], cluster.storeEndpoints);
    expect(code, talk).to.equal(0);
    const { snapshots } = await old.ok(`snapshot list ${folder}`);
    expect((snapshots as { readonly state: string }[]).map(({ state }) => state)).to.deep.equal(['good']);
  });

  it('restores such a backup with its set map, above every number', async () => {
    const before = await numbersOf(cluster);
    await cluster.killAll();
    const restored = await TestCluster.prepare({ ...SMALL, storeConfig: { geometry: HOME } });
    clusters.push(restored);
    const folder = restored.path('restored');
    const restore = `snapshot restore ${cluster.path('saved.snap')} --config ${restored.configOf('store-1')} --data-dir ${folder}`;
    await current.ok(`${restore} --bump auto --confirm ${restored.clusterId}`);
    renameSync(join(folder, 'store-1'), restored.dataDirOf('store-1'));
    await restored.startAll();
    expect((await numbersOf(restored)).map((seq, at) => seq > before[at]!)).to.deep.equal(before.map(() => true));
    const { sets } = await current.ok('set list', restored.storeEndpoints);
    expect((sets as { readonly name: string }[]).map(({ name }) => name)).to.deep.equal(['east', 'west']);
    if (hasKeys(release)) expect(await current.ok('lease show', restored.storeEndpoints)).to.include({ writeTimeoutMs: 3_600_000 });
  });

  async function numbersOf({ endpoints }: TestCluster): Promise<readonly bigint[]> {
    await using client = await SeqClient.connect({ endpoints, timeoutMs: 20_000 });
    return await Promise.all([client.next(7n), ...(hasKeys(release) ? [client.key('inbox/ada').next()] : [])]);
  }
});
