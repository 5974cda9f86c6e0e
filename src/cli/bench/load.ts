import type { CancelSignal } from '../../base/cancellation.ts';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { Histogram } from '../../base/histogram.ts';
import type { Random } from '../../base/random.ts';
import type { SeqClient, UidLike } from '../../client/client.ts';
import { LowerBounds, type BenchOrderChecker } from './order-checker.ts';

/** An open loop sleeps only if the next call is due later than this, because a timer can be this late. */
const SLEEP_MIN_MS = 2;
/** An open loop checks the stop signal at least this often. */
const SLEEP_MAX_MS = 100;
/** How long an open loop that fell behind may run past its duration. Remaining calls are skipped and counted. */
export const GRACE_PERIOD_MS = 5_000;

/**
 * The calls that a benchmark makes. Each call in flight has a call index in [0, concurrency), so that its state can
 * live in preallocated arrays.
 */
export interface LoadCalls<Reply> {
  /** Starts a call. A rejection with a SeqError counts as a failure; any other error aborts the benchmark. */
  begin(callIndex: number): Promise<Reply>;
  /** Checks the reply. Throws a SeqError if the call should count as failed. */
  onReply(callIndex: number, reply: Reply): void;
}

export interface LoadOptions<Reply = unknown> {
  readonly clock: Clock;
  readonly calls: LoadCalls<Reply>;
  /** Calls per second. 0 selects a closed loop, in which each caller starts a call when its previous one ends. */
  readonly ratePerSecond: number;
  /** The maximum calls in flight. In an open loop further calls wait, and the wait counts towards their latency. */
  readonly concurrency: number;
  readonly durationMs: number;
  /** Stops the load early. */
  readonly stop: CancelSignal;
}

/** The results of a load. */
export class LoadStats {
  /**
   * The latency of successful calls. An open loop measures from when a call was due, so that a stall counts for every
   * call that it delayed (no coordinated omission).
   */
  readonly latency = new Histogram();
  /** Failure counts by error code. */
  readonly failures = new Map<string, number>();
  /** Calls that started late because the concurrency limit was reached. */
  lateCount = 0;
  /** Calls that were due but had not started by the end of the grace period. */
  unmadeCount = 0;
  /** The time from the start of the load to the end of the last call. */
  tookMs = 0;

  get failedCount(): number {
    let count = 0;
    for (const each of this.failures.values()) count += each;
    return count;
  }

  get callsPerSecond(): number {
    return this.tookMs === 0 ? 0 : this.latency.count / (this.tookMs / 1_000);
  }

  /** Counts a failure. Rethrows anything but a SeqError, because that is a bug. */
  failed(error: unknown): void {
    if (!(error instanceof SeqError)) throw error;
    this.failures.set(error.code, (this.failures.get(error.code) ?? 0) + 1);
  }
}

/** Makes calls for `durationMs`, then waits for the calls in flight. `stats` can be read at any time. */
export async function runLoad<Reply>(options: LoadOptions<Reply>, stats: LoadStats): Promise<void> {
  const startMs = options.clock.nowMs();
  await (options.ratePerSecond === 0 ? closedLoop(options, stats, startMs) : openLoop(options, stats, startMs));
  stats.tookMs = options.clock.nowMs() - startMs;
}

async function closedLoop<Reply>(options: LoadOptions<Reply>, stats: LoadStats, startMs: number): Promise<void> {
  const { clock, calls, concurrency, durationMs, stop } = options;
  let hasBug = false;
  const caller = async (callIndex: number): Promise<void> => {
    for (let begunMs = clock.nowMs(); begunMs - startMs < durationMs && !stop.aborted && !hasBug;) {
      let isDone = false;
      try {
        calls.onReply(callIndex, await calls.begin(callIndex));
        isDone = true;
      } catch (error) {
        hasBug ||= !SeqError.is(error);
        stats.failed(error);
        // Yield, or calls that fail immediately would starve the event loop and block Ctrl-C.
        await new Promise<void>((resolve) => clock.defer(resolve));
      }
      const nowMs = clock.nowMs();
      if (isDone) stats.latency.record(nowMs - begunMs);
      stats.tookMs = nowMs - startMs;
      begunMs = nowMs;
    }
  };
  await Promise.all(Array.from({ length: concurrency }, (_, callIndex) => caller(callIndex)));
}

