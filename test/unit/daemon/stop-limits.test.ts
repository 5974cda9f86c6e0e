import { expect } from 'chai';
import { parseStopLimitMs, releasedWithinMsOf, stopLimitsOf } from '../../../src/daemon/stop-limits.ts';

describe('stop limits', () => {
  it('stopLimitsOf keeps every default under the 30 s that released deployments allow', () => {
    expect(stopLimitsOf()).to.deep.equal({ drainMs: 20_000, killAfterMs: 27_000, supervisorMs: 29_000 });
  });

  it('releasedWithinMsOf grows with the stop timeout, and leaves time for the last calls', () => {
    expect([15_000, undefined, 110_000].map(releasedWithinMsOf)).to.deep.equal([13_000, 18_000, 103_000]);
  });

  it('parseStopLimitMs accepts both ends of its range', () => {
    expect(['15s', '1h'].map(parseStopLimitMs)).to.deep.equal([15_000, 3_600_000]);
  });

  for (const text of ['14s', '61m', '30', 'never']) {
    it(`parseStopLimitMs rejects '${text}', and names the flag and its range`, () => {
      expect(() => parseStopLimitMs(text)).to.throw(
        `--stop-timeout must be a duration of 15s to 1h with its unit, got '${text}'`,
      );
    });
  }
});
