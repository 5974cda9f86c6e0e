import type { Instant } from '../../base/clock.ts';
import type { SectionId } from '../../model/ids.ts';
import { LeaseWait, shortestMs } from '../../model/lease.ts';
import { grantMsOf, stableAfterMsOf, type WriteTerms, writeTimeoutMsOf } from '../../model/stable.ts';
import { diffWindows, type WindowRange } from '../../model/window.ts';
import { firstAfter, rangeAt } from '../counters/owned-sections.ts';

/** The timer cuts one write timeout into at most this many buckets. */
const BUCKETS_PER_TIMEOUT = 256;

/** A short period of time. Buckets are numbered from 1 and expire in order. */
export type Bucket = number;
/** A bucket that has always been expired. */
export const LONG_AGO: Bucket = 0;

type Range = Pick<WindowRange, 'firstSection' | 'sectionCount'>;

/** The sections that one table has brought to this node. Both lists are in section order. */
export interface Arrival {
  readonly atMs: number;
  readonly ranges: readonly Range[];
  /** The part of `ranges` whose readers wait for earlier owners until `heldUntilMs`, unless a handoff follows. */
  readonly heldRanges: readonly Range[];
  readonly heldUntilMs: number;
}

/**
 * Tells when records can no longer appear for numbers that were handed out. Time is cut into buckets, so that a number
 * needs no clock reading or timer of its own. A bucket expires one stretched write timeout after it ENDED, by the
 * arbiter's rules for clocks that step or stop. A late timer only makes a bucket longer, which is safe.
 */
export class Timeline {
  /** The bucket that has not ended yet. Every frame reads this field; only #endBucket() writes it. */
  current: Bucket = 1;
  onArrival: (arrival: Arrival) => void = () => undefined;
  #writeTimeoutMs = writeTimeoutMsOf({});
  #stableAfterMs = 0;
  /** The write timeout from which the waits follow, or `undefined` before the first table. */
  #waitedTimeoutMs: number | undefined;
  /** The buckets that have ended but not expired, oldest first. */
  readonly #waits: { readonly wait: LeaseWait; readonly endedAtMs: number; waitMs: number }[] = [];
  #lastExpired: Bucket = LONG_AGO;
  #lastEndedAt: Instant | undefined;
  #windows: readonly WindowRange[] = [];
  /** The sections that recent tables granted, oldest first. A grant is dropped when its bucket expires. */
  #grants: { readonly bucket: Bucket; readonly ranges: readonly Range[] }[] = [];

  /** The time that a new writer gets. */
  get writeTimeoutMs(): number {
    return this.#writeTimeoutMs;
  }

