import { expect } from 'chai';
import type { Message } from '../../../../src/raft/message.ts';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { membersOf } from '../../../harness/fixtures/raft-node.ts';
import { type DriverNode, DriverFixture, TICK_MS, watch } from './fixture.ts';

/** Proposes them one by one, each in a write of its own, so that the applied index is saved with the next. */
async function proposeMany(fixture: DriverFixture, { driver }: DriverNode, count: number, from = 0): Promise<void> {
  for (let number = from; number < from + count; number += 1) {
    void driver.propose(bytesOf(`c${number}`));
    await fixture.clock.settle();
  }
  await fixture.clock.elapse(TICK_MS * 2);
}

/** Three nodes of which one was away for so long that the leader of now no longer has what it needs. */
async function withOneAway(): Promise<{ fixture: DriverFixture; leader: DriverNode; away: DriverNode }> {
  const fixture = new DriverFixture(3, { driver: { keptEntries: 5 } });
  const first = await fixture.begin();
  const [away, next] = fixture.nodes.filter((node) => node !== first) as [DriverNode, DriverNode];
  fixture.isolate(away.id);
  await proposeMany(fixture, first, 30);
  expect(next.storage.firstIndex, 'a follower keeps what it was told to keep').to.be.within(20, 30);
  first.driver.transferLeader(next.id);
  await fixture.clock.elapse(TICK_MS * 3);
  expect(next.driver.isReadyLeader).to.equal(true);
  fixture.sent.length = 0;
  return { fixture, leader: next, away };
}

/** Lets it come back, and its disk hang from when the snapshot is sent. */
async function holdAtSnapshot(fixture: DriverFixture, away: DriverNode): Promise<void> {
  fixture.isLost = ({ type }) => {
    if (type === 'snapshot') away.storage.hold();
    return false;
  };
  fixture.heal();
  for (let tick = 0; tick < 40 && !away.driver.core.log.hasUnstableSnapshot; tick += 1)
    await fixture.clock.elapse(TICK_MS);
  expect(away.driver.core.log.hasUnstableSnapshot).to.equal(true);
  fixture.isLost = () => false;
}

