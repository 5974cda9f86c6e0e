import { BinaryReader, WireType } from '@bufbuild/protobuf/wire';

const GRPC_HEADER_BYTES = 5;
const OP_BYTES = 8;
const PREFACE_BYTES = 24;
const HTTP2_HEADER_BYTES = 9;
const TYPE_DATA = 0;
const FLAG_PADDED = 8;
/** The field numbers of `id`, `OpsFrame.uids` and `OpsReply.seqs`. */
const FIELDS = { id: 1, request: 6, answer: 5 };

export type Parser = (bytes: Buffer) => void;

/**
 * Returns a parser that finds the OpsFrames or OpsReplies in one direction of an HTTP/2 connection. A reply has its
 * frame's key. Control frames, headers and other methods' messages have no operations.
 */
export function exchangeParser(side: 'request' | 'answer', onMessage: (key: string, opCount: number) => void): Parser {
  const streams = new Map<number, Parser>();
  const open = (stream: number): Parser =>
    grpcParser((message) => {
      const reader = new BinaryReader(message);
      let [id, opCount] = [0, 0];
      while (reader.pos < reader.len) {
        const [field, type] = reader.tag();
        if (field === FIELDS.id && type === WireType.Varint) id = reader.uint32();
        else if (field === FIELDS[side] && type === WireType.LengthDelimited)
          opCount += reader.bytes().length / OP_BYTES;
        else reader.skip(type);
      }
      if (opCount > 0) onMessage(`${stream}/${id}`, opCount);
    });
  const frames = splitter(
    HTTP2_HEADER_BYTES,
    (header) => header.readUIntBE(0, 3),
    (frame) => {
      if (frame.readUInt8(3) !== TYPE_DATA) return;
      const stream = frame.readUInt32BE(5);
      const parser = streams.get(stream) ?? open(stream);
      streams.set(stream, parser);
      const data = frame.subarray(HTTP2_HEADER_BYTES);
      parser((frame.readUInt8(4) & FLAG_PADDED) === 0 ? data : data.subarray(1, data.length - data.readUInt8(0)));
    },
  );
  let prefaceLeft = side === 'request' ? PREFACE_BYTES : 0;
  return (bytes) => {
    frames(bytes.subarray(prefaceLeft));
    prefaceLeft = Math.max(0, prefaceLeft - bytes.length);
  };
}

export function grpcMessage(body: Uint8Array): Buffer {
  const message = Buffer.allocUnsafe(GRPC_HEADER_BYTES + body.length);
  message.writeUIntBE(body.length, 0, GRPC_HEADER_BYTES);
  message.set(body, GRPC_HEADER_BYTES);
  return message;
}

export function grpcParser(onBody: Parser): Parser {
  return splitter(
    GRPC_HEADER_BYTES,
    (header) => header.readUInt32BE(1),
    (message) => onBody(message.subarray(GRPC_HEADER_BYTES)),
  );
}

/** Cuts a byte stream into records, each of which has a header that gives the size of its body. */
function splitter(headerBytes: number, bodyBytesOf: (header: Buffer) => number, onRecord: Parser): Parser {
  let rest: Buffer = Buffer.alloc(0);
  return (bytes) => {
    rest = rest.length === 0 ? bytes : Buffer.concat([rest, bytes]);
    while (rest.length >= headerBytes) {
      const end = headerBytes + bodyBytesOf(rest);
      if (end > rest.length) return;
      onRecord(rest.subarray(0, end));
      rest = rest.subarray(end);
    }
  };
}
