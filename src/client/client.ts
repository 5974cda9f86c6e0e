import { Canceller } from '../base/cancellation.js';
import { SeqError } from '../base/errors.js';
import { sumUnderWay, type UnderWay } from '../base/under-way.js';
import { parseCount, parseSeq, parseUid } from '../model/ids.js';
import { parseKey } from '../model/keys.js';
import type { RoutingTable } from '../model/routing.js';
import { isSame, NO_VERSION, type Version } from '../model/version.js';
import { RANGE_COUNT_MAX } from '../rpc/limits.js';
import { type Counter, type CounterHost, CounterHandle, targetOf, Writer } from './counter.js';
import { asOneSentence, busyError, closedError, StartupWarning } from './errors.js';
import { Emitter, type SeqClientEventName, type SeqClientEvents } from './events.js';
import { type FastCalls, FastPath } from './fast-path.js';
import { type CallMethod, ClientStats, methodOf, type SeqClientMetrics } from './metrics.js';
import { callMany, pushTo } from './next-many.js';
import {
  type CallOptions,
  CALLS_IN_FLIGHT_MAX,
  type ClientConfig,
  type ClientTls,
  parseCallOptions,
  parseClientOptions,
  parseKeys,
  parseUids,
  type SeqLike,
  replaceTls,
  type SeqClientOptions,
  takeFloor,
  type UidCallOptions,
} from './options.js';
import { OrderChecker } from './order-checker.js';
import { Reader, type Watch as WatchOf, type WatchOptions as WatchOptionsOf } from './reader.js';
import { callOwner, CallScope, ensureTable, retry } from './retry.js';
import { type SetConnection, SetConnections } from './routing/set.js';
import type { Target } from './routing/table.js';
import { CallTrace } from './tracing.js';
import type { CurrentSeq, SeqRange } from './transport/attempt.js';
import { type Operation, repeatOf } from './transport/operations.js';
import { Subscriptions } from './transport/watch.js';

export type { Clock } from '../base/clock.js';
export { type ErrorCode, SeqError, type SeqErrorOptions } from '../base/errors.js';
export type { Random } from '../base/random.js';
export type { Version } from '../model/version.js';
export type { Counter, Reservation, SettleOutcome, StoreRecord } from './counter.js';
export type { StableRange } from './reader.js';
export type { CurrentSeq, SeqRange, Stability } from './transport/attempt.js';
export type { Given, MonotonicityViolation } from './order-checker.js';
export type { SeqClientEventName, SeqClientEvents } from './events.js';
export type { CallMethod, SeqClientMetrics } from './metrics.js';
export type {
  CallOptions,
  ClientTls,
  FollowOptions,
  ReserveOptions,
  RetryOptions,
  SeqClientOptions,
  SeqLike,
  SettleOptions,
  StableOptions,
  UidCallOptions,
} from './options.js';

/** Follows many counters at once; see SeqClient.watch(). */
export type Watch = WatchOf<Counter>;
export type WatchOptions = WatchOptionsOf<Counter>;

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
  readonly allocs: readonly { readonly id: string; readonly address: string; readonly zone: string; readonly isFailing: boolean }[];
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
 * RESOURCE_EXHAUSTED, PROTOCOL or CLOSED (see docs/errors.md). Retrying is always safe. If `maybeAllocated` is true, a
 * number may have been allocated and lost, which causes a gap but never a duplicate.
 */
export class SeqClient {
  readonly #config: ClientConfig;
  readonly #events = new Emitter<SeqClientEvents>();
  readonly #sets: SetConnections;
  readonly #warning: StartupWarning;
  readonly #stats = new ClientStats();
  readonly #scopes = new Set<CallScope>();
  /** `undefined` if every call of this client is STRICT. */
  readonly #fastPath: FastCalls | undefined;
  /** `undefined` if tracing is disabled. */
  readonly #trace = CallTrace.find();
  readonly #closing = new Canceller();
  readonly #subscriptions: Subscriptions;
  readonly #counterHost: CounterHost;
  /** Calls in flight on the fast path. */
  #fastCount = 0;
  #isClosed = false;

