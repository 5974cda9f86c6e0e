import { invalid, SeqError } from '../base/errors.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import { mergeAdjacent } from './balancer.ts';
import { type Candidate, clipRanges, type OwnedRange, type Move, type ViewRange } from './cluster-view.ts';
import { isOrphan, type PlannerInput, PlacementIndex, eligibleTargets } from './planner-input.ts';
import { batchOf, planForcedRebalance } from './planner.ts';
import { REASONS } from './reasons.ts';

/** Maximum operator requests that are queued or in progress. Further ones are rejected. */
const REQUESTS_MAX = 16;

/** A range of sections given by an operator, not yet validated. */
export interface RequestedRange {
  readonly firstSection: number;
  readonly sectionCount: number;
}

/** One batch of an operator request. Orphaned sections are assigned first; handoffs from live owners follow. */
export interface OperatorStep {
  readonly kind: 'assign' | 'planMove';
  /** Empty if the request must wait or is complete. */
  readonly moves: readonly Move[];
  /** Incarnations that lose sections without a handoff. */
  readonly from: ReadonlySet<Incarnation>;
  /** More batches follow. */
  readonly hasMore: boolean;
}

/** A move or rebalance requested by an operator. `next` throws a SeqError if it is or has become impossible. */
export interface OperatorRequest {
  /** The text that follows `operator: ` in the audit trail. */
  readonly reason: string;
  /** Returns the next batch. The request is complete if the batch is empty and no more follow. */
  next(input: PlannerInput): OperatorStep;
  /** Returns all remaining moves, ignoring `movesInFlightMax`. */
  all(input: PlannerInput): readonly Move[];
}

interface QueuedRequest {
  readonly request: OperatorRequest;
  readonly resolve: () => void;
  readonly reject: (error: SeqError) => void;
}

/** Processes operator requests in order, each until it is complete or impossible. */
export class OperatorRequestQueue {
  #waiting: QueuedRequest[] = [];

  /** Resolves once the request's first batch is committed or nothing is left to do. */
  add(request: OperatorRequest): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#waiting.length >= REQUESTS_MAX)
        return reject(
          new SeqError('RESOURCE_EXHAUSTED', `${REQUESTS_MAX} operator requests are already in progress`, {
            retryAfterMs: 1_000,
          }),
        );
      this.#waiting.push({ request, resolve, reject });
    });
  }

  /** Returns the next batch of the oldest unfinished request, or `undefined` if none is ready. */
  next(input: PlannerInput): (OperatorStep & { readonly request: OperatorRequest }) | undefined {
    for (let first = this.#waiting[0]; first !== undefined; first = this.#waiting[0]) {
      const step = stepOf(first.request, input);
      if (step instanceof SeqError) this.#drop(first, step);
      else if (step.moves.length > 0) return { ...step, request: first.request };
      else if (step.hasMore) return undefined;
      else this.#fulfilled(first);
    }
    return undefined;
  }

  /** Resolves the request's promise after one of its batches was applied. */
  decided(request: OperatorRequest): void {
    this.#waiting.find((each) => each.request === request)?.resolve();
  }

  rejectAll(error: SeqError): void {
    for (const each of this.#waiting) this.#drop(each, error);
  }

  #fulfilled(waiting: QueuedRequest): void {
    this.#remove(waiting);
    waiting.resolve();
  }

  #drop(waiting: QueuedRequest, error: SeqError): void {
    this.#remove(waiting);
    // This has no effect if the first batch has already resolved the promise.
    waiting.reject(error);
  }

  #remove(waiting: QueuedRequest): void {
    this.#waiting = this.#waiting.filter((each) => each !== waiting);
  }
}

