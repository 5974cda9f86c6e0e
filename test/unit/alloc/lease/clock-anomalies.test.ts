import { expect } from 'chai';
import { CLOCK_CHECK_EVERY_MS, AnomalyDetector } from '../../../../src/alloc/lease/serving-guard.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('AnomalyDetector', () => {
  let clock: VirtualClock;
  let detector: AnomalyDetector;
  const record = () => detector.record(clock.now());
  const check = () => detector.check(clock.now());

  beforeEach(() => {
    clock = new VirtualClock();
    detector = new AnomalyDetector({ now: clock.now(), marginMs: 100 });
  });

  it('reports no anomaly while its timer is on time', () => {
    for (let turn = 0; turn < 1_000; turn++) {
      clock.stall(CLOCK_CHECK_EVERY_MS);
      expect(check()).to.deep.equal([]);
      expect(record()).to.deep.equal([]);
    }
  });

  it('reports a lag above marginMs, but not one equal to it', () => {
    clock.stall(CLOCK_CHECK_EVERY_MS + 100);
    expect(record()).to.deep.equal([]);
    clock.stall(CLOCK_CHECK_EVERY_MS + 101);
    expect(record()).to.deep.equal([{ type: 'lag', ms: 101 }]);
    expect(record()).to.deep.equal([]);
  });

  // Checks rule 31.
  it('detects a stall on a request before the timer fires, and reports it once', () => {
    clock.stall(500);
    expect(check()).to.deep.equal([{ type: 'lag', ms: 450 }]);
    expect(check()).to.deep.equal([]);
    expect(record()).to.deep.equal([]);
  });

  it('measures lag from the last record(), regardless of check() calls since', () => {
    for (let request = 0; request < 15; request++) {
      clock.stall(10);
      expect(check()).to.deep.equal([]);
    }
    clock.stall(1);
    expect(check()).to.deep.equal([{ type: 'lag', ms: 101 }]);
  });

  it('applies a changed marginMs, and tolerates 50 ms of timer delay even at 0', () => {
    detector.marginMs = 2_000;
    clock.stall(2_000);
    expect(record()).to.deep.equal([]);
    detector.marginMs = 0;
    clock.stall(CLOCK_CHECK_EVERY_MS + 50);
    expect(record()).to.deep.equal([]);
  });

  it('reports clock jumps from both check() and record()', () => {
    clock.suspend(10_000);
    expect(check()).to.deep.equal([{ type: 'jump', kind: 'suspend', ms: 10_000 }]);
    clock.jumpWall(-3_600_000);
    expect(record()).to.deep.equal([{ type: 'jump', kind: 'wallBack', ms: 3_600_000 }]);
    expect(record()).to.deep.equal([]);
  });
});
