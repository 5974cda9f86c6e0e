import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import type { ConfChange } from '../../../src/raft/conf-change.ts';
import type { RaftCore } from '../../../src/raft/core.ts';
import { Progress } from '../../../src/raft/progress.ts';
import { EMPTY_CONF_STATE } from '../../../src/raft/types.ts';
import { GroupAdmin, type GroupPort } from '../../../src/store/membership.ts';
import type { Command } from '../../../src/store/state/command.ts';
import { applyMembershipChange, membershipChangeFrom } from '../../../src/store/state/membership-change.ts';
import { INIT, TestReplica } from '../../harness/fixtures/store.ts';
import { nextTurn } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const LAST = 5_000;
const initialMember = (id: number) => ({
  id,
  name: `s${id}`,
  nodeUuid: `${id}`.repeat(32),
  peerAddress: `s${id}:1`,
  address: `s${id}:2`,
});
const joiningMember = { ...initialMember(4), id: 70_000, isLearner: false, replacesId: undefined };

/** The leader is node 1 of three; whoever is in `silent` does not answer. */
class Fixture implements GroupPort {
  readonly store = new TestReplica();
  readonly progress = new Map<number, Progress>();
  readonly changes: ConfChange[] = [];
  conf = { ...EMPTY_CONF_STATE, voters: [1, 2, 3] as readonly number[] };
  isLeading = true;
  term = 1;
  readonly clock = new VirtualClock();
  readonly admin: GroupAdmin;

  constructor() {
    this.store.run({ ...INIT, members: [1, 2, 3].map(initialMember) });
    for (const id of [1, 2, 3]) this.add(id, { match: LAST });
    this.admin = new GroupAdmin(this, (error) => expect.fail(String(error)));
  }

  get state() {
    return this.store.state;
  }

  get raft(): RaftCore {
    const log = { lastIndex: LAST, commitIndex: LAST };
    return {
      id: 1,
      role: 'leader',
      term: this.term,
      leaderId: 1,
      confState: this.conf,
      progress: this.progress,
      log,
    } as unknown as RaftCore;
  }

  requireLeading(): void {
    if (!this.isLeading) throw new SeqError('NOT_LEADER', 'node 2 leads');
  }

  async changeMembers(change: ConfChange) {
    this.changes.push(change);
    return { result: applyMembershipChange(this.state, membershipChangeFrom(change)) };
  }

  async propose(command: Command) {
    return { result: this.store.run(command) };
  }

  add(
    id: number,
    { match, isLearner = false, isActive = true }: { match: number; isLearner?: boolean; isActive?: boolean },
  ): void {
    const progress = new Progress(match + 1, { messages: 1, bytes: 0 }, { isLearner });
    progress.match = match;
    progress.isActive = isActive;
    this.progress.set(id, progress);
  }

  silence(...ids: readonly number[]): void {
    for (const id of ids) this.progress.get(id)!.isActive = false;
  }

  /** What Raft would do when the add is applied. */
  learn(match: number): void {
    this.conf = { ...this.conf, learners: [joiningMember.id] };
    this.add(joiningMember.id, { match, isLearner: true });
  }
}

async function refusalOf(promise: Promise<unknown>): Promise<SeqError> {
  return promise.then(
    () => expect.fail('it was not refused'),
    (error: SeqError) => error,
  );
}

