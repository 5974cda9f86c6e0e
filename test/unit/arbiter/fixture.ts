import type { Candidate, ClusterView, OwnedRange, LoadMap, Move } from '../../../src/arbiter/cluster-view.ts';
import type { PlannerInput } from '../../../src/arbiter/planner-input.ts';
import { type AllocId, type Incarnation, parseAllocId, parseIncarnation, toSectionId } from '../../../src/model/ids.ts';
import { DEFAULT_LEASE_TERMS, waitMsOf } from '../../../src/model/lease.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';

/** 'a1' and its run 1, or another run of it. */
export function candidate(id: string, run = 1, zone = ''): Candidate {
  return { id: parseAllocId(id), incarnation: incarnation(id, run), zone };
}

export function incarnation(id: string, run = 1): Incarnation {
  return parseIncarnation(
    `${Buffer.from(id).toString('hex')}${'0'.repeat(30)}`.slice(0, 30) + String(run).padStart(2, '0'),
  );
}

/**
 * Side by side from section 0: `[4, a1], [2, undefined], [1, a1, a2]` is four sections of a1, two of nobody, and one
 * that moves from a1 to a2.
 */
export function ownedRanges(
  ...runs: readonly (readonly [number, Incarnation | undefined, Incarnation?])[]
): readonly OwnedRange[] {
  let end = 0;
  return runs.map(([sectionCount, ownerIncarnation, next]) => {
    const firstSection = toSectionId(end);
    end += sectionCount;
    return {
      firstSection,
      sectionCount,
      ownerIncarnation,
      ownerId: ownerIncarnation && idOf(ownerIncarnation),
      next,
      counterHolder: undefined,
      isPinned: false,
    };
  });
}

/** The id in a run of `incarnation`. */
function idOf(run: Incarnation): AllocId {
  return parseAllocId(Buffer.from(run.slice(0, 30).replace(/(00)+$/, ''), 'hex').toString());
}

export function viewOf(
  allocs: readonly Candidate[],
  held: readonly OwnedRange[],
  more: Partial<ClusterView> = {},
): ClusterView {
  return {
    term: 3,
    version: { generation: 1, value: 7 },
    lease: DEFAULT_LEASE_TERMS,
    leaseNumber: 0,
    waitMs: waitMsOf(DEFAULT_LEASE_TERMS),
    // The brake has tests of its own.
    policy: { ...DEFAULT_POLICY, silentShareMaxPercent: 100, movesInFlightMax: 20_000 },
    allocs,
    draining: [],
    dead: new Set(),
    ownedRanges: held,
    ...more,
  };
}

/** Who has how many once the moves are done, by id; what nobody has counts for ''. */
export function countsAfter(
  { allocs, ownedRanges: held }: Pick<ClusterView, 'allocs' | 'ownedRanges'>,
  moves: readonly Move[],
): Readonly<Record<string, number>> {
  const counts: Record<string, number> = Object.fromEntries(allocs.map(({ id }) => [id, 0]));
  for (const id of ownersAfter({ allocs, ownedRanges: held }, moves)) counts[id] = (counts[id] ?? 0) + 1;
  return counts;
}

/** The owner of each section once the moves are done: an id, '' for nobody, '?' for a run that is not the newest. */
export function ownersAfter(
  { allocs, ownedRanges: held }: Pick<ClusterView, 'allocs' | 'ownedRanges'>,
  moves: readonly Move[],
): readonly string[] {
  const newestIds = new Map<Incarnation, string>(allocs.map(({ id, incarnation: newest }) => [newest, id]));
  const owners = held.flatMap(({ ownerIncarnation, sectionCount }) =>
    Array<string>(sectionCount).fill(ownerIncarnation === undefined ? '' : (newestIds.get(ownerIncarnation) ?? '?')),
  );
  for (const { firstSection, sectionCount, to } of moves) owners.fill(to.id, firstSection, firstSection + sectionCount);
  return owners;
}

export interface Given extends Partial<Omit<ClusterView, 'ownedRanges'>> {
  readonly held: readonly OwnedRange[];
  /** All newest runs, when left out. */
  readonly live?: readonly Incarnation[];
  readonly expired?: readonly Incarnation[];
  /** Those that do not live, when left out. */
  readonly silent?: readonly Incarnation[];
  /** All newest runs, when left out. */
  readonly recentlyLive?: readonly Incarnation[];
  readonly loads?: readonly (readonly [number, number])[];
  readonly isSettled?: boolean;
  readonly waitsForCounterHolder?: boolean;
}

/** A settled situation in which everybody is well, but for what is said otherwise. */
export function plannerInputOf({
  held,
  live,
  expired = [],
  silent,
  recentlyLive,
  loads = [],
  isSettled = true,
  waitsForCounterHolder = false,
  ...more
}: Given): PlannerInput {
  const view = viewOf(more.allocs ?? [], held, more);
  const newest = [...view.allocs, ...view.draining].map((each) => each.incarnation);
  const alive = new Set(live ?? newest.filter((run) => !expired.includes(run)));
  const map: LoadMap = new Map(loads.map(([section, callsPerSecond]) => [toSectionId(section), callsPerSecond]));
  return {
    view,
    live: alive,
    expired: new Set(expired),
    silent: new Set(silent ?? newest.filter((run) => !alive.has(run))),
    recentlyLive: new Set(recentlyLive ?? newest),
    loads: map,
    isSettled,
    waitsForCounterHolder,
  };
}

/** The same, once these moves are done: new owners have what they got, and nothing is on its way. */
export function afterMoves(input: PlannerInput, moves: readonly Move[]): PlannerInput {
  const { view } = input;
  const owners = view.ownedRanges.flatMap(({ ownerIncarnation, sectionCount }) =>
    Array<Incarnation | undefined>(sectionCount).fill(ownerIncarnation),
  );
  for (const { firstSection, sectionCount, to } of moves)
    owners.fill(to.incarnation, firstSection, firstSection + sectionCount);
  return { ...input, view: { ...view, ownedRanges: ownedRanges(...runsOf(owners)) } };
}

function runsOf(owners: readonly (Incarnation | undefined)[]): (readonly [number, Incarnation | undefined])[] {
  const runs: [number, Incarnation | undefined][] = [];
  for (const ownerIncarnation of owners) {
    const last = runs.at(-1);
    if (last !== undefined && last[1] === ownerIncarnation) last[0] += 1;
    else runs.push([1, ownerIncarnation]);
  }
  return runs;
}

/** `0+4 a1 4+2 a2`. */
export function showMoves(moves: readonly Move[]): string {
  return moves.map(({ firstSection, sectionCount, to }) => `${firstSection}+${sectionCount} ${to.id}`).join(' ');
}

/** Every section that is moved, as often as it is. */
export function movedBy(moves: readonly Move[]): readonly number[] {
  return moves.flatMap(({ firstSection, sectionCount }) => range(firstSection, firstSection + sectionCount));
}

export function range(from: number, to: number): number[] {
  return Array.from({ length: to - from }, (_, offset) => from + offset);
}
