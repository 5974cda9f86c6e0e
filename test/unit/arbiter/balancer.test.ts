import { expect } from 'chai';
import * as fc from 'fast-check';
import { CALLS_PER_WEIGHT } from '../../../src/arbiter/balancer.ts';
import type { PlannerInput } from '../../../src/arbiter/planner-input.ts';
import { planAssignment, planDrain, planForcedRebalance, planRebalance } from '../../../src/arbiter/planner.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import {
  afterMoves,
  candidate,
  countsAfter,
  ownedRanges,
  movedBy,
  ownersAfter,
  range,
  plannerInputOf,
  showMoves,
} from './fixture.ts';

const [A, B, C] = [candidate('a1'), candidate('a2'), candidate('a3')];
const [a, b, c] = [A.incarnation, B.incarnation, C.incarnation];

describe('planRebalance', () => {
  it('evens out section counts with the fewest moves, in contiguous ranges', () => {
    const input = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([30, a], [30, b]) });
    const { moves, reason, hasMore } = planRebalance(input);
    expect(countsAfter(input.view, moves)).to.deep.equal({ a1: 20, a2: 20, a3: 20 });
    expect(showMoves(moves)).to.equal('20+10 a3 50+10 a3');
    expect([reason, hasMore]).to.deep.equal(['spread evenly', false]);
  });

  it('gives every AllocSvr a section when four sections are shared by three', () => {
    const input = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([2, a], [2, b]) });
    expect(countsAfter(input.view, planRebalance(input).moves)).to.deep.equal({ a1: 2, a2: 1, a3: 1 });
  });

  for (const [counts, isWorthIt] of [
    [[105, 100], false],
    [[110, 100], false],
    [[112, 100], true],
    [[2, 1], false],
    [[3, 1], true],
  ] as const) {
    const title =
      `plans ${isWorthIt ? 'moves' : 'no move'} for AllocSvrs with ${counts.join(' and ')} sections, ` +
      'given a 10 % tolerance';
    it(title, () => {
      const input = plannerInputOf({ allocs: [A, B], held: ownedRanges([counts[0], a], [counts[1], b]) });
      expect(planRebalance(input).moves.length > 0).to.equal(isWorthIt);
    });
  }

  it('evens out a difference of two sections when forced, but not of one', () => {
    const of = (one: number, other: number) =>
      plannerInputOf({ allocs: [A, B], held: ownedRanges([one, a], [other, b]) });
    expect(showMoves(planForcedRebalance(of(102, 100)))).to.equal('101+1 a2');
    expect(planForcedRebalance(of(101, 100))).to.deep.equal([]);
  });

  it('never moves pinned sections, and balances with unpinned ones instead', () => {
    const held = ownedRanges([40, a], [20, a], [0, b]).map((run, at) => ({ ...run, isPinned: at === 1 }));
    const input = plannerInputOf({ allocs: [A, B, C], held });
    for (const moves of [planRebalance(input).moves, planForcedRebalance(input)]) {
      expect(movedBy(moves).every((section) => section < 40)).to.equal(true);
      expect(countsAfter(input.view, moves)).to.deep.equal({ a1: 20, a2: 20, a3: 20 });
    }
    const all = plannerInputOf({ allocs: [A, B], held: held.map((run) => ({ ...run, isPinned: true })) });
    expect([planRebalance(all).moves, planForcedRebalance(all)]).to.deep.equal([[], []]);
  });

  it('does not stop a takeover or a drain from moving pinned sections', () => {
    const held = ownedRanges([6, a], [6, b]).map((run) => ({ ...run, isPinned: true }));
    expect(movedBy(planAssignment(plannerInputOf({ allocs: [A, B], held, expired: [a] })).moves)).to.deep.equal(
      range(0, 6),
    );
    expect(movedBy(planDrain(plannerInputOf({ allocs: [B], draining: [A], held })).moves)).to.deep.equal(range(0, 6));
  });

  it('plans nothing while a section has no live owner, or with only one AllocSvr', () => {
    const allocs = [A, B, C];
    expect(
      planRebalance(plannerInputOf({ allocs, held: ownedRanges([30, a], [30, b], [1, undefined]) })).moves,
      'an orphan',
    ).to.deep.equal([]);
    expect(
      planRebalance(plannerInputOf({ allocs, held: ownedRanges([30, a], [30, b]), live: [a, c] })).moves,
      'a silent owner',
    ).to.deep.equal([]);
    expect(planRebalance(plannerInputOf({ allocs: [A], held: ownedRanges([30, a]) })).moves, 'alone').to.deep.equal([]);
  });

  it('counts moving sections for their target, and does not move them again', () => {
    const input = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([20, a], [10, a, c], [30, b]) });
    expect(showMoves(planRebalance(input).moves)).to.equal('50+10 a3');
  });

  it('plans at most movesInFlightMax moves, and more only once half have completed', () => {
    const policy = { ...DEFAULT_POLICY, movesInFlightMax: 10 };
    type Runs = readonly (readonly [number, typeof a, typeof a] | readonly [number, typeof a])[];
    const of = (...held: Runs) => planRebalance(plannerInputOf({ allocs: [A, B], policy, held: ownedRanges(...held) }));
    expect([showMoves(of([100, a]).moves), of([100, a]).hasMore]).to.deep.equal(['50+10 a2', true]);
    expect([of([50, a], [6, a, b], [44, a]).moves, of([50, a], [6, a, b], [44, a]).hasMore]).to.deep.equal([[], true]);
    expect(showMoves(of([50, a], [5, b], [5, a, b], [40, a]).moves)).to.equal('60+5 a2');
  });

  it('balances random clusters with the minimum number of moves, and then plans no more', async () => {
    await fc.assert(
      fc.property(fc.nat(), (seed) => {
        const random = new SeededRandom(seed);
        const input = randomSituation(random, []);
        const { moves } = planRebalance(input);
        expectOnce(input, moves);
        const before = countsAfter(input.view, []);
        const after = countsAfter(input.view, moves);
        const values = Object.values(after);
        if (moves.length > 0) expect(Math.max(...values) - Math.min(...values)).to.be.at.most(1);
        // Whoever has too much gives, or whoever has too little gets: the larger of the two sums has to move.
        const [floor, ceil] = [Math.floor, Math.ceil].map((round) =>
          round(values.reduce((sum, count) => sum + count, 0) / values.length),
        ) as [number, number];
        const tooMuch = Object.values(before).reduce((sum, count) => sum + Math.max(0, count - ceil), 0);
        const tooLittle = Object.values(before).reduce((sum, count) => sum + Math.max(0, floor - count), 0);
        if (moves.length > 0)
          expect(movedBy(moves).length, 'as few as there are').to.equal(Math.max(tooMuch, tooLittle));
        expect(planRebalance(afterMoves(input, moves)).moves).to.deep.equal([]);
      }),
      { numRuns: 400 },
    );
  });

  it('moves no section twice across batches, and no more in total than a single plan', async () => {
    await fc.assert(
      fc.property(fc.nat(), (seed) => {
        const random = new SeededRandom(seed);
        const policy = { ...DEFAULT_POLICY, movesInFlightMax: 1 + random.below(20) };
        const whole = randomSituation(random, []);
        let given: PlannerInput = { ...whole, view: { ...whole.view, policy } };
        const moved: number[] = [];
        for (let batch = planRebalance(given); batch.moves.length > 0; batch = planRebalance(given)) {
          expect(movedBy(batch.moves).length).to.be.at.most(policy.movesInFlightMax);
          moved.push(...movedBy(batch.moves));
          given = afterMoves(given, batch.moves);
        }
        expect(new Set(moved).size).to.equal(moved.length);
        expect(moved.length).to.be.at.most(movedBy(planForcedRebalance(whole)).length);
      }),
      { numRuns: 200 },
    );
  });
});

