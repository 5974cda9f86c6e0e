import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Observer } from '../../base/observer.js';
import { backoffMs, type Random } from '../../base/random.js';
import { type NodeId, totalSize } from '../../raft/types.js';
import type { Channel } from '../../rpc/client/channel.js';
import { deliverRequest, deliverResponse, type FrameCodec, peerMethods } from '../../rpc/codec/peer.js';
import { type FramedMessage, sealMessages } from '../../rpc/codec/raft.js';
import type { DeliverRequest, Hello, Removed } from '../../rpc/gen/seqsvr/v1/raft.js';
import { grpcWire, type Wire } from '../../rpc/transport.js';
import type { DropReason, StoreEvent } from '../events.js';
import type { PeerNotices } from './stats.js';

export const REDIAL = { baseMs: 50, maxMs: 500 };
/** Messages of one turn share a frame up to so many bytes of entries: a large frame delays what comes behind it. */
const SHARED_FRAME_BYTES_MAX = 2 * 1024 * 1024;
/** A message of more bytes than this is dropped and reported. The core cuts appends far below; one entry alone may reach 4 MiB, what a client may send. */
export const FRAME_BYTES_MAX = 8 * 1024 * 1024;
/** What a message weighs besides its entries, in bytes; generous. */
const MESSAGE_BYTES = 64;
/** Frames that wait in one lane until the network takes them; what comes then is dropped, and Raft sends it again when it matters. */
const WAITING_FRAMES_MAX = 256;
/** Bytes that wait in one lane, after which the same is done. Twice what Raft lets be under way to one follower. */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;
/** Messages of one turn; the core's own limits keep it far below. What comes then is dropped. */
const TURN_MESSAGES_MAX = 4_096;

export interface PeerLinkOptions {
  readonly peerId: NodeId;
  readonly address: string;
  /** What this node says first, made anew for each attempt. */
  readonly hello: () => Hello;
  /** Believes or refuses the other side: throws a SeqError that ends the attempt. */
  readonly onHello: (hello: Hello) => void;
  readonly onRemoved: (removed: Removed) => void;
  /** Messages were lost, or may have been: once until one gets through again. Never called from within `send`. */
  readonly onLost: () => void;
  readonly notices: PeerNotices;
  readonly clock: Clock;
  readonly wire?: Wire | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
}

interface Frame {
  readonly messages: FramedMessage[];
  bytes: number;
}

/** One lane to one peer: dials it, says hello, and carries messages one way; dials again for ever until closed. */
export class PeerLink {
  readonly #options: PeerLinkOptions;
  readonly #lane: Hello['lane'];
  #call: PeerCall<never> | undefined;
  /** The data directory at the other end of the call. */
  #peerUuid: string | undefined;
  #isClosed = false;
  #attempt = 0;
  #batch: FramedMessage[] = [];
  /** Messages of this turn beyond its limit. */
  #surplusCount = 0;
  #isFlushDue = false;
  #waitingFrames = 0;
  #waitingBytes = 0;
  /** Reported as lost, and nothing got through since. */
  #isLost = false;
  #cancelTimer: () => void = () => undefined;

  constructor(options: PeerLinkOptions) {
    this.#options = options;
    this.#lane = options.hello().lane;
    this.#dial();
  }

  get isUp(): boolean {
    return this.#call?.isUp === true;
  }

  /** Bytes that the network has not taken yet. */
  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  /** The data directory that the other end said hello with; undefined while the link is down. */
  get peerUuid(): string | undefined {
    return this.isUp ? this.#peerUuid : undefined;
  }

