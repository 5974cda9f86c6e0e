import type { ClientDuplexStream, MethodDefinition, ServerDuplexStream } from '@grpc/grpc-js';
import { InvariantError } from '../../base/assert.ts';
import { restoreMissingGlobals } from '../../base/globals.ts';
import { invalid, SeqError } from '../../base/errors.ts';
import { RECENT_RANGES_MAX, type RecentRange } from '../../model/recent.ts';
import { NO_VERSION, type Version } from '../../model/version.ts';
import type * as common from '../gen/seqsvr/v1/common.ts';
import { ErrorDetail } from '../gen/seqsvr/v1/common.ts';
import * as wire from '../gen/seqsvr/v1/seq.ts';
import { OPS_PER_FRAME_MAX, TEXT_BYTES_PER_FRAME_MAX } from '../limits.ts';
import { numberFromWire, versionFromWire } from './model.ts';
import {
  asIs,
  Column,
  ColumnBuffer,
  nested,
  protocolError,
  SparseColumn,
  TextColumn,
  type TextColumnBuffer,
  varint,
  viewOf,
  WireCursor,
  WireWriter,
} from './protobuf.ts';
import { checkTags, tableField } from './seq-service.ts';

// This module already decodes a message while it loads.
restoreMissingGlobals();

/**
 * A hand-written codec for the Exchange stream. It produces the same bytes as the generated code (tests compare them)
 * without an object or a bigint per operation. A message in any other layout takes the slow path through the generated
 * decoder, with the same result.
 */

/** The values of OpsFrame.kinds. `reserve` has a count of 1; `settle` and `stable` have a count of 0. */
export const OP_KIND = { plain: 0, reserve: 1, settle: 2, stable: 3 } as const;
/** The values of OpsReply.kinds. */
export const RESULT_KIND = {
  plain: 0,
  reserved: 1,
  inTime: 2,
  late: 3,
  unknown: 4,
  stable: 5,
  stableUnknown: 6,
} as const;

/** A frame of operations as an AllocSvr receives it. Every column except `floors` has `opCount` values. */
export interface OpsFrame extends FrameHeader {
  /** Empty if the frame has keys. */
  readonly uids: Column;
  readonly keys?: TextColumn | undefined;
  /** Values of OP_KIND, unchecked. `undefined` if every operation is plain. */
  readonly kinds?: Column | undefined;
  readonly reservationIds?: TextColumn | undefined;
  /** The number of each settle, or 0. */
  readonly settleSeqs?: Column | undefined;
  /** Not 0 for a settle that cancels. */
  readonly cancels?: Column | undefined;
  /** `undefined` if every operation asks for one number. */
  readonly counts: Column | undefined;
  /** `undefined` if no operation has a floor. */
  readonly floors: SparseColumn | undefined;
  /** The W3C trace context, or '' in the usual case that the frame is not sampled. */
  readonly traceparent: string;
  /** The size of the encoded frame, which its columns keep in memory. */
  readonly sizeBytes: number;
}

/** A frame of operations as a client builds it. */
export interface OutgoingFrame extends FrameHeader {
  /** Not sent if the frame has keys, so that no receiver can count a key for a uid. */
  readonly uids: ColumnBuffer;
  readonly keys?: TextColumnBuffer | undefined;
  /** Values of OP_KIND, 4 bytes wide. */
  readonly kinds?: ColumnBuffer | undefined;
  /** Has an empty text for each operation without an id. */
  readonly reservationIds?: TextColumnBuffer | undefined;
  /** 8 bytes wide. */
  readonly settleSeqs?: ColumnBuffer | undefined;
  /** 4 bytes wide. */
  readonly cancels?: ColumnBuffer | undefined;
  readonly counts: ColumnBuffer | undefined;
  readonly floors: OutgoingFloors | undefined;
  /** The W3C trace context. Defaults to ''. */
  readonly traceparent?: string;
}

/**
 * The floors of a frame, in the first `length` values of both columns. They are sparse because most operations of a
 * client with many uids have none.
 */
export interface OutgoingFloors {
  readonly values: ColumnBuffer;
  /** The index of the operation that each value belongs to, ascending. */
  readonly places: ColumnBuffer;
  readonly length: number;
}

