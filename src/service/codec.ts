import { unreachable } from '../base/assert.ts';
import { bytesOf } from '../base/byte-text.ts';
import { refusalOf, SeqError } from '../base/errors.ts';
import {
  BATCH_ITEMS_MAX,
  checked,
  type ManyType,
  type Operation,
  type OperationOf,
  type OperationType,
  type Outcome,
  type Result,
  STABLE_WAIT_MAX_MS,
} from '../model/operation.ts';
import { type Version } from '../model/version.ts';
import { exchangeCall, OP_KIND, type OpsFrame } from '../rpc/codec/exchange.ts';
import { callerVersionFromWire } from '../rpc/codec/model.ts';
import { asIs } from '../rpc/codec/protobuf.ts';
import {
  encodeBatch,
  nextManyCall,
  withCheckedTags,
  withExactText,
  withLateDecoding,
  withRoutingTable,
} from '../rpc/codec/seq-service.ts';
import type * as common from '../rpc/gen/seqsvr/v1/common.ts';
import { recentToWire } from '../rpc/codec/stability.ts';
import * as wire from '../rpc/gen/seqsvr/v1/seq.ts';
import { UIDS_PER_REQUEST_MAX } from '../rpc/limits.ts';
import { errorToDetail } from '../rpc/status.ts';

/** Translates between the messages of SeqService and operations, for every server that offers it. */

const { SeqServiceService: SERVICE } = wire;

/** The methods of SeqService with the codecs of a server. A number is that of the response's `routing` field. */
export const SEQ_SERVICE = {
  next: withCheckedTags(withRoutingTable(SERVICE.next, 4)),
  nextMany: nextManyCall,
  current: withCheckedTags(withRoutingTable(SERVICE.current, 4)),
  exchange: exchangeCall,
  advance: withCheckedTags(withRoutingTable(SERVICE.advance, 3)),
  nextKey: withExactText(withRoutingTable(SERVICE.nextKey, 4), wire.NextKeyRequest),
  nextManyKeys: withExactText({ ...SERVICE.nextManyKeys, responseSerialize: asIs }, wire.NextManyKeysRequest),
  currentKey: withExactText(withRoutingTable(SERVICE.currentKey, 4), wire.CurrentKeyRequest),
  advanceKey: withExactText(withRoutingTable(SERVICE.advanceKey, 3), wire.AdvanceKeyRequest),
  reserve: withExactText(withRoutingTable(SERVICE.reserve, 4), wire.ReserveRequest),
  settle: withExactText(withRoutingTable(SERVICE.settle, 4), wire.SettleRequest),
  stable: withExactText(withRoutingTable(SERVICE.stable, 5), wire.StableRequest),
  reserveMany: withExactText({ ...SERVICE.reserveMany, responseSerialize: asIs }, wire.ReserveManyRequest),
  settleMany: withExactText({ ...SERVICE.settleMany, responseSerialize: asIs }, wire.SettleManyRequest),
  stableMany: withExactText({ ...SERVICE.stableMany, responseSerialize: asIs }, wire.StableManyRequest),
  watch: withLateDecoding(withExactText(withRoutingTable(SERVICE.watch, 2), wire.WatchCountersRequest)),
};

interface Requests {
  next: wire.NextRequest | wire.NextKeyRequest;
  current: wire.CurrentRequest | wire.CurrentKeyRequest;
  advance: wire.AdvanceRequest | wire.AdvanceKeyRequest;
  reserve: wire.ReserveRequest;
  settle: wire.SettleRequest;
  stable: wire.StableRequest;
}

export type UnaryRequest = Requests[OperationType];
export type NextBatchRequest = wire.NextManyRequest | wire.NextManyKeysRequest;
export type ManyRequest = wire.ReserveManyRequest | wire.SettleManyRequest | wire.StableManyRequest;

/** `Counter` is how a server refers to a counter. */
export interface Locator<Counter> {
  /**
   * Finds the counter of a uid or of a key's bytes. `known` is the version of the caller's table. Throws
   * INVALID_ARGUMENT if the set has no such counter, and UNAVAILABLE if the node cannot tell yet.
   */
  locate(name: bigint | Buffer, known: Version): Counter;
}

const NO_BYTES = new Uint8Array();

