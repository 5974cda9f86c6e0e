import { appendFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { loadConfig } from '../../src/config/config.ts';
import { ChannelPool } from '../../src/rpc/client/channel-pool.ts';
import { systemClock } from '../../src/base/clock.ts';
import { PlacementServiceService as Placement } from '../../src/rpc/gen/seqsvr/v1/placement.ts';
import { readBackups } from '../../src/store/snapshot/retention.ts';
import { runProgram } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { ServedNode } from '../harness/cluster/served-node.ts';
import { eventually } from '../harness/until.ts';
import { Machines } from './machines.ts';

const TIMEOUT = '--timeout 40s';

let production: Machines;
let staging: Machines;

const clusterOf = (machines: Machines, machine: number): string =>
  loadConfig(machines.path(`${machine}/store.yaml`)).cluster!;

function useClusters(suite: Mocha.Suite): void {
  suite.timeout(240_000).bail(true);
  before(async () => {
    production = await Machines.prepare();
    staging = await Machines.prepare(undefined, production.port);
  });
  after(async () => {
    await production.dispose();
    await staging.dispose();
  });
}

async function startAll(machines: Machines, numbers: readonly number[]): Promise<void> {
  await Promise.all(numbers.map((machine) => machines.start(machine)));
  await machines.seqctl('seq next 42');
  if (numbers.length > 1) await machines.seqctl('cluster can-stop store-2 --wait');
}

async function clustersIn(folder: string): Promise<string[]> {
  return (await readBackups(folder)).map((backup) => (backup.state === 'good' ? backup.header.clusterId : backup.why));
}

describe('a cluster whose replaced machine has left its address to another cluster', function () {
  useClusters(this);
  const backUp = (folder: string, machines: readonly number[], flags = '') => {
    mkdirSync(production.path(folder), { recursive: true });
    return production.ask(`snapshot schedule --once --keep 1 --dir ${production.path(folder)}${flags}`, machines);
  };

  before(async () => {
    await production.init([1, 2, 3], '--insecure');
    await startAll(production, [1, 2, 3]);
    await production.running.get(1)!.stop();
    await production.kill(1);
    await production.add(4, '--replaces', production.addressOf(1), '--yes');
    await staging.init([1], '--insecure');
    await startAll(staging, [1]);
  });

  it('lists and probes the machine no more, although it had stopped before it was replaced', async () => {
    await production.seqctl('cluster can-stop store-2 --wait');
    for (const line of ['cluster status', 'alloc list', 'policy show', 'cluster version', 'endpoint health --cluster'])
      expect((await production.seqctl(line)).out, line).not.to.match(/alloc-1|127\.0\.0\.1:/);
    for (const role of ['store', 'alloc']) {
      const { out } = await production.ask(`check network --config ${production.path(`2/${role}.yaml`)}`);
      expect(out).to.include(production.addressOf(4)).and.not.to.include(production.addressOf(1));
    }
  });

  for (const line of ['cluster info', 'member list', 'route show', 'alarm list', 'leader show', 'set list'])
    it(`${line} follows the majority of its endpoints, and refuses without one`, async () => {
      const { code, out, talk } = await production.ask(`${line} ${TIMEOUT}`, [1, 2, 3]);
      expect(code, talk).to.equal(0);
      expect(out).not.to.include(clusterOf(staging, 1)).and.not.to.include(production.addressOf(1));
      expect(talk).to.include(`ignoring another history: cluster ${clusterOf(staging, 1)} at ${staging.addressOf(1)}`);
      const tie = await production.ask(`${line} ${TIMEOUT}`, [1, 2]);
      expect(tie.code, tie.talk).to.equal(3);
      expect(tie.talk).to.include(production.addressOf(1)).and.to.include(production.addressOf(2));
    });

  it('allocates from the majority, and names the other address', async () => {
    await production.seqctl('seq advance 7 --to 5000');
    const { code, out, talk } = await production.ask(`seq next 7 ${TIMEOUT}`, [1, 2, 3]);
    expect([code, out.includes('"5001"')], out + talk).to.deep.equal([0, true]);
    expect(talk).to.include(`ignoring another history: cluster ${clusterOf(staging, 1)} at ${staging.addressOf(1)}`);
  });

  it('keeps the exit code of set add without a majority', async () => {
    const { code, talk } = await production.ask(`set add main --seeds ${production.addressOf(2)} --yes`, [1, 2]);
    expect([code, talk.includes('none has a majority')], talk).to.deep.equal([2, true]);
  });

  it('still reports on each address without a majority', async () => {
    const health = await production.ask(`endpoint status ${TIMEOUT}`, [1, 2]);
    expect([health.code, JSON.parse(health.out).endpoints.length]).to.deep.equal([0, 2]);
    const status = await production.ask(`cluster status ${TIMEOUT}`, [1, 2]);
    expect([status.code, JSON.parse(status.out).clusterId]).to.deep.equal([4, clusterOf(production, 2)]);
  });

  it('backs up the majority', async () => {
    expect((await backUp('majority', [1, 2, 3])).code).to.equal(0);
    expect(await clustersIn(production.path('majority'))).to.deep.equal([clusterOf(production, 2)]);
  });

  it("backs up only the cluster that a bundle's environment names", async () => {
    const [, id] = /^SEQSVR_CLUSTER_ID=(.*)$/m.exec(readFileSync(production.path('2/environment'), 'utf8'))!;
    expect((await backUp('named', [1], ` --cluster-id ${id}`)).code).to.equal(3);
    expect((await backUp('named', [1, 4], ` --cluster-id ${id}`)).talk).to.include(`ignoring ${staging.addressOf(1)}`);
    expect(await clustersIn(production.path('named'))).to.deep.equal([id]);
  });

  it('keeps its snapshots, with warnings, when the backups reach only the other cluster', async () => {
    await backUp('mixed', [2]);
    await backUp('mixed', [1]);
    const runs = [await backUp('mixed', [1]), await production.ask(`snapshot list ${production.path('mixed')}`)];
    for (const { talk } of runs) expect(talk).to.include('holds another history');
    expect(runs.map(({ code }) => code)).to.deep.equal([0, 4]);
    expect(await clustersIn(production.path('mixed'))).to.deep.equal([clusterOf(staging, 1), clusterOf(production, 2)]);
  });

  it('names the command that deletes an entry which an older release has left, and does not probe it', async () => {
    const { leader } = JSON.parse((await production.seqctl('member list')).out) as { leader: string };
    const lost = leader === 'store-3' ? 2 : 3;
    await production.seqctl(`alloc drain alloc-${lost}`);
    await production.kill(lost);
    const pool = new ChannelPool({ clock: systemClock });
    await pool
      .to(production.addressOf(Number(leader.at(-1))))
      .call(Placement.removeAlloc, { allocId: `alloc-${lost}`, reason: 'a test' }, { timeoutMs: 40_000 })
      .finally(() => pool.close());
    const status = async (): Promise<string> => (await production.ask(`cluster status ${TIMEOUT}`, [4])).out;
    expect(await status()).to.include(`'seqctl alloc remove alloc-${lost}' deletes its entry`);
    expect(JSON.parse((await production.seqctl('cluster version')).out).silent).to.deep.equal([
      production.addressOf(lost),
    ]);
    for (let run = 0; run < 2; run += 1) await production.seqctl(`alloc remove alloc-${lost} --yes`);
    expect(await status()).not.to.include(`alloc-${lost}`);
  });

  it('gives a client with its id no number from a rehearsal with bundles', async () => {
    const [file, cluster] = [production.path('seq.snap'), clusterOf(production, 4)];
    await production.seqctl(`snapshot save ${file}`);
    await staging.restore([1], `${file} --bump auto --confirm ${cluster} --rehearsal`);
    expect((await staging.seqctl('seq next 42')).out).to.match(/"\d{8,}"/);
    const connecting = SeqClient.connect({ endpoints: [staging.addressOf(1)], cluster, timeoutMs: 3_000 });
    expect(await connecting.then((client) => client.close(), String)).to.include(cluster);
  });
});

describe('a cluster with TLS and tokens', function () {
  useClusters(this);
  const ORDERS = `${'a1'.repeat(32)} client orders\n`;
  const BILLING = `${'b2'.repeat(32)} client billing\n`;
  const restore = (name: string, flags = '') =>
    production.ask(
      `snapshot restore ${production.path(name)} --bump 900000000 --confirm ${clusterOf(production, 2)} ` +
        `--hosts ${production.addressOf(2)} ${production.bundleFlags}${flags}`,
    );

  before(async () => {
    await production.init([1, 2, 3], '--tls');
    for (const machine of [1, 2, 3]) {
      const etc = production.path(`nodes/hosts/${production.hostOf(machine)}/etc`);
      writeFileSync(`${etc}/tls/tokens`, ORDERS);
      for (const file of [`${etc}/store.yaml`, `${etc}/alloc.yaml`])
        writeFileSync(file, readFileSync(file, 'utf8').replace(/^tls:/m, 'tls:\n  tokens: /etc/seqsvr/tls/tokens'));
      production.install(machine);
    }
    await startAll(production, [1, 2, 3]);
    await production.seqctl(`snapshot save ${production.path('before.snap')}`);
  });

  it('names the machine with another token in the status and in can-stop, and still exits with 0', async () => {
    expect((await production.seqctl('cluster status')).out).not.to.include('tokens');
    appendFileSync(production.path('2/tls/tokens'), BILLING);
    await eventually('both nodes have loaded the file', async () => {
      const said = [
        (await production.seqctl('cluster status')).out,
        (await production.seqctl('cluster can-stop store-2')).talk,
      ];
      for (const text of said)
        expect(text)
          .to.include('2 tokens on store-2, alloc-2')
          .and.not.to.match(/a1a1a1|b2b2b2/);
    });
  });

  it('warns when a new machine gets a token that was revoked', async () => {
    for (const machine of [1, 2, 3]) writeFileSync(production.path(`${machine}/tls/tokens`), BILLING);
    await eventually('all nodes have loaded the file', async () =>
      expect((await production.seqctl('cluster status')).out).not.to.include('tokens'),
    );
    const { talk } = await production.seqctl(
      `host bundle ${production.addressOf(4)} ${production.bundleFlags} --dry-run`,
    );
    expect(talk).to.match(/for client 'orders'\) differ .* revoked/);
    expect(await production.add(4, '--replaces', production.addressOf(1), '--yes')).to.include(
      '1 token on store-4, alloc-4',
    );
  });

  it('is not restored while it runs, even with --ignore-nodes', async () => {
    await production.kill(1);
    await production.seqctl(`snapshot save ${production.path('after.snap')}`);
    const { code, talk } = await restore('after.snap', ' --ignore-nodes 127.0.0.2,127.0.0.3,127.0.0.4');
    expect([code, talk.includes('is still running')], talk).to.deep.equal([5, true]);
  });

  it('is restored although another cluster has the address of a replaced machine', async () => {
    for (const machine of [2, 3, 4]) await production.kill(machine);
    await staging.init([1], '--tls');
    await startAll(staging, [1]);
    const { code, talk } = await restore('after.snap');
    expect(code, talk).to.equal(0);
  });

  it('is restored from a snapshot that still lists that machine only with --ignore-nodes', async () => {
    const refused = await restore('before.snap');
    expect(refused.code, refused.talk).to.equal(5);
    const { code, talk } = await restore('before.snap', / --ignore-nodes \S+/.exec(refused.talk)![0]);
    expect(code, talk).to.equal(0);
  });

  it('is recovered by force although the config still lists that machine', async () => {
    const flags = `--config ${production.path('2/store.yaml')} --confirm ${clusterOf(production, 2)}`;
    await production.offline(`store recover --force-new-cluster ${flags}`);
  });
});

