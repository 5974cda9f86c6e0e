import type { ErrorCode } from '../base/errors.ts';
import { DURATION_BUCKETS, type DurationCounts } from '../base/histogram.ts';
import type { ClockJumpKind } from '../model/clock-jump.ts';
import type { Version } from '../model/version.ts';
import type { MethodCounts } from '../rpc/server/method-stats.ts';
import { bit, type Counts, type Distribution, type Meter, type Metrics } from './metrics.ts';

/** The current state of an AllocSvr. */
export interface AllocReading {
  readonly handedOutCount: number;
  readonly sectionCount: number;
  /** 0 without a lease. */
  readonly leaseLeftMs: number;
  readonly isServing: boolean;
  /** Visits every section, so call it only once per scrape. */
  sectionStats(): Promise<{
    readonly residentUidCount: number;
    /** 1 while no section is in use. */
    readonly headroomRatioMin: number;
  }>;
  /** `undefined` until the first routing table arrives. */
  readonly version: Version | undefined;
  /** The routing updates sent to callers with an outdated table. */
  readonly routingUpdatesSent: { readonly wholeCount: number; readonly deltaCount: number };
  /** The open Exchange streams. The next three fields count the traffic of all streams. */
  readonly streamCount: number;
  readonly frameCount: number;
  readonly opCount: number;
  readonly lateOpCount: number;
  /** Operations rejected by a caller's quota, including unary calls. */
  readonly overQuotaCount: number;
  /** Ranges and advances rejected because they would exhaust a counter too fast. */
  readonly advanceRefusedCount: number;
  /** Operations on keys, including unary calls. */
  readonly keyOpCount?: number;
  /** The open watches and long polls. */
  readonly watchCount?: number;
  readonly readers?: ReadersReading;
}

/** The reservations of an AllocSvr. */
interface ReadersReading {
  readonly openCount: number;
  /** The age of the oldest open reservation. */
  readonly lagMs: number;
  readonly trackedCount: number;
  readonly plainHeldCount: number;
  readonly writeTimeoutMs: number;
  readonly reservedCount: number;
  readonly expiredCount: number;
  readonly droppedCount: number;
  readonly cancelledCount: number;
  readonly settledCounts: { readonly inTime: number; readonly late: number; readonly unknown: number };
}

/** A throttled event, with the number of repeats suppressed since the last emitted one. */
interface ThrottledEvent {
  readonly leftOutCount: number;
}

/**
 * The metrics of an AllocSvr. Until it holds its first lease, `read` returns `undefined` and all values are 0.
 * Suppressed repeats of a throttled event are counted when the next one is emitted.
 */
export class AllocMetrics {
  readonly #renewals: Counts<'ok' | 'failed'>;
  readonly #leaseLosses: Meter;
  readonly #clockJumps: Counts<ClockJumpKind>;
  readonly #lags: Meter;
  readonly #raises: Meter;
  readonly #raiseSeconds: Distribution;
  readonly #raiseWaits: Meter;
  readonly #floorAlarms: Meter;
  readonly #released: Meter;
  readonly #handoffs: Counts<'exact' | 'fell_back'>;
  readonly #unfinished: Counts<'move' | 'release' | 'fetch'>;
  readonly #strictCalls: Counts<'ok' | 'failed'>;
  readonly #strictSeconds: Distribution;

