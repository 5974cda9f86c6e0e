import { assert } from '../base/assert.ts';
import { type Incarnation, toSectionId } from '../model/ids.ts';
import { appendRange } from '../model/window.ts';
import type { Candidate, OwnedRange, Move, ViewRange } from './cluster-view.ts';

/**
 * The tolerated gap between the heaviest and the lightest target, as a fraction of an even share. Moves pause their
 * sections, so smaller gaps are left alone.
 */
const IMBALANCE_MAX = 0.1;
/** Maximum rounds of improving a plan. One is usually enough. */
const ROUNDS_MAX = 8;
/** Sections that weigh at least the owner's surplus divided by this move first, which keeps moves few. */
const BIG_PER_SURPLUS = 8;

/** A section is hot if it weighs at least an even share divided by this. Hot sections are placed first, one by one. */
const HOT_PER_SHARE = 8;
/** Calls per second that add 1 to a section's weight. An idle section weighs 1, because it needs an owner too. */
export const CALLS_PER_WEIGHT = 100;
/** Caps a section's weight whatever its owner reports, so that sums stay exact. */
const WEIGHT_MAX = 1_000_000;

/** Adjacent sections of equal weight within one owned range. */
export interface WeightedRange extends ViewRange {
  readonly owned: OwnedRange;
  /** The weight per section, an integer of at least 1. */
  readonly weight: number;
}

/** Weights of sections that are heavier than 1, in section order. */
export type Weights = readonly (readonly [section: number, weight: number])[];

/** An AllocSvr that may receive sections, with the weight that it owns or is about to receive. */
export interface WeightedCandidate {
  readonly to: Candidate;
  weight: number;
}

/** A range and the AllocSvr that receives it. */
export interface RangeAssignment {
  readonly range: WeightedRange;
  readonly to: Candidate;
}

export interface BalanceInput {
  /** The ranges that may move, each with its current owner. */
  readonly ranges: readonly WeightedRange[];
  /** Weight that cannot move or is already moving in, by incarnation. */
  readonly fixed: ReadonlyMap<Incarnation, number>;
  /** The AllocSvrs that get even shares. Any other owner loses all its movable ranges. */
  readonly targets: readonly Candidate[];
  /** Corrects even small differences, because an operator requested it. */
  readonly isForced: boolean;
}

type RangesByOwner = ReadonlyMap<Incarnation, readonly WeightedRange[]>;

/** A big section moves if at least half of it fits the surplus (`nearest`), or only if all of it does (`within`). */
type Fit = 'nearest' | 'within';

/**
 * Returns the moves that give all targets about the same weight, or none if the gain is too small. Without load data it
 * moves the fewest sections possible. After all moves the next plan is empty, because the last round found no
 * improvement.
 */
export function rebalance(input: BalanceInput): readonly Move[] {
  let placement = currentPlacement(input);
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    const better = rebalanceOnce(input, placement, 'nearest') ?? rebalanceOnce(input, placement, 'within');
    if (better === undefined) break;
    placement = better;
  }
  return mergeAdjacent(
    input.targets.flatMap((to) =>
      (placement.get(to.incarnation) ?? [])
        .filter(({ owned }) => owned.ownerIncarnation !== to.incarnation)
        .map(({ firstSection, sectionCount }) => ({ firstSection, sectionCount, to })),
    ),
  );
}

function currentPlacement({ ranges, targets }: BalanceInput): RangesByOwner {
  const placement = new Map<Incarnation, WeightedRange[]>(targets.map(({ incarnation }) => [incarnation, []]));
  for (const range of ranges) {
    const { ownerIncarnation } = range.owned;
    if (ownerIncarnation === undefined) continue;
    placement.getOrInsert(ownerIncarnation, []).push(range);
  }
  return placement;
}