const DECODERS: {
  readonly [Type in OperationType]: <Counter>(request: Requests[Type], counter: Counter) => OperationOf<Type, Counter>;
} = {
  next: ({ count, floor }, counter) => ({ type: 'next', counter, count: count === 0 ? 1 : count, floor }),
  current: ({ floor }, counter) => ({ type: 'current', counter, floor }),
  advance: ({ to }, counter) => ({ type: 'advance', counter, to }),
  reserve: ({ id, floor }, counter) => ({ type: 'reserve', counter, id: bytesOf(id), floor }),
  settle: ({ id, seq, cancel }, counter) => ({
    type: 'settle',
    counter,
    id: bytesOf(id),
    seq: unlessZero(seq),
    cancel,
  }),
  stable: ({ after, waitMs, token }, counter) => ({
    type: 'stable',
    counter,
    after,
    waitMs: Math.min(waitMs, STABLE_WAIT_MAX_MS),
    token: unlessZero(token),
  }),
};

const SETTLE_OUTCOMES = {
  inTime: wire.SettleOutcome.SETTLE_OUTCOME_IN_TIME,
  late: wire.SettleOutcome.SETTLE_OUTCOME_LATE,
  unknown: wire.SettleOutcome.SETTLE_OUTCOME_UNKNOWN,
};

/** Encodes every field as absent, whatever the response's type. */
const EMPTY_ITEM = {
  ...wire.ReserveResponse.decode(NO_BYTES),
  ...wire.SettleResponse.decode(NO_BYTES),
  ...wire.StableResponse.decode(NO_BYTES),
};
const MANY_RESPONSES = {
  reserve: wire.ReserveManyResponse,
  settle: wire.SettleManyResponse,
  stable: wire.StableManyResponse,
};

/** Decodes the request of a unary method. Throws INVALID_ARGUMENT, and the errors of Locator.locate(). */
export function decodeOperation<Type extends OperationType, Counter>(
  type: Type,
  request: Requests[Type],
  node: Locator<Counter>,
): OperationOf<Type, Counter> {
  return checked<Type, Counter>(
    DECODERS[type](request, locateName(nameOf(request), callerVersionFromWire(request.routingVersion), node)),
  );
}

/**
 * Decodes the items of ReserveMany, SettleMany or StableMany. An invalid item yields its error. Throws
 * INVALID_ARGUMENT.
 */
export function decodeMany<Counter>(
  type: ManyType,
  request: ManyRequest,
  node: Locator<Counter>,
): (OperationOf<ManyType, Counter> | SeqError)[] {
  const { items, routingVersion } = request;
  if (items.length > BATCH_ITEMS_MAX)
    throw new SeqError('INVALID_ARGUMENT', `a batch must have at most ${BATCH_ITEMS_MAX} items, got ${items.length}`);
  const waitMs = 'waitMs' in request ? request.waitMs : 0;
  return items.map((item) => {
    try {
      return decodeOperation(type, { ...item, routingVersion, waitMs }, node);
    } catch (error) {
      return refusalOf(error);
    }
  });
}

/** Decodes one operation of a frame, whose counter may be `located` already. Returns the error if it is invalid. */
export function operationAt<Counter>(
  node: Locator<Counter>,
  frame: OpsFrame,
  index: number,
  located?: Counter,
): Operation<Counter> | SeqError {
  try {
    const counter = located ?? node.locate(frame.keys?.at(index) ?? frame.uids.big(index), frame.routingVersion);
    return checked<OperationType, Counter>(decodeColumns(frame, index, counter));
  } catch (error) {
    return refusalOf(error);
  }
}

function decodeColumns<Counter>(frame: OpsFrame, index: number, counter: Counter): Operation<Counter> {
  const { kinds, counts, floors, reservationIds, settleSeqs, cancels } = frame;
  const kind = kinds?.low(index) ?? OP_KIND.plain;
  const count = counts?.low(index) ?? 1;
  const floor = floors?.bigFor(index) ?? 0n;
  const id = reservationIds?.latin1At(index) ?? '';
  if (kind === OP_KIND.plain)
    return count === 0 ? { type: 'current', counter, floor } : { type: 'next', counter, count, floor };
  if (kind === OP_KIND.reserve && count === 1) return { type: 'reserve', counter, id, floor };
  if (kind === OP_KIND.settle && count === 0)
    return {
      type: 'settle',
      counter,
      id,
      seq: unlessZero(settleSeqs?.big(index)),
      cancel: (cancels?.low(index) ?? 0) !== 0,
    };
  if (kind === OP_KIND.stable && count === 0) return { type: 'stable', counter, after: 0n, waitMs: 0 };
  throw new SeqError(
    'INVALID_ARGUMENT',
    `kind 1 needs a count of 1, and kinds 2 and 3 a count of 0: got kind ${kind} with a count of ${count}`,
  );
}

/** Returns the uid or the key of a request, or `undefined` if it has neither. */
export function nameOf(request: UnaryRequest): bigint | string | undefined {
  if ('uid' in request) return request.uid;
  return 'key' in request ? request.key : request.counter?.value;
}

