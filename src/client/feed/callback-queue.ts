import type { CancelSignal } from '../../base/cancellation.ts';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { busyError } from '../errors.ts';
import { runInEmptyContext } from './empty-context.ts';

/** The maximum number of requests in one call. Each raise takes an entry in PostgreSQL's lock table. */
export const BATCH_MAX = 100;
/** Further requests are rejected. One client can follow this many counters. */
const WAITING_REQUESTS_MAX = 100_000;
/** Under load, a batch that is not full starts this long after the previous one. */
export const BATCH_EVERY_MS = 10;
/** How many calls may run on after their timeout, besides ABANDONED_PER_SLOT. New requests are then rejected. */
export const ABANDONED_MAX = 100;
const ABANDONED_PER_SLOT = 10;

const POOL_ADVICE = 'give its query a timeout, and check that waiting requests hold no connections of its pool';

interface QueueOptions<Request, Answer> {
  /** The application's name for the callback. */
  readonly name: string;
  readonly clock: Clock;
  readonly concurrency: number;
  readonly batchMax: number;
  readonly timeoutMs: number;
  /** Returns an answer for each request. */
  readonly call: (requests: Request[]) => Promise<readonly Answer[]>;
  /** Called for the first request of each call, which has usually waited longest. */
  readonly onStart?: (request: Request, waitedMs: number) => void;
  /** Waiting requests with the same key and the same sharing key become one. Default: no request is shared. */
  readonly sharingKeyOf?: ((request: Request) => string) | undefined;
  /** Returns the request that answers both. Default: the one that was waiting. */
  readonly merge?: (waiting: Request, added: Request) => Request;
}

interface JobCaller<Answer> {
  readonly resolve: (answer: Answer) => void;
  readonly reject: (error: unknown) => void;
  readonly signal: CancelSignal;
  readonly leave: () => void;
}

/** One request, and all the callers that wait for its answer. */
interface Job<Request, Answer> {
  request: Request;
  /** It is unique among the waiting jobs of the request's key. An unshared job has a serial number. */
  readonly sharingKey: string | number;
  readonly callers: Set<JobCaller<Answer>>;
  readonly addedAtMs: number;
  readonly cancelTimer: () => void;
}

/** The jobs of one call, by key. */
type Batch<Request, Answer> = ReadonlyMap<string, Job<Request, Answer>[]>;

/**
 * Limits the calls of an application's callback, and batches its requests. Each running call has one of `concurrency`
 * slots. Keys are served round-robin, and the limit for each key is half of the slots.
 */
export class CallbackQueue<Request extends { readonly key: string }, Answer> {
  readonly #options: QueueOptions<Request, Answer>;
  /** The key to serve next comes first. A job leaves BEFORE its call begins, so nobody joins an older read. */
  readonly #waiting = new Map<string, Map<string | number, Job<Request, Answer>>>();
  readonly #running = new Set<Batch<Request, Answer>>();
  /** The calls that have timed out, and have not returned yet. */
  readonly #abandoned = new Set<Batch<Request, Answer>>();
  #waitingJobCount = 0;
  #waitingCallerCount = 0;
  #lastSerial = 0;
  #last = { startedAtMs: Number.NEGATIVE_INFINITY, keyCount: 0 };
  #isScheduled = false;
  #cancelPause: (() => void) | undefined;

  constructor(options: QueueOptions<Request, Answer>) {
    this.#options = options;
  }

