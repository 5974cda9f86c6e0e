import type { Instant } from '../base/clock.ts';
import { refusalOf, SeqError } from '../base/errors.ts';
import { FairQueue, RoundRobin } from '../base/scheduler.ts';
import type { Holder } from '../base/shares.ts';
import type { UnderWay } from '../base/under-way.ts';
import { ClientCore, type OperationTerms } from '../client/core.ts';
import { type LocalWatchOpener, parseClientOptions, type ClientCoreOptions } from '../client/options.ts';
import type { SetConnection } from '../client/routing/set.ts';
import type { Target } from '../client/routing/table.ts';
import { ATTEMPT_MAX_MS, CallScope } from '../client/retry.ts';
import type { Items } from '../client/transport/request.ts';
import type { Reservations } from '../client/writing/writer.ts';
import type { Cost, Operation, OperationOf, OperationType, Outcome, Result, Results } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import type { SetMap } from '../model/sets.ts';
import type { OpsServerStream } from '../rpc/codec/exchange.ts';
import type { ExplainCounterResponse } from '../rpc/gen/seqsvr/v1/inspect.ts';
import { WATCHES_PER_GATEWAY_MAX } from '../rpc/limits.ts';
import type { Handlers } from '../rpc/server/service.ts';
import { CallSampler } from '../service/call-sampler.ts';
import type { ExplainRequest } from '../service/inspect.ts';
import type { Balancers } from './balancers.ts';
import { Budget, type BudgetHost } from './budget.ts';
import { forCaller } from './errors.ts';
import { Watches, type WatchLimits } from './watches.ts';
import type { CallSource } from '../base/caller.ts';

/** One turn of the event loop starts this many operations of large batches. Their replies cost far more than that. */
export const SLICE_OPERATIONS = 256;
const SMALL_BATCH_MAX = 64;

/** What all callers of a process share, whatever their protocol. */
export interface BackendLimits extends WatchLimits {
  /** Operations in flight to one set. As many again may wait for its unavailable owners. */
  readonly callsMax: number;
  /** Operations of one set that wait for that room. */
  readonly waitingCallsMax: number;
  /** Operations of large batches in flight to one set. Small calls queue behind them on the way to an owner. */
  readonly batchedCallsMax: number;
  /** Advances in flight to one owner. Each is a call of its own, and an owner takes 100 of those on a connection. */
  readonly advancesMax: number;
}

/** Any one caller can have what a client of its own could: 20,000 calls for each set and 100,000 watches. */
export const BACKEND_LIMITS: BackendLimits = {
  callsMax: 32_000,
  waitingCallsMax: 1_600_000,
  batchedCallsMax: 1_280,
  advancesMax: 80,
  watchesMax: WATCHES_PER_GATEWAY_MAX,
  subscriptionsMax: 400_000,
};

/** The AllocSvr in the gateway's own process. */
export interface Local {
  /**
   * Serves an operation at once. Returns `undefined` and changes nothing if the operation must be forwarded. Operations
   * that arrived together may share `now`, which must be read AFTER their arrival.
   */
  tryServe<Type extends OperationType>(
    operation: OperationOf<Type, Target>,
    now?: Instant,
    from?: Pick<GatewayCall, 'caller'>,
  ): Results[Type] | undefined;
  /** Takes over a stream if this AllocSvr owns every counter. Otherwise it returns false, and the port relays it. */
  adoptExchange?(stream: OpsServerStream, handlers: Handlers): boolean;
  /** Says what holds a counter back. Throws a SeqError unless this AllocSvr serves it. */
  explain(request: ExplainRequest): ExplainCounterResponse;
  /**
   * Does tryServe() for a `next` of the valid key in [from, to), usually without allocating. Returns the last number.
   */
  takeKey(
    key: { readonly bytes: Buffer; readonly from: number; readonly to: number },
    count: number,
    now: Instant,
  ): number | bigint | undefined;
  /** Does takeKey() with a count of 1 for up to 1,000 keys. A key that must be forwarded has no result. */
  takeKeys(
    keys: { readonly bytes: Buffer; readonly count: number; from(index: number): number; to(index: number): number },
    now: Instant,
  ): (number | bigint | undefined)[];
}

