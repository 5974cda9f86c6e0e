import { AsyncResource } from 'node:async_hooks';
import type { CancelSignal } from '../../base/cancellation.js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { busyError } from '../errors.js';

/** The maximum number of requests in one call. Each raise takes an entry in PostgreSQL's lock table. */
export const BATCH_MAX = 100;
/** Further requests are rejected. One client can follow this many counters. */
const WAITING_REQUESTS_MAX = 100_000;
/** Under load, a batch that is not full starts this long after the previous one. */
export const BATCH_EVERY_MS = 10;

/** Shared calls must not inherit the tenant or the transaction of the caller that happens to start them. */
const NO_CONTEXT = new AsyncResource('seqsvr.feed');

interface QueueOptions<Request, Answer> {
  /** The application's name for the callback. */
  readonly name: string;
  readonly clock: Clock;
  readonly concurrency: number;
  readonly batchMax: number;
  readonly timeoutMs: number;
  /** Returns an answer for each request. */
  readonly call: (requests: Request[]) => Promise<readonly Answer[]>;
}

interface Job<Request, Answer> {
  readonly request: Request;
  readonly resolve: (answer: Answer) => void;
  readonly reject: (error: unknown) => void;
  readonly cancelTimer: () => void;
}

/** Limits the calls of an application's callback, and batches its requests. Requests with different keys take turns. */
export class CallbackQueue<Request extends { readonly key: string }, Answer> {
  readonly #options: QueueOptions<Request, Answer>;
  /** The key whose turn is next comes first. */
  readonly #waiting = new Map<string, Set<Job<Request, Answer>>>();
  /** The jobs of each running call, by key. */
  readonly #running = new Set<ReadonlyMap<string, unknown>>();
  #waitingCount = 0;
  #last = { startedAtMs: Number.NEGATIVE_INFINITY, keyCount: 0 };
  #isScheduled = false;
  #cancelPause: (() => void) | undefined;

  constructor(options: QueueOptions<Request, Answer>) {
    this.#options = options;
  }

  /** Rejects with the callback's error, the signal's reason, RESOURCE_EXHAUSTED before its turn, or TIMEOUT in it. */
  run(request: Request, signal: CancelSignal): Promise<Answer> {
    const { name, clock, timeoutMs } = this.#options;
    return new Promise((resolve, reject) => {
      if (signal.aborted) throw signal.reason;
      if (this.#waitingCount >= WAITING_REQUESTS_MAX)
        throw busyError(`${WAITING_REQUESTS_MAX} requests already wait for ${name}`);
      const abort = (): void => job.reject(signal.reason);
      const expire = (): void => job.reject(busyError(`${name} could not start within ${timeoutMs} ms`));
      const job: Job<Request, Answer> = {
        request,
        resolve: (answer) => {
          signal.removeEventListener('abort', abort);
          resolve(answer);
        },
        reject: (error) => {
          signal.removeEventListener('abort', abort);
          this.#remove(job);
          reject(error);
        },
        cancelTimer: clock.after(timeoutMs, expire),
      };
      signal.addEventListener('abort', abort);
      this.#waiting.set(request.key, (this.#waiting.get(request.key) ?? new Set()).add(job));
      this.#waitingCount += 1;
      this.#schedule();
    });
  }

  #remove(job: Job<Request, Answer>): void {
    const jobs = this.#waiting.get(job.request.key);
    if (!jobs?.delete(job)) return;
    if (jobs.size === 0) this.#waiting.delete(job.request.key);
    this.#waitingCount -= 1;
    job.cancelTimer();
  }