  /** Never waits: messages of one turn travel in one frame, and what cannot travel is dropped and reported. */
  send(message: FramedMessage): void {
    if (this.#isClosed) return;
    if (this.#batch.length < TURN_MESSAGES_MAX) this.#batch.push(message);
    else this.#surplusCount += 1;
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    queueMicrotask(() => this.#flush());
  }

  /** A frame that nobody misses: sent when the link is up and has room. */
  sendFrame(frame: NonNullable<DeliverRequest['frame']>): void {
    if (this.#obstacle(0) === undefined) this.#write(deliverRequest.seal({ frame }));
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
      const obstacle = this.#obstacle(bytes);
      if (obstacle !== undefined) {
        this.#drop(messages.length, obstacle);
        continue;
      }
      this.#write(sealMessages(messages));
      this.#isLost = false;
    }
    if (surplusCount > 0) this.#drop(surplusCount, 'full');
  }

  #obstacle(bytes: number): DropReason | undefined {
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
    const { peerId, notices, observe } = this.#options;
    if (why === 'full' && !this.#isLost) observe({ type: 'peerSlow', peerId, lane: this.#lane });
    notices.dropped(peerId, this.#lane, why, messageCount);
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
      hello: deliverRequest.seal({ frame: { $case: 'hello', value: hello() } }),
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
    observe({ type: 'peerUp', peerId, lane: this.#lane });
  }

  #onDown({ message }: SeqError): void {
    const { clock, random, observe, peerId } = this.#options;
    const wasUp = this.#peerUuid !== undefined;
    this.#call = undefined;
    this.#peerUuid = undefined;
    if (this.#isClosed) return;
    // Told when it was up, or at the first failure: not once for each of a thousand attempts.
    if (wasUp || this.#attempt === 0) observe({ type: 'peerDown', peerId, lane: this.#lane, why: message });
    this.#cancelTimer = clock.after(REDIAL.baseMs + backoffMs(random, { attempt: this.#attempt++, ...REDIAL }), () => this.#dial());
    // What was under way is lost or not, and nobody knows.
    if (wasUp) this.#lost();
  }
}

/** Cuts the messages of one turn into frames that the other side takes, in order. */
function framesOf(messages: readonly FramedMessage[]): readonly Frame[] {
  const frames: Frame[] = [];
  for (const message of messages) {
    const bytes = weightOf(message);
    const last = frames.at(-1);
    if (last === undefined || last.bytes + bytes > SHARED_FRAME_BYTES_MAX) frames.push({ messages: [message], bytes });
    else {
      last.messages.push(message);
      last.bytes += bytes;
    }
  }
  return frames;
}

function weightOf(message: FramedMessage): number {
  if (message.type === 'append') return MESSAGE_BYTES + totalSize(message.entries);
  if (message.type === 'propose') return message.entries.reduce((sum, { data }) => sum + MESSAGE_BYTES + data.length, MESSAGE_BYTES);
  return MESSAGE_BYTES;
}

/** How long a peer may take to say hello, in ms; after it the connection is dropped and made anew. */
export const HELLO_TIMEOUT_MS = 1_000;

/** What both methods of the PeerService answer. */
export interface Answer<Body> {
  readonly answer?: Greeting | Body | undefined;
}
type Greeting = { readonly $case: 'hello'; readonly value: Hello } | { readonly $case: 'removed'; readonly value: Removed };

export interface PeerCallOptions<Body> {
  readonly address: string;
  readonly method: keyof typeof peerMethods;
  /** The hello, sealed. */
  readonly hello: Buffer;
  readonly answers: Pick<FrameCodec<Answer<Body>>, 'open'>;
  /** The other side's hello. Throws a SeqError when it is not who it should be; that ends the call. */
  readonly onHello: (hello: Hello) => void;
  /** This node was removed, says the other side. Throws a SeqError when it may not say so. */
  readonly onRemoved: (removed: Removed) => void;
  /** What comes after the hello. Throws a SeqError to end the call. */
  readonly onAnswer: (body: Body) => void;
  /** Once, when the call is over by itself; not after `end`. */
  readonly onDown: (error: SeqError) => void;
  readonly clock: Clock;
  readonly wire?: Wire | undefined;
}

/**
 * One attempt to talk to a peer: a connection of its own, a hello each way, then frames. A connection for each attempt
 * and lane, because one that was accepted by a paused process would never come to life (grpc-node #2785), and because
 * a large frame fills the pipe for everything else in it.
 */
export class PeerCall<Body> {
  readonly #options: PeerCallOptions<Body>;
  readonly #channel: Channel;
  readonly #stream: ReturnType<typeof openStream>;
  readonly #cancelTimer: () => void;
  #isUp = false;
  #isOver = false;

  constructor(options: PeerCallOptions<Body>) {
    this.#options = options;
    this.#channel = (options.wire ?? grpcWire).channel(options);
    const stream = openStream(this.#channel, options.method);
    this.#stream = stream;
    stream.on('data', (bytes: Buffer) => this.#onData(bytes));
    stream.on('error', (error) => this.#down(this.#channel.errorOf(error as Parameters<Channel['errorOf']>[0])));
    stream.on('end', () => this.#down(new SeqError('UNAVAILABLE', 'closed by the peer')));
    this.#cancelTimer = options.clock.after(HELLO_TIMEOUT_MS, () => {
      // It accepted the connection and says nothing: a paused process, or half of a connection.
      this.#down(new SeqError('UNAVAILABLE', `said nothing for ${HELLO_TIMEOUT_MS} ms`));
    });
    stream.write(options.hello);
  }

  /** The other side's hello has come and was believed. */
  get isUp(): boolean {
    return this.#isUp && !this.#isOver;
  }

  /** `onTaken`: the network has it; never called when the call ends before. */
  write(frame: Buffer, onTaken?: () => void): void {
    if (this.#isOver) return;
    this.#stream.write(frame, (error?: Error | null) => {
      if (error === undefined || error === null) onTaken?.();
    });
  }

  end(): void {
    this.#isOver = true;
    this.#cancelTimer();
    this.#stream.cancel();
    this.#channel.close();
  }

  #onData(bytes: Buffer): void {
    if (this.#isOver) return;
    try {
      const { answer } = this.#options.answers.open(bytes);
      if (answer === undefined) throw new SeqError('PROTOCOL', 'it answered with nothing that this version knows');
      if (isGreeting(answer)) this.#onGreeting(answer);
      else if (this.#isUp) this.#options.onAnswer(answer);
      else throw new SeqError('PROTOCOL', 'it answered without a hello');
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      this.#down(error);
    }
  }

  #onGreeting(greeting: Greeting): void {
    if (greeting.$case === 'removed') {
      this.#options.onRemoved(greeting.value);
      return;
    }
    if (this.#isUp) throw new SeqError('PROTOCOL', 'it said hello twice');
    this.#cancelTimer();
    this.#isUp = true;
    this.#options.onHello(greeting.value);
  }

  #down(error: SeqError): void {
    if (this.#isOver) return;
    this.end();
    this.#options.onDown(error);
  }
}

function openStream(channel: Channel, method: keyof typeof peerMethods) {
  return channel.duplexStream<Buffer, Buffer>(peerMethods[method]);
}

function isGreeting(answer: unknown): answer is Greeting {
  const { $case } = answer as { readonly $case?: string };
  return $case === 'hello' || $case === 'removed';
}