interface FrameHeader {
  readonly id: number;
  /** NO_VERSION if the caller has no routing table. */
  readonly routingVersion: Version;
  /** The newest version that the caller knows to exist, or NO_VERSION if that is its own. */
  readonly heardVersion: Version;
  readonly strict: boolean;
  /** 0 means OPS_TIMEOUT_DEFAULT_MS. */
  readonly timeoutMs: number;
  readonly opCount: number;
  /** Asks for an empty reply whenever a whole frame must wait. Set it in the first frame of a stream only. */
  readonly acknowledge?: boolean;
}

/** A reply as a client receives it. Every column has `opCount` values. */
export interface OpsReply extends ReplyHeader {
  /** The indexes of the answered operations, or `undefined` if the reply covers the whole frame in order. */
  readonly places: Column | undefined;
  /** `undefined` if `epoch` applies to all operations. */
  readonly epochs: Column | undefined;
  readonly seqs: Column;
  /** `undefined` if every result is plain. */
  readonly details?: ResultDetails<Column> | undefined;
}

/** A reply as an AllocSvr builds it. */
export interface OutgoingReply extends ReplyHeader {
  readonly places: ColumnBuffer | undefined;
  readonly epochs: ColumnBuffer | undefined;
  readonly seqs: ColumnBuffer;
  readonly details?: ResultDetails<ColumnBuffer> | undefined;
  /** The length of `details.recents`. */
  readonly recentCount?: number;
}

/** The columns that answer reserve, settle and stable. They are indexed like `seqs`. */
export interface ResultDetails<Values> {
  /** Values of RESULT_KIND, 4 bytes wide. */
  readonly kinds: Values;
  /** `lastsMs` of a reservation or `latestStableInMs`, 4 bytes wide. */
  readonly durationsMs: Values;
  /** 8 bytes wide. */
  readonly stables: Values;
  /** 8 bytes wide. `undefined` if no result has a token. */
  readonly tokens?: Values | undefined;
  /** Where the values of each result end in `recents`, 4 bytes wide. `undefined` if no recent numbers are named. */
  readonly recentEnds?: Values | undefined;
  /** RECENT_VALUES for each range of all results, 8 bytes wide. `undefined` if there are none. */
  readonly recents?: Values | undefined;
}

/** A range of recent numbers takes its first number, its last number and its remaining time. */
export const RECENT_VALUES = 3;

interface ReplyHeader {
  readonly id: number;
  readonly opCount: number;
  readonly epoch: number;
  /** The indexes of the operations whose seq is only an upper bound. */
  readonly inexact: readonly number[];
  readonly errors: readonly OperationError[];
  readonly routing: common.RoutingTable | undefined;
  readonly routingDelta: common.RoutingDelta | undefined;
}

export interface OperationError {
  /** The index of the operation in its frame. */
  readonly place: number;
  /** An error object that several operations share is encoded once. */
  readonly error: common.ErrorDetail;
}

/**
 * The Exchange method for servers. Writers pass encoded messages. A malformed message is delivered as a SeqError,
 * because grpc-js would end the call without a reason.
 */
export const exchangeCall = {
  ...wire.SeqServiceService.exchange,
  requestSerialize: asIs,
  requestDeserialize: (bytes: Buffer) => orError(() => decodeOpsFrame(bytes)),
  responseSerialize: asIs,
  responseDeserialize: (bytes: Buffer) => orError(() => decodeOpsReply(bytes)),
};
/** The two ends of a stream. */
export type OpsServerStream = ServerDuplexStream<OpsFrame | SeqError, Buffer>;
export type OpsClientStream = ClientDuplexStream<Buffer, OpsReply | SeqError>;

/** The Exchange method for clients, which never write replies. */
export const exchangeMethod: MethodDefinition<Buffer, OpsReply | SeqError> = {
  ...exchangeCall,
  requestDeserialize: asIs,
  responseSerialize: () => {
    throw new InvariantError('a client never writes replies');
  },
};

