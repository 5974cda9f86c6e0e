import { expect } from 'chai';
import { DEFAULT_SECTIONS, liveStop } from './planned-stop.js';

const USED_SECTIONS = 1_000;
/** The goal is 3 s on a quiet machine, which `npm run scale -- --stop` checks. This test fails only far from it. */
const STOP_LIMIT_MS = 15_000;

describe('a real cluster of the default size', function () {
  this.timeout(240_000);

  it(`stops one of three AllocSvrs, with ${USED_SECTIONS} used sections among ${DEFAULT_SECTIONS}, and nobody notices`, async () => {
    const { tookMs, exitCode, callCount, failed, jumped } = await liveStop({ sectionCount: DEFAULT_SECTIONS, usedCount: USED_SECTIONS });
    console.log(`      stopped within ${Math.round(tookMs)} ms; ${callCount} calls, ${failed.length} failed, ${jumped.size} uids jumped`);
    expect([exitCode, failed, [...jumped]]).to.deep.equal([0, [], []]);
    expect(tookMs).to.be.below(STOP_LIMIT_MS);
  });
});