  constructor(metrics: Metrics, read: () => AllocReading | undefined) {
    addStateMetrics(metrics, read);
    addReaderMetrics(metrics, () => read()?.readers);
    this.#renewals = metrics.counterBy('seqsvr_alloc_lease_renewals_total', 'Lease renewal attempts, by result.', {
      label: 'result',
      values: ['ok', 'failed'],
    });
    this.#leaseLosses = metrics.counter(
      'seqsvr_alloc_lease_losses_total',
      'Times that the lease expired or was invalidated before it was renewed.',
    );
    this.#clockJumps = metrics.counterBy(
      'seqsvr_clock_jump_total',
      'Jumps of one system clock relative to the others, by kind.',
      {
        label: 'kind',
        values: ['suspend', 'wallForward', 'wallBack'],
      },
    );
    this.#lags = metrics.counter(
      'seqsvr_alloc_lags_total',
      'Times that the event loop was blocked for longer than the lease margin.',
    );
    this.#raises = metrics.counter(
      'seqsvr_alloc_raises_total',
      'Committed raises of max_seq, counted once per section.',
    );
    this.#raiseSeconds = metrics.histogram(
      'seqsvr_alloc_advance_duration_seconds',
      'Duration of the request that carried a raise of max_seq.',
    );
    this.#raiseWaits = metrics.counter(
      'seqsvr_alloc_advance_waits_total',
      'Calls that found the window empty and waited for a raise of max_seq.',
    );
    this.#floorAlarms = metrics.counter(
      'seqsvr_alloc_floor_alarms_total',
      'Calls that reported a higher number than this owner has allocated. ' +
        'Either the caller is wrong or there is a second owner.',
    );
    this.#released = metrics.counter(
      'seqsvr_alloc_sections_released_total',
      'Sections that this AllocSvr sealed and released, with or without a successor.',
    );
    this.#handoffs = metrics.counterBy('seqsvr_alloc_handoffs_total', 'Incoming section handoffs, by result.', {
      label: 'result',
      values: ['exact', 'fell_back'],
    });
    this.#unfinished = metrics.counterBy(
      'seqsvr_alloc_handoffs_unfinished_total',
      'Outgoing section handoffs that did not finish in time, by stage.',
      {
        label: 'stage',
        values: ['move', 'release', 'fetch'],
      },
    );
    this.#strictCalls = metrics.counterBy(
      'seqsvr_alloc_strict_calls_total',
      'STRICT calls, by the result of their ownership confirmation.',
      {
        label: 'result',
        values: ['ok', 'failed'],
      },
    );
    this.#strictSeconds = metrics.histogram(
      'seqsvr_alloc_strict_round_duration_seconds',
      'Duration of the rounds that confirm ownership for STRICT calls.',
    );
  }

  sectionsReleased({ releasedCount }: { readonly releasedCount: number }): void {
    this.#released.add(releasedCount);
  }

  handoffInstalled(): void {
    this.#handoffs.add('exact', 1);
  }

  handoffFellBack(): void {
    this.#handoffs.add('fell_back', 1);
  }

  handoffUnfinished({
    stage,
    sectionCount,
  }: {
    readonly stage: 'move' | 'release' | 'fetch';
    readonly sectionCount: number;
  }): void {
    this.#unfinished.add(stage, sectionCount);
  }

  ownershipConfirmed({ callCount, tookMs }: { readonly callCount: number; readonly tookMs: number }): void {
    this.#strictCalls.add('ok', callCount);
    this.#strictSeconds.observe(tookMs / 1000);
  }

  confirmationFailed({ callCount }: { readonly callCount: number }): void {
    this.#strictCalls.add('failed', callCount);
  }

  leaseRenewed(): void {
    this.#renewals.add('ok', 1);
  }

  renewalFailed(event: ThrottledEvent): void {
    this.#renewals.add('failed', countOf(event));
  }

  leaseLost(): void {
    this.#leaseLosses.add(1);
  }

  clockJumped({ kind }: { readonly kind: ClockJumpKind }): void {
    this.#clockJumps.add(kind, 1);
  }

  eventLoopLagged(event: ThrottledEvent): void {
    this.#lags.add(countOf(event));
  }

  maxSeqRaised({ tookMs }: { readonly tookMs: number }): void {
    this.#raises.add(1);
    this.#raiseSeconds.observe(tookMs / 1000);
  }

  windowEmpty(event: ThrottledEvent): void {
    this.#raiseWaits.add(countOf(event));
  }

  floorAboveCurrent(event: ThrottledEvent): void {
    this.#floorAlarms.add(countOf(event));
  }
}

