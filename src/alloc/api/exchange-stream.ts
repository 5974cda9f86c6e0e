import type { Clock, Instant } from '../../base/clock.ts';
import { type ErrorCode, refusalOf, SeqError } from '../../base/errors.ts';
import type { DurationCounts } from '../../base/histogram.ts';
import type { FairQueue } from '../../base/scheduler.ts';
import { type Span, Tracing } from '../../base/tracing.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { costOf } from '../../model/operation.ts';
import { isNewer, NO_VERSION, type Version } from '../../model/version.ts';
import { sourceOfCall } from '../../rpc/auth/authenticator.ts';
import { exchangeCall, type OpsFrame, type OpsServerStream } from '../../rpc/codec/exchange.ts';
import { OPS_TIMEOUT_DEFAULT_MS, OPS_TIMEOUT_MAX_MS } from '../../rpc/limits.ts';
import { type MessageStream, serverMessages } from '../../rpc/message-stream.ts';
import type { Handlers } from '../../rpc/server/service.ts';
import type { CallSampler } from '../../service/call-sampler.ts';
import type { RoutingUpdate } from '../../service/codec.ts';
import { type AllocNode } from '../node.ts';
import type { Confirmed, WaitContext } from '../types.ts';
import type { FrameServer } from './frame.ts';
import type { Quota } from './limits.ts';
import { PendingOperations, roomOf, tooManyPending, type WaitingOp } from './pending-operations.ts';
import type { CallSource } from '../../base/caller.ts';

/**
 * Reading from a stream pauses while this many of its frames wait for a table or a confirmation. Operations that wait
 * for a raise or a moving section never pause it, because the frames behind them may be for other sections.
 */
export const FRAMES_PENDING_MAX = 64;

/**
 * How long reading pauses after a frame is rejected for quota or overload. Each OPS_PER_COOLDOWN operations in the
 * frame add the same time again, because a large frame costs more to read and reject.
 */
export const COOLDOWN_MS = 50;
const OPS_PER_COOLDOWN = 256;
/** Frames continue in a flow of their own, so that their stream does not queue behind thousands of ended waits. */
const FRAMES_FLOW = 'frames';

/** Totals over all Exchange streams since the process started. */
export interface ExchangeStats {
  streamCount: number;
  frameCount: number;
  opCount: number;
  /** Operations on keys, including unary calls. */
  keyOpCount: number;
  /** The open watches and long polls. */
  watchCount: number;
  /** Operations that could not be answered immediately. */
  lateOpCount: number;
  /** Answered operations, including the failed ones that `failedCounts` breaks down by code. */
  answeredCount: number;
  readonly failedCounts: Readonly<Record<ErrorCode, number>>;
  /** Latency from a frame to each of its replies. Most frames have one reply. */
  readonly replies: DurationCounts;
  /** Operations rejected because their caller exceeded its quota, including unary calls. */
  overQuotaCount: number;
}

interface ExchangeStreamOptions {
  readonly node: AllocNode;
  readonly frames: FrameServer;
  /** Continues deferred work, one large task per turn. All streams share the three queues. */
  readonly workQueue: FairQueue;
  /** Holds frames that arrived after the time budget of their turn was spent. */
  readonly frameQueue: FairQueue;
  /** Resumes one stream per turn after a cooldown, because thousands of cooldowns may end together. */
  readonly cooldownQueue: FairQueue;
  /** Identifies the caller. All streams of one caller get a single share of the serving time. */
  readonly caller: string;
  readonly clock: Clock;
  readonly handlers: Handlers;
  readonly stats: ExchangeStats;
  readonly sampler: CallSampler;
  /** Treats every frame as STRICT. */
  readonly isStrict: boolean;
  /** `undefined` if the caller has no quota. */
  readonly quota: Quota | undefined;
  /** Waits briefly for a table version. Returns `undefined` if no wait is needed or allowed. */
  readonly waitForTable: (version: Version, context: WaitContext) => Promise<void> | undefined;
  /** Returns `undefined` if the caller needs no newer table. */
  readonly routingUpdateFor: (known: Version) => RoutingUpdate | undefined;
  readonly onClosed: (exchange: ExchangeStream) => void;
}

