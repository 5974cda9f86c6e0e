import { readFileSync, rmSync } from 'node:fs';
import { expect } from 'chai';
import { parse } from 'yaml';
import { describePreviousRelease, releasedOrSkip } from '../harness/releases/released.ts';
import { drainAndReplaceAllocs, follow, replaceStores, type Roll, rollOut } from '../harness/cluster/rolling.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { RESTART, rollOutTypo, underLoad } from './procedures.ts';

/** `npx mocha test/deploy/procedures.long.ts`. Every node has default settings. */
describe("the manual's procedures under load", function () {
  this.timeout(600_000);
  let roll: Roll;

  before(async () => {
    roll = { cluster: await TestCluster.prepare({ allocs: 4 }), program: PROGRAM };
    const { cluster } = roll;
    await Promise.all(cluster.storeNames.map((name) => cluster.start(name)));
    await Promise.all(cluster.allocNames.slice(0, 3).map((name) => cluster.start(name)));
    await cluster.untilServing();
  });

  after(() => roll.cluster.dispose());

  const procedure = (title: string, act: () => Promise<void>): void => void it(title, () => underLoad(roll, act));

  procedure('restarts the stores', () => replaceStores(roll, RESTART));

  procedure('restarts the AllocSvrs', () => rollOut(roll, RESTART, ['alloc-1', 'alloc-2', 'alloc-3']));

  procedure('stops at the first store with a bad config', () => rollOutTypo(roll, ['store-1', 'store-2']));

  procedure('stops at the first AllocSvr with a bad config', () => rollOutTypo(roll, ['alloc-1', 'alloc-2']));

  procedure('drains an AllocSvr', () => follow(roll, 'Drain an AllocSvr', { NAME: 'alloc-2' }));

  procedure('adds an AllocSvr', async () => {
    await follow(roll, 'Add an AllocSvr', { NAME: 'alloc-4' });
    await roll.cluster.untilServing();
  });

  procedure('upgrades between two builds that both hand over open writes', async () => {
    await replaceStores(roll);
    await drainAndReplaceAllocs(roll);
  });

  procedure('removes an AllocSvr', () => removeAlloc(roll, 'alloc-4'));

  procedure('adds a store, and removes the leader', async () => {
    const { cluster } = roll;
    // The test cluster must know the node. The manual's command then writes its config anew.
    const address = await cluster.startJoiner('store-4');
    await cluster.kill('store-4');
    const file = cluster.configOf('store-4');
    const { peerAdvertise } = parse(readFileSync(file, 'utf8')) as { readonly peerAdvertise: string };
    for (const path of [file, cluster.dataDirOf('store-4')]) rmSync(path, { recursive: true });
    await follow(roll, 'Add a store', {
      NAME: 'store-4',
      OTHER: 'store-1',
      '10.0.0.4:7071': address,
      'store-1.yaml': cluster.configOf('store-1'),
      // All stores share one machine here.
      'store-4.yaml': `${file} --peer-address ${peerAdvertise} --data-dir ${cluster.dataDirOf('store-4')}`,
    });
    const leader = await cluster.leader();
    await follow(roll, 'Remove a store', { NAME: leader, 'store-4': leader });
    const { members } = await cluster.storeStatus(await cluster.leader());
    expect(members.map(({ name }) => name)).to.have.members(cluster.storeNames.filter((name) => name !== leader));
  });
});

describePreviousRelease("the manual's procedures under load", function (release) {
  this.timeout(600_000);
  let older: Roll | undefined;
  let hasFailed = false;

  before(async function () {
    const { main } = await releasedOrSkip(this, release);
    older = { cluster: await TestCluster.start({ program: main }), program: main };
  });

  afterEach(function () {
    hasFailed ||= this.currentTest?.state === 'failed';
  });

  after(() => older?.cluster.dispose({ keep: hasFailed }));

  const procedure = (title: string, act: (roll: Roll) => Promise<void>): void =>
    void it(title, () => underLoad(older!, () => act(older!)));

  procedure('stops at the first AllocSvr with a bad config', (roll) => rollOutTypo(roll, ['alloc-1', 'alloc-2']));

  procedure('upgrades and rolls back', async (roll) => {
    await replaceStores({ ...roll, program: PROGRAM });
    await drainAndReplaceAllocs({ ...roll, program: PROGRAM });
    await drainAndReplaceAllocs(roll);
    await replaceStores(roll);
  });

  procedure('removes an AllocSvr', (roll) => removeAlloc(roll, 'alloc-3'));
});

/** Afterwards nobody waits for it. */
async function removeAlloc(roll: Roll, name: string): Promise<void> {
  await follow(roll, 'Remove an AllocSvr', { NAME: name });
  expect(roll.cluster.isRunning(name)).to.equal(false);
  await follow(roll, 'Check the last node', { NAME: name, OTHER: 'alloc-1' });
}
