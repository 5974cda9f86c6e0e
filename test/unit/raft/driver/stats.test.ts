import { expect } from 'chai';
import { Tally } from '../../../../src/raft/driver/stats.js';

const PEER = 2;

describe('Tally', () => {
  const sumMs = (tally: Tally): number | undefined => tally.beatsOf(PEER)?.roundTrips.sumMs;
  const missed = (tally: Tally): number | undefined => tally.beatsOf(PEER)?.missedCount;

  it('measures the way of a heartbeat to its answer', () => {
    const tally = new Tally({ heartbeatMs: 100 });
    tally.beatSent(PEER, 1_000);
    tally.beatAnswered(PEER, 1_003);
    tally.beatSent(PEER, 1_100);
    tally.beatAnswered(PEER, 1_105);
    expect([sumMs(tally), missed(tally)]).to.deep.equal([8, 0]);
  });

  it('counts a heartbeat as missed when the next one is due without an answer, and not when a read sends one at once', () => {
    const tally = new Tally({ heartbeatMs: 100 });
    for (const ms of [0, 1, 50, 100, 101, 200]) tally.beatSent(PEER, ms);
    expect(missed(tally)).to.equal(2);
    tally.beatAnswered(PEER, 210);
    expect([sumMs(tally), missed(tally)]).to.deep.equal([210, 2]);
  });

  it('takes no answer for one that was not asked for, or to another role', () => {
    const tally = new Tally({ heartbeatMs: 100 });
    tally.beatAnswered(PEER, 5);
    expect(tally.beatsOf(PEER)).to.equal(undefined);
    tally.beatSent(PEER, 10);
    tally.beatsOver();
    tally.beatAnswered(PEER, 9_000);
    expect(sumMs(tally)).to.equal(0);
  });
});
