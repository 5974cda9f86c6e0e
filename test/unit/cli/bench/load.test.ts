import { expect } from 'chai';
import { Canceller } from '../../../../src/base/cancellation.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { LoadStats, type LoadOptions, GRACE_PERIOD_MS, runLoad } from '../../../../src/cli/bench/load.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { turningClock, whileTimePasses } from '../turning-clock.ts';

describe('runLoad', () => {
  it('starts ratePerSecond calls per second at even intervals until durationMs ends', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 50, durationMs: 2_000 }, () => 0);
    await fixture.run(3_000);
    expect(fixture.madeAtMs).to.deep.equal(Array.from({ length: 100 }, (_, at) => at * 20));
    expect([fixture.stats.latency.count, fixture.stats.lateCount]).to.deep.equal([100, 0]);
  });

  it('measures latency from the scheduled start, so a stall shows in every delayed call', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 1_000, durationMs: 3_000 }, () => 1);
    await fixture.elapse(1_000);
    // The whole process stands still, as in a long garbage collection: nothing is made meanwhile.
    fixture.clock.stall(1_000);
    await fixture.run(3_000);
    const { latency } = fixture.stats;
    expect(latency.count).to.equal(3_000);
    expect(latency.maxMs).to.be.within(1_000, 1_010);
    // A third of all were due in that second, on average half of it late.
    expect(latency.percentileMs(0.83)).to.be.within(450, 550);
    expect(latency.percentileMs(0.5)).to.be.below(5);
  });

  it('makes rate x duration calls for uneven rates and for a 1 ms duration', async () => {
    for (const [ratePerSecond, durationMs, callCount] of [
      [7, 2_000, 14],
      [3, 1_000, 3],
      [333, 3_000, 999],
      [1, 1, 1],
    ] as const) {
      const fixture = new LoadFixture({ ratePerSecond, durationMs }, () => 1);
      await fixture.run(4_000);
      expect(fixture.madeAtMs.length, `${ratePerSecond}/s for ${durationMs} ms`).to.equal(callCount);
    }
  });

  it('limits calls in flight to concurrency, and starts overdue calls when a slot is free', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 2_000, durationMs: 1_000, concurrency: 1_000 }, () => 2_000);
    await fixture.run(6_000);
    expect(fixture.underWayMax).to.equal(1_000);
    expect(fixture.stats.latency.count).to.equal(2_000);
    expect([fixture.stats.lateCount, fixture.stats.unmadeCount]).to.deep.equal([1_000, 0]);
    // Due at 0.5 s, made when the first place was free at 2 s, answered at 4 s.
    expect(fixture.stats.latency.maxMs).to.be.within(3_490, 3_510);
  });

  it('gives each call index to one call at a time, and passes each reply to its call', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 1_000, durationMs: 500, concurrency: 7 }, (at) => 1 + (at % 5));
    await fixture.run(2_000);
    expect(fixture.mistakes).to.deep.equal([]);
    expect(fixture.stats.latency.count).to.equal(500);
  });

  it('stops after the grace period when it falls behind, and reports the rest as unmadeCount', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 1_000, durationMs: 1_000, concurrency: 1 }, () => 100);
    await fixture.run(1_000 + GRACE_PERIOD_MS + 200);
    const { latency, unmadeCount } = fixture.stats;
    expect(latency.count).to.be.within(58, 61);
    expect(latency.count + unmadeCount).to.equal(1_000);
  });

  it('runs concurrency callers back to back when ratePerSecond is 0', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 0, concurrency: 3, durationMs: 100 }, () => 10);
    await fixture.run(200);
    expect(fixture.underWayMax).to.equal(3);
    expect(fixture.stats.latency.count).to.equal(30);
    expect(fixture.stats.callsPerSecond).to.be.within(290, 301);
  });

  it('counts failures by error code and continues', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 100, durationMs: 100 }, (at) =>
      at % 2 === 0 ? new SeqError('UNAVAILABLE', 'no') : 1,
    );
    await fixture.run(300);
    expect([...fixture.stats.failures]).to.deep.equal([['UNAVAILABLE', 5]]);
    expect([fixture.stats.latency.count, fixture.stats.failedCount]).to.deep.equal([5, 5]);
  });

  it('counts a call as failed when onReply throws a SeqError', async () => {
    for (const ratePerSecond of [0, 100]) {
      const fixture = new LoadFixture({ ratePerSecond, durationMs: 100 }, () => 10);
      fixture.refused = new SeqError('TIMEOUT', 'one of many');
      await fixture.run(300);
      expect([...fixture.stats.failures]).to.deep.equal([['TIMEOUT', fixture.madeAtMs.length]]);
      expect(fixture.stats.latency.count).to.equal(0);
    }
  });

  it('yields to the event loop when calls fail immediately', async () => {
    const fixture = new LoadFixture({ ratePerSecond: 0, durationMs: 60_000 }, () => new SeqError('CLOSED', 'no'));
    fixture.clock.after(50, () => fixture.stop.abort(undefined));
    await fixture.run(60);
    expect(fixture.stats.failedCount).to.be.within(190, 210);
    expect(fixture.stats.tookMs).to.be.within(50, 51);
  });

  for (const ratePerSecond of [0, 100]) {
    it(`rejects and stops calling when a call fails with a TypeError (rate ${ratePerSecond})`, async () => {
      const fixture = new LoadFixture({ ratePerSecond, durationMs: 60_000, concurrency: 3 }, (at) =>
        at === 2 ? (new TypeError('a bug') as never) : 5,
      );
      const outcome = await fixture.run(200).catch((error: Error) => error.message);
      expect(outcome).to.equal('a bug');
      const madeCount = fixture.madeAtMs.length;
      await fixture.clock.elapse(200);
      expect(fixture.madeAtMs.length).to.be.at.most(madeCount + 2);
      expect(fixture.clock.timerCount).to.equal(0);
    });
  }

  for (const ratePerSecond of [0, 100]) {
    it(`stops on the stop signal and awaits the calls in flight (rate ${ratePerSecond})`, async () => {
      const fixture = new LoadFixture({ ratePerSecond, durationMs: 60_000 }, () => 5);
      await fixture.elapse(100);
      fixture.stop.abort(undefined);
      await fixture.run(200);
      expect(fixture.madeAtMs.length).to.be.within(9, 31);
      expect(fixture.stats.latency.count).to.equal(fixture.madeAtMs.length);
    });
  }
});

