import type { Clock, Instant } from '../../base/clock.js';
import { type ErrorCode, SeqError } from '../../base/errors.js';
import type { DurationCounts } from '../../base/histogram.js';
import type { FairQueue } from '../../base/scheduler.js';
import { type Span, Tracing } from '../../base/tracing.js';
import type { UnderWay } from '../../base/under-way.js';
import { isNewer, NO_VERSION, type Version } from '../../model/version.js';
import type { OpsFrame, OpsServerStream } from '../../rpc/codec/exchange.js';
import { OPS_TIMEOUT_DEFAULT_MS, OPS_TIMEOUT_MAX_MS } from '../../rpc/limits.js';
import type { Handlers } from '../../rpc/server/server.js';
import type { AllocNode } from '../node.js';
import type { Confirmed, Patience } from '../types.js';
import { type FrameServer, routeFor, tooManyWait, type WaitingOp } from './frame.js';
import type { Quota } from './limits.js';
import { LateAnswers } from './pending-operations.js';

/** Frames of one stream that are not answered whole; with so many nothing more is read of it. */
export const FRAMES_PENDING_MAX = 64;

/** What has been served on Exchange streams, since the process started. */
export interface ExchangeFigures {
  streamCount: number;
  frameCount: number;
  opCount: number;
  /** Operations that could not be answered at once. */
  lateOpCount: number;
  /** Operations that have an answer, and those of them whose answer is an error, by code. */
  answeredCount: number;
  readonly failedCounts: Readonly<Record<ErrorCode, number>>;
  /** From a frame to each of its replies; most have one. */
  readonly replies: DurationCounts;
  /** Operations that were refused because their caller had used up what it may take, unary calls included. */
  overQuotaCount: number;
}

export interface ExchangeOptions {
  readonly node: AllocNode;
  readonly frames: FrameServer;
  /** Of all streams. */
  readonly turns: FairQueue;
  /** The same: frames that came when their turn was long enough. */
  readonly pace: FairQueue;
  /** The same: those whose rest is over, one in a turn, for thousands may have been told to rest in the same moment. */
  readonly rests: FairQueue;
  /** Who sends: all streams of one caller have one share of the time. */
  readonly caller: string;
  readonly clock: Clock;
  readonly handlers: Handlers;
  readonly figures: ExchangeFigures;
  /** Every frame is STRICT, whatever it says itself. */
  readonly isStrict: boolean;
  /** What its caller may take; undefined: as much as it likes. */
  readonly quota: Quota | undefined;
  /** Waits for a table that the caller has heard of; undefined: there is nothing to wait for. */
  readonly whenHeard: (frame: OpsFrame, patience: Patience) => Promise<void> | undefined;
  readonly onOver: (exchange: Exchange) => void;
}

/**
 * A caller who was told to come back later, for its quota or because too many wait, is not read on before this time, in ms; for so many operations of
 * the refused frame as long again, for a large one costs more to read and to refuse.
 */
export const REFUSED_REST_MS = 50;
const REFUSED_OPS_PER_REST = 256;

/** A frame on its way. */
interface Course {
  readonly frame: OpsFrame;
  readonly patience: Patience;
  readonly startMs: number;
  /** Of a STRICT frame. */
  confirmed: Confirmed | undefined;
  /** How much of it goes on after the turn in which it came. */
  partCount: number;
}

/**
 * One stream of frames. What can be answered at once is, before the next frame is looked at; a caller that does not read its replies,
 * or has too many frames under way, is not read either, so that it holds no more memory than that.
 */
export class Exchange {
  readonly #options: ExchangeOptions;
  readonly #stream: OpsServerStream;
  /** By their ids, the frames that are not answered whole. */
  readonly #pending = new Map<number, Course>();
  /** Of the newest table that this stream has brought: it comes once, whatever the frames say that were sent before it arrived. */
  #toldVersion: Version = NO_VERSION;
  /** By their ids, of those frames that belong to a sampled trace. */
  readonly #spans = new Map<number, Span>();
  #isOver = false;
  #isEnding = false;
  /** What was written was not taken yet. */
  #isFull = false;
  /** A frame that takes long goes on in the next turn. */
  #isResting = false;
  /** While its caller is to come back later: ends the wait until it is read on. */
  #endRest: (() => void) | undefined;

