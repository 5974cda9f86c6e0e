import type { SeqError } from '../../base/errors.js';
import type { Span } from '../../base/tracing.js';
import type { Uint64Parts } from '../../base/uint64.js';
import { KEY_BYTES_MAX } from '../../model/keys.js';
import { OP_KIND, type OpsReply, RESULT_KIND } from '../../rpc/codec/exchange.js';
import type { ColumnBuffer, TextColumnBuffer } from '../../rpc/codec/protobuf.js';
import { OPS_PER_FRAME_MAX, RESERVATION_ID_BYTES_MAX, TEXT_BYTES_PER_FRAME_MAX } from '../../rpc/limits.js';
import { protocolError } from '../errors.js';

const TWO_32 = 2 ** 32;
const WORDS_PER_OP = 5;
/** The initial capacity of a frame, in operations. */
const INITIAL_CAPACITY = 16;
/** A frame with more bytes of keys and reservation ids is full, because the next operation might not fit. */
const TEXT_BYTES_FULL = TEXT_BYTES_PER_FRAME_MAX - KEY_BYTES_MAX - RESERVATION_ID_BYTES_MAX;

/** What distinguishes a reserve, settle or stable from a plain operation. */
export interface Intent {
  /** A value of OP_KIND. */
  readonly kind: number;
  /** The reservation's id, or '' for none. */
  readonly id: string;
  /** Whether the owner may know the id already, and so may answer with a number from the past. */
  readonly mayBeKnown: boolean;
}

/** What the answer to a reserve, settle or stable carries besides its number. */
export interface AnswerDetail {
  /** A value of RESULT_KIND other than `plain`. */
  readonly kind: number;
  readonly durationMs: number;
  readonly stable: bigint;
}

/**
 * One or more operations for the same AllocSvr, addressed by index. Each is answered or fails exactly once, in any
 * order. None of the methods throws.
 */
export interface Ops {
  readonly size: number;
  /** The floor that the caller passed, if any. Only a single operation can have one. */
  readonly floor?: Uint64Parts | undefined;
  /** The span of the attempt, if its call is traced. */
  readonly span?: Span | undefined;
  /** Only a single operation can have an intent. */
  readonly intent?: Intent | undefined;
  /** Required on a stream for keys. There uidLow() is the key's slot and uidHigh() is RoutingCache.keySlotsVersion. */
  key?(index: number): string | undefined;
  uidLow(index: number): number;
  uidHigh(index: number): number;
  /** How many consecutive numbers to allocate; 0 reads the last allocated number. */
  count(index: number): number;
  /** The deadline on the monotonic clock, or Infinity if a CallScope enforces it. */
  readonly deadlineMs: number;
  /** Whether the caller has stopped waiting, so that unsent operations can be skipped. */
  readonly isDone: boolean;
  /** Called when the operations starting at `from` are sent. Their outcome is unknown until an answer arrives. */
  sent(from: number): void;
  /** Delivers the first number as 32-bit halves. For count 0 it is the last number, or a bound unless `isExact`. */
  answered(index: number, low: number, high: number, isExact: boolean, detail?: AnswerDetail): void;
  failed(index: number, error: SeqError): void;
}

/** The recipient of an operation's answer. */
type Waiter = Pick<Ops, 'deadlineMs' | 'intent' | 'key' | 'answered' | 'failed'>;
/** Replaces a waiter that timed out, so that the late answer is still validated and recorded. */
const EXPIRED_WAITER: Waiter = { deadlineMs: Number.POSITIVE_INFINITY, answered: () => undefined, failed: () => undefined };

/** Interprets the answers and errors in a reply. */
export interface AnswerValidator {
  /** Records a valid answer and returns `undefined`, or returns the reason for rejecting it. */
  validate(answer: Answer): SeqError | undefined;
  /** Converts the error of one operation into the error for its caller. */
  refusal(error: OpsReply['errors'][number]['error']): SeqError;
}

