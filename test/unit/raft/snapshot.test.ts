import { expect } from 'chai';
import { LogLostError } from '../../../src/raft/log.ts';
import type { ConfState, Snapshot } from '../../../src/raft/types.ts';
import { Cluster } from '../../harness/fixtures/raft-cluster.ts';
import {
  acknowledge,
  type Heard,
  leading,
  membersOf,
  settled,
  snapshotAt,
  TestNode,
  type TestNodeOptions,
} from '../../harness/fixtures/raft-node.ts';

const MEMBERS = membersOf({ voters: [1, 2, 3] });

function install(
  index: number,
  { term = 4, confState = MEMBERS }: { term?: number; confState?: ConfState } = {},
): Heard {
  return { from: 2, term: 4, type: 'snapshot', snapshot: snapshotAt({ index, term }, confState) };
}

function following(options: TestNodeOptions = {}): TestNode {
  const node = new TestNode({ ...options, hardState: { term: 4, ...options.hardState } });
  node.hear({ from: 2, term: 4, type: 'heartbeat', commitIndex: 0, readRound: 0 });
  node.sent();
  return node;
}

/** A leader of term 2 whose log begins after entry 11 (Raft 7); its followers 2 and 3 have answered nothing yet. */
function compacted(options: TestNodeOptions = {}): TestNode {
  return leading({ start: { index: 11, term: 1 }, terms: [1], ...options });
}

/** Follower 2 has said that its log ends at `index`, so that what it needs is gone. */
function behind(leader: TestNode, index = 5): void {
  leader.hear({ from: 2, term: leader.core.term, type: 'heartbeatReply', readRound: 0 });
  leader.hear({
    from: 2,
    term: leader.core.term,
    type: 'appendReply',
    index: leader.core.progressOf(2).next - 1,
    rejected: true,
    hintIndex: index,
    hintTerm: 1,
  });
}