  constructor(stream: OpsServerStream, options: ExchangeOptions) {
    this.#stream = stream;
    this.#options = options;
    options.figures.streamCount += 1;
    const tracing = Tracing.find();
    stream.on('data', (frame: OpsFrame | SeqError) => (tracing === undefined ? this.#onFrame(frame) : this.#onFrameOf(frame, tracing)));
    stream.on('drain', () => this.#onDrain());
    stream.on('end', () => this.#onEnd());
    stream.on('cancelled', () => this.#over());
    stream.on('close', () => this.#over());
  }

  /** Nothing is read while one of the others is not 0, or too many frames wait. */
  get underWay(): UnderWay {
    const restCount = Number(this.#isResting) + Number(this.#endRest !== undefined);
    return { frames: this.#pending.size, restingStreams: restCount, fullStreams: Number(this.#isFull), spans: this.#spans.size };
  }

  /** Ends it with a status that says why. */
  refuse(error: SeqError): void {
    if (this.#isOver) return;
    this.#over();
    this.#options.handlers.refuse(this.#stream, error);
  }

  /** Somebody wants spans: a frame that brings the context of a sampled trace is served as a span of it, until its last operation is answered. */
  #onFrameOf(frame: OpsFrame | SeqError, tracing: Tracing): void {
    if (frame instanceof SeqError || frame.traceparent === '') return this.#onFrame(frame);
    const span = tracing.served('seqsvr.v1.SeqService/Exchange', frame.traceparent, { 'seqsvr.operation_count': frame.opCount });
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
    if (this.#isOver) return;
    if (frame instanceof SeqError) return this.refuse(frame);
    const { clock, pace, caller } = this.#options;
    const now = clock.now();
    if (pace.tryStart(now.monoMs)) return this.#take(frame, now);
    this.#isResting = true;
    this.#stream.pause();
    pace.enqueue(() => {
      this.#isResting = false;
      if (this.#isOver) return;
      this.#take(frame, clock.now());
      this.#resume();
    }, caller);
  }

  #take(frame: OpsFrame, now: Instant): void {
    if (this.#pending.has(frame.id)) return this.refuse(new SeqError('INVALID_ARGUMENT', `frame ${frame.id} is not answered yet, and came again`));
    const { figures, whenHeard, isStrict, quota } = this.#options;
    figures.frameCount += 1;
    figures.opCount += frame.opCount;
    const timeoutMs = frame.timeoutMs === 0 ? OPS_TIMEOUT_DEFAULT_MS : Math.min(frame.timeoutMs, OPS_TIMEOUT_MAX_MS);
    const patience: Patience = { deadlineMs: now.monoMs + timeoutMs, isCancelled: () => this.#isOver };
    const course: Course = { frame, patience, startMs: now.monoMs, confirmed: undefined, partCount: 0 };
    const overQuota = quota?.refusal(frame.opCount, now.monoMs);
    if (overQuota !== undefined) {
      figures.overQuotaCount += frame.opCount;
      return this.#refuseForNow(course, overQuota);
    }
    const heard = whenHeard(frame, patience);
    if (heard === undefined && !frame.strict && !isStrict) return this.#serve(course, now, 0);
    if (!this.#options.frames.entered(frame.opCount)) return this.#refuseForNow(course, tooManyWait());
    this.#begin(course);
    void this.#serveLater(course, heard).catch((error: unknown) => this.#fail(error));
  }

  /** Answers what it can and leaves the rest for later: what must wait, and what would take too long for one turn. */
  #serve(course: Course, now: Instant, from: number): void {
    const { frame, confirmed } = course;
    const { frames, clock, turns, quota, node } = this.#options;
    const takenBefore = quota === undefined ? 0 : node.handedOutCount;
    const waiting = frames.serve(frame, { now, confirmed, from });
    if (quota !== undefined) quota.took(node.handedOutCount - takenBefore + countOf(waiting));
    const { stoppedAt } = frames;
    this.#reply(course);
    if (waiting.length > 0) this.#wait(course, waiting);
    if (stoppedAt === frame.opCount) return;
    this.#begin(course);
    this.#isResting = true;
    this.#stream.pause();
    turns.enqueue(() => {
      this.#isResting = false;
      if (this.#isOver) return;
      this.#serve(course, clock.now(), stoppedAt);
      this.#done(course);
      // It may wait for long yet, and others need not.
      this.#resume();
    });
  }

  /** What it sends next waits in its own connection, and costs nothing here. */
  #refuseForNow(course: Course, error: SeqError): void {
    this.#refuseAll(course, error);
    if (this.#endRest !== undefined) return;
    this.#stream.pause();
    const restMs = REFUSED_REST_MS * (1 + Math.floor(course.frame.opCount / REFUSED_OPS_PER_REST));
    const { clock, rests, caller } = this.#options;
    const goOn = (): void => {
      this.#endRest = undefined;
      if (!this.#isOver) this.#resume();
    };
    this.#endRest = clock.after(restMs, () => rests.enqueue(goOn, caller));
  }

  #refuseAll(course: Course, error: SeqError): void {
    this.#options.frames.refuse(course.frame, error);
    this.#reply(course);
  }

  /** After a table that is on its way, or after ownership was confirmed. */
  async #serveLater(course: Course, heard: Promise<void> | undefined): Promise<void> {
    const { frames, clock, turns, isStrict } = this.#options;
    const { frame, patience } = course;
    let confirmed: Confirmed | SeqError | undefined;
    try {
      await heard;
      if (frame.strict || isStrict) confirmed = await this.#confirm(frame, patience);
      // What it waited for came for many frames at once.
      await turns.yield();
    } finally {
      frames.left(frame.opCount);
    }
    if (this.#isOver) return;
    if (confirmed instanceof SeqError) this.#refuseAll(course, confirmed);
    else {
      course.confirmed = confirmed;
      this.#serve(course, clock.now(), 0);
    }
    this.#done(course);
  }

  async #confirm(frame: OpsFrame, patience: Patience): Promise<Confirmed | SeqError> {
    const { node, frames } = this.#options;
    try {
      return await node.confirm(frames.sectionsOf(frame), patience);
    } catch (error) {
      if (SeqError.is(error)) return error;
      throw error;
    }
  }

  #wait(course: Course, waiting: readonly WaitingOp[]): void {
    this.#begin(course);
    const { node, frames, figures, turns } = this.#options;
    const { patience, confirmed } = course;
    figures.lateOpCount += waiting.length;
    const late = new LateAnswers({
      node,
      turns,
      waiting,
      patience,
      confirmed,
      flush: (write) => {
        frames.draft.begin();
        write(frames.draft);
        this.#reply(course);
      },
    });
    void late
      .run()
      .finally(() => frames.left(waiting.length))
      .then(
        () => this.#done(course),
        (error: unknown) => this.#fail(error),
      );
  }

  #begin(course: Course): void {
    course.partCount += 1;
    this.#pending.set(course.frame.id, course);
    if (this.#pending.size >= FRAMES_PENDING_MAX) this.#stream.pause();
  }

  #done(course: Course): void {
    course.partCount -= 1;
    if (this.#isOver || course.partCount > 0) return;
    this.#pending.delete(course.frame.id);
    this.#endSpan(course.frame.id);
    if (this.#isEnding && this.#pending.size === 0) return this.#end();
    this.#resume();
  }

  /** Writes what the draft has, if it has anything. A table that the caller does not have rides on it. */
  #reply(course: Course): void {
    const { node, frames, figures, clock } = this.#options;
    if (this.#isOver || frames.draft.answerCount === 0) return;
    figures.answeredCount += frames.draft.answerCount;
    figures.replies.add(clock.nowMs() - course.startMs);
    const { id, opCount, routingVersion } = course.frame;
    const route = routeFor(node, isNewer(this.#toldVersion, routingVersion) ? this.#toldVersion : routingVersion);
    if (route !== undefined && node.table !== undefined) this.#toldVersion = node.table.version;
    if (this.#stream.write(frames.draft.encode({ id, opCount, route }))) return;
    this.#isFull = true;
    this.#stream.pause();
  }

  #onDrain(): void {
    this.#isFull = false;
    this.#resume();
  }

  #resume(): void {
    if (!this.#isFull && !this.#isResting && this.#endRest === undefined && this.#pending.size < FRAMES_PENDING_MAX) this.#stream.resume();
  }

  #onEnd(): void {
    this.#isEnding = true;
    if (this.#pending.size === 0) this.#end();
  }

  #end(): void {
    this.#over();
    this.#stream.end();
  }

  /** A bug: the caller learns only that. */
  #fail(error: unknown): void {
    if (this.#isOver) return;
    this.#over();
    this.#options.handlers.refuse(this.#stream, error);
  }

  #over(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#endRest?.();
    for (const id of this.#spans.keys()) this.#endSpan(id);
    this.#options.figures.streamCount -= 1;
    this.#options.onOver(this);
  }
}

/** Numbers that will be handed out, unless their wait ends in an error: what is asked for counts. */
function countOf(waiting: readonly WaitingOp[]): number {
  let count = 0;
  for (const { ask } of waiting) count += ask.count;
  return count;
}
