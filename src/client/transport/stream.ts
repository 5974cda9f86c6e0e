import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { FairQueue } from '../../base/scheduler.js';
import type { Halves } from '../../base/uint64.js';
import type { UnderWay } from '../../base/under-way.js';
import type { Version } from '../../model/version.js';
import type { Channel, StreamError } from '../../rpc/client/channel.js';
import { encodeOpsFrame, exchangeMethod, type OpsClientStream, type OpsReply } from '../../rpc/codec/exchange.js';
import { ColumnRoom } from '../../rpc/codec/protobuf.js';
import { OPS_PER_FRAME_MAX } from '../../rpc/limits.js';
import { protocol } from '../errors.js';
import { ATTEMPT_MAX_MS } from '../retry.js';
import type { ClientMemory } from '../routing/watermarks.js';
import { departed } from './frame-trace.js';
import { type Judge, type Ops, SentFrame } from './frame.js';

/** How many frames may be on their way without any reply: enough that client and server are both busy. */
export const FRAMES_IN_FLIGHT = 2;
/** With so many operations a frame goes at once while there is room on the way; with fewer it waits for the end of the turn. */
export const OPS_TO_GO = 128;
/** Frames with operations that wait at the server, for a raise or for a section on the move; as many as the server takes. */
export const FRAMES_PENDING_MAX = 1_000;
/** What the server is told to wait at most, in ms: its own answer comes before this side gives up. */
const SERVER_PATIENCE_MS = 900;
const FRAME_ID_MAX = 2 ** 32 - 1;

