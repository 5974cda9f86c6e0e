import { optional, SeqError, show } from '../base/errors.ts';
import { parseCount, parseSeq } from '../model/ids.ts';
import { BATCH_ITEMS_MAX, RANGE_COUNT_MAX, type Results } from '../model/operation.ts';
import type { Calls } from './calls.ts';
import {
  type AdvanceOptions,
  type FollowOptions,
  parseReservationId,
  parseSettleOptions,
  parseStableOptions,
  type ReserveOptions,
  type SeqLike,
  type SettleOptions,
  splitAdvanceOptions,
  type StabilityOptions,
  type StableOptions,
  type UidCallOptions,
  type WriteOptions,
} from './options.ts';
import type { EarlyRange, Reader, StableRange } from './reading/reader.ts';
import type { Target } from './routing/table.ts';
import {
  CURRENT,
  type CurrentSeq,
  NEXT,
  rangeOp,
  type SeqRange,
  settleOp,
  type SettleOutcome,
} from './transport/operations.ts';
import type { Reservation, StoreRecord, Writer } from './writing/writer.ts';

/** What the owner of a counter knows about the records that may still appear. */
export interface Stability {
  /** No record at or below this number can still appear. Absent if the owner does not know yet. */
  readonly stable?: bigint;
  /** No higher number has been allocated. It may be an upper bound that no record has. */
  readonly latest: bigint;
  /** `latest` is stable this long after the answer arrived, whatever happens to the owner. Includes clock drift. */
  readonly latestStableInMs: number;
  /** An opaque value that changes with every settle of the counter, and with its owner. A new owner may withhold it. */
  readonly token?: bigint;
}

/**
 * The counter of one uid or key. It is a cheap handle without state, so there is no need to keep it. Its methods reject
 * with a SeqError, like those of SeqClient.
 *
 * If readers ask for "everything above my cursor", save records with write() and read with SeqClient.feed(). A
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
  /** Advances the counter to at least `to`, by at most 2^40 by default, and returns its value. Idempotent. */
  advance(to: bigint, options?: AdvanceOptions): Promise<bigint>;

  /**
   * Allocates a number, lets `save` commit a record under it, and returns the number. No reader misses that record.
   *
   * `save` runs once. If the record took longer than the cluster's write timeout (10 s by default), the call rejects
   * with a LateCommit, unless it is `repeatable`. It rejects with INVALID_ARGUMENT if the key has a UUID with capitals.
   *
   * If `save` throws a RolledBack, the number is freed and the call rejects with its `cause`. If it throws anything
   * else, the call rejects with that, and readers wait for the write timeout. After any rejection but that of a
   * rollback the record may exist without reaching readers: write it again. `timeoutMs` applies to each request, not to
   * `save`. Once `save` has begun, `signal` only reaches `save`: a record that commits is settled, and the call
   * resolves.
   *
   * While most saves are late, the client limits how many run at once. A new write then waits up to 5 s or `timeoutMs`
   * before it reserves, or rejects with RESOURCE_EXHAUSTED. If `save` returns a function, an iterator or an
   * observable, which nothing runs, the call rejects with INVALID_ARGUMENT.
   *
   * If the transaction begins OUTSIDE `save`, SeqClient.transaction() settles the number after the commit, which feeds
   * learn sooner, and which other readers need. There `save` is never limited. If it returns late, the call rejects
   * with TIMEOUT, so that the transaction can roll back.
   */
  write(save: StoreRecord, options?: WriteOptions): Promise<bigint>;
  /**
   * Returns how far a reader may read and save as its cursor; never less than `after`. Call it FIRST, then read
   * (after, result] from a view that holds everything committed so far, not from a lagging replica.
   *
   * Without `waitMs`, the call waits only while nothing is known: for about one write timeout after a takeover.
   * With `waitMs`, it waits up to that long for a number above `after`.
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
  /** Follows the counter without early ranges. */
  follow(after: SeqLike, options?: FollowOptions): AsyncIterableIterator<StableRange>;

  /** The first step of write(). A repeat with the same id returns the same number while the owner remembers it. */
  reserve(options?: ReserveOptions): Promise<Reservation>;
  /**
   * The last step of write(). Call it ONLY if the record is certainly committed, or with `cancel` if it never will be.
   * It does not wait for a scope, so call it after the scope. Inside an open one, it warns.
   */
  settle(id: string, options?: SettleOptions): Promise<SettleOutcome>;
  /**
   * Returns the answer behind stable(), and rejects like it. Waits up to `waitMs` (default 0) for a stable number above
   * `after`, or for a change of the given `token`.
   */
  stability(options?: StabilityOptions): Promise<Stability>;
}

/** What a counter needs from its client. */
export interface CounterHost {
  readonly calls: Calls;
  readonly writer: Writer<Counter>;
  readonly reader: Reader;
}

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

  async advance(to: bigint, options?: AdvanceOptions): Promise<bigint> {
    return advance(this.#host.calls, this.#target, to, options);
  }

  write(save: StoreRecord, options?: WriteOptions): Promise<bigint> {
    return this.#host.writer.write(this.#target, save, options);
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
    return this.#host.calls.one(this.#target, settleOp({ id: parseReservationId(id), seq, cancel }), others);
  }

  async stability(options: StabilityOptions = {}): Promise<Stability> {
    return stabilityOf(await this.#host.reader.stability(this.#target, parseStableOptions(options, 0n)));
  }
}

/** Does Counter.advance(). */
export async function advance(
  calls: Calls,
  target: Target,
  to: bigint,
  options: AdvanceOptions | undefined,
): Promise<bigint> {
  const parsedTo = parseSeq(to);
  const [requestedBy, others] = splitAdvanceOptions(options);
  const { seq } = await calls.advance(target, parsedTo, { ...calls.parse('advance', others), requestedBy });
  return seq;
}

/** Returns the form of an owner's answer that applications see. */
export function stabilityOf({ stable, latest, latestStableInMs, token }: Results['stable']): Stability {
  return { ...optional('stable', stable), latest, latestStableInMs, ...optional('token', token) };
}

/** Throws INVALID_ARGUMENT unless the counter came from a client. */
export function targetOf(counter: Counter): Target {
  if (counter instanceof CounterHandle) return counter.target;
  throw new SeqError('INVALID_ARGUMENT', `a counter must come from client.uid() or client.key(), got ${show(counter)}`);
}

/** Throws INVALID_ARGUMENT unless these are 1 to 1,000 counters from a client. */
export function targetsOf(counters: readonly Counter[]): Target[] {
  const isArray: boolean = Array.isArray(counters);
  if (isArray && counters.length >= 1 && counters.length <= BATCH_ITEMS_MAX) return Array.from(counters, targetOf);
  throw new SeqError(
    'INVALID_ARGUMENT',
    `counters must be an array of 1 to ${BATCH_ITEMS_MAX}, got ${isArray ? counters.length : show(counters)}`,
  );
}