  /** Rejects with the callback's error, the signal's reason, RESOURCE_EXHAUSTED without a slot, or TIMEOUT. */
  run(request: Request, signal: CancelSignal): Promise<Answer> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) throw signal.reason;
      this.#checkRoom(request.key);
      const job = this.#jobFor(request);
      const leave = (): void => {
        signal.removeEventListener('abort', leave);
        job.callers.delete(caller);
        if (this.#isWaiting(job)) this.#waitingCallerCount -= 1;
        if (job.callers.size === 0) this.#remove(job);
        reject(signal.reason);
      };
      const caller = { resolve, reject, signal, leave };
      signal.addEventListener('abort', leave);
      job.callers.add(caller);
      this.#waitingCallerCount += 1;
      this.#schedule();
    });
  }

  #checkRoom(key: string): void {
    const { name, concurrency } = this.#options;
    if (this.#waitingCallerCount >= WAITING_REQUESTS_MAX)
      throw busyError(`${WAITING_REQUESTS_MAX} requests already wait for ${name}`);
    const abandonedMax = Math.max(ABANDONED_MAX, ABANDONED_PER_SLOT * concurrency);
    if (this.#abandoned.size >= abandonedMax || isAtKeyLimit(key, this.#abandoned, abandonedMax))
      throw busyError(`${this.#abandoned.size} calls of ${name} have timed out and still not returned`);
  }

  #jobFor(request: Request): Job<Request, Answer> {
    const { clock, timeoutMs, sharingKeyOf, merge } = this.#options;
    const sharingKey = sharingKeyOf?.(request) ?? ++this.#lastSerial;
    const jobs = this.#waiting.get(request.key) ?? new Map<string | number, Job<Request, Answer>>();
    const waiting = jobs.get(sharingKey);
    if (waiting !== undefined) {
      if (merge !== undefined) waiting.request = merge(waiting.request, request);
      return waiting;
    }
    const cancelTimer = clock.after(timeoutMs, () => {
      this.#remove(job);
      rejectAll([[job]], busyError(`${this.#options.name} could not start within ${timeoutMs} ms`));
    });
    const job: Job<Request, Answer> = {
      request,
      sharingKey,
      callers: new Set(),
      addedAtMs: clock.nowMs(),
      cancelTimer,
    };
    this.#waiting.set(request.key, jobs.set(sharingKey, job));
    this.#waitingJobCount += 1;
    return job;
  }

  #isWaiting(job: Job<Request, Answer>): boolean {
    return this.#waiting.get(job.request.key)?.get(job.sharingKey) === job;
  }

  #remove(job: Job<Request, Answer>): void {
    const jobs = this.#waiting.get(job.request.key);
    if (jobs?.get(job.sharingKey) !== job) return;
    jobs.delete(job.sharingKey);
    if (jobs.size === 0) this.#waiting.delete(job.request.key);
    this.#waitingJobCount -= 1;
    this.#waitingCallerCount -= job.callers.size;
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
    while (this.#waitingJobCount > 0 && this.#running.size < concurrency) {
      const isUnderLoad = this.#running.size > 0 || this.#last.keyCount > 1;
      const pauseMs = Math.floor(this.#last.startedAtMs + BATCH_EVERY_MS - clock.nowMs());
      if (isUnderLoad && pauseMs > 0 && this.#waitingJobCount < batchMax) {
        this.#cancelPause = clock.after(pauseMs, () => this.#dispatch());
        return;
      }
      const batch = this.#take();
      if (batch.size === 0) return;
      this.#last = { startedAtMs: clock.nowMs(), keyCount: batch.size };
      void runInEmptyContext(() => this.#serve(batch));
    }
  }

  #take(): Batch<Request, Answer> {
    const batch = new Map<string, Job<Request, Answer>[]>();
    let jobCount = 0;
    // A key that has further jobs moves to the end, where this loop meets it again.
    for (const [key, jobs] of this.#waiting) {
      const [job] = jobs.values();
      if (job === undefined || isAtKeyLimit(key, this.#running, this.#options.concurrency)) continue;
      this.#remove(job);
      if (jobs.size > 0 && this.#waiting.delete(key)) this.#waiting.set(key, jobs);
      batch.getOrInsert(key, []).push(job);
      if (++jobCount === this.#options.batchMax) break;
    }
    return batch;
  }

  /** A call gives up its slot and its keys at its timeout, because its reply may be lost for good. */
  async #serve(batch: Batch<Request, Answer>): Promise<void> {
    const { name, clock, timeoutMs, onStart } = this.#options;
    const groups = [...batch.values()];
    const cancelTimer = clock.after(timeoutMs, () => {
      rejectAll(groups, new SeqError('TIMEOUT', `${name} did not return within ${timeoutMs} ms: ${POOL_ADVICE}`));
      this.#running.delete(batch);
      this.#abandoned.add(batch);
      this.#dispatch();
    });
    this.#running.add(batch);
    const first = groups[0]?.[0];
    if (first !== undefined) onStart?.(first.request, clock.nowMs() - first.addedAtMs);
    const failure = await this.#attempt(groups);
    if (failure !== undefined && groups.length > 1) await this.#isolate(groups, failure.error);
    cancelTimer();
    this.#running.delete(batch);
    this.#abandoned.delete(batch);
    this.#dispatch();
  }

  /** Answers the jobs that still have callers, or returns the failure. A key that fails alone gets the error. */
  async #attempt(groups: readonly Job<Request, Answer>[][]): Promise<{ readonly error: unknown } | undefined> {
    const jobs: Job<Request, Answer>[] = [];
    for (const group of groups) for (const job of group) if (job.callers.size > 0) jobs.push(job);
    if (jobs.length === 0) return undefined;
    try {
      const answers = await this.#options.call(jobs.map(({ request }) => request));
      for (const [at, job] of jobs.entries()) finish(job, ({ resolve }) => resolve(answers[at] as Answer));
      return undefined;
    } catch (error) {
      if (groups.length === 1) rejectAll(groups, error);
      return { error };
    }
  }

  /** Finds the keys that failed a batch. If three samples all fail alone, it is an outage, and the search ends. */
  async #isolate(groups: readonly Job<Request, Answer>[][], error: unknown): Promise<void> {
    const rest = groups.filter((jobs) => jobs.some(({ callers }) => callers.size > 0));
    for (const position of [0, 1, 0.5]) {
      const sample = rest.splice(Math.floor(position * (rest.length - 1)), 1);
      if (sample.length > 0 && (await this.#attempt(sample)) === undefined) return this.#bisect(rest);
    }
    rejectAll(rest, error);
  }

  async #bisect(groups: readonly Job<Request, Answer>[][]): Promise<void> {
    const middle = Math.floor(groups.length / 2);
    for (const half of [groups.slice(0, middle), groups.slice(middle)]) {
      const hasFailed = (await this.#attempt(half)) !== undefined;
      if (hasFailed && half.length > 1) await this.#bisect(half);
    }
  }
}

/** Whether a key is in half as many calls as `countMax`. One whose calls hang must leave room for the others. */
function isAtKeyLimit(key: string, calls: ReadonlySet<ReadonlyMap<string, unknown>>, countMax: number): boolean {
  if (calls.size < countMax / 2) return false;
  let callCount = 0;
  for (const batch of calls) if (batch.has(key)) callCount += 1;
  return callCount >= countMax / 2;
}

function rejectAll<Request, Answer>(groups: readonly Job<Request, Answer>[][], error: unknown): void {
  for (const job of groups.flat()) finish(job, ({ reject }) => reject(error));
}

function finish<Answer>({ callers }: Job<unknown, Answer>, answer: (caller: JobCaller<Answer>) => void): void {
  for (const caller of callers) {
    caller.signal.removeEventListener('abort', caller.leave);
    answer(caller);
  }
  callers.clear();
}
