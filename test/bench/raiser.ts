import { systemClock as clock } from '../../src/base/clock.js';
import { systemRandom } from '../../src/base/random.js';
import type { Epoch, SectionId, Seq } from '../../src/model/ids.js';
import { RAISES_PER_REQUEST_MAX } from '../../src/rpc/limits.js';
import { type Caller, type RaiseItem, StoreClient } from '../../src/store/client/client.js';

/** A slower commit fails the benchmark. */
const TIMEOUT_MS = 10_000;
/** Generous, because a busy machine delays attempts and retries are not what is measured. */
const ATTEMPT_TIMEOUT_MS = 5_000;
/** Requests in flight, as in an AllocSvr: one is on the wire while the other is being written. */
const REQUESTS_MAX = 2;

/** A section that the caller owns. */
export interface Owned {
  readonly section: SectionId;
  readonly epoch: Epoch;
  maxSeq: bigint;
}

export function connect(endpoints: readonly string[]): StoreClient {
  return new StoreClient({ endpoints, clock, random: systemRandom, attemptTimeoutMs: ATTEMPT_TIMEOUT_MS });
}

interface QueuedRaise {
  readonly raise: RaiseItem;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/** Batches like an AllocSvr: raises of one turn, or made while REQUESTS_MAX requests are in flight, share a request. */
export class Raiser {
  readonly #client: Pick<StoreClient, 'raise'>;
  readonly #caller: Caller;
  readonly #owned: readonly Owned[];
  readonly #queue: QueuedRaise[] = [];
  #requestCount = 0;
  #isScheduled = false;

  constructor(client: Pick<StoreClient, 'raise'>, caller: Caller, owned: readonly Owned[]) {
    this.#client = client;
    this.#caller = caller;
    this.#owned = owned;
  }

  /** Raises a random section by 1. Rejects unless the raise is committed. */
  raiseOne(): Promise<void> {
    return new Promise((resolve, reject) => {
      const item = this.#owned[systemRandom.below(this.#owned.length)];
      if (item === undefined) throw new Error('there is no section to raise');
      item.maxSeq += 1n;
      this.#queue.push({ raise: { section: item.section, epoch: item.epoch, to: item.maxSeq as Seq }, resolve, reject });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#isScheduled || this.#queue.length === 0 || this.#requestCount >= REQUESTS_MAX) return;
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      void this.#send(this.#queue.splice(0, RAISES_PER_REQUEST_MAX));
      this.#schedule();
    });
  }

  async #send(batch: readonly QueuedRaise[]): Promise<void> {
    this.#requestCount += 1;
    try {
      const outcomes = await this.#client.raise({ ...this.#caller, raises: batch.map(({ raise }) => raise) }, { timeoutMs: TIMEOUT_MS });
      for (const [index, { resolve, reject }] of batch.entries()) {
        const outcome = outcomes[index];
        if (outcome?.type === 'raised') resolve();
        else reject(outcome?.error ?? new Error('a raise was not answered'));
      }
    } catch (error) {
      for (const { reject } of batch) reject(error);
    }
    this.#requestCount -= 1;
    this.#schedule();
  }
}
