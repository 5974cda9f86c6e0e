import { SeqError } from '../base/errors.ts';
import { parseCount, parseUid } from '../model/ids.ts';
import { parseKey } from '../model/keys.ts';
import { RANGE_COUNT_MAX } from '../model/operation.ts';
import { isSame, NO_VERSION, type Version } from '../model/version.ts';
import type { Calls } from './calls.ts';
import { ClientCore, type VisibilityCheck } from './core.ts';
import { advance, type Counter, CounterHandle, type Stability, stabilityOf, targetOf, targetsOf } from './counter.ts';
import { closedError } from './errors.ts';
import { type SeqClientEventName, type SeqClientEvents } from './events.ts';
import { type Feed, TableFeed } from './feed/feed.ts';
import type { FeedId, FeedOptions } from './feed/options.ts';
import { type SeqClientMetrics } from './metrics.ts';
import {
  type AdvanceOptions,
  type CallOptions,
  checkFunction,
  checkStabilityQueries,
  type ClientCoreOptions,
  type ClientTls,
  parseCallOptions,
  parseClientOptions,
  parseKeys,
  parseLooseUid,
  parseStableOptions,
  parseUids,
  type SeqLike,
  replaceTls,
  type ScopeOptions,
  splitWriteOptions,
  type TransactionOptions,
  type UidCallOptions,
  type WriteManyOptions,
} from './options.ts';
import { type EarlyRange, type StableRange, type WatchOf, type WatchOptionsOf } from './reading/reader.ts';
import { ensureTable, retry } from './retry.ts';
import type { Mysql2Pool, PgPool } from './writing/pools.ts';
import type { Scope } from './writing/scope.ts';
import { type Begin, runScope, runTransaction, type Work } from './writing/transaction.ts';
import { CURRENT, type CurrentSeq, NEXT, rangeOp, type SeqRange } from './transport/operations.ts';
import { type Reservations, type StoreRecords } from './writing/writer.ts';

export type { Clock } from '../base/clock.ts';
export { type ErrorCode, SeqError, type SeqErrorOptions } from '../base/errors.ts';
export type { ConnectionFault, FeedArgument, Misdirection } from '../base/errors.ts';
export type { Random } from '../base/random.ts';
export type { Version } from '../model/version.ts';
export type { VisibilityCheck } from './core.ts';
export type { Counter, Stability } from './counter.ts';
export type { NodeRequest, SyncEndpoint } from './endpoint/endpoint.ts';
export type { Access, EndpointOptions } from './endpoint/options.ts';
export { Expired, RolledBack } from './errors.ts';
export type { IdFailure, IdPage, SyncManyResult } from './feed/batch-poll.ts';
export type { Feed, SyncOptions } from './feed/feed.ts';
export type { Awaitable, FeedCursors, FeedId, FeedOptions, IdCursor, RowsRequest } from './feed/options.ts';
export type { Page } from './feed/paging.ts';
export { positionOf, resumeAt } from './feed/position.ts';
export { LateCommit } from './writing/late-commit.ts';
export type { Mysql2Pool, PgPool } from './writing/pools.ts';
export type { Scope } from './writing/scope.ts';
export type { Begin, Work } from './writing/transaction.ts';
export type { Reservation, Reservations, StoreRecord, StoreRecords } from './writing/writer.ts';
export type {
  EarlyRange,
  ErrorHandler,
  RangeOf,
  StableRange,
  Subscription,
  WatchOf,
  WatchOptionsOf,
} from './reading/reader.ts';
export type { CurrentSeq, SeqRange, SettleOutcome } from './transport/operations.ts';
export type { Given, MonotonicityViolation } from './order-checker.ts';
export type { SeqClientEventName, SeqClientEvents } from './events.ts';
export type { CallMethod, SeqClientMetrics } from './metrics.ts';
export type {
  AdvanceOptions,
  CallOptions,
  ClientTls,
  FollowOptions,
  ReserveOptions,
  RetryOptions,
  ScopeOptions,
  SeqLike,
  SettleOptions,
  StabilityOptions,
  StableOptions,
  TransactionOptions,
  UidCallOptions,
  WriteManyOptions,
  WriteOptions,
} from './options.ts';