/** Returns a better placement, or `undefined` if this round finds none. */
function rebalanceOnce(
  { targets: candidates, fixed, isForced }: BalanceInput,
  placement: RangesByOwner,
  fit: Fit,
): RangesByOwner | undefined {
  const weights = new Map([...placement].map(([at, ranges]) => [at, (fixed.get(at) ?? 0) + weightOf(ranges)]));
  const targets = candidates.map((to): WeightedCandidate => ({ to, weight: weights.get(to.incarnation) ?? 0 }));
  const total = [...weights.values()].reduce((sum, weight) => sum + weight, 0);
  const shares = evenShares(targets, total);
  const isMisplaced = [...placement].some(([at, ranges]) => !shares.has(at) && ranges.length > 0);
  const tolerance = Math.max(1, isForced ? 0 : (total / targets.length) * IMBALANCE_MAX);
  const before = spreadOf(targets);
  if (!isMisplaced && before.spread <= tolerance) return undefined;

  const next = new Map<Incarnation, WeightedRange[]>();
  const surplus: WeightedRange[] = [];
  for (const [at, ranges] of placement) {
    const split = takeSurplus(ranges, (weights.get(at) ?? 0) - (shares.get(at) ?? 0), fit);
    for (const range of split.surplus) surplus.push(range);
    next.set(at, [...split.kept]);
    weights.set(at, (weights.get(at) ?? 0) - weightOf(split.surplus));
  }
  if (surplus.length === 0) return undefined;
  for (const target of targets) target.weight = weights.get(target.to.incarnation) ?? 0;
  for (const { range, to } of assign(surplus.sort(bySection), targets)) next.get(to.incarnation)?.push(range);
  const after = spreadOf(targets);
  const isBetter =
    isMisplaced || (after.most <= before.most && before.spread - after.spread >= Math.max(1, tolerance / 2));
  return isBetter ? next : undefined;
}

/** Splits `total` evenly. The remainder stays with the heaviest targets; ties alternate between zones. */
function evenShares(targets: readonly WeightedCandidate[], total: number): ReadonlyMap<Incarnation, number> {
  const rankInZone = new Map<WeightedCandidate, number>();
  const zoneSizes = new Map<string, number>();
  const inOrder = [...targets].sort(byId);
  for (const target of inOrder) {
    const rank = zoneSizes.get(target.to.zone) ?? 0;
    zoneSizes.set(target.to.zone, rank + 1);
    rankInZone.set(target, rank);
  }
  const rank = (target: WeightedCandidate): number => rankInZone.get(target) ?? 0;
  const heaviest = inOrder.sort(
    (one, other) => other.weight - one.weight || rank(one) - rank(other) || byId(one, other),
  );
  const share = Math.floor(total / heaviest.length);
  return new Map(heaviest.map(({ to }, index) => [to.incarnation, share + (index < total % heaviest.length ? 1 : 0)]));
}

/** Takes an owner's surplus: first the biggest sections that fit, then from the end, which keeps ranges long. */
function takeSurplus(
  ranges: readonly WeightedRange[],
  surplusMax: number,
  fit: Fit,
): { readonly kept: readonly WeightedRange[]; readonly surplus: readonly WeightedRange[] } {
  if (surplusMax <= 0) return { kept: ranges, surplus: [] };
  const isBig = ({ weight }: WeightedRange): boolean => weight > 1 && weight * BIG_PER_SURPLUS >= surplusMax;
  const kept: WeightedRange[] = [];
  const surplus: WeightedRange[] = [];
  let left = surplusMax;
  const take = (range: WeightedRange, rest = 0): void => {
    const taken = Math.max(0, Math.min(range.sectionCount, Math.floor(left / range.weight + rest)));
    const stays = range.sectionCount - taken;
    if (taken > 0) surplus.push(slice(range, { offset: stays, sectionCount: taken }));
    if (stays > 0) kept.push(slice(range, { offset: 0, sectionCount: stays }));
    left -= taken * range.weight;
  };
  const inOrder = [...ranges].sort(bySection);
  for (const range of inOrder.filter(isBig).flatMap(singleSections).sort(heaviestFirst))
    take(range, fit === 'nearest' ? 0.5 : 0);
  for (const range of inOrder.filter((each) => !isBig(each)).toReversed()) take(range);
  return { kept, surplus };
}

function spreadOf(targets: readonly WeightedCandidate[]): { readonly most: number; readonly spread: number } {
  const weights = targets.map(({ weight }) => weight);
  const most = Math.max(...weights);
  return { most, spread: most - Math.min(...weights) };
}

/**
 * Distributes ranges as evenly as possible, keeps them long, and adds their weight to the targets. The lightest target
 * receives most. Ties go to the lightest zone, so a zone's share follows its number of targets.
 */
