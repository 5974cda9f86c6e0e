import { expect } from 'chai';
import { LeaderFinder } from '../../../../src/store/client/retry.js';

describe('LeaderFinder', () => {
  const finder = (start = 0) => new LeaderFinder({ endpoints: ['a:1', 'b:1', 'c:1'], start });

  it('asks the endpoints in turn, from the given one on', () => {
    const leader = finder(1);
    const asked = [1, 2, 3, 4].map(() => {
      const { target } = leader;
      leader.fail(target);
      return target;
    });
    expect(asked).to.deep.equal(['b:1', 'c:1', 'a:1', 'b:1']);
  });

  it('remembers who answered as the leader', () => {
    const leader = finder();
    expect(leader.confirm('c:1', 100)).to.equal(true);
    expect(leader.confirm('c:1', 100)).to.equal(false);
    expect(leader.target).to.equal('c:1');
  });

  it('follows a redirect, also to an address that is not among the endpoints', () => {
    const leader = finder();
    leader.redirect({ from: 'a:1', to: 'x:9', sentAtMs: 0 });
    expect(leader.target).to.equal('x:9');
  });

  it('asks somebody else after a redirect that led nowhere', () => {
    const leader = finder();
    leader.redirect({ from: 'a:1', to: 'x:9', sentAtMs: 0 });
    leader.fail('x:9');
    expect(leader.target).to.equal('b:1');
  });

  it('ignores news about an address that is no longer the target', () => {
    const leader = finder();
    leader.confirm('c:1', 100);
    leader.fail('a:1');
    leader.redirect({ from: 'a:1', to: 'b:1', sentAtMs: 0 });
    expect(leader.target).to.equal('c:1');
  });

  it('stays with a leader that is slow to answer one call and has answered another meanwhile', () => {
    const leader = finder();
    leader.confirm('c:1', 100);
    leader.silent('c:1', 50);
    expect(leader.target).to.equal('c:1');
    leader.silent('c:1', 101);
    expect(leader.target).not.to.equal('c:1');
  });

  it('follows a redirect that came late, as long as no leader has answered since it was asked for', () => {
    const leader = finder();
    leader.silent('a:1', 0);
    leader.silent('b:1', 0);
    expect(leader.target).to.equal('c:1');
    leader.redirect({ from: 'a:1', to: 'b:1', sentAtMs: 0 });
    expect(leader.target).to.equal('b:1');
    leader.confirm('b:1', 100);
    leader.redirect({ from: 'a:1', to: 'c:1', sentAtMs: 50 });
    expect(leader.target).to.equal('b:1');
  });

  it('counts a leader that a redirect named as news when it first answers', () => {
    const leader = finder();
    leader.redirect({ from: 'a:1', to: 'b:1', sentAtMs: 0 });
    expect(leader.confirm('b:1', 100)).to.equal(true);
  });
});