/** The options of SeqClient.connect() and SeqClient.lazy(). */
export interface SeqClientOptions extends ClientCoreOptions {
  /**
   * Tests the application's writes, for development. Just before a record is settled, it must tell within 2 s whether
   * ANOTHER database connection sees a record of the counter with `seq` or a higher number. Otherwise nothing is
   * settled, and the write or scope rejects: with INVALID_ARGUMENT for false, TIMEOUT, or UNAVAILABLE if it throws.
   */
  readonly isVisible?: VisibilityCheck | undefined;
}

/** Follows many counters at once; see SeqClient.watch(). */
export type Watch<Range = StableRange> = WatchOf<Counter, Range>;
/** The options of SeqClient.watch(). */
export type WatchOptions = WatchOptionsOf<Counter>;

/** One counter of SeqClient.stabilityMany(). The fields are those of Counter.stability(). */
export interface StabilityQuery {
  readonly counter: Counter;
  readonly after?: SeqLike | undefined;
  readonly token?: bigint | undefined;
}

/** The counters that a watch begins with, each with its cursor. */
export type Cursors = Iterable<{ readonly counter: Counter; readonly after: SeqLike }>;

/** A user number: bigint, safe integer or decimal string, in [0, 2^64). */
export type UidLike = bigint | number | string;

/** A snapshot of the client's state. */
export interface SeqClientStatus {
  readonly isClosed: boolean;
  readonly endpoints: readonly string[];
  /** `undefined` until the client has a routing table. */
  readonly routingVersion: Version | undefined;
  /** The uid range of the set that the endpoints belong to; `undefined` without a routing table. */
  readonly uids: { readonly first: bigint; readonly last: bigint } | undefined;
  /** The AllocSvrs of every set that this client has called. */
  readonly allocs: readonly {
    readonly id: string;
    readonly address: string;
    readonly zone: string;
    readonly isFailing: boolean;
  }[];
  /** All sets, if the cluster has several. */
  readonly sets: readonly { readonly name: string; readonly uids: { readonly first: bigint; readonly last: bigint } }[];
  /** Calls that have not returned yet. */
  readonly inFlightCount: number;
}

/**
 * Allocates sequence numbers. Each uid has its own counter, and each number is larger than all earlier numbers of that
 * uid. Gaps are allowed, so differences are not counts. A client is safe to share; one per process is enough.
 *
 * Every method rejects with a SeqError: INVALID_ARGUMENT, OUT_OF_RANGE, UNAVAILABLE, TIMEOUT, ABORTED,
 * RESOURCE_EXHAUSTED, PROTOCOL or CLOSED (see docs/reference/errors.md). Retrying is safe if `retryable` is true.
 * If `maybeAllocated` is true, a number may have been allocated and lost, which causes a gap but never a duplicate.
 */
export class SeqClient {
  readonly #core: ClientCore;
  readonly #calls: Calls;

  private constructor(options: SeqClientOptions) {
    const config = parseClientOptions(options);
    if (options.isVisible !== undefined) checkFunction(options.isVisible, 'isVisible');
    this.#core = new ClientCore(config, options.isVisible);
    this.#calls = this.#core.calls;
  }

  /**
   * Creates a client and fetches the routing table from one of the endpoints within `timeoutMs`. Rejects with
   * INVALID_ARGUMENT for invalid options, and with TIMEOUT or UNAVAILABLE if no endpoint returns a table.
   */
  static async connect(options: SeqClientOptions): Promise<SeqClient> {
    const client = SeqClient.lazy(options);
    try {
      const { deps } = client.#core.sets.home;
      await client.#calls.uncounted((scope) => retry(deps, scope, () => ensureTable(deps, scope)));
    } catch (error) {
      await client.close();
      throw error;
    }
    return client;
  }

  /** Creates a client that connects on its first call. Throws INVALID_ARGUMENT for invalid options. */
  static lazy(options: SeqClientOptions): SeqClient {
    return new SeqClient(options);
  }

