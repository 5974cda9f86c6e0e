import type { Clock, Instant } from '../base/clock.ts';
import { messageOf, SeqError } from '../base/errors.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import { LeaseWait, waitMsOf } from '../model/lease.ts';
import type { ClusterView } from './cluster-view.ts';
import { type MassFailure, detectMassFailure, Liveness } from './liveness.ts';
import { LoadTracker, type SectionLoad } from './load.ts';
import { type OperatorRequest, OperatorRequestQueue } from './operator-requests.ts';
import { RebalancePacer } from './pacer.ts';
import { type PlannerInput, PlacementIndex } from './planner-input.ts';
import { nextStep, type Step } from './planner.ts';
import type { ArbiterOptions, Decision } from './port.ts';
import { ProbeTracker } from './probe-tracker.ts';
import { REASONS } from './reasons.ts';
import { ReplyTracker } from './reply-tracker.ts';

/** The longest time between two evaluations. */
const EVALUATE_EVERY_MS = 500;
/** The pause after a decision. It doubles with each consecutive refusal, so the arbiter cannot spin. */
const DECIDED_PAUSE_MS = 5;
const REFUSED_PAUSE_MAX_MS = 1_000;
/** How often a lasting block is reported again. */
const REPORT_BLOCKED_EVERY_MS = 60_000;

/** The arbiter's state, for operators. */
export interface ArbiterStatus {
  /** Why decisions are blocked, or `undefined` if they are not. */
  readonly blockedBy: string | undefined;
  readonly massFailure: MassFailure | undefined;
  readonly isPaused: boolean;
  /** Sections with a planned move in progress. */
  readonly movingCount: number;
  /** Decisions applied in this term. */
  readonly decisionCount: number;
  readonly refusedCount: number;
  /** The newest incarnation of each AllocSvr, in id order. */
  readonly heard: readonly {
    readonly id: AllocId;
    readonly incarnation: Incarnation;
    readonly heardMsAgo: number | undefined;
    readonly waitLeftMs: number;
    readonly callsPerSecond: number;
  }[];
}

/** An entry that shortens the wait for a lease, or for a writer. */
type Reduction = 'settleWait' | 'settleWriteTimeout';

/** A step to propose, with the operator request that it belongs to, if any. */
type ProposedMove = Exclude<Step, { kind: 'none' }> & { readonly request?: OperatorRequest };

/**
 * The arbiter during one Raft term. It records renewals, evaluates the cluster and proposes one decision at a time. It
 * starts empty and is never reused.
 */
