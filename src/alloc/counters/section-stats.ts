import type { Steps } from '../../base/slices.ts';
import type { SectionAllocator } from './section-allocator.ts';

export interface SectionStats {
  /** Number of uids held in memory, counted in whole pages. */
  readonly residentUidCount: number;
  /** The lowest SectionAllocator.headroomRatio of all open sections, or 1 if none is open. */
  readonly headroomRatioMin: number;
  /** The sections that use the most memory, largest first. */
  readonly largest: readonly SectionAllocator[];
}

const SECTIONS_PER_STEP = 64;

/** Scans all opened sections, and lists up to `countMax` of them. */
export function* sectionStatsOf(sections: Iterable<SectionAllocator>, countMax = 0): Steps<SectionStats> {
  const largest: { readonly allocator: SectionAllocator; readonly count: number }[] = [];
  let [scannedCount, residentUidCount, least] = [0, 0, Number.POSITIVE_INFINITY];
  for (const allocator of sections) {
    const count = allocator.residentUidCount;
    residentUidCount += count;
    if (allocator.isOpen) least = Math.min(least, allocator.headroomRatio);
    // Most sections stop at the first comparison, so this is much faster than sorting them all.
    const at =
      1 + largest.findLastIndex((other) => (other.count - count || allocator.section - other.allocator.section) > 0);
    if (count > 0 && at < countMax) largest.splice(at, 0, { allocator, count });
    if (largest.length > countMax) largest.pop();
    if (++scannedCount % SECTIONS_PER_STEP === 0) yield;
  }
  const headroomRatioMin = Number.isFinite(least) ? least : 1;
  return { residentUidCount, headroomRatioMin, largest: largest.map(({ allocator }) => allocator) };
}
