import { expect } from 'chai';
import { parseStopLimitMs, stopLimitsOf } from '../../../src/daemon/stop-limits.js';

describe('stop limits', () => {
  it('stopLimitsOf keeps every default under the 30 s that released deployments allow', () => {
    expect(stopLimitsOf()).to.deep.equal({ drainMs: 20_000, killAfterMs: 27_000, supervisorMs: 29_000 });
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
