import type { Clock } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import type { Outcome } from '../../model/operation.ts';
import { exchangeCall, type OpsFrame, type OpsServerStream } from '../../rpc/codec/exchange.ts';
import { type MessageStream, serverMessages } from '../../rpc/message-stream.ts';
import type { Handlers } from '../../rpc/server/service.ts';
import type { ReplyBuilder } from '../../service/reply-builder.ts';

/** Reading from a stream pauses while this many of its frames are not fully answered. */
export const OPEN_FRAMES_MAX = 256;
/** The longest that a result waits for the other results of its frame, whose owners may be slow or dead. */
export const GATHER_MS = 10;

interface ExchangeRelayOptions {
  readonly clock: Clock;
  readonly handlers: Handlers;
  readonly reply: ReplyBuilder;
  /**
   * Performs the operations of a frame, and reports each outcome. Throws a SeqError to end the stream, and rejects only
   * for a bug.
   */
  readonly serve: (frame: OpsFrame, onOutcome: (index: number, outcome: Outcome) => void) => Promise<void>;
  readonly onClosed: () => void;
}

interface OpenFrame extends Pick<OpsFrame, 'id' | 'opCount'> {
  /** The results that have not been sent, with the indexes of their operations. */
  readonly gathered: [number, Outcome][];
  leftCount: number;
  cancelTimer: (() => void) | undefined;
}

/** The gateway's side of one Exchange stream. It answers each operation when its owner has. */
export class ExchangeRelay {
  readonly #call: OpsServerStream;
  readonly #options: ExchangeRelayOptions;
  readonly #stream: MessageStream;
  readonly #frames = new Map<number, OpenFrame>();
  /** The caller has asked for an empty reply whenever a whole frame must wait. */
  #acknowledges = false;
  #isFull = false;
  #isEnding = false;
  /** The error with which the stream ends once its frames are answered. */
  #farewell: SeqError | undefined;
  #isClosed = false;

  constructor(call: OpsServerStream, options: ExchangeRelayOptions) {
    this.#call = call;
    this.#options = options;
    this.#stream = serverMessages(call, {
      decode: exchangeCall.requestDeserialize,
      onMessage: (frame) => this.#onFrame(frame),
      onDrain: () => {
        this.#isFull = false;
        this.#continue();
      },
      onEnd: () => {
        this.#isEnding = true;
        this.#continue();
      },
      onBroken: (error) => this.refuse(error),
    });
    for (const event of ['cancelled', 'close']) call.on(event, () => this.#close());
  }

  /** Answers the frames that have begun, and then ends the stream. A later frame is not read, so it takes no number. */
  drain(error: SeqError): void {
    this.#farewell = error;
    this.#continue();
  }

  /** Ends the stream with an error status. */
  refuse(error: unknown): void {
    if (this.#isClosed) return;
    this.#close();
    this.#stream.pause();
    this.#options.handlers.refuse(this.#call, error);
  }

  #onFrame(frame: OpsFrame | SeqError): void {
    if (this.#isClosed) return;
    if (frame instanceof SeqError) return this.refuse(frame);
    const { id, opCount } = frame;
    if (this.#frames.has(id))
      return this.refuse(new SeqError('INVALID_ARGUMENT', `frame ${id} was sent again before it was answered`));
    this.#acknowledges ||= frame.acknowledge === true;
    const open: OpenFrame = { id, opCount, gathered: [], leftCount: opCount, cancelTimer: undefined };
    this.#frames.set(id, open);
    if (this.#acknowledges) this.#replySoon(open);
    try {
      this.#options
        .serve(frame, (index, outcome) => this.#gather(open, index, outcome))
        .catch((error: unknown) => this.refuse(error));
    } catch (error) {
      // A paused stream would keep its unread data. Its earlier frames may still take effect.
      return this.refuse(refusalOf(error).with({ definite: false }));
    }
    this.#continue();
  }

  #gather(open: OpenFrame, index: number, outcome: Outcome): void {
    if (this.#isClosed) return;
    open.gathered.push([index, outcome]);
    open.leftCount -= 1;
    if (open.leftCount > 0) return this.#replySoon(open);
    this.#frames.delete(open.id);
    this.#reply(open);
  }

  #replySoon(open: OpenFrame): void {
    open.cancelTimer ??= this.#options.clock.after(GATHER_MS, () => this.#reply(open));
  }

  #reply(open: OpenFrame): void {
    const { reply } = this.#options;
    open.cancelTimer?.();
    open.cancelTimer = undefined;
    reply.begin();
    for (const [index, outcome] of open.gathered.splice(0).sort(([one], [other]) => one - other))
      reply.add(index, outcome, undefined);
    if (!this.#stream.write(reply.encode(open))) this.#isFull = true;
    this.#continue();
  }

  /** Pauses, resumes or ends the stream, as its state requires. */
  #continue(): void {
    if (this.#isClosed) return;
    if (this.#isEnding && this.#frames.size === 0) {
      this.#close();
      this.#call.end();
    } else if (this.#farewell !== undefined) {
      this.#stream.pause();
      if (this.#frames.size === 0) this.refuse(this.#farewell);
    } else if (this.#isFull || this.#frames.size >= OPEN_FRAMES_MAX) this.#stream.pause();
    else this.#stream.resume();
  }

  #close(): void {
    this.#isClosed = true;
    for (const { cancelTimer } of this.#frames.values()) cancelTimer?.();
    this.#options.onClosed();
  }
}