/** A frame that is being served. It omits the frame's bytes, so that a waiting operation does not retain them. */
interface FrameState extends Pick<OpsFrame, 'id' | 'opCount' | 'routingVersion'> {
  readonly context: WaitContext;
  readonly startMs: number;
  /** Set only for a STRICT frame. */
  confirmed: Confirmed | undefined;
  /** Number of the frame's parts that continue in later turns. */
  partCount: number;
}

/**
 * The server side of one Exchange stream. It answers what it can immediately, before it reads the next frame. To bound
 * memory, reading pauses while the caller does not read its replies or has too many frames pending.
 */
export class ExchangeStream {
  readonly #options: ExchangeStreamOptions;
  readonly #call: OpsServerStream;
  readonly #stream: MessageStream;
  /** The caller's names and its address, for an operator. */
  readonly #source: CallSource;
  /** Frames that are not fully answered, by id. */
  readonly #pending = new Map<number, FrameState>();
  /** The newest table version sent on this stream. Frames already in flight must not cause it to be sent again. */
  #sentVersion: Version = NO_VERSION;
  /** Spans of the frames that belong to a sampled trace, by frame id. */
  readonly #spans = new Map<number, Span>();
  /** Frames that wait for a table or a confirmation. */
  #heldCount = 0;
  /** The caller has asked for an empty reply whenever a whole frame must wait. */
  #acknowledges = false;
  #isClosed = false;
  #isEnding = false;
  /** The write buffer is full. */
  #isFull = false;
  /** Reading is paused until a frame continues in a later turn. */
  #isYielding = false;
  /** Cancels the cooldown timer. `undefined` unless the stream is in a cooldown. */
  #cancelCooldown: (() => void) | undefined;

