import { expect } from 'chai';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { codeOf, DriverFixture, TICK_MS, watch } from './fixture.ts';

const ELECTION_MS = 10 * TICK_MS;

describe('RaftDriver, a disk that hangs (Raft hazard 11)', () => {
  // Checks Raft hazard 11.
  it('makes the leader hand over after an election timeout, losing no acknowledged entry', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    leader.storage.hold();
    const outcome = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(ELECTION_MS - TICK_MS);
    expect([leader.driver.core.role, leader.events.filter(({ type }) => type === 'diskStalled')]).to.deep.equal([
      'leader',
      [],
    ]);
    await fixture.clock.elapse(TICK_MS * 3);
    expect(fixture.leader!.id).to.not.equal(leader.id);
    expect(
      leader.events.flatMap((event) => (event.type === 'diskStalled' ? [[event.forMs, event.isLeader]] : [])),
    ).to.deep.equal([[ELECTION_MS, true]]);
    expect([fixture.leader!.machine.commands, leader.driver.core.leaderId]).to.deep.equal([['a'], fixture.leader!.id]);
    expect(codeOf(outcome.error), 'it was committed, and not applied here').to.equal('UNAVAILABLE unknown');
    await fixture.expectRecovery();
  });

  it('lets the former leader catch up as a follower once the disk recovers', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    leader.storage.hold();
    void watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(ELECTION_MS * 2);
    const next = fixture.leader!;
    const outcome = watch(next.driver.propose(bytesOf('b')));
    await fixture.clock.elapse(TICK_MS * 2);
    expect(outcome.value?.result).to.equal('B');
    leader.storage.release();
    await fixture.clock.elapse(TICK_MS * 5);
    expect([leader.machine.commands, leader.fatal, fixture.leader]).to.deep.equal([['a', 'b'], [], next]);
    await fixture.expectRecovery();
  });

  it('makes the leader step down after two election timeouts if the transfer fails', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    fixture.isLost = ({ type }) => type === 'timeoutNow';
    leader.storage.hold();
    void watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(ELECTION_MS * 2 - TICK_MS);
    expect(leader.driver.core.role).to.equal('leader');
    await fixture.clock.elapse(TICK_MS * 2);
    expect(leader.driver.core.role).to.not.equal('leader');
    await fixture.clock.elapse(ELECTION_MS * 3);
    expect(fixture.leader!.id).to.not.equal(leader.id);
    await fixture.expectRecovery();
  });

  it('never makes the only voter step down', async () => {
    const fixture = new DriverFixture(1);
    const { driver, storage } = await fixture.begin();
    storage.hold();
    const outcome = watch(driver.propose(bytesOf('a')));
    await fixture.clock.elapse(ELECTION_MS * 30);
    expect([driver.isReadyLeader, outcome.isDone]).to.deep.equal([true, false]);
    storage.release();
    await fixture.clock.settle();
    expect(outcome.value?.result).to.equal('A');
    await fixture.expectRecovery();
  });

  it('emits diskStalled once on a follower, while the leader keeps committing', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const follower = fixture.followerOf(leader);
    follower.storage.hold();
    const outcome = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(ELECTION_MS * 3);
    expect(follower.events.flatMap((event) => (event.type === 'diskStalled' ? [event.isLeader] : []))).to.deep.equal([
      false,
    ]);
    expect([outcome.value?.result, leader.driver.core.role, leader.driver.core.term]).to.deep.equal(['A', 'leader', 1]);
    follower.storage.release();
    await fixture.clock.elapse(TICK_MS * 3);
    expect(follower.machine.commands).to.deep.equal(['a']);
    await fixture.expectRecovery();
  });

  it('emits diskStalled again for a second stall', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const follower = fixture.followerOf(leader);
    for (const text of ['a', 'b']) {
      follower.storage.hold();
      void leader.driver.propose(bytesOf(text));
      await fixture.clock.elapse(ELECTION_MS * 2);
      follower.storage.release();
      await fixture.clock.elapse(TICK_MS * 3);
    }
    expect(follower.events.filter(({ type }) => type === 'diskStalled')).to.have.length(2);
    await fixture.expectRecovery();
  });

  it('is not reported while no write is in flight', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    await fixture.clock.elapse(ELECTION_MS * 5);
    expect([leader.driver.core.role, leader.events.filter(({ type }) => type === 'diskStalled')]).to.deep.equal([
      'leader',
      [],
    ]);
  });

  // Checks Raft hazard 11.
  it('does not block the quorum check, so an isolated leader steps down', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    fixture.isolate(leader.id);
    leader.storage.hold();
    void watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(ELECTION_MS * 2);
    expect(leader.driver.core.role).to.not.equal('leader');
    await fixture.expectRecovery();
  });
});
