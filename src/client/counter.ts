import { setMaxListeners } from 'node:events';
import { type CancelSignal, onAbort } from '../base/cancellation.js';
import type { Clock } from '../base/clock.js';
import { SeqError, show } from '../base/errors.js';
import type { Random } from '../base/random.js';
import type { UnderWay } from '../base/under-way.js';
import { parseCount, parseSeq } from '../model/ids.js';
import { longestMs } from '../model/lease.js';
import { RANGE_COUNT_MAX } from '../model/operation.js';
import { DEFAULT_WRITE_TIMEOUT_MS, type WriteTerms, writeTimeoutMsOf } from '../model/stable.js';
import { OP_KIND, RESULT_KIND } from '../rpc/codec/exchange.js';
import type { Calls } from './calls.js';
import {
  type CallOptions,
  checkFunction,
  type FollowOptions,
  parseReservationId,
  parseReserveOptions,
  parseSettleOptions,
  parseStableOptions,
  type ReserveOptions,
  type SeqLike,
  type SettleOptions,
  type StabilityOptions,
  type StableOptions,
  type UidCallOptions,
} from './options.js';
import type { EarlyRange, Reader, StableRange } from './reader.js';
import { showTarget, type Target } from './routing/table.js';
import type { AnswerDetail } from './transport/frame.js';
import { CURRENT, type CurrentSeq, type FrameOp, NEXT, rangeOp, type SeqRange, type Stability } from './transport/operations.js';

/**
 * The counter of one uid or key. It is a cheap handle without state, so there is no need to keep it. Its methods reject
 * with a SeqError, like those of SeqClient.
 *
 * If readers ask for "everything above my cursor", store records with write() and read with follow() or stable(). A
 * reader that saves the highest number it has seen misses record 101 whenever record 102 is committed first.
 */
export interface Counter {
  /** `undefined` for the counter of a key. */
  readonly uid: bigint | undefined;
  /** `undefined` for the counter of a uid. */
  readonly key: string | undefined;

  /** Allocates the next number. Readers wait one write timeout for it, so prefer write() if the counter has readers. */
  next(options?: UidCallOptions): Promise<bigint>;
  /** Allocates `count` consecutive numbers (1 to 1,000,000). The range includes `first` and `last`. */
  nextRange(count: number, options?: UidCallOptions): Promise<SeqRange>;
  /** Returns the last allocated number. For a key it is always an upper bound, because keys may share a counter. */
  current(options?: UidCallOptions): Promise<CurrentSeq>;
  /** Advances the counter to at least `to`, by at most 2^40, and returns its value. Idempotent. */
  advance(to: bigint, options?: CallOptions): Promise<bigint>;

  /**
   * Allocates a number, lets `store` commit a record under it, and returns the number. No reader misses that record.
   *
   * If the record took longer than the cluster's write timeout (10 s by default), `store` runs AGAIN with a higher
   * number, so it must be an upsert by the record's own id. The call rejects with TIMEOUT after five late rounds. If
   * `store` throws, the call rejects with that error, and readers wait for the write timeout. After any rejection the
   * record may exist without reaching readers: write it again. `timeoutMs` applies to each request, not to `store`.
   */
  write(store: StoreRecord, options?: UidCallOptions): Promise<bigint>;
  /**
   * Returns how far a reader may read and save as its cursor; never less than `after`. Call it FIRST, then read
   * (after, result] from a view that holds everything committed so far, not from a lagging replica.
   *
   * Without `waitMs`, the call waits only while nothing is known: for about one write timeout after a takeover, or with
   * servers of release 0.1.0. With `waitMs`, it waits up to that long for a number above `after`.
   * Rejects with OUT_OF_RANGE if `after` is above the counter, because such a reader would skip records.
   */
  stable(options: StableOptions): Promise<bigint>;
  /**
   * Yields adjacent ranges (after, upTo] in which no further record can appear. Read each range as described for
   * stable(), then save `upTo` as the cursor. A new reader starts at 0. A range may hold no record, or very many.
   *
   * The iteration outlasts outages of any length. It ends with its signal, with `break`, or when the client is closed.
   * It throws only errors that no retry can cure, such as INVALID_ARGUMENT and PERMISSION_DENIED, OUT_OF_RANGE if
   * `after` is above the counter, and RESOURCE_EXHAUSTED if the client already follows 100,000 counters.
   *
   * With `early`, records behind an open number can be shown at once, and only the cursor waits: see EarlyRange.
   */
  follow(after: SeqLike, options: FollowOptions & { readonly early: true }): AsyncIterableIterator<EarlyRange>;
  follow(after: SeqLike, options?: FollowOptions): AsyncIterableIterator<StableRange>;

