import { getEventListeners } from 'node:events';
import { expect } from 'chai';
import type { Canceller } from '../../../src/base/cancellation.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { ATTEMPT_MAX_MS, CallScope } from '../../../src/client/retry.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('client/call-scope', () => {
  it('stops with TIMEOUT after timeoutMs', () => {
    const clock = new VirtualClock();
    const scope = scopeOf(clock);
    clock.advance(99);
    expect(scope.stopError).to.equal(undefined);
    clock.advance(1);
    expect(scope.stopError).to.include({ code: 'TIMEOUT' });
    expect(scope.attempt().signal.aborted).to.equal(true);
  });

  it('reports TIMEOUT at the deadline even if its timer has not fired yet', () => {
    const clock = new VirtualClock();
    const scope = scopeOf(clock);
    clock.stall(100);
    expect(scope.stopError).to.include({ code: 'TIMEOUT' });
  });

  it('limits an attempt to ATTEMPT_MAX_MS or the remaining time, whichever is less', () => {
    const clock = new VirtualClock();
    const scope = scopeOf(clock, 1_500);
    expect(scope.attempt().timeoutMs).to.equal(ATTEMPT_MAX_MS);
    clock.advance(1_100);
    expect(scope.attempt().timeoutMs).to.equal(400);
  });

  it('keeps the first stopError when the deadline passes later', () => {
    const clock = new VirtualClock();
    const scope = scopeOf(clock);
    scope.stop(new SeqError('CLOSED', 'closed'));
    clock.advance(200);
    expect(scope.stopError).to.include({ code: 'CLOSED' });
  });

  it('resolves sleep() and wait() immediately on stop()', async () => {
    const clock = new VirtualClock();
    const scope = scopeOf(clock);
    const both = Promise.all([scope.sleep(90), scope.wait(new Promise<never>(() => undefined))]);
    scope.stop(new SeqError('CLOSED', 'closed'));
    expect(await both).to.deep.equal([undefined, undefined]);
    expect(await scope.wait(new Promise<never>(() => undefined))).to.equal(undefined);
  });

  it('leaves no timer or abort listener after end()', async () => {
    const clock = new VirtualClock();
    const abort = new AbortController();
    const scope = new CallScope({ clock, timeoutMs: 100, signal: abort.signal });
    for (let count = 0; count < 20; count++) await scope.wait(Promise.resolve(count));
    expect((scope.signal as Canceller).listenerCount).to.equal(1);
    scope.end();
    expect(clock.timerCount).to.equal(0);
    expect(getEventListeners(abort.signal, 'abort')).to.have.length(0);
  });
});

function scopeOf(clock: VirtualClock, timeoutMs = 100): CallScope {
  return new CallScope({ clock, timeoutMs, signal: undefined });
}
