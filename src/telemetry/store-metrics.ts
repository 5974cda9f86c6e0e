import { statfs } from 'node:fs/promises';
import { DURATION_BUCKETS, DurationCounts } from '../base/histogram.ts';
import type { StoreFault } from '../model/store-health.ts';
import type { Version } from '../model/version.ts';
import { bit, type Counts, type Distribution, type HistogramRow, type Meter, type Metrics } from './metrics.ts';

/** Sections or entries of one batch; 0 is a write of the hard state alone. */
const ENTRY_BUCKETS = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];

/** In seconds. The buckets cover a reported death, a typical lease wait, and failovers that take too long. */
const FAILOVER_BUCKETS = [0.1, 0.25, 0.5, 1, 2, 3, 3.5, 4, 5, 7.5, 10, 20, 40];

/** The metric label for each cause of a decision, and the first words of its reason (see arbiter/reasons.ts). */
const MOVE_LABELS = [
  { cause: 'leaseOver', label: 'lease_over', words: 'lease over' },
  { cause: 'formerRuns', label: 'former_run', words: 'former runs are over' },
  { cause: 'noOwner', label: 'no_owner', words: 'sections without an owner' },
  { cause: 'spread', label: 'spread', words: 'spread evenly' },
  { cause: 'reportedDead', label: 'reported_dead', words: 'reported dead' },
  { cause: 'draining', label: 'draining', words: 'draining' },
  { cause: 'operator', label: 'operator', words: 'operator' },
  { cause: 'calledOff', label: 'called_off', words: 'called off' },
  { cause: 'standbyTakesOver', label: 'standby', words: 'standby takes over' },
] as const;
type MoveLabel = (typeof MOVE_LABELS)[number]['label'] | 'other';

/** Why the arbiter moved sections. */
interface Explanation {
  /** Absent for an entry that another process proposed. */
  readonly cause?: string;
  readonly reason: string;
}

/** The outcome of a snapshot transfer between members. */
type SnapshotResult = 'sent' | 'failed' | 'received';

/** The state of a StoreSvr at the time of a scrape. */
export interface StoreReading {
  /** A leader is known, whether this node or another. */
  readonly hasLeader: boolean;
  readonly isLeader: boolean;
  /** This node receives the log but has no vote. */
  readonly isLearner: boolean;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** Entries that the log holds. */
  readonly logEntryCount: number;
  readonly members: MembersReading;
  /** The number of AllocSvrs in each state, as applied here. */
  readonly allocs: Readonly<Record<'joined' | 'draining' | 'gone', number>>;
  /** This node is the leader and may make placement decisions. */
  readonly isArbiter: boolean;
  /** An operator has paused the arbiter, as applied here. */
  readonly isPaused?: boolean;
  /** Counts the sections whose owner's lease has expired. It is lazy, because each metric takes its own reading. */
  readonly expiredCount?: () => number;
  /** Sections without an owner, as applied here. */
  readonly unassignedCount: number;
  /** Counts the keys with a ceiling of their own, as applied here. */
  readonly ownCeilingCount?: () => number;
  readonly version: Version;
  readonly peers: PeerReading;
}

/** The members as applied here. Values that only the leader knows are 0 on other nodes. */
export interface MembersReading {
  readonly count: number;
  /** Members that replied within the last election timeout, including the leader. */
  readonly activeCount: number;
  /** The largest known lag of a member, in entries. */
  readonly lagMax: number;
}

/** Peer errors and dropped messages since the process started. */
export interface PeerReading {
  /** Rejected connections and streams, by reason. */
  readonly refused: Readonly<Record<string, number>>;
  /** Invalid messages from accepted peers. */
  readonly badMessages: number;
  /** Messages not sent, by reason. */
  readonly dropped: Readonly<Record<string, number>>;
  readonly snapshotsRefused: number;
}

