import type { EventEmitter } from 'node:events';
import { unreachable } from '../base/assert.js';
import { Canceller } from '../base/cancellation.js';
import { type Clock, every, sleep, systemClock } from '../base/clock.js';
import { type ErrorCode, optional, type Redirect, SeqError } from '../base/errors.js';
import {
  checkGeometry,
  contains,
  DEFAULT_GEOMETRY,
  type Geometry,
  outsideRangeError,
  sectionCountOf,
  SECTIONS_MAX,
  UIDS_PER_SECTION_MAX,
} from '../model/geometry.js';
import { parseAllocId, parseUid, SEQ_MAX, toEpoch, type Uid, UID_MAX } from '../model/ids.js';
import { encodeKey, KEY_SECRET_BYTES, KEY_SLOTS_MAX, keySectionCountOf, locateKey, makeKeySlots } from '../model/keys.js';
import type { RoutingTable } from '../model/routing.js';
import { NO_SETS, parseSetMap, type SetMap } from '../model/sets.js';
import { checkWriteTimeout, stableAfterMsOf, writeTimeoutMsOf } from '../model/stable.js';
import { isNewer } from '../model/version.js';
import { exchangeCall, OP_KIND, type OpsFrame, type OpsServerStream, RESULT_KIND } from '../rpc/codec/exchange.js';
import { callerVersionFromWire, setMapToWire, tableToWire, versionToWire } from '../rpc/codec/model.js';
import type * as common from '../rpc/gen/seqsvr/v1/common.js';
import * as wire from '../rpc/gen/seqsvr/v1/seq.js';
import { RANGE_COUNT_MAX, STABLE_WAIT_MAX_MS, UIDS_PER_REQUEST_MAX, WATCH_HEARTBEAT_EVERY_MS } from '../rpc/limits.js';
import { GrpcServer } from '../rpc/server/server.js';
import { type CallContext, Handlers, type Service } from '../rpc/server/service.js';
import { errorToDetail } from '../rpc/status.js';
import { parseReservationId } from './options.js';
import { showTarget } from './routing/table.js';

export type { SetEntry, SetMap } from '../model/sets.js';

/** How a broken connection looks to a caller: gRPC's UNAVAILABLE without our trailer. */
const BROKEN_CONNECTION = { code: 14, details: 'the reply was dropped by a MemorySeqServer' };

/** So many slots that the keys of a test hardly ever share one. The fixed secret makes tests repeatable. */
const KEY_SLOTS = makeKeySlots(KEY_SLOTS_MAX, new Uint8Array(KEY_SECRET_BYTES));
/** The maximum remembered reservations. Above it, the oldest becomes unknown and expires by itself. */
const RESERVATIONS_MAX = 100_000;
/** Plain numbers that are allocated within this time become stable together. */
const HOLD_BUCKET_MS = 50;
/** A long poll answers this long before the deadline of its call. */
const DEADLINE_MARGIN_MS = 50;

/** Calls for keys count like those for uids. A reserve counts as `next`; a settle and a stable count as `current`. */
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
  /** False behaves like a cluster without key slots. Default true. */
  readonly hasKeys?: boolean;
  /** In [100, 3600000]. Readers wait this long only for failed writes and plain numbers. Default 10000. */
  readonly writeTimeoutMs?: number;
  readonly clock?: Clock;
}

/**
 * An in-memory seqsvr for tests. It serves the real gRPC API on a free port of 127.0.0.1 and can inject faults.
 * It has keys and reservations. Nothing is persisted or replicated.
 *
 *   await using server = await MemorySeqServer.start();
 *   await using client = await SeqClient.connect({ endpoints: [server.address] });
 *   server.inject({ method: 'next', fault: { type: 'error', code: 'UNAVAILABLE' }, times: 2 });
 *   await client.next(42n); // 1n, at the third attempt
 */
