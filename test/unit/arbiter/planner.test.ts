import { expect } from 'chai';
import * as fc from 'fast-check';
import type { Move } from '../../../src/arbiter/cluster-view.ts';
import type { PlannerInput } from '../../../src/arbiter/planner-input.ts';
import { planAssignment } from '../../../src/arbiter/planner.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import {
  candidate,
  countsAfter,
  ownedRanges,
  incarnation,
  movedBy,
  ownersAfter,
  range,
  plannerInputOf,
  showMoves,
} from './fixture.ts';

const [A, B, C] = [candidate('a1'), candidate('a2'), candidate('a3')];
const [a, b, c] = [A.incarnation, B.incarnation, C.incarnation];
const planned = (input: PlannerInput): readonly Move[] => planAssignment(input).moves;

describe('planAssignment', () => {
  it('divides a new set evenly, with one contiguous range for each AllocSvr', () => {
    const input = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([42_950, undefined]) });
    expect(showMoves(planned(input))).to.equal('0+14317 a1 14317+14317 a2 28634+14316 a3');
  });

  for (const [sections, allocs] of [
    [4, 3],
    [43, 10],
    [2, 3],
    [42_950, 300],
  ] as const) {
    it(`divides ${sections} sections among ${allocs} AllocSvrs with a difference of at most one`, () => {
      const candidates = Array.from({ length: allocs }, (_, index) => candidate(`a${String(index).padStart(3, '0')}`));
      const input = plannerInputOf({ allocs: candidates, held: ownedRanges([sections, undefined]) });
      const counts = Object.values(countsAfter(input.view, planned(input)));
      expect(Math.max(...counts) - Math.min(...counts)).to.be.at.most(1);
    });
  }

  it('reassigns exactly the sections of an expired owner', () => {
    const input = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([10, a], [10, b], [10, c]), expired: [b] });
    expect(movedBy(planned(input))).to.deep.equal(range(10, 20));
    expect(countsAfter(input.view, planned(input))).to.deep.equal({ a1: 15, a2: 0, a3: 15 });
  });

  it('prefers the AllocSvrs with the fewest sections, counting incoming moves', () => {
    const input = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([10, a], [2, b], [6, undefined]) });
    expect(countsAfter(input.view, planned(input))).to.deep.equal({ a1: 10, a2: 4, a3: 4 });
    const moving = plannerInputOf({ allocs: [A, B, C], held: ownedRanges([10, a], [4, a, c], [6, undefined]) });
    expect(showMoves(planned(moving))).to.equal('14+5 a2 19+1 a3');
  });

  it('reassigns the sections of a superseded incarnation only after its lease has expired', () => {
    const old = incarnation('a1', 0);
    const held = ownedRanges([5, old], [5, b]);
    expect(planned(plannerInputOf({ allocs: [A, B], held }))).to.deep.equal([]);
    expect(movedBy(planned(plannerInputOf({ allocs: [A, B], held, expired: [old] })))).to.deep.equal(range(0, 5));
  });

  it('assigns only to live AllocSvrs, and plans nothing if there is none', () => {
    const held = ownedRanges([5, a], [5, undefined]);
    expect(planned(plannerInputOf({ allocs: [A, B], held, live: [], expired: [a] }))).to.deep.equal([]);
    const only = planned(plannerInputOf({ allocs: [A, B, C], held, live: [b], expired: [a] }));
    expect(showMoves(only)).to.equal('0+10 a2');
  });

  it('assigns nothing to a draining AllocSvr', () => {
    expect(
      showMoves(planned(plannerInputOf({ allocs: [B], draining: [A], held: ownedRanges([4, undefined]) }))),
    ).to.equal('0+4 a2');
    expect(planned(plannerInputOf({ allocs: [], draining: [A], held: ownedRanges([4, undefined]) }))).to.deep.equal([]);
  });

  it('lists each cause and up to ten affected AllocSvrs in its reason', () => {
    const held = ownedRanges([2, a], [2, b], [2, undefined]);
    const reasonOf = (more: Parameters<typeof plannerInputOf>[0]): string =>
      planAssignment(plannerInputOf(more)).reason;
    expect(reasonOf({ allocs: [B, C], held, expired: [a], dead: new Set([a]) })).to.equal(
      'reported dead: a1; sections without an owner',
    );
    expect(reasonOf({ allocs: [A, B, C], held, expired: [a, b] })).to.equal(
      'lease over: a1, a2; sections without an owner',
    );
    expect(reasonOf({ allocs: [candidate('a1', 2), B], held, expired: [a] })).to.equal(
      'former runs are over; sections without an owner',
    );
    const many = Array.from({ length: 13 }, (_, index) => candidate(`b${10 + index}`));
    const lost = many.map(({ incarnation: run }) => run);
    expect(
      reasonOf({ allocs: [A, ...many], held: ownedRanges(...lost.map((run) => [1, run] as const)), expired: lost }),
    ).to.match(/^lease over: b10, .*, b19 and 3 more$/);
  });

  it('lists only the incarnations that lose sections in its from field', () => {
    const held = ownedRanges([2, a], [2, b], [2, undefined]);
    expect([
      ...planAssignment(plannerInputOf({ allocs: [B, C], held, expired: [a], dead: new Set([a]) })).from,
    ]).to.deep.equal([a]);
    const awaited = plannerInputOf({
      allocs: [A, B],
      held: ownedRanges([2, a]).map((run) => ({ ...run })),
      live: [],
      expired: [a],
    });
    expect([...planAssignment(awaited).from], 'nobody can take it').to.deep.equal([]);
  });

  it('assigns exactly the unowned and expired sections to live AllocSvrs, in random clusters', async () => {
    await fc.assert(
      fc.property(fc.nat(), (seed) => {
        const input = randomSituation(seed);
        const moves = planned(input);
        const { view, live, expired } = input;
        const orphans = view.ownedRanges.flatMap(({ firstSection, sectionCount, ownerIncarnation }) =>
          ownerIncarnation === undefined || expired.has(ownerIncarnation)
            ? range(firstSection, firstSection + sectionCount)
            : [],
        );
        const targets = view.allocs.filter(({ incarnation: run }) => live.has(run));
        expect(movedBy(moves)).to.deep.equal(targets.length === 0 ? [] : orphans);
        for (const { to } of moves) expect(targets.map(({ id }) => id)).to.include(to.id);
        expect(planned(input), 'the same view makes the same plan').to.deep.equal(moves);
        if (input.loads.size === 0) expectLevel(input, moves);
      }),
      { numRuns: 500 },
    );
  });
});

