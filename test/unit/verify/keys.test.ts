import { expect } from 'chai';
import { checkHistory, showViolations } from '../../../src/verify/check-history.ts';
import { operationToLine } from '../../../src/verify/history.ts';
import { timelineHtml, windowOf } from '../../../src/verify/timeline.ts';
import { advance, current, exact, forKey, next } from '../../harness/history/histories.ts';
import { parseHistory } from '../../harness/history/history.ts';

describe('a history with keys', () => {
  it('round-trips through operationToLine() and parseHistory()', () => {
    const operations = [
      forKey('007', next([0, 1], 1n)),
      forKey('a\n"\u{1f600}', advance([2, 3], 5n, 5n)),
      next([4, 5], 1n),
    ];
    expect(parseHistory(operations.map(operationToLine).join('\n'), 'h').operations).to.deep.equal(operations);
  });

  it('is rejected if an operation has both a uid and a key', () => {
    const line = operationToLine(next([0, 1], 1n)).replace('{', '{"key":"a",');
    expect(() => parseHistory(line, 'h')).to.throw('h:1: an operation must have a uid or a key, got both');
  });

  it('has separate counters for uid 1, key 1, key 01 and each spelling of an accent', () => {
    const first = next([0, 1], 1n);
    expect(
      checkHistory([first, ...['1', '01', '\u00e9', 'e\u0301'].map((key) => forKey(key, first))]).violations,
    ).to.deep.equal([]);
  });

  it('is valid if different keys share a counter', () => {
    const shared = [
      forKey('a', next([0, 1], 1n)),
      forKey('b', next([2, 3], 2n, 3)),
      forKey('a', current([4, 5], 4n)),
      forKey('a', next([6, 7], 5n)),
    ];
    expect(checkHistory(shared).violations).to.deep.equal([]);
  });

  it('has a shape violation if the current number of a key is marked exact', () => {
    const { violations } = checkHistory([forKey('a', next([0, 1], 1n)), forKey('a', exact([2, 3], 1n))]);
    expect(violations.map(({ kind, key }) => [kind, key])).to.deep.equal([['shape', 'a']]);
  });

  it('names the key of a duplicate, and shows only that key, escaped, in the timeline', () => {
    const operations = [
      forKey('<b>', next([0, 3], 7n)),
      forKey('other', next([0, 1], 7n)),
      forKey('<b>', next([1, 2], 7n)),
    ];
    const { violations } = checkHistory(operations);
    expect(showViolations(violations)).to.match(/^uniqueness: key "<b>": 7 was handed out twice\n/);
    expect(windowOf(violations[0]!, operations, []).bars).to.have.lengthOf(2);
    expect(timelineHtml({ title: 'h', violations, operations, faults: [] }))
      .to.include('next(&quot;&lt;b&gt;&quot;, 1)')
      .and.not.include('<b>');
  });
});
