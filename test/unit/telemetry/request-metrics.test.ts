import { expect } from 'chai';
import { type ErrorCode, ERRORS } from '../../../src/base/errors.ts';
import { DurationCounts } from '../../../src/base/histogram.ts';
import { MethodStats } from '../../../src/rpc/server/method-stats.ts';
import { requestsOf } from '../../../src/telemetry/alloc-metrics.ts';

describe('requestsOf', () => {
  it('sums Exchange operations and unary SeqService calls by result', () => {
    const failedCounts = Object.fromEntries(Object.keys(ERRORS).map((code) => [code, 0])) as Record<ErrorCode, number>;
    failedCounts.NOT_OWNER = 3;
    failedCounts.RESOURCE_EXHAUSTED = 1;
    const next = new MethodStats('/seqsvr.v1.SeqService/Next', { requestStream: false, responseStream: false });
    for (const status of [0, 0, 9, 14]) next.handled(status, 1);
    // Its operations are counted, and not the stream; other services hand out nothing.
    const exchange = new MethodStats('/seqsvr.v1.SeqService/Exchange', { requestStream: true, responseStream: true });
    const status = new MethodStats('/seqsvr.v1.AdminService/GetStatus', {
      requestStream: false,
      responseStream: false,
    });
    for (const other of [exchange, status]) other.handled(0, 1);
    const answers = { answeredCount: 100, failedCounts, replies: new DurationCounts() };
    const none = { ok: 0, moved: 0, unavailable: 0, overloaded: 0, timeout: 0, invalid: 0, other: 0 };
    expect(requestsOf(answers, [next, exchange, status])).to.deep.equal({
      ...none,
      ok: 98,
      moved: 4,
      overloaded: 1,
      unavailable: 1,
    });
    expect(requestsOf(undefined, [])).to.deep.equal(none);
  });
});
