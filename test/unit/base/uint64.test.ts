import { expect } from 'chai';
import { highOf, lowOf, toBigInt } from '../../../src/base/uint64.ts';

describe('uint64', () => {
  it('splits and joins like bigint arithmetic, also once V8 has optimised it', () => {
    const parts = [0, 1, 2 ** 21, 2 ** 31 - 1, 2 ** 31, 2 ** 32 - 1];
    const rows = parts.flatMap((low) =>
      parts.map((high) => ({ low, high, value: (BigInt(high) << 32n) + BigInt(low) })),
    );
    const isWrong = ({ low, high, value }: (typeof rows)[number]) =>
      toBigInt(low, high) !== value || lowOf(value) !== low || highOf(value) !== high;
    expect(Array.from({ length: 10_000 }, () => rows.filter(isWrong)).flat()).to.deep.equal([]);
  });
});
