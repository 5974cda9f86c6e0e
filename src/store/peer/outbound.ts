import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import type { Observer } from '../../base/observer.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { type NodeId, totalSize } from '../../raft/types.ts';
import type { Channel } from '../../rpc/client/channel.ts';
import { deliverRequest, deliverResponse, type FrameCodec, peerMethods } from '../../rpc/codec/peer.ts';
import { asIs } from '../../rpc/codec/protobuf.ts';
import { type FramedMessage, encodeDeliverFrame } from '../../rpc/codec/raft.ts';
import type { DeliverRequest, Hello, Removed } from '../../rpc/gen/seqsvr/v1/raft.ts';
import { ClientMessages } from '../../rpc/message-stream.ts';
import { grpcTransport, type Transport } from '../../rpc/transport.ts';
import type { DropReason, StoreEvent } from '../events.ts';
import type { PeerStats } from './stats.ts';

export const REDIAL = { baseMs: 50, maxMs: 500 };
/** Messages of one turn share a frame up to this size. A larger frame would delay the ones behind it. */
const SHARED_FRAME_BYTES_MAX = 2 * 1024 * 1024;
/**
 * Larger messages are dropped and reported. Raft splits appends far below this, but one entry may reach 4 MiB, the
 * limit of a client request.
 */
export const FRAME_BYTES_MAX = 8 * 1024 * 1024;
/** A generous estimate of a message's size without its entries. */
const MESSAGE_BYTES = 64;
/** Maximum frames queued in one stream. Further messages are dropped, and Raft resends them if needed. */
const WAITING_FRAMES_MAX = 256;
/**
 * Maximum bytes queued in one stream before messages are dropped. This is twice Raft's in-flight limit per follower.
 */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;
/** Maximum messages per turn; more are dropped. Raft's own limits keep the number far lower. */
const TURN_MESSAGES_MAX = 4_096;

/** The time to connect to a peer and receive its hello. The connection is then closed and dialed again. */
export const HELLO_TIMEOUT = { firstMs: 1_000, maxMs: 8_000 };

export interface OutboundStreamOptions {
  readonly peerId: NodeId;
  readonly address: string;
  /** Builds this node's hello for each connection attempt. */
  readonly hello: () => Hello;
  /** Validates the peer's hello. Throws a SeqError to end the attempt. */
  readonly onHello: (hello: Hello) => void;
  readonly onRemoved: (removed: Removed) => void;
  /** Called when messages may have been lost, and not again until one is sent. Never called from within `send`. */
  readonly onLost: () => void;
  readonly stats: PeerStats;
  readonly clock: Clock;
  readonly wire?: Transport | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
}

interface Frame {
  readonly messages: FramedMessage[];
  bytes: number;
}

/** A one-way message stream to a peer. It dials, exchanges hellos, and reconnects until it is closed. */
export class OutboundStream {
  readonly #options: OutboundStreamOptions;
  readonly #streamType: Hello['lane'];
  readonly #helloTimeout = new GrowingTimeout(HELLO_TIMEOUT);
  #call: PeerCall<never> | undefined;
  /** Whether onPeerSeen() has replaced an attempt since the stream was last up. */
  #hasRestarted = false;
  #peerUuid: string | undefined;
  #isClosed = false;
  #attempt = 0;
  #batch: FramedMessage[] = [];
  /** Messages of this turn above TURN_MESSAGES_MAX. */
  #surplusCount = 0;
  #isFlushDue = false;
  #waitingFrames = 0;
  #waitingBytes = 0;
  /** A loss was reported, and nothing has been sent since. */
  #isLost = false;
  #cancelTimer: () => void = () => undefined;

  constructor(options: OutboundStreamOptions) {
    this.#options = options;
    this.#streamType = options.hello().lane;
    this.#dial();
  }

  get isUp(): boolean {
    return this.#call?.isUp === true;
  }

  /** Bytes that have not been written to the network yet. */
  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  /** The directory uuid from the peer's hello, or `undefined` while the stream is down. */
  get peerUuid(): string | undefined {
    return this.isUp ? this.#peerUuid : undefined;
  }

