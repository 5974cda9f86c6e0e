import { expect } from 'chai';
import type { Clock } from '../../../../src/base/clock.ts';
import { COMMAND_BYTES_MAX } from '../../../../src/raft/driver/driver.ts';
import { expectIdle, standing } from '../../../harness/idle.ts';
import type { VirtualClock } from '../../../harness/virtual-clock.ts';
import { bytesOf } from '../../../harness/fixtures/raft-storage.ts';
import { codeOf, DriverFixture, TICK_MS, watch } from './fixture.ts';

describe('RaftDriver', () => {
  describe('leading', () => {
    it('emits leaderReady once, and sets isReadyLeader only on the leader', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      await fixture.clock.elapse(TICK_MS * 5);
      expect(leader.events.filter(({ type }) => type === 'leaderReady')).to.deep.equal([
        { type: 'leaderReady', term: 1 },
      ]);
      expect(fixture.nodes.filter(({ driver }) => driver.isReadyLeader)).to.deep.equal([leader]);
    });

    // Checks Raft hazard 12.
    it('is not ready until its vote and its no-op are on disk', async () => {
      const fixture = new DriverFixture(1);
      const { driver, storage } = fixture.node(1);
      storage.hold();
      driver.start();
      await fixture.clock.elapse(TICK_MS * 20);
      // A pre-vote promises nothing that needs the disk: one write for the vote, one for the no-op.
      for (const role of ['candidate', 'leader']) {
        expect([driver.core.role, driver.isReadyLeader]).to.deep.equal([role, false]);
        storage.release();
        if (role !== 'leader') storage.hold();
        await fixture.clock.settle();
      }
      expect(driver.isReadyLeader).to.equal(true);
    });

    it('emits roleChanged for every role change', async () => {
      const fixture = new DriverFixture(1);
      const leader = await fixture.begin();
      const roles = leader.events.flatMap((event) =>
        event.type === 'roleChanged' ? [`${event.role} ${event.term} ${event.leaderId}`] : [],
      );
      expect(roles).to.deep.equal(['preCandidate 0 undefined', 'candidate 1 undefined', 'leader 1 1']);
    });
  });

  describe('group commit', () => {
    it('puts the proposals of one turn into one append and one write', async () => {
      const fixture = new DriverFixture(1);
      const { driver, storage } = await fixture.begin();
      const outcomes = Array.from({ length: 100 }, (_, index) => watch(driver.propose(bytesOf(`c${index}`))));
      await fixture.clock.settle();
      expect(storage.batches.map(({ entries }) => entries.length)).to.deep.equal([100]);
      expect(outcomes.map(({ value }) => value?.result)).to.deep.equal(outcomes.map((_, index) => `C${index}`));
    });

    it('batches proposals that arrive during a write into the next write', async () => {
      const fixture = new DriverFixture(1);
      const { driver, storage } = await fixture.begin();
      storage.hold();
      for (const text of ['a', 'b', 'c']) {
        void driver.propose(bytesOf(text));
        await fixture.clock.settle();
      }
      storage.release();
      await fixture.clock.settle();
      expect(storage.batches.map(({ entries }) => entries.length)).to.deep.equal([1, 2]);
    });

    it('needs one write per node for a single proposal, and none for its commit index', async () => {
      const fixture = new DriverFixture(3);
      const { driver } = await fixture.begin();
      const before = fixture.nodes.map(({ storage }) => storage.begun);
      for (let round = 0; round < 10; round += 1) {
        void driver.propose(bytesOf('a'));
        await fixture.clock.settle();
      }
      expect(fixture.nodes.map(({ storage }, at) => storage.begun - before[at]!)).to.deep.equal([10, 10, 10]);
    });

    it('sends the proposals of one turn in one message to each follower', async () => {
      const fixture = new DriverFixture(3);
      const { driver } = await fixture.begin();
      for (const text of ['a', 'b', 'c']) void driver.propose(bytesOf(text));
      await fixture.clock.settle();
      const carrying = fixture.sent.flatMap((message) =>
        message.type === 'append' && message.entries.length > 0 ? [message.entries.length] : [],
      );
      expect(carrying).to.deep.equal([3, 3]);
    });
  });

  describe('a commit index update', () => {
    it('is sent in an empty append shortly after the proposal resolves', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      await fixture.clock.elapse(TICK_MS / 2);
      fixture.sent.length = 0;
      const outcome = watch(leader.driver.propose(bytesOf('a')));
      await fixture.clock.settle();
      expect([outcome.value?.result, appendsIn(fixture)]).to.deep.equal(['A', [1, 1]]);
      await fixture.clock.elapse(2);
      expect(appendsIn(fixture)).to.deep.equal([1, 1, 0, 0]);
      expect(fixture.nodes.map(({ machine }) => machine.commands)).to.deep.equal([['a'], ['a'], ['a']]);
    });

    it('is piggybacked on the next entries if they are sent first', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      await fixture.clock.elapse(TICK_MS / 2);
      fixture.sent.length = 0;
      for (const text of ['a', 'b', 'c']) {
        void leader.driver.propose(bytesOf(text));
        await fixture.clock.settle();
      }
      expect(appendsIn(fixture)).to.deep.equal([1, 1, 1, 1, 1, 1]);
      expect(fixture.followerOf(leader).machine.commands).to.deep.equal(['a', 'b']);
      await fixture.clock.elapse(2);
      expect(appendsIn(fixture).slice(6)).to.deep.equal([0, 0]);
    });

    it('is cancelled by stop(), together with its timer', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      await fixture.clock.elapse(TICK_MS / 2);
      fixture.sent.length = 0;
      void leader.driver.propose(bytesOf('a'));
      await fixture.clock.settle();
      const before = fixture.clock.timerCount;
      await leader.driver.stop();
      expect(fixture.clock.timerCount).to.equal(before - 2);
      await fixture.clock.elapse(TICK_MS / 4);
      expect(appendsIn(fixture)).to.deep.equal([1, 1]);
    });
  });

  describe('propose', () => {
    it('resolves with the result of the state machine, and all replicas apply the same commands', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      const one = watch(leader.driver.propose(bytesOf('a')));
      const two = watch(leader.driver.propose(bytesOf('b')));
      await fixture.clock.elapse(TICK_MS);
      expect([one.value, two.value]).to.deep.equal([
        { index: 2, term: 1, result: 'A' },
        { index: 3, term: 1, result: 'B' },
      ]);
      expect(fixture.nodes.map(({ machine }) => machine.commands)).to.deep.equal([
        ['a', 'b'],
        ['a', 'b'],
        ['a', 'b'],
      ]);
    });

    it('resolves only after a majority has persisted the entry', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      for (const { storage } of fixture.nodes) if (storage !== leader.storage) storage.hold();
      const outcome = watch(leader.driver.propose(bytesOf('a')));
      await fixture.clock.elapse(TICK_MS);
      expect([outcome.isDone, fixture.sent.filter(({ type }) => type === 'appendReply')]).to.deep.equal([false, []]);
      fixture.nodes.find(({ storage }) => storage !== leader.storage)!.storage.release();
      await fixture.clock.settle();
      expect(outcome.value?.result).to.equal('A');
    });

    it('rejects with a definite NOT_LEADER on a follower', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      const follower = fixture.nodes.find((node) => node !== leader)!;
      const outcome = watch(follower.driver.propose(bytesOf('a')));
      await fixture.clock.settle();
      expect(codeOf(outcome.error)).to.equal('NOT_LEADER definite');
      await fixture.expectRecovery();
    });

    // Checks Raft hazard 47.
    it('rejects with an indefinite UNAVAILABLE if leadership is lost after the entry was sent', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      const outcome = watch(leader.driver.propose(bytesOf('a')));
      fixture.clock.flushDeferred(); // It is on its way to the others, and their answers never come.
      fixture.isolate(leader.id);
      await fixture.clock.elapse(TICK_MS * 40);
      expect(codeOf(outcome.error)).to.equal('UNAVAILABLE unknown');
      const next = fixture.nodes.find(({ id, driver }) => id !== leader.id && driver.isReadyLeader)!;
      expect(next.machine.commands).to.deep.equal(['a']);
      await fixture.expectRecovery();
    });

    it('rejects with an indefinite UNAVAILABLE if another leader overwrites the entry', async () => {
      const fixture = new DriverFixture(3);
      const old = await fixture.begin();
      fixture.isolate(old.id);
      const outcome = watch(old.driver.propose(bytesOf('lost')));
      await fixture.clock.elapse(TICK_MS * 40);
      const next = fixture.nodes.find(({ id, driver }) => id !== old.id && driver.isReadyLeader)!;
      const kept = watch(next.driver.propose(bytesOf('kept')));
      await fixture.clock.settle();
      fixture.heal();
      await fixture.clock.elapse(TICK_MS * 5);
      expect([codeOf(outcome.error), kept.value?.result]).to.deep.equal(['UNAVAILABLE unknown', 'KEPT']);
      expect(fixture.nodes.map(({ machine }) => machine.commands)).to.deep.equal([['kept'], ['kept'], ['kept']]);
      await fixture.expectRecovery();
    });

    // Checks Raft hazard 47.
    it('rejects with a definite NOT_LEADER if leadership is lost while the proposal is queued', async () => {
      const fixture = new DriverFixture(3);
      const { id, driver } = await fixture.begin();
      const outcome = watch(driver.propose(bytesOf('a')));
      driver.receive({ from: id === 1 ? 2 : 1, to: id, term: 9, type: 'heartbeat', commitIndex: 0, readRound: 0 });
      await fixture.clock.settle();
      expect([codeOf(outcome.error), driver.core.log.lastIndex]).to.deep.equal(['NOT_LEADER definite', 1]);
      await fixture.expectRecovery();
    });

    it('rejects a command above COMMAND_BYTES_MAX, and commits the next one', async () => {
      const fixture = new DriverFixture(3);
      const { driver } = await fixture.begin();
      const refused = watch(driver.propose(new Uint8Array(COMMAND_BYTES_MAX + 1)));
      const fits = watch(driver.propose(new Uint8Array(COMMAND_BYTES_MAX).fill(97)));
      const next = watch(driver.propose(bytesOf('a')));
      await fixture.clock.elapse(TICK_MS);
      expect(refused.error).to.include({ code: 'INVALID_ARGUMENT', definite: true });
      expect([fits.isDone, next.value?.result]).to.deep.equal([true, 'A']);
      await fixture.expectRecovery();
    });

    it('rejects an empty command with INVALID_ARGUMENT', async () => {
      const fixture = new DriverFixture(1);
      const { driver } = await fixture.begin();
      const outcome = watch(driver.propose(new Uint8Array()));
      await fixture.clock.settle();
      expect([codeOf(outcome.error), driver.core.log.lastIndex]).to.deep.equal(['INVALID_ARGUMENT definite', 1]);
      await fixture.expectRecovery();
    });

    it('resolves if the state machine returns undefined', async () => {
      const fixture = new DriverFixture(1);
      const { driver, machine } = await fixture.begin();
      machine.apply = () => undefined as unknown as string;
      const outcome = watch(driver.propose(bytesOf('a')));
      await fixture.clock.settle();
      expect(outcome.value).to.deep.equal({ index: 2, term: 1, result: undefined });
    });
  });

  describe('a storage error', () => {
    it('is reported once as fatal, and nothing more is acknowledged', async () => {
      const fixture = new DriverFixture(3);
      const leader = await fixture.begin();
      const follower = fixture.nodes.find((node) => node !== leader)!;
      follower.storage.failure = new Error('no space left');
      const outcome = watch(leader.driver.propose(bytesOf('a')));
      await fixture.clock.elapse(TICK_MS * 30);
      expect(follower.fatal.map(String)).to.deep.equal(['Error: no space left']);
      expect(fixture.sent.filter(({ from, type }) => from === follower.id && type === 'appendReply')).to.deep.equal([]);
      expect(outcome.value?.result, 'the other two go on').to.equal('A');
      expect([follower.machine.commands, follower.storage.begun]).to.deep.equal([
        [],
        follower.storage.batches.length + 1,
      ]);
      fixture.restartFailed();
      await fixture.expectRecovery();
    });

    it('on the leader leaves pending proposals unanswered, and rejects new calls with CLOSED', async () => {
      const fixture = new DriverFixture(1);
      const { driver, storage, fatal, machine } = await fixture.begin();
      storage.failure = new Error('no space left');
      const outcome = watch(driver.propose(bytesOf('a')));
      await fixture.clock.elapse(TICK_MS);
      const late = watch(driver.propose(bytesOf('b')));
      const read = watch(driver.readIndex());
      await fixture.clock.elapse(TICK_MS * 5);
      expect([fatal.length, outcome.isDone, machine.commands]).to.deep.equal([1, false, []]);
      expect([codeOf(late.error), codeOf(read.error)]).to.deep.equal(['CLOSED definite', 'CLOSED definite']);
      expect(fixture.clock.timerCount).to.equal(0);
      fixture.restartFailed();
      await fixture.expectRecovery();
    });

    it('does not hang stop(), which then writes nothing', async () => {
      const fixture = new DriverFixture(1);
      const { driver, storage } = await fixture.begin();
      storage.failure = new Error('no space left');
      const outcome = watch(driver.propose(bytesOf('a')));
      await fixture.clock.settle();
      storage.failure = undefined;
      await driver.stop();
      expect([storage.begun, codeOf(outcome.error)]).to.deep.equal([1, 'CLOSED unknown']);
      fixture.restartFailed();
      await fixture.expectRecovery();
    });
  });

  it('reports LogLostError once as fatal, then stops ticking and writing', async () => {
    const fixture = new DriverFixture(3);
    const leader = await fixture.begin();
    const { id, driver, fatal, storage } = fixture.followerOf(leader);
    // Until what the leader holds back is sent.
    await fixture.clock.elapse(TICK_MS / 2);
    const before = [fixture.clock.timerCount, storage.begun] as const;
    // The leader knows entries that this node has acknowledged and does not have.
    for (let time = 0; time < 2; time += 1)
      driver.receive({ from: leader.id, to: id, term: 1, type: 'heartbeat', commitIndex: 99, readRound: 0 });
    await fixture.clock.elapse(TICK_MS * 5.5);
    await driver.stop();
    expect(fatal).to.have.length(1);
    expect(String(fatal[0])).to.include('LogLostError: the leader says that this node holds entry 99');
    expect([fixture.clock.timerCount, storage.begun]).to.deep.equal([before[0] - 1, before[1]]);
    fixture.restartFailed();
    await fixture.expectRecovery();
  });

  describe('a late tick', () => {
    // Checks Raft hazard 10.
    it('handles waiting messages first, and skips the missed ticks', async () => {
      const held: (() => void)[] = [];
      let isHolding = false;
      const fixture = new DriverFixture(3, {
        clockOf: (clock) => holdable(clock, (fire) => isHolding && held.push(fire) > 0),
      });
      const leader = await fixture.begin();
      const follower = fixture.nodes.find((node) => node !== leader)!;
      const { core } = follower.driver;
      await fixture.clock.elapse(TICK_MS * 3);

      // The process of everybody stands still for ten election timeouts; then the timers run before the sockets are
      // read.
      isHolding = true;
      const before = core.electionElapsed;
      fixture.clock.stall(TICK_MS * 100);
      fixture.clock.advance(0);
      expect(core.electionElapsed).to.equal(before);
      expect(follower.events.filter(({ type }) => type === 'lateTick')).to.have.length(1);
      follower.driver.receive({
        from: leader.id,
        to: follower.id,
        term: 1,
        type: 'heartbeat',
        commitIndex: 1,
        readRound: 0,
      });
      isHolding = false;
      for (const fire of held) fire();
      expect([core.role, core.electionElapsed]).to.deep.equal(['follower', 1]);
    });

    it('emits no lateTick if the delay is at most one tick', async () => {
      const fixture = new DriverFixture(1);
      const { events } = await fixture.begin();
      fixture.clock.stall(TICK_MS * 1.5);
      await fixture.clock.elapse(TICK_MS * 3);
      expect(events.filter(({ type }) => type === 'lateTick')).to.deep.equal([]);
    });
  });

  describe('stop', () => {
    it('settles pending calls, finishes the write, saves the applied index and clears all timers', async () => {
      const fixture = new DriverFixture(1);
      const { driver, storage } = await fixture.begin();
      void driver.propose(bytesOf('a'));
      await fixture.clock.settle();
      storage.hold();
      const written = watch(driver.propose(bytesOf('b')));
      fixture.clock.flushDeferred();
      const queued = watch(driver.propose(bytesOf('c')));
      const read = watch(driver.readIndex());
      const stopped = watch(driver.stop());
      await fixture.clock.settle();
      expect([codeOf(written.error), codeOf(queued.error), read.isDone, stopped.isDone]).to.deep.equal([
        'CLOSED unknown',
        'CLOSED definite',
        true,
        false,
      ]);
      storage.release();
      await fixture.clock.settle();
      expect([stopped.isDone, storage.lastIndex, storage.appliedIndex, fixture.clock.timerCount]).to.deep.equal([
        true,
        3,
        2,
        0,
      ]);
    });

    it('makes the driver ignore later messages', async () => {
      const fixture = new DriverFixture(3);
      const { driver, id } = await fixture.begin();
      await driver.stop();
      const { term } = driver.core;
      driver.receive({ from: id === 1 ? 2 : 1, to: id, term: 9, type: 'heartbeat', commitIndex: 0, readRound: 0 });
      await fixture.clock.settle();
      expect(driver.core.term).to.equal(term);
      await expectIdle(driver, standing(fixture.clock));
    });
  });

  it('resumes from its stored log after a restart, and applies no entry twice', async () => {
    const fixture = new DriverFixture(1);
    const first = await fixture.begin();
    for (const text of ['a', 'b']) void first.driver.propose(bytesOf(text));
    await fixture.clock.settle();
    await first.driver.stop();

    const second = fixture.reopen(first);
    second.driver.start();
    await fixture.clock.elapse(TICK_MS * 20);
    const outcome = watch(second.driver.propose(bytesOf('c')));
    await fixture.clock.settle();
    expect([outcome.value?.result, outcome.value?.index, second.machine.commands]).to.deep.equal([
      'C',
      5,
      ['a', 'b', 'c'],
    ]);
    expect(second.driver.core.term).to.equal(2);
  });

  it('ignores a message for another node', async () => {
    const fixture = new DriverFixture(3);
    const { driver, fatal } = await fixture.begin();
    driver.receive({ from: 1, to: 99, term: 9, type: 'heartbeat', commitIndex: 0, readRound: 0 });
    await fixture.clock.settle();
    expect([driver.core.term, fatal]).to.deep.equal([1, []]);
  });
});

/** A clock whose deferred calls `keep` may take away. */
function holdable(clock: VirtualClock, keep: (fire: () => void) => boolean): Clock {
  return {
    nowMs: () => clock.nowMs(),
    now: () => clock.now(),
    wallMs: () => clock.wallMs(),
    after: (delayMs, fire) => clock.after(delayMs, fire),
    defer: (fire) => {
      if (!keep(fire)) clock.defer(fire);
    },
  };
}

/** How many entries each append carried, in the order they were sent. */
function appendsIn({ sent }: DriverFixture): number[] {
  return sent.flatMap((message) => (message.type === 'append' ? [message.entries.length] : []));
}
