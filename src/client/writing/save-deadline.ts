import { allowManyListeners, type CancelSignal, onAbort } from '../../base/cancellation.ts';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';

/** The maximum number of writes that share a SaveDeadline. It bounds the listeners of one AbortSignal. */
const DEADLINE_SHARERS_MAX = 128;
/** How much too early a shared SaveDeadline may fire. */
const DEADLINE_SLACK_MS = 5;

/**
 * The AbortSignal and the timer for saving a record. They cost more than the rest of a write, so concurrent writes
 * with nearly the same deadline share them. The signal is a courtesy: it never decides whether a record was late.
 */
export class SaveDeadline {
  readonly signal: AbortSignal;
  readonly #atMs: number;
  readonly #callerSignal: AbortSignal | undefined;
  readonly #cancelTimer: () => void;
  readonly #detach: () => void;
  #joinedCount = 1;
  #leftCount = 0;

  constructor(
    atMs: number,
    callerSignal: AbortSignal | undefined,
    { clock, closing }: { readonly clock: Clock; readonly closing: CancelSignal },
  ) {
    const controller = new AbortController();
    this.signal = controller.signal;
    allowManyListeners(this.signal);
    // Half of the slack admits writes whose deadline is slightly earlier than this one.
    this.#atMs = atMs - DEADLINE_SLACK_MS / 2;
    this.#callerSignal = callerSignal;
    this.#cancelTimer = clock.after(Math.max(0, Math.floor(this.#atMs - clock.nowMs())), () =>
      controller.abort(new SeqError('TIMEOUT', 'the record was not saved within the write timeout')),
    );
    const abort = (): void => {
      this.#cancelTimer();
      controller.abort(closing.aborted ? closing.reason : callerSignal?.reason);
    };
    this.#detach = onAbort([closing, callerSignal], abort);
    if (closing.aborted || callerSignal?.aborted) abort();
  }

  tryJoin(atMs: number, callerSignal: AbortSignal | undefined): boolean {
    const isOpen = this.#leftCount < this.#joinedCount && this.#joinedCount < DEADLINE_SHARERS_MAX;
    if (!isOpen || callerSignal !== this.#callerSignal || atMs < this.#atMs || atMs > this.#atMs + DEADLINE_SLACK_MS)
      return false;
    this.#joinedCount += 1;
    return true;
  }

  leave(): void {
    if (++this.#leftCount < this.#joinedCount) return;
    this.#cancelTimer();
    this.#detach();
  }
}
