import type { ClientDuplexStream, MethodDefinition, ServerDuplexStream } from '@grpc/grpc-js';
import { InvariantError } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import { NO_VERSION, type Version } from '../../model/version.js';
import type * as common from '../gen/seqsvr/v1/common.js';
import { ErrorDetail } from '../gen/seqsvr/v1/common.js';
import * as wire from '../gen/seqsvr/v1/seq.js';
import { OPS_PER_FRAME_MAX } from '../limits.js';
import { numberFromWire, versionFromWire } from './model.js';
import { Column, ColumnRoom, SparseColumn, viewOf, WireCursor, WireWriter } from './protobuf.js';
import { tableField } from './seq-service.js';

/**
 * The messages of Exchange by hand: the bytes that seq.proto and the generated code give (its tests compare them), without an object or a
 * bigint for each operation. A message that is not written as this file writes goes the generated way, to the same result.
 */

/** Operations on their way to an AllocSvr, as they were received. Every column but `floors` has `opCount` values. */
export interface OpsFrame extends FrameHead {
  readonly uids: Column;
  /** Undefined: one number for each. */
  readonly counts: Column | undefined;
  /** Undefined: none for any. */
  readonly floors: SparseColumn | undefined;
  /** Of the trace that it belongs to; '': none that is sampled, as for nearly all. */
  readonly traceparent: string;
}

/** The same as it is written. */
export interface OutgoingFrame extends FrameHead {
  readonly uids: ColumnRoom;
  readonly counts: ColumnRoom | undefined;
  readonly floors: OutgoingFloors | undefined;
  /** As in OpsFrame. Default ''. */
  readonly traceparent?: string;
}

/** The first `length` values of both; most operations of a client with many uids have no floor. */
export interface OutgoingFloors {
  readonly values: ColumnRoom;
  /** Of each value the operation that it is for, ascending. */
  readonly places: ColumnRoom;
  readonly length: number;
}

interface FrameHead {
  readonly id: number;
  /** NO_VERSION: the caller has no table. */
  readonly routingVersion: Version;
  /** NO_VERSION: it heard of none that is newer. */
  readonly heardVersion: Version;
  readonly strict: boolean;
  /** 0: OPS_TIMEOUT_DEFAULT_MS. */
  readonly timeoutMs: number;
  readonly opCount: number;
}

/** Answers, as they were received. Every column has `opCount` values. */
export interface OpsReply extends ReplyHead {
  /** Undefined: all operations of the frame, in order. */
  readonly places: Column | undefined;
  /** Undefined: `epoch` for all. */
  readonly epochs: Column | undefined;
  readonly seqs: Column;
}

/** The same as it is written. */
export interface OutgoingReply extends ReplyHead {
  readonly places: ColumnRoom | undefined;
  readonly epochs: ColumnRoom | undefined;
  readonly seqs: ColumnRoom;
}

interface ReplyHead {
  readonly id: number;
  readonly opCount: number;
  readonly epoch: number;
  /** Places in the frame whose seq is an upper bound. */
  readonly inexact: readonly number[];
  readonly errors: readonly PlacedError[];
  readonly routing: common.RoutingTable | undefined;
  readonly routingDelta: common.RoutingDelta | undefined;
}

export interface PlacedError {
  /** In the frame. */
  readonly place: number;
  /** Those that share one object travel as one. */
  readonly error: common.ErrorDetail;
}

/** Writers hand it encoded messages; what cannot be read arrives as the error that says why, where grpc-js would end the call in silence. */
const { path, requestStream, responseStream } = wire.SeqServiceService.exchange;
const asIs = (bytes: Buffer): Buffer => bytes;
export const exchangeCall = {
  path,
  requestStream,
  responseStream,
  requestSerialize: asIs,
  requestDeserialize: (bytes: Buffer) => orError(() => decodeOpsFrame(bytes)),
  responseSerialize: asIs,
  responseDeserialize: (bytes: Buffer) => orError(() => decodeOpsReply(bytes)),
};
/** The two ends of a stream. */
export type OpsServerStream = ServerDuplexStream<OpsFrame | SeqError, Buffer>;
export type OpsClientStream = ClientDuplexStream<Buffer, OpsReply | SeqError>;

/** As the caller sees it: who opens a stream reads replies and writes none. */
export const exchangeMethod: MethodDefinition<Buffer, OpsReply | SeqError> = {
  ...exchangeCall,
  requestDeserialize: asIs,
  responseSerialize: () => {
    throw new InvariantError('whoever opens a stream writes no replies');
  },
};

