import { unreachable } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import type { Message } from '../../raft/message.ts';
import type { NodeId } from '../../raft/types.ts';
import { callerVersionFromWire, numberFromWire } from '../../rpc/codec/model.ts';
import {
  deliverRequest,
  deliverResponse,
  offerFromWire,
  snapshotRequest,
  snapshotResponse,
} from '../../rpc/codec/peer.ts';
import { type FramedMessage, raftFromWire } from '../../rpc/codec/raft.ts';
import {
  type Checkpoint as WireCheckpoint,
  type DeliverRequest,
  type Hello,
  Lane,
  type LevelNote,
  type RaftMessages,
  type SnapshotRequest,
} from '../../rpc/gen/seqsvr/v1/raft.ts';
import { HOLD_REASON_MAX, type LevelNotes } from '../cluster-level.ts';
import type { StoreEvent } from '../events.ts';
import type { MemberTable } from './handshake.ts';
import { FRAME_BYTES_MAX, type HandshakeReply } from './outbound.ts';
import type { ReceiveProgress, SnapshotReceiver } from './snapshot-receiver.ts';
import type { PeerStats } from './stats.ts';

export type HelloFrame = { readonly $case: 'hello'; readonly value: Hello };

/** How one of the two PeerService methods handles a stream. */
export interface InboundMethod<Body> {
  /** Decodes a frame or throws PROTOCOL. Returns `undefined` for a frame type that this version does not know. */
  readonly open: (bytes: Buffer) => HelloFrame | Body | undefined;
  readonly seal: (answer: HandshakeReply) => Buffer;
  readonly streamTypes: readonly Lane[];
  /**
   * Creates one stream's handler for the frames after the hello. The handler returns the reply, if any, or throws a
   * SeqError to close the stream.
   */
  readonly createHandler: () => (from: NodeId, body: Body) => Buffer | undefined;
  /** Counts an error of an accepted peer. */
  readonly onError: (from: NodeId, error: SeqError) => void;
}

/** The largest message plus its envelope. Larger frames are rejected here, or by grpc-js above the listener's limit. */
const RECEIVED_FRAME_BYTES_MAX = FRAME_BYTES_MAX + 64 * 1024;
/** Maximum hex digits of a state hash. */
const HASH_TEXT_MAX = 128;

/** A replica's state hash at one log index. */
export interface PeerCheckpoint {
  readonly appliedIndex: number;
  /** Hex digits. */
  readonly stateHash: string;
}

export interface MessageHandlerOptions {
  /** This node's id. */
  readonly nodeId: NodeId;
  readonly receive: (message: Message) => void;
  readonly onCheckpoint: (from: NodeId, checkpoint: PeerCheckpoint) => void;
  readonly onLevelNotes: (from: NodeId, notes: LevelNotes) => void;
  readonly onMemberQuery: (from: NodeId) => void;
  /** Throws a SeqError for an invalid table. */
  readonly onMemberTable: (table: MemberTable) => void;
  readonly receiver: SnapshotReceiver;
  readonly stats: PeerStats;
  readonly observe: Observer<StoreEvent>;
}

type DeliverBody = Exclude<NonNullable<DeliverRequest['frame']>, { $case: 'hello' }>;
type SnapshotBody = Exclude<NonNullable<SnapshotRequest['frame']>, { $case: 'hello' }>;

/** Validates messages from accepted peers and passes them to Raft and the other listeners. */
export class MessageHandler {
  readonly #options: MessageHandlerOptions;

  constructor(options: MessageHandlerOptions) {
    this.#options = options;
  }

  get deliver(): InboundMethod<DeliverBody> {
    return {
      open: (bytes) => deliverRequest.verifyAndDecode(checkSize(bytes)).frame,
      seal: (answer) => deliverResponse.encode({ answer }),
      streamTypes: [Lane.LANE_CONTROL, Lane.LANE_APPEND],
      createHandler: () => (from, body) => this.#handle(from, body),
      onError: (from, error) => this.#options.stats.refused(from, 'badFrame', error.message),
    };
  }

