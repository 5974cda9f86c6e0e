import { expect } from 'chai';
import { SITUATIONS } from '../situations.ts';
import { neverReached } from '../tally.ts';

describe('neverReached', () => {
  it('returns the situations that never occurred, or an empty list if all did', () => {
    const all = new Map(SITUATIONS.map((name) => [name, 1]));
    expect(neverReached(all)).to.deep.equal([]);
    all.delete('fault.oldCopy');
    expect(neverReached(all)).to.deep.equal(['fault.oldCopy']);
  });
});