/** Three times what the largest frame takes, for fields that only others know: what is longer costs no time. */
const FRAME_BYTES_MAX = 64 * 1024;
/** What a message takes besides its columns and what the generated code writes, in bytes, at most. */
const HEAD_BYTES_MAX = 96;
/** Version, trace, span and flags in hex. */
const TRACEPARENT_BYTES = 55;

/** What an error takes besides its detail and its places, in bytes, at most: three tags and three lengths. */
const ERROR_HEAD_BYTES_MAX = 18;

/** What the messages of Exchange are made of, for ops-codec.ts: tags, columns and versions. */

export const varint = (field: number): number => field << 3;
export const nested = (field: number): number => (field << 3) | 2;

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
};
const REPLY = { id: varint(1), places: nested(2), epoch: varint(3), epochs: nested(4), seqs: nested(5), inexact: nested(6), errors: nested(7) };
const REPLY_ROUTING = 8;
const OP_ERROR = { places: nested(1), error: nested(2) };

export function encodeOpsFrame(frame: OutgoingFrame): Buffer {
  const { opCount, floors, traceparent = '' } = frame;
  const floorCount = floors?.length ?? 0;
  const headBytes = traceparent === '' ? HEAD_BYTES_MAX : HEAD_BYTES_MAX + TRACEPARENT_BYTES;
  const writer = new WireWriter(headBytes + opCount * (8 + (frame.counts === undefined ? 0 : 4)) + floorCount * 12);
  if (floorCount < opCount) writeColumn(writer, FRAME.floorPlaces, floors?.places, floorCount);
  if (traceparent !== '') writer.bytes(FRAME.traceparent, Buffer.from(traceparent, 'latin1'));
  writeColumn(writer, FRAME.floors, floors?.values, floorCount);
  writeColumn(writer, FRAME.counts, frame.counts, opCount);
  writeColumn(writer, FRAME.uids, frame.uids, opCount);
  writer.number(FRAME.timeoutMs, frame.timeoutMs);
  writer.number(FRAME.strict, frame.strict ? 1 : 0);
  writeVersion(writer, FRAME.heard, frame.heardVersion);
  writeVersion(writer, FRAME.routing, frame.routingVersion);
  writer.number(FRAME.id, frame.id);
  return writer.written();
}

/** Throws PROTOCOL for what is no message, INVALID_ARGUMENT for a frame that no caller may send. */
export function decodeOpsFrame(bytes: Buffer): OpsFrame {
  if (bytes.length > FRAME_BYTES_MAX) throw invalid(`a frame has at most ${FRAME_BYTES_MAX} bytes, got ${bytes.length}`);
  const frame = steadyFrame(bytes) ?? anyFrame(bytes);
  const { opCount, counts, floors } = frame;
  if (opCount < 1 || opCount > OPS_PER_FRAME_MAX) throw invalid(`a frame has 1 to ${OPS_PER_FRAME_MAX} operations, got ${opCount}`);
  if (counts !== undefined && counts.length !== opCount)
    throw invalid(`a frame has a count for each uid or none at all: ${opCount} uids, got ${counts.length} counts`);
  if (floors !== undefined) checkFloors(floors, opCount);
  return frame;
}

function checkFloors({ values, places }: SparseColumn, opCount: number): void {
  const { length } = values;
  if (places === undefined) {
    if (length !== opCount) throw invalid(`a frame has a floor for each uid, or says for which: ${opCount} uids, got ${length} floors`);
    return;
  }
  if (places.length !== length) throw invalid(`a frame has a place for each floor: ${length} floors, got ${places.length} places`);
  for (let index = 0, last = -1; index < length; index++) {
    const place = places.low(index);
    if (place <= last || place >= opCount) throw invalid(`places of floors ascend, below ${opCount}: got ${place} after ${last}`);
    last = place;
  }
}

export function encodeOpsReply(reply: OutgoingReply): Buffer {
  const { opCount, inexact } = reply;
  const rest = restOf(reply);
  const valueBytes = 8 + (reply.places === undefined ? 0 : 4) + (reply.epochs === undefined ? 0 : 8);
  const writer = new WireWriter(HEAD_BYTES_MAX + opCount * valueBytes + inexact.length * 4 + rest.length);
  writer.append(rest);
  writeColumn(writer, REPLY.inexact, inexact.length === 0 ? undefined : roomOf(inexact), inexact.length);
  writeColumn(writer, REPLY.seqs, reply.seqs, opCount);
  writeColumn(writer, REPLY.epochs, reply.epochs, opCount);
  writer.number(REPLY.epoch, reply.epoch);
  writeColumn(writer, REPLY.places, reply.places, opCount);
  writer.number(REPLY.id, reply.id);
  return writer.written();
}

