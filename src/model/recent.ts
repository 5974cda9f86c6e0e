import { SeqError } from '../base/errors.ts';

/** An answer has at most this many ranges of recent numbers. */
export const RECENT_RANGES_MAX = 16;

/**
 * Numbers that may have been reserved less than the readers' wait ago. A record with one of them may still appear, even
 * at or below the stable number, if its writer settled before the record was visible to the reader.
 */
export interface RecentRange {
  readonly first: bigint;
  /** Inclusive. */
  readonly last: bigint;
  /** The numbers are no longer recent this long after the answer arrived, on any clock within the drift bound. */
  readonly leftMs: number;
}

/** Returns the ranges of an answer as they are `passedMs` after it arrived. */
export function recentAfter(ranges: readonly RecentRange[], passedMs: number): RecentRange[] {
  return ranges
    .filter(({ leftMs }) => leftMs > passedMs)
    .map(({ first, last, leftMs }) => ({ first, last, leftMs: leftMs - passedMs }));
}

/** The error for an answer about a stable number that lacks the recent numbers. A feed could miss rows behind it. */
export function noRecentError(): SeqError {
  return new SeqError('PROTOCOL', 'the node answered without recent numbers: upgrade all servers and gateways', {
    definite: true,
  });
}
