import { expect } from 'chai';
import { MethodStats } from '../../../../src/rpc/server/method-stats.ts';
import { NO_SERVER_STATS, sumServerStats } from '../../../../src/rpc/server/server.ts';

describe('sumServerStats', () => {
  const figures = (unit: number) => ({
    connections: {
      openCount: unit,
      refusedCount: 2 * unit,
      silentCount: 3 * unit,
      wrongProtocolCount: 4 * unit,
      faultyCount: 8 * unit,
      expiredCount: 11 * unit,
      blockedCount: 12 * unit,
    },
    calls: {
      openCount: 5 * unit,
      refusedCount: 6 * unit,
      unfinishedCount: 7 * unit,
      compressedCount: 9 * unit,
      deniedCount: 10 * unit,
    },
    methods: [calledOnce('/a.B/C'), calledOnce(`/a.B/Of${unit}`)],
  });

  function calledOnce(path: string): MethodStats {
    const method = new MethodStats(path, { requestStream: false, responseStream: false });
    method.started();
    method.handled(0, 1);
    return method;
  }

  it('sums the stats of all ports, and skips a port without stats', () => {
    const { connections, calls } = figures(101);
    const sum = sumServerStats([{ stats: figures(1) }, {}, { stats: figures(100) }]);
    expect([sum.connections, sum.calls]).to.deep.equal([connections, calls]);
  });

  it('merges the counts of a method that two ports serve', () => {
    const { methods } = sumServerStats([{ stats: figures(1) }, { stats: figures(2) }]);
    const shown = methods.map(({ method, startedCount, codeCounts, durationCounts, durationSumMs }) => [
      method,
      startedCount,
      codeCounts[0],
      durationCounts[5],
      durationSumMs,
    ]);
    expect(shown).to.deep.equal([
      ['C', 2, 2, 2, 2],
      ['Of1', 1, 1, 1, 1],
      ['Of2', 1, 1, 1, 1],
    ]);
  });

  it('returns NO_SERVER_STATS for an empty list', () => {
    expect(sumServerStats([])).to.deep.equal(NO_SERVER_STATS);
  });
});
