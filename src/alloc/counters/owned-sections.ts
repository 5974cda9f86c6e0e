import { assert } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import type { AllocId, Epoch, SectionId, Seq } from '../../model/ids.js';
import type { WindowRange } from '../../model/window.js';
import type { CounterPages } from './counters.js';
import type { HotCounters } from './hot-counters.js';
import type { SectionAllocator } from './section-allocator.js';

interface Adoption {
  /** Number of allocators whose epoch has ended. */
  readonly lostCount: number;
  /** A section that the windows grant at an epoch that we already opened and lost. It stays closed. */
  readonly refused: { readonly section: SectionId; readonly epoch: Epoch } | undefined;
}

/** Neighbouring sections that were never used in their epoch, so all their numbers are at or below `base`. */
export interface IdleRange extends SectionRange {
  readonly epoch: Epoch;
  readonly base: Seq;
}

interface SectionRange {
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
  readonly #allocators = new Map<SectionId, SectionAllocator>();
  /** Indexed by section, up to the highest opened one. A lookup costs a third of a map lookup. */
  readonly #hotBySection: (HotCounters | undefined)[] = [];
  /** The highest epoch opened for each section. One number suffices because epochs only grow. */
  readonly #openedEpochs = new Map<SectionId, Epoch>();
  /** Ranges given up unopened that the newest table still assigns to us, in section order. */
  #givenUp: readonly IdleRange[] = [];

  /** `open` creates the allocator for one section of a range, with the previous owner's counters if there are any. */
  constructor(options: { readonly open: (range: WindowRange, section: SectionId, installed: CounterPages | undefined) => SectionAllocator }) {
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
    return range?.handoff !== undefined && range.handoff.epoch === range.epoch - 1 && !this.#isOpened(section, range.epoch) ? range : undefined;
  }

  /** Every section that awaits its counters. */
  awaitedSections(): SectionId[] {
    return this.#windows.flatMap(({ firstSection, sectionCount, handoff }) =>
      handoff === undefined ? [] : sectionsFrom(firstSection, sectionCount).filter((section) => this.awaited(section) !== undefined),
    );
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
    const taken = [
      ...[...this.#allocators.keys()].map((firstSection) => ({ firstSection, sectionCount: 1 })),
      ...this.#givenUp,
      ...this.#windows.filter(({ firstSection, handoff }) => handoff !== undefined && this.awaited(firstSection) !== undefined),
    ].sort((one, other) => one.firstSection - other.firstSection);
    const idle = this.#windows.filter(isWanted).flatMap((range) => gapsIn(range, taken));
    this.#givenUp = [...this.#givenUp, ...idle].sort((one, other) => one.firstSection - other.firstSection);
    return idle;
  }

  /** Whether the section was given up but the newest table still assigns it to us. */
  isGivenUp(section: SectionId): boolean {
    return rangeAt(this.#givenUp, section) !== undefined;
  }

  /** Whether the newest table still assigns us part of a range that was given up. */
  holdsGivenUp(range: IdleRange): boolean {
    const next = this.#givenUp[firstAfter(this.#givenUp, range.firstSection)];
    return next !== undefined && next.epoch === range.epoch && next.firstSection < range.firstSection + range.sectionCount;
  }

  /** The sum of the numbers left in open windows. It bounds what uids skip if this process crashes now. */
  get unusedCount(): bigint {
    let count = 0n;
    for (const { isOpen, maxSeq, trueMax } of this.#allocators.values()) if (isOpen) count += maxSeq - trueMax;
    return count;
  }

  values(): IterableIterator<SectionAllocator> {
    return this.#allocators.values();
  }

  /** Number of owned sections, opened or not. */
  get count(): number {
    return this.#windows.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
  }

  /** Whether a planned move takes the section to `allocId`. */
  isLeavingTo(section: SectionId, allocId: AllocId): boolean {
    const range = rangeAt(this.#windows, section);
    return range?.leaving === true && range.next === allocId;
  }

  /** Returns the open allocators in section order. */
  openAllocators(): SectionAllocator[] {
    return [...this.#allocators.values()].filter(({ isOpen }) => isOpen).sort((one, other) => one.section - other.section);
  }

  /** Throws PROTOCOL if a window has an older epoch than its allocator. Epochs never decrease within a generation. */
  check(windows: readonly WindowRange[]): void {
    for (const [section, { epoch }] of this.#allocators) {
      const range = rangeAt(windows, section);
      if (range !== undefined && range.epoch < epoch)
        throw new SeqError('PROTOCOL', `a window for section ${section} at epoch ${range.epoch}, and it is open at epoch ${epoch}`);
    }
  }

  /** Adopts the windows of the newest table. They must be in section order and must have passed check(). */
  adopt(windows: readonly WindowRange[]): Adoption {
    this.#windows = windows;
    this.#givenUp = this.#givenUp.flatMap((range) => overlapsOf(range, windows));
    let lostCount = 0;
    for (const [section, allocator] of this.#allocators) {
      const range = rangeAt(windows, section);
      if (range?.epoch === allocator.epoch) {
        allocator.learnMaxSeq(range.maxSeq);
        continue;
      }
      assert(range === undefined || range.epoch > allocator.epoch, 'Within a generation, `epoch` and `routingVersion` never go back');
      this.#set(section, undefined);
      allocator.lose();
      lostCount += 1;
    }
    return { lostCount, refused: this.#firstLostEpoch() };
  }

  #openAt(section: SectionId): SectionAllocator | undefined {
    const range = rangeAt(this.#windows, section);
    if (range === undefined || this.#isOpened(section, range.epoch) || this.isGivenUp(section) || this.awaited(section) !== undefined)
      return undefined;
    return this.#openWith(range, section, undefined);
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
    for (const [section, epoch] of this.#openedEpochs) {
      const range = rangeAt(this.#windows, section);
      if (range !== undefined && range.epoch <= epoch && !this.#allocators.has(section)) return { section, epoch };
    }
    return undefined;
  }
}

function sectionsFrom(first: SectionId, count: number): SectionId[] {
  return Array.from({ length: count }, (_, at) => (first + at) as SectionId);
}

/** Returns the parts of a range that `taken`, which is in section order, does not cover. */
function gapsIn({ firstSection, sectionCount, epoch, base }: WindowRange, taken: readonly SectionRange[]): IdleRange[] {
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
    if (window.epoch === range.epoch) overlaps.push({ ...range, firstSection: from as SectionId, sectionCount: to - from });
  }
  return overlaps;
}

/** Returns the index of the first range that contains or follows the section. `ranges` is in section order. */
function firstAfter(ranges: readonly SectionRange[], section: SectionId): number {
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
export function rangeAt<Range extends SectionRange>(ranges: readonly Range[], section: SectionId): Range | undefined {
  const range = ranges[firstAfter(ranges, section)];
  return range !== undefined && range.firstSection <= section ? range : undefined;
}
