import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { DurationCounts } from '../../base/histogram.js';
import { FairQueue } from '../../base/scheduler.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import type { ActiveAlarms } from '../../model/alarms.js';
import { NEWEST_LEVEL } from '../../model/cluster-level.js';
import { locate } from '../../model/geometry.js';
import { parseCount, parseFloor, parseUid } from '../../model/ids.js';
import { isSame, NO_VERSION, type Version } from '../../model/version.js';
import { type Cost, quotaKeyOf } from '../../rpc/auth/authenticator.js';
import { exchangeCall, type OpsFrame, type OpsServerStream } from '../../rpc/codec/exchange.js';
import { alarmsToWire, callerVersionFromWire, disarm, setMapToWire, versionFromWire, versionToWire } from '../../rpc/codec/model.js';
import { asIs } from '../../rpc/codec/protobuf.js';
import { encodeBatch, nextManyCall, type WatchServerStream, withExactText, withRoutingTable } from '../../rpc/codec/seq-service.js';
import {
  AdminServiceService,
  type AllocStatus,
  type DisarmAlarmsRequest,
  type DisarmAlarmsResponse,
  type GetStatusRequest,
  type GetStatusResponse,
} from '../../rpc/gen/seqsvr/v1/admin.js';
import type * as common from '../../rpc/gen/seqsvr/v1/common.js';
import {
  AdvanceKeyRequest,
  type AdvanceRequest,
  type AdvanceResponse,
  CurrentKeyRequest,
  type CurrentRequest,
  type CurrentResponse,
  type GetRouteRequest,
  type GetRouteResponse,
  NextKeyRequest,
  type NextManyItem,
  NextManyKeysRequest,
  type NextManyRequest,
  type NextRequest,
  type NextResponse,
  ReserveRequest,
  type ReserveResponse,
  RouteServiceService,
  SeqServiceService,
  SettleOutcome,
  SettleRequest,
  type SettleResponse,
  StableRequest,
  type StableResponse,
  WatchCountersRequest,
} from '../../rpc/gen/seqsvr/v1/seq.js';
import { RANGE_COUNT_MAX, STABLE_WAIT_MAX_MS, UIDS_PER_REQUEST_MAX } from '../../rpc/limits.js';
import type { CallContext, Handlers, Service } from '../../rpc/server/service.js';
import { errorToDetail } from '../../rpc/status.js';
import { largestSections } from '../counters/section-stats.js';
import { handoffService } from '../handoff/service.js';
import { type AllocNode, refusalOf, starting } from '../node.js';
import type { Allocation, AllocationRequest, Confirmed, CounterLocation, Current, ReservationRef, WaitContext } from '../types.js';
import { type ExchangeStats, ExchangeStream } from './exchange-stream.js';
import { FrameServer, NO_ROUTING_UPDATE, parseReservationId, type RoutingUpdate, routingUpdateFor } from './frame.js';
import type { Quota, Quotas } from './limits.js';
import { BATCH_UIDS_PER_TURN, type BatchItem, nextMany, nextManyInTurns } from './pending-operations.js';
import { parseAfter, Watchers, WatchStream } from './watch.js';

/** This limit is documented in admin.proto. */
const SECTIONS_SHOWN_MAX = 100;
/** The longest that a call waits for a table version that its caller reports. A false report delays only that call. */
const TABLE_WAIT_MAX_MS = 100;
/** Time budget for frames in one turn. Later frames wait for the next turn, in which callers are served round-robin. */
const FRAMES_TURN_MS = 2;
/** Unary calls that are answered in one turn after a wait: about a millisecond of work. */
const DELAYED_CALLS_PER_TURN = 32;
/** Maximum number of calls waiting for a table. Further calls are served with the current table. */
const TABLE_WAITERS_MAX = 1_000;
/** A long poll ends this long before its call's deadline, so that the answer still arrives. */
const LONG_POLL_MARGIN_MS = 100;
const ONE_OPERATION: Cost = { opCount: 1, numberCount: 0 };
const SETTLE_OUTCOMES = {
  inTime: SettleOutcome.SETTLE_OUTCOME_IN_TIME,
  late: SettleOutcome.SETTLE_OUTCOME_LATE,
  unknown: SettleOutcome.SETTLE_OUTCOME_UNKNOWN,
};

