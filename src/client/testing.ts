import { unreachable } from '../base/assert.js';
import { type Clock, systemClock } from '../base/clock.js';
import { type ErrorCode, optional, type Redirect, SeqError } from '../base/errors.js';
import { checkGeometry, contains, DEFAULT_GEOMETRY, type Geometry, sectionCountOf, SECTIONS_MAX, UIDS_PER_SECTION_MAX } from '../model/geometry.js';
import { parseAllocId, parseUid, SEQ_MAX, toEpoch, type Uid, UID_MAX } from '../model/ids.js';
import type { RoutingTable } from '../model/routing.js';
import { NO_SETS, parseSetMap, type SetMap } from '../model/sets.js';
import { isNewer } from '../model/version.js';
import { exchangeCall, type OpsFrame, type OpsServerStream } from '../rpc/codec/exchange.js';
import { callerVersionFromWire, setMapToWire, tableToWire, versionToWire } from '../rpc/codec/model.js';
import type * as common from '../rpc/gen/seqsvr/v1/common.js';
import * as wire from '../rpc/gen/seqsvr/v1/seq.js';
import { RANGE_COUNT_MAX, UIDS_PER_REQUEST_MAX } from '../rpc/limits.js';
import { GrpcServer } from '../rpc/server/server.js';
import { Handlers, type Service } from '../rpc/server/service.js';
import { errorToDetail } from '../rpc/status.js';

export type { SetEntry, SetMap } from '../model/sets.js';

/** How a broken connection looks to a caller: gRPC's UNAVAILABLE without our trailer. */
const BROKEN_CONNECTION = { code: 14, details: 'the reply was dropped by a MemorySeqServer' };

export type MemorySeqMethod = 'next' | 'nextMany' | 'current' | 'advance' | 'getRoute';

/** A fault to inject into a call. */
export type MemorySeqFault =
  /** Rejects the call with this error without allocating anything. */
  | { readonly type: 'error'; readonly code: ErrorCode; readonly redirect?: Redirect; readonly retryAfterMs?: number }
  /** Serves the call after a delay. */
  | { readonly type: 'delay'; readonly delayMs: number }
  /** Serves the call but drops the reply. The caller sees a broken connection and cannot know the outcome. */
  | { readonly type: 'dropReply' };

export interface MemorySeqInjection {
  readonly method: MemorySeqMethod;
  readonly fault: MemorySeqFault;
  /**
   * How many of the next calls of the method are affected. On a client's stream, a frame of several operations counts
   * as `nextMany`, and each operation as `next` or `current`. Default 1; Infinity affects all calls.
   */
  readonly times?: number;
}

export interface MemorySeqServerOptions {
  readonly faults?: readonly MemorySeqInjection[];
  /** First uid of the set. Default 0. */
  readonly firstUid?: bigint;
  /** Last uid of the set, inclusive. Default: `firstUid` + 2^32-1, capped at the largest uid. */
  readonly lastUid?: bigint;
  readonly clock?: Clock;
}

/**
 * An in-memory seqsvr for tests. It serves the real gRPC API on a free port of 127.0.0.1 and can inject faults.
 * Nothing is persisted or replicated.
 *
 *   await using server = await MemorySeqServer.start();
 *   await using client = await SeqClient.connect({ endpoints: [server.address] });
 *   server.inject({ method: 'next', fault: { type: 'error', code: 'UNAVAILABLE' }, times: 2 });
 *   await client.next(42n); // 1n, at the third attempt
 */
export class MemorySeqServer {
  readonly #clock: Clock;
  readonly #lastSeqs = new Map<Uid, bigint>();
  readonly #callCounts: Record<MemorySeqMethod, number> = { next: 0, nextMany: 0, current: 0, advance: 0, getRoute: 0 };
  readonly #abortDelayed = new Set<() => void>();
  readonly #streams = new Set<OpsServerStream>();
  #faults: { readonly method: MemorySeqMethod; readonly fault: MemorySeqFault; times: number }[] = [];
  #server: GrpcServer | undefined;
  #table: RoutingTable;
  #sets: SetMap = NO_SETS;
  #closing: Promise<void> | undefined;

  private constructor(geometry: Geometry, clock: Clock) {
    this.#clock = clock;
    this.#table = { version: { generation: 1, value: 1 }, geometry, allocs: [], stores: [], runs: [] };
  }

