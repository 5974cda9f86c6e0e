import { expect } from 'chai';
import { DurationCounts } from '../../../src/base/histogram.ts';
import { Metrics } from '../../../src/telemetry/metrics.ts';
import { addRaftMetrics, type RaftStats } from '../../../src/telemetry/store-metrics.ts';
import { readPage } from '../../harness/interfaces/metrics-page.ts';

const took = (...ms: readonly number[]): DurationCounts => {
  const counts = new DurationCounts();
  for (const each of ms) counts.add(each);
  return counts;
};

const WORK: RaftStats = {
  pendingCount: 2,
  committedCount: 30,
  failedCount: 4,
  commits: took(1, 2),
  applies: took(0.01),
  reads: took(3),
  peers: [
    { name: 's2', lag: 5, heartbeats: { roundTrips: took(0.5, 8_000), missedCount: 1 } },
    { name: 's3', lag: undefined, heartbeats: undefined },
  ],
};

describe('addRaftMetrics', () => {
  const shownOf = async (read: () => RaftStats | undefined) => {
    const metrics = new Metrics({ version: 'x', hasProcess: false });
    addRaftMetrics(metrics, read);
    return async (sample: string): Promise<number | undefined> =>
      readPage(await metrics.render())
        .get(`seqsvr_raft_${sample.replace(/\{.*/, '').replace(/_(bucket|sum|count)$/, '')}`)
        ?.samples.get(`seqsvr_raft_${sample}`);
  };

  it('exports proposal counts and the commit, apply and read-index durations', async () => {
    const sample = await shownOf(() => WORK);
    expect(await sample('proposals_pending')).to.equal(2);
    expect(await sample('proposals_committed_total')).to.equal(30);
    expect(await sample('proposals_failed_total')).to.equal(4);
    expect(await sample('commit_duration_seconds_count')).to.equal(2);
    expect(await sample('commit_duration_seconds_sum')).to.equal(0.003);
    expect(await sample('apply_duration_seconds_bucket{le="0.00005"}')).to.equal(1);
    expect(await sample('read_index_duration_seconds_sum')).to.equal(0.003);
  });

  it('exports peer metrics by name, omitting unknown values and removed peers', async () => {
    let work = WORK;
    const sample = await shownOf(() => work);
    expect(await sample('peer_lag_entries{peer="s2"}')).to.equal(5);
    expect(await sample('peer_lag_entries{peer="s3"}')).to.equal(undefined);
    expect(await sample('heartbeat_failures_total{peer="s2"}')).to.equal(1);
    expect(await sample('peer_rtt_seconds_count{peer="s2"}')).to.equal(2);
    // A member that has left is not shown for ever.
    work = { ...WORK, peers: [] };
    expect(await sample('peer_lag_entries{peer="s2"}')).to.equal(undefined);
  });

  it('exports 0 before the node runs', async () => {
    const sample = await shownOf(() => undefined);
    expect([await sample('proposals_pending'), await sample('commit_duration_seconds_count')]).to.deep.equal([0, 0]);
  });
});