  /** Applies a table and the windows that came with it, which are in section order. */
  adopt(terms: WriteTerms, windows: readonly WindowRange[], now: Instant): void {
    this.#writeTimeoutMs = grantMsOf(terms);
    this.#stableAfterMs = stableAfterMsOf(terms);
    if (this.#waitedTimeoutMs === undefined) this.#addPast(now);
    // A set lowers its write timeout only after every writer with the longer one has run out of time.
    else if (writeTimeoutMsOf(terms) < this.#waitedTimeoutMs)
      for (const ended of this.#waits) ended.waitMs = Math.min(ended.waitMs, this.#stableAfterMs);
    this.#waitedTimeoutMs = writeTimeoutMsOf(terms);
    const { removed, added } = diffWindows(this.#windows, windows);
    // A base of 0 without own ceilings proves that no earlier owner handed out a number, and a quiet release that all
    // of theirs are stable.
    const ranges = newlyGranted(
      removed,
      added.filter(({ base, ceilings, isQuiet }) => (base > 0n || ceilings !== undefined) && isQuiet !== true),
    );
    this.#windows = windows;
    const arrived = newlyGranted(removed, added);
    const heldUntilMs = now.monoMs + this.#stableAfterMs;
    if (arrived.length > 0) this.onArrival({ atMs: now.monoMs, ranges: arrived, heldRanges: ranges, heldUntilMs });
    if (ranges.length === 0) return;
    this.#grants.push({ bucket: this.current, ranges });
    this.#endBucket(now);
  }

  /** Call several times a second with a fresh reading. */
  tick(now: Instant): void {
    const last = this.#lastEndedAt;
    if (last === undefined || now.monoMs - last.monoMs >= this.#stableAfterMs / BUCKETS_PER_TIMEOUT)
      this.#endBucket(now);
    this.expire(now);
    this.#grants = this.#grants.filter(({ bucket }) => !this.isExpired(bucket));
  }

  /** Expires the buckets whose wait is over, for good, and returns whether there were any. */
  expire(now: Instant): boolean {
    const before = this.#lastExpired;
    for (;;) {
      const first = this.#waits[0];
      if (first === undefined || first.wait.leftMsAt(now, first.waitMs) !== 0) break;
      this.#waits.shift();
      this.#lastExpired += 1;
    }
    return this.#lastExpired > before;
  }

  isExpired(bucket: Bucket): boolean {
    return bucket <= this.#lastExpired;
  }

  /**
   * Returns the whole milliseconds until the numbers that a bucket has so far are stable, or 0 if it has expired. The
   * result holds on any clock within the drift bound, because the wait is stretched for the fastest one.
   */
  leftMsOf(bucket: Bucket, now: Instant): number {
    if (this.isExpired(bucket)) return 0;
    const ended = this.#waits[bucket - this.#lastExpired - 1];
    return ended === undefined ? this.#stableAfterMs : Math.max(1, Math.ceil(ended.wait.leftMsAt(now, ended.waitMs)));
  }

  /** Returns the bucket in which this node got the section. Writers of earlier owners may be busy until it expires. */
  grantOf(section: SectionId): Bucket {
    return this.#grants.findLast(({ ranges }) => rangeAt(ranges, section) !== undefined)?.bucket ?? LONG_AGO;
  }

  /** Whether the wait for earlier owners is over in all sections of a range. */
  isPastGrant(range: Range): boolean {
    return this.#grants.every(({ bucket, ranges }) => this.isExpired(bucket) || !overlaps(ranges, range));
  }

  /**
   * Returns the first bucket that lasts for another `waitMs`, or the current one. Only the monotonic clock counts here,
   * because it must agree to every expiry and never jumps ahead.
   */
  bucketAfter(waitMs: number, now: Instant): Bucket {
    if (waitMs === 0) return LONG_AGO;
    // A binary search, because a handoff brings hundreds of waits for each section.
    let [low, at] = [0, this.#waits.length];
    while (low < at) {
      const middle = (low + at) >>> 1;
      const ended = this.#waits[middle];
      if (ended !== undefined && ended.endedAtMs + ended.waitMs >= now.monoMs + waitMs) at = middle;
      else low = middle + 1;
    }
    return this.#lastExpired + 1 + at;
  }

  /** Adds the buckets that an older process would have, so that the short waits of a handoff stay short. */
  #addPast(now: Instant): void {
    for (let count = 1; count <= BUCKETS_PER_TIMEOUT; count++)
      this.#endBucket(now, (this.#stableAfterMs * count) / BUCKETS_PER_TIMEOUT);
  }

  #endBucket(now: Instant, waitMs = this.#stableAfterMs): void {
    // A wait restarts when it sees a backward step. All must see it now, or they would restart one after another.
    if (shortestMs(this.#lastEndedAt ?? now, now) < 0)
      for (const ended of this.#waits) ended.wait.leftMsAt(now, ended.waitMs);
    this.#waits.push({ wait: new LeaseWait(now), endedAtMs: now.monoMs, waitMs });
    this.#lastEndedAt = now;
    this.current += 1;
  }
}

/** `ranges` is in section order. */
function overlaps(ranges: readonly Range[], { firstSection, sectionCount }: Range): boolean {
  return (ranges[firstAfter(ranges, firstSection)]?.firstSection ?? Infinity) < firstSection + sectionCount;
}

/** Returns the parts of `windows` that `before` did not have at the same epoch. Both are in section order. */
function newlyGranted(before: readonly WindowRange[], windows: readonly WindowRange[]): Range[] {
  const ranges: Range[] = [];
  const endOf = (range: Range | undefined): number =>
    range === undefined ? Infinity : range.firstSection + range.sectionCount;
  let at = 0;
  for (const window of windows) {
    for (let from: number = window.firstSection; from < endOf(window);) {
      while (endOf(before[at]) <= from) at += 1;
      const old = before[at];
      const wasOwned = old !== undefined && old.firstSection <= from;
      const to = Math.min(endOf(window), wasOwned ? endOf(old) : (old?.firstSection ?? Infinity));
      if (!wasOwned || old.epoch !== window.epoch)
        ranges.push({ firstSection: from as SectionId, sectionCount: to - from });
      from = to;
    }
  }
  return ranges;
}