/** The methods of SeqService with the codecs of a server. */
const seqServiceCalls = {
  next: withRoutingTable(SeqServiceService.next, 4),
  nextMany: nextManyCall,
  current: withRoutingTable(SeqServiceService.current, 4),
  exchange: exchangeCall,
  advance: withRoutingTable(SeqServiceService.advance, 3),
  nextKey: withExactText(withRoutingTable(SeqServiceService.nextKey, 4), NextKeyRequest),
  nextManyKeys: withExactText({ ...SeqServiceService.nextManyKeys, responseSerialize: asIs }, NextManyKeysRequest),
  currentKey: withExactText(withRoutingTable(SeqServiceService.currentKey, 4), CurrentKeyRequest),
  advanceKey: withExactText(withRoutingTable(SeqServiceService.advanceKey, 3), AdvanceKeyRequest),
  reserve: withExactText(withRoutingTable(SeqServiceService.reserve, 4), ReserveRequest),
  settle: withExactText(withRoutingTable(SeqServiceService.settle, 4), SettleRequest),
  stable: withExactText(withRoutingTable(SeqServiceService.stable, 5), StableRequest),
  watch: withExactText(withRoutingTable(SeqServiceService.watch, 2), WatchCountersRequest),
};

/** The fields that every unary request of SeqService has. */
type Versioned = Pick<NextRequest, 'routingVersion' | 'heardVersion'>;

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
  /** The fields of GetStatus that come from the admin port. */
  readonly adminStatus?: (() => Partial<GetStatusResponse> | undefined) | undefined;
}

/** The RPC handlers of an AllocSvr. Input is validated here and trusted afterwards. */
export class AllocService {
  readonly #node: AllocNode;
  readonly #clock: Clock;
  readonly #version: string;
  readonly #isStrict: boolean;
  readonly #quotas: Quotas | undefined;
  readonly #alarms: ActiveAlarms;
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
  readonly #watchers: Watchers;
  readonly #stats: ExchangeStats;
  #tableWaiterCount = 0;

  constructor(options: ServiceOptions) {
    this.#node = options.node;
    this.#clock = options.clock;
    this.#version = options.version;
    this.#isStrict = options.isStrict;
    this.#quotas = options.quotas;
    this.#alarms = options.alarms;
    this.#adminStatus = options.adminStatus;
    this.#frames = new FrameServer(options.node);
    const { failedCounts } = this.#frames.reply;
    const counts = { streamCount: 0, frameCount: 0, opCount: 0, keyOpCount: 0, watchCount: 0, lateOpCount: 0, overQuotaCount: 0, answeredCount: 0 };
    this.#stats = { ...counts, failedCounts, replies: new DurationCounts() };
    this.#watchers = new Watchers({ node: options.node, clock: options.clock, stats: this.#stats });
    this.#workQueue = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#frameQueue = new FairQueue(options.clock, { msPerTurn: FRAMES_TURN_MS });
    this.#cooldownQueue = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#unaryQueue = new FairQueue(options.clock, { tasksPerTurn: DELAYED_CALLS_PER_TURN });
    this.#startedAtMs = options.clock.nowMs();
  }

