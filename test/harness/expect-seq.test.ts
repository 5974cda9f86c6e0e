import { inspect } from 'node:util';
import { expect } from 'chai';
import { expectSeq } from './expect-seq.ts';
import { outcomeOfCheck } from './violation.ts';

describe('expectSeq', () => {
  for (const [actual, expected, outcome] of [
    [7n, 7n, 'passed'],
    [6n, 7n, 'violated'],
    ['9', '10', 'violated'],
    [[9n, 1n], [7n, 2n], 'violated'],
    [8n, 7n, 'failed'],
    ['', '7', 'failed'],
    [[7n], [7n, 2n], 'failed'],
  ] as const) {
    it(`reports ${inspect(actual)} for an expected ${inspect(expected)} as ${outcome}`, () => {
      expect(outcomeOfCheck(() => expectSeq(actual, expected))).to.equal(outcome);
    });
  }
});
