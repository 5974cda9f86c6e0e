import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import { FairQueue } from '../../base/scheduler.ts';
import type { UnderWay } from '../../base/under-way.ts';
import type { Version } from '../../model/version.ts';
import type { Channel, StreamError } from '../../rpc/client/channel.ts';
import { afterReading, BUSY_RECHECK_MS, timeoutFactorAt, wasTooBusy } from '../../rpc/client/keepalive.ts';
import {
  encodeOpsFrame,
  exchangeMethod,
  MESSAGE_SCRATCH,
  OP_KIND,
  type OpsClientStream,
  type OpsReply,
} from '../../rpc/codec/exchange.ts';
import { ColumnBuffer, TextColumnBuffer } from '../../rpc/codec/protobuf.ts';
import { OPS_PER_FRAME_MAX, TEXT_BYTES_PER_FRAME_MAX } from '../../rpc/limits.ts';
import { ClientMessages, type MessageWriter } from '../../rpc/message-stream.ts';
import { protocolError } from '../errors.ts';
import { ATTEMPT_MAX_MS } from '../retry.ts';
import type { FlushScheduler } from './flush-scheduler.ts';
import { type Floors, type AnswerValidator, type Ops, SentFrame } from './frame.ts';

/**
 * The maximum number of frames without any reply. Two keep both client and server busy. A frame whose operations all
 * wait at the server is acknowledged with an empty reply, so it does not count.
 */
export const FRAMES_IN_FLIGHT = 2;
/** This many queued operations are sent immediately if the stream has capacity. Fewer wait for the end of the turn. */
export const FLUSH_THRESHOLD_OPS = 128;
/**
 * A frame with fewer operations is small. A message costs both ends as much as dozens of operations, so one small frame
 * does not follow another that is unanswered, and the queue fills meanwhile (Nagle's algorithm, RFC 896).
 */
export const SMALL_FRAME_OPS = 32;
/** The longest that a small frame holds back the next. */
export const HOLD_MAX_MS = 20;
/** The timeout sent to the server. It is below ATTEMPT_MAX_MS so that the server replies before the client gives up. */
const SERVER_TIMEOUT_MS = 900;
/**
 * Added to a frame's timeout if the stream has had any reply since it was sent. The server is only slow then, and
 * abandoning the stream would skip the numbers of all its frames.
 */
export const SLOW_SERVER_GRACE_MS = 1_500;
/** Replaces ATTEMPT_MAX_MS until the first reply while this process is stalling. */
const BUSY_CONNECT_MAX_MS = 3_000;
/** A frame's timeout. It grows only after the time of a takeover, which a hung owner needs instead. */
const FRAME_TIMEOUT = { firstMs: ATTEMPT_MAX_MS, maxMs: 4_000, shortAttempts: 4 };
const FRAME_ID_MAX = 2 ** 32 - 1;

/** Shared by all streams, which is safe because a frame is filled and encoded synchronously. */
const COLUMNS = {
  uids: new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
  counts: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
  floors: new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
  floorIndexes: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
  keys: new TextColumnBuffer({ lengthMax: OPS_PER_FRAME_MAX, bytesMax: TEXT_BYTES_PER_FRAME_MAX }),
  kinds: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
  reservationIds: new TextColumnBuffer({ lengthMax: OPS_PER_FRAME_MAX, bytesMax: TEXT_BYTES_PER_FRAME_MAX }),
  settleSeqs: new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
  cancels: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
};

/** Supplies a stream with what the client knows from earlier replies, and processes new ones. */
export interface ReplyHandler extends AnswerValidator {
  readonly watermarks: Floors;
  /** `isChecked` says whether the node has sent its routing table on this stream. */
  versions(isChecked: boolean): { readonly routingVersion: Version; readonly heardVersion: Version };
  /** Called for each reply BEFORE its answers are validated. An error fails the stream instead. */
  onReply(reply: OpsReply, receivedAtMs: number): SeqError | undefined;
  /** Returns OrderChecker.returnCount, or 0 if order checking is disabled. */
  returnCount(): number;
  /** Returns HighWatermarks.newEpochCount. */
  newEpochCount(): number;
  /** Reports a failure of the stream and returns the error for the callers. */
  onFailure(error: SeqError): SeqError;
}

