import { expect } from 'chai';
import type { RecordedOperation } from '../../../src/verify/history.ts';
import { skipsOf, type TimedOutCall } from './history-figures.ts';

describe('skipsOf', () => {
  /** Uid 1 receives these numbers, each in a call from 10 * index to 10 * index + 5. */
  const operations = [1n, 2n, 4n, 6n, 7n].map(
    (seq, id): RecordedOperation => ({
      id,
      client: 'one',
      call: 'next',
      uid: 1n,
      count: 1,
      invokedNs: 10 * id,
      returnedNs: 10 * id + 5,
      outcome: { type: 'numbers', first: seq, last: seq },
    }),
  );
  const third: TimedOutCall = { uid: 1n, invokedNs: 20, returnedNs: 25, numberCount: 1 };
  const rows: readonly [title: string, timedOut: TimedOutCall, gapEnds: bigint[], jumpEnds: bigint[]][] = [
    ['matches a lost number to one skip only', third, [4n], [6n]],
    ['matches the skips before and after a call that lost two numbers', { ...third, numberCount: 2 }, [4n, 6n], []],
    ['matches no skip to a call on another uid', { ...third, uid: 2n }, [], [4n, 6n]],
    ['matches no skip to an earlier call', { ...third, invokedNs: 0, returnedNs: 5 }, [], [4n, 6n]],
    ['matches no skip to a later call', { ...third, invokedNs: 40, returnedNs: 45 }, [], [4n, 6n]],
  ];
  for (const [title, timedOut, gapEnds, jumpEnds] of rows) {
    it(title, () => {
      const { gaps, jumps } = skipsOf(operations, [timedOut]);
      expect([gaps.map(({ to }) => to), jumps.map(({ to }) => to)]).to.deep.equal([gapEnds, jumpEnds]);
    });
  }
});