/** Adds the metrics that are read from the AllocSvr on each scrape, as opposed to counted from its events. */
function addStateMetrics(metrics: Metrics, read: () => AllocReading | undefined): void {
  const zeroOr = (of: (reading: AllocReading) => number) => (): number => {
    const reading = read();
    return reading === undefined ? 0 : of(reading);
  };
  const gauge = (name: string, help: string, of: (reading: AllocReading) => number): void =>
    metrics.gauge(name, help, zeroOr(of));
  const counter = (name: string, help: string, of: (reading: AllocReading) => number): void =>
    metrics.counterOf(name, help, zeroOr(of));
  counter(
    'seqsvr_alloc_sequences_total',
    'Numbers allocated since the process started.',
    ({ handedOutCount }) => handedOutCount,
  );
  counter(
    'seqsvr_alloc_key_operations_total',
    'Operations on keys, in frames and unary calls.',
    ({ keyOpCount = 0 }) => keyOpCount,
  );
  gauge(
    'seqsvr_alloc_watches',
    'Watches and long polls that wait for a stable number.',
    ({ watchCount = 0 }) => watchCount,
  );
  gauge('seqsvr_alloc_streams_open', 'Open Exchange streams.', ({ streamCount }) => streamCount);
  counter('seqsvr_alloc_frames_total', 'Frames received on Exchange streams.', ({ frameCount }) => frameCount);
  counter('seqsvr_alloc_frame_operations_total', 'Operations received in frames.', ({ opCount }) => opCount);
  counter(
    'seqsvr_alloc_frame_operations_late_total',
    'Operations answered later than their frame because they waited for a raise or a handoff.',
    ({ lateOpCount }) => lateOpCount,
  );
  counter(
    'seqsvr_alloc_over_quota_operations_total',
    'Operations rejected because the caller exceeded its quota in `limits`.',
    ({ overQuotaCount }) => overQuotaCount,
  );
  counter(
    'seqsvr_alloc_burn_refused_total',
    'Ranges and advances rejected because they would exhaust a counter too fast.',
    ({ advanceRefusedCount: burnRefusedCount }) => burnRefusedCount,
  );
  gauge('seqsvr_alloc_sections_owned', 'Sections that this AllocSvr owns.', ({ sectionCount }) => sectionCount);
  gauge(
    'seqsvr_alloc_lease_remaining_seconds',
    'Time until the lease expires, or 0 without a lease.',
    ({ leaseLeftMs }) => leaseLeftMs / 1000,
  );
  gauge('seqsvr_alloc_serving', 'Whether this AllocSvr may allocate numbers (1) or not (0).', ({ isServing }) =>
    bit(isServing),
  );
  metrics.gaugesTogether(
    {
      seqsvr_alloc_users_resident: 'Uids and key slots with a counter in memory. A dense page counts in full.',
      seqsvr_alloc_headroom_ratio_min:
        'Lowest remaining window of any section, as a ratio. Below 1 a raise is due; at 0 calls wait.',
    },
    async () => {
      const { residentUidCount = 0, headroomRatioMin = 0 } = (await read()?.sectionStats()) ?? {};
      return { seqsvr_alloc_users_resident: residentUidCount, seqsvr_alloc_headroom_ratio_min: headroomRatioMin };
    },
  );
  gauge(
    'seqsvr_route_generation',
    'Generation of the newest routing table seen.',
    ({ version }) => version?.generation ?? 0,
  );
  gauge(
    'seqsvr_route_version',
    'Version of the newest routing table seen, within its generation.',
    ({ version }) => version?.value ?? 0,
  );

  metrics.countersOf(
    'seqsvr_route_tables_sent_total',
    'Routing updates sent to callers with an outdated table, by kind: whole table or delta.',
    'kind',
    () => {
      const { wholeCount = 0, deltaCount = 0 } = read()?.routingUpdatesSent ?? {};
      return { whole: wholeCount, delta: deltaCount };
    },
  );
}

function addReaderMetrics(metrics: Metrics, read: () => ReadersReading | undefined): void {
  const valueOf = (field: Exclude<keyof ReadersReading, 'settledCounts'>) => (): number => read()?.[field] ?? 0;
  const secondsOf = (field: 'lagMs' | 'writeTimeoutMs') => (): number => (read()?.[field] ?? 0) / 1000;
  metrics.gauge(
    'seqsvr_alloc_stable_lag_seconds',
    'Age of the oldest open reservation, which holds its readers back.',
    secondsOf('lagMs'),
  );
  metrics.gauge(
    'seqsvr_alloc_plain_held_counters',
    'Counters that were watched or polled in the last minute, and whose readers wait for a plain number.',
    valueOf('plainHeldCount'),
  );
  metrics.gauge(
    'seqsvr_alloc_write_timeout_seconds',
    'Time that a writer has to store a record.',
    secondsOf('writeTimeoutMs'),
  );
  metrics.gauge(
    'seqsvr_alloc_reservations_open',
    'Reservations that are neither settled nor expired.',
    valueOf('openCount'),
  );
  metrics.gauge(
    'seqsvr_alloc_tracked_counters',
    'Counters that have recent readers or open reservations.',
    valueOf('trackedCount'),
  );
  metrics.counterOf('seqsvr_alloc_reservations_total', 'Numbers that were reserved.', valueOf('reservedCount'));
  metrics.counterOf(
    'seqsvr_alloc_reservations_expired_total',
    'Reservations that expired before they were settled.',
    valueOf('expiredCount'),
  );
  metrics.counterOf(
    'seqsvr_alloc_reservations_dropped_total',
    'Reservations forgotten because too many were open.',
    valueOf('droppedCount'),
  );
  metrics.counterOf(
    'seqsvr_alloc_reservations_cancelled_total',
    'Cancels by writers that stored nothing.',
    valueOf('cancelledCount'),
  );
  metrics.countersOf(
    'seqsvr_alloc_settles_total',
    'Settled reservations, by outcome. A late writer stores its record again.',
    'outcome',
    () => {
      const { inTime = 0, late = 0, unknown = 0 } = read()?.settledCounts ?? {};
      return { in_time: inTime, late, unknown };
    },
  );
}

