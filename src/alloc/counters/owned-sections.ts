import { assert } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import type { AllocId, Epoch, SectionId, Seq } from '../../model/ids.ts';
import { diffWindows, type WindowRange } from '../../model/window.ts';
import { SECTIONS_PER_WINDOW_BLOCK } from '../../rpc/limits.ts';
import type { CounterPages } from './counters.ts';
import type { HotCounters } from './hot-counters.ts';
import type { SectionAllocator } from './section-allocator.ts';

/** The sections that one renewal reads in `scanUnusedCount`. That takes a fraction of a millisecond. */
const SECTIONS_PER_SCAN = 512;
/**
 * With more sections in use, a short gap between them is not given up ahead of its neighbours. Each such gap would add
 * two ranges to the routing table, which is sent again after every batch of the move.
 */
const USED_PER_GAP_SECTION = 1_024;

interface Adoption {
  /** Number of allocators whose epoch has ended. */
  readonly lostCount: number;
  /** A section that the windows grant at an epoch that we already opened and lost. It stays closed. */
  readonly refused: { readonly section: SectionId; readonly epoch: Epoch } | undefined;
}

/** Neighbouring sections that were never used in their epoch, so all their numbers are at or below `base`. */
export interface IdleRange extends OwnedSectionRange {
  readonly epoch: Epoch;
  readonly base: Seq;
}

export interface OwnedSectionRange {
  readonly firstSection: SectionId;
  readonly sectionCount: number;
}

/**
 * The sections of one incarnation. An allocator is opened on first use, so an unused section costs no memory or time,
 * and taking over thousands is as fast as reading the table.
 *
 * An incarnation opens a (section, epoch) at most once. Lost counters are never recreated from `base`, because numbers
 * above it were handed out. Counters of an old epoch never return (A -> B -> A). See allocation rules 4 and 12.
 */
export class OwnedSections {
  readonly #open: (range: WindowRange, section: SectionId, installed: CounterPages | undefined) => SectionAllocator;
  /** The windows of the newest table, in section order. */
  #windows: readonly WindowRange[] = [];
  #newWindows: readonly WindowRange[] = [];
  #count = 0;
  readonly #allocators = new Map<SectionId, SectionAllocator>();
  /** Indexed by section, up to the highest opened one. A lookup costs a third of a map lookup. */
  readonly #hotBySection: (HotCounters | undefined)[] = [];
  /** The highest epoch opened for each section. One number suffices because epochs only grow. */
  readonly #openedEpochs = new Map<SectionId, Epoch>();
  /** Ranges given up unopened that the newest table still assigns to us, in section order. */
  #givenUp: readonly IdleRange[] = [];
  #unusedScan: { readonly allocators: Iterator<SectionAllocator>; sum: bigint } | undefined;
  #unusedCount = 0n;

  /** `open` creates the allocator for one section of a range, with the previous owner's counters if there are any. */
  constructor(options: {
    readonly open: (range: WindowRange, section: SectionId, installed: CounterPages | undefined) => SectionAllocator;
  }) {
    this.#open = options.open;
  }

  /** Returns the allocator of an owned section, which may be sealed. The first call opens it. */
  get(section: SectionId): SectionAllocator | undefined {
    return this.#allocators.get(section) ?? this.#openAt(section);
  }

  /** Returns the allocator only if the section was already opened. */
  at(section: SectionId): SectionAllocator | undefined {
    return this.#allocators.get(section);
  }

  /** A live view of the opened sections' counters, indexed by section, for the fast path. */
  get hotCounters(): readonly (HotCounters | undefined)[] {
    return this.#hotBySection;
  }

