import { expect } from 'chai';
import type { AnyOperation, RecordedOperation, RecordedOutcome } from '../../../src/verify/history.ts';
import { OnlineCheck } from '../online-check.ts';

/** A `next` of uid 1 from `invokedNs` to `returnedNs`. */
function next(
  outcome: RecordedOutcome,
  [invokedNs, returnedNs]: readonly [number, number],
  client = 'c1',
): RecordedOperation {
  return { id: 0, client, call: 'next', uid: 1n, count: 1, invokedNs, returnedNs, outcome };
}

function numbers(first: bigint, last = first): RecordedOutcome {
  return { type: 'numbers', first, last };
}

function reportsOf(
  operations: readonly AnyOperation[],
  holdsOrder: (operation: AnyOperation) => boolean = () => true,
): string[] {
  const reports: string[] = [];
  const check = new OnlineCheck({
    report: (kind) => reports.push(kind),
    holdsOrder,
    keySlots: { slotCount: 1, slotsPerSection: 1, secret: new Uint8Array(16) },
  });
  for (const operation of operations) check.check(operation);
  return reports;
}

describe('OnlineCheck', () => {
  it('accepts increasing numbers with gaps, and any order among concurrent calls', () => {
    expect(
      reportsOf([next(numbers(1n), [1, 2]), next(numbers(5n, 9n), [3, 6]), next(numbers(3n), [2, 7])]),
    ).to.deep.equal([]);
  });

  it('treats the keys of one slot as one counter, separate from every uid', () => {
    const ofUid = next(numbers(1n), [1, 2]);
    const ofKey = (key: string): AnyOperation => ({ ...ofUid, uid: undefined, key });
    expect(reportsOf([ofUid, ofKey('1')])).to.deep.equal([]);
    expect(reportsOf([ofKey('1'), ofKey('2')])).to.deep.equal(['uniqueness']);
  });

  it('reports a duplicate number inside a range, even if holdsOrder returns false', () => {
    const twice = [next(numbers(4n, 6n), [1, 4]), next(numbers(6n), [2, 5])];
    expect(reportsOf(twice)).to.deep.equal(['uniqueness']);
    expect(reportsOf(twice, () => false)).to.deep.equal(['uniqueness']);
  });

  it('reports a number that is not above one returned before its call began', () => {
    const late = [next(numbers(9n), [1, 2]), next(numbers(3n), [3, 4])];
    expect(reportsOf(late)).to.deep.equal(['order']);
  });

  it('checks order only for calls for which holdsOrder returns true', () => {
    const late = [next(numbers(9n), [1, 2]), next(numbers(3n), [3, 4], 'c1'), next(numbers(5n), [5, 6], 'c2!')];
    expect(reportsOf(late, ({ client }) => client.endsWith('!'))).to.deep.equal(['order']);
  });

  it('compares a number only with calls that returned before its call began', () => {
    expect(reportsOf([next(numbers(9n), [1, 5]), next(numbers(3n), [4, 6])])).to.deep.equal([]);
  });

  it('checks each uid independently, and ignores calls that returned no number', () => {
    const other = { ...next(numbers(1n), [3, 4]), uid: 2n };
    expect(
      reportsOf([next(numbers(9n), [1, 2]), other, next({ type: 'unknown', error: 'TIMEOUT' }, [5, 6])]),
    ).to.deep.equal([]);
  });
});