  /** The first step of write(). A repeat with the same id returns the same number while the owner remembers it. */
  reserve(options?: ReserveOptions): Promise<Reservation>;
  /** The last step of write(). Call it ONLY if the record is certainly committed, or certainly never will be. */
  settle(id: string, options?: SettleOptions): Promise<SettleOutcome>;
  /**
   * Returns the answer behind stable(), and rejects like it. Waits up to `waitMs` (default 0) for a stable number above
   * `after`, or for a change of the given `token`.
   */
  stability(options?: StabilityOptions): Promise<Stability>;
}

/**
 * Stores a record under `seq`, and returns or resolves only once it is COMMITTED. `signal` is aborted when the time is
 * up, the write is aborted or the client is closed. Writes share signals, so it may also fire after the return.
 */
export type StoreRecord = (seq: bigint, signal: AbortSignal) => unknown;

export interface Reservation {
  readonly seq: bigint;
  readonly id: string;
  /** The time left to commit the record. If it is 0, store nothing and reserve again with a new id. */
  readonly lastsMs: number;
}

/**
 * - `inTime`: every reader will see the record.
 * - `late`: readers may have passed the number. Store the record again under a new reservation.
 * - `unknown`: the owner does not know the id. The record was in time if it was committed within `lastsMs`.
 */
export type SettleOutcome = 'inTime' | 'late' | 'unknown';

/** What a counter needs from its client. */
export interface CounterHost {
  readonly calls: Calls;
  readonly writer: Writer;
  readonly reader: Reader;
}

/** A write rejects with TIMEOUT after this many numbers were all late. */
export const WRITE_ROUNDS_MAX = 5;
/** The maximum number of writes that share a StoreDeadline. It bounds the listeners of one AbortSignal. */
const DEADLINE_SHARERS_MAX = 128;
/** How much too early a shared StoreDeadline may fire. */
const DEADLINE_SLACK_MS = 5;
/** How many reservation ids share their random part. V8 caches the text of so few numbers. */
const IDS_PER_PREFIX = 1_000;

export class CounterHandle implements Counter {
  readonly uid: bigint | undefined;
  readonly key: string | undefined;
  readonly #host: CounterHost;
  readonly #target: Target;

  constructor(host: CounterHost, target: Target) {
    this.uid = typeof target === 'string' ? undefined : target;
    this.key = typeof target === 'string' ? target : undefined;
    this.#host = host;
    this.#target = target;
  }

  get target(): Target {
    return this.#target;
  }

  next(options?: UidCallOptions): Promise<bigint> {
    return this.#host.calls.one(this.#target, NEXT, options);
  }

  async nextRange(count: number, options?: UidCallOptions): Promise<SeqRange> {
    return this.#host.calls.one(this.#target, rangeOp(parseCount(count, RANGE_COUNT_MAX)), options);
  }

  current(options?: UidCallOptions): Promise<CurrentSeq> {
    return this.#host.calls.one(this.#target, CURRENT, options);
  }

  async advance(to: bigint, options?: CallOptions): Promise<bigint> {
    return this.#host.calls.advance(this.#target, parseSeq(to), options);
  }

  write(store: StoreRecord, options?: UidCallOptions): Promise<bigint> {
    return this.#host.writer.write(this.#target, store, options);
  }

  async stable(options: StableOptions): Promise<bigint> {
    return this.#host.reader.stable(this.#target, parseStableOptions(options));
  }

  follow(after: SeqLike, options: FollowOptions & { readonly early: true }): AsyncIterableIterator<EarlyRange>;
  follow(after: SeqLike, options?: FollowOptions): AsyncIterableIterator<StableRange>;
  follow(after: SeqLike, options: FollowOptions = {}): AsyncIterableIterator<StableRange> {
    return this.#host.reader.follow(this.#target, after, options);
  }

