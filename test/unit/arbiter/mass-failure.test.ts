import { expect } from 'chai';
import { detectMassFailure, showMassFailure } from '../../../src/arbiter/liveness.ts';
import { nextStep } from '../../../src/arbiter/planner.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { candidate, type Given, ownedRanges, plannerInputOf } from './fixture.ts';

const all = [candidate('a1'), candidate('a2'), candidate('a3'), candidate('a4')];
const [A, B, C, D] = all as [(typeof all)[0], (typeof all)[0], (typeof all)[0], (typeof all)[0]];
const [a, b, c, d] = [A.incarnation, B.incarnation, C.incarnation, D.incarnation];
const held = ownedRanges([4, a], [4, b], [4, c], [4, d]);
const policy = DEFAULT_POLICY;

const silentIn = (given: Given): readonly string[] =>
  detectMassFailure(plannerInputOf({ policy, ...given }))?.silent ?? [];

describe('arbiter: mass failure', () => {
  it('is detected above silentShareMaxPercent, and lists the silent AllocSvrs', () => {
    const massFailure = detectMassFailure(plannerInputOf({ held, allocs: all, policy, expired: [a, b, c] }));
    expect(massFailure).to.deep.equal({ silent: ['a1', 'a2', 'a3'], totalCount: 4 });
    expect(showMassFailure(massFailure!)).to.equal(
      '3 of 4 AllocSvrs are silent (a1, a2, a3): the fault may be on this side, so nothing is taken from them',
    );
    const names = Array.from({ length: 7 }, (_, index) => candidate(`b${index}`).id);
    expect(showMassFailure({ silent: names, totalCount: 9 })).to.include('(b0, b1, b2, b3, b4 and 2 more)');
  });

  it('is not detected if exactly half of the AllocSvrs, or only one, are silent', () => {
    expect(silentIn({ held, allocs: all, expired: [a, b] })).to.deep.equal([]);
    expect(silentIn({ held: ownedRanges([4, a], [4, b]), allocs: [A, B], expired: [a] })).to.deep.equal([]);
    expect(silentIn({ held: ownedRanges([4, a]), allocs: [A], expired: [a] })).to.deep.equal([]);
  });

  it('counts every AllocSvr that missed renewals as soon as the first lease expires', () => {
    expect(
      silentIn({ held, allocs: all, live: all.map(({ incarnation: run }) => run), silent: [a, b, c], expired: [a] }),
    ).to.deep.equal(['a1', 'a2', 'a3']);
    expect(silentIn({ held, allocs: all, silent: [a, b, c], expired: [] }), 'no lease is over yet').to.deep.equal([]);
  });

  it('counts silent AllocSvrs without sections only if they were recently live', () => {
    const moved = ownedRanges([8, c], [8, d]);
    expect(silentIn({ held: moved, allocs: all, expired: [c], silent: [a, b, c] })).to.deep.equal(['a1', 'a2', 'a3']);
    expect(silentIn({ held: moved, allocs: all, expired: [c], silent: [a, b, c], recentlyLive: [c, d] })).to.deep.equal(
      [],
    );
  });

  it('does not count AllocSvrs that exited, restarted, drained or were removed', () => {
    expect(silentIn({ held, allocs: all, expired: [a, b, c], dead: new Set([a, b]) })).to.deep.equal([]);
    const newer = [candidate('a1', 2), candidate('a2', 2), candidate('a3', 2), D];
    expect(silentIn({ held, allocs: newer, expired: [a, b, c] })).to.deep.equal([]);
    expect(
      silentIn({ held: ownedRanges([4, c], [4, d]), allocs: [C, D], draining: [A, B], live: [d], expired: [c] }),
    ).to.deep.equal([]);
    expect(silentIn({ held, allocs: [D], expired: [a, b, c] })).to.deep.equal([]);
  });

  it('is not detected while the silent share is at or below silentShareMaxPercent', () => {
    expect(
      silentIn({
        held,
        allocs: all,
        policy: { ...policy, silentShareMaxPercent: 100 },
        expired: [a, b, c, d],
        live: [],
      }),
    ).to.deep.equal([]);
    expect(
      silentIn({ held, allocs: all, policy: { ...policy, silentShareMaxPercent: 75 }, expired: [a, b, c] }),
    ).to.deep.equal([]);
    expect(silentIn({ held, allocs: all, expired: [a, b], silent: [a, b], live: [c, d] })).to.deep.equal([]);
  });

  it('blocks takeovers and moves, but not the assignment of unowned sections', () => {
    const braking = { allocs: all, policy, expired: [a, b, c], live: [d] };
    const step = (given: Given) => nextStep(plannerInputOf(given), { isQuiet: true, isStuck: false });
    expect(step({ ...braking, held })).to.deep.include({ step: { kind: 'none', hasMore: false } });
    expect(step({ ...braking, held }).blockedBy).to.match(/^3 of 4/);
    const orphan = step({ ...braking, held: [...held, ...ownedRanges([16, d], [2, undefined]).slice(1)] });
    expect([orphan.step.kind, orphan.blockedBy?.slice(0, 6)]).to.deep.equal(['assign', '3 of 4']);
  });
});