export class MemorySeqServer {
  readonly #clock: Clock;
  readonly #lastSeqs = new Map<CounterId, bigint>();
  readonly #holds: Holds;
  readonly #hasKeys: boolean;
  readonly #callCounts: Record<MemorySeqMethod, number> = { next: 0, nextMany: 0, current: 0, advance: 0, getRoute: 0 };
  readonly #abortDelayed = new Set<() => void>();
  readonly #streams = new Set<EventEmitter>();
  #faults: { readonly method: MemorySeqMethod; readonly fault: MemorySeqFault; times: number }[] = [];
  #server: GrpcServer | undefined;
  #table: RoutingTable;
  #sets: SetMap = NO_SETS;
  #closing: Promise<void> | undefined;

  private constructor(geometry: Geometry, clock: Clock, { hasKeys = true, writeTimeoutMs }: MemorySeqServerOptions) {
    if (writeTimeoutMs !== undefined) checkWriteTimeout(writeTimeoutMs);
    this.#clock = clock;
    this.#hasKeys = hasKeys;
    this.#holds = new Holds(clock, () => this.#table);
    this.#table = { version: { generation: 1, value: 1 }, geometry, allocs: [], stores: [], runs: [], ...optional('writeTimeoutMs', writeTimeoutMs) };
  }

