import { assert } from '../../base/assert.ts';
import type { OwnCeiling } from '../../model/ceilings.ts';
import { type AllocId, type Epoch, NO_SEQ, type Seq, toEpoch } from '../../model/ids.ts';
import { type Handoff, isSameHandoff } from '../../model/window.ts';
import { SECTIONS_PER_WINDOW_BLOCK } from '../../rpc/limits.ts';
import type { Caller } from './command.ts';
import { FrozenBlock, SECTIONS_PER_BLOCK } from './frozen-block.ts';

/** An immutable value, shared by neighbouring sections with the same history. Invariant: base <= maxSeq. */
export interface Section {
  /** `undefined` while the section is unassigned. */
  readonly owner: Caller | undefined;
  /** Increases with every grant. 0 if the section never had an owner. */
  readonly epoch: Epoch;
  readonly base: Seq;
  readonly maxSeq: Seq;
  /** The key slots with a ceiling of their own, in slot order. They outlast epochs. Never empty, and never shared. */
  readonly ceilings?: readonly OwnCeiling[] | undefined;
  /** The successor in a planned move, which receives the section when the owner releases it. */
  readonly next: Caller | undefined;
  /** The counters that the last released epoch left for the next epoch only. */
  readonly handoff: Handoff | undefined;
  /** The section is excluded from rebalancing, regardless of its owner. */
  readonly isPinned: boolean;
  /** The last release was quiet, and at most one grant has followed. */
  readonly isQuiet?: boolean;
}

export const UNTOUCHED: Section = {
  owner: undefined,
  epoch: toEpoch(0),
  base: NO_SEQ,
  maxSeq: NO_SEQ,
  next: undefined,
  handoff: undefined,
  isPinned: false,
};

/** The sections [firstSection, firstSection + sectionCount). */
export interface RangeBounds {
  readonly firstSection: number;
  readonly sectionCount: number;
}

/** A range of sections that all equal `value`. */
export interface UniformRange extends RangeBounds {
  readonly value: Section;
}

const WORD_BITS = 32;

/**
 * The sections of a set, indexed so that a query need not read them all. Unused sections form a few long ranges, and
 * sections in use still share their placement with their neighbours.
 */
export class SectionTable {
  readonly #values: Section[] = [];
  readonly #valueBoundaries = new Boundaries(this.#values, isSameSection);
  readonly #placementBoundaries = new Boundaries(this.#values, isSamePlacement);
  /**
   * For each window block, the routing version that was current at its last change. It is not replicated. A store that
   * loads its state counts every block as changed, which only makes it send more.
   */
  readonly #changedAt: number[] = [];
  /** Like `#changedAt`, for the changes that only named a successor, which `#changedAt` omits. It has holes. */
  readonly #plannedAt: number[] = [];
  readonly #blocks: FrozenBlock<Section>[] = [];
  /** The blocks that freeze() returned last. Any older ones that differ are detached already. */
  #frozen: readonly FrozenBlock<Section>[] = [];

  constructor(sectionCount: number) {
    this.growTo(sectionCount);
  }

