import { expect } from 'chai';
import { appendRange } from '../../../src/model/window.ts';

describe('appendRange', () => {
  type Run = { readonly firstSection: number; readonly sectionCount: number; readonly owner: string };
  const lay = (...runs: readonly Run[]): Run[] => {
    const laid: Run[] = [];
    for (const run of runs) appendRange(laid, run, (one, other) => one.owner === other.owner);
    return laid;
  };

  it('merges adjacent ranges with the same owner', () => {
    expect(
      lay({ firstSection: 0, sectionCount: 2, owner: 'a' }, { firstSection: 2, sectionCount: 3, owner: 'a' }),
    ).to.deep.equal([{ firstSection: 0, sectionCount: 5, owner: 'a' }]);
  });

  it('does not merge ranges that have different owners or are not adjacent', () => {
    const differing = [
      { firstSection: 0, sectionCount: 2, owner: 'a' },
      { firstSection: 2, sectionCount: 1, owner: 'b' },
      { firstSection: 4, sectionCount: 1, owner: 'b' },
    ];
    expect(lay(...differing)).to.deep.equal(differing);
  });
});
