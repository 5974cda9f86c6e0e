import { TestCluster } from '../../harness/cluster/cluster.ts';
import { NEWEST_RELEASE } from '../../harness/releases/released.ts';
import { Child } from '../child.ts';
import { cpuMicrosOfAll } from '../servers/server.ts';
import { BUILDS } from '../previous.ts';
import type { Stage } from '../stage.ts';
import type { NewClientsOrder } from './new-clients-main.ts';

const SCRIPT = new URL('./new-clients-main.ts', import.meta.url);
const COUNT = 1_000;
export const NEW_CLIENT_RATES = [200, 500];

/** Measures what a client costs three machines from its start to its end, beside the newest release. */
export async function measureNewClients(stage: Stage): Promise<void> {
  const sides = [];
  for (const system of BUILDS) {
    const { root, main } = await stage.buildOf(system === NEWEST_RELEASE ? system : undefined);
    const cluster = await TestCluster.prepare({ small: true, parentFolder: stage.folder, program: main });
    await stage.keep({ stop: () => cluster.dispose() });
    await cluster.startAll();
    // The active node is then not the first endpoint.
    await cluster.failOver();
    const child = await stage.keep(new Child<NewClientsOrder, { failedCount: number }>(SCRIPT));
    const start = (perSecond: number) => child.ask({ root, endpoints: cluster.endpoints, count: COUNT, perSecond });
    await start(Math.min(...NEW_CLIENT_RATES));
    sides.push({ system, start, pids: [...cluster.pids.keys()], clientPids: [child.pid] });
  }
  for (let round = 0; round < stage.options.longRounds; round++)
    for (const perSecond of NEW_CLIENT_RATES)
      for (const { system, start, pids, clientPids } of sides) {
        const [serverUs, clientUs] = [cpuMicrosOfAll(pids), cpuMicrosOfAll(clientPids)];
        const { failedCount } = await start(perSecond);
        stage.record([`${perSecond} new clients/s`, system], {
          serverUs: (cpuMicrosOfAll(pids) - serverUs) / COUNT,
          clientUs: (cpuMicrosOfAll(clientPids) - clientUs) / COUNT,
          failedPercent: (100 * failedCount) / COUNT,
        });
      }
}
