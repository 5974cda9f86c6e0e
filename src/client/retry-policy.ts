import { assert } from '../base/assert.ts';
import { AttemptErrors } from '../base/attempt-errors.ts';
import { optional, SeqError } from '../base/errors.ts';
import { backoffMs, type Random } from '../base/random.ts';
import type { Seq } from '../model/ids.ts';
import type { RetryOptions } from './options.ts';
import { showTarget, type Target } from './routing/table.ts';

/** The maximum number of consecutive redirects, so that two nodes that redirect to each other cannot cause a loop. */
export const REDIRECTS_MAX = 3;

/** The codes with which an attempt fails because its call was stopped. */
const STOP_CODES: ReadonlySet<string> = new Set(['TIMEOUT', 'ABORTED', 'CLOSED']);

/** What to do after a failed attempt. */
export type RetryDecision =
  /** Follow a redirect to `address` immediately. */
  | { readonly type: 'follow'; readonly address: string }
  /** Back off, and refresh the routing table if `refresh` is set. */
  | { readonly type: 'wait'; readonly waitMs: number; readonly refresh: boolean }
  | { readonly type: 'giveUp' };

/** Ends a call with a refusal that no retry within the call can cure, although its code is retryable. */
export class FinalRefusal extends SeqError {
  constructor({ code, message, definite, attempts, endpoint, floorRefused }: SeqError, retryAfterMs?: number) {
    super(code, message, {
      definite,
      attempts,
      floorRefused: floorRefused === true,
      ...optional('endpoint', endpoint),
      ...optional('retryAfterMs', retryAfterMs),
    });
  }
}

/** Makes the retry decisions of one call. Pure except for the random jitter. */
export class RetryPolicy {
  readonly #retry: Required<RetryOptions>;
  readonly #random: Random;
  #attemptCount = 1;
  #redirectCount = 0;

  constructor(options: { readonly retry: Required<RetryOptions>; readonly random: Random }) {
    this.#retry = options.retry;
    this.#random = options.random;
  }

  /** Estimates how long the attempts before the last one would take, if each failed after `attemptMs`. */
  remainingMs(attemptMs: number): number {
    const { maxAttempts, baseMs, maxMs } = this.#retry;
    let totalMs = 0;
    for (let count = this.#attemptCount; count < maxAttempts; count++)
      totalMs += attemptMs + Math.min(maxMs, baseMs * 2 ** (count - 1)) / 2;
    return totalMs;
  }

  /** Makes the next attempt the last, because the call has waited for remainingMs() instead of retrying. */
  skipToLastAttempt(): void {
    this.#attemptCount = this.#retry.maxAttempts;
  }

  /** `leftMs` is the time until the call's deadline. */
  after(error: SeqError, leftMs: number): RetryDecision {
    if (!error.retryable || error instanceof FinalRefusal) return { type: 'giveUp' };
    const address = redirectOf(error);
    if (address !== undefined && this.#redirectCount < REDIRECTS_MAX) {
      this.#redirectCount++;
      return { type: 'follow', address };
    }
    if (this.#attemptCount >= this.#retry.maxAttempts) return { type: 'giveUp' };
    const retryAfterMs = error.retryAfterMs ?? 0;
    // Fail now instead of sleeping until the deadline. The error gives the caller the time to retry.
    if (retryAfterMs >= leftMs) return { type: 'giveUp' };
    const jitterMs = backoffMs(this.#random, {
      attempt: this.#attemptCount - 1,
      baseMs: this.#retry.baseMs,
      maxMs: this.#retry.maxMs,
    });
    this.#attemptCount++;
    this.#redirectCount = 0;
    // Overload does not suggest that the routing table is stale.
    const isOverload = error.code === 'RESOURCE_EXHAUSTED' || error.leaseSuspended === true;
    return { type: 'wait', waitMs: Math.max(jitterMs, retryAfterMs), refresh: !isOverload };
  }
}

/** Returns the address that an error redirects to, or `undefined` if there is none or a node redirects to itself. */
function redirectOf(error: SeqError | undefined): string | undefined {
  if (error?.code !== 'NOT_OWNER' || error.redirect?.address === error.endpoint) return undefined;
  return error.redirect?.address;
}

/** Accumulates the failed attempts of one call and builds the error for its caller. */
export class CallFailures {
  #attempts = 0;
  #isDefinite = true;
  #last: SeqError | undefined;
  readonly #errors = new AttemptErrors();

  get isDefinite(): boolean {
    return this.#isDefinite;
  }

  /** `isCancelled` means that the call itself ended the attempt, so the error is not reported as a cause. */
  record(error: SeqError, isCancelled: boolean): void {
    this.#attempts += error.attempts;
    // If any attempt may have allocated a number, so may the whole call.
    this.#isDefinite &&= error.definite;
    if (isCancelled) return;
    this.#last = toPublicError(error);
    this.#errors.record(this.#last);
  }

