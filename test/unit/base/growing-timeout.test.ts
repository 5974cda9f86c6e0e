import { expect } from 'chai';
import { GrowingTimeout } from '../../../src/base/growing-timeout.ts';

describe('GrowingTimeout', () => {
  it('doubles on each expiry after shortAttempts, up to maxMs', () => {
    const timeout = new GrowingTimeout({ firstMs: 100, maxMs: 500, shortAttempts: 2 });
    const seen: number[] = [];
    for (; seen.length < 2_000; timeout.onExpired()) seen.push(timeout.ms);
    expect([...seen.slice(0, 5), seen.at(-1)]).to.deep.equal([100, 100, 200, 400, 500, 500]);
  });

  it('resets after a success only if the first timeout would have been enough', () => {
    const timeout = new GrowingTimeout({ firstMs: 100, maxMs: 500 });
    timeout.onExpired();
    timeout.onSuccess(150);
    expect(timeout.ms).to.equal(200);
    timeout.onSuccess(50);
    expect(timeout.ms).to.equal(100);
  });
});
