import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { eventually, pause } from '../harness/until.ts';
import { THREE, ThreeMachines } from './three-machines.ts';

describe('machines that return or are cloned', function () {
  const cluster = new ThreeMachines(this);

  /** Checks that `machine` exits with `reason`, and that `others` keep serving in the meantime. */
  async function expectRefusal(machine: number, others: readonly number[], reason: string): Promise<void> {
    const [node, before] = [cluster.machines.running.get(machine)!, cluster.highest];
    const ended = node.ended();
    while ((await Promise.race([ended, pause(200)])) === undefined) await cluster.expectNumbers(others, 5_000);
    expect(await ended).to.equal(5);
    expect(node.stderr).to.include(reason).and.include('this machine is a clone or was replaced');
    expect(cluster.countInLogs('allocRestarting')).to.equal(0);
    expect(Number(cluster.highest - before), 'the counter does not jump').to.be.below(5_000);
    await eventually('it is healthy', async () =>
      expect((await cluster.machines.status(others)).problems).to.deep.equal([]),
    );
  }

  async function startCloneOf(original: number): Promise<void> {
    const { machines } = cluster;
    const [from, to] = [machines.path(`${original}`), machines.path('4')];
    const { pid } = machines.running.get(original)!;
    rmSync(to, { recursive: true, force: true });
    process.kill(pid, 'SIGSTOP');
    cpSync(from, to, { recursive: true });
    process.kill(pid, 'SIGCONT');
    for (const file of [`${to}/store.yaml`, `${to}/alloc.yaml`])
      writeFileSync(file, readFileSync(file, 'utf8').replaceAll(`${from}/`, `${to}/`));
    await machines.start(4);
  }

  it('ends a clone of the leader', async () => {
    const { leader } = await cluster.roles();
    await startCloneOf(leader);
    await expectRefusal(4, THREE, `another alloc-${leader} already serves`);
  });

  it('ends a clone of the active machine, even if its network comes up late', async () => {
    const { active } = await cluster.roles();
    for (const machine of THREE) cluster.network.cut('4', `${machine}`, 'both');
    await startCloneOf(active);
    await pause(3_000);
    cluster.network.heal('4');
    await expectRefusal(4, THREE, `another alloc-${active} already serves`);
  });

  /** Stops all machines, and starts them again after `change`. */
  async function restartAll(change: (machine: number) => void): Promise<void> {
    await Promise.all(THREE.map((machine) => cluster.machines.kill(machine)));
    THREE.forEach(change);
    await Promise.all(THREE.map((machine) => cluster.machines.start(machine)));
  }

  function editAlloc(machine: number, from: RegExp, to: string): void {
    const file = cluster.machines.path(`${machine}/alloc.yaml`);
    writeFileSync(file, readFileSync(file, 'utf8').replace(from, to));
  }

  it('ends a clone that resolves the host name of its original to itself', async () => {
    const { machines } = cluster;
    await restartAll((own) => {
      const lines = THREE.map((each) => `${each === own ? '127.0.1.1' : machines.hostOf(each)} seq${each}\n`);
      writeFileSync(machines.path(`hosts-${own}`), lines.join(''));
      machines.hostsFiles.set(own, machines.path(`hosts-${own}`));
      editAlloc(own, /^advertise: [\d.]+/m, `advertise: seq${own}`);
    });
    await cluster.expectNumbers(THREE, 60_000);
    // Clone each machine in turn, to cover both the leader and the active node.
    for (const original of THREE) {
      machines.hostsFiles.set(4, machines.path(`hosts-${original}`));
      await startCloneOf(original);
      expect(await machines.running.get(4)!.ended()).to.equal(5);
      expect(cluster.countInLogs('allocRestarting')).to.equal(0);
    }
  });

  it('serves on machines that cannot reach their own advertised addresses', async () => {
    await restartAll((machine) => cluster.network.hideOwnAddress(`${machine}`));
    await cluster.expectNumbers(THREE, 30_000);
  });

  it('names a machine whose AllocSvr has never registered', async () => {
    const { machines } = cluster;
    editAlloc(3, /^( +- ).*/gm, `$1${machines.addressOf(4)}`);
    await restartAll((machine) => rmSync(machines.path(`${machine}/data`), { recursive: true }));
    await machines.seqctl('cluster create --yes');
    await eventually('the status names it', async () => {
      const { problems, warnings } = await machines.status(THREE);
      expect(warnings.join()).to.include('alloc-3 is a standby, but has never registered');
      expect(problems).to.have.length(1);
      expect(problems[0]).to.include(`alloc-3 on ${machines.hostOf(3)} has not registered`);
    });
  });

  it('is degraded if a machine cannot forward calls to an owner that it has never reached', async () => {
    const { machines, network } = cluster;
    const { active, leader } = await cluster.roles();
    const third = THREE.find((machine) => machine !== active && machine !== leader)!;
    await machines.kill(third);
    rmSync(machines.path(`${third}/data/alloc-${third}`), { recursive: true });
    network.cut(`${third}`, `${active}`, 'both');
    await machines.start(third);
    await eventually('the status names both', async () =>
      expect((await machines.status(THREE)).problems.join()).to.include(
        `alloc-${third} cannot connect to alloc-${active}`,
      ),
    );
  });

  it('ends a repaired machine that a restore has replaced, and names it in the status', async () => {
    const { machines } = cluster;
    const [{ clusterId }, file] = [await machines.status(THREE), machines.path('seq.snap')];
    await machines.seqctl(`snapshot save ${file}`);
    await machines.restore([4, 2, 3], `${file} --bump auto --confirm ${clusterId}`);
    await cluster.expectNumbers([4, 2, 3], 60_000);
    await machines.start(1);
    const { problems, next } = await machines.status(THREE);
    expect(problems[0]).to.include(`Stray: store-1 at ${machines.addressOf(1)}`);
    expect(next?.why).to.include(`the stray one on ${machines.hostOf(1)} `);
    await expectRefusal(1, [4, 2, 3], `alloc-1 runs at ${machines.hostOf(4)}`);
  });

  it('ends a machine that was replaced while it was off, before its AllocSvr registers', async () => {
    const { machines } = cluster;
    await machines.kill(1);
    await machines.add(4, '--replaces', machines.addressOf(1), '--yes');
    expect(await (await machines.start(1)).ended()).to.equal(5);
    await machines.kill(1);
    expect((await machines.status([2, 3, 4])).nodes.map(({ name }) => name)).to.not.include('alloc-1');
    await machines.seqctl('cluster can-stop store-2 alloc-2 --wait');
  });

  it('neither hands over the leadership nor refuses the machine after an ordinary failover', async () => {
    const { active, leader } = await cluster.roles();
    await cluster.machines.kill(active);
    await cluster.expectNumbers([leader], 30_000);
    expect(cluster.countInLogs('leadershipHandedOver') + cluster.countInLogs('leadershipNotHandedOver')).to.equal(0);
    await cluster.machines.start(active);
    await cluster.expectNumbers([active], 30_000);
  });
});