  /** Appends sections that never had an owner. */
  growTo(sectionCount: number): void {
    const known = this.#values.length;
    assert(sectionCount >= known, 'a set never loses sections');
    if (sectionCount === known) return;
    this.#detachBlocks(known, sectionCount);
    this.#values.length = sectionCount;
    // Sections are immutable, and equal ones share one object.
    // oxlint-disable-next-line unicorn/no-array-fill-with-reference-type
    this.#values.fill(UNTOUCHED, known);
    this.#valueBoundaries.grown(known);
    this.#placementBoundaries.grown(known);
    while (this.#changedAt.length * SECTIONS_PER_WINDOW_BLOCK < sectionCount) this.#changedAt.push(0);
    this.#plannedAt.length = this.#changedAt.length;
  }

  get values(): readonly Section[] {
    return this.#values;
  }

  /** Returns all sections as they are now, without copying them. A block is the same object until it changes. */
  freeze(): readonly FrozenBlock<Section>[] {
    this.#frozen = this.#blocks.slice();
    return this.#frozen;
  }

  /** Call BEFORE the sections [first, end) change or are appended. */
  #detachBlocks(first: number, end: number): void {
    for (let block = Math.floor(first / SECTIONS_PER_BLOCK); block * SECTIONS_PER_BLOCK < end; block++) {
      if (this.#blocks[block] !== this.#frozen[block]) continue;
      this.#blocks[block]?.detach();
      this.#blocks[block] = new FrozenBlock(this.#values, block);
    }
  }

  /** Whether the range is not empty and lies within the set. */
  contains({ firstSection, sectionCount }: RangeBounds): boolean {
    return firstSection >= 0 && sectionCount >= 1 && firstSection + sectionCount <= this.#values.length;
  }

  /** `versionValue` is the routing version BEFORE the change. */
  fill(range: RangeBounds, value: Section, versionValue = 0): void {
    assert(this.contains(range), 'the sections lie within the set');
    assert(value.base <= value.maxSeq, 'base <= maxSeq');
    const { firstSection, sectionCount } = range;
    const end = firstSection + sectionCount;
    // The owner learns of a raise from its reply, so a raise does not count as a change of its window.
    const isRaise = sectionCount === 1 && isSameGrant(this.#values[firstSection] ?? UNTOUCHED, value);
    const { next } = value;
    const isPlan = next !== undefined && this.ranges(range).every((old) => isSameGrant({ ...old.value, next }, value));
    this.#detachBlocks(firstSection, end);
    this.#values.fill(value, firstSection, end);
    this.#valueBoundaries.filled(firstSection, end);
    if (isRaise) return;
    this.#placementBoundaries.filled(firstSection, end);
    this.#markChanged(range, versionValue, isPlan ? this.#plannedAt : this.#changedAt);
  }

  #markChanged({ firstSection, sectionCount }: RangeBounds, versionValue: number, versions = this.#changedAt): void {
    const end = firstSection + sectionCount;
    versions.fill(
      versionValue,
      Math.floor(firstSection / SECTIONS_PER_WINDOW_BLOCK),
      Math.ceil(end / SECTIONS_PER_WINDOW_BLOCK),
    );
  }

  /** Counts the blocks whose windows name this AllocSvr's address as changed after the given routing version. */
  markHandoffsFrom(id: AllocId, versionValue: number): void {
    for (const range of this.ranges()) if (range.value.handoff?.from === id) this.#markChanged(range, versionValue);
  }

  /** The window blocks that may differ from those of the given routing version, in order. 0 selects all. */
  blocksChangedSince(versionValue: number): number[] {
    return [...this.#changedAt.keys()].filter(
      (block) => Math.max(this.#changedAt[block] ?? 0, this.#plannedAt[block] ?? 0) >= versionValue,
    );
  }

  /** The successor of all the caller's sections in a block, if only moves were planned there since that version. */
  plannedSuccessorOf(caller: Caller, block: number, versionValue: number): AllocId | undefined {
    if ((this.#changedAt[block] ?? 0) >= versionValue) return undefined;
    const sections = this.#values.slice(block * SECTIONS_PER_WINDOW_BLOCK, (block + 1) * SECTIONS_PER_WINDOW_BLOCK);
    const ids = sections.filter(({ owner }) => isSameCaller(owner, caller)).map(({ next }) => next?.allocId);
    return ids.every((id) => id === ids[0]) ? ids[0] : undefined;
  }

  /** Splits a range, by default the whole set, at its boundaries. Returns nothing unless the set contains the range. */
  ranges(within: RangeBounds = { firstSection: 0, sectionCount: this.#values.length }): UniformRange[] {
    return this.contains(within) ? this.#valueBoundaries.split(within) : [];
  }

  /** Splits the set wherever the placement changes. Each `value` is the first section of its range. */
  placementRanges(): UniformRange[] {
    return this.#placementBoundaries.split({ firstSection: 0, sectionCount: this.#values.length });
  }
}

/** A bitmap in which bit n is set unless section n is like section n - 1. */
class Boundaries {
  readonly #values: readonly Section[];
  readonly #isAlike: (one: Section, other: Section) => boolean;
  #words = new Int32Array(0);

  constructor(values: readonly Section[], isAlike: (one: Section, other: Section) => boolean) {
    this.#values = values;
    this.#isAlike = isAlike;
  }

  /** Call after equal sections were appended at `first`. */
  grown(first: number): void {
    const words = new Int32Array(Math.ceil(this.#values.length / WORD_BITS));
    words.set(this.#words);
    this.#words = words;
    this.#update(first);
  }

  /** Call after [first, end) got one value. Only the two ends can become boundaries; those in between disappear. */
  filled(first: number, end: number): void {
    for (let section = first; section < end; section = this.#next(section, end)) this.#update(section);
    this.#update(end);
  }

  split(within: RangeBounds): UniformRange[] {
    const ranges: UniformRange[] = [];
    const end = within.firstSection + within.sectionCount;
    for (let firstSection = within.firstSection; firstSection < end;) {
      const next = this.#next(firstSection, end);
      ranges.push({ firstSection, sectionCount: next - firstSection, value: this.#values[firstSection] ?? UNTOUCHED });
      firstSection = next;
    }
    return ranges;
  }

  /** Returns the first boundary in (after, end), or `end` if there is none. */
  #next(after: number, end: number): number {
    for (let section = after + 1; section < end; section += WORD_BITS - (section % WORD_BITS)) {
      const bits = (this.#words[Math.floor(section / WORD_BITS)] ?? 0) >> (section % WORD_BITS);
      if (bits !== 0) return Math.min(end, section + trailingZeros(bits));
    }
    return end;
  }

  #update(section: number): void {
    if (section === 0 || section === this.#values.length) return;
    const isBoundary = !this.#isAlike(this.#values[section - 1] ?? UNTOUCHED, this.#values[section] ?? UNTOUCHED);
    const index = Math.floor(section / WORD_BITS);
    const bit = 1 << (section % WORD_BITS);
    const word = this.#words[index] ?? 0;
    this.#words[index] = isBoundary ? word | bit : word & ~bit;
  }
}

/** Compares by value, because equal neighbours may be distinct objects, for example after a restart. */
export function isSameSection(one: Section | undefined, other: Section | undefined): boolean {
  if (one === other) return true;
  return one !== undefined && other !== undefined && isSameCeiling(one, other) && isSameGrant(one, other);
}

/** A section with own ceilings is like no other, so it never merges into a range. */
export function isSameCeiling(one: Section, other: Section): boolean {
  return one.maxSeq === other.maxSeq && one.ceilings === undefined && other.ceilings === undefined;
}

/** Compares everything that a raise leaves unchanged. */
function isSameGrant(one: Section, other: Section): boolean {
  return (
    one.base === other.base &&
    one.isQuiet === other.isQuiet &&
    isSamePlacement(one, other) &&
    isSameHandoff(one.handoff, other.handoff)
  );
}

/** Compares what the routing table and the arbiter see of a section: everything except its numbers and its digest. */
function isSamePlacement(one: Section, other: Section): boolean {
  return (
    one.epoch === other.epoch &&
    one.isPinned === other.isPinned &&
    isSameCaller(one.owner, other.owner) &&
    isSameCaller(one.next, other.next) &&
    (one.owner !== undefined || one.handoff?.from === other.handoff?.from)
  );
}

function isSameCaller(one: Caller | undefined, other: Caller | undefined): boolean {
  return one?.allocId === other?.allocId && one?.incarnation === other?.incarnation;
}

function trailingZeros(bits: number): number {
  return WORD_BITS - 1 - Math.clz32(bits & -bits);
}