interface OpenStream {
  readonly call: OpsClientStream;
  readonly messages: MessageWriter;
  /** Whether the node has sent its routing table, which names its cluster. */
  isChecked: boolean;
}

interface OperationStreamOptions {
  readonly channel: () => Pick<Channel, 'duplexStream' | 'errorOf' | 'unanswered'>;
  readonly clock: Clock;
  readonly handler: ReplyHandler;
  readonly scheduler: FlushScheduler;
  readonly strict: boolean;
  /** Whether the stream carries keys instead of uids. Default false. */
  readonly hasKeys?: boolean;
}

/**
 * Sends a client's operations to one AllocSvr. The calls of one turn are batched into frames, which are pipelined on
 * one gRPC stream; the rest wait in a queue. If the stream breaks, stalls or violates the protocol, it is cancelled and
 * its operations fail as one attempt. The next frame opens a new stream.
 */
export class OperationStream {
  readonly #options: OperationStreamOptions;
  readonly #queue = new SendQueue();
  readonly #frames = new Map<number, SentFrame>();
  readonly #freeFrames: SentFrame[] = [];
  /** Processes one reply per turn, so that its callers send their next frame first and keep the server busy. */
  readonly #replies: FairQueue;
  readonly #timeout = new GrowingTimeout(FRAME_TIMEOUT);
  #isSilent = false;
  #stream: OpenStream | undefined;
  #lastId = 0;
  #lastReplyAtMs = Number.NEGATIVE_INFINITY;
  /** Frames without any reply. */
  #unansweredCount = 0;
  /** When the last frame stops holding back a small one, even without a reply. */
  #holdUntilMs = Number.NEGATIVE_INFINITY;
  #isFull = false;
  #isFlushScheduled = false;
  #cancelTimer: (() => void) | undefined;
  #timerAtMs = Number.POSITIVE_INFINITY;
  #isClosed = false;
  #isRetired = false;

  constructor(options: OperationStreamOptions) {
    this.#options = options;
    this.#replies = new FairQueue(options.clock, { tasksPerTurn: 1 });
  }

  get hasKeys(): boolean {
    return this.#options.hasKeys === true;
  }

  /** Whether a frame has timed out, and there has been no reply since. */
  get isSilent(): boolean {
    return this.#isSilent;
  }

  /** Whether any operations are queued. */
  get isWaiting(): boolean {
    return this.#queue.opCount > 0;
  }

  /** Includes `unheardFrames` and `fullStreams` because a leak in either would block all sending. */
  get underWay(): UnderWay {
    return {
      opsInLine: this.#queue.opCount,
      frames: this.#frames.size,
      unheardFrames: this.#unansweredCount,
      fullStreams: Number(this.#isFull),
      unreadReplies: this.#replies.waitingCount,
    };
  }

  /** Queues operations for sending. Never throws; failures are reported to `ops` asynchronously. */
  send(ops: Ops): void {
    this.#queue.push(ops);
    // A batch shares a frame with other calls of this turn, unless the stream is idle.
    const isReady = ops.size === 1 ? this.#queue.opCount >= FLUSH_THRESHOLD_OPS : this.#unansweredCount === 0;
    // Readers' questions always wait for the end of the turn, so that those of one syncMany() make one frame.
    const isQuestion = ops.intent?.kind === OP_KIND.stable;
    if (isReady && !isQuestion && this.#canSend())
      this.#sendFrame(ops.size === 1 ? FLUSH_THRESHOLD_OPS : OPS_PER_FRAME_MAX);
    if (this.isWaiting) this.#scheduleFlush();
  }

  /** Fails each queued request for all of whose unsent operations `errorFor` returns an error. */
  failQueued(errorFor: (idLow: number, idHigh: number) => SeqError | undefined): void {
    this.#queue.drop((ops, from) => {
      const errors: SeqError[] = [];
      for (let index = from; index < ops.size; index++) {
        const error = errorFor(ops.idLow(index), ops.idHigh(index));
        if (error === undefined) return undefined;
        errors[index] = error;
      }
      return errors;
    });
  }