/** A longer frame is rejected without decoding. */
const FRAME_BYTES_MAX = 64 * 1024;
/** Maximum size of a message, excluding its columns and the fields that the generated code writes. */
const HEAD_BYTES_MAX = 128;
/** Version, trace id, span id and flags in hex. */
const TRACEPARENT_BYTES = 55;

/** Maximum size of an error, excluding its detail and indexes: three tags and three lengths. */
const ERROR_HEAD_BYTES_MAX = 18;

const FRAME = {
  id: varint(1),
  routing: nested(2),
  heard: nested(3),
  strict: varint(4),
  timeoutMs: varint(5),
  uids: nested(6),
  counts: nested(7),
  floors: nested(8),
  traceparent: nested(9),
  floorPlaces: nested(10),
  keys: { bytes: nested(11), ends: nested(12) },
  kinds: nested(13),
  reservationIds: { bytes: nested(14), ends: nested(15) },
  settleSeqs: nested(17),
  cancels: nested(18),
};
const REPLY = {
  id: varint(1),
  places: nested(2),
  epoch: varint(3),
  epochs: nested(4),
  seqs: nested(5),
  inexact: nested(6),
  errors: nested(7),
};
const DETAILS = {
  kinds: nested(10),
  durationsMs: nested(11),
  stables: nested(12),
  tokens: nested(13),
  recentEnds: nested(14),
  recents: nested(15),
};
const REPLY_ROUTING = 8;
const OP_ERROR = { places: nested(1), error: nested(2) };

const VERSION = { generation: varint(1), value: varint(2) };

const NO_BYTES = new Uint8Array();
/** OpsFrame.acknowledge, set to true. WireWriter cannot write its tag, which has two bytes. */
const ACKNOWLEDGE_FIELD = Uint8Array.of(0x80, 0x01, 0x01);
const EMPTY_REPLY = wire.OpsReply.decode(NO_BYTES);
const NO_VALUES = new ColumnBuffer({ width: 8, lengthMax: 0 }).column(0);

/** A buffer for messages that are sent at once. */
export const MESSAGE_SCRATCH = Buffer.allocUnsafeSlow(FRAME_BYTES_MAX);

/** The result is a view of `scratch`, if that is given and large enough. */
export function encodeOpsFrame(frame: OutgoingFrame, scratch?: Buffer): Buffer {
  const { opCount, floors, keys, kinds, reservationIds, settleSeqs, cancels, traceparent = '' } = frame;
  const floorCount = floors?.length ?? 0;
  const headBytes = traceparent === '' ? HEAD_BYTES_MAX : HEAD_BYTES_MAX + TRACEPARENT_BYTES;
  const valueBytes =
    8 + (frame.counts === undefined ? 0 : 4) + (kinds === undefined ? 0 : 4) + (reservationIds === undefined ? 0 : 4);
  const settleBytes = (settleSeqs === undefined ? 0 : 8) + (cancels === undefined ? 0 : 4);
  const textBytes = (keys?.sizeBytes ?? 0) + (reservationIds?.sizeBytes ?? 0);
  const writer = new WireWriter(
    headBytes + opCount * (valueBytes + settleBytes) + floorCount * 12 + textBytes,
    scratch,
  );
  writeColumn(writer, FRAME.cancels, cancels, opCount);
  writeColumn(writer, FRAME.settleSeqs, settleSeqs, opCount);
  if (frame.acknowledge === true) writer.append(ACKNOWLEDGE_FIELD);
  if (reservationIds !== undefined) writeTexts(writer, FRAME.reservationIds, reservationIds, opCount);
  writeColumn(writer, FRAME.kinds, kinds, opCount);
  if (keys !== undefined) writeTexts(writer, FRAME.keys, keys, opCount);
  if (floorCount < opCount) writeColumn(writer, FRAME.floorPlaces, floors?.places, floorCount);
  if (traceparent !== '') writer.bytes(FRAME.traceparent, Buffer.from(traceparent, 'latin1'));
  writeColumn(writer, FRAME.floors, floors?.values, floorCount);
  writeColumn(writer, FRAME.counts, frame.counts, opCount);
  if (keys === undefined) writeColumn(writer, FRAME.uids, frame.uids, opCount);
  writer.number(FRAME.timeoutMs, frame.timeoutMs);
  writer.number(FRAME.strict, frame.strict ? 1 : 0);
  writeVersion(writer, FRAME.heard, frame.heardVersion);
  writeVersion(writer, FRAME.routing, frame.routingVersion);
  writer.number(FRAME.id, frame.id);
  return writer.written();
}

