import type { SeqError } from '../base/errors.js';
import type { Epoch, SectionId, Seq, Slot } from '../model/ids.js';
import type { CurrentSeq } from './counters/counters.js';
import type { SectionAllocator } from './counters/section-allocator.js';

/** A call for `count` numbers of one uid. */
export interface Ask {
  readonly section: SectionId;
  readonly slot: Slot;
  /** At least 1. */
  readonly count: number;
  /** The highest number that the caller has seen for the uid; 0: none. */
  readonly floor: bigint;
}

/** Numbers handed out: [first, last], taken in `epoch` of their section. */
export interface Taken {
  readonly first: Seq;
  readonly last: Seq;
  readonly epoch: Epoch;
}

export interface Current extends CurrentSeq {
  readonly epoch: Epoch;
}

/** What a STRICT call rests on: for each of its sections the allocator whose ownership was confirmed after the call came, or why there is none. */
export type Confirmed = ReadonlyMap<SectionId, SectionAllocator | SeqError>;

/** Whoever waits for an answer, and until when. */
export interface Patience {
  /** On the clock's monotonic axis, in ms. */
  readonly deadlineMs: number;
  isCancelled(): boolean;
}

/** Tables that went to callers whose own was older, whole or as what changed since. */
export interface RoutesTold {
  wholeCount: number;
  deltaCount: number;
}
