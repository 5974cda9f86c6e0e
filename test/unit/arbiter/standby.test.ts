import { expect } from 'chai';
import { planAssignment, planDrain, planForcedRebalance, planRebalance } from '../../../src/arbiter/planner.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { candidate, countsAfter, type Given, ownedRanges, incarnation, plannerInputOf, showMoves } from './fixture.ts';

const all = [candidate('p1'), candidate('p2'), candidate('s1'), candidate('s2')];
const [P, Q, S, T] = all as [(typeof all)[0], (typeof all)[0], (typeof all)[0], (typeof all)[0]];
const [p, q, s, t] = [P.incarnation, Q.incarnation, S.incarnation, T.incarnation];
const policy = { ...DEFAULT_POLICY, placement: 'primary-standby' as const, standbys: [S.id, T.id] };
const taken = (given: Given): string => {
  const { moves, cause, reason } = planAssignment(plannerInputOf({ allocs: all, policy, ...given }));
  expect(cause === 'standbyTakesOver').to.equal(reason.startsWith('standby takes over'));
  return `${showMoves(moves)}: ${reason}`;
};

describe('primary-standby placement', () => {
  it('assigns a new set only to the primaries', () => {
    const input = plannerInputOf({ allocs: all, policy, held: ownedRanges([10, undefined]) });
    expect(countsAfter(input.view, planAssignment(input).moves)).to.deep.equal({ p1: 5, p2: 5, s1: 0, s2: 0 });
  });

  it('assigns all sections of a failed primary to one standby', () => {
    expect(taken({ held: ownedRanges([3, p], [4, q], [3, p]), expired: [p] })).to.equal(
      '0+3 s1 7+3 s1: standby takes over: s1; lease over: p1',
    );
    expect(taken({ held: ownedRanges([3, p], [4, q]), allocs: [Q, S, T], expired: [p], dead: new Set([p]) })).to.equal(
      '0+3 s1: standby takes over: s1; reported dead: p1',
    );
  });

  it('assigns the sections of two failed primaries to different standbys', () => {
    expect(taken({ held: ownedRanges([3, p], [4, q]), expired: [p, q] })).to.equal(
      '0+3 s1 3+4 s2: standby takes over: s1, s2; lease over: p1, p2',
    );
  });

  it('returns its sections to a primary that restarted before its old lease expired', () => {
    const newer = candidate('p1', 2);
    expect(taken({ held: ownedRanges([3, p], [4, q]), allocs: [newer, Q, S, T], expired: [p] })).to.equal(
      '0+3 p1: former runs are over',
    );
    expect(newer.incarnation).to.not.equal(p);
  });

  it('assigns to the primaries if no standby is live, or if the failed owner is a standby', () => {
    expect(taken({ held: ownedRanges([3, p], [4, q]), live: [q], silent: [p], expired: [p] })).to.equal(
      '0+3 p2: lease over: p1',
    );
    expect(taken({ held: ownedRanges([3, s], [4, q], [3, p]), live: [p, q, t], expired: [s] })).to.equal(
      '0+2 p1 2+1 p2: lease over: s1',
    );
  });

  it('assigns all sections to one standby when no primary is live', () => {
    expect(taken({ held: ownedRanges([3, undefined], [4, s]), live: [s, t] })).to.equal(
      '0+3 s1: sections without an owner',
    );
  });

  it('drains a primary to the other primaries, or to one standby if there is none', () => {
    const drained = (allocs: Given['allocs']): string =>
      showMoves(
        planDrain(plannerInputOf({ allocs: allocs ?? [], draining: [P], policy, held: ownedRanges([4, p]) })).moves,
      );
    expect(drained([Q, S, T])).to.equal('0+4 p2');
    expect(drained([S, T])).to.equal('0+4 s1');
  });

  it('moves sections from standbys back to primaries only in a forced rebalance', () => {
    const input = plannerInputOf({ allocs: all, policy, held: ownedRanges([5, s], [5, q], [2, t]) });
    expect(planRebalance(input).moves).to.deep.equal([]);
    expect(countsAfter(input.view, planForcedRebalance(input))).to.deep.equal({ p1: 6, p2: 6, s1: 0, s2: 0 });
    const even = plannerInputOf({ allocs: all, policy, held: ownedRanges([5, s], [5, q]) });
    expect(showMoves(planForcedRebalance(even)), 'not one section more than that').to.equal('0+5 p1');
  });

  it('assigns a standby only the sections of failed primaries while any primary is live', () => {
    for (let seed = 0; seed < 300; seed += 1) {
      const random = new SeededRandom(seed);
      const runs = [p, q, s, t, incarnation('p1', 0), undefined];
      const held = ownedRanges(
        ...Array.from({ length: 1 + random.below(8) }, () => [1 + random.below(5), random.pick(runs)] as const),
      );
      const expired = runs.filter((run) => run !== undefined && random.chance(0.4)) as (typeof p)[];
      const input = plannerInputOf({ allocs: all, policy: { ...policy, silentShareMaxPercent: 100 }, held, expired });
      const primariesLive = [p, q].some((run) => !expired.includes(run));
      for (const { firstSection, to } of planAssignment(input).moves) {
        if (!policy.standbys.includes(to.id) || !primariesLive) continue;
        const owned = held.find((each) => firstSection < each.firstSection + each.sectionCount)!;
        expect(['p1', 'p2'], `seed ${seed}`).to.include(owned.ownerId);
      }
    }
  });
});
