import type { OwnCeiling } from './ceilings.ts';
import type { AllocId, Epoch, SectionId, Seq } from './ids.ts';

/** The most that one raise may add to a maxSeq, so that a faulty request cannot exhaust the number space. */
export const RAISE_DELTA_MAX = 2n ** 40n;

/** The most that an automatic raise reserves above a section's highest counter. It bounds the gap after a crash. */
export const RAISE_AHEAD_MAX = 10_000_000n;

/**
 * Identifies the counters that an owner handed off at the end of its epoch. Only the owner of the next epoch may
 * install them: once, before its first reply, and only if the digest matches (allocation rules 15 and 16).
 */
export interface Handoff {
  /** The epoch that ended. */
  readonly epoch: Epoch;
  /** SHA-256 of the counters, 64 hex digits. */
  readonly digest: string;
  /** The AllocSvr that holds the counters. */
  readonly from: AllocId;
}

export function isSameHandoff(one: Handoff | undefined, other: Handoff | undefined): boolean {
  return one === other || (one?.epoch === other?.epoch && one?.digest === other?.digest && one?.from === other?.from);
}

/** A range that a planned move will bring to this AllocSvr, which may copy the counters in advance. */
export interface IncomingRange {
  readonly firstSection: SectionId;
  /** At least 1. */
  readonly sectionCount: number;
  /** The epoch of the current owner. */
  readonly epoch: Epoch;
  readonly from: AllocId;
  /** `host:port` of the current owner. */
  readonly fromAddress: string;
}

/** A range of sections with the same owner, epoch and window. Invariant: base <= maxSeq, both committed. */
export interface WindowRange {
  readonly firstSection: SectionId;
  /** At least 1. */
  readonly sectionCount: number;
  readonly epoch: Epoch;
  /** Earlier epochs allocated only numbers up to `base`. This epoch allocates above it. */
  readonly base: Seq;
  /** The highest number that may be allocated. */
  readonly maxSeq: Seq;
  /**
   * The exceptions to `base` and `maxSeq`, for a single key section. Like maxSeq, they may lack the raises of this
   * epoch.
   */
  readonly ceilings?: readonly OwnCeiling[];
  /** True if a planned move is waiting for the owner to seal and release these sections. */
  readonly leaving: boolean;
  /** The successor, if the sections are leaving. */
  readonly next?: AllocId;
  /** The previous epoch had no counters and released the sections when every earlier number was stable. */
  readonly isQuiet?: boolean;
  /** The counters that the previous epoch handed off, if any. */
  readonly handoff?: Handoff & {
    /** `host:port` of `from`, if it is still known. */
    readonly fromAddress?: string;
  };
}

/** Appends `next` to `ranges`. Merges it into the last range if the two are adjacent and `isAlike` holds. */
export function appendRange<Range extends { readonly firstSection: number; readonly sectionCount: number }>(
  ranges: Range[],
  next: Range,
  isAlike: (one: Range, other: Range) => boolean,
): void {
  const last = ranges.at(-1);
  if (last !== undefined && last.firstSection + last.sectionCount === next.firstSection && isAlike(last, next)) {
    ranges[ranges.length - 1] = { ...last, sectionCount: last.sectionCount + next.sectionCount };
  } else {
    ranges.push(next);
  }
}

/**
 * Groups the indexes in [0, count) into ranges. `isAlike` compares two indexes, and `make` builds each range. Nothing
 * is allocated per index, which suits long lists in which most neighbours are equal.
 */
export function collectRanges<Range>(options: {
  readonly count: number;
  readonly isAlike: (one: number, other: number) => boolean;
  readonly make: (first: number, count: number) => Range;
}): Range[] {
  const ranges: Range[] = [];
  let first = 0;
  for (let index = 1; index <= options.count; index += 1) {
    if (index < options.count && options.isAlike(first, index)) continue;
    ranges.push(options.make(first, index - first));
    first = index;
  }
  return ranges;
}

/** The difference between two lists of windows. Both parts are in section order. */
export interface WindowChanges {
  readonly removed: readonly WindowRange[];
  readonly added: readonly WindowRange[];
}

/** Compares two lists in section order by identity, so a window that both lists share is never read. */
export function diffWindows(before: readonly WindowRange[], after: readonly WindowRange[]): WindowChanges {
  const removed: WindowRange[] = [];
  const added: WindowRange[] = [];
  for (let from = 0, to = 0; from < before.length || to < after.length;) {
    const old = before[from];
    const next = after[to];
    if (old === next) {
      from += 1;
      to += 1;
    } else if (old !== undefined && (next === undefined || old.firstSection <= next.firstSection)) {
      removed.push(old);
      from += 1;
    } else if (next !== undefined) {
      added.push(next);
      to += 1;
    }
  }
  return { removed, added };
}