  /** Never blocks. Messages of one turn share a frame; any that cannot be sent are dropped and reported. */
  send(message: FramedMessage): void {
    if (this.#isClosed) return;
    if (this.#batch.length < TURN_MESSAGES_MAX) this.#batch.push(message);
    else this.#surplusCount += 1;
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    queueMicrotask(() => this.#flush());
  }

  /** Sends a best-effort frame if the stream is up and not full. */
  sendFrame(frame: NonNullable<DeliverRequest['frame']>): void {
    if (this.#dropReason(0) === undefined) this.#write(deliverRequest.encode({ frame }));
  }

  /**
   * Replaces a long attempt when the peer has dialed this node, because it probably began while the peer was
   * unreachable. This happens once in each outage, so that two slow peers cannot keep interrupting each other.
   */
  onPeerSeen(): void {
    if (this.#hasRestarted || this.#call === undefined || this.isUp) return;
    if (this.#helloTimeout.ms === HELLO_TIMEOUT.firstMs) return;
    this.#hasRestarted = true;
    this.#call.end();
    this.#dial();
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTimer();
    this.#call?.end();
  }

  #flush(): void {
    this.#isFlushDue = false;
    const frames = framesOf(this.#batch);
    const surplusCount = this.#surplusCount;
    this.#batch = [];
    this.#surplusCount = 0;
    if (this.#isClosed) return;
    for (const { messages, bytes } of frames) {
      const dropReason = this.#dropReason(bytes);
      if (dropReason !== undefined) {
        this.#drop(messages.length, dropReason);
        continue;
      }
      this.#write(encodeDeliverFrame(messages));
      this.#isLost = false;
    }
    if (surplusCount > 0) this.#drop(surplusCount, 'full');
  }

  #dropReason(bytes: number): DropReason | undefined {
    if (!this.isUp) return 'down';
    if (bytes > FRAME_BYTES_MAX) return 'tooLarge';
    return this.#waitingFrames >= WAITING_FRAMES_MAX || this.#waitingBytes >= WAITING_BYTES_MAX ? 'full' : undefined;
  }

  #write(bytes: Buffer): void {
    const call = this.#call;
    this.#waitingFrames += 1;
    this.#waitingBytes += bytes.length;
    call?.write(bytes, () => {
      if (call !== this.#call) return;
      this.#waitingFrames -= 1;
      this.#waitingBytes -= bytes.length;
    });
  }

  #drop(messageCount: number, why: DropReason): void {
    const { peerId, stats, observe } = this.#options;
    if (why === 'full' && !this.#isLost) observe({ type: 'peerSlow', peerId, lane: this.#streamType });
    stats.dropped(peerId, this.#streamType, why, messageCount);
    this.#lost();
  }

  #lost(): void {
    if (this.#isLost) return;
    this.#isLost = true;
    this.#options.onLost();
  }

  #dial(): void {
    if (this.#isClosed) return;
    const { address, clock, wire, hello, onRemoved } = this.#options;
    this.#waitingFrames = 0;
    this.#waitingBytes = 0;
    this.#call = new PeerCall<never>({
      address,
      method: 'deliver',
      hello: deliverRequest.encode({ frame: { $case: 'hello', value: hello() } }),
      helloTimeout: this.#helloTimeout,
      answers: deliverResponse,
      onHello: (answered) => this.#onHello(answered),
      onRemoved,
      onAnswer: () => undefined,
      onDown: (error) => this.#onDown(error),
      clock,
      wire,
    });
  }

  #onHello(hello: Hello): void {
    const { onHello, observe, peerId } = this.#options;
    onHello(hello);
    this.#peerUuid = hello.nodeUuid;
    this.#attempt = 0;
    this.#hasRestarted = false;
    observe({ type: 'peerUp', peerId, lane: this.#streamType });
  }

  #onDown({ message }: SeqError): void {
    const { clock, random, observe, peerId } = this.#options;
    const wasUp = this.#peerUuid !== undefined;
    this.#call = undefined;
    this.#peerUuid = undefined;
    if (this.#isClosed) return;
    // Report a lost connection or the first failure, not every retry.
    if (wasUp || this.#attempt === 0) observe({ type: 'peerDown', peerId, lane: this.#streamType, why: message });
    this.#cancelTimer = clock.after(REDIAL.baseMs + backoffMs(random, { attempt: this.#attempt++, ...REDIAL }), () =>
      this.#dial(),
    );
    // Messages in flight may have been lost.
    if (wasUp) this.#lost();
  }
}

/** Splits the messages of one turn, in order, into frames within the size limit. */
function framesOf(messages: readonly FramedMessage[]): readonly Frame[] {
  const frames: Frame[] = [];
  for (const message of messages) {
    const bytes = estimateBytes(message);
    const last = frames.at(-1);
    if (last === undefined || last.bytes + bytes > SHARED_FRAME_BYTES_MAX) frames.push({ messages: [message], bytes });
    else {
      last.messages.push(message);
      last.bytes += bytes;
    }
  }
  return frames;
}

function estimateBytes(message: FramedMessage): number {
  if (message.type === 'append') return MESSAGE_BYTES + totalSize(message.entries);
  if (message.type === 'propose')
    return message.entries.reduce((sum, { data }) => sum + MESSAGE_BYTES + data.length, MESSAGE_BYTES);
  return MESSAGE_BYTES;
}

/** A reply frame of either PeerService method. */
export interface PeerAnswer<Body> {
  readonly answer?: HandshakeReply | Body | undefined;
}

/** The first reply on a stream. */
export type HandshakeReply =
  { readonly $case: 'hello'; readonly value: Hello } | { readonly $case: 'removed'; readonly value: Removed };

export interface PeerCallOptions<Body> {
  readonly address: string;
  readonly method: keyof typeof peerMethods;
  /** The encoded hello, with its checksum. */
  readonly hello: Buffer;
  /** Shared by the attempts of one stream. The call reports its outcome to it. */
  readonly helloTimeout: GrowingTimeout;
  readonly answers: Pick<FrameCodec<PeerAnswer<Body>>, 'verifyAndDecode'>;
  /** Validates the peer's hello. Throws a SeqError to end the call. */
  readonly onHello: (hello: Hello) => void;
  /** Handles a notice that this node was removed. Throws a SeqError if the notice is invalid. */
  readonly onRemoved: (removed: Removed) => void;
  /** Handles a frame after the hello. Throws a SeqError to end the call. */
  readonly onAnswer: (body: Body) => void;
  /** Called once when the call fails or the peer closes it, but not after `end`. */
  readonly onDown: (error: SeqError) => void;
  readonly clock: Clock;
  readonly wire?: Transport | undefined;
}

/**
 * One connection attempt to a peer: a hello each way, then frames. Each attempt and stream type has its own connection,
 * because one accepted by a paused process never recovers (grpc-node #2785), and because a large frame delays
 * everything else on its connection.
 */
export class PeerCall<Body> {
  readonly #options: PeerCallOptions<Body>;
  readonly #channel: Channel;
  readonly #stream: ReturnType<typeof openStream>;
  readonly #frames: ClientMessages<Buffer>;
  readonly #cancelTimer: () => void;
  #isUp = false;
  #isClosed = false;

  constructor(options: PeerCallOptions<Body>) {
    this.#options = options;
    this.#channel = (options.wire ?? grpcTransport).channel(options);
    const stream = openStream(this.#channel, options.method);
    this.#stream = stream;
    this.#frames = new ClientMessages(stream, {
      decode: asIs,
      onMessage: (bytes) => this.#onData(bytes),
      // The writers have limits of their own.
      onDrain: () => undefined,
      onEnd: () => this.#down(new SeqError('UNAVAILABLE', 'closed by the peer')),
    });
    stream.on('error', (error) => this.#down(this.#channel.errorOf(error as Parameters<Channel['errorOf']>[0])));
    const timeoutMs = options.helloTimeout.ms;
    this.#cancelTimer = options.clock.after(timeoutMs, () => {
      // The peer is paused or slow, or the connection is half open.
      options.helloTimeout.onExpired();
      this.#down(new SeqError('UNAVAILABLE', `no response for ${timeoutMs} ms`));
    });
    this.#frames.write(options.hello);
  }

  /** Whether the peer's hello has been received and accepted. */
  get isUp(): boolean {
    return this.#isUp && !this.#isClosed;
  }

  /** Calls back once the frame is written to the network, or never if the call ends first. */
  write(frame: Buffer, onWritten?: () => void): void {
    if (this.#isClosed) return;
    this.#frames.write(frame, (error) => {
      if (error === undefined || error === null) onWritten?.();
    });
  }

  end(): void {
    this.#isClosed = true;
    this.#cancelTimer();
    this.#stream.cancel();
    this.#channel.close();
  }

  #onData(bytes: Buffer): void {
    if (this.#isClosed) return;
    try {
      const { answer } = this.#options.answers.verifyAndDecode(bytes);
      if (answer === undefined) throw new SeqError('PROTOCOL', 'the peer sent a reply that this version does not know');
      if (isHandshakeReply(answer)) this.#onHandshakeReply(answer);
      else if (this.#isUp) this.#options.onAnswer(answer);
      else throw new SeqError('PROTOCOL', 'the peer replied without a hello');
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#down(error);
    }
  }

  #onHandshakeReply(reply: HandshakeReply): void {
    if (reply.$case === 'removed') {
      this.#options.onRemoved(reply.value);
      return;
    }
    if (this.#isUp) throw new SeqError('PROTOCOL', 'the peer sent a second hello');
    this.#cancelTimer();
    this.#options.helloTimeout.reset();
    this.#isUp = true;
    this.#options.onHello(reply.value);
  }

  #down(error: SeqError): void {
    if (this.#isClosed) return;
    this.end();
    this.#options.onDown(error);
  }
}

function openStream(channel: Channel, method: keyof typeof peerMethods) {
  return channel.duplexStream<Buffer, Buffer>(peerMethods[method]);
}

function isHandshakeReply(answer: unknown): answer is HandshakeReply {
  const { $case } = answer as { readonly $case?: string };
  return $case === 'hello' || $case === 'removed';
}