function countOf({ leftOutCount }: ThrottledEvent): number {
  return 1 + leftOutCount;
}

/** The outcomes of a request for numbers. 'moved' is NOT_OWNER, after which the client retries at the owner. */
const RESULTS = ['ok', 'moved', 'unavailable', 'overloaded', 'timeout', 'invalid', 'other'] as const;
type ResultLabel = (typeof RESULTS)[number];

const RESULT_OF: Readonly<Record<ErrorCode, ResultLabel>> = {
  NOT_OWNER: 'moved',
  UNAVAILABLE: 'unavailable',
  CLOSED: 'unavailable',
  RESOURCE_EXHAUSTED: 'overloaded',
  TIMEOUT: 'timeout',
  INVALID_ARGUMENT: 'invalid',
  OUT_OF_RANGE: 'invalid',
  NOT_LEADER: 'other',
  ABORTED: 'other',
  UNAUTHENTICATED: 'other',
  PERMISSION_DENIED: 'other',
  PROTOCOL: 'other',
  WOULD_LOSE_QUORUM: 'other',
};
/** The outcome for each gRPC status code (rpc/status.ts). */
const RESULT_OF_STATUS: Readonly<Record<number, ResultLabel>> = {
  0: 'ok',
  3: 'invalid',
  4: 'timeout',
  8: 'overloaded',
  9: 'moved',
  11: 'invalid',
  14: 'unavailable',
};

/** Stats of the operations received in frames. */
interface FrameStats {
  readonly answeredCount: number;
  /** The answered operations that failed, by error code. */
  readonly failedCounts: Readonly<Record<ErrorCode, number>>;
  readonly replies: DurationCounts;
}

/**
 * Adds the outcomes of requests from both frames and unary calls. `answers` returns `undefined` until the AllocSvr
 * serves.
 */
export function addRequestMetrics(
  metrics: Metrics,
  answers: () => FrameStats | undefined,
  methods: () => readonly MethodCounts[],
): void {
  metrics.countersOf(
    'seqsvr_alloc_requests_total',
    'Frame operations and unary SeqService calls, by result.',
    'result',
    () => requestsOf(answers(), methods()),
  );
  metrics.histogramsOf(
    'seqsvr_alloc_frame_duration_seconds',
    'Time from receiving a frame to each of its replies. Most frames have one reply.',
    DURATION_BUCKETS,
    () => {
      const replies = answers()?.replies;
      return replies === undefined ? [] : [{ labels: {}, counts: replies.counts, sum: replies.sumMs / 1000 }];
    },
  );
}

/** Counts requests by outcome. Every outcome is present, because a rate needs an initial value. */
export function requestsOf(
  answers: FrameStats | undefined,
  methods: readonly MethodCounts[],
): Readonly<Record<ResultLabel, number>> {
  const counts = Object.fromEntries(RESULTS.map((result) => [result, 0])) as Record<ResultLabel, number>;
  if (answers !== undefined) {
    counts.ok += answers.answeredCount;
    for (const [code, result] of Object.entries(RESULT_OF)) {
      const failedCount = answers.failedCounts[code as ErrorCode];
      counts[result] += failedCount;
      counts.ok -= failedCount;
    }
  }
  for (const { service, type, codeCounts } of methods) {
    if (service !== 'seqsvr.v1.SeqService' || type !== 'unary') continue;
    for (const [status, count] of codeCounts.entries()) counts[RESULT_OF_STATUS[status] ?? 'other'] += count;
  }
  return counts;
}