/** An operation and its answer. One instance is reused to avoid allocations. */
export interface Answer {
  uidLow: number;
  uidHigh: number;
  floorLow: number;
  floorHigh: number;
  count: number;
  low: number;
  high: number;
  lastLow: number;
  lastHigh: number;
  epoch: number;
  isExact: boolean;
  /** OrderChecker.returnCount at the time the frame was sent. */
  returnedBefore: number;
  /** `undefined` for a uid. */
  key?: string | undefined;
  /** `undefined` for a plain answer, which is all that a server of release 0.1.0 gives. */
  detail?: AnswerDetail | undefined;
  /** Whether the number may be that of an earlier reservation, which neither floors nor order apply to. */
  mayBeOld?: boolean;
}

const ANSWER: Answer = {
  uidLow: 0,
  uidHigh: 0,
  floorLow: 0,
  floorHigh: 0,
  count: 0,
  low: 0,
  high: 0,
  lastLow: 0,
  lastHigh: 0,
  epoch: 0,
  isExact: true,
  returnedBefore: 0,
  key: undefined,
  detail: undefined,
  mayBeOld: false,
};

/** Looks up the highest number received for a uid. find() returns the offset that the other methods take. */
export interface Floors {
  find(uidLow: number, uidHigh: number): number;
  floorLow(at: number): number;
  floorHigh(at: number): number;
}

/** The column buffers from which a frame is encoded. */
interface Columns {
  readonly uids: ColumnBuffer;
  readonly counts: ColumnBuffer;
  /** The floors that are not 0. */
  readonly floors: ColumnBuffer;
  /** For each floor, the index of its operation. */
  readonly floorIndexes: ColumnBuffer;
  readonly keys: TextColumnBuffer;
  readonly kinds: ColumnBuffer;
  readonly reservationIds: TextColumnBuffer;
}

/** A frame in flight, with the request and the waiter of each operation. Reused once all are settled. */
export class SentFrame {
  /** A frame has uids or keys, never both. */
  readonly hasKeys: boolean;
  id = 0;
  sentAtMs = 0;
  /** The earliest deadline of any operation in the frame. */
  deadlineMs = 0;
  /** True until the first reply to this frame arrives. */
  awaitsFirstReply = true;
  opCount = 0;
  /** Whether any operation has a count other than 1. */
  hasCounts = false;
  /** Whether any operation has an intent. */
  hasIntents = false;
  /** Operations whose floor is not 0. */
  floorCount = 0;
  /** OrderChecker.returnCount at the time the frame was sent. */
  returnedBefore = 0;
  /** The span of the first traced attempt, whose trace context the frame carries. */
  span: Span | undefined;
  #pendingCount = 0;
  #textBytes = 0;
  /** An entry is `undefined` once its operation is settled. */
  readonly #waiters: (Waiter | undefined)[] = [];
  #waiterIndexes = new Uint32Array(INITIAL_CAPACITY);
  /** Five words per operation: uid low, uid high, floor low, floor high, count. */
  #words = new Uint32Array(INITIAL_CAPACITY * WORDS_PER_OP);

  constructor(hasKeys: boolean) {
    this.hasKeys = hasKeys;
  }

  begin(id: number, sentAtMs: number, deadlineMs: number): void {
    this.id = id;
    this.sentAtMs = sentAtMs;
    this.deadlineMs = deadlineMs;
    this.awaitsFirstReply = true;
    this.opCount = 0;
    this.hasCounts = false;
    this.hasIntents = false;
    this.#textBytes = 0;
    this.floorCount = 0;
    this.span = undefined;
    this.#pendingCount = 0;
  }

  get isDone(): boolean {
    return this.#pendingCount === 0;
  }

