import { formatAge, formatDuration } from '../../base/duration.ts';
import { optional, SeqError, show } from '../../base/errors.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import type { LeaseTerms } from '../../model/lease.ts';
import type { Policy } from '../../model/policy.ts';
import type { Geometry } from '../../rpc/gen/seqsvr/v1/common.ts';
import type { AllocView, ListSectionsResponse, PlannedMove, SectionView } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { rangeText } from './output.ts';
import { type TableColumn } from './table.ts';

/** One row of `seqctl section list`, which covers adjacent sections with equal values. */
export interface SectionRow {
  readonly firstSection: number;
  readonly lastSection: number;
  /** Key sections have no uids. */
  readonly firstUid?: bigint;
  readonly lastUid?: bigint;
  /** Empty if the sections are unassigned. */
  readonly alloc: string;
  readonly epoch: bigint;
  readonly base: bigint;
  readonly maxSeq: bigint;
  /** How many numbers remain above maxSeq for each uid. */
  readonly headroom: bigint;
  /** The target of a planned move. Empty if no move is planned. */
  readonly next: string;
  /** Pinned sections are excluded from rebalancing. */
  readonly isPinned: boolean;
}

export const SECTION_COLUMNS: readonly TableColumn<SectionRow>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => rangeText(firstSection, lastSection) },
  { title: 'COUNT', isWide: true, cell: ({ firstSection, lastSection }) => String(lastSection - firstSection + 1) },
  { title: 'UIDS', cell: uidsText },
  { title: 'ALLOC', cell: ({ alloc }) => alloc },
  { title: 'EPOCH', cell: ({ epoch }) => String(epoch) },
  { title: 'BASE', cell: ({ base }) => String(base) },
  { title: 'MAX-SEQ', cell: ({ maxSeq }) => String(maxSeq) },
  { title: 'HEADROOM', cell: ({ headroom }) => String(headroom) },
  { title: 'NEXT', cell: ({ next }) => next },
  { title: 'PINNED', cell: ({ isPinned }) => (isPinned ? 'yes' : '') },
];

/** One row of a move plan. */
export interface MoveRow {
  readonly firstSection: number;
  readonly lastSection: number;
  readonly sectionCount: number;
  /** Empty if the sections are unassigned. */
  readonly from: string;
  readonly to: string;
  readonly reason: string;
}

export const MOVE_COLUMNS: readonly TableColumn<MoveRow>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => rangeText(firstSection, lastSection) },
  { title: 'COUNT', cell: ({ sectionCount }) => String(sectionCount) },
  { title: 'FROM', cell: ({ from }) => from },
  { title: 'TO', cell: ({ to }) => to },
  { title: 'REASON', cell: ({ reason }) => reason },
];

/** Describes a range of sections and the uids that it covers. */
export function sectionRow({ firstSection, sectionCount, ...section }: SectionView, geometry: Geometry): SectionRow {
  const size = BigInt(geometry.uidsPerSection);
  const end = geometry.firstUid + BigInt(firstSection + sectionCount) * size - 1n;
  const firstUid = geometry.firstUid + BigInt(firstSection) * size;
  // The last section may be shorter than the others.
  const lastUid = end < geometry.lastUid ? end : geometry.lastUid;
  return {
    firstSection,
    lastSection: firstSection + sectionCount - 1,
    ...(firstUid > geometry.lastUid ? {} : { firstUid, lastUid }),
    alloc: section.allocId,
    epoch: section.epoch,
    base: section.base,
    maxSeq: section.maxSeq,
    headroom: SEQ_MAX - section.maxSeq,
    next: section.nextAllocId,
    isPinned: section.isPinned,
  };
}

/** Returns the ceiling of one slot of a section, or without a slot the shared one. */
export function ceilingIn({ maxSeq, ceilings }: SectionView, slot: number | undefined): bigint {
  const shared = ceilings?.sharedMaxSeq ?? maxSeq;
  const own = ceilings?.own.find((each) => each.slot === slot)?.ceiling ?? 0n;
  return own > shared ? own : shared;
}

export function uidsText({ firstUid, lastUid }: Pick<SectionRow, 'firstUid' | 'lastUid'>): string {
  return firstUid === undefined ? 'keys' : `${firstUid}..${lastUid}`;
}

/** Returns the ranges of uid sections, followed by those of key sections. */
export function allSectionsOf({ sections, keys }: ListSectionsResponse): readonly SectionView[] {
  return [...sections, ...(keys?.sections ?? [])];
}

export function moveRow({ firstSection, sectionCount, fromAllocId, toAllocId, reason }: PlannedMove): MoveRow {
  return {
    firstSection,
    lastSection: firstSection + sectionCount - 1,
    sectionCount,
    from: fromAllocId,
    to: toAllocId,
    reason,
  };
}

/** Parses 'ID' or the inclusive range 'FIRST..LAST'. Throws INVALID_ARGUMENT. */
export function parseSectionRange(text: string): { readonly firstSection: number; readonly sectionCount: number } {
  const match = /^(\d{1,7})(?:\.\.(\d{1,7}))?$/.exec(text);
  const first = Number(match?.[1]);
  const last = Number(match?.[2] ?? match?.[1]);
  if (match === null || last < first)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `sections must be ID or FIRST..LAST, whole numbers from 0, got ${show(text)}`,
    );
  return { firstSection: first, sectionCount: last - first + 1 };
}

/**
 * Counts the sections of `moves` that have reached their target and those that are still moving there. `sections` is in
 * section order.
 */
