import { expect } from 'chai';
import { afterLong, every, sleep, systemClock, TIMER_MAX_MS } from '../../../src/base/clock.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const DAY_MS = 24 * 3_600_000;

describe('clock', () => {
  it('resolves sleep() exactly after the given delay', async () => {
    const clock = new VirtualClock();
    let isAwake = false;
    const sleeping = sleep(clock, 100).then(() => {
      isAwake = true;
    });
    await clock.elapse(99);
    expect(isAwake).to.equal(false);
    await clock.elapse(1);
    expect(isAwake).to.equal(true);
    await sleeping;
  });

  it('resolves sleep() immediately if its signal is or becomes aborted, and leaves no timer', async () => {
    const clock = new VirtualClock();
    await sleep(clock, 100, AbortSignal.abort());
    const abort = new AbortController();
    const sleeping = sleep(clock, 100, abort.signal);
    abort.abort();
    await sleeping;
    expect(clock.timerCount).to.equal(0);
  });

  it('repeats an every() callback until it is cancelled, even from within the callback', () => {
    const clock = new VirtualClock();
    const firedAtMs: number[] = [];
    const startMs = clock.nowMs();
    const end = every(clock, 10, () => {
      firedAtMs.push(clock.nowMs() - startMs);
      if (firedAtMs.length === 3) end();
    });
    clock.advance(100);
    expect(firedAtMs).to.deep.equal([10, 20, 30]);
    expect(clock.timerCount).to.equal(0);
  });

  it('returns consistent monotonic, uptime and wall times from consecutive now() calls', () => {
    const before = systemClock.now();
    const after = systemClock.now();
    expect(after.monoMs).to.be.at.least(before.monoMs);
    expect(after.uptimeMs).to.be.at.least(before.uptimeMs);
    expect(Math.abs(after.wallMs - before.wallMs)).to.be.below(60_000);
  });

  it("does not fire early for delays above the 2^31-1 ms limit of Node's timers", async () => {
    const fired: string[] = [];
    const endAll = [2 ** 31, 90 * DAY_MS, 1e300, Number.POSITIVE_INFINITY].flatMap((delayMs) => [
      systemClock.after(delayMs, () => fired.push(`after ${delayMs}`)),
      every(systemClock, delayMs, () => fired.push(`every ${delayMs}`)),
    ]);
    const stop = new AbortController();
    const asleep = sleep(systemClock, 30 * DAY_MS, stop.signal).then(() => fired.push('awake'));
    // Node fires what is too long for it after 1 ms, and timers in the order of their moments.
    await sleep(systemClock, 20);
    const early = [...fired];
    for (const end of endAll) end();
    stop.abort();
    await asleep;
    expect(early).to.deep.equal([]);
  });

  it('fires afterLong() on time by chaining timers of at most TIMER_MAX_MS', () => {
    const clock = new VirtualClock();
    const delays: number[] = [];
    const asNode = {
      nowMs: () => clock.nowMs(),
      after(delayMs: number, fire: () => void) {
        delays.push(delayMs);
        return clock.after(delayMs, fire);
      },
    };
    const startMs = clock.nowMs();
    const firedAfterMs: number[] = [];
    afterLong(asNode, 90 * DAY_MS, () => firedAfterMs.push(clock.nowMs() - startMs));
    const cancel = afterLong(asNode, 90 * DAY_MS, () => firedAfterMs.push(Number.NaN));
    clock.advance(60 * DAY_MS);
    cancel();
    clock.advance(60 * DAY_MS);
    expect(firedAfterMs).to.deep.equal([90 * DAY_MS]);
    expect(Math.max(...delays)).to.equal(TIMER_MAX_MS);
    expect(clock.timerCount).to.equal(0);
  });

  it('cancels a real timer and runs a deferred call in a later turn', async () => {
    const told: string[] = [];
    systemClock.after(0, () => told.push('cancelled'))();
    await new Promise<void>((resolve) => {
      systemClock.after(5, resolve);
      systemClock.defer(() => told.push('deferred'));
      told.push('now');
    });
    expect(told).to.deep.equal(['now', 'deferred']);
  });
});
