import { expect } from 'chai';
import type { SeqError } from '../../../../src/base/errors.ts';
import type { ConfChange, Transition } from '../../../../src/raft/conf-change.ts';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { changeOf, textOfConf } from '../../../harness/fixtures/raft-node.ts';
import { codeOf, DriverFixture, TICK_MS, watch } from './fixture.ts';

function change(
  steps: string,
  { context = steps, transition }: { context?: string; transition?: Transition } = {},
): ConfChange {
  return { ...changeOf(steps, transition), context: bytesOf(context) };
}

function membersOf(fixture: DriverFixture): readonly string[] {
  return fixture.nodes.map(({ driver }) => textOfConf(driver.core.confState));
}

describe('RaftDriver, membership changes', () => {
  it('resolve with the result of the state machine, and emit confChanged on every node', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const outcome = watch(leader.driver.changeMembers(change('l4')));
    await fixture.clock.elapse(TICK_MS * 2);
    expect(outcome.value).to.deep.equal({ index: 2, term: 1, result: 'CHANGE L4' });
    expect(membersOf(fixture)).to.deep.equal(['1 2 3 ~4', '1 2 3 ~4', '1 2 3 ~4']);
    for (const { events } of fixture.nodes)
      expect(
        events.flatMap((event) =>
          event.type === 'confChanged' ? [`${event.index} ${textOfConf(event.confState)}`] : [],
        ),
      ).to.deep.equal(['2 1 2 3 ~4']);
  });

  it('are persisted with the commit index, so that a restarted node counts the present voters', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const savedIndexes = (): number[] => fixture.nodes.map(({ storage }) => storage.appliedIndex);
    void leader.driver.propose(bytesOf('a'));
    await fixture.clock.elapse(TICK_MS * 2);
    expect(savedIndexes(), 'a command waits for an append to ride on').to.deep.equal([1, 1, 1]);
    void leader.driver.changeMembers(change('l4'));
    await fixture.clock.elapse(TICK_MS * 2);
    expect(savedIndexes()).to.deep.equal([3, 3, 3]);
    const states = fixture.nodes.map(
      ({ storage }) => `${storage.hardState.commitIndex} ${textOfConf(storage.confState)}`,
    );
    expect(states).to.deep.equal(['3 1 2 3 ~4', '3 1 2 3 ~4', '3 1 2 3 ~4']);
  });

  it('reject with a definite UNAVAILABLE and retryAfterMs while another change is pending', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const one = watch(leader.driver.changeMembers(change('l4')));
    const other = watch(leader.driver.changeMembers(change('l5')));
    await fixture.clock.elapse(TICK_MS);
    expect([one.value?.result, codeOf(other.error), (other.error as SeqError).retryAfterMs]).to.deep.equal([
      'CHANGE L4',
      'UNAVAILABLE definite',
      50,
    ]);
    expect(leader.machine.commands).to.deep.equal(['change l4']);
    const again = watch(leader.driver.changeMembers(change('l5')));
    await fixture.clock.elapse(TICK_MS);
    expect(again.value?.result).to.equal('CHANGE L5');
    await fixture.expectRecovery();
  });

  it('reject with a definite UNAVAILABLE if they would remove the last voter', async () => {
    const fixture = new DriverFixture(1);
    const { driver } = await fixture.begin();
    const outcome = watch(driver.changeMembers(change('r1')));
    await fixture.clock.elapse(TICK_MS);
    expect([codeOf(outcome.error), membersOf(fixture)]).to.deep.equal(['UNAVAILABLE definite', ['1']]);
    await fixture.expectRecovery();
  });

  it('reject with a definite NOT_LEADER on a follower', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const outcome = watch(fixture.followerOf(leader).driver.changeMembers(change('l4')));
    await fixture.clock.elapse(TICK_MS);
    expect(codeOf(outcome.error)).to.equal('NOT_LEADER definite');
  });

  it('that the state machine refuses change no member anywhere, and do not block the next one', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const refused = watch(leader.driver.changeMembers(change('v4 v5', { context: 'no' })));
    await fixture.clock.elapse(TICK_MS * 2);
    expect([refused.value?.result, membersOf(fixture)]).to.deep.equal(['REFUSED', ['1 2 3', '1 2 3', '1 2 3']]);
    const next = watch(leader.driver.changeMembers(change('l4')));
    await fixture.clock.elapse(TICK_MS * 2);
    expect([next.value?.result, membersOf(fixture)[0]]).to.deep.equal(['CHANGE L4', '1 2 3 ~4']);
    await fixture.expectRecovery();
  });

  it('that leave a joint configuration cannot be refused by the state machine', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    void leader.driver.changeMembers(change('l3', { transition: 'explicit' }));
    await fixture.clock.elapse(TICK_MS * 2);
    expect(membersOf(fixture)[0]).to.equal('1 2&1 2 3 >3');
    void leader.driver.changeMembers(change('', { context: 'no' }));
    await fixture.clock.elapse(TICK_MS * 2);
    expect([membersOf(fixture), fixture.nodes.flatMap(({ fatal }) => fatal)]).to.deep.equal([
      ['1 2 ~3', '1 2 ~3', '1 2 ~3'],
      [],
    ]);
  });

  it('replace a voter through a joint configuration that is left automatically', async () => {
    const fixture = new DriverFixture(3, { joiners: 1 });
    const leader = await fixture.begin();
    const gone = fixture.followerOf(leader).id;
    const outcome = watch(leader.driver.changeMembers(change(`v4 r${gone}`)));
    await fixture.clock.elapse(TICK_MS * 5);
    const left = [1, 2, 3, 4].filter((id) => id !== gone);
    expect([outcome.isDone, left.map((id) => membersOf(fixture)[id - 1])]).to.deep.equal([
      true,
      left.map(() => left.join(' ')),
    ]);
    const after = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(TICK_MS * 2);
    expect([after.value?.result, fixture.node(4).machine.commands.at(-1)]).to.deep.equal(['A', 'a']);
  });

  // Checks Raft hazard 30.
  it('are persisted in the same write as the applied index', async () => {
    const fixture = new DriverFixture(1);
    const { driver, storage } = await fixture.begin();
    void driver.changeMembers(change('l2'));
    await fixture.clock.settle();
    void driver.propose(bytesOf('a'));
    await fixture.clock.settle();
    const applied = storage.batches.flatMap((batch) =>
      batch.applied === undefined ? [] : [`${batch.applied.index} ${textOfConf(batch.applied.confState)}`],
    );
    expect(applied.at(-1)).to.equal('2 1 ~2');
  });

  it('count as unsaved from when they are applied until their write has finished', async () => {
    const fixture = new DriverFixture(1);
    const { driver, storage } = await fixture.begin();
    const state = () => [textOfConf(driver.core.confState), textOfConf(storage.confState), driver.isSavingMembers];
    storage.hold();
    void driver.changeMembers(change('l2'));
    await fixture.clock.settle();
    expect(state()).to.deep.equal(['1', '1', false]);
    // The entry is written, and the write after it hangs.
    storage.release();
    storage.hold();
    await fixture.clock.settle();
    expect(state()).to.deep.equal(['1 ~2', '1', true]);
    storage.release();
    await fixture.clock.settle();
    expect(state()).to.deep.equal(['1 ~2', '1 ~2', false]);
  });

  it('survive a restart', async () => {
    const fixture = new DriverFixture(1);
    const leader = await fixture.begin();
    void leader.driver.changeMembers(change('l2'));
    await fixture.clock.settle();
    await leader.driver.stop();
    expect(textOfConf(fixture.reopen(leader).driver.core.confState)).to.equal('1 ~2');
  });

  it('that remove the leader make it step down and reject later proposals with NOT_LEADER', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const removed = watch(leader.driver.changeMembers(change(`r${leader.id}`)));
    await fixture.clock.elapse(TICK_MS * 2);
    expect([removed.isDone, leader.driver.core.role]).to.deep.equal([true, 'follower']);
    const late = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(TICK_MS * 40);
    expect([codeOf(late.error), fixture.leader!.id === leader.id]).to.deep.equal(['NOT_LEADER definite', false]);
    const outcome = watch(fixture.leader!.driver.propose(bytesOf('b')));
    await fixture.clock.settle();
    expect(outcome.value?.result).to.equal('B');
  });

  it('that remove the leader reject its uncommitted proposals with an indefinite UNAVAILABLE', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const changeIndex = leader.driver.core.log.lastIndex + 1;
    fixture.isLost = ({ type }) => type === 'appendReply';
    const removed = watch(leader.driver.changeMembers(change(`r${leader.id}`)));
    await fixture.clock.settle();
    // The followers have the change, but never receive the entry after it.
    fixture.isLost = (message) => message.type === 'append' && message.entries.some(({ index }) => index > changeIndex);
    const waiting = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.settle();
    expect([removed.isDone, waiting.isDone]).to.deep.equal([false, false]);
    for (const reply of fixture.sent.filter(({ type }) => type === 'appendReply')) leader.driver.receive(reply);
    await fixture.clock.settle();
    expect([removed.value?.result, leader.driver.core.role]).to.deep.equal([`CHANGE R${leader.id}`, 'follower']);
    expect(codeOf(waiting.error)).to.equal('UNAVAILABLE unknown');
  });
});

