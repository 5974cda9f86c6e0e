import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { storeTelemetry } from '../../../src/daemon/telemetry.ts';
import { DriverStats } from '../../../src/raft/driver/stats.ts';
import { NO_SERVER_STATS } from '../../../src/rpc/server/server.ts';
import type { StoreServer } from '../../../src/store/server.ts';
import { readPage } from '../../harness/interfaces/metrics-page.ts';

/** As much of the members as metrics look at: this node is the learner. */
const MEMBERS = [
  { id: 1, name: 's1', role: 'learner', isActive: true, lag: 7 },
  { id: 2, name: 's2', role: 'voter', isActive: true, lag: 0 },
  { id: 3, name: 's3', role: 'voter', isActive: false, lag: undefined },
];

describe('storeTelemetry', () => {
  const tally = new DriverStats({ heartbeatMs: 100 });

  /** As much of a node as metrics look at. */
  const serverThat = (isLeading: boolean): Pick<StoreServer, 'node' | 'serverStats' | 'status'> =>
    ({
      status: () => ({}),
      serverStats: {
        connections: {
          openCount: 1,
          refusedCount: 2,
          silentCount: 3,
          wrongProtocolCount: 4,
          faultyCount: 9,
          expiredCount: 11,
        },
        calls: { openCount: 5, refusedCount: 6, unfinishedCount: 7, deniedCount: 8, compressedCount: 10 },
        methods: [],
      },
      node: {
        isLeading,
        identity: { nodeId: 1 },
        members: { list: () => MEMBERS },
        work: { stats: tally, pendingCount: 3 },
        raft: {
          role: isLeading ? 'leader' : 'follower',
          term: 1,
          leaderId: 2,
          log: { firstIndex: 3, lastIndex: 9, commitIndex: 1, appliedIndex: 1 },
        },
        transport: { counts: { refused: {}, badMessages: 0, dropped: {}, snapshotsRefused: 0 } },
        state: {
          table: () => undefined,
          version: { generation: 0, value: 0 },
          cluster: undefined,
          allocs: [{ state: 'joined' }, { state: 'gone' }],
        },
      },
    }) as unknown as StoreServer;

  it('counts moved sections only on the leader, so that the sum over all stores is correct', async () => {
    const telemetry = storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' });
    for (const isLeading of [false, true]) {
      telemetry.watch(serverThat(isLeading));
      telemetry.observe({ type: 'sectionsAssigned', sectionCount: 3, reason: 'lease over: a', version: '1.1' });
      telemetry.observe({ type: 'movePlanned', sectionCount: 2, reason: 'spread evenly', version: '1.2' });
    }
    const samples = readPage(await telemetry.metrics.render()).get('seqsvr_arbiter_moves_total')?.samples;
    expect(samples?.get('seqsvr_arbiter_moves_total{reason="lease_over"}')).to.equal(3);
    expect(samples?.get('seqsvr_arbiter_moves_total{reason="spread"}')).to.equal(2);
  });

  it('exports the counts of open and refused connections and calls, 0 before the node serves', async () => {
    const telemetry = storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' });
    const shown = async (): Promise<Record<string, number>> => {
      const page = readPage(await telemetry.metrics.render());
      return Object.fromEntries(
        [...page]
          .filter(([name]) => /^seqsvr_(connections|calls)_/.test(name))
          .flatMap(([, { samples }]) => [...samples]),
      );
    };
    const of = (values: readonly number[]): Record<string, number> =>
      Object.fromEntries(
        [
          'seqsvr_connections_open',
          'seqsvr_connections_refused_total{reason="too_many"}',
          'seqsvr_connections_refused_total{reason="silent"}',
          'seqsvr_connections_refused_total{reason="not_http2"}',
          'seqsvr_calls_open',
          'seqsvr_calls_refused_total{reason="too_many"}',
          'seqsvr_calls_refused_total{reason="unfinished"}',
          'seqsvr_calls_refused_total{reason="denied"}',
          'seqsvr_connections_refused_total{reason="faults"}',
          'seqsvr_calls_refused_total{reason="compressed"}',
          'seqsvr_connections_refused_total{reason="expired"}',
        ].map((name, at) => [name, values[at] ?? -1]),
      );
    expect(await shown()).to.deep.equal(of([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]));
    telemetry.watch(serverThat(false));
    expect(await shown()).to.deep.equal(of([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]));
  });

  it('exports seqsvr_store_quarantined and connection counts until the quarantine ends', async () => {
    const telemetry = storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' });
    const shown = async (): Promise<(number | undefined)[]> => {
      const page = readPage(await telemetry.metrics.render());
      return ['seqsvr_store_quarantined', 'seqsvr_connections_open'].map((name) => page.get(name)?.samples.get(name));
    };
    expect(await shown()).to.deep.equal([0, 0]);
    telemetry.watchQuarantined({
      serverStats: { ...serverThat(false).serverStats, connections: { ...NO_SERVER_STATS.connections, openCount: 9 } },
    });
    expect(await shown()).to.deep.equal([1, 9]);
    telemetry.watch(serverThat(false));
    expect(await shown()).to.deep.equal([0, 1]);
  });

  it('exports the member count on every store, and activity and lag only on the leader', async () => {
    const telemetry = storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' });
    const names = [
      'raft_is_learner',
      'raft_members',
      'raft_members_active',
      'raft_lag_entries_max',
      'store_log_entries',
    ].map((name) => `seqsvr_${name}`);
    const shown = async (): Promise<(number | undefined)[]> => {
      const page = readPage(await telemetry.metrics.render());
      return names.map((name) => page.get(name)?.samples.get(name));
    };
    telemetry.watch(serverThat(false));
    expect(await shown()).to.deep.equal([1, 3, 0, 0, 7]);
    telemetry.watch(serverThat(true));
    expect(await shown()).to.deep.equal([1, 3, 2, 7, 7]);
  });

  it('exports heartbeat failures by peer name, pending proposals and the last backup time', async () => {
    const telemetry = storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' });
    telemetry.watch(serverThat(true));
    tally.heartbeatSent(3, 0);
    tally.heartbeatSent(3, 100);
    telemetry.observe({ type: 'backupSent', index: 1, totalBytes: 2, takenAtMs: 1_700_000_000_500 });
    const page = readPage(await telemetry.metrics.render());
    const sample = (name: string, labels = ''): number | undefined => page.get(name)?.samples.get(`${name}${labels}`);
    expect(sample('seqsvr_raft_heartbeat_failures_total', '{peer="s3"}')).to.equal(1);
    expect(sample('seqsvr_raft_proposals_pending')).to.equal(3);
    expect(sample('seqsvr_store_backup_timestamp_seconds')).to.equal(1_700_000_000.5);
  });

  it('fails readiness before the node runs and before the cluster is bootstrapped', () => {
    const telemetry = storeTelemetry({ version: 'x', clock: systemClock, dataDir: '.' });
    const passed = () =>
      telemetry.checks.filter(({ onlyFor }) => onlyFor === undefined).map((check) => check.isPassed());
    expect(passed()).to.deep.equal([false, false]);
    telemetry.watch(serverThat(false));
    expect(passed()).to.deep.equal([true, false]);
  });
});
