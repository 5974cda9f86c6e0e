import type { Clock } from '../../base/clock.ts';
import type { RaftCore } from '../core.ts';
import { mostCaughtUp } from '../leader.ts';
import { jointCommittedIndex } from '../quorum.ts';
import type { Index, NodeId } from '../types.ts';

/** How long a requested transfer waits for each write of a live target, in election timeouts: over four syncs. */
export const TRANSFER_MAX_ELECTIONS = 10;
/** How many times faster than the leader a quorum must be. On equal disks, one write can take twice another's syncs. */
const FASTER_BY = 3;
/** The half-life and the limit of the quorum's peak latency, in election timeouts. */
const PEAK_ELECTIONS = 10;

/**
 * Decides when a leader gives up its leadership: on request, or because its disk has stalled. Heartbeats need no disk,
 * so such a leader would otherwise block the group forever (Raft hazard 11). It stays unless a quorum of other voters
 * is faster, because an election on equally slow disks would only stop the reads too.
 *
 * An instance serves one term of one leader.
 */
export class Handover {
  readonly #core: RaftCore;
  readonly #clock: Clock;
  readonly #electionMs: number;
  /** The entry whose replication is timed. `sinceMs` is `undefined` once the measurement has ended. */
  #sample: { readonly index: Index; sinceMs: number | undefined } = { index: 0, sinceMs: undefined };
  /** The longest recent time that the other voters took for an entry. One lucky write must not make them look fast. */
  #peak = { latencyMs: 0, atMs: 0 };
  #requested: { readonly to: NodeId; readonly match: Index; readonly untilMs: number } | undefined;
  /** When the transfer that a stalled write has started counts as failed. */
  #stepDownAtMs: number | undefined;

  constructor(core: RaftCore, { clock, electionMs }: { readonly clock: Clock; readonly electionMs: number }) {
    this.#core = core;
    this.#clock = clock;
    this.#electionMs = electionMs;
  }

  /**
   * Prolongs the transfer that the core has just begun, if its target is alive. The core gives up after one election
   * timeout, and an entry that it accepted while the target persists its vote would make the target lose.
   */
  prolongTransfer(): void {
    const to = this.#core.transferee;
    if (to === this.#requested?.to) return;
    this.#requested = undefined;
    if (to !== undefined && this.#core.progressOf(to).wasActiveLately) this.#extendOnProgress(to);
  }

  /** Stops prolonging a transfer to this peer, because the leader accepts no proposal meanwhile. */
  reportUnreachable(id: NodeId): void {
    if (this.#requested?.to === id) this.#requested = undefined;
  }

  /** Times how long the other voters take to persist entries. Call this after the core has received input. */
  measure(): void {
    const { index, sinceMs } = this.#sample;
    if (sinceMs !== undefined) {
      const persisted = this.#persistedByOthers;
      if (persisted !== undefined && persisted < index) return;
      // The time for which a voter is down says nothing about its disk.
      if (persisted !== undefined) {
        const latencyMs = Math.min(this.#latencyMs, PEAK_ELECTIONS * this.#electionMs);
        this.#peak = { latencyMs, atMs: this.#clock.nowMs() };
      }
      this.#sample.sinceMs = undefined;
    }
    const { lastIndex } = this.#core.log;
    if (lastIndex > index && this.#persistedByOthers !== undefined)
      this.#sample = { index: lastIndex, sinceMs: this.#clock.nowMs() };
  }

  /** Call this after each tick of the core. `stalledMs` is the age of the leader's write in progress. */
  tick(stalledMs: number): void {
    const core = this.#core;
    const nowMs = this.#clock.nowMs();
    if (this.#requested !== undefined) this.#extendOnProgress(this.#requested.to);
    if (this.#requested !== undefined && nowMs >= this.#requested.untilMs) this.#requested = undefined;
    const successor = this.#isOutpaced(stalledMs) ? mostCaughtUp(core) : undefined;
    if (successor === undefined) {
      this.#stepDownAtMs = undefined;
      if (this.#requested !== undefined) core.transferLeader(this.#requested.to);
      return;
    }
    this.#stepDownAtMs ??= nowMs + this.#electionMs;
    if (nowMs >= this.#stepDownAtMs) core.stepDown();
    else core.transferLeader(successor);
  }

  /** Restarts the transfer's time when its target stores entries. That ends, because the leader appends none. */
  #extendOnProgress(to: NodeId): void {
    const match = this.#core.progress.get(to)?.match ?? 0;
    if (this.#requested !== undefined && match <= this.#requested.match) return;
    this.#requested = { to, match, untilMs: this.#clock.nowMs() + TRANSFER_MAX_ELECTIONS * this.#electionMs };
  }

  #isOutpaced(stalledMs: number): boolean {
    if (stalledMs < this.#electionMs) return false;
    // The successor falls silent while it persists its vote, which must not cancel the decision.
    if (this.#stepDownAtMs !== undefined) return true;
    const own = this.#core.progress.get(this.#core.id)?.match ?? 0;
    return (this.#persistedByOthers ?? 0) > own && stalledMs >= FASTER_BY * this.#latencyMs;
  }

  /** The last index on the disks of a quorum without the leader, or `undefined` if no such quorum is alive. */
  get #persistedByOthers(): Index | undefined {
    const core = this.#core;
    const index = jointCommittedIndex(core.voters, (voter) => {
      const { wasActiveLately, match } = core.progressOf(voter);
      return voter !== core.id && wasActiveLately ? match : -1;
    });
    return index < 0 ? undefined : index;
  }

  /** The decayed peak, or the age of the timed entry if that is larger. */
  get #latencyMs(): number {
    const nowMs = this.#clock.nowMs();
    const halfLives = Math.max(0, nowMs - this.#peak.atMs) / (PEAK_ELECTIONS * this.#electionMs);
    return Math.max(this.#peak.latencyMs / 2 ** halfLives, nowMs - (this.#sample.sinceMs ?? nowMs));
  }
}