/** Starts calls at a fixed rate, whether or not earlier calls have ended. Resolves when all have ended. */
function openLoop<Reply>(options: LoadOptions<Reply>, stats: LoadStats, startMs: number): Promise<void> {
  return new Promise((resolve, reject) => new OpenLoop(options, stats, { startMs, resolve, reject }).poll());
}

interface LoopContext {
  readonly startMs: number;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/** Starts the due calls on each turn of the event loop, without a timer, closure or object per call. */
class OpenLoop<Reply> {
  readonly #options: LoadOptions<Reply>;
  readonly #stats: LoadStats;
  readonly #context: LoopContext;
  readonly #perMs: number;
  /** When each call in flight was due, by call index. */
  readonly #dueMs: Float64Array;
  /** A stack of free call indexes with `#freeCount` entries. */
  readonly #free: Uint32Array;
  #freeCount: number;
  /** Promise handlers by call index, created on first use and then reused. */
  readonly #onReply: ((reply: Reply) => void)[] = [];
  readonly #onFailed: ((error: unknown) => void)[] = [];
  /** The total number of calls to make. It is reduced if the load stops early. */
  #count: number;
  #startedCount = 0;
  #endedCount = 0;
  /** Calls before this one have already been checked for lateness. */
  #lateUpTo = 0;

  constructor(options: LoadOptions<Reply>, stats: LoadStats, context: LoopContext) {
    const { ratePerSecond, durationMs, concurrency } = options;
    this.#options = options;
    this.#stats = stats;
    this.#context = context;
    this.#perMs = ratePerSecond / 1_000;
    this.#count = Math.max(1, Math.round(durationMs * this.#perMs));
    this.#dueMs = new Float64Array(concurrency);
    this.#free = Uint32Array.from({ length: concurrency }, (_, at) => concurrency - 1 - at);
    this.#freeCount = concurrency;
  }

