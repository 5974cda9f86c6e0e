import { expect } from 'chai';
import { violation } from '../harness/violation.ts';
import type { MistakeKind } from './fault-kinds.ts';
import { CALM } from './net.ts';
import { drawMistakeOptions, type SimOptions } from './options.ts';
import { runSeeds } from './pool.ts';
import { simulate } from './run.ts';
import { seedCountOf } from '../harness/seeds.ts';

const SEEDS = seedCountOf(16);

/** Two small sets with the default timing, and no faults. */
const TWO_SETS: Partial<SimOptions> = {
  storeCount: 1,
  allocCount: 1,
  clientCount: 3,
  callsPerSecond: 3,
  leaseMs: 2_600,
  renewEveryMs: 500,
  heartbeatMs: 100,
  electionMinMs: 500,
  net: CALM,
  faults: [],
  mistakes: { setCount: 2, count: 0, membersHaveKeySlots: true },
};

/** The mutants in test/mutants/mistake-mutants.ts show that each row can fail. */
const SCENARIOS: readonly (readonly [title: string, kind: MistakeKind, seeds: readonly number[]])[] = [
  ['accepts no number from a starting node of another cluster', 'strangerAtAddresses', [14, 19]],
  ['accepts no number from another cluster at the seeds of a set', 'strangerAtAddresses', [2, 4, 8]],
  ['accepts no number from a rehearsal at the addresses of production', 'rehearsalAtAddresses', [1, 8]],
  ['recovers after two sets have swapped addresses', 'setsSwapAddresses', [1, 9]],
  ['repeats no number when the stores start empty', 'emptyStores', [1, 2, 8]],
  ['repeats no number for running clients when all servers start empty', 'emptyServers', [1, 8]],
  ['serves keys from one set after a restore from before set add', 'restore', [2, 17, 22]],
  ['links a restored home set again', 'restore', [8, 9, 12]],
  ['keeps the clients of a rehearsal away from production', 'rehearsal', [1, 8]],
  ['serves a new set to running clients', 'setAdd', [1, 2]],
];

describe('simulated sets under operator mistakes', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  for (const [title, kind, seeds] of SCENARIOS) {
    it(title, async () => {
      for (const seed of seeds) {
        const { violations } = await simulate(drawMistakeOptions(seed, TWO_SETS), [{ atMs: 0, kind, dice: seed }]);
        expect(violations, violation(`seed ${seed}`)).to.deep.equal([]);
      }
    });
  }

  for (const seed of [990_124, 990_179]) {
    it(`serves a new set to a client that asks a node which is behind, with seed ${seed}`, async () => {
      expect((await simulate(drawMistakeOptions(seed))).violations, violation(`seed ${seed}`)).to.deep.equal([]);
    });
  }

  // Checks rule 7.
  it('follows a restored cluster whose generation is below that of a jump after its snapshot', async () => {
    const faults = [
      { atMs: 0, kind: 'rehearsalAtAddresses', dice: 57_368_723 },
      { atMs: 0, kind: 'restore', dice: 1_356_467_154 },
    ] as const;
    expect((await simulate(drawMistakeOptions(417), faults)).violations, violation('seed 417')).to.deep.equal([]);
  });

  it(`repeats no number and recovers with seeds 1 to ${SEEDS}`, async () => {
    const failures: string[] = [];
    await runSeeds({
      first: 1,
      count: SEEDS,
      workerCount: 2,
      mode: 'mistakes',
      onSummary: ({ seed, failure }) => {
        if (failure !== undefined)
          failures.push(`${failure.violations[0]?.why}; replay with: node test/sim/main.ts --mistakes --seed ${seed}`);
        return false;
      },
    });
    expect(failures, violation('the simulator found a broken invariant')).to.deep.equal([]);
  });

  it('replays a seed exactly, including its restores and commands', async () => {
    const play = () => simulate(drawMistakeOptions(1, TWO_SETS), [{ atMs: 0, kind: 'restore', dice: 1 }]);
    expect((await play()).hash).to.equal((await play()).hash);
  });
});