  /** The requests of one turn of the event loop share a batch. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#options.clock.defer(() => {
      this.#isScheduled = false;
      this.#dispatch();
    });
  }

  #dispatch(): void {
    const { clock, concurrency, batchMax } = this.#options;
    this.#cancelPause?.();
    while (this.#waitingCount > 0 && this.#running.size < concurrency) {
      const isUnderLoad = this.#running.size > 0 || this.#last.keyCount > 1;
      const pauseMs = Math.floor(this.#last.startedAtMs + BATCH_EVERY_MS - clock.nowMs());
      if (isUnderLoad && pauseMs > 0 && this.#waitingCount < batchMax) {
        this.#cancelPause = clock.after(pauseMs, () => this.#dispatch());
        return;
      }
      const batch = this.#take();
      if (batch.size === 0) return;
      this.#last = { startedAtMs: clock.nowMs(), keyCount: batch.size };
      void NO_CONTEXT.runInAsyncScope(() => this.#serve(batch));
    }
  }

  #take(): Map<string, Job<Request, Answer>[]> {
    const batch = new Map<string, Job<Request, Answer>[]>();
    let jobCount = 0;
    // A key that has further jobs moves to the end, where this loop meets it again.
    for (const [key, jobs] of this.#waiting) {
      const [job] = jobs;
      if (job === undefined || this.#hasItsShare(key)) continue;
      this.#remove(job);
      if (this.#waiting.delete(key)) this.#waiting.set(key, jobs);
      batch.set(key, [...(batch.get(key) ?? []), job]);
      if (++jobCount === this.#options.batchMax) break;
    }
    return batch;
  }

  /** A key whose calls hang must leave room for the others. */
  #hasItsShare(key: string): boolean {
    let callCount = 0;
    for (const batch of this.#running) if (batch.has(key)) callCount += 1;
    return callCount >= this.#options.concurrency / 2;
  }

  /** A call that has timed out keeps its place until it ends, because the database may still be working on it. */
  async #serve(batch: ReadonlyMap<string, Job<Request, Answer>[]>): Promise<void> {
    const { name, clock, timeoutMs } = this.#options;
    const groups = [...batch.values()];
    const cancelTimer = clock.after(timeoutMs, () =>
      rejectAll(groups, new SeqError('TIMEOUT', `${name} did not return within ${timeoutMs} ms`)),
    );
    this.#running.add(batch);
    const failure = await this.#attempt(groups);
    if (failure !== undefined && groups.length > 1) await this.#isolate(groups, failure.error);
    cancelTimer();
    this.#running.delete(batch);
    this.#dispatch();
  }

  /** Answers the jobs, or returns the failure. A key that fails alone gets the error. */
  async #attempt(groups: readonly Job<Request, Answer>[][]): Promise<{ readonly error: unknown } | undefined> {
    const jobs = groups.flat();
    try {
      const answers = await this.#options.call(jobs.map(({ request }) => request));
      for (const [at, answer] of answers.entries()) jobs[at]?.resolve(answer);
      return undefined;
    } catch (error) {
      if (groups.length === 1) rejectAll(groups, error);
      return { error };
    }
  }

  /** Finds the keys that failed a batch. If three samples all fail alone, it is an outage, and the search ends. */
  async #isolate(groups: readonly Job<Request, Answer>[][], error: unknown): Promise<void> {
    const rest = [...groups];
    for (const position of [0, 1, 0.5]) {
      const sample = rest.splice(Math.floor(position * (rest.length - 1)), 1);
      if (sample.length > 0 && (await this.#attempt(sample)) === undefined) return this.#bisect(rest);
    }
    rejectAll(rest, error);
  }

  async #bisect(groups: readonly Job<Request, Answer>[][]): Promise<void> {
    const middle = Math.floor(groups.length / 2);
    for (const half of [groups.slice(0, middle), groups.slice(middle)]) {
      const hasFailed = half.length > 0 && (await this.#attempt(half)) !== undefined;
      if (hasFailed && half.length > 1) await this.#bisect(half);
    }
  }
}

function rejectAll<Request, Answer>(groups: readonly Job<Request, Answer>[][], error: unknown): void {
  for (const job of groups.flat()) job.reject(error);
}
