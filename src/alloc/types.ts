import type { SeqError } from '../base/errors.js';
import type { Epoch, SectionId, Seq, Slot } from '../model/ids.js';
import type { CurrentSeq } from './counters/counters.js';
import type { SectionAllocator } from './counters/section-allocator.js';

/** The counter of a uid or a key. */
export interface CounterLocation {
  readonly section: SectionId;
  readonly slot: Slot;
}

/** A request for `count` numbers of one counter. */
export interface AllocationRequest extends CounterLocation {
  /** At least 1. In a frame, 0 requests the current number. */
  readonly count: number;
  /** The highest number that the caller has seen for the uid, or 0 if none. */
  readonly floor: bigint;
}

/** Identifies a reservation. */
export interface ReservationRef extends CounterLocation {
  /** The result of parseReservationId(). */
  readonly id: string;
}

/** A reserve, settle or stable operation of a frame. The `id` of a stable operation is ''. */
export interface StabilityRequest extends AllocationRequest, ReservationRef {
  readonly type: 'reserve' | 'settle' | 'stable';
}

export type Operation = AllocationRequest | StabilityRequest;

/** The numbers [first, last], handed out in `epoch` of their section. */
export interface Allocation {
  readonly first: Seq;
  readonly last: Seq;
  readonly epoch: Epoch;
}

export interface Current extends CurrentSeq {
  readonly epoch: Epoch;
}

export interface Reserved {
  readonly type: 'reserved';
  readonly seq: bigint;
  /** The writer's remaining time. 0 if the reservation has ended. */
  readonly lastsMs: number;
  readonly epoch: Epoch;
}

export type SettleOutcome = 'inTime' | 'late' | 'unknown';

export interface Settled {
  readonly type: 'settled';
  readonly outcome: SettleOutcome;
  /** The reserved number, or 0 if the outcome is unknown. */
  readonly seq: bigint;
  readonly epoch: Epoch;
}

export interface Stability {
  readonly type: 'stability';
  /** No record at or below it can still appear in time. `undefined` if this owner does not know yet. */
  readonly stable: bigint | undefined;
  /** The value of the counter. */
  readonly latest: bigint;
  /** When `latest` is stable by time alone, on any clock within the drift bound. 0 if it is stable now. */
  readonly latestStableInMs: number;
  readonly epoch: Epoch;
}

/** Maps each section of a STRICT call to the allocator confirmed after the call arrived, or to an error. */
export type Confirmed = ReadonlyMap<SectionId, SectionAllocator | SeqError>;

/** Limits how long a call waits: until its deadline, or until the caller cancels. */
export interface WaitContext {
  /** On the monotonic clock. */
  readonly deadlineMs: number;
  isCancelled(): boolean;
}

/** Counts the full tables and the deltas sent to callers with a stale table. */
export interface RoutingUpdatesSent {
  wholeCount: number;
  deltaCount: number;
}
