import type { Metrics } from './metrics.ts';

/** The SeqClient stats that are exported as metrics. */
export interface ClientReading {
  readonly requests: readonly { readonly method: string; readonly code: string; readonly count: number }[];
  readonly retries: readonly { readonly reason: string; readonly count: number }[];
  readonly routeRefreshes: number;
  readonly monotonicityViolations: number;
}

/** Adds the metrics of the gateway's internal client. `read` returns `undefined` if there is no gateway. */
export function addClientMetrics(metrics: Metrics, read: () => ClientReading | undefined): void {
  metrics.countersBy(
    'seqsvr_client_requests_total',
    "Completed calls of the gateway's internal client.",
    ['method', 'code'],
    () => (read()?.requests ?? []).map(({ method, code, count }) => ({ labels: { method, code }, count })),
  );
  metrics.countersBy(
    'seqsvr_client_retries_total',
    "Retries of the gateway's internal client, by reason.",
    ['reason'],
    () => (read()?.retries ?? []).map(({ reason, count }) => ({ labels: { reason }, count })),
  );
  metrics.counterOf(
    'seqsvr_client_route_refreshes_total',
    "Routing table fetches of the gateway's internal client.",
    () => read()?.routeRefreshes ?? 0,
  );
  metrics.counterOf(
    'seqsvr_client_monotonicity_violations_total',
    "Ordering violations that the gateway's internal client detected in its sample of uids.",
    () => read()?.monotonicityViolations ?? 0,
  );
}

/** The HTTP status classes. 429 is separate because it indicates overload. */
const STATUS_CLASSES = ['2xx', '4xx', '429', '5xx'] as const;

/** The connection stats of the HTTP port. */
interface GatewayReading {
  readonly openCount: number;
  readonly refusedCount: number;
  readonly lateCount: number;
  readonly unreadCount: number;
  readonly brokenCount: number;
}

/**
 * Adds the gateway's metrics and returns the observer of its responses. Without a gateway, `read` returns `undefined`
 * and all values are 0.
 */
export function addGatewayMetrics(
  metrics: Metrics,
  read: () => GatewayReading | undefined,
): (answer: { readonly status: number; readonly tookMs: number }) => void {
  const answers = metrics.counterBy(
    'seqsvr_http_requests_total',
    'Requests that the HTTP port answered, by status class.',
    {
      label: 'result',
      values: STATUS_CLASSES,
    },
  );
  const seconds = metrics.histogram(
    'seqsvr_http_request_duration_seconds',
    'Time from receiving the headers of an HTTP request to its response.',
  );
  metrics.gauge('seqsvr_http_connections_open', 'Open connections to the HTTP port.', () => read()?.openCount ?? 0);
  metrics.countersOf(
    'seqsvr_http_connections_cut_total',
    'Connections that the HTTP port rejected or closed, by reason.',
    'reason',
    () => ({
      too_many: read()?.refusedCount ?? 0,
      late: read()?.lateCount ?? 0,
      unread: read()?.unreadCount ?? 0,
      broken: read()?.brokenCount ?? 0,
    }),
  );
  return ({ status, tookMs }) => {
    answers.add(classOf(status), 1);
    seconds.observe(tookMs / 1000);
  };
}

/** The stats of the port for Redis' protocol. */
export interface RedisReading extends Omit<GatewayReading, 'unreadCount'> {
  readonly faultyCount: number;
  readonly commandCount: number;
  readonly channelCount: number;
  readonly failedCounts: ReadonlyMap<string, number>;
}

/** Without such a port, `read` returns `undefined` and all values are 0. */
export function addRedisMetrics(metrics: Metrics, read: () => RedisReading | undefined): void {
  metrics.counterOf(
    'seqsvr_redis_commands_total',
    'Commands received over the Redis protocol.',
    () => read()?.commandCount ?? 0,
  );
  metrics.countersBy('seqsvr_redis_errors_total', 'Redis commands that failed, by error code.', ['code'], () =>
    [...(read()?.failedCounts ?? [])].map(([code, count]) => ({ labels: { code }, count })),
  );
  metrics.gauge(
    'seqsvr_redis_channels_open',
    'Subscribed channels of all connections.',
    () => read()?.channelCount ?? 0,
  );
  metrics.gauge('seqsvr_redis_connections_open', 'Open connections to the Redis port.', () => read()?.openCount ?? 0);
  metrics.countersOf(
    'seqsvr_redis_connections_cut_total',
    'Connections to the Redis port that were rejected or closed, by reason.',
    'reason',
    () => ({
      refused: (read()?.refusedCount ?? 0) + (read()?.faultyCount ?? 0),
      broken: read()?.brokenCount ?? 0,
      late: read()?.lateCount ?? 0,
    }),
  );
}

function classOf(status: number): (typeof STATUS_CLASSES)[number] {
  if (status === 429) return '429';
  if (status < 400) return '2xx';
  return status < 500 ? '4xx' : '5xx';
}
