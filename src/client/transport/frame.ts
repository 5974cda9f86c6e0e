import type { SeqError } from '../../base/errors.ts';
import type { Span } from '../../base/tracing.ts';
import { highOf, isAbove, lowOf } from '../../base/uint64.ts';
import { KEY_BYTES_MAX } from '../../model/keys.ts';
import { RESERVATION_ID_BYTES_MAX } from '../../model/operation.ts';
import { noRecentError, type RecentRange } from '../../model/recent.ts';
import { OP_KIND, type OpsReply, recentAt, RESULT_KIND } from '../../rpc/codec/exchange.ts';
import type { ColumnBuffer, TextColumnBuffer } from '../../rpc/codec/protobuf.ts';
import { OPS_PER_FRAME_MAX, TEXT_BYTES_PER_FRAME_MAX } from '../../rpc/limits.ts';
import { protocolError } from '../errors.ts';
import type { CallTerms } from '../options.ts';

const TWO_32 = 2 ** 32;
/** The initial capacity of a frame, in operations. */
const INITIAL_CAPACITY = 16;
/** A frame with more bytes of keys and reservation ids is full, because the next operation might not fit. */
const TEXT_BYTES_FULL = TEXT_BYTES_PER_FRAME_MAX - KEY_BYTES_MAX - RESERVATION_ID_BYTES_MAX;
/** The size of an operation's `settleSeqs` and `cancels`. It counts as text, to keep the frame within its limit. */
const SETTLE_BYTES = 12;

/** What distinguishes a reserve, settle or stable from a plain operation. */
export interface Intent {
  /** A value of OP_KIND. */
  readonly kind: number;
  /** The reservation's id, or '' for none. */
  readonly id: string;
  /** Whether the owner may know the id already, and so may answer with a number from the past. */
  readonly mayBeKnown: boolean;
  /** For a settle, the number that the writer got, if any. */
  readonly seq?: bigint | undefined;
  /** Whether a settle says that no record was stored. */
  readonly cancel?: boolean | undefined;
}

/** What the answer to a reserve, settle or stable carries besides its number. */
export interface AnswerDetail {
  /** A value of RESULT_KIND other than `plain`. */
  readonly kind: number;
  readonly durationMs: number;
  readonly stable: bigint;
  /** 0 if the answer has none. */
  readonly token: bigint;
  readonly recent: readonly RecentRange[] | undefined;
}

/** An exact answer without details may omit these. The object is reused, so it must be read at once. */
export type AnswerExtras = Pick<AnswerFields, 'isExact' | 'detail'>;

/**
 * One or more operations for the same AllocSvr, addressed by index. Each is answered or fails exactly once, in any
 * order. None of the methods throws.
 */
export interface Ops {
  readonly size: number;
  readonly terms: Pick<CallTerms, 'timeoutMs' | 'floor' | 'span'>;
  /** Only a single operation can have an intent. */
  readonly intent?: Intent | undefined;
  /** Required on a stream for keys. */
  key?(index: number): string | undefined;
  /** Two 32-bit words identify a counter: the halves of a uid, or a key's slot and RoutingCache.keySlotsVersion. */
  idLow(index: number): number;
  idHigh(index: number): number;
  /** How many consecutive numbers to allocate; 0 reads the last allocated number. */
  count(index: number): number;
  /** The deadline on the monotonic clock. The stream sets it from `terms` in the turn that queues the operations. */
  deadlineMs: number;
  /** Set when the first operation is sent. Its outcome is unknown from then until an answer arrives. */
  isSent: boolean;
  /** Whether the caller has stopped waiting, so that unsent operations can be skipped. */
  readonly isDone: boolean;
  /** Delivers the first number as 32-bit halves. For count 0 it is the last number, or a bound unless it is exact. */
  answered(index: number, low: number, high: number, epoch: number, more?: AnswerExtras): void;
  failed(index: number, error: SeqError): void;
}

/** The recipient of an operation's answer. */
type FrameWaiter = Pick<Ops, 'deadlineMs' | 'intent' | 'key' | 'answered' | 'failed'>;
/** Replaces a waiter that timed out, so that the late answer is still validated and recorded. */
const EXPIRED_WAITER: FrameWaiter = {
  deadlineMs: Number.POSITIVE_INFINITY,
  answered: () => undefined,
  failed: () => undefined,
};