/** The metrics of a StoreSvr. All are 0 until the node has started and `read` returns a value. */
export class StoreMetrics {
  readonly #leaderChanges: Meter;
  readonly #fsyncSeconds: Distribution;
  readonly #batchEntries: Distribution;
  readonly #moves: Counts<MoveLabel>;
  readonly #snapshots: Counts<SnapshotResult>;
  readonly #failovers: Distribution;
  readonly #skipped: Counts<'restart' | 'takeover'>;
  readonly #diskStalls: Meter;
  readonly #stateDiffers: Meter;
  readonly #dataDeleted: Meter;
  readonly #folds: Meter;
  #backupTakenAtMs = 0;
  #isBlocked = false;
  #leaderTerm = 0;

  constructor(metrics: Metrics, read: () => StoreReading | undefined) {
    addStateGauges(metrics, read);
    metrics.gauge(
      'seqsvr_store_backup_timestamp_seconds',
      'Unix time of the last backup that this node sent completely; 0 if none since it started.',
      () => this.#backupTakenAtMs / 1000,
    );
    metrics.gauge(
      'seqsvr_arbiter_held',
      'Whether the arbiter on this node is blocked by a pause or by too many silent AllocSvrs (1) or not (0).',
      () => bit(this.#isBlocked && read()?.isArbiter === true),
    );

    addPeerCounters(metrics, read);

    this.#leaderChanges = metrics.counter('seqsvr_raft_leader_changes_total', 'Terms in which this node saw a leader.');
    this.#fsyncSeconds = metrics.histogram(
      'seqsvr_store_fsync_duration_seconds',
      'Duration of one synced write of log entries and state.',
    );
    this.#batchEntries = metrics.histogram(
      'seqsvr_store_batch_entries',
      'Log entries in one synced write.',
      ENTRY_BUCKETS,
    );
    this.#snapshots = metrics.counterBy(
      'seqsvr_raft_snapshots_total',
      'Snapshot transfers to and from other members, by result.',
      {
        label: 'result',
        values: ['sent', 'failed', 'received'],
      },
    );
    this.#failovers = metrics.histogram(
      'seqsvr_arbiter_failover_duration_seconds',
      'Time from the last renewal of a failed AllocSvr until the arbiter on this node had reassigned its sections.',
      FAILOVER_BUCKETS,
    );
    this.#skipped = metrics.counterBy(
      'seqsvr_alloc_sequences_skipped_total',
      'Numbers skipped because an AllocSvr ended with unused windows, according to its last renewal.',
      { label: 'reason', values: ['restart', 'takeover'] },
    );
    metrics.gauge(
      'seqsvr_store_own_ceilings',
      'Keys that have a ceiling of their own.',
      () => read()?.ownCeilingCount?.() ?? 0,
    );
    this.#folds = metrics.counter(
      'seqsvr_store_ceilings_folded_total',
      'Own ceilings of keys that were folded into the max_seq of a full section.',
    );
    this.#diskStalls = metrics.counter(
      'seqsvr_store_disk_stalls_total',
      'Writes that took longer than an election timeout.',
    );
    this.#dataDeleted = metrics.counter(
      'seqsvr_store_data_deleted_total',
      'Checks that found a file of the data directory missing.',
    );
    this.#stateDiffers = metrics.counter(
      'seqsvr_store_state_differs_total',
      'Times that another replica had a different state at the same index and it was unclear which was wrong.',
    );
    this.#moves = metrics.counterBy(
      'seqsvr_arbiter_moves_total',
      'Sections that the arbiter on this node assigned or planned to move.',
      {
        label: 'reason',
        values: [...MOVE_LABELS.map(({ label }) => label), 'other'],
      },
    );
  }

  /** Counts a leader change once per term, because a term has at most one leader. */
  roleChanged({ term, leaderId }: { readonly term: number; readonly leaderId: number | undefined }): void {
    if (leaderId === undefined || term <= this.#leaderTerm) return;
    this.#leaderTerm = term;
    this.#leaderChanges.add(1);
  }

  written({ entryCount, tookMs }: { readonly entryCount: number; readonly tookMs: number }): void {
    this.#fsyncSeconds.observe(tookMs / 1000);
    this.#batchEntries.observe(entryCount);
  }

  /** Records that sections of expired incarnations have new owners. */
  takenOver({
    tookMs,
    skippedCount,
    ...why
  }: Explanation & { readonly tookMs: number; readonly skippedCount: bigint }): void {
    this.#failovers.observe(tookMs / 1000);
    this.#skipped.add(moveLabel(why) === 'former_run' ? 'restart' : 'takeover', Number(skippedCount));
  }

  snapshot(result: SnapshotResult): void {
    this.#snapshots.add(result, 1);
  }

  /** `takenAtMs` is Unix time. */
  backupSent({ takenAtMs }: { readonly takenAtMs: number }): void {
    this.#backupTakenAtMs = takenAtMs;
  }

  ceilingsFolded({ ceilingCount }: { readonly ceilingCount: number }): void {
    this.#folds.add(ceilingCount);
  }

  diskStalled(): void {
    this.#diskStalls.add(1);
  }

  dataDeleted(): void {
    this.#dataDeleted.add(1);
  }

  stateDiffers(): void {
    this.#stateDiffers.add(1);
  }

  /** Records whether the arbiter is blocked. The gauge shows it only while this node is the arbiter. */
  arbiterHeld(isBlocked: boolean): void {
    this.#isBlocked = isBlocked;
  }

  /** Counts an applied decision. Call it only on the node that made it, so that the sum over all stores is right. */
  decided({ sectionCount, ...why }: Explanation & { readonly sectionCount: number }): void {
    this.#moves.add(moveLabel(why), sectionCount);
  }
}

