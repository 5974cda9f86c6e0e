import { expect } from 'chai';
import { nextStep, previewStep } from '../../../src/arbiter/planner.ts';
import { REASONS } from '../../../src/arbiter/reasons.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { candidate, type Given, ownedRanges, movedBy, plannerInputOf, showMoves } from './fixture.ts';

const [A, B, C, D] = [candidate('a1'), candidate('a2'), candidate('a3'), candidate('a4')];
const [a, b, c, d] = [A.incarnation, B.incarnation, C.incarnation, D.incarnation];

function sayStep(given: Given, { isQuiet = true, isStuck = false } = {}): string {
  const { step, blockedBy } = nextStep(plannerInputOf(given), { isQuiet, isStuck });
  if (step.kind !== 'none')
    expect(step.reason.indexOf(REASONS[step.cause]), 'the reason opens with its cause').to.equal(0);
  const what = step.kind === 'none' ? 'none' : `${step.kind} ${showMoves(step.moves)}: ${step.reason}`;
  return blockedBy === undefined ? what : `${what} (held: ${blockedBy})`;
}

describe('nextStep', () => {
  it('reassigns the sections of an incarnation reported dead before it rebalances', () => {
    const held = ownedRanges([4, a], [40, b], [4, c]);
    expect(sayStep({ held, allocs: [B, C], expired: [a], dead: new Set([a]) })).to.equal(
      'assign 0+4 a3: reported dead: a1',
    );
  });

  it('moves all sections of a draining AllocSvr to the others in one plan', () => {
    const policy = { ...DEFAULT_POLICY, movesInFlightMax: 6 };
    const given = { held: ownedRanges([10, a], [10, b], [10, c]), allocs: [B, C], draining: [A], policy };
    expect(sayStep(given)).to.equal('planMove 0+5 a2 5+5 a3: draining: a1');
    const committed = ownedRanges([3, a, b], [3, c], [4, a], [10, b], [10, c]);
    expect(sayStep({ ...given, held: committed }, { isQuiet: false }), 'what came to it meanwhile follows').to.match(
      /^planMove 6\+.*: draining: a1$/,
    );
    expect(sayStep({ ...given, held: ownedRanges([10, a, b], [10, b], [10, c]) }), 'all is on its way').to.equal(
      'none',
    );
  });

  it('rebalances only after all sections of a draining AllocSvr are moving', () => {
    const given = { allocs: [B, C], draining: [A], policy: DEFAULT_POLICY };
    expect(sayStep({ ...given, held: ownedRanges([1, a], [20, b]) })).to.equal('planMove 0+1 a3: draining: a1');
    expect(sayStep({ ...given, held: ownedRanges([1, a, c], [20, b]) })).to.equal('planMove 12+9 a3: spread evenly');
  });

  it('plans no drain without a target, or while the draining AllocSvr is silent', () => {
    expect(sayStep({ held: ownedRanges([10, a]), allocs: [], draining: [A] })).to.equal('none');
    expect(sayStep({ held: ownedRanges([10, a]), allocs: [B], draining: [A], live: [b] })).to.equal('none');
  });

  it('cancels a move if its target is gone or expired, but not if it has just not renewed yet', () => {
    const gone = candidate('a9').incarnation;
    expect(sayStep({ held: ownedRanges([4, a, gone], [4, b]), allocs: [A, B] })).to.equal(
      'planMove 0+4 a1: called off: whom the sections were to go to is lost',
    );
    expect(
      sayStep({ held: ownedRanges([4, a, c], [4, b]), allocs: [A, B, C], live: [a, b] }, { isQuiet: false }),
      'a new leader has not heard it yet',
    ).to.equal('none');
    expect(sayStep({ held: ownedRanges([4, a, c], [4, b]), allocs: [A, B, C], live: [a, b], expired: [c] })).to.match(
      /^planMove 0\+4 a1: called off/,
    );
  });

  it('redirects a move from a draining AllocSvr if its target is gone', () => {
    const gone = candidate('a9').incarnation;
    expect(sayStep({ held: ownedRanges([4, a, gone], [4, b]), allocs: [B], draining: [A] })).to.equal(
      'planMove 0+4 a2: draining: a1',
    );
  });

  it('cancels planned moves when isStuck is set', () => {
    const given = { held: ownedRanges([4, a, b], [4, b]), allocs: [A, B] };
    expect(sayStep(given, { isQuiet: false })).to.equal('none');
    expect(sayStep(given, { isStuck: true })).to.equal('planMove 0+4 a1: called off: planned moves do not get on');
  });

  it('rebalances only when isQuiet is set', () => {
    const given = { held: ownedRanges([10, a]), allocs: [A, B] };
    expect(sayStep(given, { isQuiet: false })).to.equal('none');
    expect(sayStep(given)).to.equal('planMove 5+5 a2: spread evenly');
  });

  it('returns no step while paused, not even a takeover, although previewStep() shows it', () => {
    const policy = { ...DEFAULT_POLICY, isPaused: true };
    const given = { held: ownedRanges([4, a], [4, b]), allocs: [A, B], policy, expired: [a] };
    expect(sayStep(given)).to.equal('none (held: paused by an operator)');
    const { step, blockedBy } = previewStep(plannerInputOf(given));
    expect([step.kind, blockedBy]).to.deep.equal(['assign', 'paused by an operator']);
  });

  it('covers each section at most once, and gives none to a dead, draining or silent AllocSvr', () => {
    for (let seed = 0; seed < 500; seed += 1) {
      const random = new SeededRandom(seed);
      const all = [A, B, C, D];
      const draining = all.filter(() => random.chance(0.2));
      const allocs = all.filter((each) => !draining.includes(each));
      const expired = [a, b, c, d].filter(() => random.chance(0.2));
      const dead = new Set(expired.filter(() => random.chance(0.5)));
      const live = [a, b, c, d].filter((run) => !expired.includes(run) && random.chance(0.9));
      const owners = [a, b, c, d, undefined];
      const held = ownedRanges(
        ...Array.from({ length: 1 + random.below(12) }, () => {
          const owner = random.pick(owners);
          const next = owner !== undefined && random.chance(0.3) ? random.pick([a, b, c, d]) : undefined;
          return next === undefined
            ? ([1 + random.below(9), owner] as const)
            : ([1 + random.below(9), owner, next] as const);
        }),
      );
      const policy = { ...DEFAULT_POLICY, movesInFlightMax: 1 + random.below(30) };
      const notDead = allocs.filter(({ incarnation: run }) => !dead.has(run));
      const input = plannerInputOf({ held, allocs: notDead, draining, expired, dead, live, policy });
      const { step } = nextStep(input, { isQuiet: true, isStuck: random.chance(0.1) });
      if (step.kind === 'none') continue;
      const sections = movedBy(step.moves);
      expect(new Set(sections).size, `seed ${seed}`).to.equal(sections.length);
      for (const { to } of step.moves) {
        expect(live, `seed ${seed}`).to.include(to.incarnation);
        expect(
          notDead.map(({ id }) => id),
          `seed ${seed}`,
        ).to.include(to.id);
      }
      const under = held.reduce((sum, { next, sectionCount }) => sum + (next === undefined ? 0 : sectionCount), 0);
      if (step.kind === 'planMove' && !step.reason.startsWith('called off') && !step.reason.startsWith('draining'))
        expect(sections.length, `seed ${seed}: ${under} before`).to.be.at.most(policy.movesInFlightMax);
    }
  });
});