  /** Appends the operations [from, to) of `ops` to the frame and the columns. Returns the end of those that fitted. */
  add(ops: Ops, from: number, to: number, { watermarks, columns }: { readonly watermarks: Floors; readonly columns: Columns }): number {
    const end = this.hasKeys || this.hasIntents || ops.intent !== undefined ? this.#addTexts(ops, from, to, columns) : to;
    if (end === from) return end;
    const { uids, counts, floors, floorIndexes } = columns;
    if (this.opCount + end - from > this.#waiterIndexes.length) this.#grow();
    const words = this.#words;
    const callerFloor = ops.floor;
    for (let waiterIndex = from; waiterIndex < end; waiterIndex++) {
      const index = this.opCount++;
      const uidLow = ops.uidLow(waiterIndex);
      const uidHigh = ops.uidHigh(waiterIndex);
      const count = ops.count(waiterIndex);
      const known = watermarks.find(uidLow, uidHigh);
      let floorLow = watermarks.floorLow(known);
      let floorHigh = watermarks.floorHigh(known);
      if (callerFloor !== undefined && (callerFloor.high > floorHigh || (callerFloor.high === floorHigh && callerFloor.low > floorLow))) {
        floorLow = callerFloor.low;
        floorHigh = callerFloor.high;
      }
      this.#waiters[index] = ops;
      this.#waiterIndexes[index] = waiterIndex;
      const at = index * WORDS_PER_OP;
      words[at] = uidLow;
      words[at + 1] = uidHigh;
      words[at + 2] = floorLow;
      words[at + 3] = floorHigh;
      words[at + 4] = count;
      uids.put(index, uidLow, uidHigh);
      counts.put(index, count);
      if (count !== 1) this.hasCounts = true;
      if (floorLow === 0 && floorHigh === 0) continue;
      floors.put(this.floorCount, floorLow, floorHigh);
      floorIndexes.put(this.floorCount, index);
      this.floorCount += 1;
    }
    ops.sent(from);
    if (ops.span !== undefined) this.#attachSpan(ops.span);
    this.#pendingCount += end - from;
    if (ops.deadlineMs < this.deadlineMs) this.deadlineMs = ops.deadlineMs;
    return end;
  }

  /** Writes the keys and intents of the operations [from, to). Returns the end of those that fitted. */
  #addTexts(ops: Ops, from: number, to: number, { keys, kinds, reservationIds }: Columns): number {
    const { intent } = ops;
    if (intent !== undefined && !this.hasIntents) {
      this.hasIntents = true;
      for (let index = 0; index < this.opCount; index++) {
        kinds.put(index, OP_KIND.plain);
        reservationIds.put(index, '');
      }
    }
    let end = from;
    for (let index = this.opCount; end < to && this.#textBytes <= TEXT_BYTES_FULL; index++, end++) {
      if (this.hasKeys) keys.put(index, ops.key?.(end) ?? '');
      if (this.hasIntents) {
        kinds.put(index, intent?.kind ?? OP_KIND.plain);
        reservationIds.put(index, intent?.id ?? '');
      }
      this.#textBytes = (this.hasKeys ? keys.sizeBytes : 0) + (this.hasIntents ? reservationIds.sizeBytes : 0);
    }
    return end;
  }