describe('snapshots (Raft 7)', () => {
  describe('a leader', () => {
    it('sends a snapshot and pauses appends if the follower needs compacted entries', () => {
      const leader = compacted();
      behind(leader);
      const [message] = leader.sent('snapshot');
      expect([message!.to, message!.snapshot.index, message!.snapshot.term, message!.snapshot.confState]).to.deep.equal(
        [2, 11, 1, MEMBERS],
      );
      const { state, pendingSnapshot, next, isPaused } = leader.core.progressOf(2);
      expect({ state, pendingSnapshot, next, isPaused }).to.deep.equal({
        state: 'snapshot',
        pendingSnapshot: 11,
        next: 12,
        isPaused: true,
      });
      leader.propose('a');
      leader.hear({ from: 2, term: 2, type: 'heartbeatReply', readRound: 0 });
      expect(leader.sent().filter(({ to, type }) => to === 2 && type !== 'heartbeat')).to.deep.equal([]);
    });

    it('sends no snapshot if the log still has the entries that the follower needs', () => {
      const leader = compacted();
      behind(leader, 11);
      expect([leader.sent('snapshot'), leader.core.progressOf(2).state]).to.deep.equal([[], 'probe']);
    });

    it('sends no snapshot to an inactive follower', () => {
      const leader = compacted();
      const progress = leader.core.progressOf(2);
      progress.next = 5;
      progress.isFlowPaused = false;
      progress.isActive = false;
      leader.propose('a');
      expect([leader.sent('snapshot'), progress.state]).to.deep.equal([[], 'probe']);
      progress.isActive = true;
      leader.propose('b');
      expect(leader.sent('snapshot').map(({ to }) => to)).to.deep.equal([2]);
    });

    it('retries on the next heartbeat reply if no snapshot is available', () => {
      let snapshot: Snapshot | undefined;
      const leader = compacted({ snapshot: () => snapshot });
      behind(leader);
      expect([leader.sent('snapshot'), leader.core.progressOf(2).state]).to.deep.equal([[], 'probe']);
      snapshot = snapshotAt({ index: 12, term: 1 }, MEMBERS);
      leader.hear({ from: 2, term: 2, type: 'heartbeatReply', readRound: 0 });
      expect(leader.sent('snapshot').map(({ to }) => to)).to.deep.equal([2]);
    });

    it('resumes replication when the follower acknowledges the snapshot', () => {
      const leader = compacted();
      behind(leader);
      leader.propose('a');
      leader.sent();
      acknowledge(leader, { from: 2, index: 11 });
      const { state, match } = leader.core.progressOf(2);
      expect({ state, match }).to.deep.equal({ state: 'replicate', match: 11 });
      expect(
        leader.sent('append').map(({ to, previousIndex, entries }) => [to, previousIndex, entries.length]),
      ).to.deep.equal([[2, 11, 3]]);
    });

    it('resumes replication on an acknowledgement within its log, even below pendingSnapshot', () => {
      const leader = compacted();
      behind(leader);
      leader.core.progressOf(2).pendingSnapshot = 99;
      acknowledge(leader, { from: 2, index: 12 });
      expect(leader.core.progressOf(2).state).to.equal('replicate');
    });

    it('stays in snapshot state on an acknowledgement of a compacted index', () => {
      const leader = compacted();
      behind(leader);
      acknowledge(leader, { from: 2, index: 8 });
      expect([leader.core.progressOf(2).state, leader.core.progressOf(2).match]).to.deep.equal(['snapshot', 8]);
    });

    it('probes after the snapshot on the next heartbeat reply if reportSnapshot reports success', () => {
      const leader = compacted();
      behind(leader);
      leader.sent();
      leader.do((core) => core.reportSnapshot(2, true));
      const { state, next, isPaused } = leader.core.progressOf(2);
      expect({ state, next, isPaused }).to.deep.equal({ state: 'probe', next: 12, isPaused: true });
      leader.hear({ from: 2, term: 2, type: 'heartbeatReply', readRound: 0 });
      expect(leader.sent('append').map(({ to, previousIndex }) => [to, previousIndex])).to.deep.equal([[2, 11]]);
    });

    it('resends the snapshot if reportSnapshot reports failure', () => {
      const leader = compacted();
      behind(leader);
      leader.sent();
      leader.do((core) => core.reportSnapshot(2, false));
      const { state, next, isPaused } = leader.core.progressOf(2);
      expect({ state, next, isPaused }).to.deep.equal({ state: 'probe', next: 1, isPaused: true });
      leader.hear({ from: 2, term: 2, type: 'heartbeatReply', readRound: 0 });
      expect(leader.sent('snapshot').map(({ to }) => to)).to.deep.equal([2]);
    });

    it('ignores reportSnapshot without a pending snapshot, for an unknown node, or as a follower', () => {
      const leader = settled();
      for (const id of [2, 99]) leader.do((core) => core.reportSnapshot(id, false));
      expect(leader.core.progressOf(2).state).to.equal('replicate');
      const node = new TestNode();
      node.do((core) => core.reportSnapshot(2, true));
      expect(node.core.hasReady).to.equal(false);
    });

    it('stays in snapshot state on reportUnreachable', () => {
      const leader = compacted();
      behind(leader);
      leader.do((core) => core.reportUnreachable(2));
      expect(leader.core.progressOf(2).state).to.equal('snapshot');
    });
  });

  describe('a follower', () => {
    it('restores log, commit index and members from a snapshot, and acknowledges after the write', () => {
      const node = following({ terms: [1, 1, 1], isDiskSlow: true });
      const confState = membersOf({ voters: [1, 2, 4], learners: [5] });
      node.hear(install(11, { confState }));
      expect([node.core.log.firstIndex, node.core.log.last, node.core.log.commitIndex, node.members]).to.deep.equal([
        12,
        { index: 11, term: 4 },
        11,
        '1 2 4 ~5',
      ]);
      expect([node.sent('appendReply'), node.core.log.appliedIndex]).to.deep.equal([[], 0]);
      node.persist();
      expect(node.sent('appendReply').map(({ to, index, rejected }) => [to, index, rejected])).to.deep.equal([
        [2, 11, false],
      ]);
      expect([node.core.log.appliedIndex, node.disk.firstIndex, node.disk.confState]).to.deep.equal([
        11,
        12,
        confState,
      ]);
    });

    // Checks Raft hazard 30.
    it('replaces log, state, members, applied index and hard state in one write (Raft hazards 30, 31)', () => {
      const node = following({ terms: [1, 1, 1] });
      node.hear(install(11));
      const [batch] = node.disk.installs;
      expect(batch).to.deep.include({
        index: 11,
        term: 4,
        confState: MEMBERS,
        hardState: { term: 4, votedFor: undefined, commitIndex: 11 },
      });
      expect([node.disk.appliedIndex, node.disk.lastIndex, node.disk.hardState.commitIndex]).to.deep.equal([
        11, 11, 11,
      ]);
    });

    it('appends and applies entries that follow a snapshot', () => {
      const node = following();
      node.hear(install(11));
      node.hear({
        from: 2,
        term: 4,
        type: 'append',
        previousIndex: 11,
        previousTerm: 4,
        commitIndex: 12,
        entries: [{ index: 12, term: 4, type: 'normal', data: Uint8Array.of(97) }],
      });
      expect([node.core.log.appliedIndex, node.appliedTexts, node.disk.log.length]).to.deep.equal([12, ['a'], 1]);
    });

    it('accepts entries while a snapshot is being written, but applies them only afterwards', () => {
      const node = following({ isDiskSlow: true });
      node.hear(install(11));
      node.hear({
        from: 2,
        term: 4,
        type: 'append',
        previousIndex: 11,
        previousTerm: 4,
        commitIndex: 12,
        entries: [{ index: 12, term: 4, type: 'normal', data: Uint8Array.of(97) }],
      });
      expect([node.core.log.commitIndex, node.appliedTexts, node.core.log.hasApplicable]).to.deep.equal([
        12,
        [],
        false,
      ]);
      node.persist(1);
      expect([node.core.log.appliedIndex, node.appliedTexts]).to.deep.equal([11, []]);
      node.persist();
      expect([node.core.log.appliedIndex, node.appliedTexts]).to.deep.equal([12, ['a']]);
    });

    // Checks Raft hazard 12.
    it('does not campaign until the snapshot is on disk', () => {
      const node = following({ isDiskSlow: true });
      node.hear(install(11));
      expect(node.core.isPromotable).to.equal(false);
      node.tick(100);
      node.campaign();
      node.hear({ from: 2, term: 4, type: 'timeoutNow' });
      expect([node.core.role, node.core.term]).to.deep.equal(['follower', 4]);
      node.persist();
      node.campaign();
      expect(node.core.role).to.equal('preCandidate');
    });

    it('keeps its old log if it crashes before the snapshot is written', () => {
      const node = following({ terms: [1, 1, 1], isDiskSlow: true });
      node.hear(install(11));
      node.restart();
      expect([node.terms, node.core.log.commitIndex, node.members]).to.deep.equal([[1, 1, 1], 0, '1 2 3']);
    });

    it('keeps a written snapshot across a crash', () => {
      const node = following({ terms: [1, 1, 1] });
      node.hear(install(11, { confState: membersOf({ voters: [1, 2] }) }));
      node.restart();
      expect([node.core.log.last, node.core.log.appliedIndex, node.core.log.commitIndex, node.members]).to.deep.equal([
        { index: 11, term: 4 },
        11,
        11,
        '1 2',
      ]);
    });

    const ignored: readonly [why: string, message: Heard, commitIndex: number][] = [
      ['is not beyond its commit index', install(2, { term: 1 }), 2],
      ['does not have it as a member', install(11, { confState: membersOf({ voters: [2, 3], learners: [4] }) }), 2],
      ['has an invalid configuration', install(11, { confState: membersOf({ voters: [1, 2], learners: [2] }) }), 2],
      ['has no voters', install(11, { confState: membersOf({ learners: [1] }) }), 2],
    ];
    for (const [why, message, commitIndex] of ignored) {
      it(`ignores a snapshot that ${why}, and replies with its commit index`, () => {
        const node = following({ terms: [1, 1, 1], hardState: { commitIndex: 2 } });
        node.hear(message);
        expect([node.terms, node.core.log.commitIndex, node.members, node.disk.installs]).to.deep.equal([
          [1, 1, 1],
          commitIndex,
          '1 2 3',
          [],
        ]);
        expect(node.sent('appendReply').map(({ index, rejected }) => [index, rejected])).to.deep.equal([
          [commitIndex, false],
        ]);
      });
    }

    it('ignores a snapshot from before the start of its log', () => {
      const node = following({ start: { index: 11, term: 1 }, terms: [1], hardState: { commitIndex: 12 } });
      node.hear(install(5, { term: 1 }));
      expect([node.core.log.lastIndex, node.core.log.commitIndex, node.disk.installs]).to.deep.equal([12, 12, []]);
    });

    it('fails if a snapshot or an append contradicts what it has committed', () => {
      const append: Heard = {
        from: 2,
        term: 4,
        type: 'append',
        previousIndex: 1,
        previousTerm: 1,
        commitIndex: 2,
        entries: [{ index: 2, term: 4, type: 'normal', data: Uint8Array.of(97) }],
      };
      for (const message of [install(2), append]) {
        const node = following({ terms: [1, 1, 1], hardState: { commitIndex: 2 } });
        expect(() => node.hear(message)).to.throw(LogLostError, 'continued from old copies of their disks');
      }
    });

    it('only advances its commit index if its log has the last entry of the snapshot', () => {
      const node = following({ terms: [1, 1, 1, 1] });
      node.hear(install(3, { term: 1 }));
      expect([node.terms, node.core.log.commitIndex, node.disk.installs]).to.deep.equal([[1, 1, 1, 1], 3, []]);
      expect(node.sent('appendReply').map(({ index }) => index)).to.deep.equal([3]);
    });

    it('accepts a snapshot in which it is a learner or an outgoing voter', () => {
      for (const confState of [
        membersOf({ voters: [2], learners: [1] }),
        membersOf({ voters: [2], votersOutgoing: [1, 2] }),
      ]) {
        const node = following();
        node.hear(install(11, { confState }));
        expect(node.core.log.lastIndex).to.equal(11);
      }
    });

    it('ignores a snapshot message of an earlier term', () => {
      const node = following({ hardState: { term: 6 } });
      node.hear(install(11));
      expect([node.core.log.lastIndex, node.core.term]).to.deep.equal([0, 6]);
    });

    it('abandons its campaign and follows the sender of a snapshot', () => {
      const node = new TestNode({ hardState: { term: 3 } });
      node.campaign();
      node.hear(install(11));
      expect([node.core.role, node.core.leaderId, node.core.term, node.core.log.lastIndex]).to.deep.equal([
        'follower',
        2,
        4,
        11,
      ]);
    });

    it('accepts a newer snapshot while an older one is being written', () => {
      const node = following({ isDiskSlow: true });
      node.hear(install(11));
      node.hear(install(20));
      node.persist(1);
      expect([node.core.log.appliedIndex, node.core.log.hasUnstableSnapshot]).to.deep.equal([11, true]);
      node.persist();
      expect([node.core.log.appliedIndex, node.core.log.hasUnstableSnapshot, node.disk.appliedIndex]).to.deep.equal([
        20,
        false,
        20,
      ]);
    });
  });

  describe('in a cluster', () => {
    it('a follower that fell behind compaction catches up through a snapshot', () => {
      const cluster = new Cluster({ size: 3 });
      const leader = cluster.elect(1);
      cluster.isolate(3);
      for (const text of ['a', 'b', 'c']) {
        leader.propose(text);
        cluster.tick(1);
      }
      leader.compact();
      leader.propose('d');
      cluster.tick(1);
      cluster.heal();
      cluster.tick(5);
      expect([cluster.node(3).appliedTexts, cluster.node(3).disk.installs.length]).to.deep.equal([
        ['a', 'b', 'c', 'd'],
        1,
      ]);
      expect(cluster.node(3).core.log.last).to.deep.equal(leader.core.log.last);
    });

    it('a node with an empty disk joins through a snapshot', () => {
      const cluster = new Cluster({ size: 3, joiners: 1 });
      const leader = cluster.elect(1);
      leader.propose('a');
      leader.change('l4');
      cluster.tick(3);
      expect([
        cluster.node(4).appliedTexts,
        cluster.node(4).members,
        cluster.node(4).disk.installs.length,
      ]).to.deep.equal([['a'], '1 2 3 ~4', 1]);
    });

    it('a lost snapshot is resent until one arrives', () => {
      const cluster = new Cluster({ size: 3, joiners: 1 });
      const leader = cluster.elect(1);
      leader.change('l4');
      for (let lost = 0; lost < 3; lost += 1) {
        cluster.gather();
        for (let message = cluster.net.shift(); message !== undefined; message = cluster.net.shift()) {
          if (message.type === 'snapshot') leader.do((core) => core.reportSnapshot(4, false));
          else cluster.deliver(message);
          cluster.gather();
        }
        for (const node of cluster.nodes) node.tick();
      }
      expect(cluster.node(4).core.log.lastIndex).to.equal(0);
      cluster.tick(5);
      expect(cluster.node(4).core.log.last).to.deep.equal(leader.core.log.last);
    });
  });
});
