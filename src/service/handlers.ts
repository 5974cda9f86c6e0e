import { SeqError } from '../base/errors.ts';
import {
  type Cost,
  costOf,
  MANY_TYPES,
  type ManyType,
  type Operation,
  type OperationOf,
  OPERATIONS,
  type OperationType,
  type Outcome,
  type Result,
} from '../model/operation.ts';
import type { Version } from '../model/version.ts';
import type { OpsServerStream } from '../rpc/codec/exchange.ts';
import { callerVersionFromWire } from '../rpc/codec/model.ts';
import { encodeBatch, type WatchServerStream } from '../rpc/codec/seq-service.ts';
import type { CallContext, Handlers, Service } from '../rpc/server/service.ts';
import {
  type NextBatchRequest,
  decodeBatch,
  decodeMany,
  decodeOperation,
  encodeItems,
  encodeMany,
  encodeResult,
  type Locator,
  type ManyRequest,
  nameOf,
  namesOf,
  NO_ROUTING_UPDATE,
  type RoutingUpdate,
  SEQ_SERVICE,
  type UnaryRequest,
} from './codec.ts';
import type { RequestBudget } from './request-budget.ts';

/** The memory of a decoded item of a batch, apart from its text. */
const ITEM_BYTES = 32;

type Request = UnaryRequest | NextBatchRequest | ManyRequest;
/** A server answers without a promise if it need not wait. */
type Soon<Value> = Value | Promise<Value>;

/** A unary call of SeqService. */
export interface SeqCall {
  readonly type: OperationType;
  readonly request: Request;
  readonly context: CallContext;
  readonly isStrict: boolean;
  readonly cost: Cost;
  /** How many of its counters are keys. */
  readonly keyCount: number;
}

/** The items of a unary call for many counters. */
export interface BatchItems<Type extends OperationType, Counter> {
  readonly type: Type;
  readonly itemCount: number;
  /** Decodes the items with an index in [from, to). An invalid item yields its error. */
  readonly requestsOf: (from: number, to: number) => readonly (OperationOf<Type, Counter> | SeqError)[];
  /** Encodes the outcomes of consecutive items. */
  readonly partOf: (outcomes: readonly Outcome<Type>[]) => Uint8Array;
}

/** What differs between an AllocSvr, a gateway and the test server. Any method may throw a SeqError. */
export interface SeqServer<Counter> {
  readonly locator: Locator<Counter>;
  /** Limits the batches in flight. The test server has none. */
  readonly requests?: RequestBudget;
  /** Absent if replies carry no routing. */
  readonly routing?: {
    readonly version: () => Version | undefined;
    /** Returns `undefined` if the caller's table is up to date. */
    readonly updateFor: (known: Version) => RoutingUpdate | undefined;
  };
  /** Charges a call before it is decoded, and then runs `answer`. */
  admit<Response>(call: SeqCall, answer: () => Soon<Response>): Soon<Response>;
  /** This and serveBatch() include the wait of a long poll. */
  serve(operation: Operation<Counter>, call: SeqCall): Soon<Result>;
  /** Returns the encoded parts in order. */
  serveBatch<Type extends OperationType>(items: BatchItems<Type, Counter>, call: SeqCall): Soon<Uint8Array[]>;
  exchange(stream: OpsServerStream): void;
  watch(stream: WatchServerStream): void;
}

/** Serves SeqService from a server's operations. */
export function seqService<Counter>(server: SeqServer<Counter>, handlers: Handlers): Service {
  const batch = unaryHandler(handlers, (request: NextBatchRequest, context) => nextMany(server, request, context));
  const implementation: Service['implementation'] = {
    nextMany: batch,
    nextManyKeys: batch,
    exchange: handlers.duplex((stream: OpsServerStream) => server.exchange(stream)),
    watch: handlers.duplex((stream: WatchServerStream) => server.watch(stream)),
  };
  for (const type of Object.keys(OPERATIONS) as OperationType[]) {
    const { uid, key } = OPERATIONS[type].methods;
    const handler = unaryHandler(handlers, (request: UnaryRequest, context) => one(server, type, request, context));
    for (const method of [uid, key]) implementation[method.charAt(0).toLowerCase() + method.slice(1)] = handler;
  }
  for (const type of MANY_TYPES) {
    implementation[`${type}Many`] = unaryHandler(handlers, (request: ManyRequest, context) =>
      many(server, type, request, context),
    );
  }
  return { definition: SEQ_SERVICE, implementation };
}