export class ArbiterTerm {
  readonly probes = new ProbeTracker();
  readonly replies = new ReplyTracker();
  readonly #options: ArbiterOptions;
  readonly #clock: Clock;
  readonly #liveness: Liveness;
  readonly #loads = new LoadTracker();
  /** The unused numbers in each incarnation's windows, according to its last renewal. */
  readonly #unusedCounts = new Map<Incarnation, bigint>();
  readonly #waitReducers = {
    settleWait: new LeaseWaitReducer(),
    settleWriteTimeout: new LeaseWaitReducer(loweringDelayMsOf),
  };
  readonly #pendingReductions = new Set<Reduction>();
  readonly #requests = new OperatorRequestQueue();
  readonly #pacer: RebalancePacer;
  /**
   * Incarnations that the pending decision takes sections from. Their renewals are rejected until it has an outcome.
   */
  #fenced: ReadonlySet<Incarnation> = new Set();
  #isDeciding = false;
  #hasEnded = false;
  #decisionCount = 0;
  #refusedCount = 0;
  /** Refusals since the last applied decision. They determine the backoff. */
  #refusedInARow = 0;
  #backoffUntilMs = Number.NEGATIVE_INFINITY;
  #blocked: { readonly why: string; readonly reportedAtMs: number } | undefined;
  #cancelEvaluation: () => void = () => undefined;

  constructor(options: ArbiterOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#liveness = new Liveness(options.clock.now());
    this.#pacer = new RebalancePacer(this.#liveness, options.allocsAwaited ?? 0);
  }

  /** Stops making decisions and granting renewals. */
  end(): void {
    this.#hasEnded = true;
    this.#cancelEvaluation();
    this.#requests.rejectAll(new SeqError('UNAVAILABLE', 'this node no longer leads; ask the new leader'));
  }

  mayRenew(incarnation: Incarnation): boolean {
    return !this.#hasEnded && !this.#fenced.has(incarnation) && !this.replies.isRefused(incarnation);
  }

  recordRenewal(incarnation: Incarnation, loads: readonly SectionLoad[], unusedCount: bigint): void {
    const now = this.#clock.now();
    this.#unusedCounts.set(incarnation, unusedCount);
    const isNew = this.#liveness.heardMsAgo(incarnation, now) === undefined;
    this.#liveness.recordRenewal(incarnation, now);
    this.#loads.record(incarnation, loads, now.monoMs);
    if (isNew) this.wake();
  }

  isSilent(incarnation: Incarnation): boolean {
    const view = this.#options.port.view();
    return view !== undefined && this.#liveness.isSilent(incarnation, this.#clock.now(), view.lease);
  }

  heardMsAgo(incarnation: Incarnation): number | undefined {
    return this.#liveness.heardMsAgo(incarnation, this.#clock.now());
  }

  waitLeftMs(incarnation: Incarnation): number | undefined {
    const view = this.#options.port.view();
    return view === undefined ? undefined : this.#liveness.leftMs(incarnation, this.#clock.now(), view.waitMs);
  }

  callsPerSecond(incarnation: Incarnation): number {
    return this.#loads.callsPerSecond(incarnation);
  }

  loweringLeftMs(): number | undefined {
    const view = this.#options.port.view();
    return view && this.#waitReducers.settleWriteTimeout.leftMs(view, this.#clock.now());
  }

  get blockedBy(): string | undefined {
    return this.#blocked?.why;
  }

  status(): ArbiterStatus {
    const input = this.plannerInput();
    const newest = input === undefined ? [] : [...input.view.allocs, ...input.view.draining];
    return {
      blockedBy: this.#blocked?.why,
      massFailure: input && detectMassFailure(input),
      isPaused: input?.view.policy.isPaused ?? false,
      movingCount: input === undefined ? 0 : new PlacementIndex(input).movingCount,
      decisionCount: this.#decisionCount,
      refusedCount: this.#refusedCount,
      heard: newest
        .map(({ id, incarnation }) => ({
          id,
          incarnation,
          heardMsAgo: this.heardMsAgo(incarnation),
          waitLeftMs: this.waitLeftMs(incarnation) ?? 0,
          callsPerSecond: this.callsPerSecond(incarnation),
        }))
        .sort((one, other) => (one.id < other.id ? -1 : 1)),
    };
  }

  plannerInput(): PlannerInput | undefined {
    const view = this.#options.port.view();
    return view && this.#plannerInputOf(view);
  }

  /** Resolves once the request's first batch is committed. Rejects if it is impossible or the term ends first. */
  submit(request: OperatorRequest): Promise<void> {
    const committed = this.#requests.add(request);
    this.wake();
    return committed;
  }

  wake(): void {
    this.#cancelEvaluation();
    if (this.#hasEnded) return;
    const backoffLeftMs = this.#backoffUntilMs - this.#clock.nowMs();
    const nextMs = this.#isDeciding ? EVALUATE_EVERY_MS : backoffLeftMs > 0 ? backoffLeftMs : this.#evaluate();
    // The evaluation may have called wake() again, which set a timer.
    this.#cancelEvaluation();
    if (!this.#hasEnded) this.#cancelEvaluation = this.#clock.after(nextMs, () => this.wake());
  }

  /** Proposes the decision that is due, if any. Returns the time until the next evaluation, in ms. */
  #evaluate(): number {
    const view = this.#options.port.view();
    if (view === undefined) return EVALUATE_EVERY_MS;
    const now = this.#clock.now();
    const input = this.#plannerInputOf(view);
    const reduceInMs = [this.#reduceWait('settleWait', view) ?? 0, this.#reduceWait('settleWriteTimeout', view) ?? 0];
    const pacing = this.#pacer.pacingOf(input, now);
    if (pacing.isStuck)
      this.#requests.rejectAll(
        new SeqError('UNAVAILABLE', 'the planned moves made no progress and were cancelled; try again'),
      );
    const { step, blockedBy } = nextStep(input, pacing);
    this.#reportBlocked(blockedBy);
    this.#pacer.planned(step, pacing);
    const requested = step.kind === 'assign' ? undefined : this.#requests.next(input);
    if (requested !== undefined) this.#propose(this.#proposalOf(requested), view);
    else if (step.kind !== 'none') this.#propose(step, view);
    const waits = [...new Set(view.ownedRanges.flatMap(({ ownerIncarnation }) => ownerIncarnation ?? []))].map(
      (ownerIncarnation) => this.#liveness.leftMs(ownerIncarnation, now, view.waitMs),
    );
    const soonest = [...waits, ...reduceInMs, this.#pacer.settleLeftMs(input, now)].filter((leftMs) => leftMs > 0);
    return Math.max(1, Math.ceil(soonest.reduce((least, leftMs) => Math.min(least, leftMs), EVALUATE_EVERY_MS)));
  }

  #plannerInputOf(view: ClusterView): PlannerInput {
    const liveness = this.#liveness;
    const now = this.#clock.now();
    const owners = new Set(view.ownedRanges.flatMap(({ ownerIncarnation }) => ownerIncarnation ?? []));
    const newest = [...view.allocs, ...view.draining].map(({ incarnation }) => incarnation);
    const known = new Set([...owners, ...newest]);
    // A target may own nothing. Unless its move is cancelled, the next release would grant sections to a dead AllocSvr.
    const targets = new Set(
      view.ownedRanges.flatMap(({ next }) => (next !== undefined && known.has(next) ? next : [])),
    );
    liveness.keepOnly(known);
    this.#loads.keepOnly(known);
    for (const incarnation of this.#unusedCounts.keys())
      if (!known.has(incarnation)) this.#unusedCounts.delete(incarnation);
    const live = new Set(
      newest.filter((incarnation) => !view.dead.has(incarnation) && liveness.isLive(incarnation, now, view.lease)),
    );
    const input = {
      view,
      live,
      // Only a reported death skips the wait (allocation rule 27).
      expired: new Set(
        [...owners, ...targets].filter(
          (incarnation) => view.dead.has(incarnation) || liveness.leftMs(incarnation, now, view.waitMs) === 0,
        ),
      ),
      silent: new Set(newest.filter((incarnation) => liveness.isSilent(incarnation, now, view.lease))),
      recentlyLive: new Set(newest.filter((incarnation) => liveness.wasRecentlyLive(incarnation, now, view.waitMs))),
      loads: this.#loads.map,
      ...this.#pacer.waitsFor({ view, live }, now),
    };
    return this.probes.apply(this.replies.apply(input, now.monoMs), now.monoMs);
  }

  /**
   * Proposes a shorter wait when it is due. Returns the ms until then, or `undefined` if nothing is left to propose.
   */
  #reduceWait(type: Reduction, view: ClusterView): number | undefined {
    const leftMs = this.#waitReducers[type].leftMs(view, this.#clock.now());
    if (leftMs !== 0 || this.#pendingReductions.has(type)) return leftMs;
    this.#pendingReductions.add(type);
    const settled = (refusal: string | undefined): void => {
      this.#pendingReductions.delete(type);
      // The setting changed again or the term ended. Either way, a full wait precedes the next attempt.
      if (refusal !== undefined) this.#waitReducers[type].restart();
    };
    const { port, onFatal } = this.#options;
    port[type]({ arbiterTerm: view.term, leaseNumber: view.leaseNumber }).then(settled, (error: unknown) => {
      if (error instanceof SeqError) settled(messageOf(error));
      else onFatal(error);
    });
    return undefined;
  }

  #reportBlocked(why: string | undefined): void {
    const nowMs = this.#clock.nowMs();
    const isDue =
      why !== this.#blocked?.why ||
      (this.#blocked !== undefined && nowMs - this.#blocked.reportedAtMs >= REPORT_BLOCKED_EVERY_MS);
    if (!isDue) return;
    this.#blocked = why === undefined ? undefined : { why, reportedAtMs: nowMs };
    this.#options.onBlocked?.(why);
  }

  #proposalOf({ request, hasMore, ...step }: NonNullable<ReturnType<OperatorRequestQueue['next']>>): ProposedMove {
    return {
      ...step,
      cause: 'operator',
      reason: `${REASONS.operator}: ${request.reason}`,
      hasMore,
      isRebalance: false,
      request,
    };
  }

  /**
   * Checking the waits, blocking the old owners' renewals and proposing the entry are ONE synchronous step. Renewals
   * resume only when the outcome is known (allocation rule 22).
   */
  #propose(proposal: ProposedMove, { term, version }: ClusterView): void {
    const { kind, moves, cause, reason, from, hasMore, isRebalance, request } = proposal;
    this.#fenced = from;
    this.#isDeciding = true;
    const decision: Decision = { arbiterTerm: term, basedOn: version, moves, cause, reason };
    const { port, onFatal, onTakenOver } = this.#options;
    const now = this.#clock.now();
    const silentMs = Math.max(0, ...[...from].map((incarnation) => this.#liveness.silentMs(incarnation, now)));
    const skippedCount = [...from].reduce((sum, incarnation) => sum + (this.#unusedCounts.get(incarnation) ?? 0n), 0n);
    const decided = (refusal: string | undefined): void => {
      this.#isDeciding = false;
      this.#fenced = new Set();
      this.#backOff(refusal);
      if (refusal === undefined) {
        if (kind === 'assign' && from.size > 0) {
          // Count skipped numbers once, even if the takeover needs several decisions.
          for (const incarnation of from) this.#unusedCounts.delete(incarnation);
          const tookMs = silentMs + this.#clock.nowMs() - now.monoMs;
          onTakenOver?.({ cause, reason, tookMs, skippedCount });
        }
        this.#pacer.decided({ hasMore, isRebalance, isOperatorRequest: request !== undefined }, this.#clock.nowMs());
        if (request !== undefined) this.#requests.decided(request);
      }
    };
    (kind === 'assign' ? port.assign(decision) : port.planMove(decision)).then(decided, (error: unknown) => {
      // A local rejection or the end of the term is an outcome too. The next evaluation plans again.
      if (error instanceof SeqError) decided(messageOf(error));
      else onFatal(error);
    });
  }

  #backOff(refusal: string | undefined): void {
    if (refusal === undefined) this.#decisionCount += 1;
    else this.#refusedCount += 1;
    this.#refusedInARow = refusal === undefined ? 0 : this.#refusedInARow + 1;
    const pauseMs = Math.min(REFUSED_PAUSE_MAX_MS, DECIDED_PAUSE_MS * 2 ** Math.max(0, this.#refusedInARow - 1));
    if (refusal !== undefined) this.#backoffUntilMs = this.#clock.nowMs() + pauseMs;
    this.#cancelEvaluation();
    if (!this.#hasEnded) this.#cancelEvaluation = this.#clock.after(pauseMs, () => this.wake());
  }
}

/**
 * Decides when a committed wait may shrink after a setting was lowered. Promises of the old length may still be valid,
 * so this leader first lets `delayMsOf` pass on all clocks, counted from when it first saw the new setting (allocation
 * rule 23).
 */
export class LeaseWaitReducer {
  readonly #delayMsOf: (view: ClusterView) => number | undefined;
  /** The delay is fixed at the start, because the lease's wait may shrink before it is over. */
  #seen: { readonly leaseNumber: number; readonly wait: LeaseWait; readonly delayMs: number } | undefined;

  constructor(delayMsOf = leaseDelayMsOf) {
    this.#delayMsOf = delayMsOf;
  }

  /** Time until the wait may shrink, or 0 if it may now. `undefined` if the wait already matches the setting. */
  leftMs(view: ClusterView, now: Instant): number | undefined {
    const { leaseNumber } = view;
    const delayMs = this.#delayMsOf(view);
    if (delayMs === undefined) {
      this.restart();
      return undefined;
    }
    // Restart on every change, because the setting may have been raised and lowered again in between.
    if (this.#seen?.leaseNumber !== leaseNumber) this.#seen = { leaseNumber, wait: new LeaseWait(now), delayMs };
    return this.#seen.wait.leftMsAt(now, this.#seen.delayMs);
  }

  restart(): void {
    this.#seen = undefined;
  }
}

function leaseDelayMsOf({ lease, waitMs }: ClusterView): number | undefined {
  return waitMs > waitMsOf(lease) ? waitMs : undefined;
}

/** An owner that is cut off from the stores grants the old write timeout until its lease ends. */
function loweringDelayMsOf({ waitMs, oldWriteWaitMs }: ClusterView): number | undefined {
  return oldWriteWaitMs === undefined ? undefined : waitMs + oldWriteWaitMs;
}
