import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { DurationCounts } from '../../base/histogram.ts';
import { FairQueue } from '../../base/scheduler.ts';
import { sumUnderWay, type UnderWay } from '../../base/under-way.ts';
import type { ActiveAlarms } from '../../model/alarms.ts';
import { NEWEST_LEVEL } from '../../model/cluster-level.ts';
import { type Cost, costOf, type OperationType, RANGE_COUNT_MAX, type Result } from '../../model/operation.ts';
import { isSame, NO_VERSION, type Version } from '../../model/version.ts';
import { quotaKeyOf } from '../../rpc/auth/authenticator.ts';
import type { OpsServerStream } from '../../rpc/codec/exchange.ts';
import {
  alarmsToWire,
  callerVersionFromWire,
  disarm,
  setMapToWire,
  versionFromWire,
  versionToWire,
} from '../../rpc/codec/model.ts';
import { withRoutingTable } from '../../rpc/codec/seq-service.ts';
import {
  AdminServiceService,
  type AllocStatus,
  type DisarmAlarmsRequest,
  type DisarmAlarmsResponse,
  type GetStatusRequest,
  type GetStatusResponse,
} from '../../rpc/gen/seqsvr/v1/admin.ts';
import type * as common from '../../rpc/gen/seqsvr/v1/common.ts';
import {
  type GetRouteRequest,
  type GetRouteResponse,
  RouteServiceService,
  type WatchCountersRequest,
  type WatchCountersResponse,
} from '../../rpc/gen/seqsvr/v1/seq.ts';
import { WATCHES_PER_GATEWAY_MAX } from '../../rpc/limits.ts';
import { type CallerEnd, LocalStream, type StreamEnd } from '../../rpc/local-stream.ts';
import type { Handlers, Service } from '../../rpc/server/service.ts';
import type { CallSampler } from '../../service/call-sampler.ts';
import { inspectService } from '../../service/inspect.ts';
import { andThen, type BatchItems, type SeqCall, type SeqServer, seqService } from '../../service/handlers.ts';
import { RequestBudget } from '../../service/request-budget.ts';
import type { SectionStats } from '../counters/section-stats.ts';
import { handoffService } from '../handoff/service.ts';
import { type AllocNode, starting } from '../node.ts';
import { routingUpdateFor } from '../routing-state.ts';
import type { AdvanceOrigin, Confirmed, CounterLocation, LocatedOperation, WaitContext } from '../types.ts';
import { locateName, NO_ROUTING_UPDATE, type RoutingUpdate } from '../../service/codec.ts';
import { type ExchangeStats, ExchangeStream } from './exchange-stream.ts';
import { FrameServer } from './frame.ts';
import type { Quota, Quotas } from './limits.ts';
import { LocalOwner } from './local.ts';
import { BATCH_UIDS_PER_TURN, serveBatch, serveBatchInTurns } from './pending-operations.ts';
import { WatchStream } from './watch.ts';
import { Watchers } from './watchers.ts';

/** This limit is documented in admin.proto. */
const SECTIONS_SHOWN_MAX = 100;
/** This limit is documented in seq.proto. */
const REQUESTED_BY_MAX = 200;
/** The longest that a call waits for a table version that its caller reports. A false report delays only that call. */
const TABLE_WAIT_MAX_MS = 100;
/** Time budget for frames in one turn. Later frames wait for the next turn, in which callers are served round-robin. */
const FRAMES_TURN_MS = 2;
/** Unary calls that are answered in one turn after a wait: about a millisecond of work. */
const DELAYED_CALLS_PER_TURN = 32;
/** Maximum number of calls waiting for a table. Further calls are served with the current table. */
const TABLE_WAITERS_MAX = 1_000;

