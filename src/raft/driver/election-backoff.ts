import type { RaftCore } from '../core.ts';
import type { MessageOf } from '../message.ts';
import type { AppendWork } from '../ready.ts';
import type { NodeId, Term } from '../types.ts';

/** The longest extension of an election, in election timeouts. It is 20 s by default. */
const EXTENSION_MAX_ELECTIONS = 40;
/** No run of failed elections skips this many terms. */
const LEAP_MIN_TERMS = 1_000;

/**
 * Gives an election the time that slow disks need. The candidate persists its vote, and then each voter persists its
 * own. A node that campaigned meanwhile would discard those votes, and with a fixed timeout it would do so forever.
 *
 * A follower whose disk is idle detects a dead leader as quickly as without the backoff.
 */
export class ElectionBackoff {
  readonly #core: RaftCore;
  /** The last term in which this node saw an entry commit, or the term in which it started. */
  #settledTerm: Term;
  #vote: { readonly term: Term; readonly votedFor: NodeId | undefined };
  /** The write of this node's term and vote in the present election. Times are in ticks. */
  #write: { readonly work: AppendWork; readonly startTick: number; endTick?: number } | undefined;
  /** The last tick at which any write was slow. */
  #busyTick = Number.NEGATIVE_INFINITY;

  constructor(core: RaftCore) {
    this.#core = core;
    this.#settledTerm = core.term;
    this.#vote = { term: core.term, votedFor: core.votedFor };
  }

  /** Records work that was queued for the disk. */
  queued(work: AppendWork, tick: number): void {
    const { hardState } = work;
    if (hardState === undefined) return;
    if (this.#core.hasCommittedInTerm) this.#settledTerm = hardState.term;
    if (hardState.term === this.#vote.term && hardState.votedFor === this.#vote.votedFor) return;
    // A candidate that leaps to a later term has failed no election in between.
    if (hardState.term - this.#vote.term > LEAP_MIN_TERMS) this.#settledTerm = hardState.term - 1;
    this.#vote = hardState;
    this.#write = { work, startTick: tick };
  }

  /** Records work that has reached the disk. */
  written(works: readonly AppendWork[], tick: number): void {
    if (this.#write !== undefined && works.includes(this.#write.work)) this.#write.endTick = tick;
  }

  /** Records that a write has been in progress for the whole of this tick. */
  busy(tick: number): void {
    this.#busyTick = tick;
  }

  /** Ends the extension once the election has a winner, or this node has given it up. */
  roleChanged(): void {
    if (this.#core.leaderId !== undefined || this.#core.role === 'preCandidate') this.#write = undefined;
  }

  /**
   * Whether a pre-vote request would cut short the election in which this node has just voted. A node with a fast disk
   * times out early, and would depose the winner. The chosen candidate itself may always start over.
   */
  isPremature(from: NodeId, tick: number): boolean {
    const { votedFor } = this.#core;
    if (this.#write === undefined || votedFor === undefined || votedFor === from) return false;
    const { startTick, endTick = tick } = this.#write;
    return tick - startTick < Math.min(2 * (endTick - startTick), this.extraTicksAt(tick));
  }

  /**
   * Withdraws this node's pre-vote for a rival with a lower id. Two nodes whose requests cross would grant each other's
   * and then split the vote, which costs seconds on slow disks.
   */
  yieldTo({ from, term, lastIndex, lastTerm }: MessageOf<'preVote'>): void {
    const core = this.#core;
    if (core.role !== 'preCandidate' || from > core.id || term <= core.term) return;
    if (core.log.isUpToDate({ index: lastIndex, term: lastTerm })) core.becomeFollower(core.term, undefined);
  }

  /** The ticks to add to the election timeout. */
  extraTicksAt(tick: number): number {
    const { electionElapsed, options } = this.#core;
    // The timeout counts from the end of a slow write. Pre-votes are answered only then, so the followers of a leader
    // that died during an append would otherwise all become candidates at the same moment.
    const busyTicks = electionElapsed - (tick - this.#busyTick) + 1;
    return Math.min(EXTENSION_MAX_ELECTIONS * options.electionTicks, Math.max(busyTicks, this.#votingTicksAt(tick)));
  }

  /** The time of this node's own vote plus an estimate for the others', or 0 outside an election. */
  #votingTicksAt(tick: number): number {
    const { leaderId, term, options } = this.#core;
    if (this.#write === undefined || leaderId !== undefined) return 0;
    const ownTicks = (this.#write.endTick ?? tick) - this.#write.startTick;
    // The other disks may be slower than this one, so each failed election doubles the longest timeout.
    const failedCount = Math.max(0, term - this.#settledTerm - 1);
    const backoffTicks = 2 * options.electionTicks * (2 ** failedCount - 1);
    return ownTicks + Math.max(ownTicks, backoffTicks);
  }
}
