import type { SeqError } from '../base/errors.ts';
import type { SectionId, Slot } from '../model/ids.ts';
import type { Operation } from '../model/operation.ts';
import type { SectionAllocator } from './counters/section-allocator.ts';
import type { CallSource } from '../base/caller.ts';

/** The counter of a uid or a key. */
export interface CounterLocation {
  readonly section: SectionId;
  readonly slot: Slot;
  /** The key, with one character for each byte. Absent for a uid. */
  readonly key?: string | undefined;
  /** Present only in an advance. */
  readonly origin?: AdvanceOrigin;
}

/** Who asked for an advance, for the audit line. */
export interface AdvanceOrigin {
  /** The authenticated name, if any, and the address. */
  readonly who: string;
  /** The caller of a gateway, or whoever else `who` names. Unverified. */
  readonly requestedBy: string;
}

export type LocatedOperation = Operation<CounterLocation>;

/** Maps each section of a STRICT call to the allocator confirmed after the call arrived, or to an error. */
export type Confirmed = ReadonlyMap<SectionId, SectionAllocator | SeqError>;

/** Where an operation comes from. Only a reserve reads it, so `caller` may be computed on demand. */
export interface CallOrigin {
  /** The caller's names and its address, for an operator. */
  readonly caller?: CallSource | undefined;
}

/** Limits how long a call waits: until its deadline, or until the caller cancels. */
export interface WaitContext extends CallOrigin {
  /** On the monotonic clock. */
  readonly deadlineMs: number;
  isCancelled(): boolean;
}

/** Counts the full tables and the deltas sent to callers with a stale table. */
export interface RoutingUpdatesSent {
  wholeCount: number;
  deltaCount: number;
}