function addStateGauges(metrics: Metrics, read: () => StoreReading | undefined): void {
  const gauge = (name: string, help: string, of: (reading: StoreReading) => number): void =>
    metrics.gauge(name, help, () => {
      const reading = read();
      return reading === undefined ? 0 : of(reading);
    });
  gauge('seqsvr_raft_has_leader', 'Whether this node knows a leader (1) or not (0).', ({ hasLeader }) =>
    bit(hasLeader),
  );
  gauge('seqsvr_raft_is_leader', 'Whether this node is the leader (1) or not (0).', ({ isLeader }) => bit(isLeader));
  gauge(
    'seqsvr_raft_is_learner',
    'Whether this node is a learner, which receives the log but has no vote (1), or not (0).',
    ({ isLearner }) => bit(isLearner),
  );
  gauge('seqsvr_raft_term', 'The Raft term that this node is in.', ({ term }) => term);
  gauge(
    'seqsvr_raft_commit_index',
    'Index of the last entry that this node knows to be committed.',
    ({ commitIndex }) => commitIndex,
  );
  gauge(
    'seqsvr_raft_applied_index',
    'Index of the last entry that this node has applied.',
    ({ appliedIndex }) => appliedIndex,
  );
  gauge(
    'seqsvr_raft_members',
    'Members of the Raft group, including learners, as applied here.',
    ({ members }) => members.count,
  );
  gauge(
    'seqsvr_raft_members_active',
    'Members that reply to the leader, including itself; 0 on other nodes.',
    ({ members }) => members.activeCount,
  );
  gauge(
    'seqsvr_raft_lag_entries_max',
    'Entries by which the slowest member lags the leader; 0 on other nodes.',
    ({ members }) => members.lagMax,
  );
  gauge('seqsvr_store_log_entries', 'Entries that the log on disk holds.', ({ logEntryCount }) => logEntryCount);
  metrics.gaugesOf('seqsvr_arbiter_allocs', 'Registered AllocSvrs by state, as applied here.', 'state', () => {
    return read()?.allocs ?? { joined: 0, draining: 0, gone: 0 };
  });
  gauge('seqsvr_arbiter_active', 'Whether this node is the arbiter (1) or not (0).', ({ isArbiter }) => bit(isArbiter));
  gauge('seqsvr_arbiter_paused', 'Whether an operator has paused the arbiter (1) or not (0).', ({ isPaused }) =>
    bit(isPaused === true),
  );
  gauge(
    'seqsvr_arbiter_sections_unassigned',
    'Sections without an owner, as applied here.',
    ({ unassignedCount }) => unassignedCount,
  );
  gauge(
    'seqsvr_arbiter_sections_expired',
    "Sections not served because their owner's lease has expired; 0 on all but the leader.",
    ({ expiredCount }) => expiredCount?.() ?? 0,
  );
  gauge(
    'seqsvr_route_generation',
    'Generation of the routing table, as applied here.',
    ({ version }) => version.generation,
  );
  gauge(
    'seqsvr_route_version',
    'Version of the routing table within its generation, as applied here.',
    ({ version }) => version.value,
  );
}