export function assign(
  ranges: readonly WeightedRange[],
  targets: readonly WeightedCandidate[],
): readonly RangeAssignment[] {
  assert(targets.length > 0, 'there is at least one target');
  const share = (weightOf(ranges) + targets.reduce((sum, { weight }) => sum + weight, 0)) / targets.length;
  const isHot = ({ weight }: WeightedRange): boolean => weight > 1 && weight * HOT_PER_SHARE >= share;
  const hot = ranges.filter(isHot).flatMap(singleSections).sort(heaviestFirst);
  const cold = ranges.filter((range) => !isHot(range));
  return [...assignHot(hot, targets), ...assignCold(cold, targets)];
}

/** Gives each section, heaviest first, to the target that is lightest at that point. */
function assignHot(
  sections: readonly WeightedRange[],
  targets: readonly WeightedCandidate[],
): readonly RangeAssignment[] {
  const zones = new Zones(targets);
  return sections.map((range) => {
    const target = targets.reduce((best, other) => (zones.compare(other, best) < 0 ? other : best));
    target.weight += range.weight;
    zones.add(target.to.zone, range.weight);
    return { range, to: target.to };
  });
}

/**
 * Fills each target's share in section order. A section goes where its midpoint falls, so rounding errors do not add
 * up.
 */
function assignCold(
  ranges: readonly WeightedRange[],
  targets: readonly WeightedCandidate[],
): readonly RangeAssignment[] {
  const shares = targetShares(targets, weightOf(ranges));
  const placed: RangeAssignment[] = [];
  let index = 0;
  let assigned = 0;
  let full = shares[0]?.share ?? 0;
  for (const range of ranges) {
    let offset = 0;
    while (offset < range.sectionCount) {
      const current = shares[index];
      assert(current !== undefined, 'the shares add up to the assigned weight');
      const left = range.sectionCount - offset;
      const isLast = index === shares.length - 1;
      const fitting = isLast ? left : Math.min(left, Math.max(0, Math.floor((full - assigned) / range.weight + 0.5)));
      if (fitting > 0) {
        placed.push({ range: slice(range, { offset, sectionCount: fitting }), to: current.target.to });
        current.target.weight += fitting * range.weight;
        assigned += fitting * range.weight;
        offset += fitting;
      }
      if (offset < range.sectionCount) {
        index += 1;
        full += shares[index]?.share ?? 0;
      }
    }
  }
  return placed;
}

/**
 * Splits `total` among the targets in whole numbers. A target above an even share keeps its weight and receives
 * nothing. Ties are broken by zone, then by id, so the result is deterministic.
 */
function targetShares(
  targets: readonly WeightedCandidate[],
  total: number,
): readonly { readonly target: WeightedCandidate; readonly share: number }[] {
  const filled = [...targets].sort((one, other) => one.weight - other.weight || byId(one, other));
  let sum = filled.reduce((all, { weight }) => all + weight, total);
  while ((filled.at(-1)?.weight ?? 0) > Math.floor(sum / filled.length)) sum -= filled.pop()?.weight ?? 0;
  const evenWeight = Math.floor(sum / filled.length);
  const zones = new Zones(targets);
  for (const { to, weight } of filled) zones.add(to.zone, evenWeight - weight);
  const extra = zones.leastFirst(filled, sum % filled.length);
  return filled.map((target) => ({ target, share: evenWeight + (extra.has(target) ? 1 : 0) - target.weight }));
}

/** Tracks the average weight per target in each zone. */
class Zones {
  readonly #zones = new Map<string, { weight: number; count: number }>();

  constructor(targets: readonly WeightedCandidate[]) {
    for (const { to, weight } of targets) {
      const zone = this.#zones.get(to.zone) ?? { weight: 0, count: 0 };
      this.#zones.set(to.zone, { weight: zone.weight + weight, count: zone.count + 1 });
    }
  }

  add(zone: string, weight: number): void {
    const known = this.#zones.get(zone);
    if (known !== undefined) known.weight += weight;
  }

  /** Orders targets by weight, then by the load of their zone. */
  compare(one: WeightedCandidate, other: WeightedCandidate): number {
    return one.weight - other.weight || this.#load(one.to.zone) - this.#load(other.to.zone) || byId(one, other);
  }