  services(handlers: Handlers): Service[] {
    return [
      handoffService(() => this.#node.sender, handlers),
      { definition: seqServiceCalls, implementation: this.#seqHandlers(handlers) },
      {
        definition: { getRoute: withRoutingTable(RouteServiceService.getRoute, 1) },
        implementation: { getRoute: handlers.unary<GetRouteRequest, GetRouteResponse>((request) => this.#getRoute(request)) },
      },
      {
        definition: AdminServiceService,
        implementation: {
          getStatus: handlers.unary<GetStatusRequest, GetStatusResponse>(() => this.status()),
          disarmAlarms: handlers.unary<DisarmAlarmsRequest, DisarmAlarmsResponse>((request) => disarm(this.#alarms, request)),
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
  status(): GetStatusResponse {
    const uptimeMs = BigInt(Math.floor(this.#clock.nowMs() - this.#startedAtMs));
    const clusterId = this.#node.registration?.clusterId ?? '';
    const role = { $case: 'alloc', value: this.#allocStatus() } as const;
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

  /** Ends every stream, so that clients retry on another AllocSvr. */
  closeStreams(): void {
    for (const stream of [...this.#streams, ...this.#watchStreams])
      stream.refuse(new SeqError('UNAVAILABLE', 'this AllocSvr is closing', { definite: false }));
  }

  /** Includes the counts of the node. */
  get underWay(): UnderWay {
    const own = {
      pendingOps: this.#frames.pendingCount,
      watches: this.#stats.watchCount,
      versionWaiters: this.#tableWaiterCount,
      workQueue: this.#workQueue.waitingCount + this.#frameQueue.waitingCount + this.#cooldownQueue.waitingCount + this.#unaryQueue.waitingCount,
      leakedStreams: this.#stats.streamCount - this.#streams.size,
    };
    return sumUnderWay([own, this.#node.underWay, ...[...this.#streams].map((exchange) => exchange.underWay)]);
  }

  get exchangeStats(): Readonly<ExchangeStats> {
    return this.#stats;
  }

  #seqHandlers(handlers: Handlers): Service['implementation'] {
    const unary = <Request extends Versioned>(answer: (request: Request, context: WaitContext) => unknown, costOf?: (request: Request) => Cost) =>
      handlers.unary(rejectInvalid(this.#withAdmission(answer, costOf)));
    const next = unary(this.#next.bind(this), ({ count }) => ({ opCount: 1, numberCount: count === 0 ? 1 : count }));
    const batch = unary(this.#nextMany.bind(this), (request) => {
      const { length } = 'keys' in request ? request.keys : request.uids;
      return { opCount: length, numberCount: length };
    });
    const current = unary(this.#current.bind(this));
    const advance = unary(this.#advance.bind(this));
    return {
      next,
      nextKey: next,
      nextMany: batch,
      nextManyKeys: batch,
      current,
      currentKey: current,
      advance,
      advanceKey: advance,
      reserve: unary(this.#reserve.bind(this), () => ({ opCount: 1, numberCount: 1 })),
      settle: unary(this.#settle.bind(this)),
      stable: unary(this.#stable.bind(this)),
      exchange: handlers.duplex<OpsFrame | SeqError, Buffer>((stream) => this.#exchange(stream, handlers)),
      watch: handlers.duplex((stream: WatchServerStream) => this.#watch(stream, handlers)),
    };
  }

  #watch(stream: WatchServerStream, handlers: Handlers): void {
    const quotaKey = quotaKeyOf(stream);
    const watch = new WatchStream(stream, {
      node: this.#node,
      watchers: this.#watchers,
      clock: this.#clock,
      handlers,
      workQueue: this.#workQueue,
      admit: (counter, known) => {
        this.charge(quotaKey, ONE_OPERATION);
        return this.#locate(counter?.value, { routingVersion: versionToWire(known) });
      },
      onClosed: (closed) => this.#watchStreams.delete(closed),
    });
    this.#watchStreams.add(watch);
  }

  #exchange(stream: OpsServerStream, handlers: Handlers): void {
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
      isStrict: this.#isStrict,
      quota: this.#quotaOf(quotaKey),
      waitForTable: (version, context) => this.#waitForTable(version, context),
      onClosed: (closed) => this.#streams.delete(closed),
    });
    this.#streams.add(exchange);
  }

  #next(request: NextRequest | NextKeyRequest, context: WaitContext): NextResponse | Promise<NextResponse> {
    const count = parseCount(request.count === 0 ? 1 : request.count, RANGE_COUNT_MAX);
    const { section, slot } = this.#locate(uidOrKeyOf(request), request);
    const operation = { section, slot, count, floor: parseFloor(request.floor) };
    const taken = this.#confirmIfStrict(request, [operation], context, (confirmed) => this.#node.next(operation, context, confirmed));
    return andThen(taken, (allocation) => this.#toNextResponse(allocation, request));
  }

  #toNextResponse({ first, last, epoch }: Allocation, request: Versioned): NextResponse {
    const { routing, routingDelta } = this.#routingUpdateFor(request.routingVersion);
    return { first, last, epoch: BigInt(epoch), routing, routingDelta };
  }

  #nextMany(request: NextManyRequest | NextManyKeysRequest, context: WaitContext): Buffer | Promise<Buffer> {
    const { floors } = request;
    const [noun, names] = 'keys' in request ? ['key', request.keys] : ['uid', request.uids];
    const { length } = names;
    if (length > UIDS_PER_REQUEST_MAX) throw new SeqError('INVALID_ARGUMENT', `a batch has at most ${UIDS_PER_REQUEST_MAX} ${noun}s, got ${length}`);
    if (floors.length !== 0 && floors.length !== length)
      throw new SeqError('INVALID_ARGUMENT', `a batch has a floor for each ${noun} or none at all: ${length} ${noun}s, got ${floors.length} floors`);
    const requestsOf = (from: number, to: number): (AllocationRequest | SeqError)[] =>
      names.slice(from, to).map((name, at) => this.#parseBatchItem(name, floors[from + at] ?? 0n, request));
    const partOf = (items: readonly BatchItem[]): Uint8Array => encodeBatch({ items: items.map((item) => this.#toWireItem(item)) });
    const sections = this.#isStrictCall(request)
      ? requestsOf(0, length).flatMap((operation) => (operation instanceof SeqError ? [] : [operation]))
      : [];
    const parts = this.#confirmIfStrict<Uint8Array[]>(request, sections, context, (confirmed) => {
      const options = { node: this.#node, clock: this.#clock, context, confirmed };
      if (length > BATCH_UIDS_PER_TURN) return nextManyInTurns({ ...options, workQueue: this.#workQueue, uidCount: length, requestsOf, partOf });
      return andThen(nextMany({ ...options, requests: requestsOf(0, length) }), (items) => [partOf(items)]);
    });
    return andThen(parts, (encoded) => Buffer.concat([...encoded, encodeBatch(this.#routingUpdateFor(request.routingVersion))]));
  }

  #toWireItem(item: BatchItem): NextManyItem {
    if (item instanceof SeqError) return { seq: 0n, epoch: 0n, error: errorToDetail(item, this.#node.table?.version) };
    return { seq: item.first, epoch: BigInt(item.epoch), error: undefined };
  }

  #current(request: CurrentRequest | CurrentKeyRequest, context: WaitContext): CurrentResponse | Promise<CurrentResponse> {
    const toResponse = ({ seq, exact, epoch }: Current): CurrentResponse => ({
      seq,
      exact,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    });
    const operation = { ...this.#locate(uidOrKeyOf(request), request), floor: parseFloor(request.floor) };
    const current = this.#confirmIfStrict(request, [operation], context, (confirmed) => this.#node.current(operation, context, confirmed));
    return andThen(current, toResponse);
  }

  #advance(request: AdvanceRequest | AdvanceKeyRequest, context: WaitContext): AdvanceResponse | Promise<AdvanceResponse> {
    if (request.to === 0n) throw new SeqError('INVALID_ARGUMENT', 'the target of an advance must be in [1, 2^63-1], got 0');
    const toResponse = ({ seq, epoch }: Current): AdvanceResponse => ({
      seq,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    });
    const operation = { ...this.#locate(uidOrKeyOf(request), request), to: request.to };
    const advanced = this.#confirmIfStrict({ strict: false }, [operation], context, (confirmed) => this.#node.advance(operation, context, confirmed));
    return andThen(advanced, toResponse);
  }

  #reserve(request: ReserveRequest, context: WaitContext): ReserveResponse | Promise<ReserveResponse> {
    const operation = { ...this.#parseReservation(request), floor: parseFloor(request.floor) };
    const reserved = this.#confirmIfStrict(request, [operation], context, (confirmed) => this.#node.reserve(operation, context, confirmed));
    return andThen(reserved, ({ seq, lastsMs, epoch }) => ({
      seq,
      lastsMs,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    }));
  }

  #settle(request: SettleRequest, context: WaitContext): SettleResponse | Promise<SettleResponse> {
    const operation = this.#parseReservation(request);
    const settled = this.#confirmIfStrict(request, [operation], context, (confirmed) => this.#node.settle(operation, context, confirmed));
    return andThen(settled, ({ outcome, seq, epoch }) => ({
      outcome: SETTLE_OUTCOMES[outcome],
      seq,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    }));
  }

  #stable(request: StableRequest, context: WaitContext): StableResponse | Promise<StableResponse> {
    const counter = this.#locate(request.counter?.value, request);
    const deadlineMs = Math.min(this.#clock.nowMs() + Math.min(request.waitMs, STABLE_WAIT_MAX_MS), context.deadlineMs - LONG_POLL_MARGIN_MS);
    const wait = this.#watchers.waitUntilAbove(counter, parseAfter(request.after), { deadlineMs, isCancelled: () => context.isCancelled() });
    const read = () => this.#confirmIfStrict(request, [counter], context, (confirmed) => this.#node.stable(counter, context, confirmed));
    return andThen(wait === undefined ? read() : wait.then(read), ({ stable, latest, latestStableInMs, epoch }) => ({
      stable,
      latest,
      latestStableInMs,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    }));
  }

  /**
   * Wraps a unary handler. It charges `costOf(request)` to the caller's quota. If the caller knows of a newer table,
   * that table is about to arrive, so the call waits briefly for it.
   */
  #withAdmission<Request extends Versioned, Response>(
    answer: (request: Request, context: WaitContext) => Response | Promise<Response>,
    costOf: (request: Request) => Cost = () => ONE_OPERATION,
  ): (request: Request, context: CallContext) => Response | Promise<Response> {
    return (request, context) => {
      if (this.#quotas !== undefined) this.charge(context.quotaKey, costOf(request));
      this.#stats.keyOpCount += keyCountOf(request);
      const tableWait = request.heardVersion === undefined ? undefined : this.#waitForTable(versionFromWire(request.heardVersion), context);
      const answered = tableWait === undefined ? answer(request, context) : tableWait.then(() => answer(request, context));
      return answered instanceof Promise ? this.#unaryQueue.paced(answered) : answered;
    };
  }

  #quotaOf(quotaKey: string | undefined): Quota | undefined {
    return quotaKey === undefined ? undefined : this.#quotas?.of(quotaKey, this.#clock.nowMs());
  }

  /** Returns `undefined` if the table has already arrived or too many calls are waiting. */
  #waitForTable(version: Version, context: WaitContext): Promise<void> | undefined {
    const { routing } = this.#node;
    if (isSame(version, NO_VERSION) || !routing.isBehind(version) || this.#tableWaiterCount >= TABLE_WAITERS_MAX) return undefined;
    const limitMs = Math.min(TABLE_WAIT_MAX_MS, context.deadlineMs - this.#clock.nowMs());
    this.#tableWaiterCount += 1;
    return routing.waitForVersion(version, limitMs).finally(() => (this.#tableWaiterCount -= 1));
  }

  #getRoute(request: GetRouteRequest): GetRouteResponse {
    if (this.#node.table === undefined) throw starting('this AllocSvr has no routing table yet');
    const { sets } = this.#node.routing;
    return { ...this.#routingUpdateFor(request.routingVersion), sets: BigInt(sets.version) > request.setsVersion ? setMapToWire(sets) : undefined };
  }

  #allocStatus(): AllocStatus {
    const node = this.#node;
    const now = this.#clock.now();
    return {
      allocId: node.id,
      incarnation: node.incarnation,
      isServing: node.isServingAt(now),
      leaseLeftMs: BigInt(Math.floor(node.leaseLeftMsAt(now))),
      sectionCount: node.sectionCount,
      routingVersion: node.table === undefined ? undefined : versionToWire(node.table.version),
      handedOutCount: BigInt(node.handedOutCount),
      residentUidCount: BigInt(node.residentUidCount),
      sections: largestSections(node.opened, SECTIONS_SHOWN_MAX).map((section) => ({
        section: section.section,
        epoch: BigInt(section.epoch),
        residentUidCount: BigInt(section.residentUidCount),
        callsPerSecond: Math.round(section.callsPerSecond),
        trueMax: section.trueMax,
        maxSeq: section.maxSeq,
      })),
    };
  }

  /** Calls `answer` immediately, or for a STRICT call after the ownership of its sections is confirmed. */
  #confirmIfStrict<Answer>(
    call: { readonly strict: boolean },
    operations: readonly Pick<AllocationRequest, 'section'>[],
    context: WaitContext,
    answer: (confirmed: Confirmed | undefined) => Answer | Promise<Answer>,
  ): Answer | Promise<Answer> {
    if (!this.#isStrictCall(call)) return answer(undefined);
    return this.#node.confirm(new Set(operations.map(({ section }) => section)), context).then(answer);
  }

  #isStrictCall({ strict }: { readonly strict: boolean }): boolean {
    return strict || this.#isStrict;
  }

  /** Finds the counter of a uid, which is a bigint, or of a key, which is a string. */
  #locate(name: bigint | string | undefined, { routingVersion }: Pick<Versioned, 'routingVersion'>): CounterLocation {
    if (typeof name === 'bigint') return locate(this.#node.geometry, parseUid(name));
    if (name === undefined) throw new SeqError('INVALID_ARGUMENT', 'a request must have a uid or a key, got neither');
    return this.#node.locateKey(Buffer.from(name), callerVersionFromWire(routingVersion));
  }

  #parseReservation(request: ReserveRequest | SettleRequest): ReservationRef {
    const { counter, id } = request;
    const { section, slot } = this.#locate(counter?.value, request);
    const bytesOf = (text: string): string => Buffer.from(text).toString('latin1');
    return { section, slot, id: parseReservationId({ id: bytesOf(id), key: counter?.$case === 'key' ? bytesOf(counter.value) : undefined }) };
  }

  /** Returns the error so that an invalid uid or key does not fail the rest of its batch. */
  #parseBatchItem(name: bigint | string, floor: bigint, request: Versioned): AllocationRequest | SeqError {
    try {
      // No spread here, for speed: V8 would give each object its own shape.
      const { section, slot } = this.#locate(name, request);
      return { section, slot, count: 1, floor: parseFloor(floor) };
    } catch (error) {
      return refusalOf(error);
    }
  }

  #routingUpdateFor(version: common.Version | undefined): RoutingUpdate {
    return routingUpdateFor(this.#node.routing, callerVersionFromWire(version)) ?? NO_ROUTING_UPDATE;
  }
}

function uidOrKeyOf(request: { readonly uid: bigint } | { readonly key: string }): bigint | string {
  return 'key' in request ? request.key : request.uid;
}

function keyCountOf({ key, keys, counter }: Versioned & Partial<NextKeyRequest & NextManyKeysRequest & StableRequest>): number {
  return keys?.length ?? Number(key !== undefined || counter?.$case === 'key');
}

/** Wraps a handler whose decoder returns a SeqError in place of an invalid request. */
function rejectInvalid<Request extends object, Response>(answer: (request: Request, context: CallContext) => Response) {
  return (request: Request | SeqError, context: CallContext): Response => {
    if (request instanceof SeqError) throw request;
    return answer(request, context);
  };
}

/** Maps a value that may be a promise. An immediate value stays synchronous. */
function andThen<Value, Result>(value: Value | Promise<Value>, map: (value: Value) => Result): Result | Promise<Result> {
  return value instanceof Promise ? value.then(map) : map(value);
}
