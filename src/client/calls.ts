import { refusalOf, SeqError } from '../base/errors.ts';
import { RoomClaim } from '../base/room-claim.ts';
import { parseUid, toSeq } from '../model/ids.ts';
import { type Current, isFloorRefusal } from '../model/operation.ts';
import { asOneSentence, busyError, closedError } from './errors.ts';
import type { CallMethod, ClientStats } from './metrics.ts';
import { callMany, pushTo, type SendMany } from './next-many.ts';
import {
  type CallOptions,
  CALLS_IN_FLIGHT_MAX,
  type CallTerms,
  type ClientConfig,
  type LooseTarget,
  parseCallOptions,
  parseUidCallOptions,
  SET_CALLS_IN_FLIGHT_MAX,
  SET_CALLS_WAITING_MAX,
  type UidCallOptions,
  type WaitListener,
} from './options.ts';
import { ReaderShare } from './reading/reader-share.ts';
import { FinalRefusal } from './retry-policy.ts';
import { type CallDependencies, callOwner, CallScope } from './retry.ts';
import type { SetConnection, SetConnections } from './routing/set.ts';
import type { Target } from './routing/table.ts';
import { CallTrace } from './tracing.ts';
import { type FrameOp, NEXT, repeatOf } from './transport/operations.ts';
import { ClientBatch, type Items, type RequestListener, SingleRequest } from './transport/request.ts';

/** A call that runs in a CallScope. */
interface ClientCall {
  readonly method: CallMethod;
  readonly terms: CallTerms;
  /** Absent for `nextMany`. */
  readonly target?: Target;
  /** When the first attempt began. Absent if none has been made. */
  readonly startedMs?: number;
}

/**
 * Runs the calls of one client. If the owner is known, a call is just its request, whatever its options. It gets a
 * CallScope only when it must wait for a routing table, retry, or be traced.
 *
 * Counters must be validated by the caller. The methods never throw; they reject.
 */
export class Calls {
  readonly #config: ClientConfig;
  readonly #sets: SetConnections;
  readonly #stats: ClientStats;
  /** The terms of a call without options. */
  readonly #defaults: CallTerms;
  readonly #inFlightMax: number;
  readonly #homeListener: RequestListener;
  /** `undefined` if tracing is disabled. */
  readonly #trace = CallTrace.find();
  readonly #scopes = new Set<CallScope>();
  readonly #readerShares = new Map<SetConnection, ReaderShare>();
  /** Calls in flight that have no scope. */
  #unscopedCount = 0;
  #waitingCount = 0;
  #isClosed = false;

  constructor(config: ClientConfig, sets: SetConnections, stats: ClientStats) {
    this.#config = config;
    this.#sets = sets;
    this.#stats = stats;
    this.#defaults = parseCallOptions({}, config);
    this.#inFlightMax = config.isShared ? Number.POSITIVE_INFINITY : CALLS_IN_FLIGHT_MAX;
    this.#homeListener = this.#listenerOf(sets.home);
  }

  get inFlightCount(): number {
    return this.#scopes.size + this.#unscopedCount;
  }

  /** Calls in flight that wait for an unavailable owner. */
  get waitingCount(): number {
    return this.#waitingCount;
  }

