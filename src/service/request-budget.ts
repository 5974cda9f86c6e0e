import { SeqError } from '../base/errors.ts';
import { type Holder, Shares } from '../base/shares.ts';

/** The bytes of all frames and batches that a node has read and not yet answered. */
export const REQUEST_BUDGET_BYTES = 64 * 1024 * 1024;
export const REQUEST_BUDGET = { what: 'bytes of gRPC requests in flight', retryAfterMs: 100 } as const;

/**
 * Limits the memory of requests that wait for their turn or their owner. HTTP/2 flow control bounds only what is
 * unread, and reading a request is much faster than serving it.
 */
export class RequestBudget {
  readonly #held = new Shares(REQUEST_BUDGET_BYTES);
  readonly #onShareFull: ((holder: Holder) => void) | undefined;

  constructor(onShareFull?: (holder: Holder) => void) {
    this.#onShareFull = onShareFull;
  }

  /**
   * Runs `serve`, and counts the request until that has ended, even if its caller has left. Throws RESOURCE_EXHAUSTED
   * instead if the holder's share has no room.
   */
  hold<Value>({ holder = { name: '' } }: { readonly holder?: Holder }, sizeBytes: number, serve: () => Value): Value {
    if (!this.#held.allows(holder, sizeBytes)) {
      this.#onShareFull?.(holder);
      const { what, retryAfterMs } = REQUEST_BUDGET;
      const message = `${holder.name} has used up its share of the ${REQUEST_BUDGET_BYTES} ${what} of this node`;
      throw new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs });
    }
    const served = serve();
    if (served instanceof Promise) {
      this.#held.add(holder, sizeBytes);
      const release = (): void => this.#held.add(holder, -sizeBytes);
      served.then(release, release);
    }
    return served;
  }
}
