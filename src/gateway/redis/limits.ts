import { LISTENER_LIMITS, type ListenerLimits } from '../../rpc/server/listener.ts';
import { DRAIN_LIMITS, type DrainLimits } from '../drain.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

/** The limits of the Redis port. At a limit of the pipeline, the gateway stops reading; it rejects no command. */
export interface RedisLimits extends ListenerLimits, DrainLimits {
  /** How long a command waits for an owner. It outlasts a takeover, and is below the 5 s that most clients allow. */
  readonly holdMs: number;
  /** How long a batch waits for its slowest call. It covers a forwarded call, even to an owner in another zone. */
  readonly batchWaitMs: number;
  /** Operations that have outlasted their batch. Callers have shares of it, beyond which a batch waits for them. */
  readonly parkedMax: number;
  /** How long such an operation is kept for its caller. */
  readonly parkedKeptMs: number;
  /** Commands of one connection that wait for their reply. */
  readonly pipelineDepthMax: number;
  /** Operations in flight over all connections. Above its share, a connection may still have one command in flight. */
  readonly inFlightMax: number;
  /** The memory that any connection may use for an incomplete command, an open MULTI and unsent replies. */
  readonly freeBytesPerConnection: number;
  /** The most that an authenticated connection may use. Some clients send a whole pipeline before they read. */
  readonly bytesPerConnectionMax: number;
  /** The most that all connections may use together, beyond their free bytes. Callers have shares of it. */
  readonly bytesMax: number;
  /** Interval between checks for incomplete commands and unread replies. */
  readonly lateCheckEveryMs: number;
  /** A connection is closed if a command stays incomplete, or its replies unread, for more than this many checks. */
  readonly lateChecksMax: number;
  /** The token of a connection that sends no commands is looked up at every so many checks. */
  readonly checksPerTokenCheck: number;
  /** A connection stays for this many checks after its balancer has chosen another node: as long as in a drain. */
  readonly checksBeforeMove: number;
  /** A stopping node pauses for each channel of a subscriber that it closes, so that a slow successor keeps up. */
  readonly releaseMsPerChannel: number;
  /** It closes the last one at most this long after its stop began. The default fits the shortest stop timeout. */
  readonly releasedWithinMs: number;
  /** The time for commands per turn of the event loop, which also has to serve gRPC and renew leases. */
  readonly msPerTurn: number;
}

export const REDIS_LIMITS: RedisLimits = {
  ...LISTENER_LIMITS,
  ...DRAIN_LIMITS,
  // A sidecar or a balancer is the only address of all callers.
  connectionsPerAddressMax: LISTENER_LIMITS.connectionsMax,
  expiryGraceMs: 10_000,
  // Several Redis clients report a closed connection to their caller, and never connect again.
  ageMaxMs: Number.POSITIVE_INFINITY,
  holdMs: 4_500,
  batchWaitMs: 50,
  parkedMax: 32_768,
  parkedKeptMs: 10_000,
  pipelineDepthMax: 1_024,
  inFlightMax: 8_192,
  freeBytesPerConnection: 16 * KIB,
  bytesPerConnectionMax: 32 * MIB,
  bytesMax: 64 * MIB,
  lateCheckEveryMs: 1_000,
  lateChecksMax: 30,
  checksPerTokenCheck: 2,
  checksBeforeMove: 8,
  releaseMsPerChannel: 0.15,
  releasedWithinMs: 13_000,
  msPerTurn: 5,
};
