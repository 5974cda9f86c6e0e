import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { DEFAULT_PORT } from '../../src/cli/connect/connection.ts';
import { projectRoot } from '../harness/project-root.ts';
import { eventually, pause } from '../harness/until.ts';
import { THREE, ThreeMachines } from './three-machines.ts';

const PAGE = readFileSync(join(projectRoot, 'docs/operations/three-machines.md'), 'utf8');
const ROWS = [...PAGE.matchAll(/^\| (7\d{3}(?:, 7\d{3})*) \|/gm)].map(([, ports]) => ports!);
const GRPC = '7071, 7091';
/** For this long after a port is closed, a node could still be serving under a lease that it got earlier. */
const SETTLE_MS = 4_000;

describe("a firewall that closes one row of the manual's port table", function () {
  const cluster = new ThreeMachines(this);
  before(() => void expect(ROWS).to.have.length(5).and.include(GRPC));

  /** Blocks the ports of one table row on `machine`, and returns the other two machines. */
  function close(machine: number, row: string): number[] {
    const ports = row.split(', ').map((port) => Number(port) - DEFAULT_PORT + cluster.machines.port);
    cluster.network.blockPorts(`${machine}`, ports);
    return THREE.filter((other) => other !== machine);
  }

  async function reboot(machines: readonly number[]): Promise<void> {
    await Promise.all(machines.map((machine) => cluster.machines.kill(machine)));
    await Promise.all(machines.map((machine) => cluster.machines.start(machine)));
  }

  for (const row of ROWS)
    for (const role of ['active', 'leader'] as const)
      it(`leaves the others serving with ${row} closed on the ${role} machine, also after a reboot`, async () => {
        const roles = await cluster.roles();
        const others = close(roles[role], row);
        await pause(SETTLE_MS);
        await cluster.expectNumbers(others, 30_000 - SETTLE_MS);
        if (role === 'leader') expect(Number(cluster.highest), 'the sections stay').to.be.below(10_000);
        if (row === GRPC || row === '7081')
          await eventually('the status names the machine', async () => {
            const { next } = await cluster.machines.status(others);
            expect(next?.why).to.include(cluster.machines.hostOf(roles[role]));
          });
        await reboot(THREE);
        await cluster.expectNumbers(others, 60_000);
      });

  it('moves the sections off an active machine whose firewall appears with a reboot of all', async () => {
    const others = close((await cluster.roles()).active, GRPC);
    await reboot(THREE);
    await cluster.expectNumbers(others, 60_000);
  });
});
