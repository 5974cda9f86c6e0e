import { expect } from 'chai';
import {
  LEAVE_AFTER_MS,
  LEAVE_EVERY_MIN_MS,
  LeaderIsolation,
  LeaderPlacement,
  nextLeaderOf,
} from '../../../src/daemon/leader-placement.ts';
import { DEFAULT_POLICY, type Policy } from '../../../src/model/policy.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import { run, TestReplica } from '../../harness/fixtures/store.ts';

const [A, B, C] = [run('a1'), run('a2'), run('a3')];

describe('LeaderPlacement', () => {
  /** Machine a1 leads and is active. */
  function machine() {
    const store = TestReplica.with(A, B);
    const setPolicy = (changes: Partial<Policy>) => {
      const policy = { ...DEFAULT_POLICY, placement: 'primary-standby', standbys: [B.allocId], ...changes } as const;
      expect(store.run({ type: 'setPolicy', policy, reason: '', atMs: 0 }).type).to.equal('done');
    };
    setPolicy({});
    store.assign(A, 0, 70);
    const members = [1, 2, 3].map((id) => ({ name: `s${id}`, address: `a${id}:1`, role: 'voter', isLeader: id === 1 }));
    const raft = { term: 4, transferTerm: 2 };
    const node = {
      isLeading: true,
      raft,
      state: store.state,
      members: { list: () => members },
    } as unknown as StoreNode;
    const placement = new LeaderPlacement('a1');
    let second = 0;
    /** Returns the times at which it decides to leave. */
    const pass = (seconds: number) =>
      Array.from({ length: seconds }, () => 1_000 * second++).filter((atMs) => placement.shouldLeave(node, atMs));
    const [silent, unreachable] = [new Set<string>(), new Set<string>()];
    const arbiter = {
      heardMsAgo: (): number | undefined => 0,
      isSilent: (incarnation: string) => silent.has(incarnation),
      isUnreachable: (incarnation: string) => unreachable.has(incarnation),
    };
    return { silent, unreachable, arbiter, store, setPolicy, members, raft, node, pass };
  }

  it('leaves the active node after a calm period, and at most every ten minutes', () => {
    expect(machine().pass(900)).to.deep.equal([LEAVE_AFTER_MS, LEAVE_AFTER_MS + LEAVE_EVERY_MIN_MS]);
  });

  const reasons: Record<string, (given: ReturnType<typeof machine>) => unknown> = {
    'another node is active': ({ store }) => store.assign(B, 0, 70),
    'the sections are spread': ({ setPolicy }) => setPolicy({ placement: 'balanced', standbys: [] }),
    'the arbiter is paused': ({ setPolicy }) => setPolicy({ isPaused: true }),
    'a move is under way': ({ store }) => store.planMove(B, 0, 1),
    'there are only two voters': ({ members }) => (members[2]!.role = 'learner'),
    'a voter is unhealthy': ({ members }) => Object.assign(members[2]!, { fault: { kind: 'behind' } }),
    'it does not lead': ({ node }) => Object.assign(node, { isLeading: false }),
    'a transfer elected it': ({ raft }) => (raft.transferTerm = raft.term),
  };
  for (const [reason, arrange] of Object.entries(reasons)) {
    it(`stays if ${reason}`, () => {
      const given = machine();
      arrange(given);
      expect(given.pass(60)).to.deep.equal([]);
    });
  }

  it('leaves after a transfer once the active node has changed', () => {
    const { store, raft, pass } = machine();
    raft.transferTerm = raft.term;
    store.assign(B, 0, 70);
    pass(1);
    store.assign(A, 0, 70);
    expect(pass(60)).to.have.length(1);
  });

  it('prefers a successor on another host than the active node', () => {
    const given = machine();
    given.store.assign(B, 0, 70);
    expect(nextLeaderOf(given)).to.equal('s3');
  });

  it('hands over to no machine that probes cannot reach', () => {
    const given = machine();
    given.store.register(C);
    given.store.assign(B, 0, 70);
    given.unreachable.add(C.incarnation);
    expect(nextLeaderOf(given)).to.equal('s2');
    given.unreachable.add(B.incarnation);
    expect(() => nextLeaderOf(given)).to.throw('probes reach the machine of no healthy voter');
  });

  describe('of a leader that hears only its own AllocSvr', () => {
    function leavesAtMs(arrange: (given: ReturnType<typeof machine>) => unknown): number[] {
      const given = machine();
      given.store.register(C);
      given.silent.add(B.incarnation).add(C.incarnation);
      arrange(given);
      const isolation = new LeaderIsolation('a1');
      return Array.from({ length: 900 }, (_, at) => 1_000 * at).filter((atMs) => isolation.shouldLeave(given, atMs));
    }

    it('leaves immediately, even if a transfer elected it, and then every ten minutes', () => {
      expect(leavesAtMs(({ raft }) => (raft.transferTerm = raft.term))).to.deep.equal([0, LEAVE_EVERY_MIN_MS]);
    });

    it('first gives AllocSvrs that had stopped the time to start', () => {
      expect(leavesAtMs(({ store }) => store.drain(B))[0]).to.equal(LEAVE_AFTER_MS);
    });

    it('counts a standby that has never registered', () => {
      const [first] = leavesAtMs(({ store, setPolicy }) => {
        setPolicy({ standbys: [B.allocId, C.allocId] });
        store.state.removeAlloc(C.allocId);
      });
      expect(first).to.equal(LEAVE_AFTER_MS);
    });

    const exceptions: typeof reasons = {
      'one other AllocSvr renews, as in an ordinary failover': ({ silent }) => silent.delete(C.incarnation),
      'a store is down too': ({ members }) => Object.assign(members[2]!, { fault: { kind: 'disconnected' } }),
      'its own AllocSvr is silent too': ({ silent }) => silent.add(A.incarnation),
      'its own AllocSvr has not renewed yet': ({ arbiter }) => (arbiter.heardMsAgo = () => undefined),
      'there is only one other AllocSvr': ({ store }) => store.state.removeAlloc(C.allocId),
    };
    for (const [reason, arrange] of Object.entries(exceptions))
      it(`stays if ${reason}`, () => void expect(leavesAtMs(arrange)).to.deep.equal([]));
  });
});
