import { expect } from 'chai';
import { changedLease, type LeaseFlags, plainTrafficOf, plannedTiming } from '../../../../src/cli/lease/command.ts';
import { leaseText } from '../../../../src/cli/print/placement-rows.ts';
import { DEFAULT_LEASE_TERMS } from '../../../../src/model/lease.ts';
import type { Inspection } from '../../../../src/admin/cluster-health.ts';

const NO_CHANGE: LeaseFlags = { lease: undefined, drift: undefined, margin: undefined };

describe('lease set', () => {
  it('keeps the lease terms for which no flag is given', () => {
    expect(changedLease(DEFAULT_LEASE_TERMS, { ...NO_CHANGE, lease: '5s' })).to.deep.equal({
      ...DEFAULT_LEASE_TERMS,
      leaseMs: 5000,
    });
    expect(changedLease(DEFAULT_LEASE_TERMS, { ...NO_CHANGE, drift: '2%', margin: '200ms' })).to.include({
      driftPpm: 20_000,
      marginMs: 200,
    });
  });

  it('rejects an out-of-range --lease or --drift, and a duration without a unit', () => {
    expect(() => changedLease(DEFAULT_LEASE_TERMS, { ...NO_CHANGE, lease: '5' })).to.throw("got '5'");
    expect(() => changedLease(DEFAULT_LEASE_TERMS, { ...NO_CHANGE, lease: '1h' })).to.throw('got 3600000ms');
    expect(() => changedLease(DEFAULT_LEASE_TERMS, { ...NO_CHANGE, drift: '50%' })).to.throw('got 500000');
  });

  it('formats the lease terms and the resulting lease wait as one line', () => {
    expect(leaseText({ ...DEFAULT_LEASE_TERMS, waitMs: 3184 })).to.equal(
      'lease 2600ms, drift 8.5%, margin 100ms: a silent AllocSvr is waited for 3184ms',
    );
  });
});

describe('lease set --write-timeout', () => {
  it('plans a transition period while the new timeout is below the one that readers still use', () => {
    const timing = (writeTimeoutMs: number) => ({ lease: { ...DEFAULT_LEASE_TERMS, waitMs: 3_184 }, writeTimeoutMs });
    const lowered = plannedTiming(timing(10_000), timing(1_000));
    expect(lowered.lowering).to.deep.equal({ fromMs: 10_000, leftMs: 3_184 + 11_958 });
    expect([5_000, 10_000].map((ms) => plannedTiming(lowered, timing(ms)).lowering?.fromMs)).to.deep.equal([
      10_000,
      undefined,
    ]);
  });

  it("reports each AllocSvr's count of plain numbers, or why it is unknown", () => {
    const inspection = (uptimeMs: bigint, plainCount: bigint) => {
      const status = { uptimeMs, role: { $case: 'alloc', value: { plainCount } } };
      const answers = [{ address: 'a', status }, { address: 'c' }];
      return {
        table: { allocs: answers.map(({ address }) => ({ id: address, address })) },
        answers,
      } as unknown as Inspection;
    };
    expect(plainTrafficOf(inspection(60_000n, 10n), inspection(60_500n, 17n))).to.deep.equal([
      'a: 7 plain numbers in the last 500ms, and 17 since its start 1m0s ago',
      'c: its plain numbers are unknown, because it did not answer twice',
    ]);
  });
});