/** Interprets the answers and errors in a reply. */
export interface AnswerValidator {
  /** Records a valid answer and returns `undefined`, or returns the reason for rejecting it. */
  validate(answer: AnswerFields): SeqError | undefined;
  /** Does what validate() would do for each answer, if all are valid. Otherwise returns false and records no number. */
  acceptAll(answers: PlainAnswers): boolean;
  /** Converts the error of one operation into the error for its caller. */
  refusal(error: OpsReply['errors'][number]['error']): SeqError;
}

/** A frame whose operations each asked for one number and got it. Each array has two words per operation, low first. */
export interface PlainAnswers {
  readonly opCount: number;
  readonly hasKeys: boolean;
  readonly uids: Uint32Array;
  readonly floors: Uint32Array;
  readonly seqs: Uint32Array;
  readonly reply: OpsReply;
  readonly answerAt: (index: number) => AnswerFields;
}

/** An operation and its answer. One instance is reused to avoid allocations. */
export interface AnswerFields {
  idLow: number;
  idHigh: number;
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
  /** HighWatermarks.newEpochCount at the time the frame was sent. Absent for a unary call. */
  newEpochsBefore?: number;
  /** `undefined` for a uid. */
  key?: string | undefined;
  /** `undefined` for a plain answer. */
  detail?: AnswerDetail | undefined;
  /** Whether the number may be that of an earlier reservation, which neither floors nor order apply to. */
  mayBeOld?: boolean;
}

const ANSWER: AnswerFields = {
  idLow: 0,
  idHigh: 0,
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
  newEpochsBefore: 0,
  key: undefined,
  detail: undefined,
  mayBeOld: false,
};

/** Looks up the highest number received for a uid. find() returns the offset that the other methods take. */
export interface Floors {
  find(idLow: number, idHigh: number): number;
  floorLow(at: number): number;
  floorHigh(at: number): number;
}

/** The column buffers from which a frame is encoded. */
interface FrameColumns {
  readonly uids: ColumnBuffer;
  readonly counts: ColumnBuffer;
  /** The floors that are not 0. */
  readonly floors: ColumnBuffer;
  /** For each floor, the index of its operation. */
  readonly floorIndexes: ColumnBuffer;
  readonly keys: TextColumnBuffer;
  readonly kinds: ColumnBuffer;
  readonly reservationIds: TextColumnBuffer;
  readonly settleSeqs: ColumnBuffer;
  readonly cancels: ColumnBuffer;
}