  /** Throws INVALID_ARGUMENT if the uid range is invalid. */
  static async start(options: MemorySeqServerOptions = {}): Promise<MemorySeqServer> {
    const geometry = geometryOf(options);
    const clock = options.clock ?? systemClock;
    const memory = new MemorySeqServer(geometry, clock);
    for (const injection of options.faults ?? []) memory.inject(injection);
    const server = await GrpcServer.start({ address: '127.0.0.1:0', services: memory.#services(), clock });
    memory.#server = server;
    const alloc = { id: parseAllocId('memory'), address: server.address, zone: '' };
    memory.#table = { ...memory.#table, allocs: [alloc], runs: [{ sectionCount: sectionCountOf(geometry), alloc: 0, epoch: toEpoch(1) }] };
    return memory;
  }

  /** `host:port`, for the `endpoints` of a client. */
  get address(): string {
    return this.#server?.address ?? '';
  }

  /** Calls received so far, including those affected by a fault. */
  get callCounts(): Readonly<Record<MemorySeqMethod, number>> {
    return { ...this.#callCounts };
  }

  /** The routing table that replies carry and GetRoute returns. */
  get table(): RoutingTable {
    return this.#table;
  }

  /** Replaces the routing table, for example to point at another server. Clients accept only a newer version. */
  setTable(table: RoutingTable): void {
    this.#table = table;
  }

  /** Replaces the set map. Clients accept only a newer version. Throws INVALID_ARGUMENT if the map is invalid. */
  setSets(sets: SetMap): void {
    this.#sets = parseSetMap(sets);
  }

  /** Queues a fault for the next calls of a method, behind any faults injected earlier. */
  inject({ method, fault, times = 1 }: MemorySeqInjection): void {
    this.#faults.push({ method, fault, times });
  }

  /** Removes all pending faults. */
  heal(): void {
    this.#faults = [];
  }

  /** Returns the last number allocated for the uid, or 0n if there is none. */
  lastSeqOf(uid: bigint | number | string): bigint {
    return this.#lastSeqs.get(parseUid(uid)) ?? 0n;
  }

  /** Sets a counter, for example close to its maximum (2^63-1) or to simulate a takeover between two servers. */
  setLastSeq(uid: bigint | number | string, seq: bigint): void {
    this.#lastSeqs.set(parseUid(uid), seq);
  }

  /** Fails delayed calls as if the connection had broken, and frees the port. Idempotent. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    for (const abort of this.#abortDelayed) abort();
    this.#abortDelayed.clear();
    for (const stream of this.#streams) stream.emit('error', BROKEN_CONNECTION);
    await this.#server?.close();
  }

  #services(): Service[] {
    const handlers = new Handlers({ clock: this.#clock, onBug: throwLater });
    const next = handlers.unary((request: wire.NextRequest) => this.#next(request));
    const nextMany = handlers.unary((request: wire.NextManyRequest) => this.#nextMany(request));
    const current = handlers.unary((request: wire.CurrentRequest) => this.#current(request));
    const advance = handlers.unary((request: wire.AdvanceRequest) => this.#advance(request));
    const getRoute = handlers.unary((request: wire.GetRouteRequest) => ({
      routing: this.#newerThan(request.routingVersion),
      sets: BigInt(this.#sets.version) > request.setsVersion ? setMapToWire(this.#sets) : undefined,
    }));
    return [
      {
        definition: { ...wire.SeqServiceService, exchange: exchangeCall },
        implementation: {
          exchange: handlers.duplex((stream: OpsServerStream) => this.#exchange(stream, handlers)),
          next: this.#withFaults('next', next, handlers),
          nextMany: this.#withFaults('nextMany', nextMany, handlers),
          current: this.#withFaults('current', current, handlers),
          advance: this.#withFaults('advance', advance, handlers),
        },
      },
      { definition: wire.RouteServiceService, implementation: { getRoute: this.#withFaults('getRoute', getRoute, handlers) } },
    ];
  }

  #exchange(stream: OpsServerStream, handlers: Handlers): void {
    this.#streams.add(stream);
    for (const event of ['cancelled', 'close']) stream.on(event, () => this.#streams.delete(stream));
    const host: ExchangeHost = {
      begin: (method) => this.#begin(method),
      next: (uid, count, floor) => this.#allocate(uid, count, floor).first,
      current: (uid, floor) => this.#lastNotBelow(floor, this.#parse(uid)),
      routing: (version) => this.#newerThan(version),
      refusal,
      delay: (delayMs, actions) => this.#delay(delayMs, actions),
    };
    exchange(stream, host, handlers);
  }

  #begin(method: MemorySeqMethod): MemorySeqFault | undefined {
    this.#callCounts[method]++;
    return this.#takeFault(method);
  }

  #withFaults<Request, Response>(method: MemorySeqMethod, serve: Unary<Request, Response>, handlers: Handlers): Unary<Request, Response> {
    return (call, callback) => {
      const fault = this.#begin(method);
      switch (fault?.type) {
        case undefined:
          return serve(call, callback);
        case 'error': {
          const refuse = handlers.unary<Request, Response>(() => {
            throw refusal(fault);
          });
          return refuse(call, callback);
        }
        case 'delay':
          return this.#delay(fault.delayMs, { serve: () => serve(call, callback), abort: () => callback(BROKEN_CONNECTION) });
        case 'dropReply':
          return serve(call, (error) => callback(error ?? BROKEN_CONNECTION));
        default:
          return unreachable(fault);
      }
    };
  }

  #takeFault(method: MemorySeqMethod): MemorySeqFault | undefined {
    const found = this.#faults.find((fault) => fault.method === method && fault.times > 0);
    if (found === undefined) return undefined;
    found.times--;
    if (found.times === 0) this.#faults = this.#faults.filter((fault) => fault !== found);
    return found.fault;
  }

  #delay(delayMs: number, { serve, abort }: { readonly serve: () => void; readonly abort: () => void }): void {
    const cancel = this.#clock.after(delayMs, () => {
      this.#abortDelayed.delete(abortNow);
      serve();
    });
    const abortNow = (): void => {
      cancel();
      abort();
    };
    this.#abortDelayed.add(abortNow);
  }

  #next({ uid, count, floor, routingVersion }: wire.NextRequest): wire.NextResponse {
    const { first, last } = this.#allocate(uid, count === 0 ? 1 : count, floor);
    return { first, last, epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  #advance({ uid, to, routingVersion }: wire.AdvanceRequest): wire.AdvanceResponse {
    const parsed = this.#parse(uid);
    if (to < 1n || to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `the target of advance must be in [1, ${SEQ_MAX}], got ${to}`);
    const last = this.#lastSeqs.get(parsed) ?? 0n;
    const seq = to > last ? to : last;
    this.#lastSeqs.set(parsed, seq);
    return { seq, epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  #nextMany({ uids, floors, routingVersion }: wire.NextManyRequest): wire.NextManyResponse {
    if (uids.length > UIDS_PER_REQUEST_MAX) throw new SeqError('INVALID_ARGUMENT', `at most ${UIDS_PER_REQUEST_MAX} uids, got ${uids.length}`);
    return { items: uids.map((uid, at) => this.#item(uid, floors[at] ?? 0n)), routing: this.#newerThan(routingVersion) };
  }

  #item(uid: bigint, floor: bigint): wire.NextManyItem {
    try {
      const { first } = this.#allocate(uid, 1, floor);
      return { seq: first, epoch: 1n, error: undefined };
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      return { seq: 0n, epoch: 0n, error: errorToDetail(error) };
    }
  }

  #current({ uid, floor, routingVersion }: wire.CurrentRequest): wire.CurrentResponse {
    return { seq: this.#lastNotBelow(floor, this.#parse(uid)), exact: true, epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  #allocate(wireUid: bigint, count: number, floor: bigint): { first: bigint; last: bigint } {
    const uid = this.#parse(wireUid);
    if (count > RANGE_COUNT_MAX) throw new SeqError('INVALID_ARGUMENT', `count must be at most ${RANGE_COUNT_MAX}, got ${count}`);
    const before = this.#lastNotBelow(floor, uid);
    const last = before + BigInt(count);
    if (last > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `the counter of uid ${uid} is at ${before}, ${count} more would pass ${SEQ_MAX}`);
    this.#lastSeqs.set(uid, last);
    return { first: before + 1n, last };
  }

  /** Returns the uid's last number. Like an AllocSvr, throws UNAVAILABLE if the caller's floor is higher. */
  #lastNotBelow(floor: bigint, uid: Uid): bigint {
    const last = this.#lastSeqs.get(uid) ?? 0n;
    if (floor > last) throw new SeqError('UNAVAILABLE', `floor ${floor} is above the last number ${last}`, { definite: true });
    return last;
  }

  #parse(wireUid: bigint): Uid {
    const uid = parseUid(wireUid);
    if (!contains(this.#table.geometry, uid)) throw new SeqError('INVALID_ARGUMENT', `uid ${uid} lies outside the set`);
    return uid;
  }

  #newerThan(version: common.Version | undefined): common.RoutingTable | undefined {
    return isNewer(this.#table.version, callerVersionFromWire(version)) ? tableToWire(this.#table) : undefined;
  }
}

type Unary<Request, Response> = ReturnType<typeof Handlers.prototype.unary<Request, Response>>;

function geometryOf({ firstUid = 0n, lastUid }: MemorySeqServerOptions): Geometry {
  const first = parseUid(firstUid);
  const last = lastUid === undefined ? first + DEFAULT_GEOMETRY.lastUid : parseUid(lastUid);
  const geometry = { firstUid: first, lastUid: last > UID_MAX ? UID_MAX : last, uidsPerSection: DEFAULT_GEOMETRY.uidsPerSection };
  // A wide set needs larger sections to stay within SECTIONS_MAX.
  const isWide = geometry.lastUid - first > BigInt(SECTIONS_MAX) * BigInt(geometry.uidsPerSection);
  const wide = isWide ? { ...geometry, uidsPerSection: UIDS_PER_SECTION_MAX } : geometry;
  checkGeometry(wide);
  return wide;
}

function refusal({ code, redirect, retryAfterMs }: Extract<MemorySeqFault, { type: 'error' }>): SeqError {
  return new SeqError(code, `${code} was injected`, { definite: true, ...optional('redirect', redirect), ...optional('retryAfterMs', retryAfterMs) });
}

/** Rethrows as an uncaught exception, so that a bug in this server fails the test. */
function throwLater(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}

/** What an Exchange stream needs from its MemorySeqServer. */
interface ExchangeHost {
  /** Counts a call and returns the fault to inject, if any. */
  begin(method: MemorySeqMethod): MemorySeqFault | undefined;
  next(uid: bigint, count: number, floor: bigint): bigint;
  current(uid: bigint, floor: bigint): bigint;
  routing(version: common.Version): common.RoutingTable | undefined;
  refusal(fault: Extract<MemorySeqFault, { type: 'error' }>): SeqError;
  delay(delayMs: number, actions: { readonly serve: () => void; readonly abort: () => void }): void;
}

interface Op {
  readonly index: number;
  readonly uid: bigint;
  readonly count: number;
  readonly floor: bigint;
}

/**
 * Answers frames until the stream ends. `nextMany` faults apply to frames of several operations, others to one
 * operation.
 */
function exchange(stream: OpsServerStream, host: ExchangeHost, handlers: Handlers): void {
  const answer = (frame: OpsFrame, ops: readonly Op[], fault: MemorySeqFault | undefined): void => {
    if (ops.length === 0) return;
    const bytes = replyOf(frame, ops, host, fault?.type === 'error' ? host.refusal(fault) : undefined);
    if (fault?.type === 'dropReply') stream.emit('error', BROKEN_CONNECTION);
    else stream.write(bytes);
  };
  stream.on('data', (frame: OpsFrame | SeqError) => {
    if (frame instanceof SeqError) return handlers.refuse(stream, frame);
    const groups = new Map<MemorySeqFault | undefined, Op[]>();
    const frameFault = frame.opCount > 1 ? host.begin('nextMany') : undefined;
    for (let index = 0; index < frame.opCount; index++) {
      const op = opAt(frame, index);
      const fault = host.begin(op.count === 0 ? 'current' : 'next') ?? frameFault;
      groups.set(fault, [...(groups.get(fault) ?? []), op]);
    }
    for (const [fault, ops] of groups) {
      if (fault?.type === 'delay')
        host.delay(fault.delayMs, { serve: () => answer(frame, ops, fault), abort: () => stream.emit('error', BROKEN_CONNECTION) });
      else answer(frame, ops, fault);
    }
  });
  stream.on('end', () => stream.end());
}

function opAt({ uids, counts, floors }: OpsFrame, index: number): Op {
  return {
    index,
    uid: uids.big(index),
    count: counts === undefined ? 1 : counts.low(index),
    floor: floors?.bigFor(index) ?? 0n,
  };
}

function replyOf(frame: OpsFrame, ops: readonly Op[], host: ExchangeHost, refusal: SeqError | undefined): Buffer {
  const errors: wire.OpError[] = [];
  const seqs = ops.map(({ index, uid, count, floor }) => {
    try {
      if (refusal !== undefined) throw refusal;
      return count === 0 ? host.current(uid, floor) : host.next(uid, count, floor);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      errors.push({ places: [index], error: errorToDetail(error) });
      return 0n;
    }
  });
  const routing = host.routing(versionToWire(frame.routingVersion));
  const places = ops.map(({ index }) => index);
  return Buffer.from(
    wire.OpsReply.encode({ id: frame.id, places, epoch: 1n, epochs: [], seqs, inexact: [], errors, routing, routingDelta: undefined }).finish(),
  );
}
