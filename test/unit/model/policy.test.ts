import { expect } from 'chai';
import { DEFAULT_POLICY, parsePolicy } from '../../../src/model/policy.ts';

describe('parsePolicy', () => {
  it('accepts a valid policy, and sorts and deduplicates standbys', () => {
    expect(parsePolicy(DEFAULT_POLICY)).to.deep.equal(DEFAULT_POLICY);
    expect(
      parsePolicy({ ...DEFAULT_POLICY, placement: 'primary-standby', standbys: ['b', 'a', 'b'] }).standbys,
    ).to.deep.equal(['a', 'b']);
  });

  const rows: readonly (readonly [string, object, string])[] = [
    ['an unknown placement', { placement: 'random' }, "'random'"],
    ['primary-standby without a standby', { placement: 'primary-standby' }, 'at least one'],
    ['a standby with another placement', { standbys: ['a'] }, 'other placements allow none'],
    ['an invalid standby name', { placement: 'primary-standby', standbys: ['a b'] }, "'a b'"],
    ['a movesInFlightMax of 0', { movesInFlightMax: 0 }, 'got 0'],
    ['a silentShareMaxPercent above 100', { silentShareMaxPercent: 101 }, 'got 101'],
  ];
  for (const [what, change, why] of rows)
    it(`refuses ${what}`, () => expect(() => parsePolicy({ ...DEFAULT_POLICY, ...change })).to.throw(why));
});
