import { inspect } from 'node:util';
import { expect } from 'chai';
import {
  changedLease,
  changedPolicy,
  type LeaseFlags,
  plainTrafficOf,
  plannedTiming,
  type PolicyFlags,
} from '../../../../src/cli/policy/command.js';
import { leaseText, policyText } from '../../../../src/cli/print/placement-rows.js';
import { parseAllocId } from '../../../../src/model/ids.js';
import { DEFAULT_LEASE_TERMS } from '../../../../src/model/lease.js';
import { DEFAULT_POLICY, type Policy } from '../../../../src/model/policy.js';
import type { Inspection } from '../../../../src/admin/cluster-health.js';

const NO_FLAGS: PolicyFlags = { placement: undefined, standby: undefined, moves: undefined, silentShare: undefined };
const NO_CHANGE: LeaseFlags = { lease: undefined, drift: undefined, margin: undefined };
const STANDBY: Policy = { ...DEFAULT_POLICY, placement: 'primary-standby', standbys: [parseAllocId('c3')] };

describe('policy set', () => {
  const rows: readonly [string, Policy, Partial<PolicyFlags>, Partial<Record<keyof Policy, unknown>>][] = [
    ['keeps settings without a flag', STANDBY, { moves: '64' }, { ...STANDBY, movesInFlightMax: 64 }],
    ['parses --silent-share with a % sign', DEFAULT_POLICY, { silentShare: '30%' }, { silentShareMaxPercent: 30 }],
    ['parses --silent-share without a % sign', DEFAULT_POLICY, { silentShare: '30' }, { silentShareMaxPercent: 30 }],
    ['sets standbys', DEFAULT_POLICY, { placement: 'primary-standby', standby: 'b2, a1' }, { standbys: ['a1', 'b2'] }],
    [
      'clears the standbys when the placement changes to balanced',
      STANDBY,
      { placement: 'balanced' },
      { placement: 'balanced', standbys: [] },
    ],
    ['keeps isPaused', { ...DEFAULT_POLICY, isPaused: true }, { moves: '1' }, { isPaused: true }],
  ];
  for (const [what, before, flags, after] of rows) {
    it(what, () => {
      expect(changedPolicy(before, { ...NO_FLAGS, ...flags })).to.deep.include(after);
    });
  }

  const wrong: readonly [Partial<PolicyFlags>, string][] = [
    [{ placement: 'random' }, "got 'random'"],
    [{ placement: 'primary-standby' }, 'at least one'],
    [{ standby: 'c3' }, 'other placements allow none'],
    [{ moves: 'many' }, "--moves must be a whole number, got 'many'"],
    [{ moves: '0' }, 'got 0'],
    [{ silentShare: '101' }, 'got 101'],
  ];
  for (const [flags, words] of wrong) {
    it(`throws an error containing "${words}" for the invalid flags ${inspect(flags)}`, () => {
      expect(() => changedPolicy(DEFAULT_POLICY, { ...NO_FLAGS, ...flags })).to.throw(words);
    });
  }

  it('formats the policy as one line', () => {
    expect(policyText(DEFAULT_POLICY)).to.equal(
      'placement balanced, not paused, at most 256 sections on their way, brake above 50% silent',
    );
    expect(policyText({ ...STANDBY, isPaused: true, silentShareMaxPercent: 100 })).to.equal(
      'placement primary-standby (standby: c3), PAUSED, at most 256 sections on their way, no brake',
    );
  });
});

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
