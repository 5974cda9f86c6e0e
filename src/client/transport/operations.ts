import { assert, unreachable } from '../../base/assert.ts';
import type { Epoch, Seq } from '../../model/ids.ts';
import type { Allocation, Current, OperationOf, Result, StabilityResult } from '../../model/operation.ts';
import { OP_KIND, RESULT_KIND } from '../../rpc/codec/exchange.ts';
import type { CallMethod } from '../metrics.ts';
import type { AnswerExtras, Intent } from './frame.ts';

/** Consecutive numbers of one counter, which all belong to the caller. */
export interface SeqRange {
  /** The first allocated number. */
  readonly first: bigint;
  /** The last allocated number, inclusive. */
  readonly last: bigint;
}

/** Where a counter stands. It is NEVER a cursor, because lower records may still appear. */
export interface CurrentSeq {
  /** The last allocated number, or 0n if there is none. */
  readonly seq: bigint;
  /** False if `seq` is only an upper bound: for a key, or if nothing was allocated since the section changed owner. */
  readonly exact: boolean;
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
  readonly reservedMs: number;
}

/** How an operation on one counter is written in a frame, and how its answer is read. */
export interface FrameOp<Value> {
  /** The name of the call in metrics and traces. */
  readonly method: CallMethod;
  /** How many consecutive numbers to allocate; 0 allocates none. */
  readonly count: number;
  readonly intent: Intent | undefined;
  /** Builds the result from a validated answer. Never throws. */
  readonly read: (this: FrameOp<Value>, seq: bigint, epoch: number, more: AnswerExtras | undefined) => Value;
}

export const NEXT: FrameOp<bigint> = { method: 'next', count: 1, intent: undefined, read: (seq) => seq };

export const CURRENT: FrameOp<CurrentSeq> = {
  method: 'current',
  count: 0,
  intent: undefined,
  read: (seq, _epoch, more) => ({ seq, exact: more?.isExact ?? true }),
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

function readGrant(seq: bigint, _epoch: number, more: AnswerExtras | undefined): Grant {
  const detail = more?.detail;
  return { seq, reservedMs: detail?.kind === RESULT_KIND.reserved ? detail.durationMs : 0 };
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

function readOutcome(_seq: bigint, _epoch: number, more: AnswerExtras | undefined): SettleOutcome {
  const detail = more?.detail;
  if (detail?.kind === RESULT_KIND.inTime) return 'inTime';
  return detail?.kind === RESULT_KIND.late ? 'late' : 'unknown';
}

export function stabilityOp(): FrameOp<StabilityResult> {
  const read: FrameOp<StabilityResult>['read'] = (latest, epoch, more) => {
    const detail = more?.detail;
    assert(detail?.recent !== undefined, 'a frame rejects a stable number without its details');
    return {
      type: 'stability',
      stable: detail.kind === RESULT_KIND.stable ? detail.stable : undefined,
      latest,
      latestStableInMs: detail.durationMs,
      recent: detail.recent,
      token: detail.token === 0n ? undefined : detail.token,
      epoch: epoch as Epoch,
    };
  };
  return { method: 'current', count: 0, intent: { kind: OP_KIND.stable, id: '', mayBeKnown: false }, read };
}

const CURRENT_RESULT: FrameOp<Current> = {
  ...CURRENT,
  read: (seq, epoch, more) => ({
    type: 'current',
    seq: seq as Seq,
    exact: more?.isExact ?? true,
    epoch: epoch as Epoch,
  }),
};

const NEXT_RESULT: FrameOp<Allocation> = { ...NEXT, read: readAllocation };

function readAllocation(this: FrameOp<Allocation>, first: bigint, epoch: number): Allocation {
  const last = this.count === 1 ? first : first + BigInt(this.count - 1);
  return { type: 'allocation', first: first as Seq, last: last as Seq, epoch: epoch as Epoch };
}

/** Returns the form of an operation that yields the owner's own result. */
export function resultOp(operation: OperationOf<'next' | 'current' | 'reserve' | 'settle', unknown>): FrameOp<Result> {
  switch (operation.type) {
    case 'next':
      return (
        operation.count === 1 ? NEXT_RESULT : { ...rangeOp(operation.count), read: readAllocation }
      ) as FrameOp<Result>;
    case 'current':
      return CURRENT_RESULT as FrameOp<Result>;
    case 'reserve':
      return {
        ...reserveOp(operation.id, true),
        read: (seq, epoch, more) => {
          const lastsMs = readGrant(seq, epoch, more).reservedMs;
          return { type: 'reserved', seq, lastsMs, epoch: epoch as Epoch };
        },
      };
    case 'settle': {
      const op = settleOp(operation);
      return {
        ...op,
        read: (seq, epoch, more) => ({
          type: 'settled',
          outcome: op.read(seq, epoch, more),
          seq,
          epoch: epoch as Epoch,
        }),
      };
    }
    default:
      return unreachable(operation);
  }
}

/** Returns the operation to send after an attempt that may have reached an owner. */
export function repeatOf<Value>(op: FrameOp<Value>): FrameOp<Value> {
  const { intent } = op;
  return intent === undefined || intent.id === '' ? op : { ...op, intent: { ...intent, mayBeKnown: true } };
}
