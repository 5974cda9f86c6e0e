import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { eventually, pause } from '../harness/until.js';
import { THREE, ThreeMachines } from './three-machines.js';

describe('machines that return or are cloned', function () {
  const cluster = new ThreeMachines(this);

  /** Calls `others` until `machine` has exited. */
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

  it('neither hands over the leadership nor refuses the machine after an ordinary failover', async () => {
    const { active, leader } = await cluster.roles();
    await cluster.machines.kill(active);
    await cluster.expectNumbers([leader], 30_000);
    expect(cluster.countInLogs('leadershipHandedOver') + cluster.countInLogs('leadershipNotHandedOver')).to.equal(0);
    await cluster.machines.start(active);
    await cluster.expectNumbers([active], 30_000);
  });
});
