import { expect } from 'chai';
import { parseArgs } from './args.ts';
import { SMALL } from './bounds.ts';

describe('node test/model-checker/main.ts', () => {
  it('selects every scope and every mutant by default', () => {
    const { scopes, mutants, isCustom } = parseArgs([])!;
    expect([scopes.length, mutants.length, isCustom]).to.deep.equal([9, 20, false]);
  });

  it('accepts custom bounds, and defaults the others to SMALL', () => {
    const { scopes, mutants } = parseArgs(['--sections', '2', '--skew', '3', '--pauses', '1'])!;
    expect(scopes).to.deep.equal([['yours', { ...SMALL, sections: 2, skew: 3, pauses: true }]]);
    expect(mutants).to.deep.equal([]);
  });

  it('parseArgs returns undefined for --help', () => {
    expect(parseArgs(['--help'])).to.equal(undefined);
  });

  for (const [args, why] of [
    [['--scope', 'none'], /there is no scope none/],
    [['--mutant', 'none'], /there is no mutant none/],
    [['--sections', '3'], /allocs and sections are 1 or 2, got 2 and 3/],
    [['--uids', '5'], /uids are 1 to 4, got 5/],
    [['--lease', '0'], /lease is at least 1, got 0/],
    [['--skew', '-1'], /--skew must be a whole number from 0, got -1/],
    [['--skew'], /an option and its value are wanted, got --skew/],
    [['--speed', '1'], /there is no option --speed/],
  ] as const) {
    it(`throws RangeError for the arguments ${args.join(' ')}`, () => {
      expect(() => parseArgs(args)).to.throw(RangeError, why);
    });
  }
});