describe('planRebalance with load reports', () => {
  const hot = 10 * CALLS_PER_WEIGHT;

  it('moves a hot section to balance load although section counts are equal', () => {
    const input = plannerInputOf({
      allocs: [A, B],
      held: ownedRanges([10, a], [10, b]),
      loads: [
        [0, hot],
        [1, hot],
      ],
    });
    expect(showMoves(planRebalance(input).moves)).to.equal('1+1 a2');
  });

  it('plans nothing if the load is even or a move would only swap the imbalance', () => {
    const held = ownedRanges([10, a], [10, b]);
    const spread = [0, 10].map((section) => [section, hot] as const);
    expect(planRebalance(plannerInputOf({ allocs: [A, B], held, loads: spread })).moves).to.deep.equal([]);
    const one = plannerInputOf({ allocs: [A, B], held: ownedRanges([1, a], [1, b]), loads: [[0, hot]] });
    expect(planRebalance(one).moves).to.deep.equal([]);
  });

  it('isolates a dominant hot section on its owner only when forced', () => {
    const input = plannerInputOf({
      allocs: [A, B, C],
      held: ownedRanges([10, a], [10, b], [10, c]),
      loads: [[3, 1_000 * CALLS_PER_WEIGHT]],
    });
    expect(planRebalance(input).moves, 'it would hardly notice').to.deep.equal([]);
    expect(countsAfter(input.view, planForcedRebalance(input))).to.deep.equal({ a1: 1, a2: 15, a3: 14 });
  });

  it('never raises the highest load, moves no section twice, and converges, for random loads', async () => {
    await fc.assert(
      fc.property(fc.nat(), (seed) => {
        const random = new SeededRandom(seed);
        const loads = range(0, random.below(100)).map(
          (section) => [section, random.below(random.pick([50, 2_000, 100_000]))] as const,
        );
        const input = randomSituation(random, loads);
        const { moves } = planRebalance(input);
        expectOnce(input, moves);
        const heaviest = (owners: readonly string[]): number => Math.max(...weightsBy(owners, input.loads).values());
        expect(heaviest(ownersAfter(input.view, moves))).to.be.at.most(heaviest(ownersAfter(input.view, [])));
        expect(planRebalance(afterMoves(input, moves)).moves).to.deep.equal([]);
      }),
      { numRuns: 400 },
    );
  });
});

