import { expect } from 'chai';
import { checkHistory, showViolations, type Violation } from '../../../src/verify/check-history.ts';
import type { RecordedOperation } from '../../../src/verify/history.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { isExplainable } from '../../harness/history/exhaustive.ts';
import {
  advance,
  current,
  exact,
  next,
  playedHistory,
  randomHistory,
  refused,
  unknown,
  unknownAdvance,
} from '../../harness/history/histories.ts';

describe('checkHistory', () => {
  const rows: readonly { name: string; history: readonly RecordedOperation[]; wrong: readonly Violation['kind'][] }[] =
    [
      { name: 'accepts an empty history', history: [], wrong: [] },
      {
        name: 'accepts increasing numbers with gaps',
        history: [next([0, 1], 1n), next([2, 3], 7n), next([4, 5], 8n)],
        wrong: [],
      },
      { name: 'accepts overlapping calls in any order', history: [next([0, 9], 2n), next([1, 8], 1n)], wrong: [] },
      { name: 'treats calls that touch as concurrent', history: [next([0, 5], 2n), next([5, 9], 1n)], wrong: [] },
      { name: 'accepts adjacent ranges', history: [next([0, 1], 1n, 10), next([2, 3], 11n, 5)], wrong: [] },
      { name: 'checks each uid separately', history: [next([0, 1], 5n), { ...next([2, 3], 5n), uid: 2n }], wrong: [] },
      {
        name: 'flags a duplicate number from concurrent calls',
        history: [next([0, 9], 5n), next([1, 8], 5n)],
        wrong: ['uniqueness'],
      },
      {
        name: 'flags overlapping ranges',
        history: [next([0, 9], 1n, 10), next([1, 8], 10n, 5)],
        wrong: ['uniqueness'],
      },
      {
        name: 'flags numbers inside an allocated range',
        history: [next([0, 9], 1n, 10), next([0, 9], 3n), next([0, 9], 7n)],
        wrong: ['uniqueness', 'uniqueness'],
      },
      {
        name: 'flags a number below one returned earlier',
        history: [next([0, 1], 5n), next([2, 3], 4n)],
        wrong: ['order'],
      },
      {
        name: 'flags a sequential duplicate as both a uniqueness and an order violation',
        history: [next([0, 1], 5n), next([2, 3], 5n)],
        wrong: ['uniqueness', 'order'],
      },
      {
        name: 'flags a number that does not exceed an earlier current',
        history: [current([0, 1], 5n), next([2, 3], 5n)],
        wrong: ['order'],
      },
      {
        name: 'accepts an inexact current that jumps ahead, as after a takeover',
        history: [next([0, 1], 5n), current([2, 3], 100n), next([4, 5], 101n)],
        wrong: [],
      },
      {
        name: 'flags a current below a number returned earlier',
        history: [next([0, 1], 5n), current([2, 3], 4n)],
        wrong: ['current'],
      },
      {
        name: 'flags a current below an earlier current',
        history: [current([0, 1], 5n), current([2, 3], 4n)],
        wrong: ['current'],
      },
      {
        name: 'flags a current in the middle of an allocated range',
        history: [next([0, 9], 1n, 10), current([0, 9], 4n)],
        wrong: ['current'],
      },
      {
        name: 'accepts a current at the end of a range',
        history: [next([0, 9], 1n, 10), current([0, 9], 10n)],
        wrong: [],
      },
      { name: 'accepts an initial exact current of 0', history: [exact([0, 1], 0n), next([2, 3], 1n)], wrong: [] },
      {
        name: 'accepts an exact current equal to the last allocated number',
        history: [next([0, 1], 5n), exact([2, 3], 5n)],
        wrong: [],
      },
      {
        name: 'flags an exact current that no call allocated',
        history: [next([0, 1], 5n), exact([2, 3], 6n)],
        wrong: ['current'],
      },
      {
        name: 'accepts an exact current that a next with an unknown outcome may have allocated',
        history: [next([0, 1], 5n), unknown([2, 3]), exact([4, 5], 6n)],
        wrong: [],
      },
      {
        name: 'flags an exact current if the only next with an unknown outcome began later',
        history: [exact([0, 1], 6n), unknown([2, 3])],
        wrong: ['current'],
      },
      {
        name: 'flags two different exact currents after a single next with an unknown outcome',
        history: [unknown([0, 1]), exact([2, 3], 6n), exact([4, 5], 8n)],
        wrong: ['current'],
      },
      {
        name: 'accepts the same exact current twice after a single next with an unknown outcome',
        history: [unknown([0, 1]), exact([2, 3], 6n), exact([4, 5], 6n)],
        wrong: [],
      },
      {
        name: 'flags an exact current too low for the range of a next with an unknown outcome',
        history: [next([0, 1], 5n), unknown([2, 3], 3), exact([4, 5], 7n)],
        wrong: ['current'],
      },
      {
        name: 'flags a number that does not exceed the target of an earlier advance',
        history: [advance([0, 1], 9n, 9n), next([2, 3], 9n)],
        wrong: ['order'],
      },
      {
        name: 'accepts an advance to a target below the counter',
        history: [next([0, 1], 9n), advance([2, 3], 5n, 9n), exact([4, 5], 9n)],
        wrong: [],
      },
      {
        name: 'flags an advance that returns less than its target',
        history: [advance([0, 1], 9n, 8n)],
        wrong: ['shape'],
      },
      {
        name: 'flags an advance that returns less than a number allocated earlier',
        history: [next([0, 1], 9n), advance([2, 3], 5n, 6n)],
        wrong: ['current'],
      },
      {
        name: 'accepts an exact current equal to the target of an advance',
        history: [advance([0, 1], 9n, 9n), exact([2, 3], 9n)],
        wrong: [],
      },
      {
        name: 'accepts an exact current equal to the target of an advance with an unknown outcome',
        history: [unknownAdvance([0, 1], 9n), exact([2, 3], 9n)],
        wrong: [],
      },
      {
        name: 'flags an exact current that matches only an advance without effect',
        history: [current([0, 1], 9n), advance([2, 3], 9n, 9n), exact([4, 5], 9n)],
        wrong: ['current'],
      },
      {
        name: 'flags an exact current that matches only a later advance',
        history: [exact([0, 1], 9n), advance([2, 3], 9n, 9n)],
        wrong: ['current'],
      },
      { name: 'accepts an unknown next with no effect', history: [unknown([0, 1]), next([2, 3], 1n)], wrong: [] },
      { name: 'ignores refused calls', history: [refused([0, 1]), next([2, 3], 1n)], wrong: [] },
      {
        name: 'flags a range whose size differs from the requested count',
        history: [{ ...next([0, 1], 5n, 3), count: 4 }],
        wrong: ['shape'],
      },
      { name: 'flags the number 0', history: [next([0, 1], 0n)], wrong: ['shape'] },
      { name: 'flags a number above 2^63-1', history: [next([0, 1], 2n ** 63n)], wrong: ['shape'] },
    ];
  for (const { name, history, wrong } of rows) {
    it(name, () => {
      const result = checkHistory(history);
      expect(result.violations.map(({ kind }) => kind)).to.deep.equal(wrong);
      expect(result.isValid).to.equal(wrong.length === 0);
    });
  }

  it('includes both conflicting operations in a violation', () => {
    const [first, , last] = [next([0, 1], 9n), next([2, 3], 10n), next([4, 5], 4n)];
    const { violations } = checkHistory([first, last]);
    expect(violations[0]).to.include({
      kind: 'order',
      earlier: first,
      operation: last,
      why: '4 was handed out after 9 had been returned',
    });
    expect(showViolations(violations)).to.match(/^order: uid 1: 4 was .*\n.*"first":"9".*\n.*"first":"4"/);
  });

  it('truncates showViolations() at its limit and counts the rest', () => {
    const { violations } = checkHistory(Array.from({ length: 30 }, () => next([0, 9], 1n)));
    expect(showViolations(violations, 3).split('\n').at(-1)).to.equal('and 26 more');
  });

  // Checks invariant 0 and invariant 1.
  it('agrees with exhaustive search on 150,000 random histories', function () {
    this.timeout(60_000);
    const random = new SeededRandom(20_260_101);
    const seen = { true: 0, false: 0 };
    for (let turn = 0; turn < 150_000; turn++) {
      const history = turn % 2 === 0 ? randomHistory(random) : playedHistory(random);
      const expected = isExplainable(history);
      const { isValid } = checkHistory(history);
      if (isValid !== expected)
        expect(
          isValid,
          JSON.stringify(history, (_, v) => (typeof v === 'bigint' ? `${v}` : v), 1),
        ).to.equal(expected);
      seen[`${isValid}`]++;
    }
    // Both answers came up often enough to mean something.
    expect(Math.min(seen.true, seen.false)).to.be.above(30_000);
  });

  it('checks 200,000 operations in seconds', () => {
    const history = Array.from({ length: 200_000 }, (_, at) => ({
      ...next([at, at + 30], BigInt(at + 1)),
      uid: BigInt(at % 3),
    }));
    expect(checkHistory(history).isValid).to.equal(true);
  });
});