  /**
   * Call for a silent server when a newer routing table arrives. Its frames fail immediately if it owns nothing any
   * more. Otherwise they lose their additional time, because the table may name a successor for some of them.
   */
  onTable({ isOwner }: { readonly isOwner: boolean }): void {
    this.#timeout.reset();
    if (this.#frames.size === 0) return;
    if (isOwner) this.#armTimer(this.#options.clock.nowMs());
    else this.#fail(new SeqError('TIMEOUT', 'no answer before the server lost its sections', { definite: false }));
  }

  /** Closes the stream once its remaining operations are answered. No further operations may be sent. */
  retire(): void {
    this.#isRetired = true;
    if (this.isIdle) this.#release();
  }

  /** Whether no operation is queued or unanswered. */
  get isIdle(): boolean {
    return this.#frames.size === 0 && !this.isWaiting;
  }

  /** Fails all operations. The error is definite for queued operations and indefinite for those already sent. */
  close(error: SeqError): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.#abandon(error.with({ definite: false }));
    const unsent = error.with({ definite: true });
    this.#queue.drop(() => unsent);
  }

  #canSend(): boolean {
    return !this.#isFull && this.#unansweredCount < FRAMES_IN_FLIGHT;
  }

  #scheduleFlush(): void {
    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    this.#options.scheduler.schedule(this.#endTurn, this.#unansweredCount);
  }

  readonly #endTurn = (): void => {
    this.#isFlushScheduled = false;
    this.#flush();
  };

  #flush(): void {
    while (this.#queue.opCount > 0 && this.#canSend() && !this.#isClosed && !this.#isHeld())
      this.#sendFrame(OPS_PER_FRAME_MAX);
    if (this.#isRetired && this.isIdle) this.#release();
    if (!this.isWaiting) return;
    this.#queue.advance(this.#options.clock.nowMs());
    this.#armTimer(Math.min(this.#queue.deadlineMs, this.#canSend() ? this.#holdUntilMs : Number.POSITIVE_INFINITY));
  }

  #isHeld(): boolean {
    if (this.#unansweredCount === 0 || this.#queue.opCount >= SMALL_FRAME_OPS) return false;
    const nowMs = this.#options.clock.nowMs();
    this.#queue.advance(nowMs);
    // A call with a short timeout must not spend most of it here.
    return nowMs < this.#holdUntilMs && this.#queue.deadlineMs > this.#holdUntilMs + HOLD_MAX_MS;
  }

  #countUnanswered(change: number): void {
    this.#unansweredCount += change;
    this.#options.scheduler.unansweredCount += change;
  }

  #sendFrame(limit: number): void {
    const { clock, handler, strict, hasKeys = false } = this.#options;
    const nowMs = clock.nowMs();
    this.#queue.advance(nowMs);
    const frame = this.#freeFrames.pop() ?? new SentFrame(hasKeys);
    const opCountMax = Math.min(limit, this.#queue.opCount);
    frame.begin({ id: this.#nextId(), sentAtMs: nowMs, deadlineMs: nowMs + ATTEMPT_MAX_MS, opCountMax });
    frame.returnedBefore = handler.returnCount();
    frame.newEpochsBefore = handler.newEpochCount();
    this.#queue.take(opCountMax, frame);
    if (frame.opCount === 0) return void this.#freeFrames.push(frame);
    frame.finish(handler.watermarks, COLUMNS);
    const { routingVersion, heardVersion } = handler.versions(this.#stream?.isChecked === true);
    const { uids, counts, floors, floorIndexes, keys, kinds, reservationIds } = COLUMNS;
    const bytes = encodeOpsFrame(
      {
        id: frame.id,
        routingVersion,
        heardVersion,
        strict,
        timeoutMs: SERVER_TIMEOUT_MS,
        opCount: frame.opCount,
        uids,
        keys: hasKeys ? keys : undefined,
        kinds: frame.hasIntents ? kinds : undefined,
        reservationIds: frame.hasIntents && reservationIds.sizeBytes > 0 ? reservationIds : undefined,
        settleSeqs: frame.hasSettleSeqs ? COLUMNS.settleSeqs : undefined,
        cancels: frame.hasCancels ? COLUMNS.cancels : undefined,
        counts: frame.hasCounts ? counts : undefined,
        floors: frame.floorCount === 0 ? undefined : { values: floors, places: floorIndexes, length: frame.floorCount },
        acknowledge: this.#stream === undefined,
        traceparent: frame.span?.traceparent ?? '',
      },
      MESSAGE_SCRATCH,
    );
    this.#frames.set(frame.id, frame);
    this.#countUnanswered(1);
    // A STRICT frame waits for a quorum, which is too long to wait for twice.
    this.#holdUntilMs = frame.opCount < SMALL_FRAME_OPS && !strict ? nowMs + HOLD_MAX_MS : Number.NEGATIVE_INFINITY;
    this.#armTimer(frame.deadlineMs);
    this.#stream ??= this.#open();
    this.#isFull = !this.#stream.messages.write(bytes);
  }

  #nextId(): number {
    do this.#lastId = this.#lastId === FRAME_ID_MAX ? 1 : this.#lastId + 1;
    while (this.#frames.has(this.#lastId));
    return this.#lastId;
  }

  #open(): OpenStream {
    const channel = this.#options.channel();
    const call = channel.duplexStream(exchangeMethod);
    const isInUse = (): boolean => this.#stream?.call === call;
    const fail = (error: SeqError): void => {
      if (!isInUse()) return;
      // Replies that still wait for their turn go first, or their numbers would be skipped.
      if (this.#replies.waitingCount > 0) this.#replies.enqueue(() => fail(error));
      else this.#fail(error);
    };
    const messages = new ClientMessages(call, {
      decode: exchangeMethod.responseDeserialize,
      onMessage: (reply) => isInUse() && this.#onMessage(reply),
      onDrain: () => isInUse() && this.#onDrain(),
      onEnd: () => fail(new SeqError('UNAVAILABLE', 'the server ended the stream', { definite: false })),
    });
    // errorOf() also replaces a stuck connection, so call it even for an abandoned stream.
    call.on('error', (error: StreamError) => fail(channel.errorOf(error)));
    return { call, messages, isChecked: false };
  }

  #onDrain(): void {
    this.#isFull = false;
    this.#flush();
  }

  #onMessage(reply: OpsReply | SeqError): void {
    const stream = this.#stream;
    // No other reply competes with that of a lone frame, which spares it the cost of watching for the next turn.
    if (this.#frames.size === 1 && this.#replies.isIdle) this.#onReply(reply);
    else this.#replies.run(() => this.#stream === stream && this.#onReply(reply));
  }

  #onReply(reply: OpsReply | SeqError): void {
    if (reply instanceof SeqError) return this.#fail(reply);
    const frame = this.#frames.get(reply.id);
    if (frame === undefined) return this.#fail(protocolError(`a reply to frame ${reply.id}, which was not sent`));
    const { handler, clock } = this.#options;
    this.#lastReplyAtMs = clock.nowMs();
    this.#isSilent = false;
    this.#timeout.onSuccess(this.#lastReplyAtMs - frame.sentAtMs);
    const refusal = handler.onReply(reply, this.#lastReplyAtMs);
    if (refusal !== undefined) return this.#fail(refusal);
    if (reply.routing !== undefined && this.#stream !== undefined) this.#stream.isChecked = true;
    if (frame.awaitsFirstReply) this.#countUnanswered(-1);
    try {
      frame.settle(reply, handler);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      return this.#fail(error);
    }
    this.#recycle(frame);
    if (this.isWaiting) this.#scheduleFlush();
    else if (this.#isRetired && this.#frames.size === 0) this.#release();
  }

  #recycle(frame: SentFrame): void {
    if (!frame.isDone) return;
    this.#frames.delete(frame.id);
    if (this.#freeFrames.length < FRAMES_IN_FLIGHT) this.#freeFrames.push(frame);
  }

  #release(): void {
    this.#cancelTimer?.();
    this.#timerAtMs = Number.POSITIVE_INFINITY;
    const stream = this.#stream;
    this.#stream = undefined;
    stream?.call.cancel();
  }

  /** Abandons a broken stream. Queued operations are sent on a new one. */
  #fail(error: SeqError): void {
    this.#abandon(this.#options.handler.onFailure(error));
    if (this.#queue.opCount > 0) this.#scheduleFlush();
  }

  #abandon(error: SeqError): void {
    const stream = this.#stream;
    this.#stream = undefined;
    this.#isFull = false;
    this.#countUnanswered(-this.#unansweredCount);
    this.#replies.clear();
    const frames = [...this.#frames.values()];
    this.#frames.clear();
    stream?.call.cancel();
    for (const frame of frames) frame.fail(error);
  }

  /** Makes the stream's single timer fire no later than `atMs`. */
  #armTimer(atMs: number): void {
    if (atMs >= this.#timerAtMs || this.#isClosed) return;
    this.#cancelTimer?.();
    this.#timerAtMs = atMs;
    this.#cancelTimer = afterReading(this.#options.clock, Math.max(0, atMs - this.#options.clock.nowMs()), () => {
      this.#timerAtMs = Number.POSITIVE_INFINITY;
      this.#expire(this.#options.clock.nowMs(), atMs);
    });
  }

  #expire(nowMs: number, dueMs: number): void {
    // A late timer shows that this process is too busy to finish connecting. Starting over would add to its load.
    const isConnecting = this.#lastReplyAtMs === Number.NEGATIVE_INFINITY;
    const busyMs = isConnecting && timeoutFactorAt(nowMs, dueMs) > 1 ? BUSY_CONNECT_MAX_MS : 0;
    let limitMs = Math.max(this.#timeout.ms, busyMs);
    this.#queue.advance(nowMs);
    const limitOf = ({ sentAtMs }: SentFrame): number =>
      limitMs + (sentAtMs < this.#lastReplyAtMs ? SLOW_SERVER_GRACE_MS : 0);
    const stalled = [...this.#frames.values()].find((frame) => frame.sentAtMs + limitOf(frame) <= nowMs);
    if (stalled !== undefined && wasTooBusy({ sinceMs: stalled.sentAtMs, dueMs, nowMs }))
      limitMs = nowMs - stalled.sentAtMs + BUSY_RECHECK_MS;
    else if (stalled !== undefined) {
      if (stalled.sentAtMs > this.#lastReplyAtMs)
        this.#options.channel().unanswered(stalled.sentAtMs, stalled.sentAtMs + this.#timeout.ms);
      this.#isSilent = true;
      this.#timeout.onExpired();
      return this.#fail(new SeqError('TIMEOUT', `no answer within ${limitOf(stalled)} ms`, { definite: false }));
    }
    for (const frame of this.#frames.values()) {
      if (frame.deadlineMs <= nowMs)
        frame.expire(
          nowMs,
          new SeqError('TIMEOUT', 'no answer within the timeout of the call', { definite: false, attempts: 1 }),
          limitOf(frame),
        );
      this.#armTimer(frame.deadlineMs);
    }
    this.#flush();
  }
}

/** A FIFO queue of operations that wait for a frame. Bounded by the client's limit on calls in flight. */
class SendQueue {
  #waiting: Ops[] = [];
  /** The index of the head in `#waiting`. */
  #head = 0;
  /** How many operations of the head have been dequeued. */
  #headOffset = 0;
  #opCount = 0;
  /** How many entries at the end have no deadline yet. */
  #untimedCount = 0;
  #deadlineMs = Number.POSITIVE_INFINITY;

  get opCount(): number {
    return this.#opCount;
  }

  /** No entry has an earlier deadline. Infinity if the queue is empty. */
  get deadlineMs(): number {
    return this.#deadlineMs;
  }

  push(ops: Ops): void {
    this.#waiting.push(ops);
    this.#opCount += ops.size;
    this.#untimedCount += 1;
  }

  /** Moves up to `opCountMax` operations into a frame, skipping abandoned ones. Call advance() first. */
  take(opCountMax: number, frame: SentFrame): void {
    let left = opCountMax;
    while (left > 0) {
      const ops = this.#waiting[this.#head];
      if (ops === undefined) break;
      const to = Math.min(ops.size, this.#headOffset + left);
      let end = to;
      if (!ops.isDone) {
        end = frame.add(ops, this.#headOffset, to, COLUMNS);
        left = end < to ? 0 : left - (end - this.#headOffset);
      }
      this.#opCount -= end - this.#headOffset;
      this.#headOffset = end < ops.size ? end : 0;
      if (end === ops.size) this.#head += 1;
    }
    if (this.#opCount === 0) this.#deadlineMs = Number.POSITIVE_INFINITY;
    this.#compact();
  }

  /** Removes and fails each entry for which `errorFor` returns one error, or one for each operation from `from` on. */
  drop(errorFor: (ops: Ops, from: number) => SeqError | readonly SeqError[] | undefined): void {
    const waiting = this.#waiting.slice(this.#head);
    const [headOffset, timedCount] = [this.#headOffset, waiting.length - this.#untimedCount];
    const failures: (() => void)[] = [];
    this.#head = 0;
    this.#deadlineMs = Number.POSITIVE_INFINITY;
    this.#waiting = waiting.filter((ops, at) => {
      const from = at === 0 ? headOffset : 0;
      const error = errorFor(ops, from);
      if (error === undefined) {
        this.#deadlineMs = Math.min(this.#deadlineMs, ops.deadlineMs);
        return true;
      }
      if (at === 0) this.#headOffset = 0;
      if (at >= timedCount) this.#untimedCount -= 1;
      this.#opCount -= ops.size - from;
      failures.push(() => failFrom(ops, from, error));
      return false;
    });
    for (const fail of failures) fail();
  }

  /**
   * Starts the timeouts of the new entries, and fails the entries whose deadline has passed. One reading of the clock
   * serves all calls of a turn. It is taken AFTER them, so that no call times out early.
   */
  advance(nowMs: number): void {
    for (; this.#untimedCount > 0; this.#untimedCount--) {
      const ops = this.#waiting[this.#waiting.length - this.#untimedCount] as Ops;
      ops.deadlineMs = nowMs + ops.terms.timeoutMs;
      if (ops.deadlineMs < this.#deadlineMs) this.#deadlineMs = ops.deadlineMs;
    }
    if (this.#deadlineMs > nowMs) return;
    const error = new SeqError('TIMEOUT', 'the call timed out in the send queue', { definite: true });
    this.drop((ops) => (ops.deadlineMs <= nowMs ? error : undefined));
  }

  /** Shortens the array once half of it has been dequeued. */
  #compact(): void {
    if (this.#head * 2 < this.#waiting.length) return;
    this.#waiting = this.#waiting.slice(this.#head);
    this.#head = 0;
  }
}

function failFrom(ops: Ops, from: number, errors: SeqError | readonly SeqError[]): void {
  for (let index = from; index < ops.size; index++)
    ops.failed(index, errors instanceof SeqError ? errors : (errors[index] as SeqError));
}
