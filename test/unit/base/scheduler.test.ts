import { expect } from 'chai';
import { FairQueue, UNCHARGED_MS } from '../../../src/base/scheduler.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { nextTurn } from '../../harness/until.ts';

describe('FairQueue, with flows and a time budget', () => {
  it('runs one task per turn, round-robin across flows and in order within a flow', () => {
    const clock = new VirtualClock();
    const turns = new FairQueue(clock, { tasksPerTurn: 1 });
    const done: string[] = [];
    /** A mark for each turn, as long as there are pieces. */
    const mark = (): void => {
      done.push('|');
      if (done.filter((what) => what !== '|').length < 6) clock.defer(mark);
    };
    for (const piece of ['a1', 'a2', 'a3', 'b1']) turns.enqueue(() => done.push(piece), piece[0]);
    turns.enqueue(() => {
      done.push('c1');
      turns.enqueue(() => done.push('c2'), 'c');
    }, 'c');
    clock.defer(mark);
    clock.flushDeferred();
    expect(done.join(' ')).to.equal('a1 | b1 | c1 | a2 | c2 | a3 |');
  });

  it('stays idle in tryStart() for UNCHARGED_MS after a turn begins, yet enforces msPerTurn', () => {
    const clock = new VirtualClock();
    const queue = new FairQueue(clock, { msPerTurn: 2 });
    const startsAfter = (ms: number): boolean[] => {
      clock.stall(ms);
      return [queue.tryStart(clock.nowMs()), queue.isIdle];
    };
    expect(startsAfter(0)).to.deep.equal([true, false]);
    clock.flushDeferred();
    expect(startsAfter(UNCHARGED_MS / 2)).to.deep.equal([true, true]);
    expect(startsAfter(UNCHARGED_MS / 2)).to.deep.equal([true, false]);
    expect(startsAfter(2.1)).to.deep.equal([false, false]);
  });

  it('returns false from tryStart() after msPerTurn, and limits queued tasks to the same budget', () => {
    const clock = new VirtualClock();
    const turns = new FairQueue(clock, { msPerTurn: 2 });
    const takes = (): boolean => {
      clock.stall(0.75);
      return turns.tryStart(clock.nowMs());
    };
    clock.stall(100);
    expect([turns.tryStart(clock.nowMs()), takes(), takes(), takes(), takes()]).to.deep.equal([
      true,
      true,
      true,
      false,
      false,
    ]);
    const done: string[] = [];
    for (const piece of ['a1', 'a2', 'a3', 'b1']) {
      turns.enqueue(() => {
        clock.stall(0.75);
        done.push(piece);
      }, piece[0]);
    }
    clock.defer(() => done.push('|'));
    clock.flushDeferred();
    expect(done.join(' ')).to.equal('a1 b1 a2 | a3');
    expect(takes()).to.equal(true);
  });

  it('keeps refusing tryStart() until the next turn after work that exceeded msPerTurn', () => {
    const clock = new VirtualClock();
    const turns = new FairQueue(clock, { msPerTurn: 2 });
    const takes = (): boolean => {
      const hasTime = turns.tryStart(clock.nowMs());
      if (hasTime) clock.stall(5);
      return hasTime;
    };
    expect([takes(), takes(), takes()]).to.deep.equal([true, false, false]);
    clock.flushDeferred();
    expect(takes()).to.equal(true);
  });

  it('counts queued tasks against the budget of a tryStart() in the same turn', () => {
    const clock = new VirtualClock();
    const turns = new FairQueue(clock, { msPerTurn: 2 });
    const had: boolean[] = [];
    turns.enqueue(() => clock.stall(3), 'a');
    clock.defer(() => had.push(turns.tryStart(clock.nowMs())));
    clock.flushDeferred();
    expect(had).to.deep.equal([false]);
    expect(turns.tryStart(clock.nowMs())).to.equal(true);
  });
});

