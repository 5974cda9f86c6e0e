import { assert } from '../base/assert.js';
import { type Incarnation, toSectionId } from '../model/ids.js';
import { appendRun } from '../model/window.js';
import type { Candidate, Holding, Move, SectionSpan } from './cluster-view.js';

/** The heaviest and the lightest may differ by this part of an even share before a planned move is worth its pause. */
export const IMBALANCE_MAX = 0.1;
/** A plan is made better at most this often before it is carried out; mostly once is enough. */
const ROUNDS_MAX = 8;
/** Sections that make up at least this part of what one has too much go first: few moves instead of many. */
const BIG_PER_SURPLUS = 8;

export interface Board {
  /** What may move; it is where its holding says. */
  readonly pieces: readonly Piece[];
  /** What each one has besides, or is about to get. */
  readonly fixed: ReadonlyMap<Incarnation, number>;
  /** Who is to have even shares. Whoever else holds pieces is to have none of them. */
  readonly takers: readonly Candidate[];
  /** Level what is worth it only for an operator. */
  readonly isForced: boolean;
}

/** Who has which pieces. */
type Placement = ReadonlyMap<Incarnation, readonly Piece[]>;

/** A big section goes when most of it is too much (nearest), or only when all of it is (within). */
type Fit = 'nearest' | 'within';

/**
 * Which pieces should move, so that all have about the same weight; empty when it is not worth it. Without loads these are
 * as few sections as there are. Carried out as a whole it is followed by an empty plan: the last round here has found none.
 */
export function level(board: Board): readonly Move[] {
  let placement = startOf(board);
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    const better = levelOnce(board, placement, 'nearest') ?? levelOnce(board, placement, 'within');
    if (better === undefined) break;
    placement = better;
  }
  return joined(
    board.takers.flatMap((to) =>
      (placement.get(to.incarnation) ?? [])
        .filter(({ holding }) => holding.holder !== to.incarnation)
        .map(({ firstSection, sectionCount }) => ({ firstSection, sectionCount, to })),
    ),
  );
}

function startOf({ pieces, takers }: Board): Placement {
  const placement = new Map<Incarnation, Piece[]>(takers.map(({ incarnation }) => [incarnation, []]));
  for (const piece of pieces) {
    const { holder } = piece.holding;
    if (holder === undefined) continue;
    const own = placement.get(holder);
    if (own === undefined) placement.set(holder, [piece]);
    else own.push(piece);
  }
  return placement;
}

/** Undefined: nothing is gained. */
function levelOnce({ takers: candidates, fixed, isForced }: Board, placement: Placement, fit: Fit): Placement | undefined {
  const weights = new Map([...placement].map(([at, pieces]) => [at, (fixed.get(at) ?? 0) + weightOf(pieces)]));
  const takers = candidates.map((to): Taker => ({ to, weight: weights.get(to.incarnation) ?? 0 }));
  const total = [...weights.values()].reduce((sum, weight) => sum + weight, 0);
  const shares = sharesOf(takers, total);
  const isMisplaced = [...placement].some(([at, pieces]) => !shares.has(at) && pieces.length > 0);
  const worthMore = Math.max(1, isForced ? 0 : (total / takers.length) * IMBALANCE_MAX);
  const before = spreadOf(takers);
  if (!isMisplaced && before.spread <= worthMore) return undefined;

  const next = new Map<Incarnation, Piece[]>();
  const surplus: Piece[] = [];
  for (const [at, pieces] of placement) {
    const split = shed(pieces, (weights.get(at) ?? 0) - (shares.get(at) ?? 0), fit);
    for (const piece of split.surplus) surplus.push(piece);
    next.set(at, [...split.kept]);
    weights.set(at, (weights.get(at) ?? 0) - weightOf(split.surplus));
  }
  if (surplus.length === 0) return undefined;
  for (const taker of takers) taker.weight = weights.get(taker.to.incarnation) ?? 0;
  for (const { piece, to } of deal(surplus.sort(bySection), takers)) next.get(to.incarnation)?.push(piece);
  const after = spreadOf(takers);
  const isBetter = isMisplaced || (after.most <= before.most && before.spread - after.spread >= Math.max(1, worthMore / 2));
  return isBetter ? next : undefined;
}