  private constructor(config: ClientConfig) {
    this.#config = config;
    this.#warning = new StartupWarning(config.clock, config.onWarning);
    const events = {
      onTable: ({ version }: RoutingTable, previous: Version) => {
        this.#warning.cancel();
        this.#subscriptions.onTable();
        this.#events.emit('route', { version, previous });
      },
      onEndpoint: (address: string, error: SeqError | undefined) => {
        if (error !== undefined) this.#warning.onFailure(error);
        this.#events.emit('endpoint', { address, state: error === undefined ? 'answering' : 'failing', error });
      },
    };
    this.#sets = new SetConnections(config, events, { stats: this.#stats, orderChecker: this.#createOrderChecker(config.auditedUids) });
    const fast = this.#createFastPath();
    if (!config.strict) this.#fastPath = this.#trace === undefined ? fast : this.#trace.untraced(fast);
    this.#subscriptions = new Subscriptions(this.#sets, config);
    this.#counterHost = this.#createCounterHost();
  }

  /**
   * Creates a client and fetches the routing table from one of the endpoints within `timeoutMs`. Rejects with
   * INVALID_ARGUMENT for invalid options, and with TIMEOUT or UNAVAILABLE if no endpoint returns a table.
   */
  static async connect(options: SeqClientOptions): Promise<SeqClient> {
    const client = SeqClient.lazy(options);
    try {
      const { deps } = client.#sets.home;
      await client.#scoped(undefined, (scope) => retry(deps, scope, () => ensureTable(deps, scope)));
    } catch (error) {
      await client.close();
      throw client.#forCaller(error);
    }
    return client;
  }

  /** Creates a client that connects on its first call. Throws INVALID_ARGUMENT for invalid options. */
  static lazy(options: SeqClientOptions): SeqClient {
    return new SeqClient(parseClientOptions(options));
  }