function stepOf(request: OperatorRequest, input: PlannerInput): OperatorStep | SeqError {
  try {
    return request.next(input);
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}

/**
 * A request to move sections to one AllocSvr. Its methods throw INVALID_ARGUMENT if the sections are outside the set,
 * or the target is not eligible or already owns them all. They throw UNAVAILABLE if an owner or the target is silent.
 */
export function moveRequest(range: RequestedRange, toId: AllocId, reason: string): OperatorRequest {
  let hasStarted = false;
  const planned = (input: PlannerInput) => {
    const to = targetIn(input, toId);
    const wanted = ownedRangesIn(input, range).filter((owned) => !isAt(owned, to));
    // Once the move has started, finding every section at the target just means that it is complete.
    if (wanted.length === 0 && !hasStarted) throw invalid(`sections ${show(range)} are with ${toId} already`);
    return { to, wanted };
  };
  return {
    reason: reason === '' ? `sections ${show(range)} to ${toId}` : reason,
    next(input) {
      const { to, wanted } = planned(input);
      hasStarted = true;
      const orphans = wanted.filter((owned) => isOrphan(input, owned));
      if (orphans.length > 0) {
        const from = new Set(orphans.flatMap(({ ownerIncarnation }) => ownerIncarnation ?? []));
        return { kind: 'assign', moves: mergeAdjacent(movesTo(to, orphans)), from, hasMore: true };
      }
      requireLiveOwners(input, wanted);
      return nextBatch(movesTo(to, wanted), input);
    },
    all(input) {
      const { to, wanted } = planned(input);
      requireLiveOwners(
        input,
        wanted.filter((owned) => !isOrphan(input, owned)),
      );
      return mergeAdjacent(movesTo(to, wanted));
    },
  };
}

/**
 * A request to correct even a small imbalance. With `primary-standby`, standbys return what they took over. The moves
 * are fixed at the first call, because loads keep changing and the operator waits for the moves that were listed.
 */
export function rebalanceRequest(reason: string): OperatorRequest {
  let plan: readonly Move[] | undefined;
  return {
    reason: reason === '' ? REASONS.spread : reason,
    next(input) {
      plan ??= planForcedRebalance(input);
      const { live } = input;
      const targets = new Set(eligibleTargets(input).map(({ incarnation }) => incarnation));
      const moves = plan
        .filter(({ to }) => targets.has(to.incarnation))
        .flatMap((move) => {
          const current = ownedRangesIn(input, move).filter((owned) => !isAt(owned, move.to));
          return movesTo(
            move.to,
            // Sections may have been pinned since the plan was made.
            current.filter(
              ({ ownerIncarnation, isPinned }) =>
                ownerIncarnation !== undefined && live.has(ownerIncarnation) && !isPinned,
            ),
          );
        });
      return nextBatch(moves, input);
    },
    all: (input) => (plan ??= planForcedRebalance(input)),
  };
}

function nextBatch(moves: readonly Move[], input: PlannerInput): OperatorStep {
  const { batch, hasMore } = batchOf(moves, input, new PlacementIndex(input));
  return { kind: 'planMove', moves: mergeAdjacent(batch), from: new Set(), hasMore };
}

function targetIn({ view, live }: PlannerInput, id: AllocId): Candidate {
  const to = view.allocs.find((candidate) => candidate.id === id);
  if (to === undefined) {
    if (view.draining.some((candidate) => candidate.id === id))
      throw invalid(`AllocSvr ${id} is draining: it gets no sections`);
    const names = view.allocs.map((candidate) => candidate.id).join(', ');
    throw invalid(`no AllocSvr ${id} can take sections (available: ${names === '' ? 'none' : names})`);
  }
  if (!live.has(to.incarnation))
    throw unavailable(`AllocSvr ${id} has not renewed its lease, so it cannot serve the sections`);
  return to;
}

/** Returns the owned ranges that overlap the requested range, clipped to it. */
function ownedRangesIn({ view }: PlannerInput, range: RequestedRange): readonly OwnedRange[] {
  const last = view.ownedRanges.at(-1);
  const count = last === undefined ? 0 : last.firstSection + last.sectionCount;
  const { firstSection, sectionCount } = range;
  const end = firstSection + sectionCount;
  if (
    !Number.isSafeInteger(firstSection) ||
    !Number.isSafeInteger(sectionCount) ||
    firstSection < 0 ||
    sectionCount < 1 ||
    end > count
  )
    throw invalid(`sections ${show(range)} are not all in this set, which has 0..${count - 1}`);
  return clipRanges(view.ownedRanges, { from: firstSection, to: end });
}

/** Whether the target owns the range and keeps it, or is about to receive it. */
function isAt({ ownerIncarnation, next }: OwnedRange, to: Candidate): boolean {
  return next === undefined ? ownerIncarnation === to.incarnation : next === to.incarnation;
}

function requireLiveOwners({ live }: PlannerInput, ownedRanges: readonly OwnedRange[]): void {
  const silent = ownedRanges.find(
    ({ ownerIncarnation }) => ownerIncarnation !== undefined && !live.has(ownerIncarnation),
  );
  if (silent === undefined) return;
  throw unavailable(
    `section ${silent.firstSection} is with ${silent.ownerId}, ` +
      'which is silent, and its lease may still be valid; try again',
  );
}

function movesTo(to: Candidate, ranges: readonly ViewRange[]): readonly Move[] {
  return ranges.map(({ firstSection, sectionCount }) => ({ firstSection, sectionCount, to }));
}

function show({ firstSection, sectionCount }: RequestedRange): string {
  return `${firstSection}..${firstSection + sectionCount - 1}`;
}

function unavailable(message: string): SeqError {
  return new SeqError('UNAVAILABLE', message, { definite: true, retryAfterMs: 500 });
}