interface ServiceOptions {
  readonly node: AllocNode;
  readonly clock: Clock;
  /** The program's version, for GetStatus. */
  readonly version: string;
  /** Treats every call as STRICT. */
  readonly isStrict: boolean;
  /** `undefined` if callers have no quotas. */
  readonly quotas?: Quotas | undefined;
  readonly alarms: ActiveAlarms;
  readonly sampler: CallSampler;
  /** The fields of GetStatus that come from the admin port. */
  readonly adminStatus?: (() => Partial<GetStatusResponse> | undefined) | undefined;
}

/** The RPC handlers of an AllocSvr. Input is validated here and trusted afterwards. */
export class AllocService {
  readonly local: LocalOwner;
  readonly #node: AllocNode;
  readonly #clock: Clock;
  readonly #version: string;
  readonly #isStrict: boolean;
  readonly #quotas: Quotas | undefined;
  readonly #alarms: ActiveAlarms;
  readonly #sampler: CallSampler;
  readonly #adminStatus: ServiceOptions['adminStatus'];
  readonly #startedAtMs: number;
  readonly #frames: FrameServer;
  readonly #workQueue: FairQueue;
  readonly #frameQueue: FairQueue;
  readonly #cooldownQueue: FairQueue;
  /** Paces the replies to unary calls that had to wait. */
  readonly #unaryQueue: FairQueue;
  readonly #streams = new Set<ExchangeStream>();
  readonly #watchStreams = new Set<WatchStream>();
  readonly #localStreams = new Set<WatchStream | ExchangeStream>();
  readonly #watchers: Watchers;
  readonly #stats: ExchangeStats;
  #tableWaiterCount = 0;
  #isClosed = false;

