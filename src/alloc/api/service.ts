import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { DurationCounts } from '../../base/histogram.js';
import { FairQueue } from '../../base/scheduler.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import type { AlarmBoard } from '../../model/alarms.js';
import { NEWEST_LEVEL } from '../../model/cluster-level.js';
import { locate } from '../../model/geometry.js';
import { parseCount, parseFloor, parseUid } from '../../model/ids.js';
import { isSame, NO_VERSION, type Version } from '../../model/version.js';
import { type Cost, payerOf } from '../../rpc/auth/authenticator.js';
import { exchangeCall, type OpsFrame, type OpsServerStream } from '../../rpc/codec/exchange.js';
import { alarmsToWire, callerVersionFromWire, disarm, setMapToWire, versionFromWire, versionToWire } from '../../rpc/codec/model.js';
import { bringingTables, encodeBatch, nextManyCall } from '../../rpc/codec/seq-service.js';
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
import type { Handlers } from '../../rpc/server/server.js';
import type { CallContext, Service } from '../../rpc/server/service.js';
import { errorToDetail } from '../../rpc/status.js';
import { handoffService } from '../handoff/service.js';
import type { AllocNode } from '../node.js';
import type { Ask, Confirmed, Current, Patience, Taken } from '../types.js';
import { Exchange, type ExchangeFigures } from './exchange-stream.js';
import { FrameServer, NO_ROUTE, routeFor, type RouteReply } from './frame.js';
import type { Quota, Quotas } from './limits.js';
import { BATCH_UIDS_PER_TURN, type Item, nextMany, nextManyInTurns } from './pending-operations.js';

/** What callers are told to wait, in ms, while this node starts. */
const STARTING_RETRY_AFTER_MS = 200;
/** As admin.proto says. */
const SECTIONS_SHOWN_MAX = 100;
/** How long a call waits for a table that its caller has heard of, in ms. A caller that lies waits itself, and no longer. */
const HEARD_WAIT_MAX_MS = 100;
/** Frames are served in one turn of the event loop for so long, in ms; what comes then waits for the next one, where each caller has its turn. */
const FRAMES_TURN_MS = 2;
/** Unary calls that are answered in one turn after a wait: about a millisecond of work. */
const LATE_CALLS_PER_TURN = 32;
/** Calls that wait so at the same time; beyond it they are answered by the table there is. */
const HEARD_WAITERS_MAX = 1_000;

export interface ServiceOptions {
  readonly node: AllocNode;
  readonly clock: Clock;
  /** The program's version, for GetStatus. */
  readonly version: string;
  /** Every call is STRICT, whatever it says itself. */
  readonly isStrict: boolean;
  /** What callers may take; undefined: as much as they like. */
  readonly quotas?: Quotas | undefined;
  readonly alarms: AlarmBoard;
}

/** The gateway of an AllocSvr: what comes in is parsed here and trusted after. */
export class AllocService {
  readonly #node: AllocNode;
  readonly #clock: Clock;
  readonly #version: string;
  readonly #isStrict: boolean;
  readonly #quotas: Quotas | undefined;
  readonly #alarms: AlarmBoard;
  readonly #startedAtMs: number;
  readonly #frames: FrameServer;
  readonly #turns: FairQueue;
  readonly #pace: FairQueue;
  readonly #rests: FairQueue;
  /** Calls that are no frames. */
  readonly #late: FairQueue;
  readonly #exchanges = new Set<Exchange>();
  readonly #figures: ExchangeFigures;
  /** Calls that wait for a table. */
  #waitingCount = 0;

  constructor(options: ServiceOptions) {
    this.#node = options.node;
    this.#clock = options.clock;
    this.#version = options.version;
    this.#isStrict = options.isStrict;
    this.#quotas = options.quotas;
    this.#alarms = options.alarms;
    this.#frames = new FrameServer(options.node);
    const { failedCounts } = this.#frames.draft;
    const counts = { streamCount: 0, frameCount: 0, opCount: 0, lateOpCount: 0, overQuotaCount: 0, answeredCount: 0 };
    this.#figures = { ...counts, failedCounts, replies: new DurationCounts() };
    this.#turns = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#pace = new FairQueue(options.clock, { msPerTurn: FRAMES_TURN_MS });
    this.#rests = new FairQueue(options.clock, { tasksPerTurn: 1 });
    this.#late = new FairQueue(options.clock, { tasksPerTurn: LATE_CALLS_PER_TURN });
    this.#startedAtMs = options.clock.nowMs();
  }

