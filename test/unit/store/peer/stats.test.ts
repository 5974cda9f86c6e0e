import { expect } from 'chai';
import { Lane } from '../../../../src/rpc/gen/seqsvr/v1/raft.ts';
import type { StoreEvent } from '../../../../src/store/events.ts';
import { PeerStats } from '../../../../src/store/peer/stats.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('PeerStats', () => {
  it('emits the first event immediately, then one per minute with a count, and keeps totals', () => {
    const clock = new VirtualClock();
    const eventsOf: StoreEvent[] = [];
    const stats = new PeerStats({ clock, observe: (event) => eventsOf.push(event) });
    for (let second = 0; second < 61; second += 1) {
      stats.refused(3, 'otherCluster', `at ${second}`);
      clock.advance(1_000);
    }
    stats.refused(4, 'otherCluster', 'another');
    stats.dropped(3, Lane.LANE_APPEND, 'full', 5);
    expect(eventsOf).to.deep.equal([
      { type: 'peerRefused', nodeId: 3, reason: 'otherCluster', why: 'at 0', count: 1 },
      { type: 'peerRefused', nodeId: 3, reason: 'otherCluster', why: 'at 60', count: 60 },
      { type: 'peerRefused', nodeId: 4, reason: 'otherCluster', why: 'another', count: 1 },
      { type: 'peerDropped', peerId: 3, lane: Lane.LANE_APPEND, why: 'full', count: 5 },
    ]);
    expect([stats.counts.refused.otherCluster, stats.counts.dropped.full]).to.deep.equal([62, 5]);
  });

  it('tracks at most 256 distinct events for throttling, and evicts the oldest', () => {
    const eventsOf: number[] = [];
    const stats = new PeerStats({
      clock: new VirtualClock(),
      observe: (event) => event.type === 'peerRefused' && eventsOf.push(event.nodeId),
    });
    for (const nodeId of [1, ...Array.from({ length: 256 }, (_, at) => at + 2), 1, 257])
      stats.refused(nodeId, 'unknownMember', '');
    expect(eventsOf.length).to.equal(258);
    expect(eventsOf.at(-1), 'forgotten, so it is news; the newest is not').to.equal(1);
  });
});