/** Throws PROTOCOL for malformed bytes, and INVALID_ARGUMENT for a frame that breaks a rule of seq.proto. */
export function decodeOpsFrame(bytes: Buffer): OpsFrame {
  if (bytes.length > FRAME_BYTES_MAX)
    throw invalid(`a frame must have at most ${FRAME_BYTES_MAX} bytes, got ${bytes.length}`);
  const frame = decodeFrameFast(bytes) ?? decodeFrameSlow(bytes);
  const { opCount, counts, floors } = frame;
  if (opCount < 1 || opCount > OPS_PER_FRAME_MAX)
    throw invalid(`a frame must have 1 to ${OPS_PER_FRAME_MAX} operations, got ${opCount}`);
  if (counts !== undefined && counts.length !== opCount)
    throw invalid(
      `a frame must have a count for each uid or none at all: ${opCount} uids, got ${counts.length} counts`,
    );
  if (floors !== undefined) checkFloors(floors, opCount);
  if ((frame.settleSeqs?.length ?? opCount) !== opCount || (frame.cancels?.length ?? opCount) !== opCount)
    throw invalid(
      `settle_seqs and cancels must have ${opCount} values or none, ` +
        `got ${frame.settleSeqs?.length ?? 0} and ${frame.cancels?.length ?? 0}`,
    );
  if (frame.keys !== undefined || frame.kinds !== undefined || frame.reservationIds !== undefined)
    checkKeysAndKinds(frame);
  return frame;
}

/** The result is a view of `scratch`, if that is given and large enough. */
export function encodeOpsReply(reply: OutgoingReply, scratch?: Buffer): Buffer {
  const { opCount, inexact, details, recentCount = 0 } = reply;
  const tail = encodeTail(reply);
  const valueBytes =
    8 + (reply.places === undefined ? 0 : 4) + (reply.epochs === undefined ? 0 : 8) + (details === undefined ? 0 : 28);
  const listBytes = inexact.length * 4 + recentCount * 8;
  const writer = new WireWriter(HEAD_BYTES_MAX + opCount * valueBytes + listBytes + tail.length, scratch);
  if (details !== undefined) {
    writeColumn(writer, DETAILS.recents, details.recents, recentCount);
    writeColumn(writer, DETAILS.recentEnds, details.recentEnds, opCount);
    writeColumn(writer, DETAILS.tokens, details.tokens, opCount);
    writeColumn(writer, DETAILS.stables, details.stables, opCount);
    writeColumn(writer, DETAILS.durationsMs, details.durationsMs, opCount);
    writeColumn(writer, DETAILS.kinds, details.kinds, opCount);
  }
  if (tail.length > 0) writer.append(tail);
  writeColumn(writer, REPLY.inexact, inexact.length === 0 ? undefined : toBuffer(inexact), inexact.length);
  writeColumn(writer, REPLY.seqs, reply.seqs, opCount);
  writeColumn(writer, REPLY.epochs, reply.epochs, opCount);
  writer.number(REPLY.epoch, reply.epoch);
  writeColumn(writer, REPLY.places, reply.places, opCount);
  writer.number(REPLY.id, reply.id);
  return writer.written();
}

/** Throws PROTOCOL for a malformed reply. The client must still check that it matches its frame. */
export function decodeOpsReply(bytes: Buffer): OpsReply {
  const reply = decodeReplyFast(bytes) ?? decodeReplySlow(bytes);
  const { opCount, places, epochs, details } = reply;
  if (opCount > OPS_PER_FRAME_MAX)
    throw protocolError(`a reply must have at most ${OPS_PER_FRAME_MAX} answers, got ${opCount}`);
  if ((places ?? reply.seqs).length !== opCount || (epochs ?? reply.seqs).length !== opCount)
    throw protocolError(
      `a reply with ${opCount} answers, ${places?.length ?? 0} places and ${epochs?.length ?? 0} epochs`,
    );
  if (details !== undefined) checkDetails(details, opCount);
  return reply;
}

