import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { DURATION_BUCKETS } from '../../../src/base/histogram.ts';
import { ClientStats } from '../../../src/client/metrics.ts';

describe('ClientStats', () => {
  it('counts calls by method and result code', () => {
    const stats = new ClientStats();
    stats.of('next').answered(1);
    stats.of('next').answered(1);
    stats.of('next').failed('TIMEOUT', 5_000);
    stats.of('current').failed('CLOSED', 0);
    const { requests, durationSums } = stats.read();
    expect(requests.filter(({ count }) => count > 0)).to.deep.equal([
      { method: 'next', code: 'OK', count: 2 },
      { method: 'next', code: 'TIMEOUT', count: 1 },
      { method: 'current', code: 'CLOSED', count: 1 },
    ]);
    expect(requests.filter(({ code }) => code === 'OK').map(({ method }) => method)).to.deep.equal([
      'next',
      'nextRange',
      'nextMany',
      'current',
      'advance',
    ]);
    expect(durationSums[0]).to.deep.equal({ method: 'next', seconds: 5.002 });
  });

  it('puts each duration into the bucket whose bound it does not exceed', () => {
    for (const bound of DURATION_BUCKETS) {
      for (const [tookMs, isWithin] of [
        [bound * 1_000 * 0.999, true],
        [bound * 1_000 * 1.001, false],
      ] as const) {
        const stats = new ClientStats();
        stats.of('next').answered(tookMs);
        const row = stats.read().durations.find(({ method, le }) => method === 'next' && le === bound);
        expect(row?.count, `${tookMs} ms, at most ${bound} s`).to.equal(isWithin ? 1 : 0);
      }
    }
    const stats = new ClientStats();
    for (const tookMs of [0, 0.05, 1e9]) stats.of('next').answered(tookMs);
    const counts = stats.read().durations.filter(({ method }) => method === 'next');
    expect([counts[0]?.count, counts.at(-2)?.count, counts.at(-1)]).to.deep.equal([
      2,
      2,
      { method: 'next', le: Number.POSITIVE_INFINITY, count: 3 },
    ]);
  });

  it('measures durations in answered() up to replyAtMs', () => {
    const stats = new ClientStats();
    stats.replyAtMs = 1_010;
    stats.answered('next', 1_000);
    stats.answered('nextMany', 990);
    expect(stats.read().durationSums.filter(({ seconds }) => seconds > 0)).to.deep.equal([
      { method: 'next', seconds: 0.01 },
      { method: 'nextMany', seconds: 0.02 },
    ]);
  });

  it('counts retries by error code', () => {
    const stats = new ClientStats();
    for (const code of ['NOT_OWNER', 'UNAVAILABLE', 'NOT_OWNER'] as const)
      stats.retried(new SeqError(code, 'so it was'));
    expect(stats.read().retries).to.deep.equal([
      { reason: 'NOT_OWNER', count: 2 },
      { reason: 'UNAVAILABLE', count: 1 },
    ]);
  });
});
