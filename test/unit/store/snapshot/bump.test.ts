import { expect } from 'chai';
import { Preallocator } from '../../../../src/alloc/counters/preallocator.ts';
import type { Seq } from '../../../../src/model/ids.ts';
import { RAISE_AHEAD_MAX } from '../../../../src/model/window.ts';
import {
  type BumpInput,
  recoverState,
  recoveryBump,
  safeBump,
  trafficOf,
} from '../../../../src/store/snapshot/restart-state.ts';
import { generationAfter } from '../../../../src/store/state/lift.ts';
import { GENERATION, INIT, MEMBER, raiseOf, run, TestReplica } from '../../../harness/fixtures/store.ts';

const HOUR_MS = 3_600_000;
const FOUNDED_S = 1_700_000_000;
const TAKEN_AT_MS = FOUNDED_S * 1000 + 100 * HOUR_MS;

describe('safeBump for a restore', () => {
  const past: BumpInput = {
    raiseBy: 10_000n,
    maxSeq: 360_000n,
    generation: FOUNDED_S,
    jumpRate: 1_000,
    takenAtMs: TAKEN_AT_MS,
    growth: { maxSeqPerSecond: 2_000, observedMs: HOUR_MS },
    nowMs: TAKEN_AT_MS + HOUR_MS,
  };

  it('is the age times the fastest rate ever observed times ten, plus one window', () => {
    expect(safeBump(past)).to.deep.equal({
      ageMs: HOUR_MS,
      observedPerSecond: 2_000,
      meanPerSecond: 1,
      safetyFactor: 10,
      byRate: 72_000_000n,
      least: RAISE_AHEAD_MAX,
      jumpRate: 1_000,
      byAge: 3_600_000n,
      bump: 82_000_000n,
      importedPercent: 10,
    });
  });

  it('grows at least at the rate of a jump, so that a second restore of one snapshot starts above the first', () => {
    const bumps = [20, 40].map((minutes) =>
      safeBump({ ...past, growth: undefined, nowMs: TAKEN_AT_MS + minutes * 60_000 }),
    );
    expect(bumps.map((estimate) => estimate?.bump)).to.deep.equal([11_200_000n, 12_400_000n]);
  });

  it('caps importedPercent at 100', () => {
    expect(safeBump({ ...past, nowMs: TAKEN_AT_MS + 1_000 * HOUR_MS })?.importedPercent).to.equal(100);
  });

  it('is at least RAISE_AHEAD_MAX and at least raiseBy', () => {
    expect(safeBump({ ...past, nowMs: TAKEN_AT_MS })?.bump).to.equal(RAISE_AHEAD_MAX);
    expect(safeBump({ ...past, nowMs: TAKEN_AT_MS, raiseBy: 2n ** 31n })?.bump).to.equal(2n ** 31n);
  });

  it('uses the mean rate since bootstrap if the observed rate is lower or missing', () => {
    const fast = { ...past, maxSeq: 360_000_000_000n };
    expect(safeBump({ ...fast, growth: undefined })).to.deep.include({
      observedPerSecond: undefined,
      meanPerSecond: 1_000_000,
      bump: 36_010_000_000n,
    });
    expect(safeBump(fast)?.bump).to.equal(36_010_000_000n);
  });

  it('grows with the snapshot age, and is undefined if the snapshot or bootstrap is in the future', () => {
    expect(safeBump({ ...past, nowMs: TAKEN_AT_MS + 10 * HOUR_MS })?.bump).to.equal(730_000_000n);
    expect(safeBump({ ...past, nowMs: TAKEN_AT_MS - 1 })).to.equal(undefined);
    expect(safeBump({ ...past, generation: TAKEN_AT_MS / 1000 + 1 })).to.equal(undefined);
  });

  it('is RAISE_AHEAD_MAX for a cluster that was created in the same second', () => {
    expect(
      safeBump({ ...past, growth: undefined, maxSeq: 10_000n, takenAtMs: FOUNDED_S * 1000, nowMs: FOUNDED_S * 1000 })
        ?.bump,
    ).to.equal(RAISE_AHEAD_MAX);
  });
});

describe('recoveryBump', () => {
  it('covers 100 raises of a busy section, or 100 times raiseBy if that is larger', () => {
    // One raise that this node does not know of is enough: at 200,000 numbers a second it opens ten million.
    const busy = new Preallocator({ raiseBy: 10_000n, aheadMs: 60_000, trueMax: 0n as Seq, nowMs: 0 });
    for (let second = 1; second <= 60; second++)
      busy.sample({ trueMax: BigInt(second * 200_000) as Seq, nowMs: second * 1_000 });
    const known = 12_000_000n as Seq;
    const missed = (busy.target({ trueMax: known, maxSeq: known, needed: known }) ?? known) - known;
    expect(Number(missed)).to.equal(10_000_000);
    expect(Number(recoveryBump(10_000n))).to.be.at.least(100 * Number(missed));
    expect(recoveryBump(20_000_000n)).to.equal(2_000_000_000n);
  });
});

describe('generationAfter', () => {
  it('returns the time in seconds, or the old generation plus 1 if the clock is behind', () => {
    expect([generationAfter(50, 70_999), generationAfter(50, 1_000)]).to.deep.equal([70, 51]);
  });
});

describe('earlier bumps', () => {
  function used(level: number) {
    const store = new TestReplica();
    store.run({ ...INIT, level });
    store.register(run('a1'));
    store.assign(run('a1'), 3);
    store.raise(run('a1'), raiseOf(3, 1, 900n));
    return store;
  }

  for (const level of [3, 4])
    it(`change neither the growth nor the period of the average rate at level ${level}`, () => {
      const { state } = used(level);
      for (const later of [1_000, 2_000, 3_000]) {
        expect(trafficOf(state)).to.deep.equal({ maxSeq: 900n, generation: GENERATION });
        recoverState(state, { generation: GENERATION + later, bump: 10_000_000n, member: MEMBER });
      }
    });

  it('are not assumed in a cluster whose sections are all in use', () => {
    const store = used(3);
    for (let round = 0; round < 2; round++) store.assign(run('a1'), 0, 70);
    expect(store.section(0).base).to.not.equal(0n);
    expect(trafficOf(store.state).maxSeq).to.equal(store.section(3).maxSeq);
  });
});