function decodeFrameFast(bytes: Buffer): OpsFrame | undefined {
  const cursor = new WireCursor(bytes, bytes.length);
  const id = cursor.number(FRAME.id);
  const routingVersion = readVersion(cursor, FRAME.routing);
  const heardVersion = readVersion(cursor, FRAME.heard);
  const strict = cursor.number(FRAME.strict);
  const timeoutMs = cursor.number(FRAME.timeoutMs);
  const view = viewOf(bytes);
  const uids = readColumn(cursor, FRAME.uids, view, 8);
  const counts = readColumn(cursor, FRAME.counts, view, 4);
  const floors = readColumn(cursor, FRAME.floors, view, 8);
  const floorPlaces = readColumn(cursor, FRAME.floorPlaces, view, 4);
  const keys = readTexts(cursor, FRAME.keys, bytes, view);
  const kinds = readColumn(cursor, FRAME.kinds, view, 4);
  const reservationIds = readTexts(cursor, FRAME.reservationIds, bytes, view);
  const settleSeqs = readColumn(cursor, FRAME.settleSeqs, view, 8);
  const cancels = readColumn(cursor, FRAME.cancels, view, 4);
  const opCount = (keys?.ends ?? uids)?.length;
  if (
    !cursor.isValid ||
    cursor.at !== bytes.length ||
    opCount === undefined ||
    !isUint32(id) ||
    !isUint32(timeoutMs) ||
    strict > 1
  )
    return undefined;
  return {
    id,
    routingVersion,
    heardVersion,
    strict: strict === 1,
    timeoutMs,
    opCount,
    uids: uids ?? NO_VALUES,
    keys,
    kinds,
    reservationIds,
    settleSeqs,
    cancels,
    counts,
    floors: sparse(floors, floorPlaces),
    traceparent: '',
    acknowledge: false,
    sizeBytes: bytes.length,
  };
}

/** Decodes any valid layout. Frames with a trace context or `acknowledge` are rare, so they take this path too. */
function decodeFrameSlow(bytes: Buffer): OpsFrame {
  const frame = decodeWhole(wire.OpsFrame, bytes);
  const { id, routingVersion, heardVersion, strict, timeoutMs, uids, counts, floors, floorPlaces, traceparent } = frame;
  const keys = textColumn(frame.keys, frame.keyEnds);
  return {
    id,
    routingVersion: routingVersion === undefined ? NO_VERSION : versionFromWire(routingVersion),
    heardVersion: heardVersion === undefined ? NO_VERSION : versionFromWire(heardVersion),
    strict,
    timeoutMs,
    opCount: (keys?.ends ?? uids).length,
    uids: bigColumn(uids),
    keys,
    kinds: smallColumn(frame.kinds),
    reservationIds: textColumn(frame.reservationIds, frame.reservationIdEnds),
    settleSeqs: optionalBigColumn(frame.settleSeqs),
    cancels: smallColumn(frame.cancels),
    counts: smallColumn(counts),
    floors: sparse(optionalBigColumn(floors), smallColumn(floorPlaces)),
    traceparent,
    acknowledge: frame.acknowledge === true,
    sizeBytes: bytes.length,
  };
}

function checkFloors({ values, places }: SparseColumn, opCount: number): void {
  const { length } = values;
  if (places === undefined) {
    if (length !== opCount)
      throw invalid(`a frame must have a floor for each uid, or say for which: ${opCount} uids, got ${length} floors`);
    return;
  }
  if (places.length !== length)
    throw invalid(`a frame must have a place for each floor: ${length} floors, got ${places.length} places`);
  for (let index = 0, last = -1; index < length; index++) {
    const opIndex = places.low(index);
    if (opIndex <= last || opIndex >= opCount)
      throw invalid(`places of floors must ascend, below ${opCount}: got ${opIndex} after ${last}`);
    last = opIndex;
  }
}