export interface BackendOptions extends BudgetHost {
  /** Reaches every counter of every set, and retries through takeovers. See sharedCore(). */
  readonly core: ClientCore;
  /** Absent unless this process is an AllocSvr. */
  readonly local?: Local | undefined;
  /** Returns the newest routing table of the process, or `undefined` if it has none yet. */
  readonly table: () => RoutingTable | undefined;
  /** Returns the newest set map of the process. Default: that of `core`. */
  readonly setMap?: () => SetMap;
  /** Charges a call to a quota. Throws RESOURCE_EXHAUSTED if the quota is used up. */
  readonly charge: (quotaKey: string, cost: Cost) => void;
  /** Whether the process has lost its cluster. */
  readonly isCutOff: () => boolean;
  /** Whether the process's own certificate has expired. Default: it has not. */
  readonly isCertificateExpired?: (() => boolean) | undefined;
  /** Whether the process is an active AllocSvr. Default: it is not. */
  readonly isActive?: () => boolean;
  /** Absent unless the process is an AllocSvr with an admin port. */
  readonly balancers?: Balancers | undefined;
  /** Shared with the AllocSvr of the process. Default: a new one. */
  readonly sampler?: CallSampler;
  /** For tests. Default: BACKEND_LIMITS. */
  readonly limits?: Partial<BackendLimits>;
}

/** One caller's call. Its signal says that the caller has left. */
export interface GatewayCall extends OperationTerms {
  readonly holder: Holder;
  /** The caller's names and its address, for an operator. */
  readonly caller?: CallSource | undefined;
  /** Called whenever an operation begins to wait for an unavailable owner, so that the port can free its own room. */
  readonly onOutage?: (() => void) | undefined;
}

/** Each set has budgets of its own, so that one which is down leaves room for the others. */
interface SetBudgets {
  /** `undefined` for the counters that no known set has. */
  readonly set: SetConnection | undefined;
  readonly calls: Budget;
  readonly slices: Budget;
}

/**
 * Operations, or the errors that reject them. Each is read once, and all but the first only when there is room, so a
 * batch that waits need not be decoded yet. An array is a batch.
 */
export interface OperationBatch<Type extends OperationType> {
  readonly length: number;
  at(index: number): OperationOf<Type, Target> | SeqError | undefined;
}

/** Creates the client through which a gateway reaches the owners. Throws INVALID_ARGUMENT for invalid options. */
export function sharedCore(options: ClientCoreOptions, watchLocally?: LocalWatchOpener): ClientCore {
  return new ClientCore({ ...parseClientOptions(options), isShared: true, watchLocally });
}

/** The one way from the ports of a process to the counters. It keeps each caller within its shares. */
export class Backend {
  readonly core: ClientCore;
  readonly local: Local | undefined;
  readonly table: BackendOptions['table'];
  readonly setMap: () => SetMap;
  readonly charge: BackendOptions['charge'];
  readonly isCutOff: BackendOptions['isCutOff'];
  readonly isCertificateExpired: () => boolean;
  readonly isActive: () => boolean;
  readonly balancers: Balancers | undefined;
  /** Each port notes the calls of its callers here, because one call may pass through the backend several times. */
  readonly sampler: CallSampler;
  readonly watches: Watches;
  readonly #host: BudgetHost;
  readonly #limits: BackendLimits;
  readonly #budgets = new Map<SetConnection | undefined, SetBudgets>();
  /** By the address of each owner. */
  readonly #advances = new Map<string | undefined, Budget>();
  readonly #turns: FairQueue;
  /** The batches that wait for a turn, by the name of their caller and then by connection. */
  readonly #waitingForTurns = new Map<string, RoundRobin<() => void>>();

