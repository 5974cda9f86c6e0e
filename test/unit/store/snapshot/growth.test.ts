import { expect } from 'chai';
import { atOnce } from '../../../../src/base/slices.ts';
import { toSeq } from '../../../../src/model/ids.ts';
import { GrowthMeter, SAMPLE_EVERY_MS } from '../../../../src/store/snapshot/growth.ts';
import { NO_IMPORTS } from '../../../../src/store/state/imports.ts';

describe('GrowthMeter', () => {
  const sections = (...maxSeqs: number[]) => [
    { sections: maxSeqs.map((maxSeq) => ({ maxSeq: toSeq(BigInt(maxSeq)) })) },
  ];
  const sample = (meter: GrowthMeter, blocks: ReturnType<typeof sections>, nowMs: number, imports = NO_IMPORTS) =>
    atOnce(meter.sample({ freezeSections: () => blocks, imports }, nowMs));

  it('reports the highest growth rate of any section in any sample interval', () => {
    const meter = new GrowthMeter();
    sample(meter, sections(0, 0), 0);
    sample(meter, sections(600, 60_000), SAMPLE_EVERY_MS);
    sample(meter, sections(700, 60_001), 2 * SAMPLE_EVERY_MS);
    expect(atOnce(meter.peak())).to.deep.equal({ maxSeqPerSecond: 1_000, observedMs: 2 * SAMPLE_EVERY_MS });
  });

  it('has no peak until one full sample interval has passed', () => {
    const meter = new GrowthMeter();
    sample(meter, [], 0);
    for (let at = 0; at < SAMPLE_EVERY_MS; at += 1_000) sample(meter, sections(at), 1_000 + at);
    expect(atOnce(meter.peak())).to.equal(undefined);
    sample(meter, sections(90), 1_000 + SAMPLE_EVERY_MS);
    expect(atOnce(meter.peak()), 'rounded up').to.deep.equal({ maxSeqPerSecond: 2, observedMs: SAMPLE_EVERY_MS });
  });

  it('excludes an import that is recorded after the sample, and keeps the traffic around it', () => {
    const meter = new GrowthMeter();
    const first = new Map([[0, { amount: 5_000_000_000n, upTo: 5_000_006_000n }]]);
    sample(meter, sections(0), 0);
    sample(meter, sections(5_000_006_000), SAMPLE_EVERY_MS);
    expect(atOnce(meter.peak())?.maxSeqPerSecond, 'not recorded yet').to.be.above(80_000_000);
    sample(meter, sections(5_000_006_000), SAMPLE_EVERY_MS + 1_000, first);
    expect(atOnce(meter.peak())?.maxSeqPerSecond).to.equal(100);
    sample(meter, sections(5_000_066_000), 2 * SAMPLE_EVERY_MS, first);
    const second = new Map([[0, { amount: 6_000_000_000n, upTo: 6_000_066_000n }]]);
    sample(meter, sections(6_000_066_000), 3 * SAMPLE_EVERY_MS, second);
    expect(atOnce(meter.peak())?.maxSeqPerSecond).to.equal(1_000);
  });

  it('counts a section that was lowered by a release as one that did not grow', () => {
    const meter = new GrowthMeter();
    sample(meter, sections(10_000), 0);
    sample(meter, sections(5), SAMPLE_EVERY_MS);
    expect(atOnce(meter.peak())).to.deep.equal({ maxSeqPerSecond: 0, observedMs: SAMPLE_EVERY_MS });
  });

  it('takes one step for each changed block, and keeps its peak while a sample is in progress', () => {
    const meter = new GrowthMeter();
    const idle = Array.from({ length: 1_000 }, () => sections(0)).flat();
    sample(meter, [...idle, ...sections(0)], 0);
    const blocks = [...idle, ...sections(6_000)];
    sample(meter, blocks, SAMPLE_EVERY_MS);
    expect([...meter.peak()]).to.have.length(1);
    const steps = meter.sample({ freezeSections: () => blocks, imports: NO_IMPORTS }, 2 * SAMPLE_EVERY_MS);
    steps.next();
    sample(meter, blocks, 2 * SAMPLE_EVERY_MS + 1_000);
    expect(atOnce(meter.peak())).to.deep.equal({ maxSeqPerSecond: 100, observedMs: SAMPLE_EVERY_MS });
    atOnce(steps);
    expect(atOnce(meter.peak())).to.deep.equal({ maxSeqPerSecond: 100, observedMs: 2 * SAMPLE_EVERY_MS });
  });
});
