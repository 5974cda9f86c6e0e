import { setMaxListeners } from 'node:events';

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
    return this.#listeners?.size ?? 0;
  }

  /** Only the first call has an effect. */
  abort(reason: unknown): void {
    if (this.#aborted) return;
    this.#aborted = true;
    this.#reason = reason;
    // Set iteration skips deleted entries, so a listener that an earlier listener removed is not called.
    for (const listener of this.#listeners ?? []) listener();
    this.#listeners = undefined;
  }

  /** A listener added after the abort is never called, as with AbortSignal. */
  addEventListener(_type: 'abort', listener: () => void): void {
    if (this.#aborted) return;
    this.#listeners ??= new Set();
    this.#listeners.add(listener);
  }

  removeEventListener(_type: 'abort', listener: () => void): void {
    this.#listeners?.delete(listener);
  }
}

/** Calls `listener` when one of the signals is aborted from now on. Returns a function that detaches it from all. */
export function onAbort(signals: readonly (CancelSignal | undefined)[], listener: () => void): () => void {
  for (const signal of signals) {
    // Many calls may share one signal, so disable Node's listener leak warning.
    if (signal instanceof AbortSignal) setMaxListeners(0, signal);
    signal?.addEventListener('abort', listener);
  }
  return () => {
    for (const signal of signals) signal?.removeEventListener('abort', listener);
  };
}
