import { formatAge, formatDuration } from '../base/duration.js';
import { SeqError, show } from '../base/errors.js';
import { SEQ_MAX } from '../model/ids.js';
import type { LeaseTerms } from '../model/lease.js';
import type { Policy } from '../model/policy.js';
import type { Geometry } from '../rpc/gen/seqsvr/v1/common.js';
import type { AllocView, PlannedMove, SectionView } from '../rpc/gen/seqsvr/v1/placement.js';
import { type Column, runText } from './output.js';

/** Neighbouring sections with the same numbers: one line of `seqctl section list`. */
export interface SectionLine {
  readonly firstSection: number;
  readonly lastSection: number;
  readonly firstUid: bigint;
  readonly lastUid: bigint;
  /** '' while nobody owns them. */
  readonly alloc: string;
  readonly epoch: bigint;
  readonly base: bigint;
  readonly maxSeq: bigint;
  /** Numbers above maxSeq that each uid can still have. */
  readonly headroom: bigint;
  /** Where a planned move takes them; '' when none is planned. */
  readonly next: string;
  /** Balancing leaves them where they are. */
  readonly isPinned: boolean;
}

export const SECTION_COLUMNS: readonly Column<SectionLine>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => runText(firstSection, lastSection) },
  { title: 'COUNT', isWide: true, cell: ({ firstSection, lastSection }) => String(lastSection - firstSection + 1) },
  { title: 'UIDS', cell: ({ firstUid, lastUid }) => `${firstUid}..${lastUid}` },
  { title: 'ALLOC', cell: ({ alloc }) => alloc },
  { title: 'EPOCH', cell: ({ epoch }) => String(epoch) },
  { title: 'BASE', cell: ({ base }) => String(base) },
  { title: 'MAX-SEQ', cell: ({ maxSeq }) => String(maxSeq) },
  { title: 'HEADROOM', cell: ({ headroom }) => String(headroom) },
  { title: 'NEXT', cell: ({ next }) => next },
  { title: 'PINNED', cell: ({ isPinned }) => (isPinned ? 'yes' : '') },
];

/** Sections that move, or would: one line of a plan. */
export interface MoveLine {
  readonly firstSection: number;
  readonly lastSection: number;
  readonly sectionCount: number;
  /** '' when nobody owns them. */
  readonly from: string;
  readonly to: string;
  readonly reason: string;
}

export const MOVE_COLUMNS: readonly Column<MoveLine>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => runText(firstSection, lastSection) },
  { title: 'COUNT', cell: ({ sectionCount }) => String(sectionCount) },
  { title: 'FROM', cell: ({ from }) => from },
  { title: 'TO', cell: ({ to }) => to },
  { title: 'REASON', cell: ({ reason }) => reason },
];

/** A run, with the uids that it covers. Pure. */
export function sectionLine({ firstSection, sectionCount, ...section }: SectionView, geometry: Geometry): SectionLine {
  const size = BigInt(geometry.uidsPerSection);
  const end = geometry.firstUid + BigInt(firstSection + sectionCount) * size - 1n;
  return {
    firstSection,
    lastSection: firstSection + sectionCount - 1,
    firstUid: geometry.firstUid + BigInt(firstSection) * size,
    // The last section may be shorter than the others.
    lastUid: end < geometry.lastUid ? end : geometry.lastUid,
    alloc: section.allocId,
    epoch: section.epoch,
    base: section.base,
    maxSeq: section.maxSeq,
    headroom: SEQ_MAX - section.maxSeq,
    next: section.nextAllocId,
    isPinned: section.isPinned,
  };
}

export function moveLine({ firstSection, sectionCount, fromAllocId, toAllocId, reason }: PlannedMove): MoveLine {
  return { firstSection, lastSection: firstSection + sectionCount - 1, sectionCount, from: fromAllocId, to: toAllocId, reason };
}

/** 'ID' or 'ID..ID', both ends included. Throws INVALID_ARGUMENT with the value and the rule. */
export function parseSectionRun(text: string): { readonly firstSection: number; readonly sectionCount: number } {
  const match = /^(\d{1,7})(?:\.\.(\d{1,7}))?$/.exec(text);
  const first = Number(match?.[1]);
  const last = Number(match?.[2] ?? match?.[1]);
  if (match === null || last < first)
    throw new SeqError('INVALID_ARGUMENT', `sections are ID or FIRST..LAST, whole numbers from 0, got ${show(text)}`);
  return { firstSection: first, sectionCount: last - first + 1 };
}

