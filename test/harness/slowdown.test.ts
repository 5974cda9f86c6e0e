import { expect } from 'chai';
import { scaled, SLOWDOWN, slowdownOf } from './slowdown.ts';

describe('limits for slower machines', () => {
  it('keeps a limit as it is on a fast machine', () => {
    expect(scaled(20, { slowdown: slowdownOf({ wallUs: 1, cpuUs: 1, longestMs: 5 }) })).to.equal(20);
  });

  it('under a quota of half the CPU, doubles a limit and adds the pause, but does not scale CPU time', () => {
    const whole = slowdownOf({ wallUs: 60, cpuUs: 60, longestMs: 5 });
    const half = slowdownOf({ wallUs: 120, cpuUs: 60, longestMs: 50 });
    expect(scaled(20, { slowdown: half })).to.equal(2 * scaled(20, { slowdown: whole }) + 50);
    expect(half.cpu).to.equal(whole.cpu);
  });

  it('keeps a limit of a second below the default write timeout, however slow the machine is', () => {
    expect(scaled(1_000, { slowdown: slowdownOf({ wallUs: 1e6, cpuUs: 1e6, longestMs: 1e6 }) })).to.be.below(10_000);
  });

  it("scales only what a limit allows beyond the product's timer, and never past atMostMs", () => {
    const slowdown = { wall: 3, cpu: 1, pauseMs: 0 };
    expect(scaled(3_300, { timerMs: 3_000, slowdown })).to.equal(3_900);
    expect(scaled(1_500, { atMostMs: 2_600, slowdown })).to.equal(2_600);
  });

  it('passes its measurement on to child processes', () => {
    expect(JSON.parse(process.env['SEQSVR_TEST_SLOWDOWN']!)).to.deep.equal(SLOWDOWN);
  });
});
