import { DurationCounts } from '../../base/histogram.ts';
import type { NodeId } from '../types.ts';

/** Statistics of the leader's heartbeats to one member. */
export interface HeartbeatStats {
  /** Time from a heartbeat to the next reply. A lost heartbeat therefore inflates the sample. */
  readonly roundTrips: DurationCounts;
  /** Heartbeats that became due while the previous one was unanswered. */
  missedCount: number;
  /** When the oldest unanswered heartbeat was sent. */
  sinceMs: number | undefined;
  /** When an unanswered heartbeat was last counted. */
  countedMs: number;
}

/** Counters and latencies of one driver since startup. Metrics read them on demand. */
export class DriverStats {
  /** Time from a local proposal until it is applied here. */
  readonly commits = new DurationCounts();
  /** Time to apply one batch of committed entries. */
  readonly applies = new DurationCounts();
  /** Time from requesting a read index until it is applied. All reads of one turn share one sample. */
  readonly reads = new DurationCounts();
  committedCount = 0;
  /** Proposals that were rejected or whose outcome is unknown. */
  failedCount = 0;
  readonly #heartbeats = new Map<NodeId, HeartbeatStats>();
  readonly #heartbeatMs: number;

  constructor(options: { readonly heartbeatMs: number }) {
    this.#heartbeatMs = options.heartbeatMs;
  }

  /** Returns `undefined` if this node never sent the peer a heartbeat. */
  heartbeatsOf(peer: NodeId): HeartbeatStats | undefined {
    return this.#heartbeats.get(peer);
  }

  heartbeatSent(peer: NodeId, nowMs: number): void {
    const stats = this.#heartbeats.getOrInsertComputed(peer, () => ({
      roundTrips: new DurationCounts(),
      missedCount: 0,
      sinceMs: undefined,
      countedMs: 0,
    }));
    if (stats.sinceMs === undefined) {
      stats.sinceMs = nowMs;
      stats.countedMs = nowMs;
      return;
    }
    // Reads trigger extra heartbeats, so count a miss only after a full heartbeat interval.
    if (nowMs - stats.countedMs < this.#heartbeatMs) return;
    stats.missedCount += 1;
    stats.countedMs = nowMs;
  }

  heartbeatAnswered(peer: NodeId, nowMs: number): void {
    const stats = this.#heartbeats.get(peer);
    if (stats?.sinceMs === undefined) return;
    stats.roundTrips.add(nowMs - stats.sinceMs);
    stats.sinceMs = undefined;
  }

  /** Stops waiting for heartbeat replies after a role change. */
  forgetUnanswered(): void {
    for (const stats of this.#heartbeats.values()) stats.sinceMs = undefined;
  }
}
