import type { Clock, Instant } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import type { FairQueue } from '../../base/scheduler.ts';
import type { SectionId } from '../../model/ids.ts';
import type { OperationOf, OperationType, Outcome } from '../../model/operation.ts';
import type { BatchItems } from '../../service/handlers.ts';
import { type AllocNode, cancelled } from '../node.ts';
import type { CallOrigin, Confirmed, CounterLocation, LocatedOperation, WaitContext } from '../types.ts';

/** Maximum number of waiting operations over all frames. Further operations are rejected with a retry hint. */
export const PENDING_OPS_MAX = 100_000;
/** A frame's waiting operations count as at least this many, because the frame itself takes memory too. */
export const ROOM_PER_FRAME_MIN = 10;
/** Slow-path operations of one frame per turn, about a millisecond of work. Other callers are served in between. */
export const SLOW_OPS_PER_TURN = 64;
/** Items of one batch per turn, at most a millisecond of work. */
export const BATCH_UIDS_PER_TURN = 500;
/** Retry hint when too many operations are waiting: a few commits. */
const FULL_RETRY_AFTER_MS = 50;

/** An operation that must wait for a raise or for a moving section. */
export interface WaitingOp {
  /** The position in its frame or batch. */
  readonly index: number;
  readonly request: LocatedOperation;
}

interface SettledOp {
  readonly index: number;
  readonly outcome: Outcome;
}

interface SlowPathOptions {
  readonly node: AllocNode;
  /** One clock reading, taken after the request arrived, serves all operations. */
  readonly now: Instant;
  /** Set only for a STRICT request. */
  readonly confirmed: Confirmed | undefined;
  readonly origin: CallOrigin | undefined;
  /** How many operations may wait. */
  readonly waitingMax: number;
}

/**
 * The first pass over the operations of a frame or a batch. Each operation is answered, rejected, or added to
 * `waiting`, which the caller then passes to PendingOperations.
 */
export class SlowPath {
  readonly waiting: WaitingOp[] = [];
  readonly #options: SlowPathOptions;
  /** Errors are expensive, so the operations of a section that is not served share one. */
  #refusals: Map<SectionId, SeqError> | undefined;
  #tooMany: SeqError | undefined;

  constructor(options: SlowPathOptions) {
    this.#options = options;
  }

  /** Returns `undefined` if the operation must wait. An operation that failed to parse yields its error. */
  serve(index: number, request: LocatedOperation | SeqError): Outcome | undefined {
    if (request instanceof SeqError) return request;
    const outcome = this.#refusals?.get(request.counter.section) ?? this.#attempt(request);
    if (outcome !== undefined) return outcome;
    if (this.waiting.length >= this.#options.waitingMax) {
      this.#tooMany ??= tooManyPending();
      return this.#tooMany;
    }
    this.waiting.push({ index, request });
    return undefined;
  }

  #attempt(request: LocatedOperation): Outcome | undefined {
    const { node, now, confirmed, origin } = this.#options;
    try {
      return node.tryServe(request, now, confirmed, origin);
    } catch (error) {
      const refusal = refusalOf(error);
      // An open section may reject one uid and serve the next, so its errors are not shared.
      if (node.sections.at(request.counter.section)?.isOpen !== true) {
        this.#refusals ??= new Map();
        this.#refusals.set(request.counter.section, refusal);
      }
      return refusal;
    }
  }
}

interface PendingOperationsOptions {
  readonly node: Pick<AllocNode, 'serve'>;
  readonly waiting: readonly WaitingOp[];
  readonly context: WaitContext;
  /** Set only for a STRICT request. */
  readonly confirmed: Confirmed | undefined;
  /** Spreads the work over turns, because one raise wakes many frames. Without it, work continues immediately. */
  readonly workQueue?: FairQueue;
  /** Receives the operations that settled together, in index order. */
  readonly flush: (settled: readonly SettledOp[]) => void;
}

/**
 * Serves the operations that must wait. The operations of one section wait one after another, so a large request
 * occupies only one entry in each section's queue and repeated uids keep their order.
 */
export class PendingOperations {
  readonly #options: PendingOperationsOptions;
  /** The share of a turn that one step takes. Its reply counts as one more operation. */
  readonly #cost: number;
  #settled: SettledOp[] = [];
  /** Operations served since the last yield. */
  #servedCount = 0;
  /** The turn for which sections are waiting. They share it: a frame may have a thousand, and a turn may be long. */
  #turn: Promise<void> | undefined;

  constructor(options: PendingOperationsOptions) {
    this.#options = options;
    this.#cost = Math.min(1, (options.waiting.length + 1) / SLOW_OPS_PER_TURN);
  }

