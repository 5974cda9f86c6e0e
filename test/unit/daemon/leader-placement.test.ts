import { expect } from 'chai';
import {
  LEAVE_AFTER_MS,
  LEAVE_EVERY_MIN_MS,
  LeaderPlacement,
  standbyVoterOf,
} from '../../../src/daemon/leader-placement.js';
import { DEFAULT_POLICY, type Policy } from '../../../src/model/policy.js';
import type { StoreNode } from '../../../src/store/node.js';
import { run, TestReplica } from '../../harness/fixtures/store.js';

const [A, B] = [run('a1'), run('a2')];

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
    return { store, setPolicy, members, raft, node, pass };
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
    const { store, node } = machine();
    store.assign(B, 0, 70);
    expect(standbyVoterOf(node)).to.equal('s3');
  });
});
