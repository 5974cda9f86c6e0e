import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import type { NodeId } from '../../raft/types.ts';
import { type PeerInfo, peerInfoOf } from '../../rpc/auth/authenticator.ts';
import { type FrameStream, peerServiceOf } from '../../rpc/codec/peer.ts';
import { asIs } from '../../rpc/codec/protobuf.ts';
import type { Hello, Removed } from '../../rpc/gen/seqsvr/v1/raft.ts';
import { type MessageWriter, serverMessages } from '../../rpc/message-stream.ts';
import type { Handlers, Service } from '../../rpc/server/service.ts';
import type { RefusalReason } from '../events.ts';
import type { Handshake } from './handshake.ts';
import type { HelloFrame, InboundMethod, MessageHandler } from './message-handler.ts';
import { HELLO_TIMEOUT } from './outbound.ts';
import type { PeerStats } from './stats.ts';

/** Maximum streams that have not sent a hello; more are rejected. All members can still reconnect at once. */
const PENDING_STREAMS_MAX = 64;

export interface InboundStreamsOptions {
  readonly handshake: Handshake;
  readonly messageHandler: MessageHandler;
  /** Called when a peer is accepted. */
  readonly onAccepted: (hello: Hello) => void;
  readonly stats: PeerStats;
  readonly clock: Clock;
}

/** Accepts streams from other nodes. A stream must start with a hello, and a member has one stream of each type. */
export class InboundStreams implements InboundListener {
  readonly #options: InboundStreamsOptions;
  readonly #pending = new Set<InboundStream>();
  /** Accepted streams, by node id and stream type. */
  readonly #accepted = new Map<string, InboundStream>();
  /** All streams share it, because a stream's peer is unknown until its hello. */
  readonly #helloTimeout = new GrowingTimeout(HELLO_TIMEOUT);
  #isClosed = false;

  constructor(options: InboundStreamsOptions) {
    this.#options = options;
  }