/** Checks the shape of the columns. A bad key, id or kind fails only its own operation, when it is served. */
function checkKeysAndKinds({ opCount, uids, keys, kinds, reservationIds }: OpsFrame): void {
  if (keys !== undefined && uids.length > 0)
    throw invalid(`a frame must have uids or keys, never both: got ${uids.length} uids and ${opCount} keys`);
  if (kinds !== undefined && kinds.length !== opCount)
    throw invalid(
      `a frame must have a kind for each operation or none at all: ${opCount} operations, got ${kinds.length} kinds`,
    );
  const textBytes = (keys?.bytes.length ?? 0) + (reservationIds?.bytes.length ?? 0);
  if (textBytes > TEXT_BYTES_PER_FRAME_MAX)
    throw invalid(
      `a frame must have at most ${TEXT_BYTES_PER_FRAME_MAX} bytes of keys and reservation ids, got ${textBytes}`,
    );
  if (keys !== undefined) checkEnds('key_ends', keys, opCount);
  if (reservationIds !== undefined) checkEnds('reservation_id_ends', reservationIds, opCount);
}

function checkEnds(field: string, { bytes, ends }: TextColumn, opCount: number): void {
  if (ends.length !== opCount)
    throw invalid(`${field} must have a value for each operation: ${opCount} operations, got ${ends.length}`);
  let last = 0;
  for (let index = 0; index < opCount; index++) {
    const end = ends.low(index);
    if (end < last) throw invalid(`${field} must not decrease: got ${end} after ${last}`);
    last = end;
  }
  if (last !== bytes.length)
    throw invalid(`the last of ${field} must be the number of bytes, ${bytes.length}: got ${last}`);
}

function checkDetails(
  { kinds, durationsMs, stables, tokens, recentEnds, recents }: ResultDetails<Column>,
  opCount: number,
): void {
  if (recentEnds !== undefined) checkRecentEnds(recentEnds, { opCount, valueCount: recents?.length ?? 0 });
  if (tokens !== undefined && tokens.length !== opCount)
    throw protocolError(`a reply with ${opCount} answers and ${tokens.length} tokens`);
  if (kinds.length === opCount && durationsMs.length === opCount && stables.length === opCount) return;
  throw protocolError(
    `a reply with ${opCount} answers, ${kinds.length} kinds, ` +
      `${durationsMs.length} durations and ${stables.length} stable numbers`,
  );
}

function checkRecentEnds(ends: Column, { opCount, valueCount }: Record<'opCount' | 'valueCount', number>): void {
  if (ends.length !== opCount) throw protocolError(`a reply with ${opCount} answers and ${ends.length} recent ends`);
  for (let [index, last] = [0, 0]; index < opCount; last = ends.low(index++)) {
    const count = ends.low(index) - last;
    if (
      count < 0 ||
      count > RECENT_RANGES_MAX * RECENT_VALUES ||
      count % RECENT_VALUES > 0 ||
      last + count > valueCount
    )
      throw protocolError(`an answer with the recent values [${last}, ${last + count}) of ${valueCount}`);
  }
}

/** Returns the recent numbers of the answer at the position `at`, or `undefined` if the reply names none. */
export function recentAt(
  { recentEnds, recents = NO_VALUES }: ResultDetails<Column>,
  at: number,
): RecentRange[] | undefined {
  if (recentEnds === undefined) return undefined;
  const ranges: RecentRange[] = [];
  for (let index = at === 0 ? 0 : recentEnds.low(at - 1); index < recentEnds.low(at); index += RECENT_VALUES)
    ranges.push({ first: recents.big(index), last: recents.big(index + 1), leftMs: recents.low(index + 2) });
  return ranges;
}

