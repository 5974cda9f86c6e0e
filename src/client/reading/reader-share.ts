import type { Clock } from '../../base/clock.ts';
import { busyError, closedError } from '../errors.ts';
import { CALLS_IN_FLIGHT_MAX, type CallTerms, SET_CALLS_IN_FLIGHT_MAX } from '../options.ts';
import { CallScope } from '../retry.ts';

/** The part of a client's calls that readers may use. Questions that wait for an unavailable owner count too. */
export const READERS_SHARE = 0.75;
/**
 * Beyond this many questions in flight, further ones start a few in each turn of the event loop. A write would
 * otherwise wait for the answers to a whole burst. A fixed window would let one dead owner stall the other readers.
 */
export const UNPACED_QUESTIONS_MAX = 1_000;
export const QUESTIONS_PER_TURN = 256;
/** Further questions for one set are rejected. */
export const QUEUED_QUESTIONS_MAX = 200_000;

/** Keeps the readers' questions for one set within their share of a client's calls. The others queue in order. */
export class ReaderShare {
  readonly #clock: Clock;
  readonly #setCount: () => number;
  /** The scope of each queued question, and the function that starts it. */
  readonly #queue = new Map<CallScope, () => void>();
  #inFlightCount = 0;
  #isScheduled = false;

  constructor(clock: Clock, setCount: () => number) {
    this.#clock = clock;
    this.#setCount = setCount;
  }

  /** Counts a question as in flight if it need not queue. leave() must follow. */
  tryEnter(): boolean {
    if (this.#queue.size > 0 || this.#inFlightCount >= UNPACED_QUESTIONS_MAX) return false;
    this.#inFlightCount += 1;
    return true;
  }

  /**
   * Resolves with the rest of a question's time once it counts as in flight. leave() must follow. Rejects with TIMEOUT,
   * ABORTED, CLOSED or RESOURCE_EXHAUSTED.
   */
  enter({ timeoutMs, signal }: CallTerms): Promise<number> {
    return new Promise((resolve, reject) => {
      if (this.#queue.size >= QUEUED_QUESTIONS_MAX)
        throw busyError(`${QUEUED_QUESTIONS_MAX} questions of this client's readers are queued already`);
      const scope = new CallScope({ clock: this.#clock, timeoutMs, signal });
      const end = (): void => {
        const { stopError } = scope;
        // Reading `stopError` may have noticed the timeout, and so have ended the wait.
        if (!this.#queue.delete(scope)) return;
        scope.end();
        if (stopError !== undefined) return reject(stopError.with({ definite: true }));
        this.#inFlightCount += 1;
        resolve(Math.max(1, Math.floor(scope.leftMs())));
      };
      this.#queue.set(scope, end);
      if (scope.signal.aborted) return end();
      scope.signal.addEventListener('abort', end);
      this.#schedule();
    });
  }

  readonly leave = (): void => {
    this.#inFlightCount -= 1;
    this.#schedule();
  };

  /** Rejects the queued questions. */
  close(): void {
    for (const scope of this.#queue.keys()) scope.stop(closedError());
  }

  get #room(): number {
    const callsMax = Math.min(SET_CALLS_IN_FLIGHT_MAX, CALLS_IN_FLIGHT_MAX / this.#setCount());
    return Math.floor(READERS_SHARE * callsMax) - this.#inFlightCount;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#queue.size === 0 || this.#room <= 0) return;
    this.#isScheduled = true;
    this.#clock.defer(() => {
      let count = Math.min(QUESTIONS_PER_TURN, this.#room);
      for (const start of this.#queue.values()) {
        if (count-- <= 0) break;
        start();
      }
      this.#isScheduled = false;
      this.#schedule();
    });
  }
}
