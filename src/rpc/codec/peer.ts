import { crc32 } from 'node:zlib';
import type { MethodDefinition, ServerDuplexStream } from '@grpc/grpc-js';
import { SeqError } from '../../base/errors.js';
import type { ConfState, EntryId, NodeId, Term } from '../../raft/types.js';
import type * as wire from '../gen/seqsvr/v1/raft.js';
import { DeliverRequest, DeliverResponse, PeerServiceService, SnapshotRequest, SnapshotResponse } from '../gen/seqsvr/v1/raft.js';
import type { Service } from '../server/service.js';
import { numberFromWire, placeFromWire } from './model.js';

/** Tag of field 15, a fixed32: the last field of every frame. */
const CRC_TAG = (15 << 3) | 5;
const CRC_BYTES = 4;
/** Tag and checksum. */
export const SEAL_BYTES = 1 + CRC_BYTES;

/** A frame as it travels: encoded, with the checksum that the top of raft.proto speaks of. */
export interface FrameCodec<Frame> {
  seal(frame: Frame): Buffer;
  /** Throws PROTOCOL unless the bytes are a frame, whole and unchanged. What it says is still to be checked. */
  open(bytes: Buffer): Frame;
  /** As `open`, of bytes whose checksum is known to be right. */
  decode(bytes: Buffer): Frame;
}

export const deliverRequest = frameCodec<DeliverRequest>(DeliverRequest);
export const deliverResponse = frameCodec<DeliverResponse>(DeliverResponse);
export const snapshotRequest = frameCodec<SnapshotRequest>(SnapshotRequest);
export const snapshotResponse = frameCodec<SnapshotResponse>(SnapshotResponse);

/**
 * The methods of the PeerService, with frames as bytes: whoever sends knows how large each is before it waits in a queue,
 * and whoever receives counts and names what it cannot read, where grpc-js would end the call in silence.
 */
export const peerMethods = { deliver: rawMethod(PeerServiceService.deliver), installSnapshot: rawMethod(PeerServiceService.installSnapshot) };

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
  const decode = (bytes: Buffer): object => {
    try {
      return generated.decode(bytes);
    } catch (cause) {
      // The checksum is right, so it was sent so: by a program that is wrong, or by none of ours.
      throw new SeqError('PROTOCOL', `a frame of ${bytes.length} bytes that is no message`, { cause });
    }
  };
  return {
    seal(frame) {
      // Any checksum but 0, which would be left out, makes room for the right one.
      const { buffer, byteOffset, byteLength } = generated.encode({ ...frame, crc32: 1 }).finish();
      const bytes = Buffer.from(buffer, byteOffset, byteLength);
      writeSeal(bytes);
      return bytes;
    },
    open(bytes) {
      checkSeal(bytes);
      return decode(bytes);
    },
    decode,
  };
}

/** Fills the last bytes of a frame: the tag and the checksum of all before it. */
export function writeSeal(bytes: Buffer): void {
  bytes[bytes.length - SEAL_BYTES] = CRC_TAG;
  bytes.writeUInt32LE(checksumOf(bytes), bytes.length - CRC_BYTES);
}

/** Throws PROTOCOL unless the last bytes are what `writeSeal` writes. */
export function checkSeal(bytes: Buffer): void {
  const isSealed = bytes.length >= SEAL_BYTES && bytes[bytes.length - SEAL_BYTES] === CRC_TAG;
  if (!isSealed) throw new SeqError('PROTOCOL', `a frame of ${bytes.length} bytes without a checksum`);
  const stated = bytes.readUInt32LE(bytes.length - CRC_BYTES);
  const actual = checksumOf(bytes);
  if (stated !== actual) throw new SeqError('PROTOCOL', `a frame of ${bytes.length} bytes with checksum ${stated}, it must be ${actual}`);
}

function checksumOf(sealed: Buffer): number {
  return crc32(sealed.subarray(0, sealed.length - CRC_BYTES));
}

function rawMethod(method: { readonly path: string; readonly requestStream: true; readonly responseStream: true }) {
  const asIs = (bytes: Buffer): Buffer => bytes;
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

/** Members in one list of a ConfState, far more than a Raft group can use; a longer one is refused. */
const MEMBERS_MAX = 1_000;
const SHA256_BYTES = 32;

/** A snapshot that is about to be sent: everything about it but its bytes. */
export interface Offer {
  /** The leader's. */
  readonly term: Term;
  readonly at: EntryId;
  readonly confState: ConfState;
  readonly totalBytes: number;
  readonly sha256: Buffer;
  /** Kept when the stream is made anew, 32 hex digits. */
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

/** Throws PROTOCOL with the value and the rule when the offer cannot be meant. */
export function offerFromWire(offer: wire.SnapshotOffer): Offer {
  const at = { index: placeFromWire(offer.snapshotIndex, 'snapshot index'), term: placeFromWire(offer.snapshotTerm, 'snapshot term') };
  const term = placeFromWire(offer.term, 'term');
  if (at.index === 0 || at.term === 0 || at.term > term)
    throw protocol(`a snapshot at index ${at.index} of term ${at.term}, from a leader of term ${term}`);
  if (offer.sha256.length !== SHA256_BYTES) throw protocol(`a sha256 of ${offer.sha256.length} bytes`);
  if (!/^[0-9a-f]{32}$/.test(offer.transferId)) throw protocol('a transfer id must be 32 hex digits');
  const confState = confStateFromWire(offer.confState);
  return { term, at, confState, totalBytes: numberFromWire(offer.totalBytes, 'total bytes'), sha256: offer.sha256, transferId: offer.transferId };
}

function confStateFromWire(wire: wire.ConfState | undefined): ConfState {
  if (wire === undefined) throw protocol('a snapshot without its members');
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = wire;
  for (const list of [voters, votersOutgoing, learners, learnersNext]) checkAscends(list);
  if (voters.length === 0) throw protocol('a snapshot of a group without voters');
  const decides = new Set([...voters, ...votersOutgoing]);
  const learner = learners.find((id) => decides.has(id));
  if (learner !== undefined) throw protocol(`node ${learner} is a voter and a learner`);
  const next = learnersNext.find((id) => !votersOutgoing.includes(id));
  if (next !== undefined) throw protocol(`node ${next} becomes a learner when the joint configuration is left, and is no outgoing voter of it`);
  if (autoLeave && votersOutgoing.length === 0) throw protocol('a configuration that is left by itself and is not joint');
  return { voters, votersOutgoing, learners, learnersNext, autoLeave };
}

function checkAscends(ids: readonly NodeId[]): void {
  if (ids.length > MEMBERS_MAX) throw protocol(`a list of ${ids.length} members, at most ${MEMBERS_MAX} are taken`);
  let last = 0;
  for (const id of ids) {
    if (id <= last) throw protocol(`member ids must ascend from 1, got ${id} after ${last}`);
    last = id;
  }
}

function protocol(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}
