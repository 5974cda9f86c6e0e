import { expect } from 'chai';
import { toSeq } from '../../../../src/model/ids.js';
import { GrowthMeter, SAMPLE_EVERY_MS } from '../../../../src/store/snapshot/growth.js';

describe('GrowthMeter', () => {
  const sections = (...maxSeqs: number[]) => maxSeqs.map((maxSeq) => ({ maxSeq: toSeq(BigInt(maxSeq)) }));

  it('reports the highest growth rate of any section in any sample interval', () => {
    const meter = new GrowthMeter();
    meter.sample(sections(0, 0), 0);
    meter.sample(sections(600, 60_000), SAMPLE_EVERY_MS);
    meter.sample(sections(700, 60_001), 2 * SAMPLE_EVERY_MS);
    expect(meter.peak).to.deep.equal({ maxSeqPerSecond: 1_000, observedMs: 2 * SAMPLE_EVERY_MS });
  });

  it('has no peak until one full sample interval has passed', () => {
    const meter = new GrowthMeter();
    meter.sample([], 0);
    for (let at = 0; at < SAMPLE_EVERY_MS; at += 1_000) meter.sample(sections(at), 1_000 + at);
    expect(meter.peak).to.equal(undefined);
    meter.sample(sections(90), 1_000 + SAMPLE_EVERY_MS);
    expect(meter.peak, 'rounded up').to.deep.equal({ maxSeqPerSecond: 2, observedMs: SAMPLE_EVERY_MS });
  });

  it('excludes an import that is recorded after the sample, and keeps the traffic around it', () => {
    const meter = new GrowthMeter();
    const first = new Map([[0, { amount: 5_000_000_000n, upTo: 5_000_006_000n }]]);
    meter.sample(sections(0), 0);
    meter.sample(sections(5_000_006_000), SAMPLE_EVERY_MS);
    expect(meter.peak?.maxSeqPerSecond, 'not recorded yet').to.be.above(80_000_000);
    meter.sample(sections(5_000_006_000), SAMPLE_EVERY_MS + 1_000, first);
    expect(meter.peak?.maxSeqPerSecond).to.equal(100);
    meter.sample(sections(5_000_066_000), 2 * SAMPLE_EVERY_MS, first);
    const second = new Map([[0, { amount: 6_000_000_000n, upTo: 6_000_066_000n }]]);
    meter.sample(sections(6_000_066_000), 3 * SAMPLE_EVERY_MS, second);
    expect(meter.peak?.maxSeqPerSecond).to.equal(1_000);
  });

  it('counts a section that was lowered by a release as one that did not grow', () => {
    const meter = new GrowthMeter();
    meter.sample(sections(10_000), 0);
    meter.sample(sections(5), SAMPLE_EVERY_MS);
    expect(meter.peak).to.deep.equal({ maxSeqPerSecond: 0, observedMs: SAMPLE_EVERY_MS });
  });
});
