import { eitherOf } from '../../base/cancellation.ts';
import type { StabilityResult } from '../../model/operation.ts';
import { withArgument } from '../errors.ts';
import type { CallTerms } from '../options.ts';
import type { Page } from './paging.ts';
import { type FeedParts, type Question, stopErrorOf } from './parts.ts';
import { resumeOf } from './position.ts';

// Most polls find nothing new. So a poll first asks the owner, and gets a reader only if the answer calls for one.

/** Returns the terms of a call's first questions, which end with the feed or with the signal. */
export function firstTermsOf<Row, Id>(feed: FeedParts<Row, Id>, signal: AbortSignal | undefined): CallTerms {
  return signal === undefined ? feed.terms : { ...feed.terms, signal: eitherOf(feed.feedClosing, signal) };
}

/** Returns what the caller gets if a first question has failed. */
export function firstErrorOf<Row, Id>(
  feed: FeedParts<Row, Id>,
  signal: AbortSignal | undefined,
  error: unknown,
): unknown {
  return stopErrorOf(feed, signal) ?? withArgument(error);
}

/** No row is above a cursor that equals `latest`. */
export function isIdle({ position }: Question<unknown>, { latest }: StabilityResult): boolean {
  return latest === position.cursor;
}

/** The page of a device that has nothing to read. */
export function idlePageOf<Row>({ position, checksum }: Question<unknown>): Page<Row> {
  const resume = (position.checksum && position.resume) ?? resumeOf({ ...position, checksum });
  return { rows: [], cursor: String(position.cursor), resume, more: false };
}
