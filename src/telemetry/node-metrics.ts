import { DURATION_BUCKETS } from '../base/histogram.ts';
import { type ActiveAlarms, ALARM_KINDS } from '../model/alarms.ts';
import type { RoutingTable } from '../model/routing.ts';
import { tableToWire } from '../rpc/codec/model.ts';
import * as common from '../rpc/gen/seqsvr/v1/common.ts';
import type { MethodCounts } from '../rpc/server/method-stats.ts';
import { NO_SERVER_STATS, type ServerStats } from '../rpc/server/server.ts';
import { bit, type Metrics } from './metrics.ts';

/** The gRPC status names by code, spelled as in go-grpc-prometheus so that existing dashboards work. */
const CODE_NAMES = [
  'OK',
  'Canceled',
  'Unknown',
  'InvalidArgument',
  'DeadlineExceeded',
  'NotFound',
  'AlreadyExists',
  'PermissionDenied',
  'ResourceExhausted',
  'FailedPrecondition',
  'Aborted',
  'OutOfRange',
  'Unimplemented',
  'Internal',
  'Unavailable',
  'DataLoss',
  'Unauthenticated',
] as const;
const METHOD_LABELS = ['grpc_type', 'grpc_service', 'grpc_method'] as const;

/** Adds rate, errors and duration per method, under the conventional names. `read` is empty until the node serves. */
export function addCallMetrics(metrics: Metrics, read: () => readonly MethodCounts[]): void {
  metrics.countersBy('grpc_server_started_total', 'Calls and streams started.', METHOD_LABELS, () =>
    read().map((counts) => ({ labels: labelsOf(counts), count: counts.startedCount })),
  );
  metrics.countersBy(
    'grpc_server_handled_total',
    'Calls and streams completed, by status code.',
    [...METHOD_LABELS, 'grpc_code'],
    () =>
      read().flatMap((counts) =>
        CODE_NAMES.flatMap((name, code) => {
          const count = counts.codeCounts[code] ?? 0;
          // OK is always present, so that an error ratio has a denominator.
          return count > 0 || name === 'OK' ? [{ labels: { ...labelsOf(counts), grpc_code: name }, count }] : [];
        }),
      ),
  );
  metrics.histogramsOf(
    'grpc_server_handling_seconds',
    'Time from receiving the headers of a call to sending its status. For a stream, this is its lifetime.',
    DURATION_BUCKETS,
    () =>
      read()
        // Skip unused methods. Many are only for operators, and each would add eighteen empty buckets.
        .filter(({ durationCounts }) => durationCounts.some((count) => count > 0))
        .map((counts) => ({
          labels: labelsOf(counts),
          counts: counts.durationCounts,
          sum: counts.durationSumMs / 1000,
        })),
  );
}

function labelsOf({ type, service, method }: MethodCounts): Record<(typeof METHOD_LABELS)[number], string> {
  return { grpc_type: type, grpc_service: service, grpc_method: method };
}

/** Adds the metrics of the connection and call limiters. They are 0 until the node serves and `read` returns stats. */
export function addLimiterMetrics(metrics: Metrics, read: () => ServerStats | undefined): void {
  metrics.gauge(
    'seqsvr_connections_open',
    'Open connections to the gRPC ports.',
    () => (read() ?? NO_SERVER_STATS).connections.openCount,
  );
  metrics.countersOf(
    'seqsvr_connections_refused_total',
    'Connections to the gRPC ports that the server rejected or closed, by reason.',
    'reason',
    () => {
      const { refusedCount, silentCount, wrongProtocolCount, faultyCount, expiredCount } = (read() ?? NO_SERVER_STATS)
        .connections;
      return {
        too_many: refusedCount,
        silent: silentCount,
        not_http2: wrongProtocolCount,
        faults: faultyCount,
        expired: expiredCount,
      };
    },
  );
  metrics.counterOf(
    'seqsvr_addresses_blocked_total',
    'Times that a gRPC port blocked an address for violating the protocol.',
    () => (read() ?? NO_SERVER_STATS).connections.blockedCount,
  );
  metrics.gauge('seqsvr_calls_open', 'Open calls and streams.', () => (read() ?? NO_SERVER_STATS).calls.openCount);
  metrics.countersOf(
    'seqsvr_calls_refused_total',
    'Calls rejected before they reached a handler, by reason.',
    'reason',
    () => {
      const { refusedCount, unfinishedCount, compressedCount, deniedCount } = (read() ?? NO_SERVER_STATS).calls;
      return { too_many: refusedCount, unfinished: unfinishedCount, compressed: compressedCount, denied: deniedCount };
    },
  );
}

/** `read` returns the seconds until each certificate expires, by label. It is empty if TLS is disabled. */
export function addCertificateMetrics(metrics: Metrics, read: () => Readonly<Record<string, number>>): void {
  metrics.gaugesOf(
    'seqsvr_certificate_left_seconds',
    "Seconds until expiry of the node's certificate on each port, " +
      "of the CA that expires first, and of callers' certificates. Negative after expiry.",
    'certificate',
    read,
  );
}

export function addAlarmMetrics(metrics: Metrics, active: ActiveAlarms | undefined): void {
  const isActive = (kind: string): boolean => active?.alarms.some((alarm) => alarm.kind === kind) === true;
  metrics.gaugesOf('seqsvr_alarm_active', 'Whether an alarm of this node is active (1) or not (0).', 'kind', () =>
    Object.fromEntries(ALARM_KINDS.map((kind) => [kind, bit(isActive(kind))])),
  );
}

/** Adds the encoded size of the routing table. Tables are immutable, so each is measured once, on its first scrape. */
export function addRoutingMetrics(metrics: Metrics, read: () => RoutingTable | undefined): void {
  let measured: { readonly table: RoutingTable; readonly bytes: number } | undefined;
  metrics.gauge(
    'seqsvr_route_table_bytes',
    'Encoded size of the whole routing table, or 0 if no table is known.',
    () => {
      const table = read();
      if (table === undefined) return 0;
      if (measured?.table !== table)
        measured = { table, bytes: common.RoutingTable.encode(tableToWire(table)).finish().length };
      return measured.bytes;
    },
  );
}