  constructor(call: OpsServerStream, options: ExchangeStreamOptions) {
    this.#call = call;
    this.#options = options;
    this.#source = sourceOfCall(call);
    options.stats.streamCount += 1;
    const tracing = Tracing.find();
    this.#stream = serverMessages(call, {
      decode: exchangeCall.requestDeserialize,
      onMessage: (frame) => (tracing === undefined ? this.#onFrame(frame) : this.#onTracedFrame(frame, tracing)),
      onDrain: () => this.#onDrain(),
      onEnd: () => this.#onEnd(),
      onBroken: (error) => this.refuse(error),
    });
    call.on('cancelled', () => this.#markClosed());
    call.on('close', () => this.#markClosed());
  }

  get underWay(): UnderWay {
    const pauseCount = Number(this.#isYielding) + Number(this.#cancelCooldown !== undefined);
    return {
      frames: this.#pending.size,
      pausedStreams: pauseCount,
      fullStreams: Number(this.#isFull),
      spans: this.#spans.size,
    };
  }

  /** Ends the stream with an error status. Any error but a SeqError is a bug, whose details are not sent. */
  refuse(error: unknown): void {
    if (this.#isClosed) return;
    this.#markClosed();
    // Frames that have arrived behind this one are not even decoded.
    this.#stream.pause();
    this.#options.handlers.refuse(this.#call, error);
  }

  /** Serves a frame of a sampled trace inside a span that lasts until its last operation is answered. */
  #onTracedFrame(frame: OpsFrame | SeqError, tracing: Tracing): void {
    if (frame instanceof SeqError || frame.traceparent === '') return this.#onFrame(frame);
    const span = tracing.startServerSpan('seqsvr.v1.SeqService/Exchange', frame.traceparent, {
      'seqsvr.operation_count': frame.opCount,
    });
    if (span === undefined || this.#spans.has(frame.id)) return this.#onFrame(frame);
    this.#spans.set(frame.id, span);
    tracing.within(span, () => this.#onFrame(frame));
    if (!this.#pending.has(frame.id)) this.#endSpan(frame.id);
  }

  #endSpan(id: number): void {
    this.#spans.get(id)?.end();
    this.#spans.delete(id);
  }

  #onFrame(frame: OpsFrame | SeqError): void {
    if (this.#isClosed) return;
    if (frame instanceof SeqError) return this.refuse(frame);
    const { clock, frameQueue, caller } = this.#options;
    const now = clock.now();
    if (frameQueue.tryStart(now.monoMs)) return this.#admit(frame, now);
    this.#isYielding = true;
    this.#stream.pause();
    frameQueue.enqueue(() => {
      this.#isYielding = false;
      if (this.#isClosed) return;
      this.#admit(frame, clock.now());
      this.#resume();
    }, caller);
  }

  #admit(frame: OpsFrame, now: Instant): void {
    if (this.#pending.has(frame.id))
      return this.refuse(new SeqError('INVALID_ARGUMENT', `frame ${frame.id} was sent again before it was answered`));
    const { node, stats, waitForTable, isStrict, quota, sampler } = this.#options;
    const caller = this.#source;
    if (sampler.isActive) sampler.noteFrame(frame, caller);
    stats.frameCount += 1;
    stats.opCount += frame.opCount;
    if (frame.keys !== undefined) stats.keyOpCount += frame.opCount;
    const timeoutMs = frame.timeoutMs === 0 ? OPS_TIMEOUT_DEFAULT_MS : Math.min(frame.timeoutMs, OPS_TIMEOUT_MAX_MS);
    const context: WaitContext = { deadlineMs: now.monoMs + timeoutMs, isCancelled: () => this.#isClosed, caller };
    const { id, opCount, routingVersion } = frame;
    if (frame.acknowledge === true) this.#acknowledges = true;
    const state: FrameState = {
      id,
      opCount,
      routingVersion,
      context,
      startMs: now.monoMs,
      confirmed: undefined,
      partCount: 0,
    };
    const overQuota = quota?.refusal(frame.opCount, now.monoMs);
    if (overQuota !== undefined) {
      stats.overQuotaCount += frame.opCount;
      return this.#refuseAndCoolDown(state, overQuota);
    }
    const isBehind = isNewer(frame.heardVersion, node.routing.table?.version ?? NO_VERSION);
    const tableWait = isBehind ? waitForTable(frame.heardVersion, context) : undefined;
    if (tableWait === undefined && !frame.strict && !isStrict) return this.#serve(frame, state, now, 0);
    if (!this.#options.frames.tryAddPending(frame.opCount)) return this.#refuseAndCoolDown(state, tooManyPending());
    this.#beginPart(state);
    this.#heldCount += 1;
    if (this.#heldCount >= FRAMES_PENDING_MAX) this.#stream.pause();
    void this.#serveLater(frame, state, tableWait).catch((error: unknown) => this.refuse(error));
  }

  /** Answers what it can. Defers operations that must wait or that exceed the budget of this turn. */
  #serve(frame: OpsFrame, state: FrameState, now: Instant, from: number): void {
    const { confirmed } = state;
    const { frames, clock, workQueue, quota, node } = this.#options;
    const takenBefore = quota === undefined ? 0 : node.handedOutCount;
    const waiting = frames.serve(frame, { now, confirmed, origin: state.context, from });
    if (quota !== undefined) quota.chargeNumbers(node.handedOutCount - takenBefore + countOf(waiting));
    const { stoppedAt } = frames;
    if (frames.reply.answerCount > 0 || (from === 0 && this.#acknowledges)) this.#sendReply(state);
    if (waiting.length > 0) this.#wait(state, waiting);
    if (stoppedAt === frame.opCount) return;
    this.#beginPart(state);
    this.#isYielding = true;
    this.#stream.pause();
    const serveRest = (): void => {
      this.#isYielding = false;
      if (this.#isClosed) return;
      this.#serve(frame, state, clock.now(), stoppedAt);
      this.#endPart(state);
      this.#resume();
    };
    workQueue.enqueue(serveRest, FRAMES_FLOW);
  }

  /** Rejects a frame and pauses reading. Further frames then wait in the caller's connection at no cost to us. */
  #refuseAndCoolDown(state: FrameState, error: SeqError): void {
    this.#refuseAll(state, error);
    if (this.#cancelCooldown !== undefined) return;
    this.#stream.pause();
    const cooldownMs = COOLDOWN_MS * (1 + Math.floor(state.opCount / OPS_PER_COOLDOWN));
    const { clock, cooldownQueue, caller } = this.#options;
    const endCooldown = (): void => {
      this.#cancelCooldown = undefined;
      this.#resume();
    };
    this.#cancelCooldown = clock.after(cooldownMs, () => cooldownQueue.enqueue(endCooldown, caller));
  }

  #refuseAll(state: FrameState, error: SeqError): void {
    this.#options.frames.refuse(state, error);
    this.#sendReply(state);
  }

  /** Serves a frame after a newer table has arrived or ownership has been confirmed. */
  async #serveLater(frame: OpsFrame, state: FrameState, tableWait: Promise<void> | undefined): Promise<void> {
    const { frames, clock, workQueue, isStrict } = this.#options;
    let confirmed: Confirmed | SeqError | undefined;
    try {
      await tableWait;
      if (frame.strict || isStrict) confirmed = await this.#confirm(frame, state.context);
      // Many frames wake up together, so each continues in its own turn.
      await new Promise<void>((resolve) => workQueue.enqueue(resolve, FRAMES_FLOW));
    } finally {
      frames.removePending(frame.opCount);
    }
    if (this.#isClosed) return;
    this.#heldCount -= 1;
    if (confirmed instanceof SeqError) this.#refuseAll(state, confirmed);
    else {
      state.confirmed = confirmed;
      this.#serve(frame, state, clock.now(), 0);
    }
    this.#endPart(state);
    this.#resume();
  }

  async #confirm(frame: OpsFrame, context: WaitContext): Promise<Confirmed | SeqError> {
    const { node, frames } = this.#options;
    try {
      return await node.confirm(frames.sectionsOf(frame), context);
    } catch (error) {
      return refusalOf(error);
    }
  }

  #wait(state: FrameState, waiting: readonly WaitingOp[]): void {
    this.#beginPart(state);
    const { node, frames, stats, workQueue } = this.#options;
    const { context, confirmed } = state;
    stats.lateOpCount += waiting.length;
    const pending = new PendingOperations({
      node,
      workQueue,
      waiting,
      context,
      confirmed,
      flush: (settled) => {
        frames.reply.begin();
        for (const { index, outcome } of settled) frames.reply.add(index, outcome, node.table?.version);
        this.#sendReply(state);
      },
    });
    void pending
      .run()
      .finally(() => frames.removePending(roomOf(waiting)))
      .then(
        () => this.#endPart(state),
        (error: unknown) => this.refuse(error),
      );
  }

  #beginPart(state: FrameState): void {
    state.partCount += 1;
    this.#pending.set(state.id, state);
  }

  #endPart(state: FrameState): void {
    state.partCount -= 1;
    if (this.#isClosed || state.partCount > 0) return;
    this.#pending.delete(state.id);
    this.#endSpan(state.id);
    if (this.#isEnding && this.#pending.size === 0) this.#end();
  }

  /** Sends the answers built so far, with a routing update if the caller's table is stale. */
  #sendReply(state: FrameState): void {
    const { node, frames, stats, clock, routingUpdateFor } = this.#options;
    if (this.#isClosed) return;
    stats.answeredCount += frames.reply.answerCount;
    if (frames.reply.answerCount > 0) stats.replies.add(clock.nowMs() - state.startMs);
    const { id, opCount, routingVersion } = state;
    const route = routingUpdateFor(isNewer(this.#sentVersion, routingVersion) ? this.#sentVersion : routingVersion);
    if (route !== undefined && node.table !== undefined) this.#sentVersion = node.table.version;
    if (this.#stream.write(frames.reply.encode({ id, opCount, route }))) return;
    this.#isFull = true;
    this.#stream.pause();
  }

  #onDrain(): void {
    this.#isFull = false;
    this.#resume();
  }

  #resume(): void {
    if (this.#isClosed) return;
    if (
      !this.#isFull &&
      !this.#isYielding &&
      this.#cancelCooldown === undefined &&
      this.#heldCount < FRAMES_PENDING_MAX
    )
      this.#stream.resume();
  }

  #onEnd(): void {
    this.#isEnding = true;
    if (this.#pending.size === 0) this.#end();
  }

  #end(): void {
    this.#markClosed();
    this.#call.end();
  }

  #markClosed(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#cancelCooldown?.();
    for (const id of this.#spans.keys()) this.#endSpan(id);
    this.#options.stats.streamCount -= 1;
    this.#options.onClosed(this);
  }
}

/** Sums the numbers that waiting operations request. The quota is charged even if the wait later fails. */
function countOf(waiting: readonly WaitingOp[]): number {
  let count = 0;
  for (const { request } of waiting) count += costOf(request).numberCount;
  return count;
}
