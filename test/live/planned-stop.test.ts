import { expect } from 'chai';
import { DEFAULT_SECTIONS, liveStop } from '../harness/cluster/planned-stop.ts';
import { scaled, SLOWDOWN } from '../harness/slowdown.ts';

/** `npm run scale -- --stop` measures a stop on a quiet machine. This limit is far above that measurement. */
const LIMIT_MS = scaled(12_000);
const TURN_LIMIT_MS = 1_000 * SLOWDOWN.cpu;
const ALL_IN_USE = { sectionCount: DEFAULT_SECTIONS, usedCount: DEFAULT_SECTIONS, uidsPerUsed: 1 };

describe('a real cluster with all default sections in use', function () {
  this.timeout(240_000);

  it('stops one of two AllocSvrs without a failed call or a jump', async () => {
    const { stopMs, exitCode, callCount, errors, jumpedCount } = await liveStop({ ...ALL_IN_USE, allocCount: 2 });
    console.log(
      `      stopped within ${Math.round(stopMs)} ms; ` +
        `${callCount} calls, ${errors.length} failed, ${jumpedCount} uids jumped`,
    );
    expect([exitCode, errors, jumpedCount]).to.deep.equal([0, [], 0]);
    expect(stopMs).to.be.below(LIMIT_MS);
  });

  it('restarts the only AllocSvr without a freeze or a jump', async () => {
    const { exitCode, startMs, jumpedCount, nodes } = await liveStop({ ...ALL_IN_USE, allocCount: 1, isMetered: true });
    expect([exitCode, jumpedCount]).to.deep.equal([0, 0]);
    expect(startMs).to.be.below(LIMIT_MS);
    for (const { name, longestCpuMs } of nodes)
      expect(longestCpuMs, `the longest turn of ${name}`).to.be.below(TURN_LIMIT_MS);
  });
});
