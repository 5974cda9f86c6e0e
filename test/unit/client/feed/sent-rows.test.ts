import { expect } from 'chai';
import { parsePosition, resumeOf } from '../../../../src/client/feed/position.ts';
import { SentRows } from '../../../../src/client/feed/sent-rows.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

describe('the early rows of a device', () => {
  it('take one range for a resume that names 10,000 numbers', () => {
    const sent = new SentRows(parsePosition('r0.0-5000.0-5000').early);
    expect(sent.ranges).to.deep.equal([{ first: 1n, last: 10_000n }]);
    const resume = resumeOf({ cursor: 0n, early: sent.ranges, checksum: '0123abcd', purged: 0n });
    expect([sent.countAbove(0n), resume]).to.deep.equal([10_000, 'r0.0-10000~0123abcd']);
  });

  it('behave like a map from numbers to counts, under random changes', () => {
    const random = new SeededRandom(1);
    const [sent, counts] = [new SentRows([]), new Map<bigint, number>()];
    for (let step = 0, cursor = 0n; step < 2_000; step++) {
      const [seq, rowCount] = [cursor + BigInt(1 + random.below(30)), 1 + random.below(3)];
      expect(sent.has(seq)).to.equal(counts.has(seq));
      sent.add(seq, rowCount);
      counts.set(seq, Math.max(rowCount, counts.get(seq) ?? 0));
      if (random.below(10) === 0) sent.dropUpTo((cursor += BigInt(random.below(12))));
      for (const bound of [cursor, seq > cursor ? seq : cursor]) {
        const above = [...counts].filter(([known]) => known > bound);
        expect(sent.countAbove(bound)).to.equal(above.reduce((sum, [, count]) => sum + count, 0));
      }
      const starts = [...counts.keys()].filter((it) => it > cursor && (it === cursor + 1n || !counts.has(it - 1n)));
      expect(sent.ranges.map(({ first }) => first)).to.have.members(starts);
    }
  });
});
