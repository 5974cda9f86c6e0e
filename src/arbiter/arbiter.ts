import { SeqError } from '../base/errors.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import type { ProbeReport, RenewalOrders } from '../model/probes.ts';
import type { Move } from './cluster-view.ts';
import { ArbiterTerm, type ArbiterStatus } from './leader-term.ts';
import type { SectionLoad } from './load.ts';
import { type RequestedRange, type OperatorRequest, rebalanceRequest, moveRequest } from './operator-requests.ts';
import type { PlannerInput } from './planner-input.ts';
import { type PlanResult, previewStep } from './planner.ts';
import type { ArbiterOptions } from './port.ts';

/** Options of an operator request. A dry run returns the moves without proposing them. */
export interface RequestOptions {
  readonly reason: string;
  readonly isDryRun?: boolean;
}

/**
 * The arbiter is a role of the Raft leader. It tracks AllocSvrs by their lease renewals and reassigns the sections of a
 * silent one after its lease has certainly expired. All state lives in an ArbiterTerm, so nothing observed in
 * one term counts in a later one.
 */
export class Arbiter {
  readonly #options: ArbiterOptions;
  /** `undefined` while this node is not the leader. */
  #term: ArbiterTerm | undefined;

  constructor(options: ArbiterOptions) {
    this.#options = options;
  }

  /** Starts a new term. Call it when this node is the leader and has applied an entry of its own term. */
  lead(): void {
    this.#term?.end();
    this.#term = new ArbiterTerm(this.#options);
    this.#term.wake();
  }

  /** Ends the term when this node loses leadership. */
  stop(): void {
    this.#term?.end();
    this.#term = undefined;
  }

  /** Whether a renewal of this incarnation may be granted now. Check again after every await. */
  mayRenew(incarnation: Incarnation): boolean {
    return this.#term?.mayRenew(incarnation) ?? false;
  }

  /** Records a renewal. Call it in the turn that sends the reply. LeaseAuthority describes the arguments. */
  recordRenewal(incarnation: Incarnation, loads: readonly SectionLoad[] = [], unusedCount = 0n): void {
    this.#term?.recordRenewal(incarnation, loads, unusedCount);
  }

  recordReplyCount(incarnation: Incarnation, replyCount: bigint): void {
    this.#term?.replies.record(incarnation, replyCount, this.#options.clock.nowMs());
  }

  exchangeProbes(incarnation: Incarnation, report: ProbeReport): RenewalOrders | undefined {
    return this.#term?.probes.exchange(incarnation, report, this.#options.clock.nowMs());
  }

  isUnreachable(incarnation: Incarnation, forMs?: number): boolean {
    return this.#term?.probes.isUnreachable(incarnation, forMs) ?? false;
  }

  /** Whether the incarnation has missed at least two renewals with this leader. */
  isSilent(incarnation: Incarnation): boolean {
    return this.#term?.isSilent(incarnation) ?? false;
  }

  heardMsAgo(incarnation: Incarnation): number | undefined {
    return this.#term?.heardMsAgo(incarnation);
  }

  /** Time until the lease has certainly expired, or 0 if it has. `undefined` if this node is not the leader. */
  waitLeftMs(incarnation: Incarnation): number | undefined {
    return this.#term?.waitLeftMs(incarnation);
  }

  callsPerSecond(incarnation: Incarnation): number {
    return this.#term?.callsPerSecond(incarnation) ?? 0;
  }

  /** Time until a lowering of the write timeout ends, or 0 if there is none or this node is not the leader. */
  loweringLeftMs(): number {
    return this.#term?.loweringLeftMs() ?? 0;
  }

  /** Evaluates the cluster now, so that a change does not wait for the next timer. */
  wake(): void {
    this.#term?.wake();
  }

  /** Why decisions are blocked, or `undefined` if they are not. */
  get blockedBy(): string | undefined {
    return this.#term?.blockedBy;
  }

  /** `undefined` if this node is not the leader. */
  status(): ArbiterStatus | undefined {
    return this.#term?.status();
  }

  /** The planner's current input, or `undefined` if this node is not the leader. */
  plannerInput(): PlannerInput | undefined {
    return this.#term?.plannerInput();
  }

  /** Previews the next step, ignoring a pause. Throws UNAVAILABLE if this node is not the leader. */
  plan(): PlanResult {
    return previewStep(this.#requireTerm().input);
  }

  /**
   * Moves sections to one AllocSvr for an operator, even while paused. Resolves with all moves once the first batch is
   * committed; the rest follows as `movesInFlightMax` allows. Rejects with the errors of `moveRequest`, UNAVAILABLE if
   * this node is not or no longer the leader, or RESOURCE_EXHAUSTED if too many requests are queued.
   */
  move(range: RequestedRange, to: AllocId, { reason, isDryRun = false }: RequestOptions): Promise<readonly Move[]> {
    return this.#submit(moveRequest(range, to, reason), isDryRun);
  }

  /** Rebalances now, even for small differences, while paused, or with `primary-standby`. Settles like `move`. */
  rebalance({ reason, isDryRun = false }: RequestOptions): Promise<readonly Move[]> {
    return this.#submit(rebalanceRequest(reason), isDryRun);
  }

  async #submit(request: OperatorRequest, isDryRun: boolean): Promise<readonly Move[]> {
    const { term, input } = this.#requireTerm();
    const moves = request.all(input);
    if (!isDryRun && moves.length > 0) await term.submit(request);
    return moves;
  }

  #requireTerm(): { readonly term: ArbiterTerm; readonly input: PlannerInput } {
    const term = this.#term;
    const input = term?.plannerInput();
    if (term === undefined || input === undefined)
      throw new SeqError('UNAVAILABLE', 'this node is not the arbiter', { definite: true });
    return { term, input };
  }
}
