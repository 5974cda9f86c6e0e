import type { StopSignal } from '../../base/cancellation.js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { Histogram } from '../../base/histogram.js';
import type { Random } from '../../base/random.js';
import type { SeqClient, UidLike } from '../../client/client.js';
import { Floors, type Monotony } from './order-checker.js';

/** What a load makes. A call has a place while it is under way, so that what belongs to it can lie in arrays: nothing is allocated for it here. */
export interface Calls<Answer> {
  /** Begins a call. Rejects with a SeqError; anything else ends the load. */
  begin(place: number): Promise<Answer>;
  /** Looks at what came. Throws a SeqError when the call failed after all. */
  came(place: number, answer: Answer): void;
}

export interface LoadOptions<Answer = unknown> {
  readonly clock: Clock;
  readonly calls: Calls<Answer>;
  /** Calls a second. 0: a closed loop, in which each place makes its next call when its last one has ended. */
  readonly ratePerSecond: number;
  /** Calls under way at most. What is due beyond it in an open loop waits for one to end, and its time counts all the same. */
  readonly placeCount: number;
  readonly durationMs: number;
  /** Ends it before its time. */
  readonly stop: StopSignal;
}

/** What a load came to. */
export class LoadFigures {
  /** Of calls that succeeded. In an open loop from the moment at which a call was due: a stall counts for all that it kept waiting. */
  readonly latency = new Histogram();
  /** By code. */
  readonly failures = new Map<string, number>();
  /** Calls that were due while all places were taken: they were made late. */
  lateCount = 0;
  /** Calls that were due and not made in time nor in the overtime after it. */
  unmadeCount = 0;
  /** From the beginning to the end of the last call, in ms. */
  tookMs = 0;

  get failedCount(): number {
    let count = 0;
    for (const each of this.failures.values()) count += each;
    return count;
  }

  get callsPerSecond(): number {
    return this.tookMs === 0 ? 0 : this.latency.count / (this.tookMs / 1_000);
  }

  /** Throws what is not a SeqError: a bug is no figure. */
  failed(error: unknown): void {
    if (!(error instanceof SeqError)) throw error;
    this.failures.set(error.code, (this.failures.get(error.code) ?? 0) + 1);
  }
}

/** Makes calls until the time is over, and waits for those under way. `figures` can be read at any time. */
export async function runLoad<Answer>(options: LoadOptions<Answer>, figures: LoadFigures): Promise<void> {
  const startMs = options.clock.nowMs();
  await (options.ratePerSecond === 0 ? closedLoop(options, figures, startMs) : openLoop(options, figures, startMs));
  figures.tookMs = options.clock.nowMs() - startMs;
}

async function closedLoop<Answer>(options: LoadOptions<Answer>, figures: LoadFigures, startMs: number): Promise<void> {
  const { clock, calls, placeCount, durationMs, stop } = options;
  let hasBug = false;
  const caller = async (place: number): Promise<void> => {
    for (let begunMs = clock.nowMs(); begunMs - startMs < durationMs && !stop.aborted && !hasBug; ) {
      let isDone = false;
      try {
        calls.came(place, await calls.begin(place));
        isDone = true;
      } catch (error) {
        hasBug ||= !SeqError.is(error);
        figures.failed(error);
        // What fails at once would keep the event loop from everything else, an interrupt included.
        await new Promise<void>((resolve) => clock.defer(resolve));
      }
      const nowMs = clock.nowMs();
      if (isDone) figures.latency.record(nowMs - begunMs);
      figures.tookMs = nowMs - startMs;
      begunMs = nowMs;
    }
  };
  await Promise.all(Array.from({ length: placeCount }, (_, place) => caller(place)));
}

/** An open loop sleeps only when nothing is due for longer than this, in ms: a timer may be late by as much. */
const SLEEP_MIN_MS = 2;
/** It looks so often, in ms, whether it is to stop. */
const SLEEP_MAX_MS = 100;
/** So long after its time an open loop that fell behind goes on with what is due, in ms. The rest is not made, and counted. */
export const OVERTIME_MAX_MS = 5_000;

