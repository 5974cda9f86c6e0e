import type { SeqError } from '../base/errors.js';
import type { Epoch, SectionId, Seq, Slot } from '../model/ids.js';
import type { CurrentSeq } from './counters/counters.js';
import type { SectionAllocator } from './counters/section-allocator.js';

/** A request for `count` numbers of one uid. */
export interface AllocationRequest {
  readonly section: SectionId;
  readonly slot: Slot;
  /** At least 1. In a frame, 0 requests the current number. */
  readonly count: number;
  /** The highest number that the caller has seen for the uid, or 0 if none. */
  readonly floor: bigint;
}

/** The numbers [first, last], handed out in `epoch` of their section. */
export interface Allocation {
  readonly first: Seq;
  readonly last: Seq;
  readonly epoch: Epoch;
}

export interface Current extends CurrentSeq {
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