  get #isFull(): boolean {
    return this.inFlightCount - this.#waitingCount >= this.#inFlightMax;
  }

  /** Runs one operation on one counter. */
  one<Value>(target: LooseTarget, op: FrameOp<Value>, options: UidCallOptions | undefined): Promise<Value> {
    try {
      return this.send(target, op, options === undefined ? this.#defaults : this.termsOf(op.method, options));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Returns a view whose calls report their waits for an unavailable owner. */
  reportingTo(onWait: WaitListener): Pick<Calls, 'one' | 'termsOf'> {
    return {
      one: async (target, op, options = {}) => this.send(target, op, { ...this.termsOf(op.method, options), onWait }),
      termsOf: (method, options) => this.termsOf(method, options),
    };
  }

  /** Validates the options of a call for one counter. Throws INVALID_ARGUMENT, and counts that as a failed call. */
  termsOf(method: CallMethod, options: UidCallOptions): CallTerms {
    try {
      return parseUidCallOptions(options, this.#defaults);
    } catch (error) {
      throw this.#failed(method, error, 0);
    }
  }

  /** Does termsOf() for a call that takes no floor. */
  parse(method: CallMethod, options: CallOptions | undefined): CallTerms {
    try {
      return options === undefined ? this.#defaults : parseCallOptions(options, this.#defaults);
    } catch (error) {
      throw this.#failed(method, error, 0);
    }
  }

  /** Does one() with terms that are valid. */
  send<Value>(target: LooseTarget, op: FrameOp<Value>, terms: CallTerms): Promise<Value> {
    // Trying the home set first spares most uids the conversion to a bigint.
    const sent = typeof target === 'string' ? undefined : this.#trySend(this.#sets.home, target, op, terms);
    return (
      sent ??
      this.#trySend(this.#sets.find(exact(target)), target, op, terms) ??
      this.#retryOne(exact(target), op, { terms })
    );
  }

  /** Does send() for a reader's question, which may have to queue. A gateway has budgets for its callers instead. */
  ask<Value>(target: Target, op: FrameOp<Value>, terms: CallTerms): Promise<Value> {
    if (this.#config.isShared || this.#isClosed) return this.send(target, op, terms);
    const share = this.#readerShareOf(this.#sets.find(target) ?? this.#sets.home);
    if (share.tryEnter()) {
      const answer = this.send(target, op, terms);
      // Unlike finally(), this adds no promises to the caller's path.
      answer.then(share.leave, share.leave);
      return answer;
    }
    const { clock } = this.#config;
    const startedMs = clock.nowMs();
    return share.enter(terms).then(
      (timeoutMs) => this.send(target, op, { ...terms, timeoutMs }).finally(share.leave),
      (error: unknown) => Promise.reject(this.#failed(op.method, error, clock.nowMs() - startedMs)),
    );
  }

  /** Allocates one number for each counter. The counters are all uids or all keys. */
  many(targets: readonly LooseTarget[], options: CallOptions | undefined): Promise<Items> {
    return new Promise((resolve) => {
      if (targets.length === 0) return resolve([]);
      const terms = this.parse('nextMany', options);
      const isSent = this.#trySendMany(targets, terms, (items, { hasErrors, connection, startedMs }) => {
        const rest = (all: readonly Target[], scope: CallScope) => this.#callSet(connection, all, scope, terms, items);
        if (hasErrors) return resolve(this.#callMany(targets, { terms, startedMs }, rest));
        this.#stats.answered('nextMany', startedMs);
        resolve(items);
      });
      if (!isSent) resolve(this.#callMany(targets, { terms }, (all, scope) => this.#callSets(all, scope, terms)));
    });
  }

  /** Makes a `next` call for each of 1 to 1,000 keys. The calls share their first attempt and one promise. */
  each(keys: readonly string[], terms: CallTerms): Promise<Items> {
    return new Promise((resolve) => {
      const isSent = this.#trySendMany(keys, terms, (items, { hasErrors, startedMs }) => {
        for (const item of items) if (typeof item === 'bigint') this.#stats.answered('next', startedMs);
        const finish = async (item: Items[number], at: number): Promise<Items[number]> =>
          typeof item === 'bigint'
            ? item
            : this.#retryOne(keys[at] ?? '', NEXT, { terms, startedMs }, item).then(toSeq, refusalOf);
        resolve(hasErrors ? Promise.all(items.map(finish)) : items);
      });
      if (!isSent) resolve(Promise.all(keys.map((key) => this.send(key, NEXT, terms).then(toSeq, refusalOf))));
    });
  }

  /** Advances a counter. Frames do not carry this operation, so each attempt is a unary call. */
  advance(target: Target, to: bigint, terms: CallTerms): Promise<Current> {
    const { requestedBy } = terms;
    return this.#callOwner({ method: 'advance', target, terms }, ({ attempts }, address, scope) =>
      attempts.advance(address, { target, to, requestedBy }, scope),
    );
  }

  /** Runs work that is not counted as a call, within the client's timeout. */
  async uncounted(run: (scope: CallScope) => Promise<void>): Promise<void> {
    try {
      await this.#inScope({ terms: this.#defaults }, run);
    } catch (error) {
      throw this.#forCaller(error);
    }
  }

  /** Stops the calls that have a scope. The others fail when their streams are closed. */
  close(): void {
    this.#isClosed = true;
    for (const scope of this.#scopes) scope.stop(closedError());
    for (const share of this.#readerShares.values()) share.close();
  }

  #readerShareOf(connection: SetConnection): ReaderShare {
    return this.#readerShares.getOrInsertComputed(
      connection,
      () => new ReaderShare(this.#config.clock, () => this.#readerShares.size),
    );
  }

  /** Sends the first attempt of a call. Returns `undefined` if the call needs a scope. */
  #trySend<Value>(
    connection: SetConnection | undefined,
    target: LooseTarget,
    op: FrameOp<Value>,
    terms: CallTerms,
  ): Promise<Value> | undefined {
    if (connection === undefined) return undefined;
    const request = new SingleRequest(connection.cache, target, op, terms);
    const stream = connection.attempts.ownerStream(request);
    if (stream === undefined || stream.isSilent || !this.#tryBegin(connection, terms)) return undefined;
    return request.sendOn(stream, connection === this.#sets.home ? this.#homeListener : this.#listenerOf(connection));
  }

  /** Sends the first attempt of a batch. Returns false if the call needs a scope. */
  #trySendMany(
    targets: readonly LooseTarget[],
    terms: CallTerms,
    onItems: (items: Items, attempt: { hasErrors: boolean; connection: SetConnection; startedMs: number }) => void,
  ): boolean {
    const connection = this.#sets.find(exact(targets[0] ?? 0));
    if (connection === undefined) return false;
    const startedMs = this.#config.clock.nowMs();
    const batch = new ClientBatch(connection.cache, targets, (items, hasErrors) => {
      this.#end(connection);
      onItems(items, { hasErrors, connection, startedMs });
    });
    if (!batch.hasOwners || connection.attempts.hasSilentOwner(batch, terms) || !this.#tryBegin(connection, terms))
      return false;
    connection.attempts.sendToOwners(batch, terms);
    return true;
  }

  #listenerOf(connection: SetConnection): RequestListener {
    return {
      answered: ({ op, terms, deadlineMs }) => {
        this.#end(connection);
        this.#stats.answered(op.method, deadlineMs - terms.timeoutMs);
      },
      failed: ({ target, op, terms, deadlineMs }, error) => {
        this.#end(connection);
        const startedMs = Math.min(deadlineMs - terms.timeoutMs, this.#config.clock.nowMs());
        return this.#retryOne(exact(target), op, { terms, startedMs }, error);
      },
    };
  }

  /** Counts a call without a scope as in flight. Returns false if it must be traced or rejected instead. */
  #tryBegin(connection: SetConnection, { signal }: CallTerms): boolean {
    if (this.#isClosed || signal?.aborted || this.#trace?.isActive) return false;
    if (this.#isFull || !connection.calls.tryAcquire()) return false;
    this.#unscopedCount += 1;
    return true;
  }

  #end(connection: SetConnection): void {
    this.#unscopedCount -= 1;
    connection.calls.release();
  }

  /** `failed` is the error of the first attempt, if one was made. */
  #retryOne<Value>(
    target: Target,
    op: FrameOp<Value>,
    call: Pick<ClientCall, 'terms' | 'startedMs'>,
    failed?: SeqError,
  ): Promise<Value> {
    const { floor } = call.terms;
    let { strict } = call.terms;
    let attemptCount = failed === undefined ? 0 : 1;
    /**
     * A former owner may not know the newest numbers, so a gateway asks again with STRICT, and takes that refusal of a
     * floor for final. Returns `undefined` if the attempt is to be repeated at once.
     */
    const judge = <Failure>(error: Failure): Failure | SeqError | undefined => {
      if (!this.#config.isShared || !isFloorRefusal(error)) return error;
      const verdict = strict ? new FinalRefusal(error) : undefined;
      strict = true;
      return verdict;
    };
    const send = (connection: SetConnection, address: string, scope: CallScope): Promise<Value> =>
      connection.attempts
        .run(address, { target, floor, strict }, attemptCount++ === 0 ? op : repeatOf(op), scope)
        .catch((error: unknown) => {
          const verdict = judge(error);
          return verdict === undefined ? send(connection, address, scope) : Promise.reject(verdict);
        });
    return this.#callOwner({ ...call, method: op.method, target }, send, judge(failed));
  }

  /** Routes a call for one counter to its set, and within the set to its owner. */
  #callOwner<Value>(
    call: ClientCall & { readonly target: Target },
    send: (connection: SetConnection, address: string, scope: CallScope) => Promise<Value>,
    failed?: SeqError,
  ): Promise<Value> {
    const { target } = call;
    const route = async (scope: CallScope, earlier?: SeqError): Promise<Value> => {
      const connection = this.#sets.find(target) ?? (await this.#sets.connectionFor(target, scope));
      return this.#withinLimit(connection, call.terms, (deps) => {
        const sendTo = (address: string) =>
          attemptAt(address, { connection, deps }, () => send(connection, address, scope));
        return callOwner(deps, scope, target, sendTo, earlier);
      });
    };
    return this.#call(call, (scope) =>
      route(scope, failed).catch((error: unknown) =>
        this.#isKeyMoved(target, error) ? route(scope) : Promise.reject(error),
      ),
    );
  }

  #callMany(
    loose: readonly LooseTarget[],
    call: Pick<ClientCall, 'terms' | 'startedMs'>,
    run: (targets: readonly Target[], scope: CallScope) => Promise<Items>,
  ): Promise<Items> {
    const targets = loose.map(exact);
    return this.#call({ ...call, method: 'nextMany' }, async (scope) => {
      const items = await run(targets, scope);
      return items.some((item, at) => this.#isKeyMoved(targets[at], item))
        ? this.#callSets(targets, scope, call.terms)
        : items;
    });
  }

  /** Whether a key may have gone to the client's own set, which has just left its keys to the home set of the map. */
  #isKeyMoved(target: Target | undefined, outcome: unknown): boolean {
    return (
      typeof target === 'string' &&
      SeqError.is(outcome, 'INVALID_ARGUMENT') &&
      this.#sets.home.cache.table?.keySlots?.isRetired === true
    );
  }

  /** Calls each set independently, so that an unavailable set affects only its own counters. */
  async #callSets(targets: readonly Target[], scope: CallScope, terms: CallTerms): Promise<Items> {
    const results: Items = [];
    const known: number[] = [];
    const unknown: number[] = [];
    for (const [index, target] of targets.entries()) {
      if (this.#sets.find(target) === undefined) unknown.push(index);
      else known.push(index);
    }
    // The search for a counter's set lasts while the home set is unavailable, and must not delay the other counters.
    await Promise.all([known, unknown].map((part) => this.#callPart(part, { targets, results, scope, terms })));
    return results;
  }

  /** Fills in the results at the indexes in `part`. */
  async #callPart(
    part: readonly number[],
    {
      targets,
      results,
      scope,
      terms,
    }: { targets: readonly Target[]; results: Items; scope: CallScope; terms: CallTerms },
  ): Promise<void> {
    const indexesBySet = new Map<SetConnection, number[]>();
    let connection: SetConnection | SeqError | undefined;
    for (const index of part) {
      const target = targets[index] as Target;
      // One set has all keys.
      if (connection === undefined || typeof target !== 'string')
        connection = this.#sets.find(target) ?? (await this.#connectionOrError(target, scope));
      if (connection instanceof SeqError) results[index] = connection;
      else pushTo(indexesBySet, connection, index);
    }
    await Promise.all(
      [...indexesBySet].map(async ([connection, indexes]) => {
        const setTargets = indexes.map((index) => targets[index] as Target);
        const items = await this.#callSet(connection, setTargets, scope, terms);
        for (const [at, index] of indexes.entries()) results[index] = items[at] as Items[number];
      }),
    );
  }

  /** Allocates one number for each of many counters of one set. `firstRound` holds the results of a first attempt. */
  #callSet(
    connection: SetConnection,
    targets: readonly Target[],
    scope: CallScope,
    terms: CallTerms,
    firstRound?: Items,
  ): Promise<Items> {
    return this.#withinLimit(connection, terms, (deps) => {
      const send: SendMany = (address, chunk) =>
        attemptAt(address, { connection, deps }, () =>
          connection.attempts.nextMany(address, chunk, scope, terms.strict),
        );
      return callMany(deps, scope, targets, send, firstRound);
    });
  }

  /**
   * Runs a call within its set's limit for calls in flight, or for waiting calls once its owner is unavailable. Throws
   * RESOURCE_EXHAUSTED at either limit.
   */
  async #withinLimit<Value>(
    { calls, waitingCalls, deps }: SetConnection,
    terms: CallTerms,
    run: (deps: CallDependencies) => Promise<Value>,
  ): Promise<Value> {
    if (!calls.tryAcquire())
      throw busyError(`${SET_CALLS_IN_FLIGHT_MAX} calls of this client to one set are in flight already`);
    const claim = new RoomClaim({ active: calls, aside: waitingCalls }, 1);
    let endWait: (() => void) | undefined;
    const onWait = (): SeqError | undefined => {
      if (claim.isAside) return undefined;
      if (!claim.setAside())
        return busyError(`${SET_CALLS_WAITING_MAX} calls of this client to one set are waiting for an owner already`);
      this.#waitingCount += 1;
      endWait = terms.onWait?.();
      return undefined;
    };
    try {
      return await run({ ...deps, onWait });
    } finally {
      if (claim.isAside) this.#waitingCount -= 1;
      claim.add(-1);
      endWait?.();
    }
  }

  /** Returns an error that affects only this counter, and throws one that ends the whole call. */
  async #connectionOrError(target: Target, scope: CallScope): Promise<SetConnection | SeqError> {
    try {
      return await this.#sets.connectionFor(target, scope);
    } catch (error) {
      if (!(error instanceof SeqError) || error.code === 'ABORTED' || error.code === 'CLOSED') throw error;
      if (typeof target === 'string' && error.code === 'INVALID_ARGUMENT') throw error;
      return error;
    }
  }

  /** Runs a call in a scope, with metrics and tracing. */
  async #call<Value>(call: ClientCall, run: (scope: CallScope) => Promise<Value>): Promise<Value> {
    const { clock } = this.#config;
    const { method, target, startedMs = clock.nowMs() } = call;
    try {
      const work = (): Promise<Value> => this.#inScope(call, run);
      const value = await (this.#trace === undefined ? work() : this.#trace.during(method, target, work));
      this.#stats.of(method).answered(clock.nowMs() - startedMs);
      return value;
    } catch (error) {
      throw this.#failed(method, error, clock.nowMs() - startedMs);
    }
  }

  async #inScope<Value>(
    { terms, startedMs }: Pick<ClientCall, 'terms' | 'startedMs'>,
    run: (scope: CallScope) => Promise<Value>,
  ): Promise<Value> {
    const { clock } = this.#config;
    // A call that has made an attempt was admitted then, and its error must say whether that attempt was sent.
    if (startedMs === undefined && this.#isClosed) throw closedError();
    if (startedMs === undefined && this.#isFull)
      throw busyError(`${CALLS_IN_FLIGHT_MAX} calls of this client are in flight already`);
    const spentMs = startedMs === undefined ? 0 : clock.nowMs() - startedMs;
    const scope = new CallScope({ clock, timeoutMs: terms.timeoutMs, signal: terms.signal, spentMs });
    if (this.#isClosed) scope.stop(closedError());
    this.#scopes.add(scope);
    try {
      return await run(scope);
    } finally {
      this.#scopes.delete(scope);
      scope.end();
    }
  }

  /** Counts a failed call and returns the error for its caller. */
  #failed(method: CallMethod, error: unknown, tookMs: number): unknown {
    if (error instanceof SeqError) this.#stats.of(method).failed(error.code, tookMs);
    return this.#forCaller(error);
  }

  #forCaller(error: unknown): unknown {
    const isUnreachable = SeqError.is(error) && (error.code === 'TIMEOUT' || error.code === 'UNAVAILABLE');
    return isUnreachable && this.#sets.home.cache.table === undefined ? asOneSentence(error) : error;
  }
}

/** Makes an attempt. At a node that may be hung, that counts as waiting, and throws if too many calls wait already. */
function attemptAt<Value>(
  address: string,
  { connection, deps }: { readonly connection: SetConnection; readonly deps: CallDependencies },
  attempt: () => Promise<Value>,
): Promise<Value> {
  if (!connection.health.isFailing(address)) return attempt();
  const refusal = deps.onWait?.();
  if (refusal !== undefined) throw new FinalRefusal(refusal, refusal.retryAfterMs);
  return deps.waiting.pollDuring(attempt());
}

function exact(target: LooseTarget): Target {
  return typeof target === 'number' ? parseUid(target) : target;
}
