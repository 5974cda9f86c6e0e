import { expect } from 'chai';
import { closest, unknownCommand, unknownFlag } from '../../../src/base/did-you-mean.ts';

const COMMANDS = ['dev', 'start', 'seq', 'cluster', 'route', 'version'];

describe('did you mean', () => {
  const rows: readonly [string, string | undefined][] = [
    ['sqe', 'seq'],
    ['se', 'seq'],
    ['seqq', 'seq'],
    ['strat', 'start'],
    ['clutser', 'cluster'],
    ['culsters', 'cluster'],
    ['vers', 'version'],
    ['foo', undefined],
    ['x', undefined],
    ['', undefined],
    ['xyzzy', undefined],
    ['status', undefined],
  ];
  for (const [word, meant] of rows)
    it(`closest() suggests ${meant ?? 'no command'} for the unknown command '${word}'`, () =>
      expect(closest(word, COMMANDS)).to.equal(meant));

  it('suggests nothing for a word of a million letters', () => {
    expect(closest('x'.repeat(1_000_000), COMMANDS)).to.equal(undefined);
  });

  it('suggests a close match in unknownCommand(), and otherwise lists all commands', () => {
    expect(unknownCommand('sqe', COMMANDS)).to.equal("unknown command 'sqe'; did you mean seq?");
    expect(unknownCommand('foo', ['next', 'current'])).to.equal("unknown command 'foo'; there are next, current");
  });

  it('suggests a close match in unknownFlag(), and otherwise lists all flags', () => {
    expect(unknownFlag('rat', ['rate', 'many'])).to.equal('unknown flag --rat; did you mean --rate?');
    expect(unknownFlag('fast', ['rate', 'many'])).to.equal('unknown flag --fast; there are --rate, --many');
  });
});
