import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { CallBudget, isRetryable, type StoreCall } from '../../../../src/store/client/retry.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('CallBudget', () => {
  let clock: VirtualClock;
  const budget = (call: StoreCall = { timeoutMs: 10_000 }) =>
    new CallBudget({
      what: 'raise',
      clock,
      random: new SeededRandom(1),
      call,
      attemptTimeoutMs: 250,
      triesPerRound: 4,
    });
  const notLeader = new SeqError('NOT_LEADER', 'not me');
  const timeout = new SeqError('TIMEOUT', 'no answer');

  beforeEach(() => {
    clock = new VirtualClock();
  });

  it('starts with attemptMinMs if that is longer than the default, up to 2 s', () => {
    const timeoutsMs = [100, 900, 5_000].map((attemptMinMs) => budget({ timeoutMs: 8_000, attemptMinMs }).attemptMs);
    expect(timeoutsMs).to.deep.equal([250, 900, 2_000]);
  });

  it('limits an attempt to attemptTimeoutMs or the remaining time', () => {
    const call = budget({ timeoutMs: 300 });
    expect(call.attemptMs).to.equal(250);
    clock.advance(200);
    expect(call.attemptMs).to.equal(100);
    clock.advance(200);
    expect(call.attemptMs).to.equal(0);
  });

  it('allows no retry if too little time remains for it', () => {
    const call = budget({ timeoutMs: 100 });
    clock.advance(81);
    expect(call.attemptMs).to.equal(19);
    call.failed(notLeader);
    expect(call.attemptMs).to.equal(0);
  });

  it('doubles the attempt timeout after each TIMEOUT, up to 2 s', () => {
    const call = budget();
    const given = [0, 1, 2, 3, 4].map(() => {
      const { attemptMs } = call;
      call.failed(timeout);
      return attemptMs;
    });
    expect(given).to.deep.equal([250, 500, 1000, 2000, 2000]);
  });

  it('pauses only between rounds, with jitter, never above 500 ms', () => {
    const call = budget();
    const pauses = Array.from({ length: 40 }, () => {
      call.failed(notLeader);
      return call.pauseMs();
    });
    expect(pauses.filter((pauseMs) => pauseMs > 0)).to.have.length(10);
    expect(Math.max(...pauses)).to.be.within(200, 500);
  });

  it('pauses for the retryAfterMs of the last error', () => {
    const call = budget();
    call.failed(new SeqError('RESOURCE_EXHAUSTED', 'full', { retryAfterMs: 70 }));
    expect(call.pauseMs()).to.equal(70);
  });

  it('spent() returns a definite UNAVAILABLE if every attempt failed definitely', () => {
    const call = budget();
    call.failed(notLeader);
    expect(call.spent()).to.include({ code: 'UNAVAILABLE', definite: true, attempts: 1 });
  });

  it('never fails definitely once an attempt may have arrived, even if the last one was refused', () => {
    const call = budget();
    call.failed(timeout);
    const refused = new SeqError('NOT_OWNER', 'superseded');
    call.failed(refused);
    expect(call.refusal(refused)).to.include({ code: 'NOT_OWNER', definite: false, attempts: 2 });
    expect(call.spent().definite).to.equal(false);
  });

  it('spent() returns TIMEOUT after a timeout, and UNAVAILABLE after NOT_LEADER', () => {
    const call = budget();
    call.failed(timeout);
    expect(call.spent()).to.include({ code: 'TIMEOUT' });
    call.failed(notLeader);
    expect(call.spent()).to.include({ code: 'UNAVAILABLE', cause: notLeader });
  });

  it('spent() returns ABORTED with the abort reason if the signal is aborted', () => {
    const reason = new Error('enough');
    const call = budget({ timeoutMs: 100, signal: AbortSignal.abort(reason) });
    expect(call.spent()).to.include({ code: 'ABORTED', cause: reason, definite: true });
  });

  it('isRetryable accepts NOT_LEADER and a remote CLOSED, but not NOT_OWNER or a local CLOSED', () => {
    expect(isRetryable(notLeader)).to.equal(true);
    expect(isRetryable(new SeqError('CLOSED', 'the server closes', { endpoint: 'a:1' }))).to.equal(true);
    expect(isRetryable(new SeqError('CLOSED', 'our own end'))).to.equal(false);
    expect(isRetryable(new SeqError('NOT_OWNER', 'superseded'))).to.equal(false);
  });
});