  service(handlers: Handlers): Service {
    const { clock, messageHandler } = this.#options;
    const serve = <Body extends { readonly $case: string }>(method: InboundMethod<Body>) =>
      handlers.duplex<Buffer, Buffer>((stream) =>
        this.#onStream(
          new GrpcInboundStream({ stream, method, handlers, listener: this, clock, timeoutMs: this.#helloTimeout.ms }),
        ),
      );
    return peerServiceOf({
      deliver: serve(messageHandler.deliver),
      installSnapshot: serve(messageHandler.installSnapshot),
    });
  }

  /** Validates all streams again, and closes those whose peer was removed or now has another data directory. */
  refresh(): void {
    for (const stream of this.#accepted.values()) {
      const { hello } = stream;
      if (hello !== undefined) this.#validate(stream, hello);
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const stream of [...this.#pending, ...this.#accepted.values()]) stream.close('this node is closed');
  }

  onHello(stream: InboundStream, hello: Hello): void {
    if (!this.#validate(stream, hello)) return;
    const { handshake, onAccepted } = this.#options;
    handshake.accept(hello);
    this.#helloTimeout.reset();
    const key = keyOf(hello);
    // The previous stream belongs to a dead connection or process, so anything that it still delivers is stale.
    this.#accepted.get(key)?.close('the same node has opened a newer stream');
    this.#pending.delete(stream);
    this.#accepted.set(key, stream);
    stream.accept(hello, handshake.hello(hello.nodeId, hello.lane));
    onAccepted(hello);
  }

  onRefused({ hello }: InboundStream, reason: RefusalReason, { message }: SeqError): void {
    if (reason === 'silent') this.#helloTimeout.onExpired();
    this.#options.stats.refused(hello?.nodeId ?? 0, reason, message);
  }

  onClosed(stream: InboundStream): void {
    this.#pending.delete(stream);
    const { hello } = stream;
    if (hello !== undefined && this.#accepted.get(keyOf(hello)) === stream) this.#accepted.delete(keyOf(hello));
  }

  #onStream(stream: InboundStream): void {
    if (this.#isClosed) return stream.close('this node is closed');
    if (this.#pending.size >= PENDING_STREAMS_MAX)
      return stream.refuse(
        'tooMany',
        new SeqError('RESOURCE_EXHAUSTED', `${PENDING_STREAMS_MAX} streams have not sent their hello yet`),
      );
    this.#pending.add(stream);
  }

  /** Validates the hello. A rejected peer receives the reason, and its stream is closed. */
  #validate(stream: InboundStream, hello: Hello): boolean {
    const { handshake, stats } = this.#options;
    const decision = handshake.validateHello(hello, { farEnd: stream.farEnd });
    if (decision.type === 'accepted') return true;
    if (decision.type === 'removed') {
      stats.refused(hello.nodeId, 'removed', `data directory ${hello.nodeUuid} was removed from the cluster`);
      stream.rejectRemoved(handshake.removed(hello.nodeUuid));
    } else {
      stream.refuse(decision.reason, decision.error);
    }
    return false;
  }
}

function keyOf({ nodeId, lane: streamType }: Hello): string {
  return `${nodeId} ${streamType}`;
}

/** Receives the lifecycle events of inbound streams. */
export interface InboundListener {
  /** Must call `accept`, `rejectRemoved` or `refuse` on the stream. */
  onHello(stream: InboundStream, hello: Hello): void;
  onRefused(stream: InboundStream, reason: RefusalReason, error: SeqError): void;
  onClosed(stream: InboundStream): void;
}

export interface InboundStream {
  /** `undefined` until the peer is accepted. */
  readonly hello: Hello | undefined;
  /** The peer's certificate identity, or `undefined` if this listener requires no certificates. */
  readonly farEnd: PeerInfo | undefined;
  /** Accepts the peer and replies with this node's hello. */
  accept(theirs: Hello, ours: Hello): void;
  /** Sends the removal notice and closes the stream. */
  rejectRemoved(removed: Removed): void;
  /** Closes the stream and counts the reason. */
  refuse(reason: RefusalReason, error: SeqError): void;
  /** Closes the stream without counting an error. */
  close(why: string): void;
}

/** A stream that another node opened. Frames that arrive after it has closed are ignored. */
class GrpcInboundStream<Body extends { readonly $case: string }> implements InboundStream {
  readonly #stream: FrameStream;
  readonly #frames: MessageWriter;
  readonly #method: InboundMethod<Body>;
  readonly #handlers: Handlers;
  readonly #listener: InboundListener;
  readonly #handle: (from: NodeId, body: Body) => Buffer | undefined;
  readonly #cancelTimer: () => void;
  #hello: Hello | undefined;
  #isClosed = false;

  constructor(options: {
    readonly stream: FrameStream;
    readonly method: InboundMethod<Body>;
    readonly handlers: Handlers;
    readonly listener: InboundListener;
    readonly clock: Clock;
    /** The time for the hello to arrive. */
    readonly timeoutMs: number;
  }) {
    const { stream, method } = options;
    this.#stream = stream;
    this.#method = method;
    this.#handlers = options.handlers;
    this.#listener = options.listener;
    this.#handle = method.createHandler();
    this.#cancelTimer = options.clock.after(options.timeoutMs, () =>
      this.refuse('silent', new SeqError('UNAVAILABLE', `no hello within ${options.timeoutMs} ms`)),
    );
    this.#frames = serverMessages(stream, {
      decode: asIs,
      onMessage: (bytes) => this.#onData(bytes),
      onDrain: () => undefined,
      onEnd: () => {
        this.#markClosed();
        stream.end();
      },
      // A peer that crashes in the middle of a frame has not violated the protocol.
      onBroken: ({ message }) => this.close(message),
    });
    stream.on('cancelled', () => this.#markClosed());
  }

  get hello(): Hello | undefined {
    return this.#hello;
  }

  get farEnd(): PeerInfo | undefined {
    return peerInfoOf(this.#stream);
  }

  accept(theirs: Hello, ours: Hello): void {
    this.#cancelTimer();
    this.#hello = theirs;
    this.#answer(this.#method.seal({ $case: 'hello', value: ours }));
  }

  rejectRemoved(removed: Removed): void {
    if (this.#isClosed) return;
    this.#answer(this.#method.seal({ $case: 'removed', value: removed }));
    this.#markClosed();
    this.#stream.end();
  }

  refuse(reason: RefusalReason, error: SeqError): void {
    if (this.#isClosed) return;
    this.#listener.onRefused(this, reason, error);
    this.#end(error);
  }

  close(why: string): void {
    if (!this.#isClosed) this.#end(new SeqError('CLOSED', why));
  }

  #onData(bytes: Buffer): void {
    if (this.#isClosed) return;
    try {
      this.#onFrame(this.#method.open(bytes));
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      if (this.#hello === undefined) return this.refuse('badFrame', error);
      this.#method.onError(this.#hello.nodeId, error);
      this.#end(error);
    }
  }

  #onFrame(frame: HelloFrame | Body | undefined): void {
    if (frame === undefined) throw new SeqError('PROTOCOL', 'a frame that this version does not know');
    const hello = isHello(frame) ? frame.value : undefined;
    if ((hello === undefined) === (this.#hello === undefined))
      throw new SeqError('PROTOCOL', 'the first frame, and only the first, must be a hello');
    if (hello !== undefined) {
      if (!this.#method.streamTypes.includes(hello.lane))
        throw new SeqError('PROTOCOL', `lane ${hello.lane} belongs to the other method`);
      return this.#listener.onHello(this, hello);
    }
    if (this.#hello === undefined || isHello(frame)) return;
    const answer = this.#handle(this.#hello.nodeId, frame);
    if (answer !== undefined) this.#answer(answer);
  }

  #answer(bytes: Buffer): void {
    if (!this.#isClosed) this.#frames.write(bytes);
  }

  #end(error: SeqError): void {
    this.#markClosed();
    this.#handlers.refuse(this.#stream, error);
  }

  #markClosed(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#cancelTimer();
    this.#listener.onClosed(this);
  }
}

function isHello(frame: { readonly $case: string }): frame is HelloFrame {
  return frame.$case === 'hello';
}
