import { expect } from 'chai';
import { updatedEndpoints } from '../../../../src/cli/member/outdated-contexts.ts';

describe('the endpoints of a context after a change of members', () => {
  const before = ['a:1', 'b:1', 'c:1'].map((address) => ({ address }));

  for (const [title, saved, change, expected] of [
    ['gain an added member', 'a:1,b:1,c:1', { added: 'd:1' }, 'a:1,b:1,c:1,d:1'],
    ['lose a removed member', 'a:1, b:1, c:1', { removed: 'b:1' }, 'a:1,c:1'],
    ['follow a replacement, and keep others', 'x:1,b:1', { removed: 'b:1', added: 'd:1' }, 'x:1,a:1,c:1,d:1'],
    ['are not left empty', 'b:1', { removed: 'b:1' }, 'a:1,c:1'],
    ['stay if they never named the removed member', 'a:1', { removed: 'b:1' }, undefined],
    ['stay if they name the new member already', 'a:1,d:1', { added: 'd:1' }, undefined],
    ['stay if a member is replaced at its address', 'a:1,b:1', { removed: 'b:1', added: 'b:1' }, undefined],
    ['stay if they belong to another cluster', 'x:1,y:1', { added: 'd:1' }, undefined],
  ] as const) {
    it(title, () => {
      expect(updatedEndpoints(saved, { before, ...change })).to.equal(expected);
    });
  }
});
