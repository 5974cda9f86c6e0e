import type { Seq, Slot } from './ids.ts';

/** The cluster level from which a key can have a ceiling of its own. */
export const CEILINGS_LEVEL = 3;

/**
 * The most own ceilings in one section. 10,000 keys put 39 into the average of 256 sections, and no section gets near
 * this many. Every replica folds by this limit, so changing it needs a new cluster level.
 */
export const CEILINGS_PER_SECTION_MAX = 128;
const SLOTS_PER_CEILING_MIN = 8;

/**
 * The owner lifts the shared ceiling of a key section at most this many times `raiseBy` above its ordinary counters.
 */
export const SHARED_LEAD_RAISES = 10n;

/** A key slot that may hand out numbers up to `ceiling`, even above the maxSeq of its section. */
export interface OwnCeiling {
  readonly slot: Slot;
  readonly ceiling: Seq;
}

/** All ceilings of one section. */
export interface Ceilings {
  /** The shared ceiling. */
  readonly maxSeq: Seq;
  /** In slot order. Absent if there are none, and always for uids. */
  readonly ceilings?: readonly OwnCeiling[] | undefined;
}

/** Returns how many own ceilings a key section of this size keeps. */
export function ceilingCountMaxOf(slotCount: number): number {
  return Math.min(CEILINGS_PER_SECTION_MAX, Math.ceil(slotCount / SLOTS_PER_CEILING_MIN));
}

/** The highest number that one counter may have handed out. Without a slot, it is the shared ceiling. */
export function ceilingOf({ maxSeq, ceilings }: Ceilings, slot: number | undefined): Seq {
  const own = ceilings?.find((each) => each.slot === slot)?.ceiling;
  return own !== undefined && own > maxSeq ? own : maxSeq;
}

/** Lists the ceilings of a section for ceilingOf(): `undefined` for the shared one, then the slots with their own. */
export function slotsOf({ ceilings = [] }: Ceilings): readonly (Slot | undefined)[] {
  return [undefined, ...ceilings.map(({ slot }) => slot)];
}

/** The highest of a shared value, such as `base` or `maxSeq`, and all own ceilings. */
export function highestOf(shared: Seq, ceilings: Ceilings['ceilings']): Seq {
  return ceilings?.reduce((most, { ceiling }) => (ceiling > most ? ceiling : most), shared) ?? shared;
}

/**
 * Applies a raise. Each ceiling keeps its larger value, so a retry is harmless. Beyond `countMax` own ceilings, the
 * lowest are folded into maxSeq. An own ceiling ends in no other way (allocation rule 39).
 */
export function withRaise(
  before: Ceilings,
  raise: Ceilings,
  countMax: number,
): Ceilings & { readonly foldedCount: number } {
  const maxSeq = raise.maxSeq > before.maxSeq ? raise.maxSeq : before.maxSeq;
  if (raise.ceilings === undefined) return { maxSeq, ceilings: before.ceilings, foldedCount: 0 };
  const bySlot = new Map<Slot, OwnCeiling>();
  for (const own of [...(before.ceilings ?? []), ...raise.ceilings])
    if (own.ceiling > (bySlot.get(own.slot)?.ceiling ?? -1n)) bySlot.set(own.slot, own);
  const kept = [...bySlot.values()].sort((one, other) => Number(other.ceiling - one.ceiling) || one.slot - other.slot);
  const folded = kept.splice(countMax);
  return {
    maxSeq: highestOf(maxSeq, folded),
    ceilings: kept.sort((one, other) => one.slot - other.slot),
    foldedCount: folded.length,
  };
}

/**
 * Returns the maxSeq that a release leaves. `trueMax` covers only the numbers that the owner handed out under the
 * shared ceiling, and the owner may not have heard of a fold (allocation rule 40). Only a full section has ever folded,
 * and never a ceiling above one that it kept.
 */
export function maxSeqAfterRelease({ maxSeq, ceilings }: Ceilings, trueMax: Seq, countMax: number): Seq {
  if (ceilings === undefined || ceilings.length < countMax) return trueMax;
  const foldedMax = ceilings.reduce((least, { ceiling }) => (ceiling < least ? ceiling : least), maxSeq);
  return foldedMax > trueMax ? foldedMax : trueMax;
}
