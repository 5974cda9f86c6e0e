import { expect } from 'chai';
import { bytesOf, textOf } from '../../harness/fixtures/raft-storage.ts';
import { acknowledge, leading, settled, TestNode, type TestNodeOptions } from '../../harness/fixtures/raft-node.ts';

/** The appends to node 2 in the outbox: after which index, and the texts. */
function toTwo(leader: TestNode): readonly (readonly [previousIndex: number, texts: readonly string[]])[] {
  return leader
    .sent('append')
    .flatMap(({ to, previousIndex, entries }) => (to === 2 ? [[previousIndex, entries.map(textOf)] as const] : []));
}

function proposeAll(leader: TestNode, texts: string): void {
  for (const text of texts) leader.propose(text);
}

function beat(leader: TestNode, from = 2): void {
  leader.hear({ from, term: leader.core.term, type: 'heartbeatReply', readRound: 0 });
}

describe('flow control', () => {
  describe('while the end of the log of a follower is unknown (probe)', () => {
    function probing(options: TestNodeOptions = {}): TestNode {
      const leader = settled(options);
      leader.core.progressOf(2).becomeProbe();
      return leader;
    }

    it('keeps one append in flight, and sends another for each heartbeat reply', () => {
      const leader = probing();
      proposeAll(leader, 'abc');
      expect([toTwo(leader), leader.core.progressOf(2).isPaused]).to.deep.equal([[[1, ['a']]], true]);
      for (let round = 0; round < 3; round += 1) {
        beat(leader);
        expect(toTwo(leader)).to.deep.equal([[1, ['a', 'b', 'c']]]);
      }
    });

    it('keeps sending heartbeats', () => {
      const leader = probing();
      leader.propose('a');
      leader.sent();
      leader.tick(3);
      expect(leader.sent('heartbeat').filter(({ to }) => to === 2)).to.have.length(3);
    });

    it('switches to replicate on an acknowledgement', () => {
      const leader = probing();
      proposeAll(leader, 'ab');
      leader.sent();
      acknowledge(leader, { from: 2, index: 2 });
      expect([leader.core.progressOf(2).state, toTwo(leader)]).to.deep.equal(['replicate', [[2, ['b']]]]);
    });

    it('switches to replicate on an acknowledgement of the current match index', () => {
      const leader = probing();
      acknowledge(leader, { from: 2, index: 1 });
      expect(leader.core.progressOf(2).state).to.equal('replicate');
    });
  });

  describe('in the pipeline (replicate)', () => {
    it('sends appends without waiting for replies, and advances next beyond match', () => {
      const leader = settled();
      proposeAll(leader, 'abc');
      expect([toTwo(leader).length, leader.core.progressOf(2).next, leader.core.progressOf(2).match]).to.deep.equal([
        3, 5, 1,
      ]);
    });

    it('reportUnreachable switches to probe and resends the entries after match', () => {
      const leader = settled();
      proposeAll(leader, 'abc');
      leader.sent();
      leader.do((core) => core.reportUnreachable(2));
      const { state, next, inflightCount } = leader.core.progressOf(2);
      expect({ state, next, inflightCount }).to.deep.equal({ state: 'probe', next: 2, inflightCount: 0 });
      beat(leader);
      expect(toTwo(leader)).to.deep.equal([[1, ['a', 'b', 'c']]]);
    });

    it('reportUnreachable is ignored for a non-member or on a follower', () => {
      const leader = settled();
      leader.do((core) => core.reportUnreachable(99));
      const node = new TestNode();
      node.do((core) => core.reportUnreachable(2));
      expect([leader.core.progressOf(3).state, node.core.hasReady]).to.deep.equal(['replicate', false]);
    });

    it('an acknowledgement frees all appends up to it', () => {
      const leader = settled({ maxInflightMessages: 3 });
      proposeAll(leader, 'abcde');
      expect([leader.core.progressOf(2).isFull, leader.core.progressOf(2).inflightCount]).to.deep.equal([true, 3]);
      leader.sent();
      acknowledge(leader, { from: 2, index: 3 });
      expect([toTwo(leader), leader.core.progressOf(2).inflightCount]).to.deep.equal([[[4, ['d', 'e']]], 2]);
    });

    it('a stale acknowledgement frees nothing', () => {
      const leader = settled({ maxInflightMessages: 2 });
      proposeAll(leader, 'abc');
      acknowledge(leader, { from: 2, index: 2 });
      leader.sent();
      for (const index of [1, 2]) acknowledge(leader, { from: 2, index });
      expect([leader.core.progressOf(2).inflightCount, toTwo(leader)]).to.deep.equal([2, []]);
    });

    it('sends one empty append per heartbeat reply while the pipeline is full', () => {
      const leader = settled({ maxInflightMessages: 1 });
      proposeAll(leader, 'ab');
      leader.sent();
      for (let round = 0; round < 3; round += 1) {
        beat(leader);
        expect(toTwo(leader)).to.deep.equal([[2, []]]);
        expect(leader.core.progressOf(2).isPaused).to.equal(true);
      }
    });

    it('maxInflightBytes limits the appends in flight, and 0 disables the limit', () => {
      const bounded = settled({ maxInflightBytes: 2 });
      proposeAll(bounded, 'abcd');
      expect(toTwo(bounded).map(([, texts]) => texts)).to.deep.equal([['a'], ['b']]);
      const unbounded = settled({ maxInflightBytes: 0 });
      proposeAll(unbounded, 'abcd');
      expect(toTwo(unbounded)).to.have.length(4);
    });
  });

  it('sends one entry per append if maxAppendBytes is 0', () => {
    const leader = settled({ maxAppendBytes: 0 });
    leader.propose('a', 'b', 'c');
    for (const index of [2, 3]) acknowledge(leader, { from: 2, index });
    expect(toTwo(leader).filter(([, texts]) => texts.length > 0)).to.deep.equal([
      [1, ['a']],
      [2, ['b']],
      [3, ['c']],
    ]);
  });

  describe('maxUncommittedBytes', () => {
    const command = 'x'.repeat(10);

    it('counts command bytes, and always accepts empty entries', () => {
      const leader = leading({ maxUncommittedBytes: 20 });
      expect([1, 2, 3].map(() => leader.propose(command).type)).to.deep.equal(['accepted', 'accepted', 'refused']);
      expect(leader.do((core) => core.propose([{ type: 'normal', data: new Uint8Array() }])).type).to.equal('accepted');
      expect(leader.core.uncommittedBytes).to.equal(20);
    });

    it('rejects a whole batch that exceeds the limit, appending none of it', () => {
      const leader = leading({ maxUncommittedBytes: 20 });
      leader.propose(command);
      expect([leader.propose(command, command).type, leader.core.log.lastIndex]).to.deep.equal(['refused', 2]);
    });

    it('releases bytes when entries are applied, and never counts below 0', () => {
      const leader = leading({ maxUncommittedBytes: 20, terms: [1], hardState: { term: 1 } });
      leader.propose(command);
      // Entry 1 was found, not proposed here: its three bytes were never counted.
      acknowledge(leader, { from: 2 });
      expect([leader.core.uncommittedBytes, leader.appliedTexts.length]).to.deep.equal([0, 2]);
    });

    it('returns proposalDropped for a forwarded proposal beyond the limit', () => {
      const leader = leading({ maxUncommittedBytes: 20 });
      const forwarded = {
        from: 2,
        term: 0,
        type: 'propose',
        entries: [{ type: 'normal', data: bytesOf(command) }],
      } as const;
      const outcomes = [1, 2, 3].map(() => {
        leader.hear(forwarded);
        return leader.stepped;
      });
      expect(outcomes).to.deep.equal(['stepped', 'stepped', 'proposalDropped']);
    });
  });

  describe('maxApplyBytes', () => {
    it('limits the entries that takeReady returns until earlier ones are applied', () => {
      const { core } = new TestNode({ terms: [1, 1, 1, 1], hardState: { commitIndex: 4 }, maxApplyBytes: 22 });
      const first = core.takeReady().apply;
      expect([first.length, core.hasReady]).to.deep.equal([2, false]);
      core.applied(first.slice(0, 1));
      const second = core.takeReady().apply;
      expect([second.map(({ index }) => index), core.hasReady]).to.deep.equal([[3], false]);
      core.applied([...first.slice(1), ...second]);
      expect(core.takeReady().apply.map(({ index }) => index)).to.deep.equal([4]);
    });
  });

  describe('forwardsProposals', () => {
    it('forwards to the leader with the original sender, and refuses if no leader is known', () => {
      const node = new TestNode({ id: 2, hardState: { term: 1 }, forwardsProposals: true });
      expect(node.propose('a')).to.deep.equal({ type: 'refused', why: 'notLeader' });
      node.hear({ from: 1, term: 1, type: 'heartbeat', commitIndex: 0, readRound: 0 });
      node.sent();
      expect(node.propose('a')).to.deep.equal({ type: 'forwarded', to: 1 });
      node.hear({ from: 3, term: 0, type: 'propose', entries: [{ type: 'normal', data: bytesOf('b') }] });
      expect(
        node.sent('propose').map(({ from, to, term, entries }) => [from, to, term, textOf(entries[0]!)]),
      ).to.deep.equal([
        [2, 1, 0, 'a'],
        [3, 1, 0, 'b'],
      ]);
    });

    it('is off by default, so a follower drops a forwarded proposal', () => {
      const node = new TestNode({ id: 2, hardState: { term: 1 } });
      node.hear({ from: 1, term: 1, type: 'heartbeat', commitIndex: 0, readRound: 0 });
      node.hear({ from: 3, term: 0, type: 'propose', entries: [{ type: 'normal', data: bytesOf('b') }] });
      expect([node.stepped, node.sent('propose')]).to.deep.equal(['proposalDropped', []]);
    });
  });
});