function decodeReplyFast(bytes: Buffer): OpsReply | undefined {
  const cursor = new WireCursor(bytes, bytes.length);
  const view = viewOf(bytes);
  const id = cursor.number(REPLY.id);
  const places = readColumn(cursor, REPLY.places, view, 4);
  const epoch = cursor.number(REPLY.epoch);
  const epochs = readColumn(cursor, REPLY.epochs, view, 8);
  const seqs = readColumn(cursor, REPLY.seqs, view, 8);
  const kinds = readColumn(cursor, DETAILS.kinds, view, 4);
  const details = kinds && {
    kinds,
    durationsMs: readColumn(cursor, DETAILS.durationsMs, view, 4) ?? NO_VALUES,
    stables: readColumn(cursor, DETAILS.stables, view, 8) ?? NO_VALUES,
    tokens: readColumn(cursor, DETAILS.tokens, view, 8),
    recentEnds: readColumn(cursor, DETAILS.recentEnds, view, 4),
    recents: readColumn(cursor, DETAILS.recents, view, 8),
  };
  if (!cursor.isValid || cursor.at !== bytes.length || seqs === undefined || !isUint32(id)) return undefined;
  return {
    id,
    opCount: seqs.length,
    places,
    epoch,
    epochs,
    seqs,
    details,
    inexact: [],
    errors: [],
    routing: undefined,
    routingDelta: undefined,
  };
}

/** Decodes any valid layout, including the rare replies that carry more than numbers. */
function decodeReplySlow(bytes: Buffer): OpsReply {
  const reply = decodeWhole(wire.OpsReply, bytes);
  const { id, places, epoch, epochs, seqs, inexact, errors, routing, routingDelta } = reply;
  const kinds = smallColumn(reply.kinds);
  return {
    id,
    opCount: seqs.length,
    places: smallColumn(places),
    epoch: numberFromWire(epoch, 'epoch'),
    epochs: optionalBigColumn(epochs),
    seqs: bigColumn(seqs),
    details: kinds && {
      kinds,
      durationsMs: smallColumn(reply.durationsMs) ?? NO_VALUES,
      stables: bigColumn(reply.stables),
      tokens: optionalBigColumn(reply.tokens),
      recentEnds: smallColumn(reply.recentEnds),
      recents: optionalBigColumn(reply.recents),
    },
    inexact,
    errors: expandErrors(errors, seqs.length, (at) => places[at] ?? at),
    routing,
    routingDelta,
  };
}

/** Encodes the errors and the routing update, which follow the numbers of a reply. */
function encodeTail({ opCount, errors, routing, routingDelta }: OutgoingReply): Uint8Array {
  const delta = routingDelta === undefined ? NO_BYTES : wire.OpsReply.encode({ ...EMPTY_REPLY, routingDelta }).finish();
  const routingBytes = routing === undefined ? delta : Buffer.concat([tableField(REPLY_ROUTING, routing), delta]);
  return errors.length === 0 ? routingBytes : withErrors(errors, opCount, routingBytes);
}

/** Encodes each distinct error once. Operations usually fail together, and rejecting them must stay cheap. */
function withErrors(errors: readonly OperationError[], opCount: number, routingBytes: Uint8Array): Uint8Array {
  const failures = [...groupByError(errors)].map(([error, places]) => ({
    places,
    detail: ErrorDetail.encode(error).finish(),
  }));
  const detailBytes = failures.reduce((sum, { detail }) => sum + detail.length + ERROR_HEAD_BYTES_MAX, 0);
  const writer = new WireWriter(routingBytes.length + detailBytes + errors.length * 4);
  writer.append(routingBytes);
  for (const { places, detail } of failures.reverse()) {
    const end = writer.at;
    writer.bytes(OP_ERROR.error, detail);
    if (places.length < opCount) writeColumn(writer, OP_ERROR.places, toBuffer(places), places.length);
    writer.length(REPLY.errors, end);
  }
  return writer.written();
}

function groupByError(errors: readonly OperationError[]): ReadonlyMap<common.ErrorDetail, readonly number[]> {
  const failures = new Map<common.ErrorDetail, number[]>();
  for (const { place, error } of errors) {
    failures.getOrInsert(error, []).push(place);
  }
  return failures;
}

/**
 * Returns one error per failed operation. Throws PROTOCOL if there are more errors than results, so that a small reply
 * cannot expand without bound.
 */
function expandErrors(
  errors: readonly wire.OpError[],
  opCount: number,
  operationAt: (at: number) => number,
): OperationError[] {
  const expanded: OperationError[] = [];
  for (const { places, error } of errors) {
    if (error === undefined) throw protocolError('a reply with an error that has no detail');
    const count = places.length === 0 ? opCount : places.length;
    if (expanded.length + count > opCount) throw protocolError(`a reply with ${opCount} answers, and more errors`);
    for (let at = 0; at < count; at++) expanded.push({ place: places[at] ?? operationAt(at), error });
  }
  return expanded;
}

