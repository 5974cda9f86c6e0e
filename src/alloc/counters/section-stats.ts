import { nextTurn } from '../../base/clock.js';
import type { SectionAllocator } from './section-allocator.js';

/** The opened sections. Each function here scans all of them, so none belongs on the serving path. */
type Sections = Iterable<SectionAllocator>;

export interface SectionStats {
  /** Number of uids held in memory, counted in whole pages. */
  readonly residentUidCount: number;
  /** The lowest SectionAllocator.headroomRatio of all open sections, or 1 if none is open. */
  readonly headroomRatioMin: number;
}

/** Sections scanned per turn of the event loop. That takes under a millisecond, even with a cold CPU cache. */
const SECTIONS_PER_TURN = 500;

/** Spreads the scan over several turns so that it does not delay calls. */
export async function sectionStatsOf(sections: Sections): Promise<SectionStats> {
  let [scannedCount, residentUidCount, least] = [0, 0, Number.POSITIVE_INFINITY];
  for (const section of sections) {
    residentUidCount += section.residentUidCount;
    if (section.isOpen) least = Math.min(least, section.headroomRatio);
    scannedCount += 1;
    if (scannedCount % SECTIONS_PER_TURN === 0) await new Promise<void>((resolve) => nextTurn(resolve));
  }
  return { residentUidCount, headroomRatioMin: Number.isFinite(least) ? least : 1 };
}

/** Synchronously counts the uids held in memory, in whole pages. */
export function residentUidCountOf(sections: Sections): number {
  let count = 0;
  for (const { residentUidCount } of sections) count += residentUidCount;
  return count;
}

/** Returns up to `countMax` sections that use the most memory. */
export function largestSections(sections: Sections, countMax: number): SectionAllocator[] {
  const largest: SectionAllocator[] = [];
  const isBefore = (one: SectionAllocator, other: SectionAllocator): boolean =>
    (one.residentUidCount - other.residentUidCount || other.section - one.section) > 0;
  for (const section of sections) {
    // Most sections fail the first comparison, so this is much faster than sorting them all.
    const last = largest[countMax - 1];
    if (section.residentUidCount === 0 || (last !== undefined && !isBefore(section, last))) continue;
    largest.splice(largest.findLastIndex((other) => isBefore(other, section)) + 1, 0, section);
    largest.length = Math.min(largest.length, countMax);
  }
  return largest;
}
