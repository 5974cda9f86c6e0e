import { expect } from 'chai';
import { ATTACKS } from './attacks/all.js';
import { BOUNDS, siege } from './siege.js';

/**
 * `npm run test:security` has all attacks, and judges times as well; on a machine that does other work they would say
 * nothing.
 */
describe('an AllocSvr under attack', function () {
  this.timeout(60_000);

  before(function () {
    // Elsewhere nothing tells of another process' memory.
    if (process.platform !== 'linux') this.skip();
  });

  it('stays alive, right and within its memory while messages of gigabytes are begun and not ended', async () => {
    const attack = ATTACKS.find(({ name }) => name === 'unfinished-messages')!;
    const { rssMib, good, tally } = await siege(attack, { victim: 'alloc-1', durationMs: 2_000 });
    expect(tally['opened']).to.be.above(0);
    // It is NaN when one of the processes has ended.
    expect(rssMib).to.be.at.most(BOUNDS['alloc-1'].rssMib);
    expect(good.wrongCount).to.equal(0);
  });
});