function randomSituation(random: SeededRandom, loads: readonly (readonly [number, number])[]): PlannerInput {
  const allocs = Array.from({ length: 2 + random.below(6) }, (_, index) =>
    candidate(`a${index}`, 1, random.pick(['', 'x', 'y'])),
  );
  const owners = allocs.map(({ incarnation: run }) => run).filter((_, index) => index === 0 || random.chance(0.8));
  const held = ownedRanges(
    ...Array.from({ length: 1 + random.below(20) }, () => [1 + random.below(30), random.pick(owners)] as const),
  );
  return plannerInputOf({ allocs, held, loads });
}

function expectOnce({ view }: PlannerInput, moves: Parameters<typeof movedBy>[0]): void {
  const sections = movedBy(moves);
  expect(new Set(sections).size).to.equal(sections.length);
  const before = ownersAfter(view, []);
  for (const { firstSection, to } of moves)
    expect(before[firstSection], 'a move goes somewhere else').to.not.equal(to.id);
}

function weightsBy(owners: readonly string[], loads: PlannerInput['loads']): Map<string, number> {
  const weights = new Map<string, number>();
  for (const [section, owner] of owners.entries()) {
    const callsPerSecond = [...loads].find(([loaded]) => loaded === section)?.[1] ?? 0;
    weights.set(owner, (weights.get(owner) ?? 0) + 1 + Math.round(callsPerSecond / CALLS_PER_WEIGHT));
  }
  return weights;
}
