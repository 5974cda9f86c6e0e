import { expect } from 'chai';
import type { Move } from '../../../src/arbiter/cluster-view.ts';
import { rebalanceRequest } from '../../../src/arbiter/operator-requests.ts';
import type { PlannerInput } from '../../../src/arbiter/planner-input.ts';
import { planAssignment, planDrain, planRebalance } from '../../../src/arbiter/planner.ts';
import { afterMoves, candidate, type Given, ownedRanges, ownersAfter, plannerInputOf } from './fixture.ts';

const [A, B, C] = [candidate('a'), candidate('b'), candidate('c')];
const [a, b, c] = [A.incarnation, B.incarnation, C.incarnation];
const UIDS = [
  [200, a],
  [200, b],
  [200, c],
] as const;
const EVEN = ownedRanges(...UIDS, [4, c], [4, b], [4, a]);
const inputOf = (given: Given): PlannerInput => plannerInputOf({ allocs: [A, B, C], firstKeySection: 600, ...given });

/** Each AllocSvr's uid sections and key sections after the moves. */
function sharesOf({ view }: PlannerInput, { moves }: { readonly moves: readonly Move[] }): string {
  const owners = ownersAfter(view, moves);
  const pools = [owners.slice(0, 600), owners.slice(600)];
  return ['a', 'b', 'c']
    .map((id) => pools.map((pool) => pool.filter((owner) => owner === id).length).join('+'))
    .join(' ');
}

describe('key sections', () => {
  it('are spread evenly in a new set, independently of uid sections', () => {
    const input = inputOf({ held: ownedRanges([612, undefined]) });
    expect(sharesOf(input, planAssignment(input))).to.equal('200+4 200+4 200+4');
  });

  it('are spread when they are enabled, however uneven the uids are', () => {
    const input = inputOf({ held: ownedRanges([300, a], [300, b], [12, undefined]) });
    expect(sharesOf(input, planAssignment(input))).to.equal('300+4 300+4 0+4');
  });

  it('are spread in a takeover and in a drain', () => {
    const failed = inputOf({ held: EVEN, expired: [c] });
    const draining = inputOf({ held: EVEN, allocs: [A, B], draining: [C] });
    expect(sharesOf(failed, planAssignment(failed))).to.equal('300+6 300+6 0+0');
    expect(sharesOf(draining, planDrain(draining))).to.equal('300+6 300+6 0+0');
  });

  it('are rebalanced even if total section counts are close, and then stay in place', () => {
    const input = inputOf({ held: ownedRanges([200, a], [200, b], [212, c]) });
    const plan = planRebalance(input);
    expect(sharesOf(input, plan)).to.equal('200+4 200+4 200+4');
    expect(planRebalance(afterMoves(input, plan.moves)).moves).to.deep.equal([]);
  });

  it('move as first listed for a rebalance request, even if the load changes', () => {
    const held = ownedRanges(...UIDS, [12, a]);
    const request = rebalanceRequest('');
    const listed = request.all(inputOf({ held }));
    expect(request.next(inputOf({ held, loads: [[600, 900]] })).moves).to.deep.equal(listed);
  });
});