/** Throws PROTOCOL for what is no reply. Whether it fits its frame is for whoever sent that to say. */
export function decodeOpsReply(bytes: Buffer): OpsReply {
  const reply = steadyReply(bytes) ?? anyReply(bytes);
  const { opCount, places, epochs } = reply;
  if (opCount < 1 || opCount > OPS_PER_FRAME_MAX) throw protocol(`a reply has 1 to ${OPS_PER_FRAME_MAX} answers, got ${opCount}`);
  if ((places ?? reply.seqs).length !== opCount || (epochs ?? reply.seqs).length !== opCount)
    throw protocol(`a reply with ${opCount} answers, ${places?.length ?? 0} places and ${epochs?.length ?? 0} epochs`);
  return reply;
}

function steadyFrame(bytes: Buffer): OpsFrame | undefined {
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
  if (!cursor.isSound || cursor.at !== bytes.length || uids === undefined || !isUint32(id) || !isUint32(timeoutMs) || strict > 1) return undefined;
  return {
    id,
    routingVersion,
    heardVersion,
    strict: strict === 1,
    timeoutMs,
    opCount: uids.length,
    uids,
    counts,
    floors: sparse(floors, floorPlaces),
    traceparent: '',
  };
}

/** Frames that carry a trace come here, too: they are few, and take a little longer. */
function anyFrame(bytes: Buffer): OpsFrame {
  const { id, routingVersion, heardVersion, strict, timeoutMs, uids, counts, floors, floorPlaces, traceparent } = generated(() =>
    wire.OpsFrame.decode(bytes),
  );
  return {
    id,
    routingVersion: routingVersion === undefined ? NO_VERSION : versionFromWire(routingVersion),
    heardVersion: heardVersion === undefined ? NO_VERSION : versionFromWire(heardVersion),
    strict,
    timeoutMs,
    opCount: uids.length,
    uids: bigColumn(uids),
    counts: counts.length === 0 ? undefined : roomOf(counts).column(counts.length),
    floors: sparse(
      floors.length === 0 ? undefined : bigColumn(floors),
      floorPlaces.length === 0 ? undefined : roomOf(floorPlaces).column(floorPlaces.length),
    ),
    traceparent,
  };
}

function steadyReply(bytes: Buffer): OpsReply | undefined {
  const cursor = new WireCursor(bytes, bytes.length);
  const view = viewOf(bytes);
  const id = cursor.number(REPLY.id);
  const places = readColumn(cursor, REPLY.places, view, 4);
  const epoch = cursor.number(REPLY.epoch);
  const epochs = readColumn(cursor, REPLY.epochs, view, 8);
  const seqs = readColumn(cursor, REPLY.seqs, view, 8);
  if (!cursor.isSound || cursor.at !== bytes.length || seqs === undefined || !isUint32(id)) return undefined;
  return { id, opCount: seqs.length, places, epoch, epochs, seqs, inexact: [], errors: [], routing: undefined, routingDelta: undefined };
}

/** Answers with anything but numbers come seldom. */
function anyReply(bytes: Buffer): OpsReply {
  const { id, places, epoch, epochs, seqs, inexact, errors, routing, routingDelta } = generated(() => wire.OpsReply.decode(bytes));
  return {
    id,
    opCount: seqs.length,
    places: places.length === 0 ? undefined : roomOf(places).column(places.length),
    epoch: numberFromWire(epoch, 'epoch'),
    epochs: epochs.length === 0 ? undefined : bigColumn(epochs),
    seqs: bigColumn(seqs),
    inexact,
    errors: placedErrors(errors, seqs.length, (at) => places[at] ?? at),
    routing,
    routingDelta,
  };
}

/** Errors and the route; they come last in the message. */
function restOf({ opCount, errors, routing, routingDelta }: OutgoingReply): Uint8Array {
  const empty = { id: 0, places: [], epoch: 0n, epochs: [], seqs: [], inexact: [], errors: [], routing: undefined };
  const delta = routingDelta === undefined ? NO_BYTES : wire.OpsReply.encode({ ...empty, routingDelta }).finish();
  const route = routing === undefined ? delta : Buffer.concat([tableField(REPLY_ROUTING, routing), delta]);
  return errors.length === 0 ? route : withErrors(errors, opCount, route);
}