  /** Picks `count` equally loaded targets for one extra unit each, always from the currently lightest zone. */
  leastFirst(targets: readonly WeightedCandidate[], count: number): ReadonlySet<WeightedCandidate> {
    const waiting = new Map<string, WeightedCandidate[]>(targets.map(({ to }) => [to.zone, []]));
    for (const target of targets) waiting.get(target.to.zone)?.push(target);
    const names = [...waiting.keys()].sort();
    const picked = new Set<WeightedCandidate>();
    while (picked.size < count) {
      const zone = names
        .filter((name) => waiting.get(name)?.length !== 0)
        .reduce((best, name) => (this.#load(name) < this.#load(best) ? name : best));
      const target = waiting.get(zone)?.shift();
      assert(target !== undefined, 'there are more targets than extra units');
      picked.add(target);
      this.add(zone, 1);
    }
    return picked;
  }

  #load(zone: string): number {
    const { weight, count } = this.#zones.get(zone) ?? { weight: 0, count: 1 };
    return weight / count;
  }
}

function byId(one: WeightedCandidate, other: WeightedCandidate): number {
  return one.to.id < other.to.id ? -1 : 1;
}

function singleSections(range: WeightedRange): readonly WeightedRange[] {
  if (range.sectionCount === 1) return [range];
  return Array.from({ length: range.sectionCount }, (_, offset) => slice(range, { offset, sectionCount: 1 }));
}

/** Orders by descending weight. Ties put the later section first, so the sections that stay remain one range. */
function heaviestFirst(one: WeightedRange, other: WeightedRange): number {
  return other.weight - one.weight || other.firstSection - one.firstSection;
}

export function weightsOf(loads: Iterable<readonly [number, number]>): Weights {
  const weights: (readonly [number, number])[] = [];
  for (const [section, callsPerSecond] of loads) {
    const weight = Math.min(WEIGHT_MAX, 1 + Math.round(callsPerSecond / CALLS_PER_WEIGHT));
    if (weight > 1) weights.push([section, weight]);
  }
  return weights.sort(([one], [other]) => one - other);
}

/** Splits the owned ranges wherever the weight per section changes. */
export function weightedRangesOf(ownedRanges: readonly OwnedRange[], weights: Weights): readonly WeightedRange[] {
  const ranges: WeightedRange[] = [];
  let index = 0;
  for (const owned of ownedRanges) {
    const end = owned.firstSection + owned.sectionCount;
    const add = (from: number, to: number, weight: number): void => {
      const last = ranges.at(-1);
      if (last?.owned === owned && last.weight === weight)
        ranges[ranges.length - 1] = { ...last, sectionCount: last.sectionCount + to - from };
      else if (to > from) ranges.push({ owned, firstSection: toSectionId(from), sectionCount: to - from, weight });
    };
    let next: number = owned.firstSection;
    for (; ; index += 1) {
      const [section, weight] = weights[index] ?? [Number.POSITIVE_INFINITY, 1];
      if (section >= end) break;
      if (section < next) continue;
      add(next, section, 1);
      add(section, section + 1, weight);
      next = section + 1;
    }
    add(next, end, 1);
  }
  return ranges;
}

export function weightOf(ranges: readonly WeightedRange[]): number {
  return ranges.reduce((sum, { sectionCount, weight }) => sum + sectionCount * weight, 0);
}

/** Returns `sectionCount` sections of the range, starting at `offset`. */
export function slice(
  range: WeightedRange,
  { offset, sectionCount }: { offset: number; sectionCount: number },
): WeightedRange {
  if (sectionCount === range.sectionCount) return range;
  return {
    owned: range.owned,
    weight: range.weight,
    firstSection: toSectionId(range.firstSection + offset),
    sectionCount,
  };
}

/** Sorts moves by section and merges adjacent ones with the same target, which keeps the routing table short. */
export function mergeAdjacent(moves: readonly Move[]): readonly Move[] {
  const merged: Move[] = [];
  for (const move of [...moves].sort(bySection))
    appendRange(merged, move, (one, other) => one.to.incarnation === other.to.incarnation);
  return merged;
}

/** Truncates the ranges to their first `sectionCountMax` sections. */
export function limitSections<Range extends ViewRange>(
  ranges: readonly Range[],
  sectionCountMax: number,
): readonly Range[] {
  const first: Range[] = [];
  let left = sectionCountMax;
  for (const range of ranges) {
    if (left < 1) break;
    first.push(range.sectionCount <= left ? range : { ...range, sectionCount: left });
    left -= range.sectionCount;
  }
  return first;
}

export function bySection(one: ViewRange, other: ViewRange): number {
  return one.firstSection - other.firstSection;
}
