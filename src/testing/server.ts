import type { EventEmitter } from 'node:events';
import { locateName, NO_ROUTING_UPDATE, operationAt, type RoutingUpdate, SEQ_SERVICE } from '../service/codec.ts';
import { WatchStream } from '../alloc/api/watch.ts';
import { Watchers } from '../alloc/api/watchers.ts';
import type { CounterLocation, LocatedOperation, WaitContext } from '../alloc/types.ts';
import { unreachable } from '../base/assert.ts';
import { type Clock, systemClock } from '../base/clock.ts';
import { type ErrorCode, optional, type Redirect, refusalOf, SeqError } from '../base/errors.ts';
import {
  checkGeometry,
  DEFAULT_GEOMETRY,
  type Geometry,
  sectionCountOf,
  SECTIONS_MAX,
  UIDS_PER_SECTION_MAX,
} from '../model/geometry.ts';
import { NO_SEQ, parseAllocId, parseSeq, parseUid, toEpoch, UID_MAX } from '../model/ids.ts';
import { encodeKey, KEY_SECRET_BYTES, KEY_SLOTS_MAX, keySectionCountOf, makeKeySlots } from '../model/keys.ts';
import { type OperationOf, OPERATIONS, type OperationType, type Outcome } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import { NO_SETS, parseSetMap, type SetMap } from '../model/sets.ts';
import { checkWriteTimeout } from '../model/stable.ts';
import { isNewer, type Version } from '../model/version.ts';
import type { OpsFrame, OpsServerStream } from '../rpc/codec/exchange.ts';
import { callerVersionFromWire, setMapToWire, tableToWire } from '../rpc/codec/model.ts';
import { type WatchServerStream } from '../rpc/codec/seq-service.ts';
import { type GetRouteRequest, RouteServiceService } from '../rpc/gen/seqsvr/v1/seq.ts';
import { serverMessages } from '../rpc/message-stream.ts';
import { GrpcServer } from '../rpc/server/server.ts';
import { Handlers, type Service } from '../rpc/server/service.ts';
import { andThen, type SeqServer, seqService } from '../service/handlers.ts';
import { ReplyBuilder } from '../service/reply-builder.ts';
import { MemoryNode } from './node.ts';

/** How a broken connection looks to a caller: gRPC's UNAVAILABLE without our trailer. */
const BROKEN_CONNECTION = { code: 14, details: 'the reply was dropped by a MemorySeqServer' };

/** So many slots that the keys of a test hardly ever share one. The fixed secret makes tests repeatable. */
const KEY_SLOTS = makeKeySlots(KEY_SLOTS_MAX, new Uint8Array(KEY_SECRET_BYTES));
/** All memory servers share one id, so that a client can move between them. */
const CLUSTER_ID = '5e'.repeat(16);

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

/** A fault, and the calls that it affects. */
export interface MemorySeqInjection {
  readonly method: MemorySeqMethod;
  readonly fault: MemorySeqFault;
  /**
   * How many of the next calls of the method are affected. On a client's stream, a frame of several operations counts
   * as `nextMany`, and each operation as `next` or `current`. Default 1; Infinity affects all calls.
   */
  readonly times?: number;
}

/** The options of MemorySeqServer.start(). */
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
 * It validates and serves operations with the code and the default limits of an AllocSvr. Nothing is persisted.
 *
 *   await using server = await MemorySeqServer.start();
 *   await using client = await SeqClient.connect({ endpoints: [server.address] });
 *   server.inject({ method: 'next', fault: { type: 'error', code: 'UNAVAILABLE' }, times: 2 });
 *   await client.next(42n); // 1n, at the third attempt
 */