function addPeerCounters(metrics: Metrics, read: () => StoreReading | undefined): void {
  const peers = (): Partial<PeerReading> => read()?.peers ?? {};
  metrics.countersOf(
    'seqsvr_peer_refused_total',
    'Rejected peers and peer streams, by reason.',
    'reason',
    () => peers().refused ?? {},
  );
  metrics.countersOf(
    'seqsvr_peer_dropped_total',
    'Messages to peers that were not sent, by reason.',
    'reason',
    () => peers().dropped ?? {},
  );
  metrics.counterOf(
    'seqsvr_peer_bad_messages_total',
    'Invalid messages from accepted peers that were dropped.',
    () => peers().badMessages ?? 0,
  );
  metrics.counterOf(
    'seqsvr_peer_snapshots_refused_total',
    'Snapshots from peers that were rejected.',
    () => peers().snapshotsRefused ?? 0,
  );
}

/** The label of a decision's cause. The first words of the reason are read only if there is no cause. */
export function moveLabel({ cause, reason }: Explanation): MoveLabel {
  return (
    MOVE_LABELS.find((row) => (cause === undefined ? reason.startsWith(row.words) : row.cause === cause))?.label ??
    'other'
  );
}

/** The Raft stats of one StoreSvr since it started. */
export interface RaftStats {
  /** Proposals of this node that have no outcome yet. */
  readonly pendingCount: number;
  readonly committedCount: number;
  readonly failedCount: number;
  readonly commits: DurationCounts;
  readonly applies: DurationCounts;
  readonly reads: DurationCounts;
  /** The other members, each name once. */
  readonly peers: readonly RaftPeer[];
}

export interface RaftPeer {
  readonly name: string;
  /** How many entries the peer is behind. `undefined` if this node is not the leader or has had no reply from it. */
  readonly lag: number | undefined;
  /** Why the leader considers the peer unhealthy. */
  readonly fault?: StoreFault | undefined;
  /** `undefined` if this node has never sent the peer a heartbeat. */
  readonly heartbeats: { readonly roundTrips: DurationCounts; readonly missedCount: number } | undefined;
}

const NONE = new DurationCounts();