  /** Resolves when all operations are flushed or the caller has cancelled. Rejects only on a bug. */
  async run(): Promise<void> {
    const bySection = new Map<SectionId, WaitingOp[]>();
    for (const op of this.#options.waiting) {
      bySection.getOrInsert(op.request.counter.section, []).push(op);
    }
    await Promise.all([...bySection.values()].map((ops) => this.#serveInOrder(ops)));
    // The last flush is already queued and runs first.
    if (this.#settled.length > 0) await this.#options.workQueue?.yield(this.#cost);
  }

  async #serveInOrder(ops: readonly WaitingOp[]): Promise<void> {
    let timeout: SeqError | undefined;
    for (const { index, request } of ops) {
      if (this.#options.context.isCancelled()) return;
      while (this.#servedCount >= SLOW_OPS_PER_TURN) await this.#yield();
      let outcome: Outcome | Promise<Outcome> = timeout ?? this.#serve(request);
      if (outcome instanceof Promise) {
        outcome = await outcome;
        await this.#yield();
      }
      // All operations share one deadline, so one timeout fails the rest.
      if (SeqError.is(outcome, 'TIMEOUT')) timeout = outcome;
      else this.#servedCount += 1;
      this.#settle({ index, outcome });
    }
  }

  #yield(): Promise<void> {
    this.#turn ??= Promise.resolve(this.#options.workQueue?.yield(this.#cost)).then(() => {
      this.#turn = undefined;
      this.#servedCount = 0;
    });
    return this.#turn;
  }

  #serve(request: LocatedOperation): Outcome | Promise<Outcome> {
    const { node, context, confirmed } = this.#options;
    try {
      const answer = node.serve(request, context, confirmed);
      return answer instanceof Promise ? answer.catch(refusalOf) : answer;
    } catch (error) {
      return refusalOf(error);
    }
  }

  /** Queues the flush, so that all operations settled by one reply of the store go into one reply frame. */
  #settle(op: SettledOp): void {
    const { workQueue } = this.#options;
    this.#settled.push(op);
    if (workQueue === undefined) this.#flush();
    else if (this.#settled.length === 1) workQueue.enqueue(() => this.#flush(), '', this.#cost);
  }

  #flush(): void {
    const settled = this.#settled.sort((one, other) => one.index - other.index);
    this.#settled = [];
    this.#options.flush(settled);
  }
}

interface BatchOptions<Type extends OperationType> {
  readonly node: AllocNode;
  readonly clock: Clock;
  readonly requests: readonly (OperationOf<Type, CounterLocation> | SeqError)[];
  readonly context: WaitContext;
  /** Set only for a STRICT call. */
  readonly confirmed?: Confirmed | undefined;
}

/** Returns a result or an error for each request, in order. Returns a promise only if some must wait. */
export function serveBatch<Type extends OperationType>(
  options: BatchOptions<Type>,
): Outcome<Type>[] | Promise<Outcome<Type>[]> {
  const { node, clock, requests, context, confirmed } = options;
  const now = clock.now();
  const refusal = node.guard.refusalAt(now);
  if (refusal !== undefined) return requests.map((request) => (request instanceof SeqError ? request : refusal));
  const slowPath = new SlowPath({ node, now, confirmed, origin: context, waitingMax: requests.length });
  const outcomes = requests.map((request, index) => slowPath.serve(index, request));
  const finish = () => {
    if (!outcomes.includes(undefined)) return outcomes as Outcome<Type>[];
    // An outcome is missing only if the caller cancelled before that operation was served.
    const aborted = cancelled();
    return outcomes.map((outcome) => outcome ?? aborted) as Outcome<Type>[];
  };
  const { waiting } = slowPath;
  if (waiting.length === 0) return finish();
  const flush = (settled: readonly SettledOp[]): void => {
    for (const { index, outcome } of settled) outcomes[index] = outcome;
  };
  return new PendingOperations({ node, waiting, context, confirmed, flush }).run().then(finish);
}

/**
 * Serves a large batch in slices, each with its own turn and clock reading. To save memory, a slice is parsed only in
 * its turn and only the result of `partOf` is kept. Throws ABORTED if the caller cancels.
 */
export async function serveBatchInTurns<Type extends OperationType>(
  { itemCount, requestsOf, partOf }: BatchItems<Type, CounterLocation>,
  { workQueue, ...options }: Omit<BatchOptions<Type>, 'requests'> & { readonly workQueue: FairQueue },
): Promise<Uint8Array[]> {
  const parts: Uint8Array[] = [];
  for (let from = 0; from < itemCount; from += BATCH_UIDS_PER_TURN) {
    if (from > 0) await workQueue.yield();
    if (options.context.isCancelled())
      throw new SeqError('ABORTED', `the caller cancelled after ${from} of ${itemCount} items`, { definite: false });
    const requests = requestsOf(from, Math.min(itemCount, from + BATCH_UIDS_PER_TURN));
    parts.push(partOf(await serveBatch<Type>({ ...options, requests })));
  }
  return parts;
}

/** Returns how much of PENDING_OPS_MAX the waiting operations of one frame take. */
export function roomOf(waiting: readonly WaitingOp[]): number {
  return waiting.length === 0 ? 0 : Math.max(waiting.length, ROOM_PER_FRAME_MIN);
}

export function tooManyPending(): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', 'too many stream operations are already waiting', {
    retryAfterMs: FULL_RETRY_AFTER_MS,
  });
}
