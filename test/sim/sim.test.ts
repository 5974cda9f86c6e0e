import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { violation } from '../harness/violation.ts';
import type { Fault } from './fault-kinds.ts';
import { drawOptions, type SimOptions } from './options.ts';
import { runSeeds } from './pool.ts';
import { simulate } from './run.ts';
import { shrink } from './shrink.ts';
import type { RunSummary } from './summary.ts';
import { seedCountOf } from '../harness/seeds.ts';

const SEEDS = seedCountOf(30);
/** Clocks run up to 50 % fast or slow, while the leases allow for no drift and have no margin. */
const BROKEN_CLOCKS: Partial<SimOptions> = {
  skewPpm: 500_000,
  isBeyondDrift: false,
  driftPpm: 0,
  marginMs: 0,
  storeCount: 3,
  clientCount: 10,
  callsPerSecond: 3,
  uidCount: 1,
  healsCoreOnly: false,
  faults: ['allocPause', 'partition', 'oneWay', 'lateReplies', 'allocKill'],
  faultEveryMs: 2_000,
  safetyMs: 30_000,
  learnsStores: false,
  keys: undefined,
  sync: undefined,
};
const CORPUS = join(projectRoot, 'test', 'sim', 'corpus');

describe('a simulated cluster under faults', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  it(`keeps every guarantee with seeds 1 to ${SEEDS}, and recovers after the faults end`, async () => {
    const failures: string[] = [];
    let [operationCount, simulatedMs] = [0, 0];
    await runSeeds({
      first: 1,
      count: SEEDS,
      workerCount: 2,
      onSummary: (summary) => {
        operationCount += summary.operationCount;
        simulatedMs += summary.simulatedMs;
        if (summary.failure !== undefined) failures.push(show(summary));
        return false;
      },
    });
    console.log(
      `      ${SEEDS} seeds: ` +
        `${(simulatedMs / 3_600_000).toFixed(1)} simulated hours, ${operationCount} operations checked`,
    );
    expect(failures).to.deep.equal([]);
  });

  it('produces the same hash and event count for the same seed', async () => {
    for (const seed of [1, 4]) {
      const [one, other] = [await simulate(drawOptions(seed)), await simulate(drawOptions(seed))];
      expect(other.hash, `seed ${seed}`).to.equal(one.hash);
      expect(other.eventCount).to.equal(one.eventCount);
    }
  });

  it('produces a different hash for a different seed', async () => {
    expect((await simulate(drawOptions(1))).hash).not.to.equal((await simulate(drawOptions(2))).hash);
  });

  it('reports twoOwners when clock drift exceeds the bound, and shrinks the fault schedule', async () => {
    const options = drawOptions(8, BROKEN_CLOCKS);
    const { violations, schedule } = await simulate(options);
    expect(violations.map(({ kind }) => kind)).to.deep.equal(['twoOwners']);
    const kept = await shrink(options, schedule, 'twoOwners');
    expect(kept.length).to.be.below(schedule.length);
    expect((await simulate(options, kept)).violations.map(({ kind }) => kind)).to.deep.equal(['twoOwners']);
  });

  for (const file of readdirSync(CORPUS).filter((name) => name.endsWith('.json'))) {
    it(`has no violation in the regression case ${file}`, async () => {
      const { options, schedule } = JSON.parse(readFileSync(join(CORPUS, file), 'utf8')) as {
        options: SimOptions;
        schedule: readonly Fault[];
      };
      const { violations } = await simulate(options, schedule);
      expect(violations, violation('the simulator found a broken invariant')).to.deep.equal([]);
    });
  }
});

function show({ seed, failure }: RunSummary): string {
  const why = failure?.violations.map((found) => `${found.kind}: ${found.why}`).join('; ');
  return violation(`seed ${seed}: ${why ?? ''}; again: node test/sim/main.ts --seed ${seed}`);
}