/** Adds the Raft metrics. All are 0 until the node has started and `read` returns a value. */
export function addRaftMetrics(metrics: Metrics, read: () => RaftStats | undefined): void {
  const durations = (name: string, help: string, of: (stats: RaftStats) => DurationCounts): void =>
    metrics.histogramsOf(name, help, DURATION_BUCKETS, () => {
      const stats = read();
      return [rowOf(stats === undefined ? NONE : of(stats))];
    });
  const counter = (name: string, help: string, of: (stats: RaftStats) => number): void =>
    metrics.counterOf(name, help, () => {
      const stats = read();
      return stats === undefined ? 0 : of(stats);
    });
  metrics.gauge(
    'seqsvr_raft_proposals_pending',
    'Proposals of this node that are not decided yet.',
    () => read()?.pendingCount ?? 0,
  );
  counter(
    'seqsvr_raft_proposals_committed_total',
    'Proposals of this node that were committed.',
    ({ committedCount }) => committedCount,
  );
  counter(
    'seqsvr_raft_proposals_failed_total',
    'Proposals of this node that were refused or whose outcome is unknown.',
    ({ failedCount }) => failedCount,
  );
  durations(
    'seqsvr_raft_commit_duration_seconds',
    'Time from a proposal until it was committed and applied here.',
    ({ commits }) => commits,
  );
  durations(
    'seqsvr_raft_apply_duration_seconds',
    'Time to apply one batch of committed entries.',
    ({ applies }) => applies,
  );
  durations(
    'seqsvr_raft_read_index_duration_seconds',
    'Duration of a quorum round that confirms the leader for lease renewals and STRICT calls.',
    ({ reads }) => reads,
  );

  const peers = (): readonly RaftPeer[] => read()?.peers ?? [];
  metrics.gaugesOf(
    'seqsvr_raft_peer_lag_entries',
    'Entries by which a member lags; reported by the leader only.',
    'peer',
    () => Object.fromEntries(peers().flatMap(({ name, lag }) => (lag === undefined ? [] : [[name, lag]]))),
  );
  metrics.gaugesOf(
    'seqsvr_raft_peer_healthy',
    'Whether a member answers and stores entries in time (1) or not (0); reported by the leader only.',
    'peer',
    () =>
      Object.fromEntries(peers().flatMap(({ name, lag, fault }) => (lag === undefined ? [] : [[name, bit(!fault)]]))),
  );
  metrics.countersOf(
    'seqsvr_raft_heartbeat_failures_total',
    'Heartbeats that became due before the previous one was acknowledged.',
    'peer',
    () =>
      Object.fromEntries(
        peers().flatMap(({ name, heartbeats }) => (heartbeats === undefined ? [] : [[name, heartbeats.missedCount]])),
      ),
  );
  metrics.histogramsOf(
    'seqsvr_raft_peer_rtt_seconds',
    'Round-trip time of heartbeats from this node to a member.',
    DURATION_BUCKETS,
    () =>
      peers().flatMap(({ name, heartbeats }) =>
        heartbeats === undefined ? [] : [rowOf(heartbeats.roundTrips, { peer: name })],
      ),
  );
}

function rowOf({ counts, sumMs }: DurationCounts, labels: HistogramRow['labels'] = {}): HistogramRow {
  return { labels, counts, sum: sumMs / 1000 };
}

export interface DiskSpace {
  readonly freeBytes: number;
  readonly sizeBytes: number;
}

/**
 * Reported if the file system cannot be queried. An alert on the ratio then never fires; the log and the fsync metrics
 * reveal a broken disk.
 */
const UNKNOWN: DiskSpace = { freeBytes: 0, sizeBytes: 0 };

/**
 * Adds gauges for the disk space at `folder`. Each scrape shows the result of the previous scrape's query, so a hung
 * disk never blocks it. The first query starts with the process.
 */
export function addDiskMetrics(
  metrics: Metrics,
  folder: string,
  query: (folder: string) => Promise<DiskSpace | undefined> = diskSpaceAt,
): void {
  let space = UNKNOWN;
  let isQuerying = false;
  const refresh = (): void => {
    if (isQuerying) return;
    isQuerying = true;
    void query(folder).then((found) => {
      space = found ?? UNKNOWN;
      isQuerying = false;
    });
  };
  refresh();
  metrics.gauge(
    'seqsvr_store_disk_free_bytes',
    'Bytes available on the file system of the data directory; 0 if unknown.',
    () => {
      refresh();
      return space.freeBytes;
    },
  );
  metrics.gauge(
    'seqsvr_store_disk_size_bytes',
    'Size of the file system of the data directory; 0 if unknown.',
    () => space.sizeBytes,
  );
}

/** Resolves with `undefined` if the file system cannot be queried. */
export function diskSpaceAt(folder: string): Promise<DiskSpace | undefined> {
  return statfs(folder).then(
    ({ bavail, blocks, bsize }) => ({ freeBytes: bavail * bsize, sizeBytes: blocks * bsize }),
    () => undefined,
  );
}