  services(handlers: Handlers): Service[] {
    return [
      handoffService(() => this.#node.source, handlers),
      {
        definition: {
          next: bringingTables(SeqServiceService.next, 4),
          nextMany: nextManyCall,
          current: bringingTables(SeqServiceService.current, 4),
          exchange: exchangeCall,
          advance: bringingTables(SeqServiceService.advance, 3),
        },
        implementation: {
          next: handlers.unary(
            this.#seen<NextRequest, NextResponse>(
              (request, patience) => this.#next(request, patience),
              ({ count }) => ({ opCount: 1, numberCount: count === 0 ? 1 : count }),
            ),
          ),
          nextMany: handlers.unary(
            whole(
              this.#seen<NextManyRequest, Buffer>(
                (request, patience) => this.#nextMany(request, patience),
                ({ uids: { length } }) => ({ opCount: length, numberCount: length }),
              ),
            ),
          ),
          current: handlers.unary(this.#seen<CurrentRequest, CurrentResponse>((request, patience) => this.#current(request, patience))),
          exchange: handlers.duplex<OpsFrame | SeqError, Buffer>((stream) => this.#exchange(stream, handlers)),
          advance: handlers.unary(this.#seen<AdvanceRequest, AdvanceResponse>((request, patience) => this.#advance(request, patience))),
        },
      },
      {
        definition: { getRoute: bringingTables(RouteServiceService.getRoute, 1) },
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

  /** Ends every Exchange stream: whoever asks on goes elsewhere. */
  closeStreams(): void {
    for (const exchange of this.#exchanges) exchange.refuse(new SeqError('UNAVAILABLE', 'this AllocSvr is closing', { definite: false }));
  }

  /** That of its node, too. */
  get underWay(): UnderWay {
    const own = {
      lateOps: this.#frames.lateCount,
      heardWaiters: this.#waitingCount,
      turns: this.#turns.waitingCount + this.#pace.waitingCount + this.#rests.waitingCount + this.#late.waitingCount,
      streamsWithoutEnd: this.#figures.streamCount - this.#exchanges.size,
    };
    return sumUnderWay([own, this.#node.underWay, ...[...this.#exchanges].map((exchange) => exchange.underWay)]);
  }

  get exchangeFigures(): Readonly<ExchangeFigures> {
    return this.#figures;
  }

  #exchange(stream: OpsServerStream, handlers: Handlers): void {
    const payer = payerOf(stream);
    const exchange = new Exchange(stream, {
      node: this.#node,
      frames: this.#frames,
      turns: this.#turns,
      pace: this.#pace,
      rests: this.#rests,
      caller: payer ?? '',
      clock: this.#clock,
      handlers,
      figures: this.#figures,
      isStrict: this.#isStrict,
      quota: this.#quotaOf(payer),
      whenHeard: ({ heardVersion }, patience) => this.#whenHeard(heardVersion, patience),
      onOver: (over) => this.#exchanges.delete(over),
    });
    this.#exchanges.add(exchange);
  }

  #next(request: NextRequest, patience: Patience): NextResponse | Promise<NextResponse> {
    const count = parseCount(request.count === 0 ? 1 : request.count, RANGE_COUNT_MAX);
    const { section, slot } = this.#placeOf(request.uid);
    const ask = { section, slot, count, floor: parseFloor(request.floor) };
    const taken = this.#isStrictCall(request)
      ? this.#confirmed(request, [ask], patience, (confirmed) => this.#node.next(ask, patience, confirmed))
      : this.#node.next(ask, patience);
    if (taken instanceof Promise) return taken.then((later) => this.#toNextResponse(later, request));
    return this.#toNextResponse(taken, request);
  }

  #toNextResponse({ first, last, epoch }: Taken, request: NextRequest): NextResponse {
    const { routing, routingDelta } = this.#routeFor(request.routingVersion);
    return { first, last, epoch: BigInt(epoch), routing, routingDelta };
  }

  #nextMany(request: NextManyRequest, patience: Patience): Buffer | Promise<Buffer> {
    const { uids, floors } = request;
    const { length } = uids;
    if (length > UIDS_PER_REQUEST_MAX) throw new SeqError('INVALID_ARGUMENT', `a batch has at most ${UIDS_PER_REQUEST_MAX} uids, got ${length}`);
    if (floors.length !== 0 && floors.length !== length)
      throw new SeqError('INVALID_ARGUMENT', `a batch has a floor for each uid or none at all: ${length} uids, got ${floors.length} floors`);
    const asksOf = (from: number, to: number): (Ask | SeqError)[] =>
      uids.slice(from, to).map((uid, at) => this.#askOrError(uid, floors[from + at] ?? 0n));
    const partOf = (items: readonly Item[]): Uint8Array => encodeBatch({ items: items.map((item) => this.#toWireItem(item)) });
    const sections = this.#isStrictCall(request) ? asksOf(0, length).flatMap((ask) => (ask instanceof SeqError ? [] : [ask])) : [];
    const parts = this.#confirmed<Uint8Array[]>(request, sections, patience, (confirmed) => {
      const options = { node: this.#node, clock: this.#clock, patience, confirmed };
      if (length > BATCH_UIDS_PER_TURN) return nextManyInTurns({ ...options, turns: this.#turns, uidCount: length, asksOf, partOf });
      const items = nextMany({ ...options, asks: asksOf(0, length) });
      return items instanceof Promise ? items.then((later) => [partOf(later)]) : [partOf(items)];
    });
    const whole = (known: Uint8Array[]): Buffer => Buffer.concat([...known, encodeBatch(this.#routeFor(request.routingVersion))]);
    return parts instanceof Promise ? parts.then(whole) : whole(parts);
  }

  #toWireItem(item: Item): NextManyItem {
    if (item instanceof SeqError) return { seq: 0n, epoch: 0n, error: errorToDetail(item, this.#node.table?.version) };
    return { seq: item.first, epoch: BigInt(item.epoch), error: undefined };
  }

  #current(request: CurrentRequest, patience: Patience): CurrentResponse | Promise<CurrentResponse> {
    const toResponse = ({ seq, exact, epoch }: Current): CurrentResponse => ({
      seq,
      exact,
      epoch: BigInt(epoch),
      ...this.#routeFor(request.routingVersion),
    });
    const ask = { ...this.#placeOf(request.uid), floor: parseFloor(request.floor) };
    const current = this.#confirmed(request, [ask], patience, (confirmed) => this.#node.current(ask, patience, confirmed));
    return current instanceof Promise ? current.then(toResponse) : toResponse(current);
  }

  #advance(request: AdvanceRequest, patience: Patience): AdvanceResponse | Promise<AdvanceResponse> {
    if (request.to === 0n) throw new SeqError('INVALID_ARGUMENT', 'a counter is lifted to a number in [1, 2^63-1], got 0');
    const toResponse = ({ seq, epoch }: Current): AdvanceResponse => ({
      seq,
      epoch: BigInt(epoch),
      ...this.#routeFor(request.routingVersion),
    });
    const ask = { ...this.#placeOf(request.uid), to: request.to };
    const advanced = this.#confirmed({ strict: false }, [ask], patience, (confirmed) => this.#node.advance(ask, patience, confirmed));
    return advanced instanceof Promise ? advanced.then(toResponse) : toResponse(advanced);
  }

  /**
   * Who has heard of a newer table than this node has seen comes from there: that table is on its way, and worth a short wait. `costOf`: what the call
   * counts for against the quota of its caller.
   */
  #seen<Request extends { readonly heardVersion?: common.Version | undefined }, Response>(
    answer: (request: Request, patience: Patience) => Response | Promise<Response>,
    costOf: (request: Request) => Cost = () => ONE_OPERATION,
  ): (request: Request, context: CallContext) => Response | Promise<Response> {
    return (request, context) => {
      if (this.#quotas !== undefined) this.charge(context.payer, costOf(request));
      const heard = request.heardVersion === undefined ? undefined : this.#whenHeard(versionFromWire(request.heardVersion), context);
      const answered = heard === undefined ? answer(request, context) : heard.then(() => answer(request, context));
      return answered instanceof Promise ? this.#late.paced(answered) : answered;
    };
  }

  /** Counts a call, wherever it came in. `payer`: undefined when it is nobody's. Throws RESOURCE_EXHAUSTED when they have used up what they may take. */
  charge(payer: string | undefined, { opCount, numberCount }: Cost): void {
    const quota = this.#quotaOf(payer);
    if (quota === undefined) return;
    const refusal = quota.refusal(opCount, this.#clock.nowMs());
    if (refusal === undefined) return quota.took(Math.min(numberCount, RANGE_COUNT_MAX));
    this.#figures.overQuotaCount += opCount;
    throw refusal;
  }

  #quotaOf(payer: string | undefined): Quota | undefined {
    return payer === undefined ? undefined : this.#quotas?.of(payer, this.#clock.nowMs());
  }

  /** Undefined: there is nothing to wait for, or too many wait already. */
  #whenHeard(version: Version, patience: Patience): Promise<void> | undefined {
    if (isSame(version, NO_VERSION) || this.#waitingCount >= HEARD_WAITERS_MAX) return undefined;
    const limitMs = Math.min(HEARD_WAIT_MAX_MS, patience.deadlineMs - this.#clock.nowMs());
    const seen = this.#node.whenSeen(version, limitMs);
    if (seen === undefined) return undefined;
    this.#waitingCount += 1;
    return seen.finally(() => (this.#waitingCount -= 1));
  }

  #getRoute(request: GetRouteRequest): GetRouteResponse {
    if (this.#node.table === undefined) throw starting('this AllocSvr has no routing table yet');
    const { sets } = this.#node;
    return { ...this.#routeFor(request.routingVersion), sets: BigInt(sets.version) > request.setsVersion ? setMapToWire(sets) : undefined };
  }

  /** What GetStatus answers. */
  status(): GetStatusResponse {
    const uptimeMs = BigInt(Math.floor(this.#clock.nowMs() - this.#startedAtMs));
    const clusterId = this.#node.registration?.clusterId ?? '';
    const role = { $case: 'alloc', value: this.#allocStatus() } as const;
    const alarms = alarmsToWire(this.#alarms.alarms);
    return { name: this.#node.id, clusterId, version: this.#version, pid: process.pid, uptimeMs, role, alarms, knownLevel: NEWEST_LEVEL };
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
      sections: node.largestSections(SECTIONS_SHOWN_MAX).map((section) => ({
        section: section.section,
        epoch: BigInt(section.epoch),
        residentUidCount: BigInt(section.residentUidCount),
        callsPerSecond: Math.round(section.callsPerSecond),
        trueMax: section.trueMax,
        maxSeq: section.maxSeq,
      })),
    };
  }

  /** Answers at once, or for a STRICT call after the ownership of its sections was confirmed. */
  #confirmed<Answer>(
    call: { readonly strict: boolean },
    asks: readonly Pick<Ask, 'section'>[],
    patience: Patience,
    answer: (confirmed: Confirmed | undefined) => Answer | Promise<Answer>,
  ): Answer | Promise<Answer> {
    if (!this.#isStrictCall(call)) return answer(undefined);
    return this.#node.confirm(new Set(asks.map(({ section }) => section)), patience).then(answer);
  }

  #isStrictCall({ strict }: { readonly strict: boolean }): boolean {
    return strict || this.#isStrict;
  }

  #placeOf(uid: bigint) {
    return locate(this.#node.geometry, parseUid(uid));
  }

  /** One bad uid of a batch fails alone. */
  #askOrError(uid: bigint, floor: bigint): Ask | SeqError {
    try {
      // Field by field: see askAt().
      const { section, slot } = this.#placeOf(uid);
      return { section, slot, count: 1, floor: parseFloor(floor) };
    } catch (error) {
      if (SeqError.is(error)) return error;
      throw error;
    }
  }

  #routeFor(version: common.Version | undefined): RouteReply {
    return routeFor(this.#node, callerVersionFromWire(version)) ?? NO_ROUTE;
  }
}

/** For a request that arrives as an error when nobody may send it. */
function whole<Request extends object, Response>(answer: (request: Request, context: CallContext) => Response) {
  return (request: Request | SeqError, context: CallContext): Response => {
    if (request instanceof SeqError) throw request;
    return answer(request, context);
  };
}

const ONE_OPERATION: Cost = { opCount: 1, numberCount: 0 };

function starting(message: string): SeqError {
  return new SeqError('UNAVAILABLE', message, { definite: true, retryAfterMs: STARTING_RETRY_AFTER_MS });
}
