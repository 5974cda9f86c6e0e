import { expect } from 'chai';
import { checkHistory } from '../../../src/verify/check-history.ts';
import { withLostAttempts } from './lost-attempts.ts';

describe('withLostAttempts', () => {
  /** An exact `current` returns 1 during the only `next`, which returns 2. */
  function violationsOf(nextTookMs: number) {
    const shared = { client: 'a', uid: 1n, invokedNs: 0, returnedNs: nextTookMs * 1e6 };
    const operations = withLostAttempts([
      { ...shared, id: 0, call: 'next', count: 1, outcome: { type: 'numbers', first: 2n, last: 2n } },
      { ...shared, id: 1, call: 'current', count: 0, outcome: { type: 'value', seq: 1n, exact: true } },
    ]);
    return checkHistory(operations).violations;
  }

  it('accepts an exact current that saw a lost number if the next outlasted an attempt timeout', () => {
    expect(violationsOf(1_800)).to.deep.equal([]);
  });

  it('keeps the violation if the next was too fast to have a timed-out attempt', () => {
    expect(violationsOf(900)).to.have.length(1);
  });
});
