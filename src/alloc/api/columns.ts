import { sectionCountOf } from '../../model/geometry.ts';
import { type KeySlots, keySlotOf, type SectionLayout } from '../../model/keys.ts';
import { OPS_PER_FRAME_MAX } from '../../rpc/limits.ts';
import type { HotCounters } from '../counters/hot-counters.ts';

// The working columns of the frame or batch that is being served. All servers share them, which is safe because serving
// and encoding are synchronous. V8 compiles the address and length of a module's constant into the code that uses it.

/** Negative for an operation that has no section. */
export const SECTIONS = new Int32Array(OPS_PER_FRAME_MAX);
export const SLOTS = new Int32Array(OPS_PER_FRAME_MAX);
/** Where each operation's counter lies in the memory of its section. */
const WORD_INDEXES = new Int32Array(OPS_PER_FRAME_MAX);
/** Never read. Writing it keeps V8 from removing the reads in prefetch(). */
const SINK = new Int32Array(1);

/** Many keys in one buffer. The key at an index occupies [from(index), to(index)). */
export interface KeyColumn {
  readonly bytes: Buffer;
  from(index: number): number;
  to(index: number): number;
}

type HotSections = readonly (HotCounters | undefined)[];

/** Fills SECTIONS and SLOTS for the valid keys [from, end). */
export function locateKeys(
  { geometry, keySlots }: SectionLayout & { readonly keySlots: KeySlots },
  keys: KeyColumn,
  { from, end }: { readonly from: number; readonly end: number },
): void {
  const firstSection = sectionCountOf(geometry);
  for (let index = from; index < end; index++) {
    const keySlot = keySlotOf(keySlots, keys.bytes, keys.from(index), keys.to(index));
    SECTIONS[index] = firstSection + Math.floor(keySlot / keySlots.slotsPerSection);
    SLOTS[index] = keySlot % keySlots.slotsPerSection;
  }
}

/**
 * Reads the counters into the CPU cache. Each step from a section to its counter may miss the cache. The CPU overlaps
 * the misses of one step in these short loops, whereas the main loop would pay for them one at a time.
 */
export function prefetch(hot: HotSections, from: number, end: number): void {
  let sink = 0;
  for (let index = from; index < end; index++) sink ^= countersAt(hot, SECTIONS[index] ?? -1)?.peekHeader() ?? 0;
  for (let index = from; index < end; index++)
    WORD_INDEXES[index] = countersAt(hot, SECTIONS[index] ?? -1)?.peekPage(SLOTS[index] ?? 0) ?? 0;
  for (let index = from; index < end; index++)
    sink ^= countersAt(hot, SECTIONS[index] ?? -1)?.peekWord(WORD_INDEXES[index] ?? 0) ?? 0;
  SINK[0] = sink;
}

/** The bounds are checked first, because V8 deoptimises a read outside an array. */
export function countersAt(hot: HotSections, section: number): HotCounters | undefined {
  return section >= 0 && section < hot.length ? hot[section] : undefined;
}
