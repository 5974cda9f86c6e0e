import { renameSync, rmSync } from 'node:fs';
import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { freePorts } from '../harness/ports.ts';
import { until } from '../harness/until.ts';

const LIMIT_MS = 60_000;
const STRAYS = ['store-1', 'alloc-1'];

describe('a grown cluster whose first machine founds again on an empty disk', function () {
  this.timeout(240_000);
  this.bail(true);
  let cluster: TestCluster;
  let storeConsole: string;

  const seqctl = (stores: readonly number[], ...args: string[]) =>
    cluster.run(
      ...args,
      '--endpoints',
      stores.map((id) => cluster.addressOf(`store-${id}`)).join(),
      '--timeout',
      '40s',
    );

  async function restartFirstMachine(change: (dataDir: string) => void): Promise<void> {
    for (const name of STRAYS) await cluster.kill(name);
    for (const name of STRAYS) change(cluster.dataDirOf(name));
    await cluster.start('store-1');
    // This is the mistake that makes a second history. On the former data it changes nothing.
    expect((await seqctl([1], 'cluster', 'create', '--yes')).code).to.equal(0);
    await cluster.start('alloc-1');
  }

  before(async () => {
    cluster = await TestCluster.start({ stores: 1, allocs: 2, extraPorts: ['adminListen'] });
    for (const name of ['store-2', 'store-3']) {
      const { code, stderr } = await seqctl([1], 'member', 'add', name, await cluster.startJoiner(name));
      expect(code, stderr).to.equal(0);
    }
    storeConsole = `127.0.0.1:${(await freePorts(1))[0]}`;
    await cluster.stop('store-2');
    cluster.editConfig('store-2', (config) => ({ ...config, adminListen: storeConsole }));
    await cluster.start('store-2');
    await restartFirstMachine((dataDir) => renameSync(dataDir, `${dataDir}-unmounted`));
  });

  after(() => cluster?.dispose());

  for (const stores of [[1, 2, 3], [3, 2, 1], [1, 2], [2]]) {
    it(`exits with 4 and names the stray nodes with the stores ${stores.join()} as endpoints`, async () => {
      const { code, stdout, stderr } = await seqctl(stores, 'cluster', 'status');
      expect(code, stdout + stderr).to.equal(4);
      expect(stdout).to.match(/2 histories[^]*\nstore-1 .* stray[^]*\nalloc-1 .* stray[^]*can-stop store-1 alloc-1/);
    });
  }

  it('lets only the stray nodes stop', async () => {
    expect((await seqctl([1, 2, 3], 'cluster', 'can-stop', ...STRAYS)).code).to.equal(0);
    const { code, stdout } = await seqctl([1, 2, 3], 'cluster', 'can-stop', 'store-2', '-o', 'json');
    expect([code, JSON.parse(stdout).obstacles[0].kind]).to.deep.equal([5, 'histories']);
  });

  it('shows the stray store in top and in the consoles of a store and an AllocSvr', async () => {
    const stray = /"degraded"[^]*Stray: [^"]*store-1 at/;
    expect((await seqctl([1, 2, 3], 'top', '-o', 'json')).stdout).to.match(stray);
    for (const address of [storeConsole, cluster.addressOf('alloc-2', 'adminListen')])
      expect(await (await fetch(`http://${address}/console/api/overview`)).text()).to.match(stray);
  });

  it('is healthy again once the machine has its former data', async () => {
    await restartFirstMachine((dataDir) => {
      rmSync(dataDir, { recursive: true });
      renameSync(`${dataDir}-unmounted`, dataDir);
    });
    await until(
      'status passes',
      LIMIT_MS,
      async () => (await seqctl([1, 2, 3], 'cluster', 'status')).code === 0 || undefined,
    );
  });
});
