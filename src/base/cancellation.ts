import { setMaxListeners } from 'node:events';
import { hasCode } from './errors.ts';

/** The subset of AbortSignal that this program uses. Both AbortSignal and Canceller implement it. */
export interface CancelSignal {
  readonly aborted: boolean;
  readonly reason: unknown;
  addEventListener(type: 'abort', listener: () => void, options?: { readonly once: boolean }): void;
  removeEventListener(type: 'abort', listener: () => void): void;
}

/**
 * A lightweight AbortController and signal in one, for hot paths. It costs about 0.1 us, against 7 us for an
 * EventTarget with one listener. Listeners run once, in registration order. If one throws, the rest are skipped.
 */
export class Canceller implements CancelSignal {
  /** Most signals have one listener at a time, which then needs no set. It is older than those in the set. */
  #first: (() => void) | undefined;
  #listeners: Set<() => void> | undefined;
  #aborted = false;
  #reason: unknown;

  get aborted(): boolean {
    return this.#aborted;
  }

  get reason(): unknown {
    return this.#reason;
  }

  /** Lets tests check that a finished call leaked no listener. */
  get listenerCount(): number {
    return Number(this.#first !== undefined) + (this.#listeners?.size ?? 0);
  }

  /** Only the first call has an effect. */
  abort(reason: unknown): void {
    if (this.#aborted) return;
    this.#aborted = true;
    this.#reason = reason;
    const first = this.#first;
    this.#first = undefined;
    first?.();
    // Set iteration skips deleted entries, so a listener that an earlier listener removed is not called.
    for (const listener of this.#listeners ?? []) listener();
    this.#listeners = undefined;
  }

  /** A listener added after the abort is never called, as with AbortSignal. */
  addEventListener(_type: 'abort', listener: () => void): void {
    if (this.#aborted || listener === this.#first) return;
    if (this.#first === undefined && !this.#listeners?.size) this.#first = listener;
    else (this.#listeners ??= new Set()).add(listener);
  }

  removeEventListener(_type: 'abort', listener: () => void): void {
    if (listener === this.#first) this.#first = undefined;
    else this.#listeners?.delete(listener);
  }
}

/** Calls `listener` when one of the signals is aborted from now on. Returns a function that detaches it from all. */
export function onAbort(signals: readonly (CancelSignal | undefined)[], listener: () => void): () => void {
  for (const signal of signals) {
    if (signal instanceof AbortSignal) allowManyListeners(signal);
    signal?.addEventListener('abort', listener);
  }
  return () => {
    for (const signal of signals) signal?.removeEventListener('abort', listener);
  };
}

/** Returns a view of two signals. Unlike AbortSignal.any(), it leaves no listener of its own on them. */
export function eitherOf(one: CancelSignal, other: CancelSignal): CancelSignal {
  return {
    get aborted() {
      return one.aborted || other.aborted;
    },
    get reason() {
      return one.aborted ? one.reason : other.reason;
    },
    addEventListener(type, listener) {
      for (const signal of [one, other]) signal.addEventListener(type, listener);
    },
    removeEventListener(type, listener) {
      for (const signal of [one, other]) signal.removeEventListener(type, listener);
    },
  };
}

/** Disables Node's warning of a listener leak, for a signal that many calls share. */
export function allowManyListeners(signal: AbortSignal): void {
  try {
    setMaxListeners(0, signal);
  } catch (error) {
    // A test environment such as jsdom replaces the global class with one that has no such warning.
    if (!hasCode(error, 'ERR_INVALID_ARG_TYPE')) throw error;
  }
}

/** Work that a SharedAbort can end. */
interface Abortable {
  readonly isDone: boolean;
  abort(): void;
}

/** A SharedAbort forgets finished work once that outnumbers the pending work by this much. */
const FINISHED_SLACK = 256;

/**
 * One listener for all pending work that has the same signal. A listener for each call would cost more than the call,
 * and an EventTarget searches all its listeners whenever one is added.
 */
export class SharedAbort {
  /** Weak, because work never ends if its clock is abandoned, as in a test or a simulated crash. */
  static readonly #bySignal = new WeakMap<CancelSignal, SharedAbort>();
  readonly #signal: CancelSignal;
  #joined: Abortable[] = [];
  #pendingCount = 0;

  private constructor(signal: CancelSignal) {
    this.#signal = signal;
    SharedAbort.#bySignal.set(signal, this);
    signal.addEventListener('abort', this.#onAbort);
  }

  /** Aborts `work` when the signal is aborted from now on. The work must call leave() once, AFTER it is done. */
  static join(signal: CancelSignal, work: Abortable): SharedAbort {
    const shared = SharedAbort.#bySignal.get(signal) ?? new SharedAbort(signal);
    shared.#joined.push(work);
    shared.#pendingCount += 1;
    return shared;
  }

  leave(): void {
    if (--this.#pendingCount === 0) {
      SharedAbort.#bySignal.delete(this.#signal);
      this.#signal.removeEventListener('abort', this.#onAbort);
    } else if (this.#joined.length > 2 * this.#pendingCount + FINISHED_SLACK)
      this.#joined = this.#joined.filter(({ isDone }) => !isDone);
  }

  readonly #onAbort = (): void => {
    for (const work of this.#joined) if (!work.isDone) work.abort();
  };
}
