import { expect } from 'chai';
import { violation } from './violation.ts';

/**
 * Expects a counter, or each counter of a list, to continue with exactly the given number. A lower number means that
 * the counter went back, and is marked as a violation. A gap or an error is an ordinary failure.
 */
export function expectSeq(actual: unknown, expected: bigint | string | readonly bigint[]): void {
  const seqs = [actual].flat().map(String);
  for (const [at, wanted] of [expected].flat().entries()) {
    const seq = seqs[at] ?? '';
    if (/^\d+$/.test(seq) && BigInt(seq) < BigInt(wanted))
      expect.fail(violation(`a counter went back: got ${seq} instead of ${wanted}`));
  }
  expect(actual).to.deep.equal(expected);
}