describe('RaftDriver, transferLeader', () => {
  it('makes the target the leader within one tick, and the old leader a follower', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const next = fixture.followerOf(leader);
    leader.driver.transferLeader(next.id);
    await fixture.clock.elapse(TICK_MS);
    expect([next.driver.isReadyLeader, leader.driver.core.leaderId, next.driver.core.term]).to.deep.equal([
      true,
      next.id,
      2,
    ]);
  });

  it('rejects proposals with a definite UNAVAILABLE and retryAfterMs until the transfer times out', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    fixture.isLost = ({ type }) => type === 'timeoutNow';
    leader.driver.transferLeader(fixture.followerOf(leader).id);
    const outcome = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.settle();
    expect([
      codeOf(outcome.error),
      (outcome.error as SeqError).retryAfterMs,
      leader.driver.core.log.lastIndex,
    ]).to.deep.equal(['UNAVAILABLE definite', 50, 1]);
    await fixture.clock.elapse(TICK_MS * 101);
    const again = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.settle();
    expect(again.value?.result, 'given up after ten election timeouts').to.equal('A');
    await fixture.expectRecovery();
  });

  it('keeps a pending proposal, which the new leader applies', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const next = fixture.followerOf(leader);
    const outcome = watch(leader.driver.propose(bytesOf('a')));
    fixture.clock.flushDeferred();
    leader.driver.transferLeader(next.id);
    await fixture.clock.elapse(TICK_MS * 3);
    expect([outcome.isDone, next.machine.commands]).to.deep.equal([true, ['a']]);
  });

  it('does not block stop(), which rejects a pending change with CLOSED', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    fixture.isLost = ({ type }) => type === 'timeoutNow';
    leader.driver.transferLeader(fixture.followerOf(leader).id);
    const change = watch(leader.driver.changeMembers(changeOf('l4')));
    const stopped = watch(leader.driver.stop());
    await fixture.clock.settle();
    expect([stopped.isDone, codeOf(change.error), leader.fatal]).to.deep.equal([true, 'CLOSED definite', []]);
  });
});