export class MemorySeqServer {
  readonly #clock: Clock;
  readonly #node: MemoryNode;
  readonly #watchers: Watchers;
  readonly #handlers: Handlers;
  readonly #reply = new ReplyBuilder();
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
    this.#table = {
      version: { generation: 1, value: 1 },
      geometry,
      allocs: [],
      stores: [],
      runs: [],
      ...optional('writeTimeoutMs', writeTimeoutMs),
    };
    this.#node = new MemoryNode(this.#table, clock);
    this.#watchers = new Watchers({ node: this.#node, clock, stats: { watchCount: 0 } });
    this.#handlers = new Handlers({ clock, onBug: throwLater });
  }

  /** Throws INVALID_ARGUMENT if the uid range or the write timeout is invalid. */
  static async start(options: MemorySeqServerOptions = {}): Promise<MemorySeqServer> {
    const geometry = geometryOf(options);
    const clock = options.clock ?? systemClock;
    const memory = new MemorySeqServer(geometry, clock, options);
    for (const injection of options.faults ?? []) memory.inject(injection);
    const server = await GrpcServer.start({
      address: '127.0.0.1:0',
      services: memory.#services(),
      clock,
      keepsIdleConnections: true,
    });
    memory.#server = server;
    const alloc = { id: parseAllocId('memory'), address: server.address, zone: '' };
    memory.setTable({
      ...memory.#table,
      allocs: [alloc],
      runs: [{ sectionCount: sectionCountOf(geometry), alloc: 0, epoch: toEpoch(1) }],
    });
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
    this.#table = { ...table, clusterId: table.clusterId ?? CLUSTER_ID };
    this.#node.adopt(this.#hasKeys ? withKeySections(this.#table) : this.#table);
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
    return this.#node.lastSeqOf(this.#node.locateAny(parseUid(uid)));
  }

  /**
   * Sets a counter, for example close to its maximum or to simulate a takeover between two servers. Throws
   * INVALID_ARGUMENT unless `seq` is in [0, 2^63-1].
   */
  setLastSeq(uid: bigint | number | string, seq: bigint): void {
    this.#node.setLastSeq(this.#node.locateAny(parseUid(uid)), seq === 0n ? NO_SEQ : parseSeq(seq));
  }

  /** Returns the last number allocated for the key, or 0n if there is none. */
  lastSeqOfKey(key: string): bigint {
    return this.#node.lastSeqOf(this.#node.locate(Buffer.from(encodeKey(key))));
  }

  /** Acts as if the write timeout had passed: all numbers are stable, and writes that are still open are late. */
  skipWriteTimeout(): void {
    this.#node.skipWriteTimeout();
    this.#watchers.wakeAll();
  }

  /** Fails delayed calls as if the connection had broken, and frees the port. Idempotent. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Calls close(), for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    this.#node.close();
    for (const abort of this.#abortDelayed) abort();
    this.#abortDelayed.clear();
    for (const stream of this.#streams) stream.emit('error', BROKEN_CONNECTION);
    await this.#server?.close();
  }

  #services(): Service[] {
    const { definition, implementation } = seqService(this.#seqServer(), this.#handlers);
    for (const [name, serve] of Object.entries(implementation)) {
      const method = methodOf(name);
      if (method !== undefined) implementation[name] = this.#withFaults(method, serve as Unary);
    }
    const getRoute = this.#handlers.unary((request: GetRouteRequest) => ({
      ...this.#routingUpdateFor(callerVersionFromWire(request.routingVersion)),
      sets: BigInt(this.#sets.version) > request.setsVersion ? setMapToWire(this.#sets) : undefined,
    }));
    return [
      { definition, implementation },
      {
        definition: RouteServiceService,
        implementation: { getRoute: this.#withFaults('getRoute', getRoute as Unary) },
      },
    ];
  }

  #seqServer(): SeqServer<CounterLocation> {
    return {
      locator: this.#node,
      routing: { version: () => undefined, updateFor: (known) => this.#routingUpdateFor(known) },
      admit: (_call, answer) => answer(),
      serve: (operation, { context }) =>
        andThen(this.#longPoll([operation], context), () => this.#node.tryServe(operation)),
      serveBatch: ({ type, itemCount, requestsOf, partOf }, { context }) => {
        const operations = requestsOf(0, itemCount);
        const serve = () => [partOf(operations.map((operation) => this.#outcomeOf<typeof type>(operation)))];
        return andThen(this.#longPoll(operations, context), serve);
      },
      exchange: (stream) => this.#exchange(stream),
      watch: (stream) => void this.#watch(stream),
    };
  }

  #longPoll(operations: readonly (LocatedOperation | SeqError)[], context: WaitContext): Promise<void> | undefined {
    const isCancelled = (): boolean => context.isCancelled() || this.#closing !== undefined;
    return this.#watchers.longPoll(operations, { deadlineMs: context.deadlineMs, isCancelled });
  }

  #outcomeOf<Type extends OperationType>(operation: OperationOf<Type, CounterLocation> | SeqError): Outcome<Type> {
    try {
      return operation instanceof SeqError ? operation : this.#node.tryServe(operation);
    } catch (error) {
      return refusalOf(error);
    }
  }

  /** Answers frames until the stream ends. The operations of a frame that meet the same fault share a reply. */
  #exchange(stream: OpsServerStream): void {
    this.#register(stream);
    const breakConnection = (): void => void stream.emit('error', BROKEN_CONNECTION);
    const answer = (frame: OpsFrame, indexes: readonly number[], fault: MemorySeqFault | undefined): void => {
      this.#reply.begin();
      for (const index of indexes)
        this.#reply.add(
          index,
          fault?.type === 'error' ? refusal(fault) : this.#outcomeOf(operationAt(this.#node, frame, index)),
          undefined,
        );
      if (fault?.type === 'dropReply') breakConnection();
      else
        messages.write(
          this.#reply.encode({
            id: frame.id,
            opCount: frame.opCount,
            route: this.#routingUpdateFor(frame.routingVersion),
          }),
        );
    };
    const messages = serverMessages(stream, {
      decode: SEQ_SERVICE.exchange.requestDeserialize,
      onMessage: (frame) => {
        if (frame instanceof SeqError) return this.#handlers.refuse(stream, frame);
        for (const [fault, indexes] of this.#groupByFault(frame)) {
          if (fault?.type === 'delay')
            this.#delay(fault.delayMs, { serve: () => answer(frame, indexes, fault), abort: breakConnection });
          else answer(frame, indexes, fault);
        }
      },
      onDrain: () => undefined,
      onEnd: () => stream.end(),
      onBroken: (error) => this.#handlers.refuse(stream, error),
    });
  }

  /** Counts the calls of a frame. A fault of `nextMany` applies to a frame of several operations, any other to one. */
  #groupByFault({ opCount, counts }: OpsFrame): ReadonlyMap<MemorySeqFault | undefined, readonly number[]> {
    const groups = new Map<MemorySeqFault | undefined, number[]>();
    const frameFault = opCount > 1 ? this.#begin('nextMany') : undefined;
    for (let index = 0; index < opCount; index++) {
      const fault = this.#begin(counts?.low(index) === 0 ? 'current' : 'next') ?? frameFault;
      groups.getOrInsert(fault, []).push(index);
    }
    return groups;
  }

  #watch(stream: WatchServerStream): WatchStream {
    this.#register(stream);
    return new WatchStream(stream, {
      node: this.#node,
      watchers: this.#watchers,
      clock: this.#clock,
      handlers: this.#handlers,
      admit: (counter, known) => locateName(counter?.value, known, this.#node),
      routingUpdateFor: (known) => this.#routingUpdateFor(known),
      onClosed: () => undefined,
    });
  }

  #register(stream: EventEmitter): void {
    this.#streams.add(stream);
    for (const event of ['cancelled', 'close']) stream.on(event, () => this.#streams.delete(stream));
  }

  #begin(method: MemorySeqMethod): MemorySeqFault | undefined {
    this.#callCounts[method]++;
    return this.#takeFault(method);
  }

  /** Returns a handler that counts its calls and injects their faults. */
  #withFaults(method: MemorySeqMethod, serve: Unary): Unary {
    return (call, callback) => {
      const fault = this.#begin(method);
      switch (fault?.type) {
        case undefined:
          return serve(call, callback);
        case 'error': {
          const refuse = this.#handlers.unary<unknown, unknown>(() => {
            throw refusal(fault);
          });
          return refuse(call, callback);
        }
        case 'delay':
          return this.#delay(fault.delayMs, {
            serve: () => serve(call, callback),
            abort: () => callback(BROKEN_CONNECTION),
          });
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

  #routingUpdateFor(known: Version): RoutingUpdate {
    const { table } = this.#node;
    return isNewer(table.version, known) ? { routing: tableToWire(table), routingDelta: undefined } : NO_ROUTING_UPDATE;
  }
}

