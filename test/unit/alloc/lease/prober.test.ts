import { expect } from 'chai';
import { PROBE_EVERY_MS, Prober, SAVED_NAME_COUNTS_AFTER_MS } from '../../../../src/alloc/lease/prober.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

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

  it('counts a saved IP address immediately, and a saved host name only once DNS caches have expired', async () => {
    const [clock, saved] = [new VirtualClock(), ['10.0.0.1:1', 'pod:1']];
    const prober = new Prober(clock, async () => false, { saved, save: () => expect.fail('nothing was reached') });
    prober.setTargets([...saved, '10.0.0.2:1']);
    await clock.elapse(SAVED_NAME_COUNTS_AFTER_MS - 1);
    expect(prober.results.map(({ address }) => address)).to.deep.equal(['10.0.0.1:1']);
    await clock.elapse(PROBE_EVERY_MS);
    expect(prober.results.map(({ address }) => address)).to.deep.equal(saved);
  });

  it('saves each new address once', async () => {
    const [clock, saves] = [new VirtualClock(), [] as unknown[]];
    new Prober(clock, async () => true, { saved: ['a:1'], save: (all) => saves.push(all) }).setTargets(['a:1', 'b:1']);
    await clock.elapse(3 * PROBE_EVERY_MS);
    expect(saves).to.deep.equal([['a:1', 'b:1']]);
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
