import { expect } from 'chai';
import { expectIdle, standing } from '../../../harness/idle.ts';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { codeOf, DriverFixture, TICK_MS, watch } from './fixture.ts';

describe('RaftDriver, reads', () => {
  describe('readIndex', () => {
    it('resolves with an index that is applied here and covers all that was committed before', async () => {
      const fixture = new DriverFixture(3);
      const { driver, machine } = await fixture.begin();
      void driver.propose(bytesOf('a'));
      await fixture.clock.settle();
      const read = watch(driver.readIndex());
      await fixture.clock.settle();
      expect([read.value, machine.commands]).to.deep.equal([2, ['a']]);
    });

    it('waits until committed entries are applied if the local disk is slow', async () => {
      const fixture = new DriverFixture(3);
      const { driver, storage } = await fixture.begin();
      storage.hold();
      void driver.propose(bytesOf('a'));
      await fixture.clock.settle();
      expect(driver.core.log.commitIndex).to.equal(2);
      const read = watch(driver.readIndex());
      await fixture.clock.settle();
      expect(read.isDone).to.equal(false);
      storage.release();
      await fixture.clock.settle();
      expect([read.value, driver.core.log.appliedIndex]).to.deep.equal([2, 2]);
    });

    // Checks Raft hazard 43.
    it('uses one round for all reads of a turn', async () => {
      const fixture = new DriverFixture(3);
      const { driver } = await fixture.begin();
      const reads = Array.from({ length: 50 }, () => watch(driver.readIndex()));
      await fixture.clock.settle();
      expect(reads.every(({ value }) => value === 1)).to.equal(true);
      expect(fixture.sent.filter(({ type }) => type === 'heartbeat')).to.have.length(2);
    });

    it('is refused when the leadership is lost before it was confirmed', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      fixture.isolate(leader.id);
      const read = watch(leader.driver.readIndex());
      await fixture.clock.elapse(TICK_MS * 5);
      expect(read.isDone).to.equal(false);
      await fixture.clock.elapse(TICK_MS * 40);
      expect(codeOf(read.error)).to.equal('NOT_LEADER definite');
      await fixture.expectRecovery();
    });
  });
});

describe('RaftDriver, reads on any node', () => {
  it('on a follower resolve once the read index from the leader is applied locally', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const follower = fixture.followerOf(leader);
    follower.storage.hold();
    void leader.driver.propose(bytesOf('a'));
    await fixture.clock.settle();
    const read = watch(follower.driver.readIndex());
    await fixture.clock.elapse(TICK_MS);
    expect([read.isDone, follower.machine.commands]).to.deep.equal([false, []]);
    follower.storage.release();
    await fixture.clock.elapse(TICK_MS);
    expect([read.value, follower.machine.commands]).to.deep.equal([2, ['a']]);
  });

  it('confirmLeadership rejects with NOT_LEADER on a follower', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const read = watch(fixture.followerOf(leader).driver.confirmLeadership());
    await fixture.clock.settle();
    expect(codeOf(read.error)).to.equal('NOT_LEADER definite');
    await fixture.expectRecovery();
  });

  it('share one readIndex message per event loop turn', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const { driver } = fixture.followerOf(leader);
    const reads = Array.from({ length: 50 }, () => watch(driver.readIndex()));
    await fixture.clock.settle();
    expect([
      reads.every(({ value }) => value === 1),
      fixture.sent.filter(({ type }) => type === 'readIndex').length,
    ]).to.deep.equal([true, 1]);
  });

  for (const lost of ['readIndex', 'readIndexReply'] as const) {
    it(`reject with NOT_LEADER after two election timeouts if a ${lost} is lost`, async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      fixture.isLost = ({ type }) => type === lost;
      const read = watch(fixture.followerOf(leader).driver.readIndex());
      await fixture.clock.elapse(TICK_MS * 19);
      expect(read.isDone).to.equal(false);
      await fixture.clock.elapse(TICK_MS * 2);
      expect(codeOf(read.error)).to.equal('NOT_LEADER definite');
      fixture.isLost = () => false;
      const again = watch(fixture.followerOf(leader).driver.readIndex());
      await fixture.clock.settle();
      expect(again.value).to.equal(1);
      await fixture.expectRecovery();
    });
  }

  it('reject with NOT_LEADER immediately if no leader is known', async () => {
    const fixture = new DriverFixture(3);
    const { driver } = fixture.node(1);
    driver.start();
    const read = watch(driver.readIndex());
    await fixture.clock.settle();
    expect(codeOf(read.error)).to.equal('NOT_LEADER definite');
    for (const node of fixture.nodes.slice(1)) node.driver.start();
    await fixture.expectRecovery();
  });

  it('ignore the reply to a request from before a restart', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const follower = fixture.followerOf(leader);
    let answers = 0;
    fixture.isLost = ({ type }) => type === 'readIndexReply' && (answers += 1) > 0;
    void follower.driver.readIndex().catch(() => undefined);
    await fixture.clock.settle();
    const late = fixture.sent.findLast(({ type }) => type === 'readIndexReply')!;
    await follower.driver.stop();
    const next = fixture.replace(follower);
    await fixture.clock.elapse(TICK_MS * 2);
    const read = watch(next.driver.readIndex());
    fixture.clock.flushDeferred();
    next.driver.receive({ ...late, term: next.driver.core.term });
    await fixture.clock.settle();
    expect([answers > 1, read.isDone]).to.deep.equal([true, false]);
    await fixture.expectRecovery();
  });

  it('reject with NOT_LEADER when the driver stops', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const { driver } = fixture.followerOf(leader);
    fixture.isolate(leader.id);
    const read = watch(driver.readIndex());
    await fixture.clock.settle();
    void driver.stop();
    await fixture.clock.settle();
    expect(codeOf(read.error)).to.equal('NOT_LEADER definite');
    await expectIdle(driver, standing(fixture.clock));
  });
});