/** What each operation of a frame asked for. A uid and a floor take two words each, the low one first. */
type RequestColumns = Readonly<Record<'waiterIndexes' | 'counts' | 'uids' | 'floors', Uint32Array>>;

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
  hasSettleSeqs = false;
  hasCancels = false;
  /** Operations whose floor is not 0. */
  floorCount = 0;
  /** OrderChecker.returnCount at the time the frame was sent. */
  returnedBefore = 0;
  /** HighWatermarks.newEpochCount at the time the frame was sent. */
  newEpochsBefore = 0;
  /** The span of the first traced attempt, whose trace context the frame carries. */
  span: Span | undefined;
  #pendingCount = 0;
  #textBytes = 0;
  /** An entry is `undefined` once its operation is settled. */
  #waiters: (FrameWaiter | undefined)[] = [];
  #requests = newRequests(INITIAL_CAPACITY);
  /** The numbers of the reply that is being settled, in two words each. */
  #seqs = new Uint32Array(2 * INITIAL_CAPACITY);

  constructor(hasKeys: boolean) {
    this.hasKeys = hasKeys;
  }

  begin({
    id,
    sentAtMs,
    deadlineMs,
    opCountMax,
  }: Readonly<Record<'id' | 'sentAtMs' | 'deadlineMs' | 'opCountMax', number>>): void {
    // Thousands of small frames may each have one operation that waits at the server, so a frame grows only as needed.
    if (opCountMax > this.#requests.counts.length)
      this.#requests = newRequests(Math.min(2 * opCountMax, OPS_PER_FRAME_MAX));
    // V8 would have to record each young waiter that is stored in an old array.
    // oxlint-disable-next-line unicorn/no-new-array -- Array.from() would cost more than the operations.
    this.#waiters = new Array<FrameWaiter | undefined>(opCountMax);
    this.id = id;
    this.sentAtMs = sentAtMs;
    this.deadlineMs = deadlineMs;
    this.awaitsFirstReply = true;
    this.opCount = 0;
    this.hasCounts = false;
    this.hasIntents = false;
    this.hasSettleSeqs = false;
    this.hasCancels = false;
    this.#textBytes = 0;
    this.floorCount = 0;
    this.span = undefined;
    this.#pendingCount = 0;
  }

  get isDone(): boolean {
    return this.#pendingCount === 0;
  }

  /** Appends the operations [from, to) of `ops`, and writes their texts. Returns the end of those that fitted. */
  add(ops: Ops, from: number, to: number, columns: FrameColumns): number {
    const end =
      this.hasKeys || this.hasIntents || ops.intent !== undefined ? this.#addTexts(ops, from, to, columns) : to;
    if (end === from) return end;
    const waiters = this.#waiters;
    const { waiterIndexes, counts, uids, floors } = this.#requests;
    const { floor, span } = ops.terms;
    const floorLow = floor === undefined ? 0 : lowOf(floor);
    const floorHigh = floor === undefined ? 0 : highOf(floor);
    for (let waiterIndex = from, index = this.opCount; waiterIndex < end; waiterIndex++, index++) {
      waiters[index] = ops;
      waiterIndexes[index] = waiterIndex;
      uids[2 * index] = ops.idLow(waiterIndex);
      uids[2 * index + 1] = ops.idHigh(waiterIndex);
      floors[2 * index] = floorLow;
      floors[2 * index + 1] = floorHigh;
      const count = ops.count(waiterIndex);
      counts[index] = count;
      if (count !== 1) this.hasCounts = true;
    }
    this.opCount += end - from;
    ops.isSent = true;
    if (span !== undefined) this.#attachSpan(span);
    this.#pendingCount += end - from;
    if (ops.deadlineMs < this.deadlineMs) this.deadlineMs = ops.deadlineMs;
    return end;
  }

  /** Raises the floors to the watermarks and writes the numeric columns. Call it after the last add(). */
  finish(watermarks: Floors, columns: FrameColumns): void {
    const { opCount } = this;
    const { counts, uids, floors } = this.#requests;
    for (let at = 0; at < 2 * opCount; at += 2) {
      const known = watermarks.find(uids[at] ?? 0, uids[at + 1] ?? 0);
      if (
        known >= 0 &&
        isAbove(watermarks.floorLow(known), watermarks.floorHigh(known), floors[at] ?? 0, floors[at + 1] ?? 0)
      ) {
        floors[at] = watermarks.floorLow(known);
        floors[at + 1] = watermarks.floorHigh(known);
      } else if (floors[at] === 0 && floors[at + 1] === 0) continue;
      columns.floors.put(this.floorCount, floors[at] ?? 0, floors[at + 1] ?? 0);
      columns.floorIndexes.put(this.floorCount++, at >> 1);
    }
    if (!this.hasKeys) for (let at = 0; at < 2 * opCount; at++) columns.uids.words[at] = uids[at] ?? 0;
    if (this.hasCounts) for (let at = 0; at < opCount; at++) columns.counts.words[at] = counts[at] ?? 0;
  }

  /** Writes the keys and intents of the operations [from, to). Returns the end of those that fitted. */
  #addTexts(ops: Ops, from: number, to: number, columns: FrameColumns): number {
    const { keys, reservationIds } = columns;
    const { intent } = ops;
    if (intent !== undefined && !this.hasIntents) {
      this.hasIntents = true;
      for (let index = 0; index < this.opCount; index++) this.#putIntent(index, undefined, columns);
    }
    let end = from;
    for (
      let index = this.opCount;
      end < to && this.#textBytes + (this.hasIntents ? index * SETTLE_BYTES : 0) <= TEXT_BYTES_FULL;
      index++, end++
    ) {
      if (this.hasKeys) keys.put(index, ops.key?.(end) ?? '');
      if (this.hasIntents) this.#putIntent(index, intent, columns);
      this.#textBytes = (this.hasKeys ? keys.sizeBytes : 0) + (this.hasIntents ? reservationIds.sizeBytes : 0);
    }
    return end;
  }

  #putIntent(
    index: number,
    intent: Intent | undefined,
    { kinds, reservationIds, settleSeqs, cancels }: FrameColumns,
  ): void {
    const seq = intent?.seq;
    const cancel = intent?.cancel === true;
    kinds.put(index, intent?.kind ?? OP_KIND.plain);
    reservationIds.put(index, intent?.id ?? '');
    settleSeqs.put(index, seq === undefined ? 0 : lowOf(seq), seq === undefined ? 0 : highOf(seq));
    cancels.put(index, Number(cancel));
    this.hasSettleSeqs ||= seq !== undefined;
    this.hasCancels ||= cancel;
  }

  /** A frame carries only one trace context. Further attempts link to the first, which leads to the server's spans. */
  #attachSpan(span: Span): void {
    if (this.span === undefined) this.span = span;
    else if (this.span !== span) span.link(this.span);
  }

  /** Settles the operations that a reply answers. Throws PROTOCOL at the first mismatch; earlier ones stay settled. */
  settle(reply: OpsReply, validator: AnswerValidator): void {
    const { opCount, places } = reply;
    const isAcknowledgement = opCount === 0 && this.awaitsFirstReply;
    this.awaitsFirstReply = false;
    if (isAcknowledgement) return;
    if (opCount === 0) throw protocolError('an empty reply to a frame that already had a reply');
    if (places === undefined && opCount !== this.opCount)
      throw protocolError(`${opCount} answers for a frame of ${this.opCount}`);
    if (2 * opCount > this.#seqs.length) this.#seqs = new Uint32Array(4 * opCount);
    reply.seqs.copyTo(this.#seqs);
    ANSWER.returnedBefore = this.returnedBefore;
    ANSWER.newEpochsBefore = this.newEpochsBefore;
    ANSWER.key = undefined;
    ANSWER.detail = undefined;
    ANSWER.mayBeOld = false;
    const isWhole = places === undefined && this.#pendingCount === opCount;
    const isPlain =
      isWhole && !this.hasCounts && !this.hasIntents && reply.errors.length === 0 && reply.inexact.length === 0;
    if (isPlain && validator.acceptAll(this.#plainAnswersOf(reply))) this.#answerAll(reply);
    else this.#settleEach(reply, validator);
  }

  #plainAnswersOf(reply: OpsReply): PlainAnswers {
    const { uids, floors } = this.#requests;
    return {
      opCount: this.opCount,
      hasKeys: this.hasKeys,
      uids,
      floors,
      seqs: this.#seqs,
      reply,
      answerAt: (index) => this.#read(reply, index, index),
    };
  }

  #answerAll(reply: OpsReply): void {
    const { opCount } = this;
    const waiters = this.#waiters;
    const { waiterIndexes } = this.#requests;
    const seqs = this.#seqs;
    this.#waiters = [];
    this.#pendingCount = 0;
    for (let index = 0; index < opCount; index++) {
      const epoch = epochAt(reply, index);
      waiters[index]?.answered(waiterIndexes[index] ?? 0, seqs[2 * index] ?? 0, seqs[2 * index + 1] ?? 0, epoch);
    }
  }

  #settleEach(reply: OpsReply, validator: AnswerValidator): void {
    const { opCount, places } = reply;
    // Decode the errors BEFORE removing a waiter. If decoding throws, the stream must still be able to fail it.
    const refusals = refusalsOf(reply, validator);
    const inexact = reply.inexact.length === 0 ? undefined : new Set(reply.inexact);
    for (let at = 0; at < opCount; at++) {
      const index = places === undefined ? at : places.low(at);
      const waiter = this.#waiters[index];
      if (index >= this.opCount || waiter === undefined)
        throw protocolError(`an unexpected answer at index ${index} of a frame of ${this.opCount} operations`);
      const waiterIndex = this.#requests.waiterIndexes[index] ?? 0;
      const refusal = refusals?.get(index);
      const answer = this.#read(reply, at, index);
      this.#waiters[index] = undefined;
      this.#pendingCount -= 1;
      if (refusal !== undefined) {
        waiter.failed(waiterIndex, refusal);
        continue;
      }
      answer.isExact = inexact === undefined || !inexact.has(index);
      if (this.hasIntents) readDetail(answer, reply, at, waiter);
      const invalid = missingDetailError(answer, waiter) ?? validator.validate(answer);
      if (invalid === undefined) waiter.answered(waiterIndex, answer.low, answer.high, answer.epoch, answer);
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
      waiter.failed(this.#requests.waiterIndexes[index] ?? 0, error);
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
        waiter.failed(this.#requests.waiterIndexes[index] ?? 0, error);
      } else if (waiter.deadlineMs < next) next = waiter.deadlineMs;
    }
    this.deadlineMs = next;
  }

  /** Pairs the answer at the position `at` of a reply with the unsettled operation `index`. */
  #read(reply: OpsReply, at: number, index: number): AnswerFields {
    const { waiterIndexes, counts, uids, floors } = this.#requests;
    const count = counts[index] ?? 0;
    const low = this.#seqs[2 * at] ?? 0;
    const high = this.#seqs[2 * at + 1] ?? 0;
    if (this.hasKeys) ANSWER.key = this.#waiters[index]?.key?.(waiterIndexes[index] ?? 0) ?? '';
    ANSWER.epoch = epochAt(reply, at);
    ANSWER.idLow = uids[2 * index] ?? 0;
    ANSWER.idHigh = uids[2 * index + 1] ?? 0;
    ANSWER.floorLow = floors[2 * index] ?? 0;
    ANSWER.floorHigh = floors[2 * index + 1] ?? 0;
    ANSWER.count = count;
    ANSWER.low = low;
    ANSWER.high = high;
    const last = count > 1 ? low + count - 1 : low;
    ANSWER.lastLow = last >>> 0;
    ANSWER.lastHigh = last < TWO_32 ? high : high + 1;
    return ANSWER;
  }
}

