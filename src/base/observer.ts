import type { Clock } from './clock.ts';

/** Receives events. It is called in the middle of a state change, so it must not throw or block. */
export type Observer<Event> = (event: Event) => void;

/** Returns an observer that forwards each event to all `observers`, in order. */
export function observeAll<Event>(...observers: readonly Observer<Event>[]): Observer<Event> {
  return (event) => {
    for (const observe of observers) observe(event);
  };
}

/** Returns an observer that dispatches on the event type and ignores types without a handler. */
export function observeTypes<Event extends { readonly type: string }>(
  handlers: {
    readonly [Type in Event['type']]?: (event: Extract<Event, { readonly type: Type }>) => void;
  },
): Observer<Event> {
  const handlerOf: Readonly<Record<string, ((event: never) => void) | undefined>> = handlers;
  // The cast is safe because the handler is looked up by the event's own type.
  return (event) => handlerOf[event.type]?.(event as never);
}

/** The minimum interval between repeated events, so that a store outage does not flood the log. */
export const THROTTLE_INTERVAL_MS = 5_000;

/**
 * Throttles one kind of event that can repeat several times a second. The first event of a series is emitted
 * immediately, then at most one per THROTTLE_INTERVAL_MS. Each emitted event reports how many were suppressed before
 * it.
 */
export class EventThrottle {
  readonly #clock: Clock;
  #emittedAtMs = Number.NEGATIVE_INFINITY;
  #leftOutCount = 0;

  constructor(options: { readonly clock: Clock }) {
    this.#clock = options.clock;
  }

  /** Either suppresses the event, or calls `report` synchronously with the number suppressed since the last report. */
  emit(report: (leftOutCount: number) => void): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#emittedAtMs < THROTTLE_INTERVAL_MS) {
      this.#leftOutCount += 1;
      return;
    }
    const leftOutCount = this.#leftOutCount;
    this.#emittedAtMs = nowMs;
    this.#leftOutCount = 0;
    report(leftOutCount);
  }

  /** Ends the current series, so that the next event is emitted immediately. */
  reset(): void {
    this.#emittedAtMs = Number.NEGATIVE_INFINITY;
  }
}
