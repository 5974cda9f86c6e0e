import { DurationCounts } from '../../base/histogram.js';
import type { NodeId } from '../types.js';

/** What a leader's heartbeats to one member came to. */
export interface Beats {
  /** From a heartbeat to the answer. After a lost one it is longer than the way: until the answer to the next. */
  readonly roundTrips: DurationCounts;
  /** Heartbeats that were due while the one before was not answered. */
  missedCount: number;
  /** When the first one without an answer was sent. */
  sinceMs: number | undefined;
  /** When the last one of those was counted. */
  countedMs: number;
}

/** What one node of a group counts of its own work since it started: plain numbers, read when somebody asks for them. */
export class Tally {
  /** From a proposal at this node until it was committed and applied here. */
  readonly commits = new DurationCounts();
  /** What was committed together, applied in one go. */
  readonly applies = new DurationCounts();
  /** From the question for a confirmed index until it was answered and applied: one for all that asked in one turn. */
  readonly reads = new DurationCounts();
  committedCount = 0;
  /** Proposals that were refused, or whose fate nobody knows. */
  failedCount = 0;
  readonly #beats = new Map<NodeId, Beats>();
  readonly #heartbeatMs: number;

  constructor(options: { readonly heartbeatMs: number }) {
    this.#heartbeatMs = options.heartbeatMs;
  }

  /** Undefined: this node never sent it a heartbeat. */
  beatsOf(peer: NodeId): Beats | undefined {
    return this.#beats.get(peer);
  }

  beatSent(peer: NodeId, nowMs: number): void {
    let beats = this.#beats.get(peer);
    if (beats === undefined) {
      beats = { roundTrips: new DurationCounts(), missedCount: 0, sinceMs: undefined, countedMs: 0 };
      this.#beats.set(peer, beats);
    }
    if (beats.sinceMs === undefined) {
      beats.sinceMs = nowMs;
      beats.countedMs = nowMs;
      return;
    }
    // Reads send heartbeats out of turn: one that follows at once says nothing of the one before.
    if (nowMs - beats.countedMs < this.#heartbeatMs) return;
    beats.missedCount += 1;
    beats.countedMs = nowMs;
  }

  beatAnswered(peer: NodeId, nowMs: number): void {
    const beats = this.#beats.get(peer);
    if (beats?.sinceMs === undefined) return;
    beats.roundTrips.add(nowMs - beats.sinceMs);
    beats.sinceMs = undefined;
  }

  /** The node has another role: what was not answered will not be. */
  beatsOver(): void {
    for (const beats of this.#beats.values()) beats.sinceMs = undefined;
  }
}