/** Keeps indexes that have no values, so that checkFloors() rejects them. */
function sparse(values: Column | undefined, places: Column | undefined): SparseColumn | undefined {
  return values === undefined && places === undefined ? undefined : new SparseColumn(values ?? NO_VALUES, places);
}

function writeColumn(writer: WireWriter, tag: number, buffer: ColumnBuffer | undefined, length: number): void {
  if (buffer !== undefined && length > 0) buffer.writeTo(writer, tag, length);
}

/** Returns `undefined` if the column is absent, empty, or not a whole number of values. */
function readColumn(cursor: WireCursor, tag: number, view: DataView, width: 4 | 8): Column | undefined {
  const end = cursor.enter(tag);
  if (Number.isNaN(end)) return undefined;
  const { at } = cursor;
  const length = (end - at) / width;
  if (!Number.isInteger(length) || length === 0) {
    // Invalidate the cursor, so that the unread content is not mistaken for the next field.
    cursor.mustEndAt(end);
    return undefined;
  }
  cursor.leave(end);
  return new Column(view, { at, length, width });
}

function writeTexts(writer: WireWriter, tags: typeof FRAME.keys, texts: TextColumnBuffer, length: number): void {
  writeColumn(writer, tags.ends, texts.ends, length);
  if (texts.sizeBytes > 0) texts.writeTo(writer, tags.bytes);
}

function readTexts(
  cursor: WireCursor,
  tags: typeof FRAME.keys,
  message: Buffer,
  view: DataView,
): TextColumn | undefined {
  const end = cursor.enter(tags.bytes);
  const { at } = cursor;
  if (Number.isNaN(end) || end === at) return undefined;
  cursor.leave(end);
  return new TextColumn(message.subarray(at, end), readColumn(cursor, tags.ends, view, 4) ?? NO_VALUES);
}

function writeVersion(writer: WireWriter, tag: number, { generation, value }: Version): void {
  if (generation === 0 && value === 0) return;
  const end = writer.at;
  writer.number(VERSION.value, value);
  writer.number(VERSION.generation, generation);
  writer.length(tag, end);
}

function readVersion(cursor: WireCursor, tag: number): Version {
  if (cursor.peek() !== tag) return NO_VERSION;
  const end = cursor.enter(tag);
  const generation = cursor.number(VERSION.generation);
  const value = cursor.number(VERSION.value);
  cursor.mustEndAt(end);
  return { generation, value };
}

function bigColumn(values: readonly bigint[]): Column {
  const buffer = new ColumnBuffer({ width: 8, lengthMax: values.length });
  for (const [index, value] of values.entries()) buffer.put(index, Number(value & 0xffff_ffffn), Number(value >> 32n));
  return buffer.column(values.length);
}

function optionalBigColumn(values: readonly bigint[]): Column | undefined {
  return values.length === 0 ? undefined : bigColumn(values);
}

function smallColumn(values: readonly number[]): Column | undefined {
  return values.length === 0 ? undefined : toBuffer(values).column(values.length);
}

function textColumn(bytes: Uint8Array, ends: readonly number[]): TextColumn | undefined {
  return bytes.length === 0 && ends.length === 0
    ? undefined
    : new TextColumn(Buffer.from(bytes), smallColumn(ends) ?? NO_VALUES);
}

function toBuffer(values: readonly number[]): ColumnBuffer {
  const buffer = new ColumnBuffer({ width: 4, lengthMax: values.length });
  for (const [index, value] of values.entries()) buffer.put(index, value);
  return buffer;
}

function isUint32(value: number): boolean {
  return value <= 0xffff_ffff;
}

function decodeWhole<Message>(type: { decode(bytes: Uint8Array): Message }, bytes: Buffer): Message {
  try {
    checkTags(bytes);
    return type.decode(bytes);
  } catch (cause) {
    throw new SeqError('PROTOCOL', 'bytes that are not a message of this stream', { cause });
  }
}

function orError<Message>(decode: () => Message): Message | SeqError {
  try {
    return decode();
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}
