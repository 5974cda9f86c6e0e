import { expect } from 'chai';
import { LeaderFinder } from '../../../../src/store/client/retry.ts';

describe('LeaderFinder', () => {
  const finder = (start = 0) => new LeaderFinder({ endpoints: ['a:1', 'b:1', 'c:1'], start });

  it('rotates through the endpoints on failure, beginning at start', () => {
    const leader = finder(1);
    const asked = [1, 2, 3, 4].map(() => {
      const { target } = leader;
      leader.fail(target);
      return target;
    });
    expect(asked).to.deep.equal(['b:1', 'c:1', 'a:1', 'b:1']);
  });

  it('confirm sets the target, and returns true only for a new leader', () => {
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

  it('tries the next endpoint if the target of a redirect fails', () => {
    const leader = finder();
    leader.redirect({ from: 'a:1', to: 'x:9', sentAtMs: 0 });
    leader.fail('x:9');
    expect(leader.target).to.equal('b:1');
  });

  it('ignores a failure or stale redirect from an address that is no longer the target', () => {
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

  it('follows a late redirect unless a leader was confirmed after the request was sent', () => {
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

  it('confirm returns true for the first reply from the target of a redirect', () => {
    const leader = finder();
    leader.redirect({ from: 'a:1', to: 'b:1', sentAtMs: 0 });
    expect(leader.confirm('b:1', 100)).to.equal(true);
  });
});