  reserve(options: ReserveOptions = {}): Promise<Reservation> {
    return this.#host.writer.reserve(this.#target, options);
  }

  async settle(id: string, options: SettleOptions = {}): Promise<SettleOutcome> {
    const { seq, cancel, others } = parseSettleOptions(options);
    return this.#host.calls.one(this.#target, settleOperation(parseReservationId(id), seq, cancel), others);
  }

  async stability(options: StabilityOptions = {}): Promise<Stability> {
    return this.#host.reader.stability(this.#target, parseStableOptions(options, 0n));
  }
}

/** Throws INVALID_ARGUMENT unless the counter came from a client. */
export function targetOf(counter: Counter): Target {
  if (counter instanceof CounterHandle) return counter.target;
  throw new SeqError('INVALID_ARGUMENT', `a counter must come from client.uid() or client.key(), got ${show(counter)}`);
}

interface WriterOptions {
  readonly calls: Calls;
  readonly clock: Clock;
  readonly random: Random;
  /** Aborted when the client is closed. */
  readonly closing: CancelSignal;
  readonly termsOf: (target: Target) => WriteTerms;
}

/** Carries out the writes of one client: reserve, store, settle, and all of it again if the record was late. */
export class Writer {
  readonly #options: WriterOptions;
  #idPrefix = '';
  #idCount = 0;
  #newestDeadline: StoreDeadline | undefined;
  #storingCount = 0;

  constructor(options: WriterOptions) {
    this.#options = options;
  }

