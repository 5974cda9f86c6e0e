import type { Instant } from '../../base/clock.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import { RECENT_RANGES_MAX, type RecentRange } from '../../model/recent.ts';
import { type LoggedRange, RangeLog } from './range-log.ts';
import { type Bucket, LONG_AGO, type Timeline } from './timeline.ts';

/** The entries for cancelled numbers. One that is forgotten stays recent, which only delays its readers. */
const CANCELS_MAX = 2 ** 16;
/** The ranges of one section in a handoff, which take about 500 kB at most. */
const HANDOFF_RANGES_MAX = 16_000;

/** The recent numbers of a section when it was sealed. The successor counts each wait from the install. */
export interface SectionRecent {
  /** The wait for recent numbers that `ranges` omits. They may be of any counter. */
  readonly anyMs: number;
  /** The ranges of each counter, in order. */
  readonly ranges: readonly (RecentRange & { readonly slot: Slot })[];
}

/**
 * Names the numbers that were reserved less than the readers' wait ago, and not cancelled. Their records may be
 * invisible although their writers have settled. It may name too many, but never too few. The class is pure.
 */
export class RecentNumbers {
  readonly #timeline: Timeline;
  readonly #reserved: RangeLog;
  readonly #cancelled: RangeLog;

  constructor(timeline: Timeline, entriesMax: number) {
    this.#timeline = timeline;
    this.#reserved = new RangeLog(timeline, entriesMax);
    this.#cancelled = new RangeLog(timeline, CANCELS_MAX);
  }

  noteReserved(section: SectionId, slot: Slot, seq: bigint, now: Instant): void {
    this.#reserved.add(section, slot, seq, { nowMs: now.monoMs, maySkip: true });
  }

  noteCancelled(section: SectionId, slot: Slot, seq: bigint, now: Instant): void {
    this.#cancelled.add(section, slot, seq, { nowMs: now.monoMs, maySkip: false });
  }

  /**
   * Returns the recent numbers up to `latest`. Until `unknown` expires, earlier owners may have reserved any number.
   */
  of(
    section: SectionId,
    slot: Slot,
    { latest, unknown, now }: { readonly latest: bigint; readonly unknown: Bucket; readonly now: Instant },
  ): RecentRange[] {
    const timeline = this.#timeline;
    let ranges: LoggedRange[] = [];
    const anyUntil = Math.max(unknown, this.#reserved.collect(section, slot, ranges));
    if (!timeline.isExpired(anyUntil))
      ranges = [{ first: 1n, last: latest, bucket: Math.max(anyUntil, ...ranges.map(({ bucket }) => bucket)) }];
    else if (ranges.length === 0) return [];
    else {
      const cancelled: LoggedRange[] = [];
      this.#cancelled.collect(section, slot, cancelled);
      ranges = cancelled.slice(0, RECENT_RANGES_MAX).reduce(without, inOrder(ranges));
    }
    return atMost(RECENT_RANGES_MAX, ranges)
      .filter(({ first }) => first <= latest)
      .map(({ first, last, bucket }) => ({
        first,
        last: last < latest ? last : latest,
        leftMs: timeline.leftMsOf(bucket, now),
      }));
  }

  /** Returns a section's recent numbers for its successor. */
  export(
    section: SectionId,
    { latestOf, unknown, now }: { latestOf: (slot: Slot) => bigint; unknown: Bucket; now: Instant },
  ): SectionRecent {
    const { slots, omitted } = this.#reserved.slotsOf(section, HANDOFF_RANGES_MAX);
    const ranges: SectionRecent['ranges'][number][] = [];
    for (const slot of slots)
      for (const { first, last, leftMs } of this.of(section, slot, { latest: latestOf(slot), unknown: LONG_AGO, now }))
        ranges.push({ slot, first, last, leftMs });
    const excess = ranges.splice(HANDOFF_RANGES_MAX);
    const anyMs = this.#timeline.leftMsOf(Math.max(unknown, omitted), now);
    return { anyMs: excess.reduce((longestMs, { leftMs }) => Math.max(longestMs, leftMs), anyMs), ranges };
  }

  /**
   * Takes over the recent numbers of the previous owner, which are `undefined` if it has sent none. Returns the bucket
   * until which any number of the section may be recent.
   */
  install(section: SectionId, recent: SectionRecent | undefined, now: Instant): Bucket {
    const timeline = this.#timeline;
    if (recent === undefined) return timeline.current;
    for (const { slot, first, last, leftMs } of recent.ranges)
      this.#reserved.addRange(section, slot, { first, last, bucket: timeline.bucketAfter(leftMs, now) }, now.monoMs);
    return timeline.bucketAfter(recent.anyMs, now);
  }
}

/** Sorts ranges, and joins those that overlap, as they do after a section has left and returned. */
function inOrder(ranges: LoggedRange[]): LoggedRange[] {
  const joined: LoggedRange[] = [];
  for (const range of ranges.sort((one, other) => (one.first < other.first ? -1 : 1))) {
    const previous = joined.at(-1);
    if (previous === undefined || range.first > previous.last) joined.push(range);
    else joined[joined.length - 1] = spanOf(previous, range);
  }
  return joined;
}

function without(ranges: LoggedRange[], hole: LoggedRange): LoggedRange[] {
  return ranges.flatMap((range) => {
    if (hole.last < range.first || hole.first > range.last) return [range];
    const parts = [
      { ...range, last: hole.first - 1n },
      { ...range, first: hole.last + 1n },
    ];
    return parts.filter(({ first, last }) => first <= last);
  });
}

/** Joins the oldest ranges, because most readers have passed them. */
function atMost(countMax: number, ranges: LoggedRange[]): LoggedRange[] {
  if (ranges.length <= countMax) return ranges;
  const joinedCount = ranges.length - countMax + 1;
  return [ranges.slice(0, joinedCount).reduce(spanOf), ...ranges.slice(joinedCount)];
}

/** `lower` does not begin after `higher`. */
function spanOf(lower: LoggedRange, higher: LoggedRange): LoggedRange {
  const last = lower.last > higher.last ? lower.last : higher.last;
  return { first: lower.first, last, bucket: Math.max(lower.bucket, higher.bucket) };
}
