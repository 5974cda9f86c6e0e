import { expect } from 'chai';
import { DriverStats } from '../../../../src/raft/driver/stats.ts';

const PEER = 2;

describe('DriverStats', () => {
  const sumMs = (stats: DriverStats): number | undefined => stats.heartbeatsOf(PEER)?.roundTrips.sumMs;
  const missed = (stats: DriverStats): number | undefined => stats.heartbeatsOf(PEER)?.missedCount;

  it('measures the round-trip time of heartbeats', () => {
    const stats = new DriverStats({ heartbeatMs: 100 });
    stats.heartbeatSent(PEER, 1_000);
    stats.heartbeatAnswered(PEER, 1_003);
    stats.heartbeatSent(PEER, 1_100);
    stats.heartbeatAnswered(PEER, 1_105);
    expect([sumMs(stats), missed(stats)]).to.deep.equal([8, 0]);
  });

  it('counts a heartbeat as missed when the next one is due, not when a read sends one early', () => {
    const stats = new DriverStats({ heartbeatMs: 100 });
    for (const ms of [0, 1, 50, 100, 101, 200]) stats.heartbeatSent(PEER, ms);
    expect(missed(stats)).to.equal(2);
    stats.heartbeatAnswered(PEER, 210);
    expect([sumMs(stats), missed(stats)]).to.deep.equal([210, 2]);
  });

  it('ignores a heartbeat reply without a request, or after forgetUnanswered', () => {
    const stats = new DriverStats({ heartbeatMs: 100 });
    stats.heartbeatAnswered(PEER, 5);
    expect(stats.heartbeatsOf(PEER)).to.equal(undefined);
    stats.heartbeatSent(PEER, 10);
    stats.forgetUnanswered();
    stats.heartbeatAnswered(PEER, 9_000);
    expect(sumMs(stats)).to.equal(0);
  });
});
