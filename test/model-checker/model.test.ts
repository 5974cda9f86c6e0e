import { expect } from 'chai';
import { violation } from '../harness/violation.ts';
import { type Bounds, leaseTermsOf, SMALL, waitTicksOf } from './bounds.ts';
import { CEILING_MUTANTS, ceilingBoundsOf, type CeilingMutant, exploreCeilings } from './ceilings.ts';
import { explore } from './explore.ts';
import { boundsOf, MUTANTS, withoutOf } from './mutants.ts';

/** These scopes are small enough for every test run. `node test/model-checker/main.ts` explores the large ones. */
const SCOPES: Readonly<Record<string, Partial<Bounds>>> = {
  'leases and takeovers': {},
  'two sections that share leases': { sections: 2, epochs: 2 },
  'every stage of a renewal, two leaders, processes that stop in the middle of a call': {
    isFine: true,
    pauses: true,
    terms: 2,
    epochs: 2,
  },
  'counter handoffs': { moves: 1, epochs: 2 },
  'a process that crashes': { crashes: 1, epochs: 2 },
};

describe('the protocol of leases, epochs and hand-offs, in every order within small bounds', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  for (const [name, bounds] of Object.entries(SCOPES)) {
    it(`is safe and can always recover: ${name}`, () => {
      const found = explore({ bounds: { ...SMALL, ...bounds }, recoverEvery: 10 });
      expect(found.violation, violation('the model breaks an invariant')).to.equal(undefined);
      expect(found.isWhole).to.equal(true);
      expect(found.stuckCount).to.equal(0);
      expect(found.stateCount).to.be.greaterThan(1_000);
      expect(found.recoveredCount).to.be.greaterThan(100);
    });
  }

  for (const mutant of MUTANTS) {
    it(`violates a guarantee when ${withoutOf(mutant)}`, () => {
      const found = explore({ bounds: boundsOf(mutant), mutant });
      expect(found.violation?.what).to.match(/^[0-4]\. /);
      expect(found.violation?.trace).to.have.length.greaterThan(1);
    });
  }

  it('stops exploring at statesMax and returns isWhole: false', () => {
    const found = explore({ bounds: SMALL, statesMax: 100, recoverEvery: 1_000 });
    expect(found).to.include({ isWhole: false, violation: undefined });
  });

  it('waitTicksOf returns the lease plus the skew', () => {
    for (const [lease, skew] of [
      [1, 1],
      [2, 3],
      [3, 2],
    ] as const)
      expect(waitTicksOf(leaseTermsOf({ lease, skew, leaseChanges: 0 }))).to.equal(lease + skew);
  });
});

describe('own ceilings of keys, in every order within small bounds', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  it('never repeat a number through folds, lost replies, handoffs, crashes and restores', () => {
    const found = exploreCeilings({ slots: 2, epochs: 2, seqMax: 2, restores: true });
    expect(found.violation, violation('the model breaks an invariant')).to.equal(undefined);
    expect(found.stateCount).to.be.greaterThan(1_000);
  });

  for (const [mutant, without] of Object.entries(CEILING_MUTANTS)) {
    it(`break a guarantee when ${without}`, () => {
      expect(
        exploreCeilings(ceilingBoundsOf(mutant as CeilingMutant), mutant as CeilingMutant).violation?.what,
      ).to.match(/^[02R]\. /);
    });
  }
});
