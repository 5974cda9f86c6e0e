import { expect } from 'chai';
import { THROTTLE_INTERVAL_MS, EventThrottle } from '../../../src/base/observer.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('EventThrottle', () => {
  let clock: VirtualClock;
  let throttle: EventThrottle;
  /** The count of what was left out, for each notice that was told. */
  let emitted: number[];
  const happen = (times: number): void => {
    for (let time = 0; time < times; time++) throttle.emit((leftOutCount) => emitted.push(leftOutCount));
  };

  beforeEach(() => {
    clock = new VirtualClock();
    throttle = new EventThrottle({ clock });
    emitted = [];
  });

  it('emits the first event immediately', () => {
    happen(1);
    expect(emitted).to.deep.equal([0]);
  });

  it('suppresses further events for 5 s, and reports their count with the next one', () => {
    happen(1);
    clock.advance(THROTTLE_INTERVAL_MS - 1);
    happen(10);
    expect(emitted).to.deep.equal([0]);
    clock.advance(1);
    happen(3);
    expect(emitted).to.deep.equal([0, 10]);
    clock.advance(5_000);
    happen(1);
    expect(emitted).to.deep.equal([0, 10, 2]);
  });

  it('emits immediately after reset(), with the count of suppressed events', () => {
    happen(5);
    throttle.reset();
    happen(2);
    expect(emitted).to.deep.equal([0, 4]);
  });

  it('accounts for every event as either emitted or suppressed', () => {
    const random = [1, 7, 2, 30, 4, 1, 1, 9];
    for (const [round, times] of random.entries()) {
      happen(times);
      clock.advance(1_900);
      if (round === 4) throttle.reset();
    }
    clock.advance(5_000);
    happen(1);
    const sum = emitted.reduce((before, leftOutCount) => before + leftOutCount + 1, 0);
    expect(sum).to.equal(random.reduce((before, times) => before + times, 1));
  });
});
