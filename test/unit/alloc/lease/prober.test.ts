import { expect } from 'chai';
import { PROBE_EVERY_MS, Prober } from '../../../../src/alloc/lease/prober.js';
import { VirtualClock } from '../../../harness/virtual-clock.js';

describe('Prober', () => {
  /** Probes a:1, which fails after its first probe, and b:1, which always fails. */
  async function afterThreeFailures() {
    const clock = new VirtualClock();
    const open = new Set(['a:1']);
    const prober = new Prober(clock, async (address) => open.has(address));
    prober.setTargets(['a:1', 'b:1']);
    open.clear();
    await clock.elapse(3 * PROBE_EVERY_MS);
    return { clock, open, prober };
  }

  it('reports failures only for addresses that it once reached', async () => {
    const { prober } = await afterThreeFailures();
    expect(prober.results).to.deep.equal([{ address: 'a:1', failingMs: 2 * PROBE_EVERY_MS }]);
  });

  it('counts from the start again after one success', async () => {
    const { clock, open, prober } = await afterThreeFailures();
    open.add('a:1');
    await clock.elapse(PROBE_EVERY_MS);
    open.clear();
    await clock.elapse(PROBE_EVERY_MS);
    expect(prober.results).to.deep.equal([{ address: 'a:1', failingMs: 1 }]);
  });
});