  /** Returns the counter of a uid, without a call. Throws INVALID_ARGUMENT if the uid is not a uint64. */
  uid(uid: UidLike): Counter {
    return new CounterHandle(this.#counterHost, parseUid(uid));
  }

  /**
   * Returns the counter of a key, without a call. A key is any text of 1 to 512 bytes of UTF-8 and is compared byte by
   * byte; `key('42')` and `uid(42)` are different counters. Keys may share a counter, which causes gaps but never
   * duplicates. Throws INVALID_ARGUMENT for an invalid key. Calls reject with it if the cluster has no key slots.
   */
  key(key: string): Counter {
    return new CounterHandle(this.#counterHost, parseKey(key));
  }

  /** Allocates the uid's next number. It exceeds every number returned for the uid before this call began. */
  next(uid: UidLike, options?: UidCallOptions): Promise<bigint> {
    return (options === undefined ? this.#fastPath?.next(uid) : undefined) ?? this.#nextSlow(uid, options);
  }

  /** Allocates `count` consecutive numbers (1 to 1,000,000). The range includes `first` and `last`. */
  async nextRange(uid: UidLike, count: number, options?: UidCallOptions): Promise<SeqRange> {
    return this.#allocateRange('nextRange', { target: parseUid(uid), count: parseCount(count, RANGE_COUNT_MAX) }, options);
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
    return (options === undefined ? this.#fastPath?.nextMany(uids) : undefined) ?? this.#nextManySlow(uids, options);
  }

  /** Does for keys what nextMany() does for uids. Rejects with INVALID_ARGUMENT if the cluster has no key slots. */
  async nextManyKeys(keys: readonly string[], options?: CallOptions): Promise<(bigint | SeqError)[]> {
    const parsed = parseKeys(keys);
    const [first] = parsed;
    if (first === undefined) return [];
    return this.#call({ method: 'nextMany', options }, async (scope, strict) => {
      const connection = await this.#connectionOrError(first, scope);
      if (!(connection instanceof SeqError)) return callSet(connection, parsed, scope, strict);
      if (connection.code === 'INVALID_ARGUMENT') throw connection;
      return parsed.map(() => connection);
    });
  }

  /**
   * Follows many counters, as Counter.follow() does one, on one stream per AllocSvr. Counters can be added and deleted
   * at any time. Throws INVALID_ARGUMENT, CLOSED, or RESOURCE_EXHAUSTED above 100,000 counters per client.
   *
   *   const watch = client.watch([{ counter: client.key('inbox/ada'), after: 0n }]);
   *   for await (const { counter, after, upTo } of watch) await push(counter.key, after, upTo);
   */
  watch(counters: Iterable<{ readonly counter: Counter; readonly after: SeqLike }> = [], options: WatchOptions = {}): Watch {
    if (this.#isClosed) throw closedError();
    return this.#counterHost.reader.watch(counters, targetOf, options);
  }

  /** Returns the last number allocated for the uid, without allocating one. */
  async current(uid: UidLike, options?: UidCallOptions): Promise<CurrentSeq> {
    return this.#current(parseUid(uid), options);
  }

  /**
   * Advances the uid's counter to at least `to` and returns its value; the next number will be larger. The call is
   * idempotent. Rejects with INVALID_ARGUMENT if `to` is outside [1, 2^63-1] or more than 2^40 above the counter.
   */
  async advance(uid: UidLike, to: bigint, options?: CallOptions): Promise<bigint> {
    return this.#advance(parseUid(uid), to, options);
  }

  /**
   * Looks up the uid's owner in the cached routing table. Returns `undefined` if there is no table or no owner. This is
   * meant for tools, since calls are routed automatically. Throws INVALID_ARGUMENT if the uid is malformed or outside
   * the set.
   */
  owner(uid: UidLike): { readonly id: string; readonly address: string; readonly epoch: number } | undefined {
    const parsed = parseUid(uid);
    const owner = (this.#sets.find(parsed) ?? this.#sets.home).cache.ownerOf(parsed);
    return owner?.alloc === undefined ? undefined : { id: owner.alloc.id, address: owner.alloc.address, epoch: owner.epoch };
  }

  status(): SeqClientStatus {
    const { home, map, all } = this.#sets;
    const { table, version } = home.cache;
    return {
      isClosed: this.#isClosed,
      endpoints: this.#config.endpoints,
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
      inFlightCount: this.#inFlightCount,
    };
  }

  /** Returns this client's metrics as plain numbers for the application to export. */
  metrics(): SeqClientMetrics {
    const { all } = this.#sets;
    return {
      ...this.#stats.read(),
      routeRefreshes: all.reduce((sum, { refreshCount }) => sum + refreshCount, 0),
      endpoints: all.flatMap((connection) =>
        connection.cache.addresses().map((address) => ({ address, isUp: !connection.health.isFailing(address) })),
      ),
      inFlight: this.#inFlightCount,
    };
  }

  /**
   * Counts unfinished work by kind, for tests and for finding leaks. All counts drop to 0 shortly after the last call
   * returns, even after errors. The kinds may change between versions.
   */
  get underWay(): Readonly<Record<string, number>> {
    return sumUnderWay([
      { calls: this.#inFlightCount },
      this.#subscriptions.underWay,
      this.#counterHost.writer.underWay,
      ...this.#sets.all.map((connection): UnderWay => connection.underWay),
    ]);
  }

  /**
   * Subscribes to an event and returns a function that unsubscribes. The handler runs in its own microtask, so an error
   * that it throws is uncaught.
   */
  on<Name extends SeqClientEventName>(name: Name, handle: (event: SeqClientEvents[Name]) => void): () => void {
    return this.#events.on(name, handle);
  }

  /**
   * Replaces the certificates for new connections without interrupting calls. Throws INVALID_ARGUMENT and changes
   * nothing if they would be invalid as the `tls` option.
   */
  replaceTls(tls: ClientTls): void {
    replaceTls(this.#config, tls);
  }

  /** Rejects all calls in flight with CLOSED, ends all follows and watches, and closes the connections. Idempotent. */
  close(): Promise<void> {
    if (this.#isClosed) return Promise.resolve();
    this.#isClosed = true;
    this.#events.emit('closed', { callsCutCount: this.#inFlightCount });
    for (const scope of this.#scopes) scope.stop(closedError());
    this.#warning.cancel();
    this.#closing.abort(closedError());
    this.#subscriptions.close();
    this.#sets.close();
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #createOrderChecker(uidCount: number): OrderChecker | undefined {
    if (uidCount === 0) return undefined;
    return new OrderChecker({
      uidCount,
      onViolation: (violation) => {
        this.#stats.violationCount += 1;
        this.#events.emit('monotonicityViolation', violation);
      },
    });
  }

  #createCounterHost(): CounterHost {
    const { clock, random } = this.#config;
    const closing = this.#closing;
    const run: CounterHost['run'] = (target, operation, options) =>
      (options === undefined ? this.#fastPath?.run(target, operation) : undefined) ?? this.#runSlow(target, operation, options);
    const ask = (target: Target, options: CallOptions) =>
      this.#callOne({ method: 'current', target, options }, ({ attempts }, address, scope, strict) =>
        attempts.stability(address, { target, strict }, scope),
      );
    return {
      run,
      nextRange: async (target, count, options) => this.#allocateRange('nextRange', { target, count: parseCount(count, RANGE_COUNT_MAX) }, options),
      current: (target, options) => this.#current(target, options),
      advance: (target, to, options) => this.#advance(target, to, options),
      writer: new Writer({ clock, random, closing, run, termsOf: (target) => this.#sets.find(target)?.cache.table ?? {} }),
      reader: new Reader({ clock, closing, ask, subscriptions: this.#subscriptions }),
    };
  }

  #createFastPath(): FastPath {
    const { home } = this.#sets;
    return new FastPath({
      timeoutMs: this.#config.timeoutMs,
      home,
      isAtHome: (key) => this.#sets.find(key) === home,
      begin: () => this.#beginFast(home),
      end: () => {
        this.#fastCount -= 1;
        home.calls.release();
      },
      answered: (method, startedMs) => this.#stats.answered(method, startedMs),
      retryNext: (uid, startedMs, error) =>
        this.#resume({ method: 'next', startedMs, error }, (scope) =>
          callOwner(home.deps, scope, parseUid(uid), (address) => this.#nextAt(home, address, uid, scope), error),
        ),
      retry: (target, operation, startedMs, error) =>
        this.#resume({ method: methodOf(operation), startedMs, error }, (scope) =>
          callOwner(home.deps, scope, target, (address) => home.attempts.run(address, { target }, repeatOf(operation), scope), error),
        ),
      retryNextMany: (uids, startedMs, items) =>
        this.#resume(
          { method: 'nextMany', startedMs, error: items.find((item) => SeqError.is(item) && !item.definite) as SeqError | undefined },
          (scope) => {
            const send = (address: string, chunk: readonly Target[]) => home.attempts.nextMany(address, chunk, scope);
            return callMany(home.deps, scope, uids.map(parseUid), send, items);
          },
        ),
    });
  }

  #beginFast(connection: SetConnection): boolean {
    if (this.#isClosed || this.#inFlightCount >= CALLS_IN_FLIGHT_MAX || !connection.calls.tryAcquire()) return false;
    this.#fastCount += 1;
    return true;
  }

  async #nextAt(connection: SetConnection, address: string, uid: bigint, scope: CallScope): Promise<bigint> {
    const { first } = await connection.attempts.next(address, { target: parseUid(uid), count: 1 }, scope);
    return first;
  }

  /** Continues a call on the slow path after its first attempt failed on the fast path. */
  #resume<Value>(
    { method, startedMs, error }: { readonly method: CallMethod; readonly startedMs: number; readonly error: SeqError | undefined },
    run: (scope: CallScope) => Promise<Value>,
  ): Promise<Value> {
    if (this.#isClosed) return Promise.reject(closedError().with({ definite: error?.definite ?? true }));
    const spentMs = this.#config.clock.nowMs() - startedMs;
    return this.#call({ method, spentMs }, (scope) => this.#sets.home.withinLimit(() => run(scope)));
  }

  get #inFlightCount(): number {
    return this.#scopes.size + this.#fastCount;
  }

  async #nextSlow(uid: UidLike, options: UidCallOptions | undefined): Promise<bigint> {
    const { first } = await this.#allocateRange('next', { target: parseUid(uid), count: 1 }, options);
    return first;
  }

  async #nextManySlow(uids: readonly UidLike[], options: CallOptions | undefined): Promise<(bigint | SeqError)[]> {
    const parsed = parseUids(uids);
    if (parsed.length === 0) return [];
    return this.#call({ method: 'nextMany', options }, (scope, strict) => this.#callMany(parsed, scope, strict));
  }

  async #allocateRange(
    method: CallMethod,
    { target, count }: { readonly target: Target; readonly count: number },
    options: UidCallOptions | undefined,
  ): Promise<SeqRange> {
    const { floor, others } = takeFloor(options);
    return this.#callOne({ method, target, options: others }, ({ attempts }, address, scope, strict) =>
      attempts.next(address, { target, count, floor, strict }, scope),
    );
  }

  async #current(target: Target, options: UidCallOptions | undefined): Promise<CurrentSeq> {
    const { floor, others } = takeFloor(options);
    return this.#callOne({ method: 'current', target, options: others }, ({ attempts }, address, scope, strict) =>
      attempts.current(address, { target, floor, strict }, scope),
    );
  }