  constructor(options: BackendOptions) {
    const limits = { ...BACKEND_LIMITS, ...options.limits };
    this.core = options.core;
    this.local = options.local;
    this.table = options.table;
    this.setMap = options.setMap ?? (() => options.core.sets.map);
    this.charge = options.charge;
    this.isCutOff = options.isCutOff;
    this.isCertificateExpired = options.isCertificateExpired ?? (() => false);
    this.isActive = options.isActive ?? (() => false);
    this.balancers = options.balancers;
    this.sampler = options.sampler ?? new CallSampler({ clock: options.clock, node: 'gateway' });
    this.watches = new Watches(options.core.subscriptions, limits, options);
    this.#host = options;
    this.#limits = limits;
    this.#turns = new FairQueue(options.clock, { tasksPerTurn: 1 });
  }

  get underWay(): UnderWay {
    const sum = (budgets: Budget[]): number => budgets.reduce((all, { total }) => all + total, 0);
    const sets = [...this.#budgets.values()];
    return {
      operations: sum(sets.map(({ calls }) => calls)),
      batched: sum(sets.map(({ slices }) => slices)),
      advances: sum([...this.#advances.values()]),
      ...this.watches.underWay,
    };
  }

  /**
   * Serves a checked operation in this process if it owns the counter, and forwards it otherwise. Never throws. A
   * `stable` does not wait for news.
   */
  perform<Type extends OperationType>(
    operation: OperationOf<Type, Target>,
    call: GatewayCall,
  ): Results[Type] | Promise<Results[Type]> {
    return this.#serveLocally(operation, call) ?? this.forward(operation, call);
  }

  /** Does perform() at the counter's owner. Concurrent calls take effect in any order. */
  forward<Type extends OperationType>(operation: OperationOf<Type, Target>, call: GatewayCall): Promise<Results[Type]> {
    const { set, calls: budget } = this.#budgetsOf(operation.counter);
    return this.#withRoom(budget, 1, yielding(call, set, [budget]), (timed) => this.#send(operation, timed, budget));
  }

  /** Does forward() for a `next` of each of 1 to 1,000 keys, with one promise. Rejects if the caller gets no room. */
  forwardNext(keys: readonly string[], call: GatewayCall): Promise<Items> {
    const { set, calls: budget } = this.#budgetsOf(keys[0]);
    return this.#withRoom(budget, keys.length, yielding(call, set, [budget]), async (timed) => {
      const items = await this.core.nextOfEach(keys, timed).finally(() => budget.release(call.holder, keys.length));
      return items.map((item) => (typeof item === 'bigint' ? item : forCaller(item)));
    });
  }

  /**
   * Does perform() for each operation, and reports each outcome as soon as it is known. Resolves after the last, and
   * rejects only for a bug.
   */
  async performEach<Type extends OperationType>(
    batch: OperationBatch<Type>,
    call: GatewayCall,
    onOutcome: (index: number, outcome: Outcome<Type>) => void,
  ): Promise<void> {
    const first = batch.at(0);
    if (first === undefined) return;
    // A batch waits for its room as a whole, and counts for the set of its first counter.
    const { set, calls: budget, slices } = this.#budgetsOf(first instanceof SeqError ? undefined : first.counter);
    const { holder } = call;
    const isLarge = batch.length > SMALL_BATCH_MAX;
    const report = (index: number, outcome: Outcome<Type>): void => {
      if (isLarge) slices.release(holder, 1);
      onOutcome(index, outcome);
    };
    const perform = (index: number, timed: GatewayCall): Promise<void> | undefined => {
      const operation = (index === 0 ? first : batch.at(index)) as OperationOf<Type, Target> | SeqError;
      const outcome = operation instanceof SeqError ? operation : this.#serveLocally(operation, timed);
      if (outcome !== undefined) {
        budget.release(holder, 1);
        report(index, outcome);
        return undefined;
      }
      return this.#send(operation as OperationOf<Type, Target>, timed, budget).then(
        (result) => report(index, result),
        (error: unknown) => report(index, refusalOf(error)),
      );
    };
    const deadlineMs = this.#host.clock.nowMs() + call.timeoutMs;
    const room = budget.acquire(holder, batch.length, call);
    let refusal = room && (await room.catch(refusalOf));
    const hasRoom = refusal === undefined;
    const pending: Promise<void>[] = [];
    for (let from = 0; from < batch.length; from += SLICE_OPERATIONS) {
      const indexes = Array.from({ length: Math.min(SLICE_OPERATIONS, batch.length - from) }, (_, at) => from + at);
      if (isLarge)
        refusal ??= await slices.acquire(holder, indexes.length, this.#until(deadlineMs, call))?.catch(refusalOf);
      // A steady caller's frames grow after a stall. Queueing them behind every other connection would prolong it.
      if (batch.length > SLICE_OPERATIONS) await this.#takeTurn(holder);
      if (refusal === undefined) {
        const timed = yielding(this.#until(deadlineMs, call), set, isLarge ? [budget, slices] : [budget]);
        pending.push(...indexes.flatMap((index) => perform(index, timed) ?? []));
      } else {
        if (hasRoom) budget.release(holder, indexes.length);
        for (const index of indexes) onOutcome(index, refusal);
      }
    }
    await Promise.all(pending);
  }

  /** Does performEach(), and returns the outcomes in order. */
  async performAll<Type extends OperationType>(
    batch: OperationBatch<Type>,
    call: GatewayCall,
  ): Promise<Outcome<Type>[]> {
    const outcomes: Outcome<Type>[] = [];
    await this.performEach<Type>(batch, call, (index, outcome) => {
      outcomes[index] = outcome;
    });
    return outcomes;
  }

  /** Reserves a number for each of 1 to 1,000 counters, or for none, under an id that nobody can guess. */
  reserveAll(targets: readonly [Target, ...Target[]], call: GatewayCall): Promise<Reservations> {
    const { set, calls: budget } = this.#budgetsOf(targets[0]);
    return this.#withRoom(budget, targets.length, call, async ({ timeoutMs, strict }) => {
      const writer = this.core.newWriter(yielding(call, set, [budget]).onWait);
      try {
        return await writer.reserveMany(targets, { timeoutMs, strict });
      } catch (error) {
        throw forCaller(refusalOf(error));
      } finally {
        // The cancels after a failure need the room too.
        writer.drain(() => budget.release(call.holder, targets.length));
      }
    });
  }