describe('group admin', () => {
  let fixture: Fixture;

  beforeEach(() => {
    fixture = new Fixture();
  });

  it('adds a new member as a learner first', async () => {
    await fixture.admin.add(joiningMember);
    expect(fixture.changes.map(({ steps }) => steps)).to.deep.equal([
      [{ type: 'addLearner', nodeId: joiningMember.id }],
    ]);
    expect(fixture.admin.list().at(-1)).to.include({ id: joiningMember.id, role: 'learner', wantsVote: true });
  });

  // Checks Raft hazard 28.
  it('promotes a learner automatically, but only after it has caught up', async () => {
    await fixture.admin.add(joiningMember);
    fixture.learn(LAST - 1_000);
    fixture.admin.reconcile();
    expect(fixture.changes).to.have.length(1);
    fixture.learn(LAST);
    fixture.admin.reconcile();
    expect(fixture.changes.at(-1)?.steps).to.deep.equal([{ type: 'addVoter', nodeId: joiningMember.id }]);
  });

  it('does not automatically promote a member that was added with isLearner', async () => {
    await fixture.admin.add({ ...joiningMember, isLearner: true });
    fixture.learn(LAST);
    fixture.admin.reconcile();
    expect(fixture.changes).to.have.length(1);
  });

  it('does not automatically promote a learner that has caught up but does not answer', async () => {
    await fixture.admin.add(joiningMember);
    fixture.learn(LAST);
    fixture.silence(joiningMember.id);
    fixture.admin.reconcile();
    expect(fixture.changes).to.have.length(1);
    fixture.learn(LAST);
    fixture.admin.reconcile();
    expect(fixture.changes.at(-1)?.steps).to.deep.equal([{ type: 'addVoter', nodeId: joiningMember.id }]);
  });

  it('replaces a member in one joint change', async () => {
    await fixture.admin.add({ ...joiningMember, name: 's2', replacesId: 2 });
    fixture.learn(LAST);
    fixture.admin.reconcile();
    expect(fixture.changes.at(-1)?.steps).to.deep.equal([
      { type: 'addVoter', nodeId: joiningMember.id },
      { type: 'remove', nodeId: 2 },
    ]);
  });

  it('promote rejects a voter, and rejects a lagging learner with its lag in the message', async () => {
    await fixture.admin.add({ ...joiningMember, isLearner: true });
    fixture.learn(LAST - 4_000);
    const error = await refusalOf(fixture.admin.promote('s4'));
    expect([error.code, error.message]).to.deep.equal([
      'UNAVAILABLE',
      's4 is still catching up: it is 4000 entries behind',
    ]);
    expect((await refusalOf(fixture.admin.promote('s2'))).message).to.contain('s2 is a voter');
  });

  it('promotes a learner on request once it has caught up', async () => {
    await fixture.admin.add({ ...joiningMember, isLearner: true });
    fixture.learn(LAST);
    await fixture.admin.promote('s4');
    expect(membershipChangeFrom(fixture.changes.at(-1)!)).to.deep.equal({ type: 'promote', id: joiningMember.id });
  });

  it('retries an automatic promotion that failed', async () => {
    await fixture.admin.add(joiningMember);
    fixture.learn(LAST);
    const changeMembers = fixture.changeMembers.bind(fixture);
    fixture.changeMembers = () => Promise.reject(new SeqError('UNAVAILABLE', 'another change is in progress'));
    fixture.admin.reconcile();
    await nextTurn();
    fixture.changeMembers = changeMembers;
    fixture.admin.reconcile();
    expect(fixture.changes.map((change) => membershipChangeFrom(change).type)).to.deep.equal(['add', 'promote']);
  });

  it('refuses a second replacement for one member', async () => {
    await fixture.admin.add({ ...joiningMember, replacesId: 2 });
    const error = await refusalOf(fixture.admin.add({ ...initialMember(5), isLearner: false, replacesId: 2 }));
    expect(error.message).to.include('s4 (node 70000) is replacing node 2 already');
  });

  it('remove rejects with WOULD_LOSE_QUORUM if too few healthy voters would remain', async () => {
    fixture.silence(3);
    const error = await refusalOf(fixture.admin.remove('s2'));
    expect([error.code, error.message]).to.deep.equal([
      'WOULD_LOSE_QUORUM',
      'without s2 there are 2 voters, of which 2 must be healthy, but s3 does not answer the leader',
    ]);
    await fixture.admin.remove('s3');
    expect(fixture.changes.map(({ steps }) => steps)).to.deep.equal([[{ type: 'remove', nodeId: 3 }]]);
  });

  it('treats a responsive voter as unhealthy after it has lagged for 10 s in the current term', async () => {
    fixture.add(3, { match: LAST - 1 });
    const faultAfter = (ms: number): string | undefined => {
      fixture.clock.advance(ms);
      fixture.admin.reconcile();
      return fixture.admin.list()[2]?.fault?.kind;
    };
    expect([0, 9_999, 1, 60_000].map(faultAfter)).to.deep.equal([undefined, undefined, 'behind', 'behind']);
    expect((await refusalOf(fixture.admin.remove('s2'))).code).to.equal('WOULD_LOSE_QUORUM');
    fixture.term += 1;
    expect([1, 10_000].map(faultAfter)).to.deep.equal([undefined, 'behind']);
    fixture.add(3, { match: LAST });
    expect(faultAfter(0)).to.equal(undefined);
  });

  it('remove rejects with a definite UNAVAILABLE while a remaining voter catches up', async () => {
    fixture.add(3, { match: LAST - 500 });
    expect(await refusalOf(fixture.admin.remove('s2'))).to.include({ code: 'UNAVAILABLE', definite: true });
  });

  it('refuses to remove the only voter', async () => {
    fixture.conf = { ...EMPTY_CONF_STATE, voters: [1] };
    expect((await refusalOf(fixture.admin.remove('s1'))).message).to.equal('s1 is the only voter');
  });

  it('remove rejects with UNAVAILABLE in a joint configuration, and lists the required nodes', async () => {
    fixture.conf = { ...fixture.conf, votersOutgoing: [1, 2, 3] };
    const error = await refusalOf(fixture.admin.remove('s3'));
    expect([error.code, error.definite, error.message.includes('nodes 1, 2, 3')]).to.deep.equal([
      'UNAVAILABLE',
      true,
      true,
    ]);
  });

  it('add, promote, remove and update reject with NOT_LEADER on a follower before validating', async () => {
    fixture.isLeading = false;
    for (const asked of [
      fixture.admin.add(joiningMember),
      fixture.admin.promote('s2'),
      fixture.admin.remove('nobody'),
      fixture.admin.update('s2', {}),
    ])
      expect((await refusalOf(asked)).code).to.equal('NOT_LEADER');
  });

  it('remove lists the members for an unknown name, and update changes only the given address', async () => {
    expect((await refusalOf(fixture.admin.remove('s9'))).message).to.equal('unknown member s9 (members: s1, s2, s3)');
    await fixture.admin.update('s2', { address: 'new:2' });
    expect(fixture.store.state.member(2)).to.include({ address: 'new:2', peerAddress: 's2:1' });
  });
});

describe('membershipChangeFrom', () => {
  it('asks for an upgrade if the change is of an unknown kind', () => {
    // An empty message in field 15.
    const context = Uint8Array.of(0x7a, 0);
    expect(() => membershipChangeFrom({ transition: 'auto', steps: [], context }))
      .to.throw('upgrade this node')
      .with.property('code', 'PROTOCOL');
  });
});