describe('planAssignment with counter holders', () => {
  const held = ownedRanges([3, undefined], [3, undefined], [3, undefined]).map((run, at) => ({
    ...run,
    counterHolder: [B.id, A.id, undefined][at],
  }));

  it('returns sections to the AllocSvr that saved their counters, and spreads the rest', () => {
    expect(showMoves(planned(plannerInputOf({ allocs: [A, B], held })))).to.equal(
      '0+3 a2 3+3 a1 6+2 a1 8+1 a2'.replace('3+3 a1 6+2 a1', '3+5 a1'),
    );
  });

  it('reserves sections for an absent holder only while waitsForCounterHolder is set', () => {
    const given = { allocs: [A, B], held, live: [b] };
    expect(showMoves(planned(plannerInputOf({ ...given, waitsForCounterHolder: true })))).to.equal('0+3 a2 6+3 a2');
    expect(showMoves(planned(plannerInputOf(given)))).to.equal('0+9 a2');
  });

  it('waits for a draining holder only once it owns no more sections', () => {
    const given = { allocs: [B], draining: [A], waitsForCounterHolder: true, live: [a, b] };
    const handing = [...ownedRanges([2, undefined], [2, a])].map((run, at) => ({
      ...run,
      counterHolder: at === 0 ? A.id : undefined,
    }));
    expect(showMoves(planned(plannerInputOf({ ...given, held: handing })))).to.equal('0+2 a2');
    expect(planned(plannerInputOf({ ...given, held: handing.slice(0, 1) }))).to.deep.equal([]);
  });

  it('returns sections to their holders even before the set has settled', () => {
    expect(showMoves(planned(plannerInputOf({ allocs: [A, B], held, isSettled: false })))).to.equal('0+3 a2 3+3 a1');
  });
});

