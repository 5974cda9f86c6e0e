import { DURATION_BUCKETS } from '../base/histogram.js';
import type { RoutingTable } from '../model/routing.js';
import { tableToWire } from '../rpc/codec/model.js';
import * as common from '../rpc/gen/seqsvr/v1/common.js';
import type { MethodCounts } from '../rpc/server/method-stats.js';
import { NO_FIGURES, type ServerFigures } from '../rpc/server/server.js';
import type { Metrics } from './metrics.js';

/** gRPC's status codes by number, as go-grpc-prometheus names them: dashboards that exist read these metrics. */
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

/** Rate, errors and duration by method, under the names that everybody uses. `read`: every method that is served; none until the node serves. */
export function addCallMetrics(metrics: Metrics, read: () => readonly MethodCounts[]): void {
  metrics.countersBy('grpc_server_started_total', 'Calls and streams that began.', METHOD_LABELS, () =>
    read().map((counts) => ({ labels: labelsOf(counts), count: counts.startedCount })),
  );
  metrics.countersBy(
    'grpc_server_handled_total',
    'Calls and streams that are over, by the status they ended with.',
    [...METHOD_LABELS, 'grpc_code'],
    () =>
      read().flatMap((counts) =>
        CODE_NAMES.map((name, code) => ({ labels: { ...labelsOf(counts), grpc_code: name }, count: counts.codeCounts[code] ?? 0 })).filter(
          // OK is there from the start, so that a rate of errors can be divided by something.
          ({ labels, count }) => count > 0 || labels.grpc_code === 'OK',
        ),
      ),
  );
  metrics.histogramsOf(
    'grpc_server_handling_seconds',
    'Time from the headers of a call to its status; a stream takes as long as it is open.',
    DURATION_BUCKETS,
    () =>
      read()
        // Many methods are for operators only: eighteen buckets of nothing for each are no news.
        .filter(({ durationCounts }) => durationCounts.some((count) => count > 0))
        .map((counts) => ({ labels: labelsOf(counts), counts: counts.durationCounts, sum: counts.durationSumMs / 1000 })),
  );
}

function labelsOf({ type, service, method }: MethodCounts): Record<(typeof METHOD_LABELS)[number], string> {
  return { grpc_type: type, grpc_service: service, grpc_method: method };
}

/** The metrics of `rpc/server/connection-limiter.ts` and `rpc/server/call-limiter.ts`. `read` gives undefined until the node serves: everything is 0 then. */
export function addGateMetrics(metrics: Metrics, read: () => ServerFigures | undefined): void {
  metrics.gauge('seqsvr_connections_open', 'Connections to the gRPC ports that are open.', () => (read() ?? NO_FIGURES).connections.openCount);
  metrics.countersOf('seqsvr_connections_refused_total', 'Connections to the gRPC ports that were cut, by reason.', 'reason', () => {
    const { refusedCount, silentCount, strangerCount, faultyCount, expiredCount } = (read() ?? NO_FIGURES).connections;
    return { too_many: refusedCount, silent: silentCount, not_http2: strangerCount, faults: faultyCount, expired: expiredCount };
  });
  metrics.gauge('seqsvr_calls_open', 'Calls and streams that are open.', () => (read() ?? NO_FIGURES).calls.openCount);
  metrics.countersOf('seqsvr_calls_refused_total', 'Calls that were ended before a handler saw them, by reason.', 'reason', () => {
    const { refusedCount, unfinishedCount, compressedCount, deniedCount } = (read() ?? NO_FIGURES).calls;
    return { too_many: refusedCount, unfinished: unfinishedCount, compressed: compressedCount, denied: deniedCount };
  });
}

/** `read`: the seconds that are left of each certificate that a node has, by where it counts. Nothing where it speaks plain. */
export function addCertificateMetrics(metrics: Metrics, read: () => Readonly<Record<string, number>>): void {
  metrics.gaugesOf(
    'seqsvr_certificate_left_seconds',
    'Seconds until a certificate ends: its own on each port, and of the roots there the one that ends first; below 0: it has ended.',
    'certificate',
    read,
  );
}

/** How large the table is that callers get. A table never changes, so each is measured once, for the first page that shows it. */
export function addRouteMetrics(metrics: Metrics, read: () => RoutingTable | undefined): void {
  let measured: { readonly table: RoutingTable; readonly bytes: number } | undefined;
  metrics.gauge('seqsvr_route_table_bytes', 'Bytes of the whole routing table on the wire. 0: none is known.', () => {
    const table = read();
    if (table === undefined) return 0;
    if (measured?.table !== table) measured = { table, bytes: common.RoutingTable.encode(tableToWire(table)).finish().length };
    return measured.bytes;
  });
}