/** Of all lanes: a frame is written and encoded in one go. */
const COLUMNS = {
  uids: new ColumnRoom({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
  counts: new ColumnRoom({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
  floors: new ColumnRoom({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
  floorPlaces: new ColumnRoom({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
};

/** What a lane asks about the table and what was seen. */
export interface Guide extends Judge {
  readonly memory: ClientMemory;
  versions(): { readonly routingVersion: Version; readonly heardVersion: Version };
  /** Keeps what a reply says of the route. */
  heard(reply: OpsReply): void;
  /** Numbers that the auditor has seen return. */
  returnCount(): number;
  /** The stream answered, or failed: `error` as it happened. Returns it as the callers see it. */
  outcome(error: SeqError): SeqError;
  answered(): void;
}

export interface LaneOptions {
  readonly channel: () => Pick<Channel, 'duplexStream' | 'errorOf' | 'unanswered'>;
  readonly clock: Clock;
  readonly guide: Guide;
  readonly strict: boolean;
}

/**
 * The operations of one client on their way to one AllocSvr: frames of one turn's calls on one stream, several on their way at once, the
 * rest in line. A stream that breaks, stalls or talks nonsense is given up with what is on it, which failed as one attempt; the next
 * frame opens another.
 */
export class Lane {
  readonly #options: LaneOptions;
  readonly #line = new Line();
  readonly #frames = new Map<number, SentFrame>();
  readonly #spare: SentFrame[] = [];
  /** One reply a turn: the callers that it frees send their next frame while the next reply is read, so client and server work in parallel. */
  readonly #replies: FairQueue;
  #stream: OpsClientStream | undefined;
  #lastId = 0;
  /** When the stream last brought something, in ms of the clock. */
  #heardAtMs = Number.NEGATIVE_INFINITY;
  /** Frames without any reply. */
  #unheardCount = 0;
  #isFull = false;
  #isFlushDue = false;
  #cancelTimer: (() => void) | undefined;
  #timerAtMs = Number.POSITIVE_INFINITY;
  /** Read once a turn. */
  #nowMs = Number.NaN;
  #isClosed = false;
  #isRetired = false;

  constructor(options: LaneOptions) {
    this.#options = options;
    this.#replies = new FairQueue(options.clock, { tasksPerTurn: 1 });
  }

  /** The time of this turn, in ms of the clock's monotonic axis: good for budgets. */
  turnMs(): number {
    if (Number.isNaN(this.#nowMs)) {
      this.#nowMs = this.#options.clock.nowMs();
      this.#dueFlush();
    }
    return this.#nowMs;
  }

  /** Operations are in line. */
  get isWaiting(): boolean {
    return this.#line.opCount > 0;
  }

  /** `unheardFrames` and `fullStreams` decide whether anything is sent at all. */
  get underWay(): UnderWay {
    return {
      opsInLine: this.#line.opCount,
      frames: this.#frames.size,
      unheardFrames: this.#unheardCount,
      fullStreams: Number(this.#isFull),
      unreadReplies: this.#replies.waitingCount,
    };
  }

  /** Never throws: what goes wrong is told to `ops`, and not before this turn is over. */
  send(ops: Ops): void {
    this.#line.push(ops);
    // Who comes with many at once fills a frame with others of the same turn, unless there is nothing to wait for.
    const isReady = ops.size === 1 ? this.#line.opCount >= OPS_TO_GO : this.#unheardCount === 0;
    if (!isReady || !this.#hasRoom()) return this.#dueFlush();
    this.#sendFrame(ops.size === 1 ? OPS_TO_GO : OPS_PER_FRAME_MAX);
  }

  /** Those that wait in line for nothing fail: `isStale` says why, or nothing. */
  dropStale(errorFor: (uidLow: number, uidHigh: number) => SeqError | undefined): void {
    this.#line.drop(errorFor);
  }

  /** Nobody will be sent here any more; what is on its way may still be answered. */
  retire(): void {
    this.#isRetired = true;
    if (this.#frames.size === 0 && !this.isWaiting) this.#letGo();
  }

  /** Ends everything: what is in line fails with the error for certain, and what is on the way may have been done. */
  close(error: SeqError): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.#giveUp(error.with({ definite: false }));
    this.#line.fail(error.with({ definite: true }));
  }

  #hasRoom(): boolean {
    return !this.#isFull && this.#unheardCount < FRAMES_IN_FLIGHT && this.#frames.size < FRAMES_PENDING_MAX;
  }

  #dueFlush(): void {
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    queueMicrotask(() => {
      this.#isFlushDue = false;
      this.#flush();
      this.#nowMs = Number.NaN;
    });
  }

  #flush(): void {
    while (this.#line.opCount > 0 && this.#hasRoom() && !this.#isClosed) this.#sendFrame(OPS_PER_FRAME_MAX);
    this.#watch(this.#line.deadlineMs);
  }

  #sendFrame(opCountMax: number): void {
    const { guide, strict } = this.#options;
    const nowMs = this.turnMs();
    const frame = this.#spare.pop() ?? new SentFrame();
    frame.begin(this.#nextId(), nowMs, nowMs + ATTEMPT_MAX_MS);
    frame.returnedBefore = guide.returnCount();
    const known = { memory: guide.memory, columns: COLUMNS };
    this.#line.take(opCountMax, (ops, from, end) => frame.add(ops, from, end, known));
    if (frame.opCount === 0) return void this.#spare.push(frame);
    const { uids, counts, floors, floorPlaces } = COLUMNS;
    const bytes = encodeOpsFrame({
      id: frame.id,
      ...guide.versions(),
      strict,
      timeoutMs: SERVER_PATIENCE_MS,
      opCount: frame.opCount,
      uids,
      counts: frame.hasCounts ? counts : undefined,
      floors: frame.floorCount === 0 ? undefined : { values: floors, places: floorPlaces, length: frame.floorCount },
      traceparent: departed(),
    });
    this.#frames.set(frame.id, frame);
    this.#unheardCount += 1;
    this.#watch(frame.deadlineMs);
    this.#stream ??= this.#open();
    this.#isFull = !this.#stream.write(bytes);
  }

  #nextId(): number {
    do this.#lastId = this.#lastId === FRAME_ID_MAX ? 1 : this.#lastId + 1;
    while (this.#frames.has(this.#lastId));
    return this.#lastId;
  }

  #open(): OpsClientStream {
    const channel = this.#options.channel();
    const stream = channel.duplexStream(exchangeMethod);
    const isInUse = (): boolean => this.#stream === stream;
    stream.on('data', (reply: OpsReply | SeqError) => {
      if (isInUse()) this.#replies.run(() => isInUse() && this.#take(reply));
    });
    stream.on('drain', () => {
      if (!isInUse()) return;
      this.#isFull = false;
      this.#flush();
    });
    stream.on('error', (error: StreamError) => {
      // A connection that is stuck is replaced there, so it hears of streams that were given up, too.
      const told = channel.errorOf(error);
      if (isInUse()) this.#fail(told);
    });
    stream.on('end', () => isInUse() && this.#fail(new SeqError('UNAVAILABLE', 'the server ended the stream', { definite: false })));
    return stream;
  }

  #take(reply: OpsReply | SeqError): void {
    if (reply instanceof SeqError) return this.#fail(reply);
    const frame = this.#frames.get(reply.id);
    if (frame === undefined) return this.#fail(protocol(`a reply to frame ${reply.id}, which was not sent`));
    const { guide, clock } = this.#options;
    this.#heardAtMs = clock.nowMs();
    guide.answered();
    guide.heard(reply);
    if (frame.isUnheard) this.#unheardCount -= 1;
    try {
      frame.take(reply, guide);
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      return this.#fail(error);
    }
    this.#retire(frame);
    if (this.isWaiting) this.#dueFlush();
    else if (this.#isRetired && this.#frames.size === 0) this.#letGo();
  }

  #retire(frame: SentFrame): void {
    if (!frame.isOver) return;
    this.#frames.delete(frame.id);
    if (this.#spare.length < FRAMES_IN_FLIGHT) this.#spare.push(frame);
  }

  #letGo(): void {
    this.#cancelTimer?.();
    this.#timerAtMs = Number.POSITIVE_INFINITY;
    const stream = this.#stream;
    this.#stream = undefined;
    stream?.cancel();
  }

  /** The stream is of no use any more. */
  #fail(error: SeqError): void {
    this.#giveUp(this.#options.guide.outcome(error));
    if (this.#line.opCount > 0) this.#dueFlush();
  }

  #giveUp(error: SeqError): void {
    const stream = this.#stream;
    this.#stream = undefined;
    this.#isFull = false;
    this.#unheardCount = 0;
    this.#replies.clear();
    const frames = [...this.#frames.values()];
    this.#frames.clear();
    stream?.cancel();
    for (const frame of frames) frame.fail(error);
  }

  /** One timer for all: it fires no later than the first deadline, and looks what is over. */
  #watch(atMs: number): void {
    if (atMs >= this.#timerAtMs || this.#isClosed) return;
    this.#cancelTimer?.();
    this.#timerAtMs = atMs;
    this.#cancelTimer = this.#options.clock.after(Math.max(0, atMs - this.#options.clock.nowMs()), () => {
      this.#timerAtMs = Number.POSITIVE_INFINITY;
      this.#expire(this.#options.clock.nowMs());
    });
  }

  #expire(nowMs: number): void {
    this.#line.expire(nowMs);
    const stalled = [...this.#frames.values()].find((frame) => frame.sentAtMs + ATTEMPT_MAX_MS <= nowMs);
    if (stalled !== undefined) {
      if (stalled.sentAtMs > this.#heardAtMs) this.#options.channel().unanswered(stalled.sentAtMs, stalled.sentAtMs + ATTEMPT_MAX_MS);
      return this.#fail(new SeqError('TIMEOUT', `no answer within ${ATTEMPT_MAX_MS} ms`, { definite: false }));
    }
    for (const frame of this.#frames.values()) {
      if (frame.deadlineMs <= nowMs)
        frame.expire(nowMs, new SeqError('TIMEOUT', 'no answer within the budget of the call', { definite: false }), ATTEMPT_MAX_MS);
      this.#watch(frame.deadlineMs);
    }
    this.#watch(this.#line.deadlineMs);
  }
}

/** Operations that wait for their frame, in the order of asking. Bounded by the calls that a client may have in flight. */
export class Line {
  #waiting: Ops[] = [];
  /** Those before it are gone. */
  #first = 0;
  /** Of the first one, how many operations are gone. */
  #gone = 0;
  #opCount = 0;

  get opCount(): number {
    return this.#opCount;
  }

  /** When the first one in line has waited long enough; Infinity: never. Those behind it came later. */
  get deadlineMs(): number {
    return this.#waiting[this.#first]?.deadlineMs ?? Number.POSITIVE_INFINITY;
  }

  push(ops: Ops): void {
    this.#waiting.push(ops);
    this.#opCount += ops.size;
  }

  /** Hands on up to `opCountMax` operations, as [from, end) of their owner; what nobody waits for is left out. */
  take(opCountMax: number, hand: (ops: Ops, from: number, end: number) => void): void {
    let left = opCountMax;
    while (left > 0) {
      const ops = this.#waiting[this.#first];
      if (ops === undefined) break;
      const end = Math.min(ops.size, this.#gone + left);
      this.#opCount -= end - this.#gone;
      if (!ops.isOver) {
        left -= end - this.#gone;
        hand(ops, this.#gone, end);
      }
      this.#gone = end;
      if (end === ops.size) this.#shift();
    }
  }

  /** Fails what `errorFor` has an error for; it was not sent. */
  drop(errorFor: (uidLow: number, uidHigh: number) => SeqError | undefined): void {
    const line = this.#empty();
    for (const { ops, from } of line) {
      const kept: number[] = [];
      for (let index = from; index < ops.size; index++) {
        const error = errorFor(ops.uidLow(index), ops.uidHigh(index));
        if (error === undefined) kept.push(index);
        else ops.failed(index, error);
      }
      if (kept.length > 0) this.push(kept.length === ops.size ? ops : new Some(ops, kept));
    }
  }

  /** Fails those whose time is over; they were not sent. */
  expire(nowMs: number): void {
    while (this.deadlineMs <= nowMs) {
      const ops = this.#waiting[this.#first];
      const from = this.#gone;
      if (ops === undefined) return;
      this.#opCount -= ops.size - from;
      this.#shift();
      failFrom(ops, from, new SeqError('TIMEOUT', 'the call waited in line for all of its budget', { definite: true }));
    }
  }

  fail(error: SeqError): void {
    for (const { ops, from } of this.#empty()) failFrom(ops, from, error);
  }

  #empty(): { readonly ops: Ops; readonly from: number }[] {
    const line = this.#waiting.slice(this.#first).map((ops, at) => ({ ops, from: at === 0 ? this.#gone : 0 }));
    this.#waiting = [];
    this.#first = 0;
    this.#gone = 0;
    this.#opCount = 0;
    return line;
  }

  #shift(): void {
    this.#gone = 0;
    this.#first += 1;
    // What is gone takes no more room than what waits.
    if (this.#first * 2 < this.#waiting.length) return;
    this.#waiting = this.#waiting.slice(this.#first);
    this.#first = 0;
  }
}

function failFrom(ops: Ops, from: number, error: SeqError): void {
  for (let index = from; index < ops.size; index++) ops.failed(index, error);
}

/** Some operations of others. */
class Some implements Ops {
  readonly #ops: Ops;
  readonly #indexes: readonly number[];

  constructor(ops: Ops, indexes: readonly number[]) {
    this.#ops = ops;
    this.#indexes = indexes;
  }

  get size(): number {
    return this.#indexes.length;
  }

  get floor(): Halves | undefined {
    return this.#ops.floor;
  }

  get deadlineMs(): number {
    return this.#ops.deadlineMs;
  }

  get isOver(): boolean {
    return this.#ops.isOver;
  }

  uidLow(index: number): number {
    return this.#ops.uidLow(this.#at(index));
  }

  uidHigh(index: number): number {
    return this.#ops.uidHigh(this.#at(index));
  }

  count(index: number): number {
    return this.#ops.count(this.#at(index));
  }

  sent(from: number): void {
    this.#ops.sent(this.#at(from));
  }

  answered(index: number, low: number, high: number, isExact: boolean): void {
    this.#ops.answered(this.#at(index), low, high, isExact);
  }

  failed(index: number, error: SeqError): void {
    this.#ops.failed(this.#at(index), error);
  }

  #at(index: number): number {
    return this.#indexes[index] ?? 0;
  }
}