  /** Returns the section's window if it must wait for a handoff before it opens, otherwise `undefined`. */
  awaited(section: SectionId): WindowRange | undefined {
    const range = rangeAt(this.#windows, section);
    return range !== undefined && this.#isAwaited(section, range) ? range : undefined;
  }

  /** The sections of the newest table's changed windows that await their counters. */
  awaitedSections(): SectionId[] {
    const sections: SectionId[] = [];
    for (const range of this.#newWindows) {
      const end = range.handoff === undefined ? 0 : range.firstSection + range.sectionCount;
      for (let section = range.firstSection; section < end; section++)
        if (this.#isAwaited(section, range)) sections.push(section);
    }
    return sections;
  }

  /**
   * Opens a section that awaited a handoff, with the counters or permanently without them. Returns false and does
   * nothing if the epoch is no longer ours or was opened meanwhile.
   */
  install(section: SectionId, epoch: Epoch, installed: CounterPages | undefined): boolean {
    const range = this.awaited(section);
    if (range?.epoch !== epoch) return false;
    this.#openWith(range, section, installed);
    return true;
  }

  /**
   * Gives up the unused sections of the selected ranges. They are never opened in this epoch, so they can move by range
   * with nothing to copy or seal (allocation rule 13a). The cost depends only on the sections in use.
   */
  giveUpIdle(isWanted: (range: WindowRange) => boolean): readonly IdleRange[] {
    return this.#giveUp(this.#windows.filter(isWanted), 1);
  }

  /** Gives up the unused sections of the windows that the newest table changed. */
  giveUpNew(): readonly IdleRange[] {
    return this.#giveUp(this.#newWindows, 1);
  }

  /**
   * Gives up the unused sections of the changed windows that are leaving. Short gaps move with the sections around
   * them.
   */
  giveUpLeaving(): readonly IdleRange[] {
    const leaving = this.#newWindows.filter((range) => range.leaving);
    return this.#giveUp(
      leaving,
      Math.min(SECTIONS_PER_WINDOW_BLOCK, Math.ceil(this.#allocators.size / USED_PER_GAP_SECTION)),
    );
  }

  /** Whether the section was given up but the newest table still assigns it to us. */
  isGivenUp(section: SectionId): boolean {
    return rangeAt(this.#givenUp, section) !== undefined;
  }

  /** Whether the newest table still assigns us part of a range that was given up. */
  holdsGivenUp(range: IdleRange): boolean {
    const next = this.#givenUp[firstAfter(this.#givenUp, range.firstSection)];
    return (
      next !== undefined && next.epoch === range.epoch && next.firstSection < range.firstSection + range.sectionCount
    );
  }

  /**
   * The sum of the numbers left in open windows. It bounds what uids skip if this process crashes now. Each call
   * scans up to SECTIONS_PER_SCAN further sections and returns the sum of the last complete scan.
   */
  scanUnusedCount(): bigint {
    const scan = this.#unusedScan ?? { allocators: this.#allocators.values(), sum: 0n };
    this.#unusedScan = scan;
    for (let count = 0; count <= SECTIONS_PER_SCAN && this.#unusedScan !== undefined; count++) {
      const { done, value } = scan.allocators.next();
      if (done) [this.#unusedCount, this.#unusedScan] = [scan.sum, undefined];
      else if (value.isOpen) scan.sum += value.maxSeq - value.sharedMax;
    }
    return this.#unusedCount;
  }

  values(): IterableIterator<SectionAllocator> {
    return this.#allocators.values();
  }

  /** Number of owned sections, opened or not. */
  get count(): number {
    return this.#count;
  }

  /** Number of sections that have an allocator. */
  get openedCount(): number {
    return this.#allocators.size;
  }

  /** Whether a planned move takes the section away. */
  isLeaving(section: SectionId): boolean {
    return rangeAt(this.#windows, section)?.leaving === true;
  }

  /** The sections that have a planned move in the table of this moment. */
  *leavingSections(): Generator<SectionId> {
    for (const { firstSection, sectionCount } of this.#windows.filter(({ leaving }) => leaving))
      for (let section = firstSection; section < firstSection + sectionCount; section++) yield section;
  }

  /** Whether a planned move takes the section to `allocId`. */
  isLeavingTo(section: SectionId, allocId: AllocId): boolean {
    const range = rangeAt(this.#windows, section);
    return range?.leaving === true && range.next === allocId;
  }

  /** Returns the open allocators in section order. */
  openAllocators(): SectionAllocator[] {
    return [...this.#allocators.values()]
      .filter(({ isOpen }) => isOpen)
      .sort((one, other) => one.section - other.section);
  }

  /**
   * Returns the windows that differ from the current ones. Throws PROTOCOL if one has an older epoch than its
   * allocator, because epochs never decrease within a generation.
   */
  check(windows: readonly WindowRange[]): readonly WindowRange[] {
    const { added } = diffWindows(this.#windows, windows);
    for (const section of keysIn(this.#allocators, added)) {
      const [range, epoch = 0] = [rangeAt(added, section), this.at(section)?.epoch];
      if (range !== undefined && range.epoch < epoch)
        throw new SeqError(
          'PROTOCOL',
          `a window for section ${section} at epoch ${range.epoch}, and it is open at epoch ${epoch}`,
        );
    }
    return added;
  }

  /**
   * Adopts the windows of the newest table. They must be in section order and must have passed check(). Windows that
   * are the same objects as before are skipped.
   */
  adopt(windows: readonly WindowRange[]): Adoption {
    const { removed, added } = diffWindows(this.#windows, windows);
    this.#windows = windows;
    this.#newWindows = added;
    this.#count += sectionCountIn(added) - sectionCountIn(removed);
    this.#givenUp = this.#givenUp.flatMap((range) => overlapsOf(range, windows));
    let lostCount = 0;
    for (const section of keysIn(this.#allocators, removed)) {
      const [range, allocator] = [rangeAt(added, section), this.at(section)];
      assert(allocator !== undefined, 'a listed section is open');
      if (range?.epoch === allocator.epoch) {
        allocator.learnMaxSeq(range.maxSeq);
        continue;
      }
      assert(
        range === undefined || range.epoch > allocator.epoch,
        'Within a generation, `epoch` and `routingVersion` never go back',
      );
      this.#set(section, undefined);
      allocator.lose();
      lostCount += 1;
    }
    return { lostCount, refused: this.#firstLostEpoch() };
  }

  #openAt(section: SectionId): SectionAllocator | undefined {
    const range = rangeAt(this.#windows, section);
    if (
      range === undefined ||
      this.#isOpened(section, range.epoch) ||
      this.isGivenUp(section) ||
      this.awaited(section) !== undefined
    )
      return undefined;
    return this.#openWith(range, section, undefined);
  }

  #isAwaited(section: SectionId, range: WindowRange): boolean {
    return (
      range.handoff !== undefined && range.handoff.epoch === range.epoch - 1 && !this.#isOpened(section, range.epoch)
    );
  }

  #giveUp(windows: readonly WindowRange[], sectionCountMin: number): readonly IdleRange[] {
    // A window with counters to install is never idle, even if none of its sections is open yet.
    const wanted = windows.filter(({ epoch, handoff }) => handoff?.epoch !== epoch - 1);
    if (wanted.length === 0) return [];
    const used = keysIn(this.#allocators, wanted);
    const taken = [...used.map((firstSection) => ({ firstSection, sectionCount: 1 })), ...this.#givenUp].sort(
      bySection,
    );
    const idle = wanted
      .flatMap((range) => gapsIn(range, taken))
      .filter(({ sectionCount }) => sectionCount >= sectionCountMin);
    this.#givenUp = [...this.#givenUp, ...idle].sort(bySection);
    return idle;
  }

  #isOpened(section: SectionId, epoch: Epoch): boolean {
    return (this.#openedEpochs.get(section) ?? 0) >= epoch;
  }

  #openWith(range: WindowRange, section: SectionId, installed: CounterPages | undefined): SectionAllocator {
    this.#openedEpochs.set(section, range.epoch);
    const allocator = this.#open(range, section, installed);
    this.#set(section, allocator);
    return allocator;
  }

  #set(section: SectionId, allocator: SectionAllocator | undefined): void {
    if (allocator === undefined) this.#allocators.delete(section);
    else this.#allocators.set(section, allocator);
    while (this.#hotBySection.length <= section) this.#hotBySection.push(undefined);
    this.#hotBySection[section] = allocator?.hot;
  }

  #firstLostEpoch(): Adoption['refused'] {
    for (const section of keysIn(this.#openedEpochs, this.#newWindows)) {
      const [range, epoch] = [rangeAt(this.#newWindows, section), this.#openedEpochs.get(section)];
      if (range !== undefined && epoch !== undefined && range.epoch <= epoch && !this.#allocators.has(section))
        return { section, epoch };
    }
    return undefined;
  }
}

/** Returns the map's keys that lie in `ranges`, which are in section order. It iterates over whichever is smaller. */
export function keysIn(map: ReadonlyMap<SectionId, unknown>, ranges: readonly OwnedSectionRange[]): SectionId[] {
  if (map.size < sectionCountIn(ranges))
    return [...map.keys()].filter((section) => rangeAt(ranges, section) !== undefined);
  const keys: SectionId[] = [];
  for (const { firstSection, sectionCount } of ranges) {
    for (let section = firstSection; section < firstSection + sectionCount; section++)
      if (map.has(section)) keys.push(section);
  }
  return keys;
}

function sectionCountIn(ranges: readonly OwnedSectionRange[]): number {
  return ranges.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
}

export function bySection(one: OwnedSectionRange, other: OwnedSectionRange): number {
  return one.firstSection - other.firstSection;
}

/** Returns the parts of a range that `taken`, which is in section order, does not cover. */
function gapsIn(
  { firstSection, sectionCount, epoch, base }: WindowRange,
  taken: readonly OwnedSectionRange[],
): IdleRange[] {
  const gaps: IdleRange[] = [];
  const end = firstSection + sectionCount;
  let from: number = firstSection;
  const add = (to: number): void => {
    if (to > from) gaps.push({ firstSection: from as SectionId, sectionCount: to - from, epoch, base });
  };
  for (let at = firstAfter(taken, firstSection); at < taken.length; at += 1) {
    const next = taken[at];
    if (next === undefined || next.firstSection >= end) break;
    add(next.firstSection);
    from = Math.max(from, next.firstSection + next.sectionCount);
  }
  add(end);
  return gaps;
}

/** Returns the parts of a range that the windows still contain at the same epoch. */
function overlapsOf(range: IdleRange, windows: readonly WindowRange[]): IdleRange[] {
  const overlaps: IdleRange[] = [];
  const end = range.firstSection + range.sectionCount;
  for (let at = firstAfter(windows, range.firstSection); at < windows.length; at += 1) {
    const window = windows[at];
    if (window === undefined || window.firstSection >= end) break;
    const from = Math.max(range.firstSection, window.firstSection);
    const to = Math.min(end, window.firstSection + window.sectionCount);
    if (window.epoch === range.epoch)
      overlaps.push({ ...range, firstSection: from as SectionId, sectionCount: to - from });
  }
  return overlaps;
}

/** Returns the index of the first range that contains or follows the section. `ranges` is in section order. */
export function firstAfter(ranges: readonly OwnedSectionRange[], section: SectionId): number {
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const range = ranges[middle];
    assert(range !== undefined, 'the middle lies between the ends');
    if (range.firstSection + range.sectionCount <= section) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns the range that contains the section. `ranges` is in section order. */
export function rangeAt<Range extends OwnedSectionRange>(
  ranges: readonly Range[],
  section: SectionId,
): Range | undefined {
  const range = ranges[firstAfter(ranges, section)];
  return range !== undefined && range.firstSection <= section ? range : undefined;
}
