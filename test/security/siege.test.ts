import { expect } from 'chai';
import { ATTACKS } from './attacks/all.js';
import { BOUNDS, NEWCOMER_MAX_MS, siege } from './siege.js';

/** These attacks saturate two cores, so `npm run test:security` judges an AllocSvr's latency by their light forms. */
describe('an AllocSvr under a whole attack', function () {
  this.timeout(90_000);

  before(function () {
    // Elsewhere nothing tells of another process' memory.
    if (process.platform !== 'linux') this.skip();
  });

  for (const attack of ATTACKS.filter(({ light }) => light !== undefined))
    it(`stays alive, right and within its memory, and fails no call: ${attack.name}`, async () => {
      const { rssMib, good, newcomerMs, tally } = await siege(attack, { victim: 'alloc-1', durationMs: 10_000 });
      expect(tally['opened']).to.be.above(0);
      // It is NaN when one of the processes has ended.
      expect(rssMib).to.be.at.most(BOUNDS['alloc-1'].rssMib);
      expect(good.wrongCount).to.equal(0);
      expect(good.figures.failedCount + good.figures.unmadeCount).to.equal(0);
      expect(newcomerMs).to.be.at.most(NEWCOMER_MAX_MS);
    });
});