describe('FairQueue, with one task a turn', () => {
  it('runs tasks in FIFO order, including those enqueued by a running task', async () => {
    const clock = new VirtualClock();
    const turns = new FairQueue(clock, { tasksPerTurn: 1 });
    const done: string[] = [];
    const note = (what: string) => (): void => {
      done.push(what);
      // What came in between: it is to see one piece in each turn.
      clock.defer(() => done.push('|'));
    };
    turns.enqueue(() => {
      note('a1')();
      turns.enqueue(note('a2'));
    });
    turns.enqueue(note('b'));
    expect(done).to.deep.equal([]);
    await clock.settle();
    expect(done).to.deep.equal(['a1', '|', 'b', '|', 'a2', '|']);
  });

  it('continues after a task throws', () => {
    const clock = new VirtualClock();
    const deferred: (() => void)[] = [];
    clock.defer = (fire) => void deferred.push(fire);
    const turns = new FairQueue(clock, { tasksPerTurn: 1 });
    let isDone = false;
    turns.enqueue(() => {
      throw new Error('a bug');
    });
    turns.enqueue(() => (isDone = true));
    expect(() => deferred.shift()?.()).to.throw('a bug');
    deferred.shift()?.();
    expect(isDone).to.equal(true);
  });
});

describe('FairQueue, admitting callers', () => {
  let deferred: (() => void)[];
  let begun: number[];
  let turns: FairQueue;

  const come = (id: number): void => {
    const turn = turns.admit();
    if (turn === undefined) begun.push(id);
    else void turn.then(() => begun.push(id));
  };
  const endTurn = async (): Promise<void> => {
    for (const fire of deferred.splice(0)) fire();
    await Promise.resolve();
  };

  beforeEach(() => {
    deferred = [];
    begun = [];
    turns = new FairQueue({ nowMs: () => 0, defer: (fire) => deferred.push(fire) }, { tasksPerTurn: 2 });
  });

  it('admits tasksPerTurn callers immediately, and the rest in order in later turns', async () => {
    for (const id of [1, 2, 3, 4, 5]) come(id);
    expect(begun).to.deep.equal([1, 2]);
    await endTurn();
    expect(begun).to.deep.equal([1, 2, 3, 4]);
    // Who comes now is behind those that wait.
    come(6);
    await endTurn();
    expect(begun).to.deep.equal([1, 2, 3, 4, 5, 6]);
  });

  it('resets its allowance each turn, and schedules nothing while idle', async () => {
    come(1);
    come(2);
    await endTurn();
    expect(deferred).to.have.length(0);
    come(3);
    come(4);
    expect(begun).to.deep.equal([1, 2, 3, 4]);
    expect(deferred).to.have.length(1);
  });
});

describe('FairQueue, pacing results', () => {
  const PER_TURN = 32;

  it('resumes at most tasksPerTurn waiters per turn, in order, whether they resolve or reject', async () => {
    const deferred: (() => void)[] = [];
    const calls = new FairQueue({ nowMs: () => 0, defer: (fire) => deferred.push(fire) }, { tasksPerTurn: PER_TURN });
    const count = 2 * PER_TURN + 5;
    const answered: number[] = [];
    for (let call = 0; call < count; call++) {
      const note = (): unknown => answered.push(call);
      void calls.paced(call % 2 === 0 ? Promise.resolve() : Promise.reject(new Error('too late'))).then(note, note);
    }
    const counts: number[] = [];
    for (let turn = 0; turn < 4; turn++) {
      await nextTurn();
      counts.push(answered.length);
      for (const fire of deferred.splice(0)) fire();
    }
    expect(counts).to.deep.equal([PER_TURN, 2 * PER_TURN, count, count]);
    expect(answered).to.deep.equal(Array.from({ length: count }, (_, call) => call));
    // Nobody waits, and nothing wakes the process.
    expect(deferred).to.deep.equal([]);
  });
});
