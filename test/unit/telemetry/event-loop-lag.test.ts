import { expect } from 'chai';
import { EventLoopLag } from '../../../src/telemetry/event-loop-lag.ts';

describe('EventLoopLag', () => {
  function start() {
    let [nowMs, activeMs] = [0, 0];
    let timer = { delayMs: 0, fire: (): void => undefined };
    const lag = new EventLoopLag({
      nowMs: () => nowMs,
      activeMs: () => activeMs,
      after: (delayMs, fire) => void (timer = { delayMs, fire }),
    });
    /** Returns how often the timer fired. */
    const run = (forMs: number, { busyShare = 0, lateMs = 0 } = {}): number => {
      let count = 0;
      for (const endMs = nowMs + forMs; nowMs < endMs; count++) {
        nowMs += timer.delayMs + lateMs;
        activeMs += (timer.delayMs + lateMs) * busyShare;
        timer.fire();
      }
      return count;
    };
    return { lag, run };
  }

  it('samples once a second when idle, and 100 times a second when busy', () => {
    const { run } = start();
    run(1_000);
    expect(run(10_000, { busyShare: 0.05 })).to.equal(10);
    expect(run(2_000, { busyShare: 0.5 })).to.equal(101);
  });

  it('is not kept busy by its own samples on an idle leader', () => {
    const { run } = start();
    run(1_000, { busyShare: 0.12 });
    expect(run(10_000, { busyShare: 0.08 })).to.equal(10);
  });

  it('reports 10 ms plus the lateness at either rate, so that released alerts keep their threshold', () => {
    const { lag, run } = start();
    run(5_000);
    expect(lag.take().nodejs_eventloop_lag_p99_seconds).to.be.closeTo(0.01, 0.0001);
    expect(run(3_000, { lateMs: 200 }), 'a late process counts as busy').to.be.above(5);
    expect(lag.take().nodejs_eventloop_lag_min_seconds).to.be.closeTo(0.21, 0.001);
    expect(lag.take().nodejs_eventloop_lag_max_seconds, 'without a sample').to.be.closeTo(0.01, 0.0001);
  });
});
