import type { ErrorCode } from '../base/errors.js';
import { DURATION_BUCKETS, type DurationCounts } from '../base/histogram.js';
import type { ClockJumpKind } from '../model/clock-jump.js';
import type { Version } from '../model/version.js';
import type { MethodCounts } from '../rpc/server/method-stats.js';
import { bit, type Counts, type Distribution, type Meter, type Metrics } from './metrics.js';

/** An AllocSvr as it is now. */
export interface AllocReading {
  readonly handedOutCount: number;
  readonly sectionCount: number;
  /** 0: no lease. */
  readonly leaseLeftMs: number;
  readonly isServing: boolean;
  /** A walk over all sections: once a page. */
  sectionFigures(): Promise<{
    readonly residentUidCount: number;
    /** 1 while no section is in use. */
    readonly headroomRatioMin: number;
  }>;
  /** Undefined before the first table. */
  readonly version: Version | undefined;
  /** Tables that went to callers whose own was older. */
  readonly routesTold: { readonly wholeCount: number; readonly deltaCount: number };
  /** Exchange streams that are open, and what they have carried. */
  readonly streamCount: number;
  readonly frameCount: number;
  readonly opCount: number;
  readonly lateOpCount: number;
  /** Refused by the limits of their callers, unary calls included. */
  readonly overQuotaCount: number;
  /** Ranges and advances that would have used up a counter too fast. */
  readonly burnRefusedCount: number;
}

/** An event of which repeats are left out says how many were since the last one told. */
interface Thinned {
  readonly leftOutCount: number;
}

/**
 * The metrics of an AllocSvr. `read` gives undefined until it holds its first lease: everything is 0 then. What comes
 * from thinned events is counted in full, but as late as the event is told.
 */
export class AllocMetrics {
  readonly #renewals: Counts<'ok' | 'failed'>;
  readonly #leaseLosses: Meter;
  readonly #clockJumps: Counts<ClockJumpKind>;
  readonly #lags: Meter;
  readonly #advances: Meter;
  readonly #advanceSeconds: Distribution;
  readonly #advanceWaits: Meter;
  readonly #floorAlarms: Meter;
  readonly #handedOver: Meter;
  readonly #handoffs: Counts<'exact' | 'fell_back'>;
  readonly #strictCalls: Counts<'ok' | 'failed'>;
  readonly #strictSeconds: Distribution;

