import { expect } from 'chai';
import type { AllocEvent } from '../../../../src/alloc/events.ts';
import {
  ClockMonitor,
  CLOCK_CHECK_EVERY_MS,
  CLOCK_CHECK_IDLE_EVERY_MS,
} from '../../../../src/alloc/lease/serving-guard.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const MARGIN_MS = 100;

describe('ClockMonitor', () => {
  let clock: VirtualClock;
  let events: AllocEvent[];
  let upsetCount: number;
  let turnCount: number;
  let watch: ClockMonitor;

  beforeEach(() => {
    clock = new VirtualClock();
    events = [];
    upsetCount = 0;
    turnCount = 0;
    watch = new ClockMonitor({
      clock,
      marginMs: MARGIN_MS,
      observe: (event) => events.push(event),
      onJump: () => (upsetCount += 1),
      onTimer: () => (turnCount += 1),
    });
  });

  it('slows its timer while idle, and returns to CLOCK_CHECK_EVERY_MS on the first call', () => {
    clock.advance(10_000);
    expect(turnCount).to.be.within(35, 45);
    turnCount = 0;
    for (let call = 0; call < 100; call += 1) {
      watch.check(clock.now());
      clock.advance(10);
    }
    expect(turnCount).to.equal(1_000 / CLOCK_CHECK_EVERY_MS);
    expect(events).to.deep.equal([]);
  });

  it('emits eventLoopLagged for a stall above the margin right after the first call', () => {
    clock.advance(10_000);
    watch.check(clock.now());
    clock.stall(CLOCK_CHECK_EVERY_MS + MARGIN_MS + 1);
    watch.check(clock.now());
    expect([upsetCount, events.map(({ type }) => type)]).to.deep.equal([0, ['eventLoopLagged']]);
  });

  it('detects a stall while idle if it exceeds the idle interval plus the margin', () => {
    clock.advance(10_000);
    clock.stall(CLOCK_CHECK_IDLE_EVERY_MS + MARGIN_MS + 1);
    watch.check(clock.now());
    expect(events.map(({ type }) => type)).to.deep.equal(['eventLoopLagged']);
  });

  it('emits clockJumped on the first call after the clock jumped while idle', () => {
    clock.advance(10_000);
    clock.jumpWall(-3_600_000);
    watch.check(clock.now());
    expect([upsetCount, events.map(({ type }) => type)]).to.deep.equal([1, ['clockJumped']]);
  });

  it('keeps the idle interval when only inspect() is called', () => {
    clock.advance(10_000);
    turnCount = 0;
    for (let reading = 0; reading < 20; reading += 1) {
      watch.inspect(clock.now());
      clock.advance(500);
    }
    expect(turnCount).to.be.within(35, 45);
  });

  it('leaves no timer after stop()', () => {
    watch.stop();
    expect(clock.timerCount).to.equal(0);
  });
});
