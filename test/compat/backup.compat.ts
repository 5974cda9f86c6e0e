import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { projectRoot } from '../harness/project-root.ts';
import { describePreviousRelease, releasedOrSkip } from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { violation } from '../harness/violation.ts';
import { expectOwnCeilings, LARGE_SEQ } from './own-ceilings.ts';

const HOME = { firstUid: 0, lastUid: 1_199, uidsPerSection: 100 };
const OTHER = { firstUid: 1_200, lastUid: 2_399, uidsPerSection: 100 };
const SMALL = { stores: 1, allocs: 1 };
const BUMP = 1_000_000n;

/** The backup host and alloc-2 keep the released program while the other nodes are upgraded. */
describePreviousRelease('backups by the released seqctl before the cluster level rises', function (release) {
  this.timeout(120_000);
  this.bail(true);
  const clusters: TestCluster[] = [];
  let old: Seqctl;
  let current: Seqctl;
  let cluster: TestCluster;
  let lastNumbers: readonly bigint[] | undefined;

  before(async function () {
    const released = await releasedOrSkip(this, release);
    [old, current] = [await Seqctl.of(released.root), await Seqctl.of(projectRoot)];
    cluster = await TestCluster.start({
      ...SMALL,
      allocs: 2,
      program: released.main,
      storeConfig: { geometry: HOME },
    });
    clusters.push(cluster);
    await cluster.stopAll();
    for (const name of ['store-1', 'alloc-1']) cluster.useProgram(name, PROGRAM);
    await cluster.startAll();
    const other = await TestCluster.start({ ...SMALL, storeConfig: { geometry: OTHER, keySlots: 0 } });
    clusters.push(other);
    writeFileSync(cluster.path('counters.csv'), 'uid,seq\n7,70000\n');
    const lines = [
      `set add west --home east --seeds ${other.storeEndpoints} --yes`,
      `import --from csv --file ${cluster.path('counters.csv')} --yes`,
      // This lowering outlasts the test.
      'lease set --write-timeout 1h --yes',
      'lease set --write-timeout 5s --allow-lower --yes',
    ];
    for (const line of lines) await current.ok(line, cluster.storeEndpoints);
    expect((await cluster.storeStatus('store-1')).level).to.equal(release.level);
  });

  afterEach(function () {
    if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
  });

  after(async () => {
    for (const one of clusters) await one.dispose();
  });

  it("a released AllocSvr honours a key's own ceiling when it takes over after a crash", async () => {
    await current.ok('alloc drain alloc-2', cluster.storeEndpoints);
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: 20_000 });
    await client.key('large').advance(LARGE_SEQ);
    await cluster.kill('alloc-1');
    await current.ok('alloc resume alloc-2', cluster.storeEndpoints);
    await expectOwnCeilings(client, ['large']);
    await cluster.start('alloc-1');
  });

  it('saves, schedules, lists and verifies backups, and reports none as damaged', async () => {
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

  it('restores the backup with the current seqctl, keeping the set map and repeating no number', async () => {
    const restored = await restoreBy(current, 'auto');
    const { sets } = await current.ok('set list', restored.storeEndpoints);
    expect((sets as { readonly name: string }[]).map(({ name }) => name)).to.deep.equal(['east', 'west']);
    expect(await current.ok('lease show', restored.storeEndpoints)).to.nested.include({
      writeTimeoutMs: 5_000,
      'lowering.fromMs': 3_600_000,
    });
  });

  it("restores the backup with the released seqctl, also above a key's own ceiling", async () => {
    const { endpoints } = await restoreBy(old, String(BUMP));
    await using client = await SeqClient.connect({ endpoints, timeoutMs: 20_000 });
    await expectOwnCeilings(client, ['large'], BUMP);
  });

  /** Restores the saved backup as a new cluster, and checks that it continues above the numbers of the first one. */
  async function restoreBy(seqctl: Seqctl, bump: string): Promise<TestCluster> {
    lastNumbers ??= await numbersOf(cluster);
    const before = lastNumbers;
    await cluster.killAll();
    const restored = await TestCluster.prepare({ ...SMALL, storeConfig: { geometry: HOME } });
    clusters.push(restored);
    const folder = restored.path('restored');
    const restore =
      `snapshot restore ${cluster.path('saved.snap')} --config ` +
      `${restored.configOf('store-1')} --data-dir ${folder}`;
    await seqctl.ok(`${restore} --bump ${bump} --confirm ${restored.clusterId}`);
    renameSync(join(folder, 'store-1'), restored.dataDirOf('store-1'));
    await restored.startAll();
    const repeated = (await numbersOf(restored)).filter((seq, at) => seq <= before[at]!);
    expect(repeated, violation('the restored cluster repeated numbers')).to.deep.equal([]);
    return restored;
  }

  async function numbersOf({ endpoints }: TestCluster): Promise<readonly bigint[]> {
    await using client = await SeqClient.connect({ endpoints, timeoutMs: 20_000 });
    const keys = ['inbox/ada', 'large'];
    return await Promise.all([client.next(7n), ...keys.map((key) => client.key(key).next())]);
  }
});