type Unary = ReturnType<typeof Handlers.prototype.unary<unknown, unknown>>;

/** Returns what a method of SeqService counts as, or `undefined` for a stream. */
function methodOf(name: string): MemorySeqMethod | undefined {
  if (name.startsWith('nextMany')) return 'nextMany';
  const type = (Object.keys(OPERATIONS) as OperationType[]).find((each) => name.startsWith(each));
  if (type === undefined || type === 'advance') return type;
  return OPERATIONS[type].takesNumbers ? 'next' : 'current';
}

/** Adds key sections to a table that has none. They belong to the owner of the first uid. */
function withKeySections(table: RoutingTable): RoutingTable {
  const [first] = table.runs;
  if (table.keySlots !== undefined || first === undefined) return table;
  return {
    ...table,
    keySlots: KEY_SLOTS,
    runs: [...table.runs, { ...first, sectionCount: keySectionCountOf(KEY_SLOTS) }],
  };
}

function geometryOf({ firstUid = 0n, lastUid }: MemorySeqServerOptions): Geometry {
  const first = parseUid(firstUid);
  const last = lastUid === undefined ? first + DEFAULT_GEOMETRY.lastUid : parseUid(lastUid);
  const geometry = {
    firstUid: first,
    lastUid: last > UID_MAX ? UID_MAX : last,
    uidsPerSection: DEFAULT_GEOMETRY.uidsPerSection,
  };
  // A wide set needs larger sections to stay within SECTIONS_MAX.
  const isWide = geometry.lastUid - first > BigInt(SECTIONS_MAX) * BigInt(geometry.uidsPerSection);
  const wide = isWide ? { ...geometry, uidsPerSection: UIDS_PER_SECTION_MAX } : geometry;
  checkGeometry(wide);
  return wide;
}

function refusal({ code, redirect, retryAfterMs }: Extract<MemorySeqFault, { type: 'error' }>): SeqError {
  return new SeqError(code, `${code} was injected`, {
    definite: true,
    ...optional('redirect', redirect),
    ...optional('retryAfterMs', retryAfterMs),
  });
}

/** Rethrows as an uncaught exception, so that a bug in this server fails the test. */
function throwLater(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}
