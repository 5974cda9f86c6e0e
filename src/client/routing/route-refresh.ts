import { Canceller } from '../../base/cancellation.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import type { Random } from '../../base/random.ts';
import type { ChannelCallOptions } from '../../rpc/client/channel.ts';
import { timeoutFactorAt } from '../../rpc/client/keepalive.ts';
import { closedError } from '../errors.ts';

/** The timeout for fetching the table from one node. It grows only if no node responds. */
const FETCH_TIMEOUT = { firstMs: 1_000, maxMs: 4_000, shortAttempts: 2 };
/** The delay before another node is queried in parallel, so that the timeouts of dead seeds do not add up. */
const HEDGE_MS = 100;
/**
 * In a busy process the replies lie unread, and hedging or retrying would multiply the connections that keep it busy.
 */
const BUSY_START_WAITS = { timeoutMs: 4_000, hedgeMs: 3_000, isBusy: true };
/** The minimum interval between fetches, however many calls are waiting for a newer table. */
const FETCH_INTERVAL_MIN_MS = 50;
/** The maximum number of nodes from the table that one refresh queries in addition to the seeds. */
const KNOWN_NODES_MAX = 8;
/** One fetch in this many ignores failures. The only node that has not failed may be cut off, with an old table. */
const RETRY_FAILING_EVERY = 4;
/** One fetch in this many asks for the whole table. A restored cluster with a lower version would never send it. */
export const WHOLE_TABLE_EVERY = 50;

/** How long one node may take, and how long until another is queried as well. */
export interface FetchWaits {
  readonly timeoutMs: number;
  readonly hedgeMs: number;
  /** Whether the process is too busy for connections that it can do without. */
  readonly isBusy?: boolean;
}

export interface FetchOptions extends ChannelCallOptions, FetchWaits {
  /** Asks for the table even if the cached one has a higher version. */
  readonly isWhole: boolean;
}

export interface RouteRefreshOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** Fetches the table from one node. */
  readonly fetchFrom: (address: string, options: FetchOptions) => Promise<void>;
  readonly seeds: () => readonly string[];
  /** The addresses in the cached table. */
  readonly known: () => readonly string[];
  /** Failing nodes are usually queried last. */
  readonly isFailing: (address: string) => boolean;
  /** Called when no node returned a table. */
  readonly onFailure: () => void;
}

/** Fetches the routing table from any node that responds. Concurrent callers share one fetch. */
export class RouteRefresh {
  readonly #options: RouteRefreshOptions;
  readonly #canceller = new Canceller();
  readonly #timeout = new GrowingTimeout(FETCH_TIMEOUT);
  #running: Promise<SeqError | undefined> | undefined;
  #startedAtMs = Number.NEGATIVE_INFINITY;
  /** The number of fetches started. */
  count = 0;

  constructor(options: RouteRefreshOptions) {
    this.#options = options;
  }