  /** A frame carries only one trace context. Further attempts link to the first, which leads to the server's spans. */
  #attachSpan(span: Span): void {
    if (this.span === undefined) this.span = span;
    else if (this.span !== span) span.link(this.span);
  }

  /** Grows to the maximum frame size, which most clients never need. */
  #grow(): void {
    const indexes = new Uint32Array(OPS_PER_FRAME_MAX);
    const words = new Uint32Array(OPS_PER_FRAME_MAX * WORDS_PER_OP);
    indexes.set(this.#waiterIndexes);
    words.set(this.#words);
    this.#waiterIndexes = indexes;
    this.#words = words;
  }

  /** Settles the operations that a reply answers. Throws PROTOCOL at the first mismatch; earlier ones stay settled. */
  settle(reply: OpsReply, validator: AnswerValidator): void {
    this.awaitsFirstReply = false;
    const { opCount, places, seqs, epoch, epochs } = reply;
    if (places === undefined && opCount !== this.opCount) throw protocolError(`${opCount} answers for a frame of ${this.opCount}`);
    const errors = errorsOf(reply);
    const inexact = reply.inexact.length === 0 ? undefined : new Set(reply.inexact);
    ANSWER.returnedBefore = this.returnedBefore;
    ANSWER.key = undefined;
    ANSWER.detail = undefined;
    ANSWER.mayBeOld = false;
    for (let at = 0; at < opCount; at++) {
      const index = places === undefined ? at : places.low(at);
      const waiter = this.#waiters[index];
      if (index >= this.opCount || waiter === undefined)
        throw protocolError(`an unexpected answer at index ${index} of a frame of ${this.opCount} operations`);
      const waiterIndex = this.#waiterIndexes[index] ?? 0;
      const detail = errors?.get(index);
      // Decode the error BEFORE removing the waiter. If decoding throws, the stream must still be able to fail the
      // waiter.
      const refusal = detail === undefined ? undefined : validator.refusal(detail);
      this.#waiters[index] = undefined;
      this.#pendingCount -= 1;
      if (refusal !== undefined) {
        waiter.failed(waiterIndex, refusal);
        continue;
      }
      const answer = this.#read(index, seqs.low(at), seqs.high(at));
      answer.epoch = epochs === undefined ? epoch : epochs.high(at) * TWO_32 + epochs.low(at);
      answer.isExact = inexact === undefined || !inexact.has(index);
      if (this.hasKeys) answer.key = waiter.key?.(waiterIndex) ?? '';
      if (this.hasIntents) readDetail(answer, reply, at, waiter);
      const invalid = validator.validate(answer);
      if (invalid === undefined) waiter.answered(waiterIndex, answer.low, answer.high, answer.isExact, answer.detail);
      else waiter.failed(waiterIndex, invalid);
    }
  }

  /** Fails all unanswered operations. */
  fail(error: SeqError): void {
    for (let index = 0; index < this.opCount; index++) {
      const waiter = this.#waiters[index];
      if (waiter === undefined) continue;
      this.#waiters[index] = undefined;
      this.#pendingCount -= 1;
      waiter.failed(this.#waiterIndexes[index] ?? 0, error);
    }
  }

  /** Fails the operations past their deadline; their answers are still expected. `limitMs` is the frame's timeout. */
  expire(nowMs: number, error: SeqError, limitMs: number): void {
    let next = this.sentAtMs + limitMs;
    for (let index = 0; index < this.opCount; index++) {
      const waiter = this.#waiters[index];
      if (waiter === undefined) continue;
      if (waiter.deadlineMs <= nowMs) {
        this.#waiters[index] = { ...EXPIRED_WAITER, intent: waiter.intent };
        waiter.failed(this.#waiterIndexes[index] ?? 0, error);
      } else if (waiter.deadlineMs < next) next = waiter.deadlineMs;
    }
    this.deadlineMs = next;
  }

  #read(index: number, low: number, high: number): Answer {
    const words = this.#words;
    const at = index * WORDS_PER_OP;
    const count = words[at + 4] ?? 0;
    ANSWER.uidLow = words[at] ?? 0;
    ANSWER.uidHigh = words[at + 1] ?? 0;
    ANSWER.floorLow = words[at + 2] ?? 0;
    ANSWER.floorHigh = words[at + 3] ?? 0;
    ANSWER.count = count;
    ANSWER.low = low;
    ANSWER.high = high;
    const last = count > 1 ? low + count - 1 : low;
    ANSWER.lastLow = last >>> 0;
    ANSWER.lastHigh = last < TWO_32 ? high : high + 1;
    return ANSWER;
  }
}

function readDetail(answer: Answer, { details }: OpsReply, at: number, { intent }: Waiter): void {
  answer.detail = undefined;
  answer.mayBeOld = false;
  if (details === undefined || details.kinds.low(at) === RESULT_KIND.plain) return;
  const kind = details.kinds.low(at);
  answer.detail = { kind, durationMs: details.durationsMs.low(at), stable: kind === RESULT_KIND.stable ? details.stables.big(at) : 0n };
  answer.mayBeOld = intent?.mayBeKnown === true;
  // The latest number of a stable may be an upper bound without being listed as inexact.
  answer.isExact = false;
}

function errorsOf({ errors }: OpsReply): Map<number, OpsReply['errors'][number]['error']> | undefined {
  if (errors.length === 0) return undefined;
  return new Map(errors.map(({ place, error }) => [place, error]));
}
