import { cpSync, rmSync } from 'node:fs';
import { expect } from 'chai';
import type { ClusterReport } from '../../src/admin/cluster-health.ts';
import { withDateShift } from '../harness/date-shift.ts';
import { projectRoot } from '../harness/project-root.ts';
import { loadSeqctl } from '../harness/releases/version.ts';
import { eventually } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Machines } from './machines.ts';

const ALL = [1, 2, 3];
const HOUR_MS = 3_600_000;
/** This is far more than the jump of an hour. */
const ADVANCED_TO = 50_000_000n;

describe('the status of three machines', function () {
  this.timeout(300_000);
  let machines: Machines;

  beforeEach(async () => {
    machines = await Machines.prepare();
    await machines.init(ALL);
    await Promise.all(ALL.map((machine) => machines.start(machine, withDateShift(-HOUR_MS))));
    await machines.seqctl('cluster can-stop store-1 --wait');
  });
  afterEach(() => machines.dispose());

  const dataOf = (machine: number): string => machines.path(`${machine}/data`);
  const increment = (): Promise<bigint> =>
    eventually('INCR succeeds', async () => (await machines.increment(1)) ?? expect.fail());
  const storeStatesOf = ({ nodes }: ClusterReport): string[] =>
    nodes.filter(({ role }) => role === 'store').map(({ state }) => state);

  async function restartEmpty(machine: number): Promise<void> {
    await machines.kill(machine);
    rmSync(dataOf(machine), { recursive: true });
    await machines.start(machine);
  }

  it('names an empty store, and a forced recovery on the third once two are empty', async () => {
    await restartEmpty(1);
    await eventually('the other two lead', async () => {
      const { problems, next } = await machines.status(ALL);
      expect(problems.join()).to.include('store-1 has no data');
      expect(next?.command).to.equal('seqctl member config store-1 --out FILE');
    });

    await restartEmpty(2);
    await eventually('the empty stores elect one of them', () =>
      expect([1, 2].some((machine) => machines.running.get(machine)!.stderr.includes('leaderReady'))).to.equal(true),
    );
    const status = await eventually('the third store has lost its leader', async () => {
      const seen = await machines.status(ALL);
      expect(storeStatesOf(seen)).not.to.include('leader');
      return seen;
    });
    expect(storeStatesOf(status).slice(0, 2)).to.deep.equal(['empty', 'empty']);
    expect(status.problems[0]).to.include('store-1 and store-2 have no data');
    expect(status.problems.filter((problem) => problem.startsWith('store-3'))).to.deep.equal([]);
    expect(status.problems.join()).not.to.include('cluster create');
    expect(status.next?.command).to.include('store recover');
    expect(status.next?.why).to.include('on the machine of store-3');
    const { members } = JSON.parse((await machines.ask('member list', ALL)).out) as { members: { state: string }[] };
    expect(members.map(({ state }) => state)).to.deep.equal(['empty', 'empty', 'up']);
    expect((await machines.ask('alloc list --timeout 3s', ALL)).talk).to.include('store-1 has no data');
  });

  // Checks rule 48.
  it('says that numbers may repeat if a store returns with newer data, and names a bump that ends that', async () => {
    await increment();
    for (const machine of [1, 2]) {
      const { pid } = machines.running.get(machine)!;
      process.kill(pid, 'SIGSTOP');
      cpSync(dataOf(machine), machines.path(`copy-${machine}`), { recursive: true });
      process.kill(pid, 'SIGCONT');
    }
    // These entries show the third store that the histories differ.
    for (const name of ['store-3', 'store-2', 'store-1']) await machines.ask(`leader transfer ${name}`, ALL);
    await machines.seqctl(`seq advance --key orders --to ${ADVANCED_TO}`);
    const lost = await increment();
    await machines.seqctl('cluster can-stop store-1 --wait');
    for (const machine of [3, 2, 1]) await machines.kill(machine);
    for (const machine of [1, 2]) {
      rmSync(dataOf(machine), { recursive: true });
      cpSync(machines.path(`copy-${machine}`), dataOf(machine), { recursive: true });
    }
    await Promise.all([1, 2].map((machine) => machines.start(machine)));
    expect(Number(await increment())).to.be.below(Number(lost));
    // The store notes the fault and exits, and its next start is quarantined.
    await (await machines.start(3)).ended();
    const quarantined = machines.start(3).catch(() => undefined);
    await machines.running.get(3)!.logged('quarantined');

    const { problems, next, clusterId } = await machines.status(ALL);
    expect(problems[0]).to.include('numbers may repeat').and.include('store-3');
    expect((await machines.seqctl('member replace store-3 --dry-run')).out).to.include('may repeat');
    const [, bump] = /^seqctl snapshot restore FILE --bump (\d+)$/.exec(next!.command)!;
    const file = machines.path('now.snap');
    await machines.seqctl(`snapshot save ${file}`);
    await machines.restore(ALL, `${file} --bump ${bump} --confirm ${clusterId}`);
    await quarantined;
    expect((await increment()) > lost, violation('a number was repeated after the restore')).to.equal(true);
  });

  it("gives a drained AllocSvr the state that 'alloc list' gives it, also after it has stopped", async () => {
    const seqctl = await loadSeqctl(projectRoot);
    const statesOf = (name: string): Promise<(string | undefined)[]> =>
      Promise.all(
        ['cluster status', 'alloc list'].map(async (command) => {
          const { out } = await seqctl(...command.split(' '), '--endpoints', machines.addressOf(1));
          const rows = out.split('\n').map((line) => line.split(/ {2,}/));
          return rows.find(([first]) => first === name)?.[rows.find(([first]) => first === 'NAME')!.indexOf('STATE')];
        }),
      );
    await machines.seqctl('alloc drain alloc-2');
    expect(await statesOf('alloc-2')).to.deep.equal(['drained', 'drained']);
    await machines.running.get(2)!.stop();
    expect(await statesOf('alloc-2')).to.deep.equal(['gone', 'gone']);
  });
});
