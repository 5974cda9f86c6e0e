import { type CancelSignal, onAbort } from '../../base/cancellation.ts';
import type { Clock } from '../../base/clock.ts';
import type { Random } from '../../base/random.ts';
import type { DelayWarnings } from '../delay-warnings.ts';
import { abortedError, closedError } from '../errors.ts';
import type { CallTerms } from '../options.ts';
import type { Reader } from '../reading/reader.ts';
import type { SharedWatches } from '../reading/shared-watches.ts';
import type { Target } from '../routing/table.ts';
import type { CounterCheck } from './counter-check.ts';
import type { Gaps } from './gaps.ts';
import type { Marks } from './marks.ts';
import type { PagingOptions } from './paging.ts';
import type { Position } from './position.ts';

/** What the readers of one feed share. */
export interface FeedParts<Row, Id> extends PagingOptions<Row> {
  readonly clock: Clock;
  readonly random: Random;
  readonly reader: Reader;
  /** The terms of a question that ends with the feed. */
  readonly terms: CallTerms;
  readonly watches: SharedWatches;
  readonly check: CounterCheck;
  readonly delays: DelayWarnings;
  /** `undefined` if the feed trusts settles. */
  readonly gaps: Gaps | undefined;
  readonly clientClosing: CancelSignal;
  readonly feedClosing: CancelSignal;
  readonly marks: Marks<Id> | undefined;
  readonly timeoutMs: number;
  readonly report: (error: unknown, id: Id) => void;
}

/** Where a device stands. */
export interface Question<Id> {
  readonly id: Id;
  /** Names the id in a `resume`. */
  readonly checksum: string;
  readonly target: Target;
  readonly position: Position;
}

/** What one call reads, and from where. */
export interface Device<Row, Id> extends Question<Id> {
  /** The id as JSON. */
  readonly key: string;
  readonly signal: AbortSignal | undefined;
  readonly read: (after: bigint, limit: number, signal: CancelSignal) => Promise<readonly Row[]>;
}

/** Returns the error that ends a call of this feed, or `undefined` while the call may go on. */
export function stopErrorOf<Row, Id>(feed: FeedParts<Row, Id>, signal: AbortSignal | undefined): unknown {
  if (feed.feedClosing.aborted) return feed.feedClosing.reason;
  if (feed.clientClosing.aborted) return closedError();
  return signal?.aborted ? abortedError(signal).with({ definite: true }) : undefined;
}

/** Calls `stop` when a call of this feed must end, at once if it must already. Returns a function that detaches it. */
export function onStop<Row, Id>(
  feed: FeedParts<Row, Id>,
  signal: AbortSignal | undefined,
  stop: () => void,
): () => void {
  const signals = [feed.clientClosing, feed.feedClosing, signal];
  if (!signals.some((each) => each?.aborted)) return onAbort(signals, stop);
  stop();
  return () => undefined;
}
