import type { Steps } from '../../base/slices.js';
import type { SectionAllocator } from './section-allocator.js';

/** The opened sections. Each function here scans all of them, so none belongs on the serving path. */
type Sections = Iterable<SectionAllocator>;

export interface SectionStats {
  /** Number of uids held in memory, counted in whole pages. */
  readonly residentUidCount: number;
  /** The lowest SectionAllocator.headroomRatio of all open sections, or 1 if none is open. */
  readonly headroomRatioMin: number;
}

export interface SectionMemory extends Pick<SectionStats, 'residentUidCount'> {
  /** The sections that use the most memory, largest first. */
  readonly largest: readonly SectionAllocator[];
}

const SECTIONS_PER_STEP = 64;

export function* sectionStatsOf(sections: Sections): Steps<SectionStats> {
  let [scannedCount, residentUidCount, least] = [0, 0, Number.POSITIVE_INFINITY];
  for (const section of sections) {
    residentUidCount += section.residentUidCount;
    if (section.isOpen) least = Math.min(least, section.headroomRatio);
    if (++scannedCount % SECTIONS_PER_STEP === 0) yield;
  }
  return { residentUidCount, headroomRatioMin: Number.isFinite(least) ? least : 1 };
}

/** Lists up to `countMax` sections. */
export function* sectionMemoryOf(sections: Sections, countMax: number): Steps<SectionMemory> {
  const largest: { readonly allocator: SectionAllocator; readonly count: number }[] = [];
  let [scannedCount, residentUidCount] = [0, 0];
  for (const allocator of sections) {
    const count = allocator.residentUidCount;
    residentUidCount += count;
    // Most sections stop at the first comparison, so this is much faster than sorting them all.
    const at =
      1 + largest.findLastIndex((other) => (other.count - count || allocator.section - other.allocator.section) > 0);
    if (count > 0 && at < countMax) largest.splice(at, 0, { allocator, count });
    if (largest.length > countMax) largest.pop();
    if (++scannedCount % SECTIONS_PER_STEP === 0) yield;
  }
  return { residentUidCount, largest: largest.map(({ allocator }) => allocator) };
}
