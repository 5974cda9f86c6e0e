import { expect } from 'chai';
import { Network } from '../harness/network/network.ts';
import { skip } from '../harness/skip.ts';
import { eventually, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Machines } from './machines.ts';

export const THREE = [1, 2, 3];

/** Gives each test of a suite a new three-machine cluster with default settings. The network has room for a fourth. */
export class ThreeMachines {
  network!: Network;
  machines!: Machines;
  highest = 0n;

  constructor(suite: Mocha.Suite) {
    suite.timeout(240_000);
    suite.beforeAll(function () {
      const why = Network.whyNot();
      if (why !== undefined) skip(this, why);
    });
    suite.beforeEach(async () => {
      this.highest = 0n;
      this.network = Network.create(['1', '2', '3', '4']);
      this.machines = await Machines.prepare(this.network);
      await this.machines.init(THREE, '--insecure');
      await Promise.all(THREE.map((machine) => this.machines.start(machine)));
      await this.expectNumbers(THREE, 60_000);
    });
    suite.afterEach(() => this.machines.dispose().finally(() => this.network.dispose()));
  }

  async expectNumbers(machines: readonly number[], limitMs: number): Promise<void> {
    const endMs = performance.now() + limitMs;
    for (const machine of machines) {
      const seq = await until(`machine ${machine} serves`, endMs - performance.now(), () =>
        this.machines.increment(machine),
      );
      expect(seq > this.highest, violation(`${seq} came after ${this.highest}`)).to.equal(true);
      this.highest = seq;
    }
  }

  /** Waits until the Raft leader is not on the active machine, as in a settled cluster, and returns both machines. */
  roles(): Promise<{ active: number; leader: number }> {
    return eventually('a standby leads', async () => {
      const { nodes } = await this.machines.status(THREE);
      const active = Number(nodes.find(({ isActive }) => isActive)!.name.at(-1));
      const leader = Number(nodes.find(({ state }) => state === 'leader')!.name.at(-1));
      expect(leader).to.not.equal(active);
      return { active, leader };
    });
  }

  countInLogs(event: string): number {
    return [...this.machines.running.values()].flatMap(({ stderr }) => stderr.split(`"event":"${event}"`).slice(1))
      .length;
  }
}