export function progressOf(
  moves: readonly MoveRow[],
  sections: readonly Pick<SectionView, 'firstSection' | 'sectionCount' | 'allocId' | 'nextAllocId'>[],
): { readonly total: number; readonly done: number; readonly inFlight: number } {
  let total = 0;
  let done = 0;
  let inFlight = 0;
  let at = 0;
  for (const move of moves.toSorted((one, other) => one.firstSection - other.firstSection)) {
    total += move.sectionCount;
    // The previous range may reach into this move.
    for (at = Math.max(0, at - 1); at < sections.length; at += 1) {
      const range = sections[at];
      if (range === undefined || range.firstSection > move.lastSection) break;
      const { firstSection, sectionCount, allocId, nextAllocId } = range;
      const shared =
        Math.min(move.lastSection + 1, firstSection + sectionCount) - Math.max(move.firstSection, firstSection);
      if (shared <= 0) continue;
      // A section at its target is done, even if another move is already planned.
      if (allocId === move.to) done += shared;
      else if (nextAllocId === move.to) inFlight += shared;
    }
  }
  return { total, done, inFlight };
}

/** One row of `seqctl alloc list`. Unknown values are `undefined` and omitted from JSON. */
export interface AllocRow {
  readonly name: string;
  /** 'joined', 'draining', or 'gone' (stopped, dead or removed). */
  readonly state: string;
  /** How far the drain has come, in the words of `seqctl cluster status`. */
  readonly condition?: 'draining' | 'drained';
  readonly sections: number;
  /** Whether callers should prefer it. */
  readonly isActive?: boolean;
  readonly callsPerSecond: number;
  /** The time since the AllocSvr last contacted the leader. */
  readonly heardMsAgo: number | undefined;
  /** The time until its lease has certainly expired. */
  readonly waitLeftMs: number;
  readonly zone: string;
  readonly address: string;
  readonly incarnation: string;
}

/** This many digits distinguish the incarnations of one AllocSvr. */
const INCARNATION_SHOWN = 8;

export const ACTIVE_COLUMN: TableColumn<{ readonly isActive?: boolean | undefined }> = {
  title: 'ACTIVE',
  cell: ({ isActive }) => (isActive === undefined ? '' : isActive ? 'yes' : 'no'),
};

export const ALLOC_COLUMNS: readonly TableColumn<AllocRow>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'STATE', cell: ({ state, condition }) => condition ?? state },
  { title: 'SECTIONS', cell: ({ sections }) => String(sections) },
  ACTIVE_COLUMN,
  { title: 'CALLS/S', cell: ({ callsPerSecond }) => String(callsPerSecond) },
  { title: 'HEARD', cell: ({ heardMsAgo }) => (heardMsAgo === undefined ? 'never' : `${ageText(heardMsAgo)} ago`) },
  { title: 'LEASE-OVER', cell: ({ waitLeftMs }) => (waitLeftMs === 0 ? 'yes' : `in ${ageText(waitLeftMs)}`) },
  { title: 'ZONE', cell: ({ zone }) => zone },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'RUN', cell: ({ incarnation }) => incarnation.slice(0, INCARNATION_SHOWN) },
  { title: 'INCARNATION', isWide: true, cell: ({ incarnation }) => incarnation },
];

/** The stores cannot tell a drained AllocSvr from one that has stopped. Without `isServing`, its lease decides. */
export function allocRow({
  id,
  address,
  zone,
  state,
  incarnation,
  sectionCount,
  isActive,
  heardMsAgo,
  waitLeftMs,
  callsPerSecond,
  isServing = waitLeftMs > 0,
}: AllocView & { readonly isServing?: boolean }): AllocRow {
  const hasStopped = state === 'draining' && sectionCount === 0 && !isServing;
  return {
    name: id,
    state: hasStopped ? 'gone' : state,
    ...(state === 'draining' && !hasStopped && { condition: sectionCount === 0 ? 'drained' : 'draining' }),
    sections: sectionCount,
    ...optional('isActive', isActive),
    callsPerSecond,
    heardMsAgo: heardMsAgo < 0n ? undefined : Number(heardMsAgo),
    waitLeftMs,
    zone,
    address,
    incarnation,
  };
}

/** Shows milliseconds below 10 s, because leases last only a few seconds. */
function ageText(ms: number): string {
  return ms < 10_000 ? `${ms}ms` : formatAge(ms);
}

const PPM_PER_PERCENT = 10_000;

/** The committed lease terms and the arbiter's wait before a failover. */
export type CommittedLease = LeaseTerms & { readonly waitMs: number };

/** Formats a policy as one line. The text is also committed as the reason for `policy set`. */
export function policyText({ placement, standbys, isPaused, movesInFlightMax, silentShareMaxPercent }: Policy): string {
  const mode = standbys.length === 0 ? placement : `${placement} (standby: ${standbys.join(', ')})`;
  const guard = silentShareMaxPercent === 100 ? 'no brake' : `brake above ${silentShareMaxPercent}% silent`;
  return (
    `placement ${mode}, ${isPaused ? 'PAUSED' : 'not paused'}, ` +
    `at most ${movesInFlightMax} sections on their way, ${guard}`
  );
}

/** Formats lease terms as one line. The text is also committed as the reason for `lease set`. */
export function leaseText({ leaseMs, driftPpm, marginMs, waitMs }: CommittedLease): string {
  const drift = `${driftPpm / PPM_PER_PERCENT}%`;
  return (
    `lease ${formatDuration(leaseMs)}, drift ${drift}, margin ${formatDuration(marginMs)}: ` +
    `a silent AllocSvr is waited for ${formatDuration(waitMs)}`
  );
}
