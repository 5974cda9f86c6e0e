import { inspect } from 'node:util';
import { expect } from 'chai';
import { changedPolicy, type PolicyFlags } from '../../../../src/cli/policy/command.ts';
import { policyText } from '../../../../src/cli/print/placement-rows.ts';
import { parseAllocId } from '../../../../src/model/ids.ts';
import { DEFAULT_POLICY, type Policy } from '../../../../src/model/policy.ts';

const NO_FLAGS: PolicyFlags = { placement: undefined, standby: undefined, moves: undefined, silentShare: undefined };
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