  /** Fails the operations in flight. */
  close(): Promise<void> {
    this.watches.close();
    return this.core.close();
  }

  #serveLocally<Type extends OperationType>(
    operation: OperationOf<Type, Target>,
    call: GatewayCall,
  ): Results[Type] | undefined {
    return call.strict ? undefined : this.local?.tryServe(operation, undefined, call);
  }

  #budgetsOf(target: Target | undefined): SetBudgets {
    const set = target === undefined ? undefined : this.core.sets.find(target);
    let budgets = this.#budgets.get(set);
    if (budgets === undefined) {
      const { callsMax, batchedCallsMax, waitingCallsMax: waitingMax } = this.#limits;
      const calls = new Budget('calls', { max: callsMax, waitingMax, asideMax: callsMax }, this.#host);
      const slices = new Budget('batches', { max: batchedCallsMax, waitingMax, asideMax: callsMax }, this.#host);
      budgets = { set, calls, slices };
      this.#budgets.set(set, budgets);
    }
    return budgets;
  }

  #advancesOf(target: Target): Budget {
    const address = this.core.sets.find(target)?.cache.pick(target);
    let budget = this.#advances.get(address);
    if (budget === undefined) {
      for (const [other, { total }] of this.#advances) if (total === 0) this.#advances.delete(other);
      const { advancesMax: max, callsMax } = this.#limits;
      budget = new Budget('advances', { max, waitingMax: 2 * callsMax }, this.#host);
      this.#advances.set(address, budget);
    }
    return budget;
  }

  /** Runs `use` with the rest of the call's time once its caller has room, which `use` must release. */
  #withRoom<Value>(
    budget: Budget,
    amount: number,
    call: GatewayCall,
    use: (call: GatewayCall) => Promise<Value>,
  ): Promise<Value> {
    const room = budget.acquire(call.holder, amount, call);
    if (room === undefined) return use(call);
    const deadlineMs = this.#host.clock.nowMs() + call.timeoutMs;
    return room.then(() => use(this.#until(deadlineMs, call)));
  }

  #until(deadlineMs: number, call: GatewayCall): GatewayCall {
    return { ...call, timeoutMs: Math.max(1, Math.floor(deadlineMs - this.#host.clock.nowMs())) };
  }

  /** The event loop is shared too. A caller gets no more turns for having more connections. */
  #takeTurn({ name, connection = '' }: Holder): Promise<void> | undefined {
    if (this.#turns.tryStart()) return undefined;
    const waiting = this.#waitingForTurns.getOrInsertComputed(name, () => new RoundRobin());
    this.#turns.enqueue(() => {
      waiting.shift()?.();
      if (waiting.isEmpty) this.#waitingForTurns.delete(name);
    }, name);
    return new Promise((resolve) => waiting.push(resolve, connection));
  }

  /** Sends an operation that has its room, and releases that at its end. */
  #send<Type extends OperationType>(
    operation: OperationOf<Type, Target>,
    call: GatewayCall,
    budget: Budget,
  ): Promise<Results[Type]> {
    return this.#start(operation, call).then(
      (result) => {
        budget.release(call.holder, 1);
        return result as Results[Type];
      },
      (error: unknown) => {
        budget.release(call.holder, 1);
        throw forCaller(refusalOf(error));
      },
    );
  }

  #start(operation: Operation<Target>, call: GatewayCall): Promise<Result> {
    if (operation.type === 'advance') return this.#advanceWithRoom(operation, call);
    // A caller that has left must not keep the readers of its record waiting.
    return this.core.perform(operation, operation.type === 'settle' ? { ...call, signal: undefined } : call);
  }

  async #advanceWithRoom(operation: OperationOf<'advance', Target>, call: GatewayCall): Promise<Result> {
    const budget = this.#advancesOf(operation.counter);
    // The budget of its owner limits an advance, so it need not hold room that calls to other owners use.
    const endWait = call.onWait?.();
    try {
      return await this.#withRoom(budget, 1, call, (timed) => this.#advance(operation, timed, budget));
    } finally {
      endWait?.();
    }
  }

  /**
   * Neither the caller's signal nor its short deadline reaches the owner. Each would reset a stream of the connection
   * that all callers share, which an owner takes for an attack.
   */
  async #advance(operation: OperationOf<'advance', Target>, call: GatewayCall, budget: Budget): Promise<Result> {
    const { holder, timeoutMs, signal, strict, requestedBy } = call;
    const advanced = this.core
      .perform(operation, { strict, requestedBy, signal: undefined, timeoutMs: Math.max(timeoutMs, ATTEMPT_MAX_MS) })
      .catch(refusalOf)
      .finally(() => budget.release(holder, 1));
    const scope = new CallScope({ clock: this.#host.clock, timeoutMs, signal });
    const outcome = (await scope.wait(advanced).finally(() => scope.end())) ?? scope.stopError;
    if (outcome === undefined || outcome instanceof SeqError) throw outcome;
    return outcome;
  }
}

/** Returns a call whose operations each free their room in the budgets of `set` while their owner is unavailable. */
function yielding(call: GatewayCall, set: SetConnection | undefined, budgets: readonly Budget[]): GatewayCall {
  const { holder, caller, timeoutMs, signal, strict, requestedBy } = call;
  const onWait = (): (() => void) | undefined => {
    call.onOutage?.();
    // No other owner needs the room, and further operations wait more cheaply before they have started.
    if (set?.isUnreachable === true) return undefined;
    const claims = budgets.map((budget) => budget.setAside(holder, 1));
    return () => {
      for (const claim of claims) claim?.restore();
    };
  };
  return { holder, caller, timeoutMs, signal, strict, requestedBy, onWait };
}