  /** Builds the error of a call that stops retrying after `error`, which must already be recorded. */
  exhausted(error: SeqError): SeqError {
    const message = error.code === 'TIMEOUT' && error === this.#last ? this.#errors.message : error.message;
    return toPublicError(error).with({ message, definite: this.#isDefinite, attempts: this.#attempts });
  }

  /** Builds the error of a call ended by TIMEOUT, ABORTED or CLOSED. The cause defaults to the last failure. */
  stopped(stop: SeqError): SeqError {
    const last = this.#last;
    const { mostTelling, message } = this.#errors;
    return new SeqError(
      stop.code,
      mostTelling === undefined
        ? stop.message
        : `${stop.message}; the last failure was ${mostTelling.code}: ${message}`,
      {
        definite: this.#isDefinite,
        attempts: this.#attempts,
        ...optional('cause', stop.cause ?? last),
        ...optional('endpoint', last?.endpoint),
      },
    );
  }
}

/** Maps the internal codes NOT_OWNER and NOT_LEADER, which an application cannot act on, to UNAVAILABLE. */
function toPublicError(error: SeqError): SeqError {
  if (error.code !== 'NOT_OWNER' && error.code !== 'NOT_LEADER') return error;
  return new SeqError('UNAVAILABLE', error.message, {
    definite: error.definite,
    attempts: error.attempts,
    ...optional('cause', error.cause),
    ...optional('endpoint', error.endpoint),
    ...optional('retryAfterMs', error.retryAfterMs),
  });
}

/** The part of a `nextMany` that is sent to one AllocSvr in one request. */
export interface Chunk {
  readonly address: string;
  /** Indexes into the caller's array of targets. */
  readonly indexes: number[];
}

/** Tracks the results and failures of a `nextMany`, and decides which items to retry where. */
export class BatchCall {
  readonly #targets: readonly Target[];
  readonly #results: (Seq | SeqError | undefined)[];
  readonly #failures = new Map<number, CallFailures>();
  /** The last error of each item that will be retried. */
  #failed = new Map<number, SeqError>();
  #pending: readonly number[];

  constructor(targets: readonly Target[]) {
    this.#targets = targets;
    this.#results = targets.map(() => undefined);
    this.#pending = [...targets.keys()];
  }

  /** Whether it is certain that no number has been allocated. */
  get isDefinite(): boolean {
    return (
      !this.#results.some((result) => typeof result === 'bigint') &&
      [...this.#failures.values()].every(({ isDefinite }) => isDefinite)
    );
  }

  /** The distinct errors of the items that will be retried. */
  get errors(): SeqError[] {
    return [...new Set(this.#failed.values())];
  }

  targetsOf(chunk: Chunk): Target[] {
    return chunk.indexes.map((index) => this.#targets[index] as Target);
  }

  /**
   * Plans the next round by grouping the pending items by owner, following redirects from the previous round. An item
   * without an owner fails for this round. An item for which `pick` throws fails permanently.
   */
  plan(pick: (target: Target) => string | undefined): Chunk[] {
    const redirects = this.#failed;
    const pending = this.#pending;
    this.#failed = new Map();
    this.#pending = [];
    const chunks = new Map<string, Chunk>();
    for (const index of pending) {
      const address = redirectOf(redirects.get(index)) ?? this.#pickFor(index, pick);
      if (address === undefined) continue;
      if (!chunks.has(address)) chunks.set(address, { address, indexes: [] });
      chunks.get(address)?.indexes.push(index);
    }
    return [...chunks.values()];
  }

  /** Returns the owner's address, or records the item's failure and returns `undefined`. */
  #pickFor(index: number, pick: (target: Target) => string | undefined): string | undefined {
    const target = this.#targets[index] as Target;
    try {
      const address = pick(target);
      if (address !== undefined) return address;
      this.#fail(
        index,
        new SeqError('UNAVAILABLE', `no AllocSvr serves the section of ${showTarget(target)} now`, { definite: true }),
        false,
      );
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#fail(index, error, false);
    }
    return undefined;
  }

  /** Records a chunk's results, or one error for all its items. `isStopped` means that the call has been stopped. */
  record(chunk: Chunk, answer: readonly (Seq | SeqError)[] | SeqError, isStopped: boolean): void {
    for (const [at, index] of chunk.indexes.entries()) {
      const item = answer instanceof SeqError ? answer : (answer[at] as Seq | SeqError);
      if (item instanceof SeqError) this.#fail(index, item, isStopped && STOP_CODES.has(item.code));
      else this.#results[index] = item;
    }
  }

  /**
   * Returns the error that determines the next retry, or `undefined` if all items are settled. It is a redirect only if
   * every remaining item has one. Otherwise it is the error with the longest `retryAfterMs`.
   */
  nextError(): SeqError | undefined {
    this.#pending = [...this.#failed.keys()].sort((one, other) => one - other);
    let worst: SeqError | undefined;
    for (const error of this.#failed.values()) if (worst === undefined || rankOf(error) > rankOf(worst)) worst = error;
    return worst;
  }

  /** Fails all unsettled items. `stop` is the scope's stop error, if any, and `error` is the error of the call. */
  giveUp({ stop, error }: { readonly stop: SeqError | undefined; readonly error: SeqError }): void {
    for (const [index, result] of this.#results.entries()) {
      if (result !== undefined) continue;
      const failures = this.#failuresOf(index);
      this.#results[index] =
        stop === undefined ? failures.exhausted(this.#failed.get(index) ?? error) : failures.stopped(stop);
    }
    this.#failed = new Map();
    this.#pending = [];
  }

  /** Returns the results in input order. Every item must be settled. */
  results(): (Seq | SeqError)[] {
    return this.#results.map((result) => {
      assert(result !== undefined, 'an item of a nextMany is neither a number nor an error');
      return result;
    });
  }

  #fail(index: number, error: SeqError, isCancelled: boolean): void {
    const failures = this.#failuresOf(index);
    failures.record(error, isCancelled);
    if (error.retryable || isCancelled) this.#failed.set(index, error);
    else this.#results[index] = failures.exhausted(error);
  }

  #failuresOf(index: number): CallFailures {
    return this.#failures.getOrInsertComputed(index, () => new CallFailures());
  }
}

function rankOf(error: SeqError): number {
  return redirectOf(error) === undefined ? 1 + (error.retryAfterMs ?? 0) : 0;
}