/** The codecs deliver a SeqError in place of an invalid request. */
function unaryHandler<Valid extends Request>(
  handlers: Handlers,
  answer: (request: Valid, context: CallContext) => Soon<object>,
) {
  return handlers.unary((request: Valid | SeqError, context) => {
    if (request instanceof SeqError) throw request;
    return answer(request, context);
  });
}

function one<Counter>(
  server: SeqServer<Counter>,
  type: OperationType,
  request: UnaryRequest,
  context: CallContext,
): Soon<object> {
  const cost = costOf({ type, count: 'count' in request ? Math.max(1, request.count) : 1 });
  const keyCount = typeof nameOf(request) === 'string' ? 1 : 0;
  const call = { type, request, context, isStrict: isStrict(request), cost, keyCount };
  return server.admit(call, () => {
    const result = server.serve(decodeOperation(type, request, server.locator), call);
    return andThen(result, (served) => encodeResult(served, routingUpdateOf(server, request)));
  });
}

function nextMany<Counter>(server: SeqServer<Counter>, request: NextBatchRequest, context: CallContext): Soon<Buffer> {
  const itemCount = namesOf(request).length;
  const keyCount = 'keys' in request ? itemCount : 0;
  const cost = costOf({ type: 'next' }, itemCount);
  const call = { type: 'next', request, context, isStrict: isStrict(request), cost, keyCount } as const;
  return serveBatch(server, call, () => ({
    type: 'next',
    itemCount,
    requestsOf: decodeBatch(request, server.locator),
    partOf: (outcomes) => encodeItems(outcomes, server.routing?.version()),
  }));
}

function many<Counter>(
  server: SeqServer<Counter>,
  type: ManyType,
  request: ManyRequest,
  context: CallContext,
): Soon<Buffer> {
  const itemCount = request.items.length;
  const keyCount = request.items.filter(({ counter }) => counter?.$case === 'key').length;
  const call = { type, request, context, isStrict: isStrict(request), cost: costOf({ type }, itemCount), keyCount };
  return serveBatch(server, call, () => {
    const operations = decodeMany(type, request, server.locator);
    return {
      type,
      itemCount,
      requestsOf: (from, to) => operations.slice(from, to),
      partOf: (outcomes) => encodeMany(type, outcomes, server.routing?.version()),
    };
  });
}

function serveBatch<Type extends OperationType, Counter>(
  server: SeqServer<Counter>,
  call: SeqCall & { readonly request: NextBatchRequest | ManyRequest },
  decode: () => BatchItems<Type, Counter>,
): Soon<Buffer> {
  const { request, context } = call;
  const serve = (): Soon<Buffer> =>
    server.admit(call, () =>
      andThen(server.serveBatch(decode(), call), (parts) =>
        Buffer.concat([...parts, encodeBatch(routingUpdateOf(server, request))]),
      ),
    );
  // Long polls have the limits of watches, and must not keep the room of other calls for a minute.
  const isLongPoll = 'waitMs' in request && request.waitMs > 0;
  if (isLongPoll || server.requests === undefined) return serve();
  return server.requests.hold(context, sizeOf(request), serve);
}

/** Lists the uids and keys of a call, unchecked. */
export function countersOf({ request }: SeqCall): readonly (bigint | string)[] {
  if ('items' in request) return request.items.flatMap(({ counter }) => counter?.value ?? []);
  return 'floors' in request ? namesOf(request) : [nameOf(request) ?? []].flat();
}

/** Estimates the memory of a decoded batch, in bytes. */
function sizeOf(request: NextBatchRequest | ManyRequest): number {
  const values =
    'items' in request
      ? request.items.flatMap((item) => [item.counter?.value, 'id' in item ? item.id : ''])
      : namesOf(request);
  return values.reduce((sum, value) => sum + ITEM_BYTES + (typeof value === 'string' ? value.length : 0), 0);
}

function isStrict(request: Request): boolean {
  return 'strict' in request && request.strict;
}

function routingUpdateOf<Counter>({ routing }: SeqServer<Counter>, { routingVersion }: Request): RoutingUpdate {
  return routing?.updateFor(callerVersionFromWire(routingVersion)) ?? NO_ROUTING_UPDATE;
}

/** Maps a value that may be a promise. An immediate value stays synchronous. */
export function andThen<Value, Mapped>(value: Soon<Value>, map: (value: Value) => Soon<Mapped>): Soon<Mapped> {
  return value instanceof Promise ? value.then(map) : map(value);
}
