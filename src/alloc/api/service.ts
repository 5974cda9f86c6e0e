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
import { encodeBatch, nextManyCall, withRoutingTable } from '../../rpc/codec/seq-service.js';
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
  type AdvanceRequest,
  type AdvanceResponse,
  type CurrentRequest,
  type CurrentResponse,
  type GetRouteRequest,
  type GetRouteResponse,
  type NextManyItem,
  type NextManyRequest,
  type NextRequest,
  type NextResponse,
  RouteServiceService,
  SeqServiceService,
} from '../../rpc/gen/seqsvr/v1/seq.js';
import { RANGE_COUNT_MAX, UIDS_PER_REQUEST_MAX } from '../../rpc/limits.js';
import type { CallContext, Handlers, Service } from '../../rpc/server/service.js';
import { errorToDetail } from '../../rpc/status.js';
import { largestSections } from '../counters/section-stats.js';
import { handoffService } from '../handoff/service.js';
import { type AllocNode, refusalOf, starting } from '../node.js';
import type { Allocation, AllocationRequest, Confirmed, Current, WaitContext } from '../types.js';
import { type ExchangeStats, ExchangeStream } from './exchange-stream.js';
import { FrameServer, NO_ROUTING_UPDATE, type RoutingUpdate, routingUpdateFor } from './frame.js';
import type { Quota, Quotas } from './limits.js';
import { BATCH_UIDS_PER_TURN, type BatchItem, nextMany, nextManyInTurns } from './pending-operations.js';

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
const ONE_OPERATION: Cost = { opCount: 1, numberCount: 0 };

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
}

/** The RPC handlers of an AllocSvr. Input is validated here and trusted afterwards. */
export class AllocService {
  readonly #node: AllocNode;
  readonly #clock: Clock;
  readonly #version: string;
  readonly #isStrict: boolean;
  readonly #quotas: Quotas | undefined;
  readonly #alarms: ActiveAlarms;
  readonly #startedAtMs: number;
  readonly #frames: FrameServer;
  readonly #workQueue: FairQueue;
  readonly #frameQueue: FairQueue;
  readonly #cooldownQueue: FairQueue;
  /** Paces the replies to unary calls that had to wait. */
  readonly #unaryQueue: FairQueue;
  readonly #streams = new Set<ExchangeStream>();
  readonly #stats: ExchangeStats;
  #tableWaiterCount = 0;

  constructor(options: ServiceOptions) {
    this.#node = options.node;
    this.#clock = options.clock;
    this.#version = options.version;
    this.#isStrict = options.isStrict;
    this.#quotas = options.quotas;
    this.#alarms = options.alarms;
    this.#frames = new FrameServer(options.node);
    const { failedCounts } = this.#frames.reply;
    const counts = { streamCount: 0, frameCount: 0, opCount: 0, lateOpCount: 0, overQuotaCount: 0, answeredCount: 0 };
    this.#stats = { ...counts, failedCounts, replies: new DurationCounts() };
    this.#workQueue = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#frameQueue = new FairQueue(options.clock, { msPerTurn: FRAMES_TURN_MS });
    this.#cooldownQueue = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#unaryQueue = new FairQueue(options.clock, { tasksPerTurn: DELAYED_CALLS_PER_TURN });
    this.#startedAtMs = options.clock.nowMs();
  }