/** An even share of `total` for each; what does not divide stays with those who have the most, of equals in turn by zone. */
function sharesOf(takers: readonly Taker[], total: number): ReadonlyMap<Incarnation, number> {
  const rankInZone = new Map<Taker, number>();
  const zoneSizes = new Map<string, number>();
  const inOrder = [...takers].sort(byId);
  for (const taker of inOrder) {
    const rank = zoneSizes.get(taker.to.zone) ?? 0;
    zoneSizes.set(taker.to.zone, rank + 1);
    rankInZone.set(taker, rank);
  }
  const rank = (taker: Taker): number => rankInZone.get(taker) ?? 0;
  const heaviest = inOrder.sort((one, other) => other.weight - one.weight || rank(one) - rank(other) || byId(one, other));
  const share = Math.floor(total / heaviest.length);
  return new Map(heaviest.map(({ to }, place) => [to.incarnation, share + (place < total % heaviest.length ? 1 : 0)]));
}

/** Takes a surplus from one owner's pieces: the biggest that fit, then from its end, so that the rest stays long runs. */
function shed(pieces: readonly Piece[], surplusMax: number, fit: Fit): { readonly kept: readonly Piece[]; readonly surplus: readonly Piece[] } {
  if (surplusMax <= 0) return { kept: pieces, surplus: [] };
  const isBig = ({ weight }: Piece): boolean => weight > 1 && weight * BIG_PER_SURPLUS >= surplusMax;
  const kept: Piece[] = [];
  const surplus: Piece[] = [];
  let left = surplusMax;
  const take = (piece: Piece, rest = 0): void => {
    const taken = Math.max(0, Math.min(piece.sectionCount, Math.floor(left / piece.weight + rest)));
    const stays = piece.sectionCount - taken;
    if (taken > 0) surplus.push(part(piece, { offset: stays, sectionCount: taken }));
    if (stays > 0) kept.push(part(piece, { offset: 0, sectionCount: stays }));
    left -= taken * piece.weight;
  };
  const inOrder = [...pieces].sort(bySection);
  for (const piece of inOrder.filter(isBig).flatMap(singles).sort(heaviestFirst)) take(piece, fit === 'nearest' ? 0.5 : 0);
  for (const piece of inOrder.filter((each) => !isBig(each)).toReversed()) take(piece);
  return { kept, surplus };
}

function spreadOf(takers: readonly Taker[]): { readonly most: number; readonly spread: number } {
  const weights = takers.map(({ weight }) => weight);
  const most = Math.max(...weights);
  return { most, spread: most - Math.min(...weights) };
}

/** One who may be given sections, and the weight of what it has or is about to get. */
export interface Taker {
  readonly to: Candidate;
  weight: number;
}

/** Sections of one piece, and who gets them. */
export interface Dealt {
  readonly piece: Piece;
  readonly to: Candidate;
}

/** A section that is heavier than an even share divided by this is placed by itself, before all others. */
const HEAVY_PER_SHARE = 8;

/**
 * Deals pieces out, so that all are as level as they can be: who has least gets most, and of equals the one whose zone has
 * least. So the share of a zone follows the number of its takers. In runs as long as can be. The takers' weights grow.
 */
export function deal(pieces: readonly Piece[], takers: readonly Taker[]): readonly Dealt[] {
  assert(takers.length > 0, 'somebody takes what is dealt');
  const share = (weightOf(pieces) + takers.reduce((sum, { weight }) => sum + weight, 0)) / takers.length;
  const isHeavy = ({ weight }: Piece): boolean => weight > 1 && weight * HEAVY_PER_SHARE >= share;
  const heavy = pieces.filter(isHeavy).flatMap(singles).sort(heaviestFirst);
  const light = pieces.filter((piece) => !isHeavy(piece));
  return [...dealHeavy(heavy, takers), ...dealLight(light, takers)];
}

