import { assert } from '../../base/assert.js';
import { type Epoch, NO_SEQ, type Seq, toEpoch } from '../../model/ids.js';
import { type Handoff, isSameHandoff } from '../../model/window.js';
import type { Caller } from './command.js';

/** An immutable value, shared by neighbouring sections with the same history. Invariant: base <= maxSeq. */
export interface Section {
  /** `undefined` while the section is unassigned. */
  readonly owner: Caller | undefined;
  /** Increases with every grant. 0 if the section never had an owner. */
  readonly epoch: Epoch;
  readonly base: Seq;
  readonly maxSeq: Seq;
  /** The successor in a planned move, which receives the section when the owner releases it. */
  readonly next: Caller | undefined;
  /** The counters that the last released epoch left for the next epoch only. */
  readonly handoff: Handoff | undefined;
  /** The section is excluded from rebalancing, regardless of its owner. */
  readonly isPinned: boolean;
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
 * The sections of a set, with a bitmap of the boundaries between unequal neighbours. Unused sections form a few long
 * ranges. A query finds them in the bitmap without reading the sections, so its cost follows the sections in use.
 */
export class SectionTable {
  readonly #values: Section[] = [];
  /** Bit n is set if section n differs from section n - 1. */
  #boundaries = new Int32Array(0);

  constructor(sectionCount: number) {
    this.growTo(sectionCount);
  }

  /** Appends sections that never had an owner. */
  growTo(sectionCount: number): void {
    const known = this.#values.length;
    assert(sectionCount >= known, 'a set never loses sections');
    if (sectionCount === known) return;
    this.#values.length = sectionCount;
    // oxlint-disable-next-line unicorn/no-array-fill-with-reference-type -- Sections are immutable, and equal ones share one object.
    this.#values.fill(UNTOUCHED, known);
    const boundaries = new Int32Array(Math.ceil(sectionCount / WORD_BITS));
    boundaries.set(this.#boundaries);
    this.#boundaries = boundaries;
    this.#updateBoundary(known);
  }

  get values(): readonly Section[] {
    return this.#values;
  }

  /** Whether the range is not empty and lies within the set. */
  contains({ firstSection, sectionCount }: RangeBounds): boolean {
    return firstSection >= 0 && sectionCount >= 1 && firstSection + sectionCount <= this.#values.length;
  }

  fill(range: RangeBounds, value: Section): void {
    assert(this.contains(range), 'the sections lie within the set');
    assert(value.base <= value.maxSeq, 'base <= maxSeq');
    const end = range.firstSection + range.sectionCount;
    this.#values.fill(value, range.firstSection, end);
    // Only the two ends can become boundaries, and the old boundaries between them disappear.
    for (let section = range.firstSection; section < end; section = this.#nextBoundary(section, end)) this.#updateBoundary(section);
    if (end < this.#values.length) this.#updateBoundary(end);
  }

  /** Splits a range, by default the whole set, at its boundaries. Returns nothing unless the set contains the range. */
  ranges(within: RangeBounds = { firstSection: 0, sectionCount: this.#values.length }): UniformRange[] {
    if (!this.contains(within)) return [];
    const ranges: UniformRange[] = [];
    const end = within.firstSection + within.sectionCount;
    for (let firstSection = within.firstSection; firstSection < end; ) {
      const next = this.#nextBoundary(firstSection, end);
      ranges.push({ firstSection, sectionCount: next - firstSection, value: this.#values[firstSection] ?? UNTOUCHED });
      firstSection = next;
    }
    return ranges;
  }

  /** Returns the first boundary in (after, end), or `end` if there is none. */
  #nextBoundary(after: number, end: number): number {
    for (let section = after + 1; section < end; section += WORD_BITS - (section % WORD_BITS)) {
      const bits = (this.#boundaries[Math.floor(section / WORD_BITS)] ?? 0) >> (section % WORD_BITS);
      if (bits !== 0) return Math.min(end, section + trailingZeros(bits));
    }
    return end;
  }

  #updateBoundary(section: number): void {
    const isBoundary = section > 0 && !isSameSection(this.#values[section - 1], this.#values[section]);
    const index = Math.floor(section / WORD_BITS);
    const bit = 1 << (section % WORD_BITS);
    const word = this.#boundaries[index] ?? 0;
    this.#boundaries[index] = isBoundary ? word | bit : word & ~bit;
  }
}

/** Compares by value, because equal neighbours may be distinct objects, for example after a restart. */
export function isSameSection(one: Section | undefined, other: Section | undefined): boolean {
  if (one === other) return true;
  if (one === undefined || other === undefined) return false;
  return (
    one.maxSeq === other.maxSeq &&
    one.base === other.base &&
    one.epoch === other.epoch &&
    one.isPinned === other.isPinned &&
    isSameCaller(one.owner, other.owner) &&
    isSameCaller(one.next, other.next) &&
    isSameHandoff(one.handoff, other.handoff)
  );
}

function isSameCaller(one: Caller | undefined, other: Caller | undefined): boolean {
  return one?.allocId === other?.allocId && one?.incarnation === other?.incarnation;
}

function trailingZeros(bits: number): number {
  return WORD_BITS - 1 - Math.clz32(bits & -bits);
}