/** Returns the epoch of the answer at the position `at`. */
export function epochAt({ epoch, epochs }: OpsReply, at: number): number {
  return epochs === undefined ? epoch : epochs.high(at) * TWO_32 + epochs.low(at);
}

function newRequests(capacity: number): RequestColumns {
  const words = (perOperation: number): Uint32Array => new Uint32Array(perOperation * capacity);
  return { waiterIndexes: words(1), counts: words(1), uids: words(2), floors: words(2) };
}

function readDetail(answer: AnswerFields, { details }: OpsReply, at: number, { intent }: FrameWaiter): void {
  answer.detail = undefined;
  answer.mayBeOld = false;
  if (details === undefined || details.kinds.low(at) === RESULT_KIND.plain) return;
  const kind = details.kinds.low(at);
  const stable = kind === RESULT_KIND.stable ? details.stables.big(at) : 0n;
  const token = details.tokens?.big(at) ?? 0n;
  answer.detail = { kind, durationMs: details.durationsMs.low(at), stable, token, recent: recentAt(details, at) };
  answer.mayBeOld = intent?.mayBeKnown === true;
  // The latest number of a stable may be an upper bound without being listed as inexact.
  answer.isExact = false;
}

/** A plain number in place of a reservation or a stable number would let readers miss records, as would no ranges. */
function missingDetailError({ detail }: AnswerFields, { intent }: FrameWaiter): SeqError | undefined {
  if (intent === undefined || intent.kind === OP_KIND.settle) return undefined;
  if (detail === undefined) return protocolError('a plain number in reply to a reserve or a stable');
  return intent.kind === OP_KIND.stable && detail.recent === undefined ? noRecentError() : undefined;
}

/** Returns the errors by operation. Equal refusals share one, because an error costs far more than an operation. */
function refusalsOf({ errors }: OpsReply, validator: AnswerValidator): Map<number, SeqError | undefined> | undefined {
  if (errors.length === 0) return undefined;
  const details = [...new Set(errors.map(({ error }) => error))];
  const refusals = new Map(details.map((detail) => [detail, validator.refusal(detail)]));
  return new Map(errors.map(({ place, error }) => [place, refusals.get(error)]));
}