/** Calls that are due at a fixed rate, whatever became of those before. Resolves when all have ended. */
export function openLoop<Answer>(options: LoadOptions<Answer>, figures: LoadFigures, startMs: number): Promise<void> {
  return new Promise((resolve, reject) => new OpenLoop(options, figures, { startMs, resolve, reject }).turn());
}

interface Run {
  readonly startMs: number;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/** Every turn of the event loop makes the calls that have become due; no call has a timer, a closure or an object of its own. */
class OpenLoop<Answer> {
  readonly #options: LoadOptions<Answer>;
  readonly #figures: LoadFigures;
  readonly #run: Run;
  readonly #perMs: number;
  /** When the call of a place was due. */
  readonly #dueMs: Float64Array;
  /** Places that no call has, the first `#freeCount`. */
  readonly #free: Uint32Array;
  #freeCount: number;
  /** What is done with the outcome of a place's call: made on its first, for all of them. */
  readonly #onCame: ((answer: Answer) => void)[] = [];
  readonly #onFailed: ((error: unknown) => void)[] = [];
  /** Calls to be made in all; it shrinks when the load ends early. */
  #count: number;
  #made = 0;
  #ended = 0;
  /** Up to which call it is known whether it is late. */
  #lateUpTo = 0;

  constructor(options: LoadOptions<Answer>, figures: LoadFigures, run: Run) {
    const { ratePerSecond, durationMs, placeCount } = options;
    this.#options = options;
    this.#figures = figures;
    this.#run = run;
    this.#perMs = ratePerSecond / 1_000;
    this.#count = Math.max(1, Math.round(durationMs * this.#perMs));
    this.#dueMs = new Float64Array(placeCount);
    this.#free = Uint32Array.from({ length: placeCount }, (_, at) => placeCount - 1 - at);
    this.#freeCount = placeCount;
  }

