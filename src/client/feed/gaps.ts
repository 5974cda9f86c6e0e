import type { Instant } from '../../base/clock.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import { shortestMs } from '../../model/lease.ts';
import { recentAfter, type RecentRange } from '../../model/recent.ts';
import type { MissingRow } from '../delay-warnings.ts';
import type { HeardAnswer } from '../reading/shared-watches.ts';
import { higherOf, StableTracker } from '../reading/stable-tracker.ts';
import type { Target } from '../routing/table.ts';

/** The pause before a feed reads again for a missing row, as a multiple of the time for which it has been missing. */
const PAUSE_FACTOR = 8;
const PAUSE_MIN_MS = 100;
const PAUSE_MAX_MS = 4_000;
/** The rows behind a gap are read again after this share of the time in which they were written. */
const SKIP_SHARE = 1 / 4;
export const SKIP_MAX_MS = PAUSE_MAX_MS;
/** How many counters with gaps a feed remembers. Above it, the least recently read one starts its waits anew. */
const COUNTERS_MAX = 100_000;
/** A cursor waits often if it has passed this many gaps of one kind within the window. */
export const OFTEN_COUNT = 5;
const OFTEN_WINDOW_MS = 60_000;
/** A single row that appears this late deserves a warning. One that never appears may just have been edited. */
export const LATE_ROW_MS = 2_000;

/** The lowest and the highest of the recent numbers for which a read has returned no row. */
export interface Gap {
  readonly first: bigint;
  readonly last: bigint;
  /** The time after which none of them is recent. */
  readonly leftMs: number;
}

interface CounterGaps {
  /** Its stable number is the highest up to which no number is recent. */
  readonly ageing: StableTracker;
  first: bigint;
  last: bigint;
  lastFoundAtMs: number;
  /** The gaps that were passed since `sinceMs`, with their rows and without. */
  passed?: { readonly sinceMs: number; late: number; never: number };
}

/** Returns the gap among the numbers (cursor, safe], or `undefined` if `seqs` has all that are recent. */
export function gapIn(
  seqs: ReadonlySet<bigint>,
  { cursor, safe, recent }: { readonly cursor: bigint; readonly safe: bigint; readonly recent: readonly RecentRange[] },
): Gap | undefined {
  let gap: Gap | undefined;
  for (const range of recent) {
    let [first, last] = [higherOf(range.first, cursor + 1n), range.last < safe ? range.last : safe];
    while (first <= last && seqs.has(first)) first += 1n;
    if (first > last) continue;
    while (seqs.has(last)) last -= 1n;
    gap = { first: gap?.first ?? first, last, leftMs: Math.max(gap?.leftMs ?? 0, range.leftMs) };
  }
  return gap;
}

/**
 * Returns how long reads may skip the rows behind a gap, or `undefined` if that is not worth it. A feed thus reads each
 * of those rows about five times, at any rate of writes.
 */
export function skipMsOf(gap: Gap, recent: readonly RecentRange[]): number | undefined {
  const behind = recent.filter(({ last }) => last >= gap.first);
  const spanMs = (behind.at(-1)?.leftMs ?? 0) - (behind[0]?.leftMs ?? 0);
  const skipMs = Math.floor(Math.min(SKIP_SHARE * spanMs, SKIP_MAX_MS, gap.leftMs));
  return skipMs >= PAUSE_MIN_MS ? skipMs : undefined;
}

/**
 * Remembers the gaps of a feed's counters from one call to the next. Without that, a device that polls would never pass
 * a gap while the owner keeps naming all numbers, and each of its polls would begin with the shortest pause.
 */
export class Gaps {
  /** Least recently read first. */
  readonly #counters = new Map<Target, CounterGaps>();

  /** Returns the numbers that are recent now, in order. */
  recentAt(target: Target, { answer, at }: HeardAnswer, now: Instant): RecentRange[] {
    const named = recentAfter(answer.recent, Math.max(0, shortestMs(at, now)));
    const ageing = this.#counters.get(target)?.ageing;
    if (named.length === 0) this.#counters.delete(target);
    else if (ageing !== undefined) {
      const latestStableInMs = Math.max(...named.map(({ leftMs }) => leftMs));
      ageing.observe({ stable: (named[0]?.first ?? 1n) - 1n, latest: answer.latest, latestStableInMs }, now);
    }
    const oldest = (ageing?.stable ?? 0n) + 1n;
    // The stable number may be from a newer answer, of which this one knows nothing.
    return [...named, { first: answer.latest + 1n, last: SEQ_MAX, leftMs: PAUSE_MAX_MS }]
      .filter(({ last }) => last >= oldest)
      .map((range) => ({ ...range, first: higherOf(range.first, oldest) }));
  }

  /** Whether the last read of this counter that found a gap was stopped right after this cursor. */
  hasStopped(target: Target, cursor: bigint): boolean {
    return this.#counters.get(target)?.first === cursor + 1n;
  }

  /** Notes that a read has moved on from this cursor. Returns true if the counter's gaps deserve a warning. */
  notePassed(
    target: Target,
    cursor: bigint,
    { row, nowMs }: { readonly row: MissingRow; readonly nowMs: number },
  ): boolean {
    const counter = this.#counters.get(target);
    if (counter?.first !== cursor + 1n) return false;
    // Other devices that pass the same gap do not count.
    counter.first = 0n;
    if (counter.passed === undefined || nowMs - counter.passed.sinceMs > OFTEN_WINDOW_MS)
      counter.passed = { sinceMs: nowMs, late: 0, never: 0 };
    return ++counter.passed[row] >= OFTEN_COUNT || (row === 'late' && nowMs - counter.lastFoundAtMs >= LATE_ROW_MS);
  }

  /** Notes the gap that a read has found. Returns the time after which to read again. */
  note(target: Target, gap: Gap, { heard, now }: { readonly heard: HeardAnswer; readonly now: Instant }): number {
    const known = this.#counters.get(target);
    const counter = known ?? { ageing: new StableTracker(), first: 0n, last: 0n, lastFoundAtMs: 0 };
    counter.first = gap.first;
    if (gap.last > counter.last) [counter.last, counter.lastFoundAtMs] = [gap.last, now.monoMs];
    this.#counters.delete(target);
    this.#counters.set(target, counter);
    if (this.#counters.size > COUNTERS_MAX) this.#counters.delete(this.#counters.keys().next().value ?? target);
    // This begins the wait for the numbers of the answer.
    if (known === undefined) this.recentAt(target, heard, now);
    const pauseMs = Math.max(PAUSE_MIN_MS, PAUSE_FACTOR * (now.monoMs - counter.lastFoundAtMs));
    return Math.ceil(Math.min(pauseMs, PAUSE_MAX_MS, gap.leftMs));
  }
}