  constructor(metrics: Metrics, read: () => AllocReading | undefined) {
    const zeroOr = (of: (reading: AllocReading) => number) => (): number => {
      const reading = read();
      return reading === undefined ? 0 : of(reading);
    };
    const gauge = (name: string, help: string, of: (reading: AllocReading) => number): void => metrics.gauge(name, help, zeroOr(of));
    const counter = (name: string, help: string, of: (reading: AllocReading) => number): void => metrics.counterOf(name, help, zeroOr(of));
    counter('seqsvr_alloc_sequences_total', 'Numbers handed out since the process started.', ({ handedOutCount }) => handedOutCount);
    gauge('seqsvr_alloc_streams_open', 'Exchange streams that are open.', ({ streamCount }) => streamCount);
    counter('seqsvr_alloc_frames_total', 'Frames of Exchange streams that were taken in.', ({ frameCount }) => frameCount);
    counter('seqsvr_alloc_frame_operations_total', 'Operations of those frames.', ({ opCount }) => opCount);
    counter(
      'seqsvr_alloc_frame_operations_late_total',
      'Those of them that were not answered with their frame: they waited for a raise, or for a section on its way.',
      ({ lateOpCount }) => lateOpCount,
    );
    counter(
      'seqsvr_alloc_over_quota_operations_total',
      'Operations that were refused because their caller had used up what `limits` lets it take.',
      ({ overQuotaCount }) => overQuotaCount,
    );
    counter(
      'seqsvr_alloc_burn_refused_total',
      'Ranges and advances that were refused because they would have used up a counter too fast.',
      ({ burnRefusedCount }) => burnRefusedCount,
    );
    gauge('seqsvr_alloc_sections_owned', 'Sections that this AllocSvr owns.', ({ sectionCount }) => sectionCount);
    gauge('seqsvr_alloc_lease_remaining_seconds', 'What is left of the lease; 0: none.', ({ leaseLeftMs }) => leaseLeftMs / 1000);
    gauge('seqsvr_alloc_serving', 'Whether this AllocSvr may hand out numbers (1) or not (0).', ({ isServing }) => bit(isServing));
    metrics.gaugesTogether(
      {
        seqsvr_alloc_users_resident: 'Uids that have memory, counted by page.',
        seqsvr_alloc_headroom_ratio_min:
          'What is left of the window of the section that is closest to its end: below 1 a raise is due, 0 means that calls wait.',
      },
      async () => {
        const { residentUidCount = 0, headroomRatioMin = 0 } = (await read()?.sectionFigures()) ?? {};
        return { seqsvr_alloc_users_resident: residentUidCount, seqsvr_alloc_headroom_ratio_min: headroomRatioMin };
      },
    );
    gauge('seqsvr_route_generation', 'Generation of the newest routing table seen.', ({ version }) => version?.generation ?? 0);
    gauge('seqsvr_route_version', 'Version of the newest routing table seen, within its generation.', ({ version }) => version?.value ?? 0);

    metrics.countersOf(
      'seqsvr_route_tables_sent_total',
      'Routing tables that went to callers whose own was older: whole, or what changed.',
      'kind',
      () => {
        const { wholeCount = 0, deltaCount = 0 } = read()?.routesTold ?? {};
        return { whole: wholeCount, delta: deltaCount };
      },
    );

    this.#renewals = metrics.counterBy('seqsvr_alloc_lease_renewals_total', 'Attempts to renew the lease, by how they ended.', {
      label: 'result',
      values: ['ok', 'failed'],
    });
    this.#leaseLosses = metrics.counter(
      'seqsvr_alloc_lease_losses_total',
      'Times that the lease ended, or stopped to count, before the next one came.',
    );
    this.#clockJumps = metrics.counterBy('seqsvr_clock_jump_total', 'Times that one clock of the machine moved without the others, by what it was.', {
      label: 'kind',
      values: ['suspend', 'wallForward', 'wallBack'],
    });
    this.#lags = metrics.counter('seqsvr_alloc_lags_total', 'Times that the event loop was blocked for longer than the lease margin.');
    this.#advances = metrics.counter('seqsvr_alloc_advances_total', 'Raises of max_seq that were committed, one for each section.');
    this.#advanceSeconds = metrics.histogram('seqsvr_alloc_advance_duration_seconds', 'Time of the request that brought a raise of max_seq.');
    this.#advanceWaits = metrics.counter('seqsvr_alloc_advance_waits_total', 'Calls that found the window empty and waited for a raise of max_seq.');
    this.#floorAlarms = metrics.counter(
      'seqsvr_alloc_floor_alarms_total',
      'Calls whose caller had seen a higher number than this owner handed out: a lie, or a second owner.',
    );
    this.#handedOver = metrics.counter('seqsvr_alloc_sections_released_total', 'Sections that were sealed here and given to another, or to nobody.');
    this.#handoffs = metrics.counterBy('seqsvr_alloc_handoffs_total', 'Sections that came with counters to install, by what became of them.', {
      label: 'result',
      values: ['exact', 'fell_back'],
    });
    this.#strictCalls = metrics.counterBy('seqsvr_alloc_strict_calls_total', 'STRICT calls whose round with the StoreSvrs was answered, or failed.', {
      label: 'result',
      values: ['ok', 'failed'],
    });
    this.#strictSeconds = metrics.histogram(
      'seqsvr_alloc_strict_round_duration_seconds',
      'Time of the rounds that confirm ownership for STRICT calls.',
    );
  }

  sectionsReleased({ releasedCount }: { readonly releasedCount: number }): void {
    this.#handedOver.add(releasedCount);
  }

  handoffInstalled(): void {
    this.#handoffs.add('exact', 1);
  }

  handoffFellBack(): void {
    this.#handoffs.add('fell_back', 1);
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

  renewalFailed(event: Thinned): void {
    this.#renewals.add('failed', countOf(event));
  }

  leaseLost(): void {
    this.#leaseLosses.add(1);
  }

  clockJumped({ kind }: { readonly kind: ClockJumpKind }): void {
    this.#clockJumps.add(kind, 1);
  }

  eventLoopLagged(event: Thinned): void {
    this.#lags.add(countOf(event));
  }

  maxSeqRaised({ tookMs }: { readonly tookMs: number }): void {
    this.#advances.add(1);
    this.#advanceSeconds.observe(tookMs / 1000);
  }

  windowEmpty(event: Thinned): void {
    this.#advanceWaits.add(countOf(event));
  }

  floorAboveCurrent(event: Thinned): void {
    this.#floorAlarms.add(countOf(event));
  }
}

function countOf({ leftOutCount }: Thinned): number {
  return 1 + leftOutCount;
}

/** How a request for numbers ended: moved is NOT_OWNER, and the client goes on to the owner. */
const RESULTS = ['ok', 'moved', 'unavailable', 'overloaded', 'timeout', 'invalid', 'other'] as const;
type Result = (typeof RESULTS)[number];