describe('planAssignment with zones', () => {
  const zoned = (id: string, zone: string) => candidate(id, 1, zone);

  it('gives equally large zones equal shares, including the remainder', () => {
    const allocs = [
      zoned('a1', 'x'),
      zoned('a2', 'x'),
      zoned('a3', 'x'),
      zoned('a4', 'y'),
      zoned('a5', 'y'),
      zoned('a6', 'y'),
    ];
    const input = plannerInputOf({ allocs, held: ownedRanges([22, undefined]) });
    const after = countsAfter(input.view, planned(input));
    expect([after['a1']! + after['a2']! + after['a3']!, after['a4']! + after['a5']! + after['a6']!]).to.deep.equal([
      11, 11,
    ]);
  });

  it('gives each zone a share in proportion to its live AllocSvrs, including the remainder', () => {
    const allocs = ['x', 'x', 'x', 'y', 'y', 'y', 'y'].map((zone, at) => zoned(`a${at + 1}`, zone));
    const input = plannerInputOf({ allocs, held: ownedRanges([21, undefined]), expired: [a] });
    const after = countsAfter(input.view, planned(input));
    const sumOf = (...ids: string[]) => ids.reduce((sum, id) => sum + after[id]!, 0);
    expect([sumOf('a1'), sumOf('a2', 'a3'), sumOf('a4', 'a5', 'a6', 'a7')]).to.deep.equal([0, 7, 14]);
  });

  it('spreads the sections of a failed zone over all other zones', () => {
    const allocs = [zoned('a1', 'x'), zoned('a2', 'y'), zoned('a3', 'z')];
    const input = plannerInputOf({ allocs, held: ownedRanges([9, a], [9, b], [9, c]), expired: [a] });
    expect(countsAfter(input.view, planned(input))).to.deep.equal({ a1: 0, a2: 14, a3: 13 });
  });

  it('breaks a tie between AllocSvrs in favour of the least loaded zone', () => {
    const allocs = [zoned('a1', 'x'), zoned('a2', 'x'), zoned('a3', 'y'), zoned('a4', 'y')];
    const input = plannerInputOf({ allocs, held: ownedRanges([9, a], [1, undefined]) });
    expect(showMoves(planned(input))).to.equal('9+1 a3');
  });
});

describe('planAssignment in a mass failure or a new set', () => {
  const D = candidate('a4');
  const d = D.incarnation;
  const policy = { ...DEFAULT_POLICY };
  const allocs = [A, B, C, D];

  it('assigns only the sections of dead, superseded or missing owners in a mass failure', () => {
    const old = incarnation('a4', 0);
    const dead = incarnation('a5');
    const held = ownedRanges([2, a], [2, b], [2, c], [2, old], [2, dead], [2, undefined]);
    const input = plannerInputOf({
      allocs,
      held,
      policy,
      expired: [a, b, c, old, dead],
      dead: new Set([dead]),
      live: [d],
    });
    expect(showMoves(planned(input))).to.equal('6+6 a4');
    expect([...planAssignment(input).from]).to.have.members([old, dead]);
  });

  it('assigns no section of a new set until it has settled', () => {
    expect(planned(plannerInputOf({ allocs, held: ownedRanges([4, undefined]), isSettled: false }))).to.deep.equal([]);
  });
});

function randomSituation(seed: number): PlannerInput {
  const random = new SeededRandom(seed);
  const all = Array.from({ length: 1 + random.below(6) }, (_, index) =>
    candidate(`a${index}`, 1, random.pick(['', 'x', 'y'])),
  );
  const runs = [...all.map(({ incarnation: run }) => run), incarnation('a0', 0), undefined];
  const held = ownedRanges(
    ...Array.from({ length: 1 + random.below(20) }, () => [1 + random.below(30), random.pick(runs)] as const),
  );
  const expired = runs.filter((run) => run !== undefined && random.chance(0.3)) as (typeof a)[];
  const live = all.map(({ incarnation: run }) => run).filter((run) => !expired.includes(run) && random.chance(0.8));
  const draining = all.filter(() => random.chance(0.2));
  const loads = random.chance(0.5)
    ? range(0, random.below(40)).map((section) => [section, random.below(5_000)] as const)
    : [];
  return plannerInputOf({
    allocs: all.filter((each) => !draining.includes(each)),
    draining,
    held,
    live,
    expired,
    loads,
  });
}

/** Nobody who got something has more than one above anybody else. */
function expectLevel({ view, live, expired }: PlannerInput, moves: readonly Move[]): void {
  const ids = view.allocs.filter(({ incarnation: run }) => live.has(run)).map(({ id }) => id);
  const held = view.ownedRanges.map((owned) =>
    owned.ownerIncarnation !== undefined && expired.has(owned.ownerIncarnation)
      ? { ...owned, ownerIncarnation: undefined }
      : owned,
  );
  const before = ownersAfter({ ...view, ownedRanges: held }, []);
  const after = ownersAfter(view, moves);
  const count = (owners: readonly string[], id: string): number => owners.filter((owner) => owner === id).length;
  const fewest = Math.min(...ids.map((id) => count(after, id)));
  for (const id of ids) if (count(after, id) > count(before, id)) expect(count(after, id) - fewest).to.be.at.most(1);
}