/** The heaviest first, each to whoever has least then. */
function dealHeavy(sections: readonly Piece[], takers: readonly Taker[]): readonly Dealt[] {
  const zones = new Zones(takers);
  return sections.map((piece) => {
    const taker = takers.reduce((best, other) => (zones.compare(other, best) < 0 ? other : best));
    taker.weight += piece.weight;
    zones.add(taker.to.zone, piece.weight);
    return { piece, to: taker.to };
  });
}

/** In section order, each taker until its quota is full: a section goes where its middle falls, so errors do not add up. */
function dealLight(pieces: readonly Piece[], takers: readonly Taker[]): readonly Dealt[] {
  const quotas = quotasOf(takers, weightOf(pieces));
  const placed: Dealt[] = [];
  let turn = 0;
  let dealt = 0;
  let full = quotas[0]?.quota ?? 0;
  for (const piece of pieces) {
    let offset = 0;
    while (offset < piece.sectionCount) {
      const current = quotas[turn];
      assert(current !== undefined, 'the quotas add up to what is dealt');
      const left = piece.sectionCount - offset;
      const isLast = turn === quotas.length - 1;
      const fitting = isLast ? left : Math.min(left, Math.max(0, Math.floor((full - dealt) / piece.weight + 0.5)));
      if (fitting > 0) {
        placed.push({ piece: part(piece, { offset, sectionCount: fitting }), to: current.taker.to });
        current.taker.weight += fitting * piece.weight;
        dealt += fitting * piece.weight;
        offset += fitting;
      }
      if (offset < piece.sectionCount) {
        turn += 1;
        full += quotas[turn]?.quota ?? 0;
      }
    }
  }
  return placed;
}

/**
 * How much of `total` each one gets, whole numbers. Who has more than an even share keeps it and gets nothing; the others
 * share what is left. The same view always makes the same quotas: ties go by zone, then by id.
 */
export function quotasOf(takers: readonly Taker[], total: number): readonly { readonly taker: Taker; readonly quota: number }[] {
  const filled = [...takers].sort((one, other) => one.weight - other.weight || byId(one, other));
  let sum = filled.reduce((all, { weight }) => all + weight, total);
  while ((filled.at(-1)?.weight ?? 0) > Math.floor(sum / filled.length)) sum -= filled.pop()?.weight ?? 0;
  const level = Math.floor(sum / filled.length);
  const zones = new Zones(takers);
  for (const { to, weight } of filled) zones.add(to.zone, level - weight);
  const extra = zones.leastFirst(filled, sum % filled.length);
  return filled.map((taker) => ({ taker, quota: level + (extra.has(taker) ? 1 : 0) - taker.weight }));
}

/** How loaded each zone is, per taker in it. */
class Zones {
  readonly #zones = new Map<string, { weight: number; count: number }>();

  constructor(takers: readonly Taker[]) {
    for (const { to, weight } of takers) {
      const zone = this.#zones.get(to.zone) ?? { weight: 0, count: 0 };
      this.#zones.set(to.zone, { weight: zone.weight + weight, count: zone.count + 1 });
    }
  }

  add(zone: string, weight: number): void {
    const known = this.#zones.get(zone);
    if (known !== undefined) known.weight += weight;
  }

  /** The least loaded first; of equals the one in the least loaded zone. */
  compare(one: Taker, other: Taker): number {
    return one.weight - other.weight || this.#load(one.to.zone) - this.#load(other.to.zone) || byId(one, other);
  }

