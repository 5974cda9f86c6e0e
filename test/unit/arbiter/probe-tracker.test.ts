import { expect } from 'chai';
import { AVOIDED_FOR_MS, ProbeTracker, UNREACHABLE_AFTER_MS } from '../../../src/arbiter/probe-tracker.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { candidate, ownedRanges, plannerInputOf } from './fixture.ts';

const [owner, first, second] = [candidate('a1'), candidate('a2'), candidate('a3')];
const allocs = [owner, first, second];
const addresses = new Map(allocs.map(({ id, incarnation }) => [incarnation, `${id}:1`]));
const LONG_MS = UNREACHABLE_AFTER_MS;

describe('ProbeTracker', () => {
  let tracker: ProbeTracker;

  /** Renews all leases and returns the ids that count as draining. `failingMs` has the standbys' probes of a1. */
  function avoidedAt(
    nowMs: number,
    { failingMs = [LONG_MS, LONG_MS], standbysFailingMs = 0, callCount = 0n, given = {} } = {},
  ) {
    const results = ['a2:1', 'a3:1'].map((address) => ({ address, failingMs: standbysFailingMs }));
    tracker.exchange(owner.incarnation, { callCount, results }, nowMs);
    for (const [at, { incarnation }] of [first, second].entries()) {
      const ofOwner = failingMs.slice(at, at + 1).map((ms) => ({ address: 'a1:1', failingMs: ms }));
      tracker.exchange(incarnation, { callCount: 0n, results: [...results, ...ofOwner] }, nowMs);
    }
    const input = plannerInputOf({ held: ownedRanges([4, owner.incarnation]), allocs, addresses, ...given });
    return tracker.apply(input, nowMs).view.draining.map(({ id }) => id);
  }

  beforeEach(() => {
    tracker = new ProbeTracker();
    avoidedAt(0, { failingMs: [0, 0] });
  });

  it('drains an owner only when all its probers have failed for long enough', () => {
    expect(avoidedAt(LONG_MS, { failingMs: [LONG_MS, LONG_MS - 1] })).to.deep.equal([]);
    expect(avoidedAt(LONG_MS)).to.deep.equal(['a1']);
  });

  it('keeps an owner that one prober has never reached', () => {
    expect(avoidedAt(LONG_MS, { failingMs: [LONG_MS] })).to.deep.equal([]);
  });

  it('keeps an owner until it has received no call for long enough', () => {
    expect(avoidedAt(LONG_MS, { callCount: 1n })).to.deep.equal([]);
    expect(avoidedAt(2 * LONG_MS, { callCount: 1n })).to.deep.equal(['a1']);
  });

  it('keeps an owner if no successor is reachable', () => {
    expect(avoidedAt(LONG_MS, { standbysFailingMs: 1 })).to.deep.equal([]);
  });

  it('keeps an owner while the arbiter is paused', () => {
    expect(avoidedAt(LONG_MS, { given: { policy: { ...DEFAULT_POLICY, isPaused: true } } })).to.deep.equal([]);
  });

  it('avoids a former owner until it has been reachable for a minute', () => {
    avoidedAt(LONG_MS);
    const recovered = { failingMs: [0, 0], given: { held: ownedRanges([4, first.incarnation]) } };
    expect(avoidedAt(LONG_MS + AVOIDED_FOR_MS - 1, recovered)).to.deep.equal(['a1']);
    expect(avoidedAt(LONG_MS + AVOIDED_FOR_MS, recovered)).to.deep.equal([]);
  });

  it('orders a release only while the successor renews on time', () => {
    const held = ownedRanges([4, owner.incarnation, first.incarnation]);
    const orders = [[], [first.incarnation]].map((silent) => {
      avoidedAt(LONG_MS, { given: { held, silent } });
      return tracker.exchange(owner.incarnation, { callCount: 0n, results: [] }, LONG_MS).mustRelease;
    });
    expect(orders).to.deep.equal([true, false]);
  });
});