  /** Returns the counter of a uid, without a call. Throws INVALID_ARGUMENT if the uid is not a uint64. */
  uid(uid: UidLike): Counter {
    return new CounterHandle(this.#core, parseUid(uid));
  }

  /**
   * Returns the counter of a key, without a call. A key is any text of 1 to 512 bytes of UTF-8 and is compared byte by
   * byte; `key('42')` and `uid(42)` are different counters. Keys may share a counter, which causes gaps but never
   * duplicates. Throws INVALID_ARGUMENT for an invalid key. Calls reject with it if the cluster has no key slots.
   */
  key(key: string): Counter {
    return new CounterHandle(this.#core, parseKey(key));
  }

  /** Allocates the uid's next number. It exceeds every number returned for the uid before this call began. */
  next(uid: UidLike, options?: UidCallOptions): Promise<bigint> {
    // An async function would cost a second promise.
    try {
      return this.#calls.one(parseLooseUid(uid), NEXT, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Allocates `count` consecutive numbers (1 to 1,000,000). The range includes `first` and `last`. */
  async nextRange(uid: UidLike, count: number, options?: UidCallOptions): Promise<SeqRange> {
    return this.#calls.one(parseLooseUid(uid), rangeOp(parseCount(count, RANGE_COUNT_MAX)), options);
  }

  /**
   * Allocates one number for each of up to 1,000,000 uids and returns them in input order. A repeated uid gets a
   * different number each time, in no guaranteed order.
   *
   * Items fail individually: the result holds a SeqError for a uid that is outside the cluster's range or that timed
   * out. The whole call rejects only with INVALID_ARGUMENT (too many uids, or one that is not a uint64; nothing was
   * sent), RESOURCE_EXHAUSTED, ABORTED or CLOSED.
   */
  nextMany(uids: readonly UidLike[], options?: CallOptions): Promise<(bigint | SeqError)[]> {
    try {
      return this.#calls.many(parseUids(uids), options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Does for keys what nextMany() does for uids. Rejects with INVALID_ARGUMENT if the cluster has no key slots. */
  async nextManyKeys(keys: readonly string[], options?: CallOptions): Promise<(bigint | SeqError)[]> {
    return this.#calls.many(parseKeys(keys), options);
  }

  /**
   * Does Counter.write() for one transaction that stores a record for each of 1 to 1,000 counters, in two round trips
   * to each owner. `save` gets the numbers in the order of `counters`, and the call resolves with the final ones. A
   * uid or key that is listed twice gets one number. If any number cannot be reserved, `save` does not run and all are
   * freed.
   *
   * With `repeatable`, `save` runs AGAIN with higher numbers for the late counters and the same for the others, so it
   * must upsert by counter and record id. Two transactions may be in a different order in different counters. Rejects
   * with RESOURCE_EXHAUSTED if the client would be writing more than 20,000 counters at once.
   */
  async writeMany(counters: readonly Counter[], save: StoreRecords, options: WriteManyOptions = {}): Promise<bigint[]> {
    const { others = {} } = splitWriteOptions(options);
    parseCallOptions(others, this.#core.config);
    return this.#core.writer.writeMany(targetsOf(counters), save, options);
  }

  /**
   * Runs `work` in a transaction of your database library, and settles the writes of every client in it after the
   * commit: `client.transaction((run) => db.transaction(run), work)`. Resolves with the result of `work`. `begin` may
   * also be a pool of `pg` or `mysql2/promise`. Such a transaction has its own connection, so it is never nested.
   *
   * Before the commit it awaits running writes, and calls `tx.flush()` if that exists. It rolls back with Expired if a
   * number has under a tenth of its time left. Once `work` has failed, its writes reject with ABORTED instead of
   * saving. After a rollback the numbers are freed, and the call rejects with the error of `work`. After a failed
   * COMMIT or ROLLBACK, readers wait for the write timeout, except after SQLSTATE 40001 or 40P01.
   *
   * If the COMMIT itself was late, the call rejects with a LateCommit: do NOT repeat the transaction then. It rejects
   * with INVALID_ARGUMENT if `begin` does not await `run`. Nesting, limits and CLOSED are as in scope().
   */
  async transaction<Tx, Result>(
    begin: Begin<Tx, Result> | PgPool<Tx> | Mysql2Pool<Tx>,
    work: Work<Tx, Result>,
    options: TransactionOptions = {},
  ): Promise<Result> {
    return runTransaction(this.#core, { begin, work }, options);
  }

  /**
   * Only delays the settles of this client: `client.scope(() => db.transaction(work))`. Prefer transaction().
   * `work` must resolve only after the COMMIT, so this is no request middleware. Resolves with the result of `work`.
   *
   * If `work` throws a RolledBack, the numbers are freed and the call rejects with its `cause`. If it throws anything
   * else, the call rejects with that, and readers wait for the write timeout. If the commit was late, the call rejects
   * with a LateCommit: do NOT repeat the transaction then. Rejects with CLOSED before `work` if the client is closed.
   *
   * The writes of a nested scope also wait for the scopes around it. A write that outlives its scope is never settled,
   * and warns. A write beyond 10,000 reservations, nested scopes included, rejects with RESOURCE_EXHAUSTED.
   */
  async scope<Result>(
    work: (scope: Scope) => Result | PromiseLike<Result>,
    options: ScopeOptions = {},
  ): Promise<Result> {
    return runScope(this.#core, work, options);
  }

  /**
   * The first step of writeMany(): reserves a number for every counter, or for none. End each with Counter.settle().
   */
  async reserveMany(counters: readonly Counter[], options: CallOptions = {}): Promise<Reservations> {
    parseCallOptions(options, this.#core.config);
    const targets = targetsOf(counters);
    for (const target of targets) this.#core.writer.checkSpelling(target);
    return this.#core.writer.reserveMany(targets, options);
  }

  /**
   * Returns a feed, which sends devices the rows of your table in pages and misses none. Create one for each table and
   * share it, because it limits the queries of all its devices. Throws INVALID_ARGUMENT for invalid options.
   *
   *   const inboxes = client.feed({ read: (inbox, after, limit) => selectMessages(inbox, after, limit) });
   *   const { rows, resume, more } = await inboxes.sync('ada', savedResume);
   */
  feed<Row, Id extends FeedId = string>(options: FeedOptions<Row, Id>): Feed<Row, Id> {
    return new TableFeed(this.#core, options);
  }

  /**
   * Follows many counters, as Counter.follow() does one, on one stream per AllocSvr. Counters can be added and deleted
   * at any time. Throws INVALID_ARGUMENT, CLOSED, or RESOURCE_EXHAUSTED above 100,000 counters per client.
   * A cursor above its counter fails with OUT_OF_RANGE: see `onError` and `onCursorAhead`.
   *
   *   const watch = client.watch([{ counter: client.key('inbox/ada'), after: 0n }]);
   *   for await (const { counter, after, upTo } of watch) await push(counter.key, after, upTo);
   */
  watch(counters: Cursors, options: WatchOptions & { readonly early: true }): Watch<EarlyRange>;
  watch(counters?: Cursors, options?: WatchOptions): Watch;
  watch(counters: Cursors = [], options: WatchOptions = {}): Watch {
    if (this.#core.isClosed) throw closedError();
    return this.#core.reader.watch(counters, targetOf, options);
  }

  /**
   * Does Counter.stability() for 1 to 1,000 counters, and answers all of them in input order as soon as one has news or
   * fails. Items fail individually. The whole call rejects only with INVALID_ARGUMENT, ABORTED or CLOSED.
   */
  async stabilityMany(
    queries: readonly StabilityQuery[],
    options: CallOptions & { readonly waitMs?: number | undefined } = {},
  ): Promise<(Stability | SeqError)[]> {
    checkStabilityQueries(queries, options);
    const wait = parseStableOptions(options, 0n);
    parseCallOptions(wait.others, this.#core.config);
    const parsed = queries.map(({ counter, after = 0n, token }) => ({
      ...parseStableOptions({ after, token }, 0n),
      target: targetOf(counter),
    }));
    const answers = await this.#core.reader.stabilityMany(parsed, wait);
    return answers.map((answer) => (answer instanceof SeqError ? answer : stabilityOf(answer)));
  }

  /** Returns the last number allocated for the uid, without allocating one. */
  async current(uid: UidLike, options?: UidCallOptions): Promise<CurrentSeq> {
    return this.#calls.one(parseLooseUid(uid), CURRENT, options);
  }

  /**
   * Advances the uid's counter to at least `to` and returns its value; the next number will be larger. The call is
   * idempotent. Rejects with INVALID_ARGUMENT if `to` is outside [1, 2^63-1] or further above the counter than the
   * owner's `limits.advanceMax`, by default 2^40.
   */
  async advance(uid: UidLike, to: bigint, options?: AdvanceOptions): Promise<bigint> {
    return advance(this.#calls, parseUid(uid), to, options);
  }

  /**
   * Looks up the uid's owner in the cached routing table. Returns `undefined` if there is no table or no owner. This is
   * meant for tools, since calls are routed automatically. Throws INVALID_ARGUMENT if the uid is malformed or outside
   * the set.
   */
  owner(uid: UidLike): { readonly id: string; readonly address: string; readonly epoch: number } | undefined {
    const parsed = parseUid(uid);
    const owner = (this.#core.sets.find(parsed) ?? this.#core.sets.home).cache.ownerOf(parsed);
    return owner?.alloc === undefined
      ? undefined
      : { id: owner.alloc.id, address: owner.alloc.address, epoch: owner.epoch };
  }

  /** Returns what the client knows about its cluster, without a call. */
  status(): SeqClientStatus {
    const { home, map, all } = this.#core.sets;
    const { table, version } = home.cache;
    return {
      isClosed: this.#core.isClosed,
      endpoints: this.#core.config.endpoints,
      routingVersion: isSame(version, NO_VERSION) ? undefined : version,
      uids: table === undefined ? undefined : { first: table.geometry.firstUid, last: table.geometry.lastUid },
      allocs: all.flatMap((connection) =>
        (connection.cache.table?.allocs ?? []).map(({ id, address, zone }) => ({
          id,
          address,
          zone,
          isFailing: connection.health.isFailing(address),
        })),
      ),
      sets: map.sets.map(({ name, firstUid, lastUid }) => ({ name, uids: { first: firstUid, last: lastUid } })),
      inFlightCount: this.#calls.inFlightCount,
    };
  }

  /** Returns this client's metrics as plain numbers for the application to export. */
  metrics(): SeqClientMetrics {
    return this.#core.metrics();
  }

  /**
   * Counts unfinished work by kind, for tests and for finding leaks. All counts drop to 0 shortly after the last call
   * returns, even after errors. The kinds may change between versions.
   */
  get underWay(): Readonly<Record<string, number>> {
    return this.#core.underWay;
  }

  /**
   * Subscribes to an event and returns a function that unsubscribes. The handler runs in its own microtask, so an error
   * that it throws is uncaught.
   */
  on<Name extends SeqClientEventName>(name: Name, handle: (event: SeqClientEvents[Name]) => void): () => void {
    return this.#core.events.on(name, handle);
  }

  /**
   * Replaces the certificates for new connections without interrupting calls. Throws INVALID_ARGUMENT and changes
   * nothing if they would be invalid as the `tls` option.
   */
  replaceTls(tls: ClientTls): void {
    replaceTls(this.#core.config, tls);
  }

  /**
   * Rejects all calls in flight with CLOSED, ends all follows and watches, and aborts the signal of each running
   * `save`. It then waits up to 5 s for those writes and for scopes that hold numbers, settles those that finish, so
   * that no reader stalls, and closes the connections. A running transaction cannot write any more, so call it after
   * your requests have ended. Idempotent.
   */
  close(): Promise<void> {
    return this.#core.close();
  }

  /** Calls close(), for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