  /**
   * Resolves with `undefined` once a node has responded, or with an error once all have failed. A retryable error is
   * preferred. The error is always definite because a fetch allocates nothing, and it is `misdirected` only if every
   * node belongs to another cluster.
   */
  refresh(): Promise<SeqError | undefined> {
    this.#running ??= this.#fetchThrottled().finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  /** Like refresh(), but the fetch begins after this call, so it cannot miss a change that has been made already. */
  async refreshAnew(): Promise<SeqError | undefined> {
    await this.#running;
    return this.refresh();
  }

  get isRunning(): boolean {
    return this.#running !== undefined;
  }

  /** Cancels the fetch in progress. */
  close(): void {
    this.#canceller.abort(closedError());
  }

  async #fetchThrottled(): Promise<SeqError | undefined> {
    const { clock } = this.#options;
    const earlyMs = this.#startedAtMs + FETCH_INTERVAL_MIN_MS - clock.nowMs();
    if (earlyMs > 0) await sleep(clock, earlyMs, this.#canceller);
    this.#startedAtMs = clock.nowMs();
    this.count += 1;
    const isBusyStart = this.#options.known().length === 0 && (await this.#isProcessBusy());
    if (this.#canceller.aborted) return closedError();
    const error = await this.#fetch(
      isBusyStart ? BUSY_START_WAITS : { timeoutMs: this.#timeout.ms, hedgeMs: HEDGE_MS },
    );
    if (error === undefined) this.#timeout.onSuccess(clock.nowMs() - this.#startedAtMs);
    else if (error.code === 'TIMEOUT') this.#timeout.onExpired();
    if (error !== undefined) this.#options.onFailure();
    return error;
  }

  /** Detects a process that starts hundreds of clients at once: their work delays the next turn of the event loop. */
  async #isProcessBusy(): Promise<boolean> {
    const { clock } = this.#options;
    const dueMs = clock.nowMs();
    await new Promise<void>((resolve) => clock.defer(resolve));
    return timeoutFactorAt(clock.nowMs(), dueMs) > 1;
  }

  #fetch(waits: FetchWaits): Promise<SeqError | undefined> {
    const { clock, fetchFrom } = this.#options;
    const queue = this.#candidates();
    const isWhole = this.count % WHOLE_TABLE_EVERY === 0;
    const canceller = this.#canceller;
    /** Cancels the outstanding requests when one succeeds or the client closes. */
    const signal = new Canceller();
    return new Promise((resolve, reject) => {
      let isFinished = false;
      let openCount = 0;
      let lastError: SeqError | undefined;
      let foreign: SeqError | undefined;
      let cancelHedge = (): void => undefined;
      const onClose = (): void => signal.abort(canceller.reason);
      const finish = (outcome: () => void): void => {
        isFinished = true;
        cancelHedge();
        canceller.removeEventListener('abort', onClose);
        outcome();
        signal.abort(undefined);
      };
      const queryNext = (): void => {
        cancelHedge();
        if (isFinished) return;
        const address = queue.shift();
        if (address === undefined) {
          if (openCount === 0) finish(() => resolve(withForeign(lastError, foreign)));
          return;
        }
        openCount++;
        cancelHedge = clock.after(waits.hedgeMs, queryNext);
        fetchFrom(address, { ...waits, signal, isWhole }).then(
          () => finish(() => resolve(undefined)),
          (thrown: unknown) => {
            openCount--;
            // The request was cancelled because the fetch has finished.
            if (isFinished) return;
            if (!(thrown instanceof SeqError)) return finish(() => reject(thrown));
            if (thrown.misdirected === 'cluster') foreign = thrown;
            // A permanent error must not hide that another node may still recover.
            const keepsLastError = lastError !== undefined && (!thrown.retryable || thrown.misdirected !== undefined);
            if (!keepsLastError) lastError = thrown.with({ definite: true });
            if (canceller.aborted) finish(() => resolve(lastError));
            else queryNext();
          },
        );
      };
      canceller.addEventListener('abort', onClose);
      if (canceller.aborted) onClose();
      queryNext();
    });
  }

  /** Returns all seeds and some nodes from the table in random order, usually with failing nodes last. */
  #candidates(): string[] {
    const { seeds, known, random } = this.#options;
    const isFailing = this.count % RETRY_FAILING_EVERY === 0 ? (): boolean => false : this.#options.isFailing;
    const some = shuffle(random, known()).sort((one, other) => Number(isFailing(one)) - Number(isFailing(other)));
    const all = shuffle(random, [...new Set([...some.slice(0, KNOWN_NODES_MAX), ...seeds()])]);
    return all.sort((one, other) => Number(isFailing(one)) - Number(isFailing(other)));
  }
}

/** A node that is merely down must not hide from the operator that another belongs to the wrong cluster. */
function withForeign(error: SeqError | undefined, foreign: SeqError | undefined): SeqError | undefined {
  if (error === undefined || foreign === undefined || error.misdirected === 'cluster') return error;
  return error.with({ message: `${error.message}; also, ${foreign.message}` });
}

function shuffle<Item>(random: Random, items: readonly Item[]): Item[] {
  const shuffled = [...items];
  for (let last = shuffled.length - 1; last > 0; last--) {
    const other = random.below(last + 1);
    const item = shuffled[last];
    const swapped = shuffled[other];
    if (item === undefined || swapped === undefined) break;
    shuffled[last] = swapped;
    shuffled[other] = item;
  }
  return shuffled;
}
