import { crc32 } from 'node:zlib';
import type { MethodDefinition, ServerDuplexStream } from '@grpc/grpc-js';
import { SeqError } from '../../base/errors.ts';
import type { ConfState, EntryId, NodeId, Term } from '../../raft/types.ts';
import type * as wire from '../gen/seqsvr/v1/raft.ts';
import {
  DeliverRequest,
  DeliverResponse,
  PeerServiceService,
  SnapshotRequest,
  SnapshotResponse,
} from '../gen/seqsvr/v1/raft.ts';
import type { Service } from '../server/service.ts';
import { numberFromWire, logPositionFromWire } from './model.ts';
import { asIs, protocolError } from './protobuf.ts';

/** Tag of field 15, a fixed32: the last field of every frame. */
const CRC_TAG = (15 << 3) | 5;
const CRC_BYTES = 4;
/** The size of the checksum including its tag. */
const CHECKSUM_FIELD_BYTES = 1 + CRC_BYTES;

/** Maximum members in one list of a ConfState; far more than a Raft group can use. */
const MEMBERS_MAX = 1_000;
const SHA256_BYTES = 32;

/** Encodes and decodes frames with the checksum described at the top of raft.proto. */
export interface FrameCodec<Frame> {
  encode(frame: Frame): Buffer;
  /** Verifies and decodes a frame. Throws PROTOCOL if it is corrupt. The caller must still validate its content. */
  verifyAndDecode(bytes: Buffer): Frame;
}

export const deliverRequest = frameCodec<DeliverRequest>(DeliverRequest);
export const deliverResponse = frameCodec<DeliverResponse>(DeliverResponse);
export const snapshotRequest = frameCodec<SnapshotRequest>(SnapshotRequest);
export const snapshotResponse = frameCodec<SnapshotResponse>(SnapshotResponse);

/**
 * The methods of PeerService with frames as raw bytes. The sender then knows a frame's size before queueing it, and the
 * receiver can count and report malformed frames, for which grpc-js would silently end the call.
 */
export const peerMethods = {
  deliver: rawMethod(PeerServiceService.deliver),
  installSnapshot: rawMethod(PeerServiceService.installSnapshot),
};

/** A stream of frames that another node opened. */
export type FrameStream = ServerDuplexStream<Buffer, Buffer>;

export function peerServiceOf(implementation: Service['implementation']): Service {
  return { definition: peerMethods, implementation };
}

interface Generated<Frame> {
  encode(frame: Frame): { finish(): Uint8Array };
  decode(bytes: Uint8Array): Frame;
}

function frameCodec<Frame>(generated: Generated<Frame & { crc32: number }>): FrameCodec<Omit<Frame, 'crc32'>>;
function frameCodec(generated: Generated<object>): FrameCodec<object> {
  return {
    encode(frame) {
      // The placeholder reserves space for the checksum. Protobuf would omit a 0.
      const { buffer, byteOffset, byteLength } = generated.encode({ ...frame, crc32: 1 }).finish();
      const bytes = Buffer.from(buffer, byteOffset, byteLength);
      writeChecksum(bytes);
      return bytes;
    },
    verifyAndDecode(bytes) {
      verifyChecksum(bytes);
      try {
        return generated.decode(bytes);
      } catch (cause) {
        // The checksum matches, so the sender is faulty or is not a seqsvr node.
        throw new SeqError('PROTOCOL', `a frame of ${bytes.length} bytes that cannot be decoded`, { cause });
      }
    },
  };
}

/** Writes the tag and the checksum of all preceding bytes into the end of a frame. */
function writeChecksum(bytes: Buffer): void {
  bytes[bytes.length - CHECKSUM_FIELD_BYTES] = CRC_TAG;
  bytes.writeUInt32LE(checksumOf(bytes), bytes.length - CRC_BYTES);
}

/** Throws PROTOCOL unless the frame ends with a correct checksum. */
function verifyChecksum(bytes: Buffer): void {
  const hasChecksum = bytes.length >= CHECKSUM_FIELD_BYTES && bytes[bytes.length - CHECKSUM_FIELD_BYTES] === CRC_TAG;
  if (!hasChecksum) throw new SeqError('PROTOCOL', `a frame of ${bytes.length} bytes without a checksum`);
  const stated = bytes.readUInt32LE(bytes.length - CRC_BYTES);
  const actual = checksumOf(bytes);
  if (stated !== actual)
    throw new SeqError('PROTOCOL', `a frame of ${bytes.length} bytes with checksum ${stated}, it must be ${actual}`);
}