  get underWay(): UnderWay {
    return { recordsBeingStored: this.#storingCount };
  }

  async write(target: Target, store: StoreRecord, options: UidCallOptions | undefined): Promise<bigint> {
    checkFunction(store, 'store');
    const { clock, calls } = this.#options;
    for (let round = 0; round < WRITE_ROUNDS_MAX; round++) {
      const id = this.#newId();
      // The time counts from BEFORE the first send, because the number may be from any of the attempts.
      const askedAt = clock.now();
      const { seq, reservedMs } = await calls.one(target, reserveOperation(id, false), options);
      const lastsMs = reservedMs ?? this.#plainLastsMs(target);
      const leftMs = askedAt.monoMs + lastsMs - clock.nowMs();
      if (leftMs > 0) {
        const deadline = this.#beginStoring(askedAt.monoMs + lastsMs, options?.signal);
        try {
          // An error leaves the reservation open, because the record may still be committed.
          await store(seq, deadline.signal);
        } finally {
          this.#storingCount -= 1;
          deadline.leave();
        }
      }
      const tookMs = longestMs(askedAt, clock.now());
      let outcome: SettleOutcome = 'unknown';
      try {
        if (reservedMs !== undefined) outcome = await calls.one(target, settleOperation(id, seq), options);
      } catch (error) {
        // A failed settle does not fail a write whose record is committed. The reservation expires by itself.
        if (!(error instanceof SeqError)) throw error;
      }
      const isInTime = outcome === 'unknown' ? tookMs < lastsMs : outcome === 'inTime';
      if (leftMs > 0 && isInTime) return seq;
    }
    throw new SeqError(
      'TIMEOUT',
      `a record of ${showTarget(target)} was late ${WRITE_ROUNDS_MAX} times, so readers may miss it: store it faster, or use 'seqctl lease set --write-timeout'`,
    );
  }

  async reserve(target: Target, options: ReserveOptions): Promise<Reservation> {
    const { id: given, others } = parseReserveOptions(options);
    const { clock, calls } = this.#options;
    const id = given ?? this.#newId();
    const sentAt = clock.now();
    const { seq, reservedMs } = await calls.one(target, reserveOperation(id, given !== undefined), others);
    const leftMs = (reservedMs ?? this.#plainLastsMs(target)) - longestMs(sentAt, clock.now());
    return { seq, id, lastsMs: Math.max(0, Math.floor(leftMs)) };
  }

  /** Returns 96 random bits and a small count. New random bits for each id would dominate the cost of a write. */
  #newId(): string {
    const count = this.#idCount++ % IDS_PER_PREFIX;
    if (count === 0) this.#idPrefix = Buffer.from(this.#options.random.id128(), 'hex').toString('base64url', 4);
    return `${this.#idPrefix}${count}`;
  }

  /**
   * Returns the time for a number that is not reserved. Its server knows only the default write timeout. A longer one
   * in the table may have been committed after readers began to wait for this number.
   */
  #plainLastsMs(target: Target): number {
    return Math.min(DEFAULT_WRITE_TIMEOUT_MS, writeTimeoutMsOf(this.#options.termsOf(target)));
  }

  #beginStoring(atMs: number, signal: AbortSignal | undefined): StoreDeadline {
    this.#storingCount += 1;
    if (this.#newestDeadline?.tryJoin(atMs, signal) !== true) this.#newestDeadline = new StoreDeadline(atMs, signal, this.#options);
    return this.#newestDeadline;
  }
}

interface Grant {
  readonly seq: bigint;
  /** `undefined` if the number is not reserved, because the server does not know reservations. */
  readonly reservedMs: number | undefined;
}

function reserveOperation(id: string, mayBeKnown: boolean): FrameOp<Grant> {
  return { method: 'next', count: 1, intent: { kind: OP_KIND.reserve, id, mayBeKnown }, read: readGrant };
}

function readGrant(seq: bigint, _isExact: boolean, detail: AnswerDetail | undefined): Grant {
  return { seq, reservedMs: detail?.kind === RESULT_KIND.reserved ? detail.durationMs : undefined };
}

function settleOperation(id: string, storedSeq: bigint | undefined, cancel = false): FrameOp<SettleOutcome> {
  const read: FrameOp<SettleOutcome>['read'] = (seq, _isExact, detail) => {
    // A verdict on another number is from a second owner, which a delayed copy of the reserve has reached.
    if (storedSeq !== undefined && seq !== storedSeq) return 'unknown';
    if (detail?.kind === RESULT_KIND.inTime) return 'inTime';
    return detail?.kind === RESULT_KIND.late ? 'late' : 'unknown';
  };
  return { method: 'current', count: 0, intent: { kind: OP_KIND.settle, id, mayBeKnown: true, seq: storedSeq, cancel }, read };
}

/**
 * The AbortSignal and the timer for storing a record. They cost more than the rest of a write, so concurrent writes
 * with nearly the same deadline share them. The signal is a courtesy: it never decides whether a record was late.
 */
class StoreDeadline {
  readonly signal: AbortSignal;
  readonly #atMs: number;
  readonly #callerSignal: AbortSignal | undefined;
  readonly #cancelTimer: () => void;
  readonly #detach: () => void;
  #joinedCount = 1;
  #leftCount = 0;

  constructor(atMs: number, callerSignal: AbortSignal | undefined, { clock, closing }: WriterOptions) {
    const controller = new AbortController();
    this.signal = controller.signal;
    setMaxListeners(0, this.signal);
    // Half of the slack admits writes whose deadline is slightly earlier than this one.
    this.#atMs = atMs - DEADLINE_SLACK_MS / 2;
    this.#callerSignal = callerSignal;
    this.#cancelTimer = clock.after(Math.max(0, Math.floor(this.#atMs - clock.nowMs())), () =>
      controller.abort(new SeqError('TIMEOUT', 'the record was not stored within the write timeout')),
    );
    const abort = (): void => {
      this.#cancelTimer();
      controller.abort(closing.aborted ? closing.reason : callerSignal?.reason);
    };
    this.#detach = onAbort([closing, callerSignal], abort);
    if (closing.aborted || callerSignal?.aborted) abort();
  }

  tryJoin(atMs: number, callerSignal: AbortSignal | undefined): boolean {
    const isOpen = this.#leftCount < this.#joinedCount && this.#joinedCount < DEADLINE_SHARERS_MAX;
    if (!isOpen || callerSignal !== this.#callerSignal || atMs < this.#atMs || atMs > this.#atMs + DEADLINE_SLACK_MS) return false;
    this.#joinedCount += 1;
    return true;
  }

  leave(): void {
    if (++this.#leftCount < this.#joinedCount) return;
    this.#cancelTimer();
    this.#detach();
  }
}
