import { expect } from 'chai';
import { leading, TestNode, type TestNodeOptions } from '../../harness/fixtures/raft-node.ts';

function following(options: TestNodeOptions = {}): TestNode {
  const node = new TestNode({ ...options, hardState: { term: 1 } });
  node.hear({ from: 2, term: 1, type: 'heartbeat', commitIndex: 0, readRound: 0 });
  node.sent();
  return node;
}

describe('forgetLeader', () => {
  it('clears leaderId on a follower, and keeps its term and vote', () => {
    const node = following();
    node.do((core) => core.forgetLeader());
    const { role, term, leaderId, votedFor } = node.core;
    expect({ role, term, leaderId, votedFor }).to.deep.equal({
      role: 'follower',
      term: 1,
      leaderId: undefined,
      votedFor: undefined,
    });
  });

  it('lets a follower immediately grant a pre-vote that it ignored before', () => {
    const node = following();
    const ask = { from: 3, term: 2, type: 'preVote', lastIndex: 0, lastTerm: 0 } as const;
    node.hear(ask);
    expect(node.sent()).to.deep.equal([]);
    node.do((core) => core.forgetLeader());
    node.hear(ask);
    expect(node.sent('preVoteReply').map(({ granted }) => granted)).to.deep.equal([true]);
  });

  it('is undone by the next heartbeat from the leader', () => {
    const node = following();
    node.do((core) => core.forgetLeader());
    node.hear({ from: 2, term: 1, type: 'heartbeat', commitIndex: 0, readRound: 0 });
    expect(node.core.leaderId).to.equal(2);
  });

  it('has no effect if lease reads are enabled', () => {
    const node = following({ readOnly: 'lease' });
    node.do((core) => core.forgetLeader());
    expect(node.core.leaderId).to.equal(2);
  });

  it('has no effect on a leader', () => {
    const leader = leading();
    leader.do((core) => core.forgetLeader());
    expect([leader.core.role, leader.core.leaderId]).to.deep.equal(['leader', 1]);
  });
});