  /** Throws INVALID_ARGUMENT if the uid range or the write timeout is invalid. */
  static async start(options: MemorySeqServerOptions = {}): Promise<MemorySeqServer> {
    const geometry = geometryOf(options);
    const clock = options.clock ?? systemClock;
    const memory = new MemorySeqServer(geometry, clock, options);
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

  /** The routing table that replies carry and GetRoute returns. Key sections are added to it if it has none. */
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

  /** Returns the last number allocated for the key, or 0n if there is none. */
  lastSeqOfKey(key: string): bigint {
    return this.#lastSeqs.get(this.#parse(key)) ?? 0n;
  }

  /** Acts as if the write timeout had passed: all numbers are stable, and writes that are still open are late. */
  skipWriteTimeout(): void {
    this.#holds.expireAll();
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
    const unary = <Request, Response>(method: MemorySeqMethod, serve: (request: Request, context: CallContext) => Response | Promise<Response>) =>
      this.#withFaults(method, handlers.unary(serve), handlers);
    const getRoute = handlers.unary((request: wire.GetRouteRequest) => ({
      routing: this.#newerThan(request.routingVersion),
      sets: BigInt(this.#sets.version) > request.setsVersion ? setMapToWire(this.#sets) : undefined,
    }));
    return [
      {
        definition: { ...wire.SeqServiceService, exchange: exchangeCall },
        implementation: {
          exchange: handlers.duplex((stream: OpsServerStream) => this.#exchange(stream, handlers)),
          next: unary('next', (request: wire.NextRequest) => this.#next(request.uid, request)),
          nextKey: unary('next', (request: wire.NextKeyRequest) => this.#next(request.key, request)),
          nextMany: unary('nextMany', (request: wire.NextManyRequest) => this.#nextMany(request.uids, request)),
          nextManyKeys: unary('nextMany', (request: wire.NextManyKeysRequest) => this.#nextMany(request.keys, request)),
          current: unary('current', (request: wire.CurrentRequest) => this.#current(request.uid, request)),
          currentKey: unary('current', (request: wire.CurrentKeyRequest) => this.#current(request.key, request)),
          advance: unary('advance', (request: wire.AdvanceRequest) => this.#advance(request.uid, request)),
          advanceKey: unary('advance', (request: wire.AdvanceKeyRequest) => this.#advance(request.key, request)),
          reserve: unary(
            'next',
            ({ counter, id, floor, routingVersion }: wire.ReserveRequest): wire.ReserveResponse => ({
              ...this.#reserve(nameOf(counter), id, floor),
              epoch: 1n,
              routing: this.#newerThan(routingVersion),
            }),
          ),
          settle: unary('current', (request: wire.SettleRequest) => this.#settle(request)),
          stable: unary('current', (request: wire.StableRequest, context) => this.#stable(request, context)),
          watch: handlers.duplex((stream) => this.#watch(stream)),
        },
      },
      { definition: wire.RouteServiceService, implementation: { getRoute: this.#withFaults('getRoute', getRoute, handlers) } },
    ];
  }

  #exchange(stream: OpsServerStream, handlers: Handlers): void {
    this.#register(stream);
    const host: ExchangeHost = {
      begin: (method) => this.#begin(method),
      serve: (op) => this.#serve(op),
      routing: (version) => this.#newerThan(version),
      refusal,
      delay: (delayMs, actions) => this.#delay(delayMs, actions),
    };
    exchange(stream, host, handlers);
  }

  #register(stream: EventEmitter): void {
    this.#streams.add(stream);
    for (const event of ['cancelled', 'close']) stream.on(event, () => this.#streams.delete(stream));
  }

  #serve({ name, kind, id, count, floor }: Op): OpResult {
    if (kind === OP_KIND.reserve) {
      const { seq, lastsMs } = this.#reserve(name, id, floor);
      return { seq, kind: RESULT_KIND.reserved, durationMs: lastsMs };
    }
    if (kind === OP_KIND.settle) {
      const { seq, outcome } = this.#holds.settle(this.#parse(name), parseReservationId(id));
      return { seq, kind: RESULT_KIND[outcome] };
    }
    if (kind === OP_KIND.stable) {
      const { stable, latest, latestStableInMs } = this.#stability(this.#parse(name));
      return { seq: latest, kind: RESULT_KIND.stable, durationMs: latestStableInMs, stable };
    }
    return { seq: count === 0 ? this.#lastNotBelow(floor, this.#parse(name)) : this.#allocate(name, count, floor).first };
  }

  #watch(stream: EventEmitter & { write(response: wire.WatchCountersResponse): boolean }): void {
    this.#register(stream);
    const stops = new Map<number, () => void>();
    const stopHeartbeats = every(this.#clock, WATCH_HEARTBEAT_EVERY_MS, () => stream.write({ events: [] }));
    for (const event of ['cancelled', 'close', 'error']) {
      stream.on(event, () => {
        for (const stop of [stopHeartbeats, ...stops.values()]) stop();
      });
    }
    stream.on('data', ({ add, remove }: wire.WatchCountersRequest) => {
      for (const watchId of [...remove, ...add.map((watched) => watched.watchId)]) {
        stops.get(watchId)?.();
        stops.delete(watchId);
      }
      for (const { watchId, counter } of add) {
        const send = (event: Omit<wire.WatchEvent, 'watchId' | 'epoch'>): void => void stream.write({ events: [{ watchId, epoch: 1n, ...event }] });
        try {
          const id = this.#parse(nameOf(counter));
          stops.set(
            watchId,
            this.#holds.observe(id, () => send(this.#stability(id))),
          );
        } catch (error) {
          if (!(error instanceof SeqError)) throw error;
          send({ latest: 0n, latestStableInMs: 0, error: errorToDetail(error) });
        }
      }
    });
  }

  #reserve(name: CounterName, id: string, floor: bigint): { seq: bigint; lastsMs: number } {
    const counter = this.#parse(name);
    const repeated = this.#holds.find(counter, parseReservationId(id));
    return repeated ?? { seq: this.#allocate(name, 1, floor, id).first, lastsMs: writeTimeoutMsOf(this.#table) };
  }

  #settle({ counter, id, routingVersion }: wire.SettleRequest): wire.SettleResponse {
    const { seq, outcome } = this.#holds.settle(this.#parse(nameOf(counter)), parseReservationId(id));
    return { seq, outcome: WIRE_OUTCOMES[outcome], epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  async #stable({ counter, after, waitMs, routingVersion }: wire.StableRequest, { deadlineMs }: CallContext): Promise<wire.StableResponse> {
    const id = this.#parse(nameOf(counter));
    const done = new Canceller();
    const finish = (): void => done.abort(undefined);
    const stop = this.#holds.observe(id, () => (waitMs === 0 || this.#stability(id).stable > after) && finish());
    this.#abortDelayed.add(finish);
    await sleep(this.#clock, Math.max(0, Math.min(waitMs, STABLE_WAIT_MAX_MS, deadlineMs - this.#clock.nowMs() - DEADLINE_MARGIN_MS)), done);
    this.#abortDelayed.delete(finish);
    stop();
    return { ...this.#stability(id), epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  #stability(counter: CounterId): { stable: bigint; latest: bigint; latestStableInMs: number } {
    const latest = this.#lastSeqs.get(counter) ?? 0n;
    const [oldest] = this.#holds.open(counter);
    if (oldest === undefined || oldest.first > latest) return { stable: latest, latest, latestStableInMs: 0 };
    return { stable: oldest.first - 1n, latest, latestStableInMs: stableAfterMsOf(this.#table) };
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

  #next(name: CounterName, { count, floor, routingVersion }: Omit<wire.NextRequest, 'uid'>): wire.NextResponse {
    const { first, last } = this.#allocate(name, count === 0 ? 1 : count, floor);
    return { first, last, epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  #advance(name: CounterName, { to, routingVersion }: Omit<wire.AdvanceRequest, 'uid'>): wire.AdvanceResponse {
    const parsed = this.#parse(name);
    if (to < 1n || to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `the target of advance must be in [1, ${SEQ_MAX}], got ${to}`);
    const last = this.#lastSeqs.get(parsed) ?? 0n;
    const seq = to > last ? to : last;
    this.#lastSeqs.set(parsed, seq);
    if (seq > last) this.#holds.add(parsed, last + 1n);
    return { seq, epoch: 1n, routing: this.#newerThan(routingVersion) };
  }

  #nextMany(names: readonly CounterName[], { floors, routingVersion }: Omit<wire.NextManyRequest, 'uids'>): wire.NextManyResponse {
    if (names.length > UIDS_PER_REQUEST_MAX) throw new SeqError('INVALID_ARGUMENT', `at most ${UIDS_PER_REQUEST_MAX} uids, got ${names.length}`);
    return { items: names.map((name, at) => this.#item(name, floors[at] ?? 0n)), routing: this.#newerThan(routingVersion) };
  }

  #item(name: CounterName, floor: bigint): wire.NextManyItem {
    try {
      const { first } = this.#allocate(name, 1, floor);
      return { seq: first, epoch: 1n, error: undefined };
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      return { seq: 0n, epoch: 0n, error: errorToDetail(error) };
    }
  }

  #current(name: CounterName, { floor, routingVersion }: Omit<wire.CurrentRequest, 'uid'>): wire.CurrentResponse {
    return {
      seq: this.#lastNotBelow(floor, this.#parse(name)),
      exact: typeof name === 'bigint',
      epoch: 1n,
      routing: this.#newerThan(routingVersion),
    };
  }

  #allocate(name: CounterName, count: number, floor: bigint, reservationId?: string): { first: bigint; last: bigint } {
    const counter = this.#parse(name);
    if (count > RANGE_COUNT_MAX) throw new SeqError('INVALID_ARGUMENT', `count must be at most ${RANGE_COUNT_MAX}, got ${count}`);
    const before = this.#lastNotBelow(floor, counter);
    const last = before + BigInt(count);
    if (last > SEQ_MAX)
      throw new SeqError(
        'OUT_OF_RANGE',
        `the counter of ${showTarget(typeof counter === 'bigint' ? counter : String(name))} is at ${before}, ${count} more would pass ${SEQ_MAX}`,
      );
    this.#lastSeqs.set(counter, last);
    this.#holds.add(counter, before + 1n, reservationId);
    return { first: before + 1n, last };
  }

  /** Returns the counter's last number. Like an AllocSvr, throws UNAVAILABLE if the caller's floor is higher. */
  #lastNotBelow(floor: bigint, counter: CounterId): bigint {
    const last = this.#lastSeqs.get(counter) ?? 0n;
    if (floor > last) throw new SeqError('UNAVAILABLE', `floor ${floor} is above the last number ${last}`, { definite: true });
    return last;
  }

  #parse(name: CounterName): CounterId {
    if (typeof name !== 'bigint') return locateKey(this.#fullTable, typeof name === 'string' ? encodeKey(name) : name).keySlot;
    const uid = parseUid(name);
    if (!contains(this.#table.geometry, uid)) throw outsideRangeError(this.#table.geometry, uid);
    return uid;
  }

  /** The table with key sections, which belong to the owner of the first uid. */
  get #fullTable(): RoutingTable {
    const table = this.#table;
    const [first] = table.runs;
    if (!this.#hasKeys || table.keySlots !== undefined || first === undefined) return table;
    return { ...table, keySlots: KEY_SLOTS, runs: [...table.runs, { ...first, sectionCount: keySectionCountOf(KEY_SLOTS) }] };
  }

  #newerThan(version: common.Version | undefined): common.RoutingTable | undefined {
    return isNewer(this.#table.version, callerVersionFromWire(version)) ? tableToWire(this.#fullTable) : undefined;
  }
}

type Unary<Request, Response> = ReturnType<typeof Handlers.prototype.unary<Request, Response>>;

/** A uid, or a key as text or bytes, as it arrives. */
type CounterName = bigint | string | Buffer;
/** A uid or a key slot. */
type CounterId = Uid | number;

const WIRE_OUTCOMES = {
  inTime: wire.SettleOutcome.SETTLE_OUTCOME_IN_TIME,
  late: wire.SettleOutcome.SETTLE_OUTCOME_LATE,
  unknown: wire.SettleOutcome.SETTLE_OUTCOME_UNKNOWN,
};

function nameOf(counter: wire.ReserveRequest['counter']): CounterName {
  if (counter === undefined) throw new SeqError('INVALID_ARGUMENT', 'a request needs a uid or a key, got neither');
  return counter.value;
}

/** Keeps the stable number below `first` until `untilMs`, or until it is settled. */
interface Hold {
  readonly first: bigint;
  readonly isReserved: boolean;
  untilMs: number;
  outcome?: 'inTime' | 'late';
}

/** The numbers whose records may still appear. */
class Holds {
  readonly #clock: Clock;
  readonly #table: () => RoutingTable;
  /** The holds of each counter, ascending. */
  readonly #holds = new Map<CounterId, Hold[]>();
  readonly #reservations = new Map<string, Hold>();
  readonly #oldestIds = this.#reservations.keys();
  readonly #observers = new Map<() => void, CounterId>();

  constructor(clock: Clock, table: () => RoutingTable) {
    this.#clock = clock;
    this.#table = table;
  }

  /** Returns the holds of a counter, from the oldest that is still open. */
  open(counter: CounterId): Hold[] {
    const holds = this.#holds.get(counter) ?? [];
    while (holds[0] !== undefined && this.#leftMs(holds[0]) === 0) holds.shift();
    return holds;
  }

  add(counter: CounterId, first: bigint, id?: string): void {
    const holds = this.open(counter);
    const untilMs = this.#clock.nowMs() + writeTimeoutMsOf(this.#table());
    const newest = holds.at(-1);
    if (id !== undefined) {
      const hold = { first, isReserved: true, untilMs };
      holds.push(hold);
      this.#reservations.set(reservationName(counter, id), hold);
      if (this.#reservations.size > RESERVATIONS_MAX) this.#reservations.delete(this.#oldestIds.next().value ?? '');
    } else if (newest === undefined || newest.isReserved || newest.untilMs < untilMs)
      holds.push({ first, isReserved: false, untilMs: untilMs + HOLD_BUCKET_MS });
    this.#holds.set(counter, holds);
    this.#notify(counter);
  }

  find(counter: CounterId, id: string): { seq: bigint; lastsMs: number } | undefined {
    const hold = this.#reservations.get(reservationName(counter, id));
    return hold && { seq: hold.first, lastsMs: Math.floor(this.#leftMs(hold)) };
  }

  settle(counter: CounterId, id: string): { seq: bigint; outcome: keyof typeof WIRE_OUTCOMES } {
    const hold = this.#reservations.get(reservationName(counter, id));
    if (hold === undefined) return { seq: 0n, outcome: 'unknown' };
    hold.outcome ??= this.#leftMs(hold) > 0 ? 'inTime' : 'late';
    this.#notify(counter);
    return { seq: hold.first, outcome: hold.outcome };
  }

  expireAll(): void {
    for (const holds of this.#holds.values()) for (const hold of holds) hold.untilMs = Number.NEGATIVE_INFINITY;
    for (const update of this.#observers.keys()) update();
  }

  /** Calls `onChange` now and whenever the counter's holds change or expire, until the returned function is called. */
  observe(counter: CounterId, onChange: () => void): () => void {
    let cancelTimer: (() => void) | undefined;
    const update = (): void => {
      const [oldest] = this.open(counter);
      cancelTimer?.();
      cancelTimer = oldest && this.#clock.after(Math.ceil(this.#leftMs(oldest)), update);
      onChange();
    };
    this.#observers.set(update, counter);
    update();
    return () => {
      cancelTimer?.();
      this.#observers.delete(update);
    };
  }

  #notify(counter: CounterId): void {
    for (const [update, observed] of this.#observers) if (observed === counter) update();
  }

  #leftMs({ untilMs, outcome }: Hold): number {
    return outcome === undefined ? Math.max(0, untilMs - this.#clock.nowMs()) : 0;
  }
}

function reservationName(counter: CounterId, id: string): string {
  return `${typeof counter} ${counter} ${id}`;
}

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
  serve(op: Op): OpResult;
  routing(version: common.Version): common.RoutingTable | undefined;
  refusal(fault: Extract<MemorySeqFault, { type: 'error' }>): SeqError;
  delay(delayMs: number, actions: { readonly serve: () => void; readonly abort: () => void }): void;
}

interface Op {
  readonly index: number;
  readonly name: CounterName;
  /** A value of OP_KIND. */
  readonly kind: number;
  readonly id: string;
  readonly count: number;
  readonly floor: bigint;
}

/** A plain result has only `seq`. */
interface OpResult {
  readonly seq: bigint;
  readonly kind?: number;
  readonly durationMs?: number;
  readonly stable?: bigint;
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

function opAt({ uids, keys, kinds, reservationIds, counts, floors }: OpsFrame, index: number): Op {
  return {
    index,
    name: keys?.at(index) ?? uids.big(index),
    kind: kinds?.low(index) ?? OP_KIND.plain,
    id: reservationIds?.at(index).toString() ?? '',
    count: counts === undefined ? 1 : counts.low(index),
    floor: floors?.bigFor(index) ?? 0n,
  };
}

function replyOf(frame: OpsFrame, ops: readonly Op[], host: ExchangeHost, refusal: SeqError | undefined): Buffer {
  const errors: wire.OpError[] = [];
  const results = ops.map((op): OpResult => {
    try {
      if (refusal !== undefined) throw refusal;
      return host.serve(op);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      errors.push({ places: [op.index], error: errorToDetail(error) });
      return { seq: 0n };
    }
  });
  const detailed = frame.kinds === undefined ? [] : results;
  const reply: wire.OpsReply = {
    id: frame.id,
    places: ops.map(({ index }) => index),
    epoch: 1n,
    epochs: [],
    seqs: results.map(({ seq }) => seq),
    inexact: frame.keys === undefined ? [] : ops.filter(({ count }) => count === 0).map(({ index }) => index),
    errors,
    routing: host.routing(versionToWire(frame.routingVersion)),
    kinds: detailed.map(({ kind = RESULT_KIND.plain }) => kind),
    durationsMs: detailed.map(({ durationMs = 0 }) => durationMs),
    stables: detailed.map(({ stable = 0n }) => stable),
  };
  return Buffer.from(wire.OpsReply.encode(reply).finish());
}