  get installSnapshot(): InboundMethod<SnapshotBody> {
    return {
      open: (bytes) => snapshotRequest.verifyAndDecode(checkSize(bytes)).frame,
      seal: (answer) => snapshotResponse.encode({ answer }),
      streamTypes: [Lane.LANE_SNAPSHOT],
      createHandler: () => {
        let isOffered = false;
        return (from, body) => {
          if ((body.$case === 'offer') === isOffered)
            throw new SeqError('PROTOCOL', 'the second frame, and only the second, must be an offer');
          isOffered = true;
          return sealProgress(this.#handleSnapshot(from, body));
        };
      },
      onError: (from, error) => {
        this.#options.receiver.drop(from);
        this.#options.stats.snapshotRefused(from, error.message);
      },
    };
  }

  #handle(from: NodeId, body: DeliverBody): undefined {
    switch (body.$case) {
      case 'messages':
        return this.#handleMessages(from, body.value);
      case 'checkpoint':
        return this.#dropIfInvalid(from, () => this.#options.onCheckpoint(from, checkpointFromWire(body.value)));
      case 'levelNote':
        return this.#dropIfInvalid(from, () => this.#options.onLevelNotes(from, levelNotesFromWire(body.value)));
      case 'memberQuery':
        this.#options.onMemberQuery(from);
        return undefined;
      case 'memberTable':
        return this.#dropIfInvalid(from, () =>
          this.#options.onMemberTable({ ...body.value, version: callerVersionFromWire(body.value.version) }),
        );
      default:
        return unreachable(body);
    }
  }

  #handleMessages(from: NodeId, { messages }: RaftMessages): undefined {
    if (messages.length === 0) this.#options.stats.badMessage(from, 'a frame without messages');
    for (const message of messages) this.#dropIfInvalid(from, () => this.#handleMessage(from, raftFromWire(message)));
  }

  #handleMessage(from: NodeId, message: FramedMessage): void {
    if (message.from !== from)
      throw new SeqError('PROTOCOL', `node ${from} sent a message in the name of node ${message.from}`);
    const { nodeId, receive } = this.#options;
    if (message.to !== nodeId)
      throw new SeqError('PROTOCOL', `node ${from} sent a message for node ${message.to} to node ${nodeId}`);
    receive(message);
  }

  /** Drops an invalid message but keeps the stream, because the frame itself arrived intact. */
  #dropIfInvalid(from: NodeId, handle: () => void): undefined {
    try {
      handle();
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#options.stats.badMessage(from, error.message);
    }
  }

  #handleSnapshot(from: NodeId, body: SnapshotBody): ReceiveProgress {
    const { receiver } = this.#options;
    return body.$case === 'offer' ? receiver.open(from, offerFromWire(body.value)) : receiver.take(from, body.value);
  }
}

function checkSize(bytes: Buffer): Buffer {
  if (bytes.length > RECEIVED_FRAME_BYTES_MAX)
    throw new SeqError('PROTOCOL', `a frame must have at most ${RECEIVED_FRAME_BYTES_MAX} bytes, got ${bytes.length}`);
  return bytes;
}

function sealProgress({ receivedBytes, isComplete }: ReceiveProgress): Buffer {
  return snapshotResponse.encode({
    answer: { $case: 'progress', value: { receivedBytes: BigInt(receivedBytes), isComplete } },
  });
}

export function levelNotesToWire({ number, hold, quietMs }: LevelNotes): LevelNote {
  const since = BigInt(hold?.sinceMs ?? 0);
  return {
    number: BigInt(number),
    isHeld: hold !== undefined,
    reason: hold?.reason ?? '',
    sinceUnixMs: since,
    quietMs: BigInt(Math.round(quietMs)),
  };
}

function levelNotesFromWire({ number, isHeld, reason, sinceUnixMs, quietMs }: LevelNote): LevelNotes {
  if (reason.length > HOLD_REASON_MAX)
    throw new SeqError('PROTOCOL', `a reason to hold the level must have at most ${HOLD_REASON_MAX} characters`);
  const hold = isHeld ? { reason, sinceMs: numberFromWire(sinceUnixMs, 'time') } : undefined;
  return {
    number: numberFromWire(number, 'number of a level note'),
    hold,
    quietMs: numberFromWire(quietMs, 'quiet time'),
  };
}

function checkpointFromWire({ appliedIndex, stateHash }: WireCheckpoint): PeerCheckpoint {
  const index = numberFromWire(appliedIndex, 'applied index');
  if (index === 0) throw new SeqError('PROTOCOL', 'a checkpoint must have an index above 0');
  if (stateHash.length > HASH_TEXT_MAX || !/^[0-9a-f]+$/.test(stateHash))
    throw new SeqError('PROTOCOL', `a state hash must be 1 to ${HASH_TEXT_MAX} hex digits`);
  return { appliedIndex: index, stateHash };
}