  constructor(options: ServiceOptions) {
    this.#node = options.node;
    this.#clock = options.clock;
    this.#version = options.version;
    this.#isStrict = options.isStrict;
    this.#quotas = options.quotas;
    this.#alarms = options.alarms;
    this.#sampler = options.sampler;
    this.#adminStatus = options.adminStatus;
    this.#frames = new FrameServer(options.node);
    const { failedCounts } = this.#frames.reply;
    const counts = {
      streamCount: 0,
      frameCount: 0,
      opCount: 0,
      keyOpCount: 0,
      watchCount: 0,
      lateOpCount: 0,
      overQuotaCount: 0,
      answeredCount: 0,
    };
    this.#stats = { ...counts, failedCounts, replies: new DurationCounts() };
    this.local = new LocalOwner({ ...options, stats: this.#stats });
    this.#watchers = new Watchers({ node: options.node, clock: options.clock, stats: this.#stats });
    options.node.sender.watcherCountOf = (section) => this.#watchers.countIn(section);
    this.#workQueue = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#frameQueue = new FairQueue(options.clock, { msPerTurn: FRAMES_TURN_MS });
    this.#cooldownQueue = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#unaryQueue = new FairQueue(options.clock, { tasksPerTurn: DELAYED_CALLS_PER_TURN });
    this.#startedAtMs = options.clock.nowMs();
  }

  services(handlers: Handlers): Service[] {
    return [
      handoffService(() => this.#node.sender, handlers),
      seqService(this.#seqServer(handlers), handlers),
      inspectService(
        { sampler: () => this.#sampler, isGateway: () => false, explain: (asked) => this.local.explain(asked) },
        handlers,
      ),
      {
        definition: { getRoute: withRoutingTable(RouteServiceService.getRoute, 1) },
        implementation: {
          getRoute: handlers.unary<GetRouteRequest, GetRouteResponse>((request) => this.#getRoute(request)),
        },
      },
      {
        definition: AdminServiceService,
        implementation: {
          getStatus: handlers.unary<GetStatusRequest, GetStatusResponse>(() => this.status()),
          disarmAlarms: handlers.unary<DisarmAlarmsRequest, DisarmAlarmsResponse>((request) =>
            disarm(this.#alarms, request),
          ),
        },
      },
    ];
  }

  /** Charges a call to a caller's quota, unless the caller is `undefined`. Throws RESOURCE_EXHAUSTED over quota. */
  charge(quotaKey: string | undefined, { opCount, numberCount }: Cost): void {
    const quota = this.#quotaOf(quotaKey);
    if (quota === undefined) return;
    const refusal = quota.refusal(opCount, this.#clock.nowMs());
    if (refusal === undefined) return quota.chargeNumbers(Math.min(numberCount, RANGE_COUNT_MAX));
    this.#stats.overQuotaCount += opCount;
    throw refusal;
  }

  /** The reply to GetStatus. */
  async status(): Promise<GetStatusResponse> {
    const memory = await this.#node.sectionStats(SECTIONS_SHOWN_MAX);
    const uptimeMs = BigInt(Math.floor(this.#clock.nowMs() - this.#startedAtMs));
    const clusterId = this.#node.registration?.clusterId ?? '';
    const role = { $case: 'alloc', value: this.#allocStatus(memory) } as const;
    const alarms = alarmsToWire(this.#alarms.alarms);
    return {
      name: this.#node.id,
      clusterId,
      version: this.#version,
      pid: process.pid,
      uptimeMs,
      role,
      alarms,
      knownLevel: NEWEST_LEVEL,
      ...this.#adminStatus?.(),
    };
  }

  /** Opens a Watch stream for the ports of this process, which charge their callers. `undefined` once it is closed. */
  watchLocally(handlers: Handlers): CallerEnd<WatchCountersRequest> | undefined {
    if (this.#isClosed) return undefined;
    const stream = new LocalStream<WatchCountersRequest, WatchCountersResponse>();
    this.#watch(stream.peer, handlers, undefined);
    return stream;
  }

  /**
   * Serves an Exchange stream of this process's gateway like one of its own, but sends no routing table, which would
   * lead the caller to a loopback port. Returns false, and leaves the stream alone, if another node may own a counter.
   */
  adoptExchange(stream: OpsServerStream, handlers: Handlers): boolean {
    const { table, sets } = this.#node.routing;
    const isAlone = table?.allocs.every(({ id }) => id === this.#node.id) === true && sets.sets.length <= 1;
    if (this.#isClosed || !isAlone) return false;
    this.#exchange(stream, handlers, { isAdopted: true });
    return true;
  }

  /** Ends every stream, so that clients retry on another AllocSvr. */
  closeStreams(): void {
    for (const stream of [...this.#streams, ...this.#watchStreams]) stream.refuse(closing());
    this.closeLocalStreams();
  }

  /** Ends the streams that do not end with the listener's connections. */
  closeLocalStreams(): void {
    this.#isClosed = true;
    for (const stream of this.#localStreams) stream.refuse(closing());
  }

  /** Includes the counts of the node. */
  get underWay(): UnderWay {
    const own = {
      pendingOps: this.#frames.pendingCount,
      watches: this.#stats.watchCount,
      versionWaiters: this.#tableWaiterCount,
      workQueue:
        this.#workQueue.waitingCount +
        this.#watchers.turns.waitingCount +
        this.#frameQueue.waitingCount +
        this.#cooldownQueue.waitingCount +
        this.#unaryQueue.waitingCount,
      leakedStreams: this.#stats.streamCount - this.#streams.size,
    };
    return sumUnderWay([own, this.#node.underWay, ...[...this.#streams].map((exchange) => exchange.underWay)]);
  }

  get exchangeStats(): Readonly<ExchangeStats> {
    return this.#stats;
  }

  #seqServer(handlers: Handlers): SeqServer<CounterLocation> {
    const node = this.#node;
    return {
      locator: node,
      requests: new RequestBudget(),
      routing: { version: () => node.table?.version, updateFor: (known) => routingUpdateFor(node.routing, known) },
      admit: (call, answer) => {
        if (this.#sampler.isActive) this.#sampler.noteCall(call);
        if (this.#quotas !== undefined) this.charge(call.context.quotaKey, call.cost);
        this.#stats.keyOpCount += call.keyCount;
        return this.#afterTable(call, answer);
      },
      serve: (operation, call) => this.#serve(operation, call),
      serveBatch: (items, call) => {
        const polls = items.type === 'stable' ? items.requestsOf(0, items.itemCount) : [];
        return andThen(this.#watchers.longPoll(polls, call.context), () => this.#serveBatch(items, call));
      },
      exchange: (stream) => this.#exchange(stream, handlers),
      watch: (stream) => this.#watch(stream, handlers, quotaKeyOf(stream)),
    };
  }

  #watch(stream: StreamEnd<WatchCountersResponse>, handlers: Handlers, quotaKey: string | undefined): void {
    const streams = stream instanceof LocalStream ? this.#localStreams : this.#watchStreams;
    const watch = new WatchStream(stream, {
      node: this.#node,
      watchers: this.#watchers,
      clock: this.#clock,
      handlers,
      admit: (counter, known) => {
        this.charge(quotaKey, costOf({ type: 'stable' }));
        return locateName(counter?.value, known, this.#node);
      },
      routingUpdateFor: (known) => routingUpdateFor(this.#node.routing, known),
      onClosed: (closed) => streams.delete(closed),
      // Only a gateway has no quota here.
      watchesMax: quotaKey === undefined ? WATCHES_PER_GATEWAY_MAX : undefined,
    });
    streams.add(watch);
  }

  #exchange(stream: OpsServerStream, handlers: Handlers, { isAdopted = false } = {}): void {
    const quotaKey = quotaKeyOf(stream);
    const exchange = new ExchangeStream(stream, {
      node: this.#node,
      frames: this.#frames,
      workQueue: this.#workQueue,
      frameQueue: this.#frameQueue,
      cooldownQueue: this.#cooldownQueue,
      caller: quotaKey ?? '',
      clock: this.#clock,
      handlers,
      stats: this.#stats,
      sampler: this.#sampler,
      isStrict: this.#isStrict,
      quota: this.#quotaOf(quotaKey),
      waitForTable: (version, context) => this.#waitForTable(version, context),
      routingUpdateFor: (known) => (isAdopted ? undefined : routingUpdateFor(this.#node.routing, known)),
      onClosed: (closed) => {
        this.#streams.delete(closed);
        this.#localStreams.delete(closed);
      },
    });
    this.#streams.add(exchange);
    if (isAdopted) this.#localStreams.add(exchange);
  }

  #serve(decoded: LocatedOperation, call: SeqCall): Result | Promise<Result> {
    const { context } = call;
    const operation =
      decoded.type === 'advance' ? { ...decoded, counter: { ...decoded.counter, origin: originOf(call) } } : decoded;
    const operations = () => [operation];
    return andThen(this.#watchers.longPoll([operation], context), () =>
      this.#confirmIfStrict(call, operations, (confirmed) => this.#node.serve(operation, context, confirmed)),
    );
  }

  #serveBatch<Type extends OperationType>(
    items: BatchItems<Type, CounterLocation>,
    call: SeqCall,
  ): Uint8Array[] | Promise<Uint8Array[]> {
    const decodeAll = () => items.requestsOf(0, items.itemCount);
    return this.#confirmIfStrict<Uint8Array[]>(call, decodeAll, (confirmed) => {
      const options = { node: this.#node, clock: this.#clock, context: call.context, confirmed };
      if (items.itemCount > BATCH_UIDS_PER_TURN)
        return serveBatchInTurns(items, { ...options, workQueue: this.#workQueue });
      return andThen(serveBatch<Type>({ ...options, requests: decodeAll() }), (outcomes) => [items.partOf(outcomes)]);
    });
  }

  /** Answers a unary call. If its caller knows of a newer table, that is about to arrive, so the call waits briefly. */
  #afterTable<Response>(
    { request: { heardVersion }, context }: SeqCall,
    answer: () => Response | Promise<Response>,
  ): Response | Promise<Response> {
    const tableWait =
      heardVersion === undefined ? undefined : this.#waitForTable(versionFromWire(heardVersion), context);
    const answered = tableWait === undefined ? answer() : tableWait.then(answer);
    return answered instanceof Promise ? this.#unaryQueue.paced(answered) : answered;
  }

  #quotaOf(quotaKey: string | undefined): Quota | undefined {
    return quotaKey === undefined ? undefined : this.#quotas?.of(quotaKey, this.#clock.nowMs());
  }

  /** Returns `undefined` if the table has already arrived or too many calls are waiting. */
  #waitForTable(version: Version, context: WaitContext): Promise<void> | undefined {
    const { routing } = this.#node;
    if (isSame(version, NO_VERSION) || !routing.isBehind(version) || this.#tableWaiterCount >= TABLE_WAITERS_MAX)
      return undefined;
    const limitMs = Math.min(TABLE_WAIT_MAX_MS, context.deadlineMs - this.#clock.nowMs());
    this.#tableWaiterCount += 1;
    return routing.waitForVersion(version, limitMs).finally(() => (this.#tableWaiterCount -= 1));
  }

  async #getRoute(request: GetRouteRequest): Promise<GetRouteResponse> {
    if (this.#node.table === undefined) throw starting('this AllocSvr has no routing table yet');
    const isUnconfirmed = request.strict === true && !(await this.#node.catchUp());
    const { sets } = this.#node.routing;
    return {
      ...this.#routingUpdateFor(request.routingVersion),
      sets: BigInt(sets.version) > request.setsVersion ? setMapToWire(sets) : undefined,
      unconfirmed: isUnconfirmed ? true : undefined,
    };
  }

  #allocStatus({ residentUidCount, largest }: SectionStats): AllocStatus {
    const node = this.#node;
    const now = this.#clock.now();
    return {
      allocId: node.id,
      incarnation: node.incarnation,
      isServing: node.isServingAt(now),
      isActive: node.isActive,
      leaseLeftMs: BigInt(Math.floor(node.leaseLeftMsAt(now))),
      sectionCount: node.sectionCount,
      routingVersion: node.table === undefined ? undefined : versionToWire(node.table.version),
      handedOutCount: BigInt(node.handedOutCount),
      plainCount: BigInt(Math.max(0, node.handedOutCount - node.stabilityStats.reservedCount)),
      residentUidCount: BigInt(residentUidCount),
      sections: largest.map((section) => ({
        section: section.section,
        epoch: BigInt(section.epoch),
        residentUidCount: BigInt(section.residentUidCount),
        callsPerSecond: Math.round(section.callsPerSecond),
        trueMax: section.trueMax,
        maxSeq: section.highestCeiling,
      })),
    };
  }

  /** Calls `answer` immediately, or for a STRICT call after the ownership of its sections is confirmed. */
  #confirmIfStrict<Answer>(
    { isStrict, context }: SeqCall,
    operations: () => readonly (LocatedOperation | SeqError)[],
    answer: (confirmed: Confirmed | undefined) => Answer | Promise<Answer>,
  ): Answer | Promise<Answer> {
    if (!this.#isStrict && !isStrict) return answer(undefined);
    const sections = operations().flatMap((operation) =>
      operation instanceof SeqError ? [] : [operation.counter.section],
    );
    return this.#node.confirm(new Set(sections), context).then(answer);
  }

  #routingUpdateFor(version: common.Version | undefined): RoutingUpdate {
    return routingUpdateFor(this.#node.routing, callerVersionFromWire(version)) ?? NO_ROUTING_UPDATE;
  }
}

function closing(): SeqError {
  return new SeqError('UNAVAILABLE', 'this AllocSvr is closing', { definite: false });
}

function originOf({ request, context: { who = '' } }: SeqCall): AdvanceOrigin {
  const requestedBy = 'requestedBy' in request ? request.requestedBy : undefined;
  return { who, requestedBy: (requestedBy ?? '').slice(0, REQUESTED_BY_MAX) };
}
