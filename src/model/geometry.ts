import { SeqError } from '../base/errors.ts';
import type { SectionId, Slot, Uid } from './ids.ts';
import { UID_MAX } from './ids.ts';

/** The maximum sections per set. It bounds the routing table, the replicated state and the planner's work. */
export const SECTIONS_MAX = 1_000_000;
/** The maximum uids per section. It bounds slot numbers and the page table. */
export const UIDS_PER_SECTION_MAX = 10_000_000;

/** The uid range of a set and its division into sections. It is fixed at bootstrap. */
export interface Geometry {
  /** First uid of the set. */
  readonly firstUid: bigint;
  /** Last uid of the set, inclusive. */
  readonly lastUid: bigint;
  /** Neighbouring uids that share one maxSeq (100,000 in WeChat's seqsvr). The last section may be shorter. */
  readonly uidsPerSection: number;
}

/** The geometry of WeChat's seqsvr: 2^32 users in sections of 100,000. */
export const DEFAULT_GEOMETRY: Geometry = { firstUid: 0n, lastUid: 2n ** 32n - 1n, uidsPerSection: 100_000 };

/** Throws INVALID_ARGUMENT if a field or the resulting section count is out of range. */
export function checkGeometry({ firstUid, lastUid, uidsPerSection }: Geometry): void {
  if (firstUid < 0n || lastUid > UID_MAX || firstUid > lastUid) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a set must have 0 <= firstUid <= lastUid <= ${UID_MAX}, got ${firstUid}..${lastUid}`,
    );
  }
  if (!Number.isInteger(uidsPerSection) || uidsPerSection < 1 || uidsPerSection > UIDS_PER_SECTION_MAX) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `uidsPerSection must be a whole number in [1, ${UIDS_PER_SECTION_MAX}], got ${uidsPerSection}`,
    );
  }
  const sections = (lastUid - firstUid) / BigInt(uidsPerSection) + 1n;
  if (sections > BigInt(SECTIONS_MAX)) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a set must have at most ${SECTIONS_MAX} sections, ` +
        `${firstUid}..${lastUid} by ${uidsPerSection} makes ${sections}`,
    );
  }
}

export function sectionCountOf({ firstUid, lastUid, uidsPerSection }: Geometry): number {
  return Number((lastUid - firstUid) / BigInt(uidsPerSection)) + 1;
}

/** Returns the number of uids in a section. Only the last section can have fewer than uidsPerSection. */
export function uidCountOf(geometry: Geometry, section: SectionId): number {
  const first = geometry.firstUid + BigInt(section) * BigInt(geometry.uidsPerSection);
  const left = geometry.lastUid - first + 1n;
  return left < BigInt(geometry.uidsPerSection) ? Number(left) : geometry.uidsPerSection;
}

export function contains({ firstUid, lastUid }: Geometry, uid: Uid): boolean {
  return uid >= firstUid && uid <= lastUid;
}

/** Splits a uid into section and slot, once per request. Throws INVALID_ARGUMENT if the uid is outside the set. */
export function locate(geometry: Geometry, uid: Uid): { readonly section: SectionId; readonly slot: Slot } {
  if (!contains(geometry, uid)) throw outsideRangeError(geometry, uid);
  const offset = uid - geometry.firstUid;
  // An offset below 2^53 divides exactly as a number, and much faster than as a bigint.
  if (offset <= 9_007_199_254_740_991n) {
    const index = Number(offset);
    return {
      section: Math.floor(index / geometry.uidsPerSection) as SectionId,
      slot: (index % geometry.uidsPerSection) as Slot,
    };
  }
  const size = BigInt(geometry.uidsPerSection);
  return { section: Number(offset / size) as SectionId, slot: Number(offset % size) as Slot };
}

/** The INVALID_ARGUMENT error for a uid that the cluster has no counter for. */
export function outsideRangeError({ firstUid, lastUid }: Geometry, uid: bigint): SeqError {
  return new SeqError(
    'INVALID_ARGUMENT',
    `uid must be in this cluster's range [${firstUid}, ${lastUid}], got ${uid}; ` +
      'any other id can be a key: use key() in the client, or --key',
  );
}

/** A Geometry in plain numbers, for hot paths where a bigint per uid would dominate the cost. */
export interface NumericGeometry {
  readonly firstLow: number;
  readonly firstHigh: number;
  readonly uidsPerSection: number;
  /** The largest supported offset from the first uid. It is below 2^53, so offsets and their division are exact. */
  readonly offsetMax: number;
}

export function toNumericGeometry({ firstUid, lastUid, uidsPerSection }: Geometry): NumericGeometry {
  const offsetMax = lastUid - firstUid;
  return {
    firstLow: Number(firstUid & 0xffff_ffffn),
    firstHigh: Number(firstUid >> 32n),
    uidsPerSection,
    offsetMax: offsetMax > Number.MAX_SAFE_INTEGER ? Number.MAX_SAFE_INTEGER : Number(offsetMax),
  };
}

/**
 * Returns the offset of a uid, given as 32-bit parts, from the first uid of the set. Returns -1 if the uid is outside
 * the set or the offset is too large for a number; the caller then falls back to locate().
 */
export function offsetIn({ firstLow, firstHigh, offsetMax }: NumericGeometry, low: number, high: number): number {
  const offset = (high - firstHigh) * 2 ** 32 + (low - firstLow);
  return offset >= 0 && offset <= offsetMax ? offset : -1;
}

export function isSameGeometry(one: Geometry, other: Geometry): boolean {
  return (
    one.firstUid === other.firstUid && one.lastUid === other.lastUid && one.uidsPerSection === other.uidsPerSection
  );
}

export function showGeometry({ firstUid, lastUid, uidsPerSection }: Geometry): string {
  return `uids ${firstUid}..${lastUid} in sections of ${uidsPerSection}`;
}
