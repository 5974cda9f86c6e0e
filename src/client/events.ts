import type { SeqError } from '../base/errors.ts';
import type { Version } from '../model/version.ts';
import type { Counter } from './counter.ts';
import type { MonotonicityViolation } from './order-checker.ts';

/** The events that a client emits. */
export interface SeqClientEvents {
  /** A newer routing table, or that of a restored cluster, is in use. */
  readonly route: { readonly version: Version; readonly previous: Version };
  /** A node stopped responding (`failing`, with the error) or recovered (`answering`). Emitted once per change. */
  readonly endpoint: {
    readonly address: string;
    readonly state: 'answering' | 'failing';
    readonly error: SeqError | undefined;
  };
  /**
   * A sampled uid (`auditedUids`) received an out-of-order number. Log the whole event and follow the runbook of the
   * alert SeqsvrMonotonicityViolation.
   */
  readonly monotonicityViolation: MonotonicityViolation;
  /**
   * The cursor `after` of a watch or a follow is above its counter, which stands at `latest`. The reader would skip
   * records. Emitted once for each such cursor.
   */
  readonly cursorAhead: { readonly counter: Counter; readonly after: bigint; readonly latest: bigint };
  /** The client was closed. Emitted once. */
  readonly closed: { readonly callsCutCount: number };
}

/** The name of an event that a client emits. */
export type SeqClientEventName = keyof SeqClientEvents;

/** A minimal typed emitter. Handlers run in microtasks, so a handler that throws cannot corrupt the client's state. */
export class Emitter<Events> {
  readonly #handlers = new Map<keyof Events, Set<(event: never) => void>>();

  /** Calls `handle` for each event of that name until the returned function is called. */
  on<Name extends keyof Events>(name: Name, handle: (event: Events[Name]) => void): () => void {
    const handlers = this.#handlers.getOrInsertComputed(name, () => new Set());
    // The wrapper keeps two subscriptions of the same function independent.
    const listener = (event: Events[Name]): void => handle(event);
    handlers.add(listener);
    return () => void handlers.delete(listener);
  }

  emit<Name extends keyof Events>(name: Name, event: Events[Name]): void {
    for (const handle of this.#handlers.get(name) ?? []) {
      queueMicrotask(() => (handle as (event: Events[Name]) => void)(event));
    }
  }
}
