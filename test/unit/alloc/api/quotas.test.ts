import { expect } from 'chai';
import { CALLERS_MAX, RETRY_AFTER_MAX_MS, Quotas, callerQuotas } from '../../../../src/alloc/api/limits.ts';
import { SeqError } from '../../../../src/base/errors.ts';

const LIMITS = { operationsPerSecond: 100, numbersPerSecond: 1_000, burstMs: 1_000 };

describe('Quotas', () => {
  it('rejects only the caller that exceeded operationsPerSecond, with retryAfterMs', () => {
    const quotas = new Quotas(LIMITS);
    expect(quotas.of('10.0.0.1', 0).refusal(120, 0)).to.equal(undefined);
    const refusal = quotas.of('10.0.0.1', 0).refusal(1, 0);
    expect(refusal).to.be.instanceOf(SeqError);
    expect(refusal).to.include({ code: 'RESOURCE_EXHAUSTED', definite: true, retryAfterMs: 200 });
    expect(refusal?.message).to.equal('10.0.0.1 must not exceed 100 operations a second');
    expect(quotas.of('10.0.0.2', 0).refusal(1, 0)).to.equal(undefined);
    expect(quotas.of('10.0.0.1', 201).refusal(1, 201)).to.equal(undefined);
  });

  it('does not charge for rejected calls', () => {
    const quota = new Quotas(LIMITS).of('a', 0);
    quota.refusal(110, 0);
    for (let count = 0; count < 10; count += 1) expect(quota.refusal(100, 0)?.retryAfterMs).to.equal(100);
  });

  it('rejects a caller that exceeded numbersPerSecond, and caps retryAfterMs', () => {
    const quota = new Quotas(LIMITS).of('a', 0);
    expect(quota.refusal(1, 0)).to.equal(undefined);
    quota.chargeNumbers(3_000);
    expect(quota.refusal(1, 0)).to.include({
      retryAfterMs: 2_000,
      message: 'a must not exceed 1000 numbers a second',
    });
    quota.chargeNumbers(1_000_000_000);
    expect(quota.refusal(1, 0)?.retryAfterMs).to.equal(RETRY_AFTER_MAX_MS);
  });

  it('charges no operations for a call that is refused for its numbers', () => {
    const quota = new Quotas(LIMITS).of('a', 0);
    quota.chargeNumbers(1_500);
    expect(quota.refusal(1_000, 0)?.retryAfterMs).to.equal(500);
    expect(quota.refusal(1, 501)).to.equal(undefined);
  });

  it('treats a limit of 0 as unlimited', () => {
    const quota = new Quotas({ ...LIMITS, operationsPerSecond: 0 }).of('a', 0);
    expect(quota.refusal(1_000_000, 0)).to.equal(undefined);
    expect(quota.refusal(1, 0)).to.equal(undefined);
    expect(callerQuotas({ operationsPerSecond: 0, numbersPerSecond: 0, burstMs: 1_000 })).to.equal(undefined);
    expect(callerQuotas(LIMITS)).to.be.instanceOf(Quotas);
  });

  it('evicts the least recently seen caller beyond CALLERS_MAX', () => {
    const quotas = new Quotas(LIMITS);
    for (const caller of ['first', 'busy']) quotas.of(caller, 0).refusal(1_000, 0);
    for (let count = 0; count < CALLERS_MAX - 1; count += 1) {
      quotas.of(`caller ${count}`, 0);
      quotas.of('busy', 0);
    }
    expect(quotas.of('busy', 0).refusal(1, 0)).to.be.instanceOf(SeqError);
    expect(quotas.of('first', 0).refusal(1, 0)).to.equal(undefined);
  });
});
