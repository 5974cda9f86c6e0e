import { expect } from 'chai';
import { TokenBucket } from '../../../src/base/token-bucket.ts';

describe('TokenBucket', () => {
  it('allows a full burst immediately, and then refills over time', () => {
    const bucket = new TokenBucket({ perSecond: 10, burst: 20 }, 0);
    expect(bucket.waitMs(0)).to.equal(0);
    bucket.take(20);
    expect(bucket.waitMs(0)).to.equal(1);
    expect(bucket.waitMs(100)).to.equal(0);
  });

  it('allows take() to overdraw, and returns the time to repay the debt from waitMs()', () => {
    const bucket = new TokenBucket({ perSecond: 10, burst: 20 }, 0);
    bucket.take(50);
    expect(bucket.waitMs(0)).to.equal(3_000);
    expect(bucket.waitMs(1_000)).to.equal(2_000);
    expect(bucket.waitMs(3_001)).to.equal(0);
  });

  it('accumulates at most burst tokens while idle', () => {
    const bucket = new TokenBucket({ perSecond: 10, burst: 20 }, 0);
    expect(bucket.waitMs(1_000_000)).to.equal(0);
    bucket.take(25);
    expect(bucket.waitMs(1_000_000)).to.equal(500);
  });
});
