import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import { STOP_LIMIT_MS, stopLimitsOf } from '../../src/daemon/stop-limits.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { pause, until } from '../harness/until.ts';
import { CallLoad, CONTENDED } from '../harness/load/call-load.ts';
import { isAlive } from '../harness/processes/is-alive.ts';
import { scaled } from '../harness/slowdown.ts';
import { markViolations } from '../harness/violation.ts';
import { DEFAULT_LEASE_TERMS } from '../../src/model/lease.ts';

const SECTIONS = 12;
const UIDS_PER_SECTION = 100;
const WORKERS = 2;
const KILLS = 5;
/** The goal is 200 ms. This limit is far higher, but no longer than a lease, so waiting for the lease would fail. */
const BACK_WITHIN_MS = scaled(1_500, { atMostMs: DEFAULT_LEASE_TERMS.leaseMs });

/** A supervisor reports the death of a worker, so the arbiter reassigns its sections without waiting for the lease. */
describe('AllocSvrs under a supervisor', function () {
  this.timeout(120_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS }, (_, at) => BigInt(at * UIDS_PER_SECTION));
  const history = new History();
  let cluster: TestCluster;
  let workload: CallLoad;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
    cluster = await TestCluster.startWorkers({
      workers: WORKERS,
      storeConfig: { geometry, keySlots: 0, raiseBy: 2_000 },
    });
    workload = await CallLoad.start({
      pattern: CONTENDED,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: 4,
      seed: 3,
    });
    await until('the load flows', 30_000, () => history.operations.length > 200 || undefined);
    workload.expectFaults();
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
  });

  after(async () => {
    await workload?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it(`reassigns a killed worker's sections without waiting for its lease, ${KILLS} times`, async () => {
    const backMs: number[] = [];
    for (let kill = 0; kill < KILLS; kill += 1) {
      const victim = `alloc-1-${1 + (kill % WORKERS)}`;
      const sections = await until(`${victim} owns sections`, 30_000, async () => {
        const owned = await cluster.sectionsOf(victim, await cluster.leader());
        return owned.length > 0 ? owned : undefined;
      });
      const fromNs = history.nowNs();
      process.kill(workerPid(cluster, victim), 'SIGKILL');
      const answers = await Promise.all(
        sections.map((section) => workload.next(BigInt(section * UIDS_PER_SECTION + 50), 15_000)),
      );
      expect(answers.filter((seq) => typeof seq !== 'bigint')).to.deep.equal([]);
      backMs.push((history.nowNs() - fromNs) / 1e6);
      // Wait until the worker has been restarted and owns sections again.
      await pause(3_000);
    }
    backMs.sort((one, other) => one - other);
    console.log(
      `      worker killed with kill -9, ${KILLS} times: ` +
        `its sections serve elsewhere after ${backMs.map((ms) => Math.round(ms)).join(', ')} ms`,
    );
    expect(backMs.at(-1)).to.be.below(BACK_WITHIN_MS);
  });

  // Checks rule 27.
  it('the workers exit when the supervisor is killed', async () => {
    const pids = Array.from({ length: WORKERS }, (_, at) => workerPid(cluster, `alloc-1-${at + 1}`));
    await cluster.kill('alloc-1');
    await until('the workers are gone', 10_000, () => pids.every((pid) => !isAlive(pid)) || undefined);
    await cluster.start('alloc-1');
  });

  it('returned unique, ordered numbers throughout', async () => {
    await workload.stop();
    const last = await Promise.all(uids.map((uid) => workload.next(uid, 15_000)));
    expect(last.filter((seq) => typeof seq !== 'bigint')).to.deep.equal([]);
    const { violations } = checkHistory(history.operations);
    expect(violations.length, markViolations(violations)).to.equal(0);
  });
});

describe('seqsvr start --stop-timeout with workers', function () {
  this.timeout(60_000);
  const limits = stopLimitsOf(15_000);
  let cluster: TestCluster;

  before(async () => {
    // Use a flag, because workers would inherit an environment variable even if the supervisor passed nothing on.
    const prefix = ['sh', '-c', 'exec "$@" --stop-timeout 15s', 'sh'];
    cluster = await TestCluster.startWorkers({
      workers: WORKERS,
      storeConfig: { awaitAllocs: WORKERS },
      placeOf: () => ({ host: '127.0.0.1', prefix }),
    });
  });

  after(() => cluster?.dispose());

  it("limits a worker's handoff that cannot finish", async () => {
    const { code, stderr } = await cluster.run('arbiter', 'pause', '--yes', '--endpoints', cluster.storeEndpoints);
    expect(code, stderr).to.equal(0);
    const pid = workerPid(cluster, 'alloc-1-1');
    const fromMs = performance.now();
    process.kill(pid, 'SIGTERM');
    await until('the worker exits', 30_000, () => !isAlive(pid) || undefined);
    expect(performance.now() - fromMs).to.be.within(limits.drainMs / 2, 15_000);
  });

  it('sets the time at which the supervisor kills a frozen worker', async () => {
    const pid = workerPid(cluster, 'alloc-1-2');
    process.kill(pid, 'SIGSTOP');
    try {
      const fromMs = performance.now();
      await cluster.stop('alloc-1');
      expect(performance.now() - fromMs).to.be.within(limits.killAfterMs, STOP_LIMIT_MS);
      expect(isAlive(pid)).to.equal(false);
    } finally {
      if (isAlive(pid)) process.kill(pid, 'SIGKILL');
    }
  });
});

/** Reads the pid of a worker's latest start from the supervisor's log. */
function workerPid(cluster: TestCluster, name: string): number {
  const lines = readFileSync(cluster.logOf('alloc-1'), 'utf8').split('\n');
  const starts = lines.filter((line) => line.includes('"processReady"') && line.includes(`"node":"${name}"`));
  return (JSON.parse(starts.at(-1)!) as { pid: number }).pid;
}