/** Finds the counter that a request names. Throws like decodeOperation(). */
export function locateName<Counter>(
  name: bigint | string | undefined,
  known: Version,
  node: Locator<Counter>,
): Counter {
  if (name === undefined) throw new SeqError('INVALID_ARGUMENT', 'a request must have a uid or a key, got neither');
  return node.locate(typeof name === 'string' ? Buffer.from(name) : name, known);
}

export function encodeResult(result: Result, { routing, routingDelta }: RoutingUpdate): object {
  const epoch = BigInt(result.epoch);
  switch (result.type) {
    case 'allocation':
      return { first: result.first, last: result.last, epoch, routing, routingDelta } satisfies wire.NextResponse;
    case 'current':
      return { seq: result.seq, exact: result.exact, epoch, routing, routingDelta } satisfies wire.CurrentResponse;
    case 'reserved':
      return {
        seq: result.seq,
        lastsMs: result.lastsMs,
        epoch,
        routing,
        routingDelta,
        error: undefined,
      } satisfies wire.ReserveResponse;
    case 'settled':
      return {
        outcome: SETTLE_OUTCOMES[result.outcome],
        seq: result.seq,
        epoch,
        routing,
        routingDelta,
        error: undefined,
      } satisfies wire.SettleResponse;
    case 'stability': {
      const { stable, latest, latestStableInMs, token = 0n, recent } = result;
      return {
        stable,
        latest,
        latestStableInMs,
        recent: recentToWire(recent),
        token,
        epoch,
        routing,
        routingDelta,
        error: undefined,
      } satisfies wire.StableResponse;
    }
    default:
      return unreachable(result);
  }
}

export function namesOf(request: NextBatchRequest): readonly (bigint | string)[] {
  return 'keys' in request ? request.keys : request.uids;
}

/**
 * Checks the shape of a batch, and returns a function that decodes its items [from, to). An invalid item yields its
 * error, so that it does not fail the others. Throws INVALID_ARGUMENT.
 */
export function decodeBatch<Counter>(request: NextBatchRequest, node: Locator<Counter>) {
  const { floors } = request;
  const names = namesOf(request);
  const { length } = names;
  const noun = 'keys' in request ? 'key' : 'uid';
  if (length > UIDS_PER_REQUEST_MAX)
    throw new SeqError('INVALID_ARGUMENT', `a batch must have at most ${UIDS_PER_REQUEST_MAX} ${noun}s, got ${length}`);
  if (floors.length !== 0 && floors.length !== length)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a batch must have a floor for each ${noun} or none at all: ${length} ${noun}s, got ${floors.length} floors`,
    );
  const known = callerVersionFromWire(request.routingVersion);
  return (from: number, to: number): (OperationOf<'next', Counter> | SeqError)[] =>
    names.slice(from, to).map((name, at) => {
      try {
        return checked<'next', Counter>({
          type: 'next',
          counter: locateName(name, known, node),
          count: 1,
          floor: floors[from + at] ?? 0n,
        });
      } catch (error) {
        return refusalOf(error);
      }
    });
}

/** Encodes a part of a batch's response. An error carries `version`, the version of our routing table. */
export function encodeItems(items: readonly Outcome<'next'>[], version: Version | undefined): Uint8Array {
  const toWire = (item: Outcome<'next'>): wire.NextManyItem =>
    item instanceof SeqError
      ? { seq: 0n, epoch: 0n, error: errorToDetail(item, version) }
      : { seq: item.first, epoch: BigInt(item.epoch), error: undefined };
  return encodeBatch({ items: items.map(toWire) });
}

/**
 * Does encodeItems() for the response of ReserveMany, SettleMany or StableMany. encodeBatch() adds its routing fields.
 */
export function encodeMany(type: ManyType, outcomes: readonly Outcome[], version: Version | undefined): Uint8Array {
  const items = outcomes.map((outcome) => ({
    ...EMPTY_ITEM,
    ...(outcome instanceof SeqError
      ? { error: errorToDetail(outcome, version) }
      : encodeResult(outcome, NO_ROUTING_UPDATE)),
  }));
  return MANY_RESPONSES[type].encode({ items, ...NO_ROUTING_UPDATE }).finish();
}

function unlessZero(value: bigint | undefined): bigint | undefined {
  return value === 0n ? undefined : value;
}

/** The routing fields of a reply. */
export interface RoutingUpdate {
  readonly routing: common.RoutingTable | undefined;
  readonly routingDelta: common.RoutingDelta | undefined;
}

/** For a caller whose table is up to date. */
export const NO_ROUTING_UPDATE: RoutingUpdate = { routing: undefined, routingDelta: undefined };
