import { expect } from 'chai';
import { LOADED_SECTIONS_MAX, LoadTracker, LOADS_PER_REPORT_MAX } from '../../../src/arbiter/load.ts';
import { toSectionId } from '../../../src/model/ids.ts';
import { incarnation } from './fixture.ts';

const [A, B] = [incarnation('a1'), incarnation('a2')];
const report = (...pairs: readonly (readonly [number, number])[]) =>
  pairs.map(([section, callsPerSecond]) => ({ section: toSectionId(section), callsPerSecond }));

describe('LoadTracker', () => {
  it('uses the first report unchanged, and smooths later ones with a half-life of 20 s', () => {
    const loads = new LoadTracker();
    loads.record(A, report([1, 100], [2, 50]), 0);
    expect([...loads.map]).to.deep.equal([
      [1, 100],
      [2, 50],
    ]);
    loads.record(A, report([1, 300], [2, 50]), 20_000);
    expect([...loads.map]).to.deep.equal([
      [1, 200],
      [2, 50],
    ]);
  });

  it('decays the load of a section that is no longer reported, and then drops it', () => {
    const loads = new LoadTracker();
    loads.record(A, report([1, 100]), 0);
    loads.record(A, [], 20_000);
    expect([...loads.map]).to.deep.equal([[1, 50]]);
    loads.record(A, [], 200_000);
    expect([...loads.map]).to.deep.equal([]);
  });

  it('attributes the load of a section to the AllocSvr that reported it last', () => {
    const loads = new LoadTracker();
    loads.record(A, report([1, 100], [2, 10]), 0);
    loads.record(B, report([1, 100], [5, 7]), 0);
    expect([loads.callsPerSecond(A), loads.callsPerSecond(B)]).to.deep.equal([10, 107]);
    loads.record(A, report([2, 10]), 20_000);
    expect(loads.map.get(toSectionId(1)), 'its former owner has no say').to.equal(100);
  });

  it('discards the loads of incarnations that are not passed to keepOnly()', () => {
    const loads = new LoadTracker();
    loads.record(A, report([1, 100]), 0);
    loads.record(B, report([2, 100]), 0);
    loads.keepOnly(new Set([B]));
    expect([...loads.map.keys()]).to.deep.equal([2]);
    expect(loads.callsPerSecond(A)).to.equal(0);
  });

  it('limits the sections per report and in total, and ignores NaN and non-positive rates', () => {
    const loads = new LoadTracker();
    loads.record(A, report(...Array.from({ length: LOADS_PER_REPORT_MAX + 5 }, (_, index) => [index, 1] as const)), 0);
    expect(loads.map.size).to.equal(LOADS_PER_REPORT_MAX);
    loads.record(A, report([5_000, Number.NaN], [5_001, -3], [5_002, 0]), 0);
    expect([5_000, 5_001, 5_002].filter((section) => loads.map.has(toSectionId(section)))).to.deep.equal([]);
    for (let run = 1; run <= 105; run += 1) {
      const from = run * 10_000;
      loads.record(
        incarnation(`x${run}`),
        report(...Array.from({ length: 1_000 }, (_, index) => [from + index, 2] as const)),
        0,
      );
    }
    expect(loads.map.size).to.equal(LOADED_SECTIONS_MAX);
  });
});
