import { optional } from '../../base/errors.js';
import { stableAfterMsOf, type WriteTerms } from '../../model/stable.js';
import { OP_KIND, RESULT_KIND } from '../../rpc/codec/exchange.js';
import type { CallMethod } from '../metrics.js';
import type { AnswerDetail, Intent } from './frame.js';

export interface SeqRange {
  /** The first allocated number. */
  readonly first: bigint;
  /** The last allocated number, inclusive. */
  readonly last: bigint;
}

export interface CurrentSeq {
  /** The last allocated number, or 0n if there is none. */
  readonly seq: bigint;
  /** False if `seq` is only an upper bound: for a key, or if nothing was allocated since the section changed owner. */
  readonly exact: boolean;
}

/** What the owner of a counter knows about the records that may still appear. */
export interface Stability {
  /** No record at or below this number can still appear. Absent if the owner does not know yet. */
  readonly stable?: bigint;
  /** No higher number has been allocated. It may be an upper bound that no record has. */
  readonly latest: bigint;
  /** `latest` is stable this long after the answer arrived, whatever happens to the owner. Includes clock drift. */
  readonly latestStableInMs: number;
  /** An opaque value that changes with every settle of the counter, and with its owner. Absent before release 0.3.0. */
  readonly token?: bigint;
}

/**
 * - `inTime`: every reader will see the record.
 * - `late`: readers may have passed the number, or it was cancelled. Store the record again under a new reservation.
 * - `unknown`: the owner does not know the id. The record was in time if it was committed within `lastsMs`.
 */
export type SettleOutcome = 'inTime' | 'late' | 'unknown';

/** The answer to a reserve. */
export interface Grant {
  readonly seq: bigint;
  /** `undefined` if the number is not reserved, because the server does not know reservations. */
  readonly reservedMs: number | undefined;
}

/** How an operation on one counter is written in a frame, and how its answer is read. */
export interface FrameOp<Value> {
  /** The name of the call in metrics and traces. */
  readonly method: CallMethod;
  /** How many consecutive numbers to allocate; 0 allocates none. */
  readonly count: number;
  readonly intent: Intent | undefined;
  /** Builds the result from a validated answer. Never throws. */
  readonly read: (this: FrameOp<Value>, seq: bigint, isExact: boolean, detail: AnswerDetail | undefined) => Value;
}

export const NEXT: FrameOp<bigint> = { method: 'next', count: 1, intent: undefined, read: (seq) => seq };

export const CURRENT: FrameOp<CurrentSeq> = {
  method: 'current',
  count: 0,
  intent: undefined,
  read: (seq, exact) => ({ seq, exact }),
};

export function rangeOp(count: number): FrameOp<SeqRange> {
  return {
    method: 'nextRange',
    count,
    intent: undefined,
    read: (first) => ({ first, last: first + BigInt(count - 1) }),
  };
}

export function reserveOp(id: string, mayBeKnown: boolean): FrameOp<Grant> {
  return { method: 'next', count: 1, intent: { kind: OP_KIND.reserve, id, mayBeKnown }, read: readGrant };
}

function readGrant(seq: bigint, _isExact: boolean, detail: AnswerDetail | undefined): Grant {
  return { seq, reservedMs: detail?.kind === RESULT_KIND.reserved ? detail.durationMs : undefined };
}

export function settleOp({
  id,
  seq: storedSeq,
  cancel,
}: Pick<Intent, 'id' | 'seq' | 'cancel'>): FrameOp<SettleOutcome> {
  return {
    method: 'current',
    count: 0,
    intent: { kind: OP_KIND.settle, id, mayBeKnown: true, seq: storedSeq, cancel },
    read: readOutcome,
  };
}

function readOutcome(
  this: FrameOp<SettleOutcome>,
  seq: bigint,
  _isExact: boolean,
  detail: AnswerDetail | undefined,
): SettleOutcome {
  const storedSeq = this.intent?.seq;
  // An owner of release 0.2.0 ignores the number. Its verdict may be on another one, which a retry has reserved.
  if (storedSeq !== undefined && seq !== storedSeq) return 'unknown';
  if (detail?.kind === RESULT_KIND.inTime) return 'inTime';
  return detail?.kind === RESULT_KIND.late ? 'late' : 'unknown';
}

/** `terms` returns the write terms of the counter's set at the time of the answer. */
export function stabilityOp(terms: () => WriteTerms): FrameOp<Stability> {
  const read: FrameOp<Stability>['read'] = (latest, _isExact, detail) => {
    const token = optional('token', detail?.token === 0n ? undefined : detail?.token);
    if (detail?.kind === RESULT_KIND.stable)
      return { stable: detail.stable, latest, latestStableInMs: detail.durationMs, ...token };
    if (detail?.kind === RESULT_KIND.stableUnknown) return { latest, latestStableInMs: detail.durationMs, ...token };
    // A server of release 0.1.0 has answered `current`. An upper bound serves too, since all later numbers exceed it.
    return { latest, latestStableInMs: stableAfterMsOf(terms()) };
  };
  return { method: 'current', count: 0, intent: { kind: OP_KIND.stable, id: '', mayBeKnown: false }, read };
}

/** Returns the operation to send after an attempt that may have reached an owner. */
export function repeatOf<Value>(op: FrameOp<Value>): FrameOp<Value> {
  const { intent } = op;
  return intent === undefined || intent.id === '' ? op : { ...op, intent: { ...intent, mayBeKnown: true } };
}
