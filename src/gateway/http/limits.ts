import { LISTENER_LIMITS, type ListenerLimits } from '../../rpc/server/listener.ts';
import { DRAIN_LIMITS, type DrainLimits } from '../drain.ts';

/**
 * The limits of the HTTP port. Exceeding one yields an error status, or closes the connection if none could be
 * delivered. Callers have shares of the bodies, the requests in flight and the long polls.
 */
export interface GatewayLimits extends ListenerLimits, DrainLimits {
  /** Size of the request line and headers together. */
  readonly headerBytesMax: number;
  /** Headers per request. */
  readonly headerCountMax: number;
  /** Size of one request body. */
  readonly bodyBytesMax: number;
  /** Total size of the bodies being processed; at least twice `bodyBytesMax`. Further requests wait. */
  readonly bodyBytesInFlightMax: number;
  /** Time to receive a request's headers, including the wait for the first byte. */
  readonly headersMaxMs: number;
  /** Time to receive a whole request; at least `headersMaxMs`. */
  readonly requestMaxMs: number;
  /** Interval between checks for incomplete requests and unread responses. */
  readonly lateCheckEveryMs: number;
  /** A connection is closed if a response stays unread for more than this many checks. */
  readonly lateChecksMax: number;
  /** Idle timeout. It exceeds the usual 60 s of load balancers, so that they never reuse a connection as it closes. */
  readonly keepAliveMs: number;
  /** A connection is closed after this many requests, so that a load balancer can move its client. */
  readonly requestsPerConnectionMax: number;
  /** Requests being processed or waiting for their response to be read. */
  readonly inFlightMax: number;
  /** Long polls that are waiting. They do not count as in flight, and leave most connections to other requests. */
  readonly longPollsMax: number;
  /** Pipelined requests per connection. Exceeding it closes the connection. */
  readonly pipelineDepthMax: number;
  /** Requests started per turn of the event loop, which also has to serve gRPC and renew leases. */
  readonly startsPerTurnMax: number;
  /** Default and maximum timeout of a call. */
  readonly timeoutDefaultMs: number;
  readonly timeoutMaxMs: number;
}

/** Uids or keys per `nextMany` request. SeqClient accepts more, but JSON responses are large. */
export const UIDS_PER_BODY_MAX = 1_000;
/** Routing table entries per page. */
export const ROUTES_PER_PAGE_MAX = 1_000;

export const GATEWAY_LIMITS: GatewayLimits = {
  ...LISTENER_LIMITS,
  ...DRAIN_LIMITS,
  // Every request has a timeout, and even the longest poll may finish.
  expiryGraceMs: 90_000,
  headerBytesMax: 8 * 1024,
  headerCountMax: 64,
  bodyBytesMax: 64 * 1024,
  bodyBytesInFlightMax: 16 * 1024 * 1024,
  headersMaxMs: 10_000,
  requestMaxMs: 15_000,
  lateCheckEveryMs: 1_000,
  lateChecksMax: 6,
  keepAliveMs: 75_000,
  requestsPerConnectionMax: 100_000,
  inFlightMax: 2_048,
  longPollsMax: 4_096,
  pipelineDepthMax: 32,
  startsPerTurnMax: 16,
  timeoutDefaultMs: 5_000,
  timeoutMaxMs: 30_000,
};
