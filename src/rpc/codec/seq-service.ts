import { isUtf8 } from 'node:buffer';
import { BinaryReader } from '@bufbuild/protobuf/wire';
import type { MethodDefinition, ServerDuplexStream } from '@grpc/grpc-js';
import { SeqError } from '../../base/errors.ts';
import { RoutingTable } from '../gen/seqsvr/v1/common.ts';
import {
  NextManyRequest,
  NextManyResponse,
  SeqServiceService,
  type WatchCountersRequest,
  type WatchCountersResponse,
} from '../gen/seqsvr/v1/seq.ts';
import { KEYS_REQUEST_BYTES_MAX, UIDS_PER_REQUEST_MAX } from '../limits.ts';
import { asIs, CONTINUATION_BIT, nested, WireWriter } from './protobuf.ts';

/** Decodes a message that has arrived. */
export type Undecoded<Request> = () => Request | SeqError;

export type WatchServerStream = ServerDuplexStream<Undecoded<WatchCountersRequest>, WatchCountersResponse>;

/** A uid or floor takes at most ten bytes plus a tag. The remainder is for the versions. */
const BATCH_BYTES_MAX = UIDS_PER_REQUEST_MAX * 2 * 11 + 256;
/** The varints in the largest batch: its uids, its floors, and a tag for each. */
const BATCH_VARINTS_MAX = UIDS_PER_REQUEST_MAX * 2 * 2 + 64;

/** Maximum size of a tag and a length. */
const HEAD_BYTES_MAX = 8;

/**
 * The NextMany method for servers. An oversized request is delivered as a SeqError without being decoded, because
 * decoding costs much more than sending. The handler encodes the response with encodeBatch().
 */
export const nextManyCall = {
  ...SeqServiceService.nextMany,
  requestDeserialize: (bytes: Buffer): NextManyRequest | SeqError =>
    tooLong(bytes) ?? NextManyRequest.decode(checkTags(bytes)),
  responseSerialize: asIs,
};

/**
 * Adapts a method whose request has keys or reservation ids for servers. The default decoder replaces ill-formed UTF-8,
 * which would silently turn it into another key. This one delivers an invalid request as a SeqError.
 */
export function withExactText<Call, Request>(call: Call, type: { decode(reader: BinaryReader): Request }) {
  const requestDeserialize = (bytes: Buffer): Request | SeqError => {
    if (bytes.length > KEYS_REQUEST_BYTES_MAX)
      return new SeqError(
        'INVALID_ARGUMENT',
        `the request must not exceed ${KEYS_REQUEST_BYTES_MAX} bytes, got ${bytes.length}`,
      );
    try {
      const request = type.decode(new ExactReader(bytes));
      checkTags(bytes);
      return request;
    } catch (cause) {
      return cause instanceof SeqError ? cause : new SeqError('PROTOCOL', 'the request cannot be decoded', { cause });
    }
  };
  return { ...call, requestDeserialize };
}

/** Lets a handler choose the turn in which a message is decoded, because gRPC reads ahead even on a paused stream. */
export function withLateDecoding<Call extends Pick<MethodDefinition<unknown, unknown>, 'requestDeserialize'>>(
  call: Call,
) {
  return {
    ...call,
    requestDeserialize:
      (bytes: Buffer): Undecoded<unknown> =>
      () =>
        call.requestDeserialize(bytes),
  };
}

/** Adapts a method whose request has no text for servers. */
export function withCheckedTags<Request, Response>(call: MethodDefinition<Request, Response>) {
  return { ...call, requestDeserialize: (bytes: Buffer): Request => call.requestDeserialize(checkTags(bytes)) };
}

/**
 * Returns the bytes, or throws if a tag is invalid. The generated decoders take the tag 0 for the end of the message,
 * and would drop a floor or a STRICT flag behind it in silence.
 */
export function checkTags(bytes: Buffer): Buffer {
  const reader = new BinaryReader(bytes);
  while (reader.pos < reader.len) {
    const [field, wireType] = reader.tag();
    reader.skip(wireType, field);
  }
  return bytes;
}

/** Reads strings exactly, and stops early in a request that consists of a great many tiny values. */
class ExactReader extends BinaryReader {
  #valueCount = 0;

  constructor(bytes: Buffer) {
    super(bytes);
    // Tags and lengths are read with it, so this also counts empty messages. The base class has it as a property.
    const { uint32 } = this;
    this.uint32 = () => {
      this.#count();
      return uint32.call(this);
    };
  }

  override string(): string {
    const bytes = this.bytes();
    if (!isUtf8(bytes)) throw new SeqError('INVALID_ARGUMENT', 'a key or a reservation id must be well-formed UTF-8');
    return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString();
  }

  override uint64(): bigint | string {
    this.#count();
    return super.uint64();
  }

  #count(): void {
    if (++this.#valueCount > BATCH_VARINTS_MAX)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `a batch must have at most ${UIDS_PER_REQUEST_MAX} keys, and one of ${this.len} bytes has more`,
      );
  }
}

/** Encodes part of a response. Concatenated parts form one response that contains all their items. */
export function encodeBatch({ routing, ...fields }: Partial<NextManyResponse>): Uint8Array {
  const rest = NextManyResponse.encode({ items: [], routing: undefined, routingDelta: undefined, ...fields }).finish();
  return routing === undefined ? rest : Buffer.concat([rest, tableField(2, routing)]);
}

/** A cheap size check that counts the final bytes of varints. The handler checks the exact count after decoding. */
function tooLong(bytes: Buffer): SeqError | undefined {
  let varintCount = 0;
  if (bytes.length <= BATCH_BYTES_MAX)
    for (let at = 0; at < bytes.length; at++) if ((bytes[at] ?? 0) < CONTINUATION_BIT) varintCount += 1;
  if (bytes.length <= BATCH_BYTES_MAX && varintCount <= BATCH_VARINTS_MAX) return undefined;
  return new SeqError(
    'INVALID_ARGUMENT',
    `a batch must have at most ${UIDS_PER_REQUEST_MAX} uids, and one of ${bytes.length} bytes has more`,
  );
}

/**
 * Caches encoded routing tables. A large table takes a millisecond or more to encode. All clients request it at once
 * after an owner fails, and an abusive client could request it with a few bytes.
 */
const encoded = new WeakMap<RoutingTable, Uint8Array>();

/** Encodes a routing table as field number `field` (at most 15) of a response. */
export function tableField(field: number, table: RoutingTable): Uint8Array {
  const bytes = encoded.getOrInsertComputed(table, () => RoutingTable.encode(table).finish());
  const writer = new WireWriter(bytes.length + HEAD_BYTES_MAX);
  writer.bytes(nested(field), bytes);
  return writer.written();
}

/** Wraps a method so that the routing table in field number `field` of its responses uses the cached encoding. */
export function withRoutingTable<Request, Response extends { readonly routing?: RoutingTable | undefined }>(
  call: MethodDefinition<Request, Response>,
  field: number,
): MethodDefinition<Request, Response> {
  return {
    ...call,
    responseSerialize: (response) => {
      if (response.routing === undefined) return call.responseSerialize(response);
      return Buffer.concat([
        tableField(field, response.routing),
        call.responseSerialize({ ...response, routing: undefined }),
      ]);
    },
  };
}