describe('RaftDriver, snapshots', () => {
  it('restore the state and log of a node that fell behind compaction', async () => {
    const { fixture, leader, away } = await withOneAway();
    fixture.heal();
    await fixture.clock.elapse(TICK_MS * 30);
    expect(away.storage.installs).to.have.length(1);
    expect(away.machine.commands).to.deep.equal(leader.machine.commands);
    expect(away.events.flatMap((event) => (event.type === 'snapshotInstalled' ? [event.index] : []))).to.deep.equal([
      away.storage.installs[0]!.index,
    ]);
    const outcome = watch(fixture.leader!.driver.propose(bytesOf('after')));
    await fixture.clock.elapse(TICK_MS * 2);
    expect([outcome.value?.result, away.machine.commands.at(-1)]).to.deep.equal(['AFTER', 'after']);
    await away.driver.stop();
    const again = fixture.reopen(away);
    expect([again.machine.commands.at(-1), again.driver.core.log.lastIndex]).to.deep.equal([
      'after',
      away.driver.core.log.lastIndex,
    ]);
  });

  it('are ignored with a snapshotUnreadable event if they cannot be parsed', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const { id, driver, events, storage, fatal } = fixture.followerOf(leader);
    const snapshot = { index: 50, term: 1, confState: membersOf({ voters: [1, 2, 3] }), data: bytesOf('torn') };
    const message: Message = { from: leader.id, to: id, term: 1, type: 'snapshot', snapshot };
    driver.receive(message);
    await fixture.clock.settle();
    expect(events.at(-1)).to.deep.equal({ type: 'snapshotUnreadable', from: leader.id, index: 50 });
    expect([driver.core.log.lastIndex, storage.installs, fatal]).to.deep.equal([1, [], []]);
    await fixture.expectRecovery();
  });

  // Checks Raft hazard 40.
  it('are acknowledged only once they are on disk, and nothing is applied meanwhile', async () => {
    const { fixture, away } = await withOneAway();
    await holdAtSnapshot(fixture, away);
    expect([
      away.storage.installs,
      away.machine.commands.length < 30,
      away.driver.core.log.hasUnstableSnapshot,
    ]).to.deep.equal([[], true, true]);
    const { index } = away.driver.core.log.last;
    expect(
      fixture.sent.some(
        (message) =>
          message.from === away.id && message.type === 'appendReply' && !message.rejected && message.index >= index,
      ),
    ).to.equal(false);
    away.storage.release();
    await fixture.clock.elapse(TICK_MS * 5);
    expect(away.machine.commands.length).to.be.at.least(30);
  });

  it('leave the log unchanged if their write fails, and are sent again after a restart', async () => {
    const { fixture, leader, away } = await withOneAway();
    await holdAtSnapshot(fixture, away);
    const before = away.storage.lastIndex;
    away.storage.failure = new Error('power');
    away.storage.release();
    await fixture.clock.settle();
    away.storage.failure = undefined;
    expect([away.fatal.map(String), away.storage.lastIndex]).to.deep.equal([['Error: power'], before]);
    const back = fixture.replace(away);
    await fixture.clock.elapse(TICK_MS * 40);
    expect([back.storage.installs.length, back.machine.commands]).to.deep.equal([1, leader.machine.commands]);
    await fixture.expectRecovery();
  });

  it('that are lost are sent again', async () => {
    const { fixture, leader, away } = await withOneAway();
    let lost = 0;
    fixture.isLost = ({ type }) => type === 'snapshot' && (lost += 1) <= 3;
    fixture.heal();
    await fixture.clock.elapse(TICK_MS * 40);
    expect([lost > 3, away.machine.commands]).to.deep.equal([true, leader.machine.commands]);
    await fixture.expectRecovery();
  });

  it('finish being written before stop() resolves', async () => {
    const { fixture, away } = await withOneAway();
    await holdAtSnapshot(fixture, away);
    const stopped = watch(away.driver.stop());
    await fixture.clock.settle();
    expect(stopped.isDone).to.equal(false);
    away.storage.release();
    await fixture.clock.settle();
    expect([stopped.isDone, away.storage.installs.length, away.fatal]).to.deep.equal([true, 1, []]);
    expect(fixture.reopen(away).machine.commands.length).to.be.at.least(30);
  });

  it('initialise a new learner with an empty disk', async () => {
    const fixture = new DriverFixture(3, { joiners: 1 });
    const leader = await fixture.begin();
    await proposeMany(fixture, leader, 3);
    void leader.driver.changeMembers({
      transition: 'auto',
      steps: [{ type: 'addLearner', nodeId: 4 }],
      context: bytesOf('4'),
    });
    await fixture.clock.elapse(TICK_MS * 5);
    const joiner = fixture.node(4);
    expect([joiner.storage.installs.length, joiner.machine.commands]).to.deep.equal([
      1,
      ['c0', 'c1', 'c2', 'change 4'],
    ]);
  });
});

describe('RaftDriver, compaction', () => {
  it('discards applied and replicated entries, but retains keptEntries', async () => {
    const fixture = new DriverFixture(3, { driver: { keptEntries: 5 } });
    const leader = await fixture.begin();
    await proposeMany(fixture, leader, 40);
    for (const { storage, driver } of fixture.nodes) {
      expect(storage.firstIndex).to.be.within(30, storage.appliedIndex - 5 + 1);
      expect([storage.lastIndex, driver.core.log.commitIndex]).to.deep.equal([41, 41]);
    }
  });

  // Checks Raft hazard 33.
  it('never passes the applied index on disk', async () => {
    const fixture = new DriverFixture(1, { driver: { keptEntries: 0 } });
    const leader = await fixture.begin();
    await proposeMany(fixture, leader, 20);
    // The storage asserts it for every batch; here it must have had the chance.
    expect([leader.storage.firstIndex > 10, leader.fatal]).to.deep.equal([true, []]);
    for (const { compactTo, applied } of leader.storage.batches)
      if (compactTo !== undefined && applied !== undefined) expect(compactTo).to.be.below(applied.index + 1);
  });

  it('keeps up to 50,000 entries on the leader for a lagging member', async () => {
    const fixture = new DriverFixture(3, { driver: { keptEntries: 5 } });
    const leader = await fixture.begin();
    const slow = fixture.followerOf(leader);
    fixture.isolate(slow.id);
    await proposeMany(fixture, leader, 30);
    expect([leader.storage.firstIndex, leader.driver.core.progress.get(slow.id)!.match]).to.deep.equal([1, 1]);
    for (let round = 0; round < 6; round += 1) {
      for (let number = 0; number < 9_000; number += 1) void leader.driver.propose(bytesOf('x'));
      await fixture.clock.elapse(TICK_MS);
    }
    await proposeMany(fixture, leader, 2);
    // More than 50,000 behind: a snapshot is cheaper.
    expect(leader.storage.firstIndex).to.be.within(54_000 - 50_000, 54_040 - 50_000);
  });
});
