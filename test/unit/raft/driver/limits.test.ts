import { expect } from 'chai';
import type { SeqError } from '../../../../src/base/errors.ts';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { codeOf, DriverFixture, TICK_MS, watch } from './fixture.ts';

describe('RaftDriver, limits', () => {
  it('rejects more than 10,000 pending proposals with RESOURCE_EXHAUSTED and retryAfterMs', async () => {
    const fixture = new DriverFixture(1);
    const { driver, storage } = await fixture.begin();
    storage.hold();
    const outcomes = Array.from({ length: 10_000 }, () => watch(driver.propose(bytesOf('a'))));
    await fixture.clock.settle();
    const refused = watch(driver.propose(bytesOf('b')));
    await fixture.clock.settle();
    expect([codeOf(refused.error), (refused.error as SeqError).retryAfterMs]).to.deep.equal([
      'RESOURCE_EXHAUSTED definite',
      50,
    ]);
    storage.release();
    await fixture.clock.settle();
    expect(outcomes.every(({ value }) => value?.result === 'A')).to.equal(true);
    const again = watch(driver.propose(bytesOf('c')));
    await fixture.clock.settle();
    expect(again.value?.result).to.equal('C');
    await fixture.expectRecovery();
  });

  it('rejects a proposal beyond maxUncommittedBytes with a definite RESOURCE_EXHAUSTED', async () => {
    const fixture = new DriverFixture(1, { raft: { maxUncommittedBytes: 100 } });
    const { driver, storage } = await fixture.begin();
    storage.hold();
    const taken = watch(driver.propose(bytesOf('x'.repeat(200))));
    await fixture.clock.settle();
    const refused = watch(driver.propose(bytesOf('b')));
    await fixture.clock.settle();
    expect([codeOf(refused.error), driver.core.log.lastIndex]).to.deep.equal(['RESOURCE_EXHAUSTED definite', 2]);
    storage.release();
    await fixture.clock.settle();
    expect(taken.isDone && taken.error === undefined).to.equal(true);
    await fixture.expectRecovery();
  });

  it('rejects more than 10,000 pending reads across rounds with RESOURCE_EXHAUSTED', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    fixture.isolate(leader.id);
    const outcomes = [];
    for (let round = 0; round < 4; round += 1) {
      for (let read = 0; read < 2_500; read += 1) outcomes.push(watch(leader.driver.readIndex()));
      await fixture.clock.settle();
    }
    const refused = watch(leader.driver.readIndex());
    await fixture.clock.settle();
    expect(codeOf(refused.error)).to.equal('RESOURCE_EXHAUSTED definite');
    fixture.heal();
    await fixture.clock.elapse(TICK_MS * 2);
    expect(outcomes.every(({ value }) => value === 1)).to.equal(true);
    const again = watch(leader.driver.readIndex());
    await fixture.clock.settle();
    expect(again.value).to.equal(1);
    await fixture.expectRecovery();
  });
});