  readonly turn = (): void => {
    const { clock, durationMs, stop } = this.#options;
    const nowMs = clock.nowMs();
    const sinceMs = nowMs - this.#run.startMs;
    const due = Math.min(this.#count, Math.floor(sinceMs * this.#perMs) + 1);
    if (stop.aborted) this.#count = this.#made;
    while (this.#made < Math.min(due, this.#count) && this.#freeCount > 0) this.#make();
    if (this.#made < this.#count) this.#noteLate(due);
    if (this.#made < this.#count && sinceMs > durationMs + OVERTIME_MAX_MS) {
      this.#figures.unmadeCount = this.#count - this.#made;
      this.#count = this.#made;
    }
    if (this.#made === this.#count) return this.#endIfOver();
    const restMs = this.#run.startMs + this.#made / this.#perMs - nowMs;
    if (restMs > SLEEP_MIN_MS) clock.after(Math.min(restMs - SLEEP_MIN_MS / 2, SLEEP_MAX_MS), this.turn);
    else clock.defer(this.turn);
  };

  #make(): void {
    this.#freeCount -= 1;
    const place = this.#free[this.#freeCount] ?? 0;
    this.#dueMs[place] = this.#run.startMs + this.#made / this.#perMs;
    this.#made += 1;
    const onCame = (this.#onCame[place] ??= (answer) => this.#came(place, answer));
    const onFailed = (this.#onFailed[place] ??= (error) => this.#failed(place, error));
    this.#options.calls.begin(place).then(onCame, onFailed);
  }

  #came(place: number, answer: Answer): void {
    try {
      this.#options.calls.came(place, answer);
    } catch (error) {
      return this.#failed(place, error);
    }
    const nowMs = this.#options.clock.nowMs();
    this.#figures.latency.record(nowMs - (this.#dueMs[place] ?? nowMs));
    this.#end(place, nowMs);
  }

  #failed(place: number, error: unknown): void {
    try {
      this.#figures.failed(error);
    } catch (bug) {
      this.#count = this.#made;
      return this.#run.reject(bug);
    }
    this.#end(place, this.#options.clock.nowMs());
  }

  #end(place: number, nowMs: number): void {
    this.#figures.tookMs = nowMs - this.#run.startMs;
    this.#free[this.#freeCount] = place;
    this.#freeCount += 1;
    this.#ended += 1;
    this.#endIfOver();
  }

  #endIfOver(): void {
    if (this.#ended === this.#count) this.#run.resolve();
  }

  #noteLate(due: number): void {
    const from = Math.max(this.#made, this.#lateUpTo);
    if (due <= from) return;
    this.#figures.lateCount += due - from;
    this.#lateUpTo = due;
  }
}

/** What a load needs of a client. */
export type BenchClient = Pick<SeqClient, 'next' | 'nextMany'>;

export interface BenchCallsOptions {
  readonly client: BenchClient;
  readonly firstUid: bigint;
  readonly uidCount: number;
  readonly monotony: Monotony;
  readonly random: Random;
  /** Calls that can be under way. */
  readonly placeCount: number;
}

/** A number for one uid, drawn anew for each call. What belongs to a call lies in arrays, by its place. */
export class NextCalls implements Calls<bigint> {
  readonly #options: BenchCallsOptions;
  readonly #uidAt: (index: number) => UidLike;
  readonly #indexes: Uint32Array;
  readonly #floors: Floors;

  constructor(options: BenchCallsOptions) {
    this.#options = options;
    this.#uidAt = uidsFrom(options);
    this.#indexes = new Uint32Array(options.placeCount);
    this.#floors = new Floors(options.placeCount);
  }

  begin(place: number): Promise<bigint> {
    const { client, uidCount, monotony, random } = this.#options;
    const index = random.below(uidCount);
    this.#indexes[place] = index;
    monotony.begin(index, this.#floors, place);
    return client.next(this.#uidAt(index));
  }

  came(place: number, seq: bigint): void {
    this.#options.monotony.saw(this.#indexes[place] ?? 0, seq, this.#floors, place);
  }
}

type Items = Awaited<ReturnType<BenchClient['nextMany']>>;

/** A number for each of `many` uids in one call. A call in which some uid failed counts as failed, with the first one's error. */
export class NextManyCalls implements Calls<Items> {
  readonly #options: BenchCallsOptions;
  readonly #many: number;
  readonly #uidAt: (index: number) => UidLike;
  /** `many` for each place. */
  readonly #indexes: Uint32Array;
  readonly #floors: Floors;

  constructor(options: BenchCallsOptions, many: number) {
    this.#options = options;
    this.#many = many;
    this.#uidAt = uidsFrom(options);
    this.#indexes = new Uint32Array(options.placeCount * many);
    this.#floors = new Floors(options.placeCount * many);
  }

  begin(place: number): Promise<Items> {
    const { client, uidCount, monotony, random } = this.#options;
    const uids: UidLike[] = [];
    for (let at = place * this.#many; uids.length < this.#many; at++) {
      const index = random.below(uidCount);
      this.#indexes[at] = index;
      monotony.begin(index, this.#floors, at);
      uids.push(this.#uidAt(index));
    }
    return client.nextMany(uids);
  }

  came(place: number, items: Items): void {
    let failure: SeqError | undefined;
    for (let item = 0; item < items.length; item++) {
      const seq = items[item];
      const at = place * this.#many + item;
      if (typeof seq === 'bigint') this.#options.monotony.saw(this.#indexes[at] ?? 0, seq, this.#floors, at);
      else failure ??= seq;
    }
    if (failure !== undefined) throw failure;
  }
}

/** Numbers where they are exact: a bigint costs an object. */
function uidsFrom({ firstUid, uidCount }: BenchCallsOptions): (index: number) => UidLike {
  if (firstUid + BigInt(uidCount) > BigInt(Number.MAX_SAFE_INTEGER)) return (index) => firstUid + BigInt(index);
  const first = Number(firstUid);
  return (index) => first + index;
}
