import { expect } from 'chai';
import { playNeighbours } from './neighbours.ts';

/** `node test/security/main.ts` plays this for longer, and reports the times. */
describe('a well-behaved caller beside a careless one', function () {
  this.timeout(120_000);

  for (const [front, seed] of [
    ['gateway-1', 1],
    ['alloc-1', 2],
  ] as const) {
    it(`gets no error and no number out of order, and misses no record, at ${front}`, async () => {
      const { beside, mistakeCounts, problems } = await playNeighbours({ front, seed, aloneMs: 0, besideMs: 8_000 });
      expect(problems.slice(0, 10)).to.deep.equal([]);
      expect(Object.keys(mistakeCounts), 'six types in three protocols').to.have.length(18);
      expect(Math.min(...Object.values(beside.recordCounts))).to.be.above(0);
    });
  }
});