describe('the backups of a single node that has started on an empty volume', function () {
  useClusters(this);

  it('keep the snapshots of the cluster that had the counters', async () => {
    const [data, folder] = [production.path('data'), production.path('backup')];
    const metrics = production.path('backup.prom');
    const flags = `--dir ${folder} --metrics-file ${metrics} --endpoints ${production.addressOf(1)}`;
    const line = `snapshot schedule --once --keep 2 ${flags}`;
    mkdirSync(folder);
    for (const isEmptied of [false, true]) {
      const node = new ServedNode(['serve', '--data', data, '--port', `${production.port}`]);
      production.running.set(1, node);
      await node.logged('processReady');
      for (let hour = 0; hour < 3; hour += 1) {
        const { code, stderr } = await runProgram(PROGRAM, line.split(' '));
        expect([code, stderr.includes('holds another history')], stderr).to.deep.equal([0, isEmptied]);
      }
      expect(readFileSync(metrics, 'utf8')).to.include(
        `\nseqsvr_backup_other_history_snapshots ${isEmptied ? 2 : 0}\n`,
      );
      const listed = await runProgram(PROGRAM, ['snapshot', 'list', folder, '-o', 'json']);
      expect(listed.code).to.equal(isEmptied ? 4 : 0);
      const { ofOtherHistory, warnings } = JSON.parse(listed.stdout);
      expect([ofOtherHistory.length, warnings.length]).to.deep.equal(isEmptied ? [2, 1] : [0, 0]);
      await production.kill(1);
      rmSync(data, { recursive: true });
    }
    const ids = await clustersIn(folder);
    expect(ids.map((id) => id === ids[0])).to.deep.equal([true, true, false, false]);
  });
});