  readonly poll = (): void => {
    const { clock, durationMs, stop } = this.#options;
    const nowMs = clock.nowMs();
    const elapsedMs = nowMs - this.#context.startMs;
    const due = Math.min(this.#count, Math.floor(elapsedMs * this.#perMs) + 1);
    if (stop.aborted) this.#count = this.#startedCount;
    while (this.#startedCount < Math.min(due, this.#count) && this.#freeCount > 0) this.#startCall();
    if (this.#startedCount < this.#count) this.#countLate(due);
    if (this.#startedCount < this.#count && elapsedMs > durationMs + GRACE_PERIOD_MS) {
      this.#stats.unmadeCount = this.#count - this.#startedCount;
      this.#count = this.#startedCount;
    }
    if (this.#startedCount === this.#count) return this.#resolveIfDone();
    const idleMs = this.#context.startMs + this.#startedCount / this.#perMs - nowMs;
    if (idleMs > SLEEP_MIN_MS) clock.after(Math.min(idleMs - SLEEP_MIN_MS / 2, SLEEP_MAX_MS), this.poll);
    else clock.defer(this.poll);
  };

  #startCall(): void {
    this.#freeCount -= 1;
    const callIndex = this.#free[this.#freeCount] ?? 0;
    this.#dueMs[callIndex] = this.#context.startMs + this.#startedCount / this.#perMs;
    this.#startedCount += 1;
    const onReply = (this.#onReply[callIndex] ??= (reply) => this.#replied(callIndex, reply));
    const onFailed = (this.#onFailed[callIndex] ??= (error) => this.#failed(callIndex, error));
    this.#options.calls.begin(callIndex).then(onReply, onFailed);
  }

  #replied(callIndex: number, reply: Reply): void {
    try {
      this.#options.calls.onReply(callIndex, reply);
    } catch (error) {
      return this.#failed(callIndex, error);
    }
    const nowMs = this.#options.clock.nowMs();
    this.#stats.latency.record(nowMs - (this.#dueMs[callIndex] ?? nowMs));
    this.#end(callIndex, nowMs);
  }

  #failed(callIndex: number, error: unknown): void {
    try {
      this.#stats.failed(error);
    } catch (bug) {
      this.#count = this.#startedCount;
      return this.#context.reject(bug);
    }
    this.#end(callIndex, this.#options.clock.nowMs());
  }

  #end(callIndex: number, nowMs: number): void {
    this.#stats.tookMs = nowMs - this.#context.startMs;
    this.#free[this.#freeCount] = callIndex;
    this.#freeCount += 1;
    this.#endedCount += 1;
    this.#resolveIfDone();
  }

  #resolveIfDone(): void {
    if (this.#endedCount === this.#count) this.#context.resolve();
  }

  #countLate(due: number): void {
    const from = Math.max(this.#startedCount, this.#lateUpTo);
    if (due <= from) return;
    this.#stats.lateCount += due - from;
    this.#lateUpTo = due;
  }
}

/** The client methods that a benchmark uses. */
export type BenchClient = Pick<SeqClient, 'next' | 'nextMany'>;

export interface BenchCallsOptions {
  /** Chooses the client that makes a call. */
  readonly clientOf: (callIndex: number) => BenchClient;
  readonly firstUid: bigint;
  readonly uidCount: number;
  readonly orderChecker: BenchOrderChecker;
  readonly random: Random;
  /** The maximum calls in flight. */
  readonly concurrency: number;
}

/** Calls `next` with a random uid each time. */
export class NextCalls implements LoadCalls<bigint> {
  readonly #options: BenchCallsOptions;
  readonly #uidAt: (index: number) => UidLike;
  readonly #uidIndexes: Uint32Array;
  readonly #lowerBounds: LowerBounds;

  constructor(options: BenchCallsOptions) {
    this.#options = options;
    this.#uidAt = uidsFrom(options);
    this.#uidIndexes = new Uint32Array(options.concurrency);
    this.#lowerBounds = new LowerBounds(options.concurrency);
  }

  begin(callIndex: number): Promise<bigint> {
    const { clientOf, uidCount, orderChecker, random } = this.#options;
    const index = random.below(uidCount);
    this.#uidIndexes[callIndex] = index;
    orderChecker.begin(index, this.#lowerBounds, callIndex);
    return clientOf(callIndex).next(this.#uidAt(index));
  }

  onReply(callIndex: number, seq: bigint): void {
    this.#options.orderChecker.record(this.#uidIndexes[callIndex] ?? 0, seq, this.#lowerBounds, callIndex);
  }
}

type LoadItems = Awaited<ReturnType<BenchClient['nextMany']>>;

/** Calls `nextMany` with `batchSize` random uids. If any uid fails, the call fails with the first error. */
export class NextManyCalls implements LoadCalls<LoadItems> {
  readonly #options: BenchCallsOptions;
  readonly #batchSize: number;
  readonly #uidAt: (index: number) => UidLike;
  /** `batchSize` uid indexes per call index. */
  readonly #uidIndexes: Uint32Array;
  readonly #lowerBounds: LowerBounds;

  constructor(options: BenchCallsOptions, batchSize: number) {
    this.#options = options;
    this.#batchSize = batchSize;
    this.#uidAt = uidsFrom(options);
    this.#uidIndexes = new Uint32Array(options.concurrency * batchSize);
    this.#lowerBounds = new LowerBounds(options.concurrency * batchSize);
  }

  begin(callIndex: number): Promise<LoadItems> {
    const { clientOf, uidCount, orderChecker, random } = this.#options;
    const uids: UidLike[] = [];
    for (let at = callIndex * this.#batchSize; uids.length < this.#batchSize; at++) {
      const index = random.below(uidCount);
      this.#uidIndexes[at] = index;
      orderChecker.begin(index, this.#lowerBounds, at);
      uids.push(this.#uidAt(index));
    }
    return clientOf(callIndex).nextMany(uids);
  }

  onReply(callIndex: number, items: LoadItems): void {
    let failure: SeqError | undefined;
    for (let item = 0; item < items.length; item++) {
      const seq = items[item];
      const at = callIndex * this.#batchSize + item;
      if (typeof seq === 'bigint')
        this.#options.orderChecker.record(this.#uidIndexes[at] ?? 0, seq, this.#lowerBounds, at);
      else failure ??= seq;
    }
    if (failure !== undefined) throw failure;
  }
}

/** Maps an index to a uid. Uses numbers where they are exact, because each bigint is a heap allocation. */
function uidsFrom({ firstUid, uidCount }: BenchCallsOptions): (index: number) => UidLike {
  if (firstUid + BigInt(uidCount) > BigInt(Number.MAX_SAFE_INTEGER)) return (index) => firstUid + BigInt(index);
  const first = Number(firstUid);
  return (index) => first + index;
}
