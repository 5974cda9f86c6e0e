import { type ChildProcess, fork } from 'node:child_process';
import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import type { Database } from '../harness/processes/mark-database.ts';
import { scaled } from '../harness/slowdown.ts';
import { violation } from '../harness/violation.ts';
import type { ApplicationLog, ApplicationSettings } from './application.ts';
import { BUSY_WORKLOADS, type BusyWorkload } from './busy-workloads.ts';
import { describeOn } from '../harness/describe-on.ts';
import { machineMs } from '../harness/load/reader-service.ts';
import { quantileOf } from '../harness/load/reader-trail.ts';

const ROW_LIMIT_MS = scaled(1_000);
const CURSOR_LIMIT_MS = scaled(3_000, { timerMs: 2_000 });

describe('a feed beside busy writers', () => {
  let cluster: TestCluster;

  before(async () => void (cluster = await TestCluster.start({ stores: 1, allocs: 1 })));
  after(() => cluster?.dispose());

  for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const)
    describeOn(product, (current) => {
      for (const [name, workload] of Object.entries(BUSY_WORKLOADS))
        for (const processCount of [1, 4])
          it(`delivers ${name} in ${processCount === 1 ? 'one process' : 'four processes'}`, async () => {
            const logs = await run(current(), workload, processCount);
            const sends = new Map(logs.flatMap((log) => log.sends).map((sent) => [sent.id, sent]));
            const [arrivals, failures] = [logs.flatMap((log) => log.arrivals), logs.flatMap((log) => log.failures)];
            const rowsMs = arrivals.map(({ id, rowMs }) => rowMs - sends.get(id)!.commitMs);
            const cursorsMs = arrivals.map(({ id, cursorMs }) => cursorMs - sends.get(id)!.commitMs);
            const writesMs = Array.from(sends.values(), ({ startMs, commitMs }) => commitMs - startMs);
            const figures = `row ${spread(rowsMs)}, cursor ${spread(cursorsMs)}, write ${spread(writesMs)}`;
            console.log(`        median/longest in ms: ${figures}; ${failures.length} writes failed`);
            expect(sends.size, failures[0]).to.equal(workload.sendCount);
            expect(arrivals.length, violation('rows were missed')).to.equal(
              sends.size * workload.groupSize * processCount,
            );
            // InnoDB has deadlocks and coarse lock timeouts, so its results are printed but not checked.
            if (product !== 'PostgreSQL') return;
            expect(failures).to.deep.equal([]);
            expect(Math.max(...rowsMs), 'the slowest row').to.be.below(ROW_LIMIT_MS);
            expect(Math.max(...cursorsMs), 'the slowest cursor').to.be.below(CURSOR_LIMIT_MS);
          });
    });

  async function run(database: Database, workload: BusyWorkload, processCount: number): Promise<ApplicationLog[]> {
    await database.createTable();
    await database.install().then(() => database.protect());
    const children = Array.from({ length: processCount }, (_, index) => {
      const { address } = database;
      const settings: ApplicationSettings = { endpoints: cluster.endpoints, address, workload, index, processCount };
      return fork(new URL('application.ts', import.meta.url), [JSON.stringify(settings)]);
    });
    try {
      await Promise.all(children.map(nextMessage));
      const startMs = machineMs() + 200;
      for (const child of children) child.send(startMs);
      return (await Promise.all(children.map(nextMessage))) as ApplicationLog[];
    } finally {
      for (const child of children) child.kill('SIGKILL');
    }
  }
});

function nextMessage(child: ChildProcess): Promise<unknown> {
  return new Promise((resolve, reject) => {
    child.once('message', resolve).once('exit', (code) => reject(new Error(`an application ended with ${code}`)));
  });
}

function spread(valuesMs: readonly number[]): string {
  return [quantileOf(valuesMs, 0.5), Math.max(...valuesMs)].map(Math.round).join('/');
}