const RESULT_OF: Readonly<Record<ErrorCode, Result>> = {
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
/** The same by the number of a gRPC status (rpc/status.ts). */
const RESULT_OF_STATUS: Readonly<Record<number, Result>> = {
  0: 'ok',
  3: 'invalid',
  4: 'timeout',
  8: 'overloaded',
  9: 'moved',
  11: 'invalid',
  14: 'unavailable',
};

/** Operations that came in frames. */
export interface FrameAnswers {
  readonly answeredCount: number;
  /** Those of them whose answer is an error. */
  readonly failedCounts: Readonly<Record<ErrorCode, number>>;
  readonly replies: DurationCounts;
}

/** What became of requests for numbers, whichever way they came. `answers` gives undefined until the AllocSvr serves. */
export function addRequestMetrics(metrics: Metrics, answers: () => FrameAnswers | undefined, methods: () => readonly MethodCounts[]): void {
  metrics.countersOf(
    'seqsvr_alloc_requests_total',
    'Operations in frames, and calls of SeqService that came one by one, by what became of them.',
    'result',
    () => requestsOf(answers(), methods()),
  );
  metrics.histogramsOf('seqsvr_alloc_frame_duration_seconds', 'Time from a frame to each reply to it; most have one.', DURATION_BUCKETS, () => {
    const replies = answers()?.replies;
    return replies === undefined ? [] : [{ labels: {}, counts: replies.counts, sum: replies.sumMs / 1000 }];
  });
}

/** By result; each is there, for a rate needs a first value. */
export function requestsOf(answers: FrameAnswers | undefined, methods: readonly MethodCounts[]): Readonly<Record<Result, number>> {
  const counts = Object.fromEntries(RESULTS.map((result) => [result, 0])) as Record<Result, number>;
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

/** What a client of ours counts, as far as a page shows it. */
export interface ClientReading {
  readonly requests: readonly { readonly method: string; readonly code: string; readonly count: number }[];
  readonly retries: readonly { readonly reason: string; readonly count: number }[];
  readonly routeRefreshes: number;
  readonly monotonicityViolations: number;
}

/** The metrics of the client that a node has in itself, for its HTTP gateway. `read` gives undefined where there is none. */
export function addClientMetrics(metrics: Metrics, read: () => ClientReading | undefined): void {
  metrics.countersBy('seqsvr_client_requests_total', "Calls of the gateway's own client that returned.", ['method', 'code'], () =>
    (read()?.requests ?? []).map(({ method, code, count }) => ({ labels: { method, code }, count })),
  );
  metrics.countersBy('seqsvr_client_retries_total', 'Attempts of such calls that were followed by another one, by reason.', ['reason'], () =>
    (read()?.retries ?? []).map(({ reason, count }) => ({ labels: { reason }, count })),
  );
  metrics.counterOf('seqsvr_client_route_refreshes_total', 'Times that it fetched a routing table.', () => read()?.routeRefreshes ?? 0);
  metrics.counterOf(
    'seqsvr_client_monotonicity_violations_total',
    'Numbers that broke the promised order, in the sample of uids that it watches.',
    () => read()?.monotonicityViolations ?? 0,
  );
}

/** Answers by the first digit of their status, and those that say something of the load or of the cluster by themselves. */
const CLASSES = ['2xx', '4xx', '429', '5xx'] as const;

/** The HTTP gateway's connections as they are now. */
export interface GatewayReading {
  readonly openCount: number;
  readonly refusedCount: number;
  readonly lateCount: number;
  readonly unreadCount: number;
  readonly brokenCount: number;
}

/** The metrics of an HTTP gateway. `read` gives undefined where there is none: everything is 0 then. Returns what hears of each answer. */
export function addGatewayMetrics(
  metrics: Metrics,
  read: () => GatewayReading | undefined,
): (answer: { readonly status: number; readonly tookMs: number }) => void {
  const answers = metrics.counterBy('seqsvr_http_requests_total', 'Requests that the HTTP gateway answered, by class of status.', {
    label: 'result',
    values: CLASSES,
  });
  const seconds = metrics.histogram('seqsvr_http_request_duration_seconds', 'Time from the headers of a request to its answer.');
  metrics.gauge('seqsvr_http_connections_open', 'Connections to the HTTP gateway that are open.', () => read()?.openCount ?? 0);
  metrics.countersOf('seqsvr_http_connections_cut_total', 'Connections that the HTTP gateway refused or cut, by reason.', 'reason', () => ({
    too_many: read()?.refusedCount ?? 0,
    late: read()?.lateCount ?? 0,
    unread: read()?.unreadCount ?? 0,
    broken: read()?.brokenCount ?? 0,
  }));
  return ({ status, tookMs }) => {
    answers.add(classOf(status), 1);
    seconds.observe(tookMs / 1000);
  };
}

function classOf(status: number): (typeof CLASSES)[number] {
  if (status === 429) return '429';
  if (status < 400) return '2xx';
  return status < 500 ? '4xx' : '5xx';
}
