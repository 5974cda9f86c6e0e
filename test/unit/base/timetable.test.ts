import { expect } from 'chai';
import { COARSE_MS, EXACT_TIMERS_MAX, FIRED_PER_TURN, Timetable } from '../../../src/base/timetable.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('Timetable', () => {
  function start(delaysMs: number[]) {
    const clock = new VirtualClock();
    const [timetable, nowMs] = [new Timetable(clock), clock.nowMs()];
    const latenessMs: number[] = [];
    const items = delaysMs.map((delayMs) => {
      const item = { bag: undefined, bagIndex: 0, onTime: () => latenessMs.push(clock.nowMs() - nowMs - delayMs) };
      timetable.set(item, { nowMs, delayMs });
      return item;
    });
    return { clock, timetable, items, latenessMs };
  }

  it('wakes a few items at their exact times', async () => {
    const { clock, latenessMs } = start([7, 7, 130]);
    await clock.elapse(1_000);
    expect(latenessMs).to.deep.equal([0, 0, 0]);
  });

  it('wakes many items with few timers, each once and less than COARSE_MS late', async () => {
    const { clock, latenessMs } = start(Array.from({ length: 1_000 }, (_, at) => at + 1));
    expect(clock.timerCount).to.be.at.most(EXACT_TIMERS_MAX + 1_000 / COARSE_MS + 1);
    await clock.elapse(2_000);
    expect([latenessMs.length, Math.min(...latenessMs), Math.max(...latenessMs)]).to.deep.equal([1_000, 0, 99]);
  });

  it('keeps no timer for an item that was cancelled or given another time', async () => {
    const { clock, timetable, items, latenessMs } = start([10, 20]);
    timetable.cancel(items[0]!);
    timetable.set(items[1]!, { nowMs: clock.nowMs(), delayMs: 25 });
    expect(clock.timerCount).to.equal(1);
    await clock.elapse(100);
    expect(latenessMs).to.deep.equal([5]);
  });

  it('wakes FIRED_PER_TURN items in a turn, and not one that is cancelled meanwhile', async () => {
    const { clock, timetable, items, latenessMs } = start(Array.from({ length: 1_000 }, () => 10));
    clock.stall(10);
    clock.fireDue();
    expect(latenessMs).to.have.length(FIRED_PER_TURN);
    timetable.cancel(items[0]!);
    await clock.settle();
    expect(latenessMs).to.have.length(999);
  });
});