function checksumOf(frame: Buffer): number {
  return crc32(frame.subarray(0, frame.length - CRC_BYTES));
}

function rawMethod(method: { readonly path: string; readonly requestStream: true; readonly responseStream: true }) {
  const { path, requestStream, responseStream } = method;
  return {
    path,
    requestStream,
    responseStream,
    requestSerialize: asIs,
    requestDeserialize: asIs,
    responseSerialize: asIs,
    responseDeserialize: asIs,
  } satisfies MethodDefinition<Buffer, Buffer>;
}

/** The metadata of a snapshot that is about to be sent. */
export interface Offer {
  /** The leader's term. */
  readonly term: Term;
  readonly at: EntryId;
  readonly confState: ConfState;
  readonly totalBytes: number;
  readonly sha256: Buffer;
  /** 32 hex digits. The id stays the same when the transfer resumes on a new stream. */
  readonly transferId: string;
}

export function offerToWire({ term, at, confState, totalBytes, sha256, transferId }: Offer): wire.SnapshotOffer {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = confState;
  return {
    term: BigInt(term),
    snapshotIndex: BigInt(at.index),
    snapshotTerm: BigInt(at.term),
    confState: {
      voters: [...voters],
      votersOutgoing: [...votersOutgoing],
      learners: [...learners],
      learnersNext: [...learnersNext],
      autoLeave,
    },
    totalBytes: BigInt(totalBytes),
    sha256,
    transferId,
  };
}

/** Throws PROTOCOL for an invalid offer. */
export function offerFromWire(offer: wire.SnapshotOffer): Offer {
  const at = {
    index: logPositionFromWire(offer.snapshotIndex, 'snapshot index'),
    term: logPositionFromWire(offer.snapshotTerm, 'snapshot term'),
  };
  const term = logPositionFromWire(offer.term, 'term');
  if (at.index === 0 || at.term === 0 || at.term > term)
    throw protocolError(`a snapshot at index ${at.index} of term ${at.term}, from a leader of term ${term}`);
  if (offer.sha256.length !== SHA256_BYTES) throw protocolError(`a sha256 of ${offer.sha256.length} bytes`);
  if (!/^[0-9a-f]{32}$/.test(offer.transferId)) throw protocolError('a transfer id must be 32 hex digits');
  const confState = confStateFromWire(offer.confState);
  return {
    term,
    at,
    confState,
    totalBytes: numberFromWire(offer.totalBytes, 'total bytes'),
    sha256: offer.sha256,
    transferId: offer.transferId,
  };
}

function confStateFromWire(wire: wire.ConfState | undefined): ConfState {
  if (wire === undefined) throw protocolError('a snapshot without its members');
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = wire;
  for (const list of [voters, votersOutgoing, learners, learnersNext]) checkAscending(list);
  if (voters.length === 0) throw protocolError('a snapshot of a group without voters');
  const allVoters = new Set([...voters, ...votersOutgoing]);
  const learner = learners.find((id) => allVoters.has(id));
  if (learner !== undefined) throw protocolError(`node ${learner} is a voter and a learner`);
  const next = learnersNext.find((id) => !votersOutgoing.includes(id));
  if (next !== undefined)
    throw protocolError(
      `node ${next} becomes a learner when the joint configuration is left, and is not an outgoing voter of it`,
    );
  if (autoLeave && votersOutgoing.length === 0)
    throw protocolError('a configuration that has auto_leave set and is not joint');
  return { voters, votersOutgoing, learners, learnersNext, autoLeave };
}

function checkAscending(ids: readonly NodeId[]): void {
  if (ids.length > MEMBERS_MAX)
    throw protocolError(`a list must have at most ${MEMBERS_MAX} members, got ${ids.length}`);
  let last = 0;
  for (const id of ids) {
    if (id <= last) throw protocolError(`member ids must ascend from 1, got ${id} after ${last}`);
    last = id;
  }
}
