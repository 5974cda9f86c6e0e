import { join } from 'node:path';
import { expect } from 'chai';
import { type Ran, TestCluster } from '../harness/cluster/cluster.ts';
import { skip } from '../harness/skip.ts';
import { eventually, pause } from '../harness/until.ts';
import { buildShim, FaultyDisk, whyNoShim } from '../harness/processes/faulty-disk.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const TEST_LIMIT_MS = 180_000;

describe('health and membership commands on a real cluster', function () {
  this.timeout(TEST_LIMIT_MS);
  const disks = new Map<string, FaultyDisk>();
  let folder: string | undefined;
  let cluster: TestCluster;

  async function expectExit(line: string, code: number, text = ''): Promise<Ran> {
    const ran = await cluster.run(...line.split(' '), '--endpoints', cluster.addressOf('store-1'));
    expect(ran.code, `${line}: ${ran.stdout}${ran.stderr}`).to.equal(code);
    expect(ran.stdout + ran.stderr).to.include(text);
    return ran;
  }

  async function expectRefusal(line: string, code: number, text: string): Promise<void> {
    await expectExit(`${line} --dry-run`, code, text);
    await expectExit(line, code, text);
  }

  before(async function () {
    const why = whyNoShim();
    if (why !== undefined) skip(this, why);
    folder = temporaryFolder();
    const library = buildShim(folder);
    cluster = await TestCluster.start({
      allocs: 1,
      placeOf: (name, dataDir) => {
        const disk = new FaultyDisk({ library, folder: join(folder!, name), dataDir });
        disks.set(name, disk);
        return { host: '127.0.0.1', env: disk.env };
      },
    });
  });

  after(async () => {
    await cluster?.dispose();
    for (const disk of disks.values()) disk.close();
  });

  it('reports the hung disk of an idle follower in every command, until it recovers', async () => {
    const leader = await cluster.leader();
    const [other, hung = ''] = cluster.storeNames.filter((name) => name !== leader);
    const cause = `${hung} cannot persist`;
    disks.get(hung)!.hang(TEST_LIMIT_MS);
    await eventually('the status names the disk', () => expectExit('cluster status', 4, cause));
    await expectExit(`cluster can-stop ${other}`, 5, cause);
    await expectExit(`cluster can-stop ${hung}`, 0);
    await expectExit('member list', 0, 'diskStalled');
    await expectExit('endpoint health --cluster', 4, 'cannot persist');
    await expectRefusal(`member remove ${other} --yes`, 5, cause);
    await expectRefusal(`leader transfer ${hung} --timeout 2s`, 3, cause);
    disks.get(hung)!.heal();
    await eventually('the cluster is healthy', () => expectExit('cluster status', 0));
  });

  it('member add waits for a store that starts after the command', async () => {
    const address = await cluster.startJoiner('store-4');
    await cluster.kill('store-4');
    await expectRefusal(`member add store-4 ${address} --timeout 2s`, 3, 'store-4 does not answer');
    await Promise.all([
      expectExit(`member add store-4 ${address} --timeout 50s`, 0, 'voter'),
      pause(3_000).then(() => cluster.start('store-4')),
    ]);
  });

  it('rejects an invalid change with the same error with and without --dry-run', async () => {
    const address = await cluster.startJoiner('twin');
    await cluster.kill('twin');
    cluster.editConfig('twin', (config) => ({
      ...config,
      peerAdvertise: address,
      advertise: cluster.addressOf('store-2'),
    }));
    await cluster.start('twin');
    await expectRefusal(`member add twin ${address}`, 2, 'member store-2 is reached at');
    await expectRefusal(`member replace store-3 twin ${address} --yes`, 2, 'member store-2 is reached at');
    await expectRefusal('member promote store-2', 2, 'only a learner can be promoted');
    await expectRefusal(`member config store-2 --out ${cluster.configOf('store-2')}`, 5, 'already exists');
    await expectRefusal(`leader transfer ${await cluster.leader()}`, 2, 'is already the leader');
  });
});
