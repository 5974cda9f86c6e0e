import { expect } from 'chai';
import { checkWriteTimeout, stableAfterMsOf, writeTimeoutMsOf } from '../../../src/model/stable.ts';

describe('the write timeout', () => {
  // Checks rule 46.
  it('is extended for clock drift between writer and reader, plus the margin', () => {
    expect(stableAfterMsOf({ writeTimeoutMs: 1_000, driftPpm: 100_000, marginMs: 7 })).to.equal(1_230);
    expect(stableAfterMsOf({ writeTimeoutMs: 1_000, driftPpm: 0, marginMs: 0 })).to.equal(1_000);
  });

  it('defaults to 10 s if the table does not specify it', () => {
    expect([writeTimeoutMsOf({}), stableAfterMsOf({})]).to.deep.equal([10_000, 11_958]);
  });

  it('must be a whole number of milliseconds between 100 ms and 1 h', () => {
    for (const ms of [100, 3_600_000]) checkWriteTimeout(ms);
    for (const ms of [99, 100.5, 3_600_001]) expect(() => checkWriteTimeout(ms)).to.throw(`got ${ms}ms`);
  });
});