/** Operations of one frame mostly fail for one reason, and it is said once: a refusal must not cost more than what it refuses. */
function withErrors(errors: readonly PlacedError[], opCount: number, route: Uint8Array): Uint8Array {
  const failures = [...byReason(errors)].map(([error, places]) => ({ places, detail: ErrorDetail.encode(error).finish() }));
  const detailBytes = failures.reduce((sum, { detail }) => sum + detail.length + ERROR_HEAD_BYTES_MAX, 0);
  const writer = new WireWriter(route.length + detailBytes + errors.length * 4);
  writer.append(route);
  for (const { places, detail } of failures.reverse()) {
    const end = writer.at;
    writer.bytes(OP_ERROR.error, detail);
    if (places.length < opCount) writeColumn(writer, OP_ERROR.places, roomOf(places), places.length);
    writer.length(REPLY.errors, end);
  }
  return writer.written();
}

function byReason(errors: readonly PlacedError[]): ReadonlyMap<common.ErrorDetail, readonly number[]> {
  const failures = new Map<common.ErrorDetail, number[]>();
  for (const { place, error } of errors) {
    const places = failures.get(error);
    if (places === undefined) failures.set(error, [place]);
    else places.push(place);
  }
  return failures;
}

/** One for each operation that failed. Throws PROTOCOL for more than there are answers: what a few bytes say must not take memory without end. */
function placedErrors(errors: readonly wire.OpError[], opCount: number, answered: (at: number) => number): PlacedError[] {
  const placed: PlacedError[] = [];
  for (const { places, error } of errors) {
    if (error === undefined) throw protocol('a reply that says no reason for what failed');
    const count = places.length === 0 ? opCount : places.length;
    if (placed.length + count > opCount) throw protocol(`a reply with ${opCount} answers, and more errors`);
    for (let at = 0; at < count; at++) placed.push({ place: places[at] ?? answered(at), error });
  }
  return placed;
}

const NO_BYTES = new Uint8Array();
const NO_VALUES = new ColumnRoom({ width: 8, lengthMax: 0 }).column(0);

/** Places without values are for checkFloors() to refuse. */
function sparse(values: Column | undefined, places: Column | undefined): SparseColumn | undefined {
  return values === undefined && places === undefined ? undefined : new SparseColumn(values ?? NO_VALUES, places);
}

function orError<Message>(decode: () => Message): Message | SeqError {
  try {
    return decode();
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}

const VERSION = { generation: varint(1), value: varint(2) };

export function writeColumn(writer: WireWriter, tag: number, room: ColumnRoom | undefined, length: number): void {
  if (room !== undefined && length > 0) writer.bytes(tag, room.first(length));
}

/** Undefined: there is none, or it is not one piece of whole values. */
export function readColumn(cursor: WireCursor, tag: number, view: DataView, width: 4 | 8): Column | undefined {
  const end = cursor.enter(tag);
  if (Number.isNaN(end)) return undefined;
  const { at } = cursor;
  const length = (end - at) / width;
  if (!Number.isInteger(length) || length === 0) {
    // It is not read, and what stands in it must not be taken for the next field.
    cursor.mustEndAt(end);
    return undefined;
  }
  cursor.leave(end);
  return new Column(view, { at, length, width });
}

export function writeVersion(writer: WireWriter, tag: number, { generation, value }: Version): void {
  if (generation === 0 && value === 0) return;
  const end = writer.at;
  writer.number(VERSION.value, value);
  writer.number(VERSION.generation, generation);
  writer.length(tag, end);
}

export function readVersion(cursor: WireCursor, tag: number): Version {
  if (cursor.peek() !== tag) return NO_VERSION;
  const end = cursor.enter(tag);
  const generation = cursor.number(VERSION.generation);
  const value = cursor.number(VERSION.value);
  cursor.mustEndAt(end);
  return { generation, value };
}

export function bigColumn(values: readonly bigint[]): Column {
  const room = new ColumnRoom({ width: 8, lengthMax: values.length });
  for (const [index, value] of values.entries()) room.put(index, Number(value & 0xffff_ffffn), Number(value >> 32n));
  return room.column(values.length);
}

export function roomOf(values: readonly number[]): ColumnRoom {
  const room = new ColumnRoom({ width: 4, lengthMax: values.length });
  for (const [index, value] of values.entries()) room.put(index, value);
  return room;
}

export function isUint32(value: number): boolean {
  return value <= 0xffff_ffff;
}

export function generated<Message>(decode: () => Message): Message {
  try {
    return decode();
  } catch (cause) {
    throw new SeqError('PROTOCOL', 'bytes that are no message of this stream', { cause });
  }
}

export function protocol(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}