  services(handlers: Handlers): Service[] {
    return [
      handoffService(() => this.#node.sender, handlers),
      {
        definition: {
          next: withRoutingTable(SeqServiceService.next, 4),
          nextMany: nextManyCall,
          current: withRoutingTable(SeqServiceService.current, 4),
          exchange: exchangeCall,
          advance: withRoutingTable(SeqServiceService.advance, 3),
        },
        implementation: {
          next: handlers.unary(
            this.#withAdmission<NextRequest, NextResponse>(
              (request, context) => this.#next(request, context),
              ({ count }) => ({ opCount: 1, numberCount: count === 0 ? 1 : count }),
            ),
          ),
          nextMany: handlers.unary(
            rejectInvalid(
              this.#withAdmission<NextManyRequest, Buffer>(
                (request, context) => this.#nextMany(request, context),
                ({ uids: { length } }) => ({ opCount: length, numberCount: length }),
              ),
            ),
          ),
          current: handlers.unary(this.#withAdmission<CurrentRequest, CurrentResponse>((request, context) => this.#current(request, context))),
          exchange: handlers.duplex<OpsFrame | SeqError, Buffer>((stream) => this.#exchange(stream, handlers)),
          advance: handlers.unary(this.#withAdmission<AdvanceRequest, AdvanceResponse>((request, context) => this.#advance(request, context))),
        },
      },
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
    return { name: this.#node.id, clusterId, version: this.#version, pid: process.pid, uptimeMs, role, alarms, knownLevel: NEWEST_LEVEL };
  }

  /** Ends every Exchange stream, so that clients retry on another AllocSvr. */
  closeStreams(): void {
    for (const exchange of this.#streams) exchange.refuse(new SeqError('UNAVAILABLE', 'this AllocSvr is closing', { definite: false }));
  }

  /** Includes the counts of the node. */
  get underWay(): UnderWay {
    const own = {
      pendingOps: this.#frames.pendingCount,
      versionWaiters: this.#tableWaiterCount,
      workQueue: this.#workQueue.waitingCount + this.#frameQueue.waitingCount + this.#cooldownQueue.waitingCount + this.#unaryQueue.waitingCount,
      leakedStreams: this.#stats.streamCount - this.#streams.size,
    };
    return sumUnderWay([own, this.#node.underWay, ...[...this.#streams].map((exchange) => exchange.underWay)]);
  }

  get exchangeStats(): Readonly<ExchangeStats> {
    return this.#stats;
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

  #next(request: NextRequest, context: WaitContext): NextResponse | Promise<NextResponse> {
    const count = parseCount(request.count === 0 ? 1 : request.count, RANGE_COUNT_MAX);
    const { section, slot } = this.#locate(request.uid);
    const operation = { section, slot, count, floor: parseFloor(request.floor) };
    const taken = this.#confirmIfStrict(request, [operation], context, (confirmed) => this.#node.next(operation, context, confirmed));
    return andThen(taken, (allocation) => this.#toNextResponse(allocation, request));
  }

  #toNextResponse({ first, last, epoch }: Allocation, request: NextRequest): NextResponse {
    const { routing, routingDelta } = this.#routingUpdateFor(request.routingVersion);
    return { first, last, epoch: BigInt(epoch), routing, routingDelta };
  }

  #nextMany(request: NextManyRequest, context: WaitContext): Buffer | Promise<Buffer> {
    const { uids, floors } = request;
    const { length } = uids;
    if (length > UIDS_PER_REQUEST_MAX) throw new SeqError('INVALID_ARGUMENT', `a batch has at most ${UIDS_PER_REQUEST_MAX} uids, got ${length}`);
    if (floors.length !== 0 && floors.length !== length)
      throw new SeqError('INVALID_ARGUMENT', `a batch has a floor for each uid or none at all: ${length} uids, got ${floors.length} floors`);
    const requestsOf = (from: number, to: number): (AllocationRequest | SeqError)[] =>
      uids.slice(from, to).map((uid, at) => this.#parseBatchItem(uid, floors[from + at] ?? 0n));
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

  #current(request: CurrentRequest, context: WaitContext): CurrentResponse | Promise<CurrentResponse> {
    const toResponse = ({ seq, exact, epoch }: Current): CurrentResponse => ({
      seq,
      exact,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    });
    const operation = { ...this.#locate(request.uid), floor: parseFloor(request.floor) };
    const current = this.#confirmIfStrict(request, [operation], context, (confirmed) => this.#node.current(operation, context, confirmed));
    return andThen(current, toResponse);
  }

  #advance(request: AdvanceRequest, context: WaitContext): AdvanceResponse | Promise<AdvanceResponse> {
    if (request.to === 0n) throw new SeqError('INVALID_ARGUMENT', 'the target of an advance must be in [1, 2^63-1], got 0');
    const toResponse = ({ seq, epoch }: Current): AdvanceResponse => ({
      seq,
      epoch: BigInt(epoch),
      ...this.#routingUpdateFor(request.routingVersion),
    });
    const operation = { ...this.#locate(request.uid), to: request.to };
    const advanced = this.#confirmIfStrict({ strict: false }, [operation], context, (confirmed) => this.#node.advance(operation, context, confirmed));
    return andThen(advanced, toResponse);
  }

  /**
   * Wraps a unary handler. It charges `costOf(request)` to the caller's quota. If the caller knows of a newer table,
   * that table is about to arrive, so the call waits briefly for it.
   */
  #withAdmission<Request extends { readonly heardVersion?: common.Version | undefined }, Response>(
    answer: (request: Request, context: WaitContext) => Response | Promise<Response>,
    costOf: (request: Request) => Cost = () => ONE_OPERATION,
  ): (request: Request, context: CallContext) => Response | Promise<Response> {
    return (request, context) => {
      if (this.#quotas !== undefined) this.charge(context.quotaKey, costOf(request));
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

  #locate(uid: bigint) {
    return locate(this.#node.geometry, parseUid(uid));
  }

  /** Returns the error so that an invalid uid does not fail the rest of its batch. */
  #parseBatchItem(uid: bigint, floor: bigint): AllocationRequest | SeqError {
    try {
      // No spread here, for speed: V8 would give each object its own shape.
      const { section, slot } = this.#locate(uid);
      return { section, slot, count: 1, floor: parseFloor(floor) };
    } catch (error) {
      return refusalOf(error);
    }
  }

  #routingUpdateFor(version: common.Version | undefined): RoutingUpdate {
    return routingUpdateFor(this.#node.routing, callerVersionFromWire(version)) ?? NO_ROUTING_UPDATE;
  }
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
