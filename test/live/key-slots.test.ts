import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { projectRoot } from '../harness/project-root.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { until } from '../harness/until.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { violation } from '../harness/violation.ts';

const KEY = 'inbox/ada';
const LIMIT_MS = 20_000;

describe('key slots of two real sets, through seqctl', function () {
  this.timeout(60_000);
  this.bail(true);
  let seqctl: Seqctl;
  let home: TestCluster;
  let west: TestCluster;
  const ok = (line: string, set = home) => seqctl.ok(line, set.storeEndpoints);
  const refusal = (line: string, set = home) => ok(line, set).then(() => 'it succeeded', messageOf);

  async function nextAt(set: TestCluster): Promise<bigint> {
    await using client = await SeqClient.connect({ endpoints: set.endpoints, timeoutMs: LIMIT_MS });
    return await client.key(KEY).next();
  }

  before(async () => {
    const geometryFrom = (firstUid: number) => ({ firstUid, lastUid: firstUid + 199, uidsPerSection: 10 });
    seqctl = await Seqctl.of(projectRoot);
    home = await TestCluster.start({
      stores: 1,
      allocs: 2,
      storeConfig: { geometry: geometryFrom(0), keySlots: 0, awaitAllocs: 2 },
    });
    west = await TestCluster.start({
      stores: 1,
      allocs: 1,
      storeConfig: { geometry: geometryFrom(200), keySlots: 64 },
    });
  });

  after(() => Promise.all([home?.dispose(), west?.dispose()]));

  // Checks rule 46.
  it('need keys enable --bump after a forced recovery, even if the config sets keySlots', async () => {
    await home.killAll();
    home.editConfig('store-1', (file) => ({ ...file, keySlots: 64 }));
    await seqctl.ok(
      `store recover --force-new-cluster --config ${home.configOf('store-1')} --confirm ${home.clusterId}`,
    );
    await home.startAll();
    expect(await ok('keys show')).to.include({ state: 'disabled' });
    const outcome = await nextAt(home).catch(messageOf);
    expect(outcome, violation('a key was served without a bump')).not.to.be.a('bigint');
    expect(outcome).to.include('seqctl keys enable');
    expect(await refusal('keys enable --yes')).to.include('--bump N');
    expect(await ok('keys enable --slots 128 --bump 500 --yes')).to.include({
      state: 'enabled',
      slotCount: 128,
      sectionCount: 8,
    });
    expectSeq(await nextAt(home), 501n);
    expect(await refusal('keys enable --slots 256 --yes')).to.include('never change');
  });

  it('move with their counters, in a rebalance of many batches', async () => {
    await ok('policy set --moves 4 --yes');
    expect(await refusal('section move 0..27 --to alloc-1 --yes')).to.include('uid sections end at 19');
    for (const range of ['0..19', '20..27']) await ok(`section move ${range} --to alloc-1 --yes`);
    const explained = await ok(`route explain --key ${KEY}`);
    expect(explained).to.include({
      key: KEY,
      alloc: 'alloc-1',
      section: 20 + Math.floor(Number(explained['keySlot']) / 16),
    });
    expect(await ok('section rebalance --yes')).to.include({ state: 'done' });
    expect((await ok('keys show'))['owners']).to.deep.equal(home.allocNames.map((alloc) => ({ alloc, sections: 4 })));
    expectSeq(await nextAt(home), 502n);
    for (const line of ['route show', 'section list', 'section show 27', 'cluster info'])
      expect(JSON.stringify(await ok(line))).not.to.include('secret');
  });

  it('have a write timeout that lease set lowers only with --allow-lower', async () => {
    await ok('lease set --write-timeout 30s --yes');
    expect(await refusal('lease set --write-timeout 20s --yes')).to.include('only be raised');
    expect(await ok('lease show')).to.include({ writeTimeoutMs: 30_000 });
    await ok('lease set --write-timeout 20s --allow-lower --yes');
    expect(await ok('lease show')).to.nested.include({ writeTimeoutMs: 20_000, 'lowering.fromMs': 30_000 });
    expect(await ok('lease set --write-timeout 30s --yes')).not.to.have.property('lowering');
  });

  it('are served only by the home set, and adding a set with used keys needs --abandon-keys', async () => {
    const add = `set add west --seeds ${west.storeEndpoints} --yes`;
    await ok(`${add} --dry-run`);
    expect(await nextAt(west)).to.equal(1n);
    expect(await refusal(add)).to.include('--abandon-keys');
    await ok(`${add} --abandon-keys`);
    expect(await ok('keys show', west)).to.include({ state: 'elsewhere', set: 'main' });
    expect(await refusal(`route explain --key ${KEY}`, west)).to.include('belongs to set main');
    const { routingVersion } = await west.storeStatus('store-1');
    await until(
      'the map has arrived',
      LIMIT_MS,
      async () => (await west.allocStatus('alloc-1')).routingVersion?.value === routingVersion?.value || undefined,
    );
    expectSeq([await nextAt(west), await nextAt(home)], [503n, 504n]);
  });
});