  /** Picks `count` of equally loaded takers for 1 each, always in the zone that has least by then. */
  leastFirst(takers: readonly Taker[], count: number): ReadonlySet<Taker> {
    const waiting = new Map<string, Taker[]>(takers.map(({ to }) => [to.zone, []]));
    for (const taker of takers) waiting.get(taker.to.zone)?.push(taker);
    const names = [...waiting.keys()].sort();
    const picked = new Set<Taker>();
    while (picked.size < count) {
      const zone = names
        .filter((name) => waiting.get(name)?.length !== 0)
        .reduce((best, name) => (this.#load(name) < this.#load(best) ? name : best));
      const taker = waiting.get(zone)?.shift();
      assert(taker !== undefined, 'there are more takers than extras');
      picked.add(taker);
      this.add(zone, 1);
    }
    return picked;
  }

  #load(zone: string): number {
    const { weight, count } = this.#zones.get(zone) ?? { weight: 0, count: 1 };
    return weight / count;
  }
}

export function byId(one: Taker, other: Taker): number {
  return one.to.id < other.to.id ? -1 : 1;
}

export function singles(piece: Piece): readonly Piece[] {
  if (piece.sectionCount === 1) return [piece];
  return Array.from({ length: piece.sectionCount }, (_, offset) => part(piece, { offset, sectionCount: 1 }));
}

/** Of equals the last one, so that what is left stays one run. */
export function heaviestFirst(one: Piece, other: Piece): number {
  return other.weight - one.weight || other.firstSection - one.firstSection;
}

/** Calls per second that weigh as much as a section as such: one that nobody calls must be placed too. */
export const CALLS_PER_WEIGHT = 100;
/** No section weighs more, whatever its owner says: sums of weights stay exact. */
const WEIGHT_MAX = 1_000_000;

/** Neighbouring sections of one holding that weigh the same. */
export interface Piece extends SectionSpan {
  readonly holding: Holding;
  /** Of each of its sections: a whole number, at least 1. */
  readonly weight: number;
}

/** Weights of sections that are heavier than 1, in section order. */
export type Weights = readonly (readonly [section: number, weight: number])[];

export function weightsOf(loads: Iterable<readonly [number, number]>): Weights {
  const weights: (readonly [number, number])[] = [];
  for (const [section, callsPerSecond] of loads) {
    const weight = Math.min(WEIGHT_MAX, 1 + Math.round(callsPerSecond / CALLS_PER_WEIGHT));
    if (weight > 1) weights.push([section, weight]);
  }
  return weights.sort(([one], [other]) => one - other);
}

/** The holdings, cut where the weight of a section changes. */
export function piecesOf(holdings: readonly Holding[], weights: Weights): readonly Piece[] {
  const pieces: Piece[] = [];
  let place = 0;
  for (const holding of holdings) {
    const end = holding.firstSection + holding.sectionCount;
    const add = (from: number, to: number, weight: number): void => {
      const last = pieces.at(-1);
      if (last?.holding === holding && last.weight === weight) pieces[pieces.length - 1] = { ...last, sectionCount: last.sectionCount + to - from };
      else if (to > from) pieces.push({ holding, firstSection: toSectionId(from), sectionCount: to - from, weight });
    };
    let next: number = holding.firstSection;
    for (; ; place += 1) {
      const [section, weight] = weights[place] ?? [Number.POSITIVE_INFINITY, 1];
      if (section >= end) break;
      if (section < next) continue;
      add(next, section, 1);
      add(section, section + 1, weight);
      next = section + 1;
    }
    add(next, end, 1);
  }
  return pieces;
}

export function weightOf(pieces: readonly Piece[]): number {
  return pieces.reduce((sum, { sectionCount, weight }) => sum + sectionCount * weight, 0);
}

/** `sectionCount` of its sections, from `offset` on. */
export function part(piece: Piece, { offset, sectionCount }: { offset: number; sectionCount: number }): Piece {
  if (sectionCount === piece.sectionCount) return piece;
  return { holding: piece.holding, weight: piece.weight, firstSection: toSectionId(piece.firstSection + offset), sectionCount };
}

/** In section order; neighbours that go to the same run are one move, so that the table stays short. */
export function joined(moves: readonly Move[]): readonly Move[] {
  const runs: Move[] = [];
  for (const move of [...moves].sort(bySection)) appendRun(runs, move, (one, other) => one.to.incarnation === other.to.incarnation);
  return runs;
}

/** The first `sectionCountMax` sections of them. */
export function bounded<Span extends SectionSpan>(spans: readonly Span[], sectionCountMax: number): readonly Span[] {
  const first: Span[] = [];
  let left = sectionCountMax;
  for (const span of spans) {
    if (left < 1) break;
    first.push(span.sectionCount <= left ? span : { ...span, sectionCount: left });
    left -= span.sectionCount;
  }
  return first;
}

export function bySection(one: SectionSpan, other: SectionSpan): number {
  return one.firstSection - other.firstSection;
}