  async #advance(target: Target, to: bigint, options: CallOptions | undefined): Promise<bigint> {
    const request = { target, to: parseSeq(to) };
    return this.#callOne({ method: 'advance', target, options }, ({ attempts }, address, scope) => attempts.advance(address, request, scope));
  }

  async #runSlow<Value>(target: Target, operation: Operation<Value>, options: UidCallOptions | undefined): Promise<Value> {
    const { floor, others } = takeFloor(options);
    let attemptCount = 0;
    return this.#callOne({ method: methodOf(operation), target, options: others }, ({ attempts }, address, scope, strict) =>
      attempts.run(address, { target, floor, strict }, attemptCount++ === 0 ? operation : repeatOf(operation), scope),
    );
  }

  /** Routes a call for one counter to its set, and within the set to its owner. */
  #callOne<Value>(
    call: Call & { readonly target: Target },
    send: (connection: SetConnection, address: string, scope: CallScope, strict: boolean) => Promise<Value>,
  ): Promise<Value> {
    const { target } = call;
    return this.#call(call, async (scope, strict) => {
      const connection = this.#sets.find(target) ?? (await this.#sets.connectionFor(target, scope));
      return connection.withinLimit(() => callOwner(connection.deps, scope, target, (address) => send(connection, address, scope, strict)));
    });
  }

  /** Calls each set independently, so that an unavailable set affects only its own uids. */
  async #callMany(uids: readonly Target[], scope: CallScope, strict: boolean): Promise<(bigint | SeqError)[]> {
    const results: (bigint | SeqError)[] = [];
    const indexesBySet = new Map<SetConnection, number[]>();
    for (const [index, uid] of uids.entries()) {
      const connection = this.#sets.find(uid) ?? (await this.#connectionOrError(uid, scope));
      if (connection instanceof SeqError) results[index] = connection;
      else pushTo(indexesBySet, connection, index);
    }
    await Promise.all(
      [...indexesBySet].map(async ([connection, indexes]) => {
        const setUids = indexes.map((index) => uids[index] as Target);
        const items = await callSet(connection, setUids, scope, strict);
        for (const [at, index] of indexes.entries()) results[index] = items[at] as bigint | SeqError;
      }),
    );
    return results;
  }

  /** Returns an error that affects only this counter, and throws one that ends the whole call. */
  async #connectionOrError(target: Target, scope: CallScope): Promise<SetConnection | SeqError> {
    try {
      return await this.#sets.connectionFor(target, scope);
    } catch (error) {
      if (!(error instanceof SeqError) || error.code === 'ABORTED' || error.code === 'CLOSED') throw error;
      return error;
    }
  }

  /** Runs a call on the slow path, with metrics and tracing. */
  async #call<Value>({ method, target, options, spentMs = 0 }: Call, run: (scope: CallScope, strict: boolean) => Promise<Value>): Promise<Value> {
    const { clock } = this.#config;
    const startedMs = clock.nowMs() - spentMs;
    const counts = this.#stats.of(method);
    try {
      const work = (): Promise<Value> => this.#scoped(options, run, spentMs);
      const value = await (this.#trace === undefined ? work() : this.#trace.during(method, target, work));
      counts.answered(clock.nowMs() - startedMs);
      return value;
    } catch (error) {
      if (error instanceof SeqError) counts.failed(error.code, clock.nowMs() - startedMs);
      throw this.#forCaller(error);
    }
  }

  #forCaller(error: unknown): unknown {
    const isUnreachable = SeqError.is(error) && (error.code === 'TIMEOUT' || error.code === 'UNAVAILABLE');
    return isUnreachable && this.#sets.home.cache.table === undefined ? asOneSentence(error) : error;
  }

  async #scoped<Value>(options: CallOptions | undefined, run: (scope: CallScope, strict: boolean) => Promise<Value>, spentMs = 0): Promise<Value> {
    const { timeoutMs, signal, strict } = parseCallOptions(options, this.#config);
    if (this.#isClosed) throw closedError();
    if (this.#inFlightCount >= CALLS_IN_FLIGHT_MAX) {
      throw busyError(`${CALLS_IN_FLIGHT_MAX} calls of this client are in flight already`);
    }
    const scope = new CallScope({ clock: this.#config.clock, timeoutMs, signal, spentMs });
    this.#scopes.add(scope);
    try {
      return await run(scope, strict);
    } finally {
      this.#scopes.delete(scope);
      scope.end();
    }
  }
}

/** Allocates one number for each of many counters of one set. */
function callSet(connection: SetConnection, targets: readonly Target[], scope: CallScope, strict: boolean): Promise<(bigint | SeqError)[]> {
  const { deps, attempts } = connection;
  return connection.withinLimit(() => callMany(deps, scope, targets, (address, chunk) => attempts.nextMany(address, chunk, scope, strict)));
}

interface Call {
  readonly method: CallMethod;
  readonly options?: CallOptions | undefined;
  /** Absent for `nextMany`. */
  readonly target?: Target;
  /** The part of the timeout that the fast path has already used. */
  readonly spentMs?: number;
}