/** How many of the sections of these moves are where they were to go, and how many are on their way there. Pure. */
export function progressOf(
  moves: readonly MoveLine[],
  sections: readonly Pick<SectionView, 'firstSection' | 'sectionCount' | 'allocId' | 'nextAllocId'>[],
): { readonly total: number; readonly done: number; readonly underWay: number } {
  let total = 0;
  let done = 0;
  let underWay = 0;
  for (const move of moves) {
    total += move.sectionCount;
    for (const { firstSection, sectionCount, allocId, nextAllocId } of sections) {
      const shared = Math.min(move.lastSection + 1, firstSection + sectionCount) - Math.max(move.firstSection, firstSection);
      if (shared <= 0) continue;
      // One that is to go on from there has been there.
      if (allocId === move.to) done += shared;
      else if (nextAllocId === move.to) underWay += shared;
    }
  }
  return { total, done, underWay };
}

/** One line of `seqctl alloc list`. What is not known is undefined, and absent in JSON. */
export interface AllocLine {
  readonly name: string;
  /** joined, draining, or gone: it is dead, or was taken out. */
  readonly state: string;
  readonly sections: number;
  readonly callsPerSecond: number;
  /** Milliseconds since the leader last heard it. */
  readonly heardMsAgo: number | undefined;
  /** Milliseconds until its lease is surely over. */
  readonly waitLeftMs: number;
  readonly zone: string;
  readonly address: string;
  readonly incarnation: string;
}

/** The first digits of an incarnation tell the runs of one AllocSvr apart. */
const INCARNATION_SHOWN = 8;

export const ALLOC_COLUMNS: readonly Column<AllocLine>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'SECTIONS', cell: ({ sections }) => String(sections) },
  { title: 'CALLS/S', cell: ({ callsPerSecond }) => String(callsPerSecond) },
  { title: 'HEARD', cell: ({ heardMsAgo }) => (heardMsAgo === undefined ? 'never' : `${ageText(heardMsAgo)} ago`) },
  { title: 'LEASE-OVER', cell: ({ waitLeftMs }) => (waitLeftMs === 0 ? 'yes' : `in ${ageText(waitLeftMs)}`) },
  { title: 'ZONE', cell: ({ zone }) => zone },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'RUN', cell: ({ incarnation }) => incarnation.slice(0, INCARNATION_SHOWN) },
  { title: 'INCARNATION', isWide: true, cell: ({ incarnation }) => incarnation },
];

export function allocLine({ id, address, zone, state, incarnation, sectionCount, heardMsAgo, waitLeftMs, callsPerSecond }: AllocView): AllocLine {
  return {
    name: id,
    state,
    sections: sectionCount,
    callsPerSecond,
    heardMsAgo: heardMsAgo < 0n ? undefined : Number(heardMsAgo),
    waitLeftMs,
    zone,
    address,
    incarnation,
  };
}

/** Leases are a matter of seconds: below ten of them tell the milliseconds. */
function ageText(ms: number): string {
  return ms < 10_000 ? `${ms}ms` : formatAge(ms);
}

const PPM_PER_PERCENT = 10_000;

/** A lease as it is committed, with the arbiter's wait. */
export type CommittedLease = LeaseTerms & { readonly waitMs: number };

/** One line for people. */
export function policyText({ placement, standbys, isPaused, movesInFlightMax, silentShareMaxPercent }: Policy): string {
  const who = standbys.length === 0 ? placement : `${placement} (standby: ${standbys.join(', ')})`;
  const brake = silentShareMaxPercent === 100 ? 'no brake' : `brake above ${silentShareMaxPercent}% silent`;
  return `placement ${who}, ${isPaused ? 'PAUSED' : 'not paused'}, at most ${movesInFlightMax} sections on their way, ${brake}`;
}

/** One line for people. */
export function leaseText({ leaseMs, driftPpm, marginMs, waitMs }: CommittedLease): string {
  const drift = `${driftPpm / PPM_PER_PERCENT}%`;
  return `lease ${formatDuration(leaseMs)}, drift ${drift}, margin ${formatDuration(marginMs)}: a silent AllocSvr is waited for ${formatDuration(waitMs)}`;
}