class LoadFixture {
  readonly clock = new VirtualClock();
  readonly stats = new LoadStats();
  readonly stop = new Canceller();
  readonly madeAtMs: number[] = [];
  /** Places that two calls had at once, and answers of another call. */
  readonly mistakes: string[] = [];
  /** What every answer is taken for. */
  refused: SeqError | undefined;
  underWayMax = 0;
  readonly #done: Promise<void>;
  readonly #underWay = new Map<number, number>();
  readonly #startMs = this.clock.nowMs();

  /** `outcome`: how long a call takes, in ms, or what it fails with. */
  constructor(options: Partial<LoadOptions<number>>, outcome: (at: number) => number | SeqError) {
    const calls = {
      begin: (callIndex: number) => this.#begin(callIndex, outcome(this.madeAtMs.length)),
      onReply: (callIndex: number, at: number) => this.#onReply(callIndex, at),
    };
    const fixed = { clock: turningClock(this.clock), calls, stop: this.stop };
    this.#done = runLoad(
      { ratePerSecond: 1, concurrency: options.ratePerSecond === 0 ? 1 : 10_000, durationMs: 1, ...fixed, ...options },
      this.stats,
    );
  }

  async elapse(ms: number): Promise<void> {
    for (let left = ms; left > 0; left--) await this.clock.elapse(1);
  }

  /** Until it is done, within so many ms of its clock. */
  run(withinMs: number): Promise<void> {
    return whileTimePasses(this.clock, this.#done, withinMs);
  }

  #begin(callIndex: number, outcome: number | SeqError): Promise<number> {
    const at = this.madeAtMs.length;
    this.madeAtMs.push(this.clock.nowMs() - this.#startMs);
    if (outcome instanceof Error) return Promise.reject(outcome);
    if (this.#underWay.has(callIndex)) this.mistakes.push(`call index ${callIndex} is taken`);
    this.#underWay.set(callIndex, at);
    this.underWayMax = Math.max(this.underWayMax, this.#underWay.size);
    if (outcome === 0) return Promise.resolve(at);
    return new Promise((resolve) => void this.clock.after(outcome, () => resolve(at)));
  }

  #onReply(callIndex: number, at: number): void {
    if (this.#underWay.get(callIndex) !== at)
      this.mistakes.push(`call index ${callIndex} got the answer of call ${at}`);
    this.#underWay.delete(callIndex);
    if (this.refused !== undefined) throw this.refused;
  }
}
