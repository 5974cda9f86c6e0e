import { expect } from 'chai';
import { CallRate, hottest } from '../../../../src/alloc/counters/preallocator.ts';
import type { SectionId } from '../../../../src/model/ids.ts';

describe('CallRate', () => {
  it('converges to a steady rate, and decays with a time constant of 10 s', () => {
    const rate = new CallRate(0);
    for (let second = 1; second <= 60; second++) rate.sample({ calls: 200, nowMs: second * 1_000 });
    expect(rate.perSecond).to.be.closeTo(200, 1);
    for (let second = 61; second <= 70; second++) rate.sample({ calls: 0, nowMs: second * 1_000 });
    expect(rate.perSecond, 'ten seconds later').to.be.closeTo(200 / Math.E, 1);
  });

  it('smooths a one-second burst to less than a tenth of its rate', () => {
    const rate = new CallRate(0);
    rate.sample({ calls: 10_000, nowMs: 1_000 });
    expect(rate.perSecond).to.be.below(1_000);
  });

  it('decays while idle, and excludes the idle time from the next sample', () => {
    const rate = new CallRate(0);
    for (let second = 1; second <= 60; second++) rate.sample({ calls: 200, nowMs: second * 1_000 });
    rate.begin(3_600_000);
    expect(rate.perSecond).to.be.below(0.001);
    rate.sample({ calls: 1_000, nowMs: 3_601_000 });
    expect(rate.perSecond).to.be.closeTo(1_000 * (1 - Math.exp(-0.1)), 0.1);
  });
});

describe('hottest', () => {
  const load = (section: number, callsPerSecond: number) => ({ section: section as SectionId, callsPerSecond });

  it('omits idle sections and rounds the rates', () => {
    expect(hottest([load(1, 0.4), load(2, 10.6), load(3, 0)])).to.deep.equal([load(2, 11)]);
  });

  it('keeps the 1,000 sections with the highest rates', () => {
    const all = Array.from({ length: 5_000 }, (_, section) => load(section, (section * 7_919) % 5_003));
    const kept = hottest(all);
    const least = Math.min(...kept.map(({ callsPerSecond }) => callsPerSecond));
    expect(kept).to.have.length(1_000);
    expect(all.filter(({ callsPerSecond }) => callsPerSecond > least)).to.have.length(999);
  });
});
