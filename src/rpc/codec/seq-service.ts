import type { MethodDefinition } from '@grpc/grpc-js';
import { SeqError } from '../../base/errors.js';
import { RoutingTable } from '../gen/seqsvr/v1/common.js';
import { NextManyRequest, NextManyResponse, SeqServiceService } from '../gen/seqsvr/v1/seq.js';
import { UIDS_PER_REQUEST_MAX } from '../limits.js';
import { WireWriter } from './protobuf.js';

/** A uid or a floor takes ten bytes at most, and each may come with a tag of its own; the rest is versions. */
const BATCH_BYTES_MAX = UIDS_PER_REQUEST_MAX * 2 * 11 + 256;
/** Numbers in the largest batch: its uids, its floors, and a tag for each. */
const BATCH_NUMBERS_MAX = UIDS_PER_REQUEST_MAX * 2 * 2 + 64;
/** The last byte of each number is below it. */
const MORE = 0x80;

/**
 * NextMany as a server has it. A request that is too long arrives as the error that says so, for to decode it would take much longer than to send it. The
 * response comes encoded, in parts: see encodeBatch().
 */
export const nextManyCall = {
  ...SeqServiceService.nextMany,
  requestDeserialize: (bytes: Buffer): NextManyRequest | SeqError => tooLong(bytes) ?? NextManyRequest.decode(bytes),
  responseSerialize: (bytes: Buffer): Buffer => bytes,
};

/** Some fields of a response. Parts that follow each other are one response, with the items of all. */
export function encodeBatch({ routing, ...fields }: Partial<NextManyResponse>): Uint8Array {
  const rest = NextManyResponse.encode({ items: [], routing: undefined, routingDelta: undefined, ...fields }).finish();
  return routing === undefined ? rest : Buffer.concat([rest, tableField(2, routing)]);
}

/** Exact counts are for whoever has it decoded. */
function tooLong(bytes: Buffer): SeqError | undefined {
  let numberCount = 0;
  if (bytes.length <= BATCH_BYTES_MAX) for (let at = 0; at < bytes.length; at++) if ((bytes[at] ?? 0) < MORE) numberCount += 1;
  if (bytes.length <= BATCH_BYTES_MAX && numberCount <= BATCH_NUMBERS_MAX) return undefined;
  return new SeqError('INVALID_ARGUMENT', `a batch has at most ${UIDS_PER_REQUEST_MAX} uids, and one of ${bytes.length} bytes has more`);
}

/** A tag and a length, in bytes, at most. */
const HEAD_BYTES_MAX = 8;

/**
 * Tables as they were last sent. One of a large cluster takes a ms to encode and more, and everybody asks for it at once: callers after an owner went, and
 * whoever wants to keep a node busy with requests of a few bytes.
 */
const encoded = new WeakMap<RoutingTable, Uint8Array>();

/** A table as a field of a response. `field`: its number there, at most 15. */
export function tableField(field: number, table: RoutingTable): Uint8Array {
  let bytes = encoded.get(table);
  if (bytes === undefined) {
    bytes = RoutingTable.encode(table).finish();
    encoded.set(table, bytes);
  }
  const writer = new WireWriter(bytes.length + HEAD_BYTES_MAX);
  writer.bytes((field << 3) | 2, bytes);
  return writer.written();
}

/** The same call, whose responses may bring a table in this field. */
export function bringingTables<Request, Response extends { readonly routing?: RoutingTable | undefined }>(
  call: MethodDefinition<Request, Response>,
  field: number,
): MethodDefinition<Request, Response> {
  return {
    ...call,
    responseSerialize: (response) => {
      if (response.routing === undefined) return call.responseSerialize(response);
      return Buffer.concat([tableField(field, response.routing), call.responseSerialize({ ...response, routing: undefined })]);
    },
  };
}
