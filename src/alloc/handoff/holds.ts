import type { Slot } from '../../model/ids.ts';
import type * as wire from '../../rpc/gen/seqsvr/v1/handoff.ts';
import type { SealedCounters } from '../counters/counters.ts';
import type { SectionRecent } from '../readers/recent-numbers.ts';
import type { SectionHolds } from '../readers/section-holds.ts';

/** Larger holds are left out, so that a trailer fits into one message. Readers then wait as after a crash. */
const HOLDS_BYTES_MAX = 1024 * 1024;
/** Upper bounds on the wire, for a range, a hold or a group of slots without its id or slots, and for one slot. */
const HOLD_BYTES = 32;
const SLOT_BYTES = 4;

/** What an owner leaves to its successor. */
export interface SealedSection extends SealedCounters {
  /** Without them, the successor does not know any stable number for the write timeout. */
  readonly holds?: SectionHolds | undefined;
}

export function withHolds(counters: SealedCounters, holds: SectionHolds): SealedSection {
  const fitting = sizeBytesOf(holds) > HOLDS_BYTES_MAX ? { ...holds, recent: undefined } : holds;
  // With the spread first, V8 would create a hidden class for each result.
  return sizeBytesOf(fitting) > HOLDS_BYTES_MAX ? counters : { holds: fitting, ...counters };
}

export function sizeBytesOf(holds: SectionHolds | undefined): number {
  let sizeBytes = HOLD_BYTES * (holds?.recent?.ranges.length ?? 0);
  for (const { id = '' } of holds?.tracked ?? []) sizeBytes += HOLD_BYTES + id.length;
  for (const { slots } of holds?.plain ?? []) sizeBytes += HOLD_BYTES + SLOT_BYTES * slots.length;
  return sizeBytes;
}

/** Whether the holds name only slots and numbers that the counters have. */
export function fitsCounters(
  { tracked, plain, recent }: SectionHolds,
  { uidCount, trueMax }: { readonly uidCount: number; readonly trueMax: bigint },
): boolean {
  const isHoldValid = ({ slot, stable, id }: SectionHolds['tracked'][number]): boolean =>
    slot < uidCount && (stable === undefined ? id === undefined : stable < trueMax);
  return (
    tracked.every(isHoldValid) &&
    plain.every(({ slots }) => slots.every((slot) => slot < uidCount)) &&
    (recent?.ranges ?? []).every(({ slot, first, last }) => slot < uidCount && first <= last && last <= trueMax)
  );
}

export function holdsToWire({ grantMs, anyPlainMs, tracked, plain, recent }: SectionHolds): wire.SectionHolds {
  return {
    grantMs,
    anyPlainMs,
    tracked: tracked.map(({ slot, stable, waitMs, id }) => ({
      slot,
      stable,
      waitMs,
      id: id === undefined ? undefined : Buffer.from(id, 'latin1'),
    })),
    plain: plain.map(({ waitMs, slots }) => ({ waitMs, slots: [...slots] })),
    recent: recent && { anyMs: recent.anyMs, ranges: [...recent.ranges] },
  };
}

/** The caller must check the result with fitsCounters(). */
export function holdsFromWire({ grantMs, anyPlainMs, tracked, plain, recent }: wire.SectionHolds): SectionHolds {
  return {
    grantMs,
    anyPlainMs,
    tracked: tracked.map(({ slot, stable, waitMs, id }) => ({
      slot: slot as Slot,
      stable,
      waitMs,
      id: id?.toString('latin1'),
    })),
    plain: plain.map(({ waitMs, slots }) => ({ waitMs, slots: slots as Slot[] })),
    recent: recent as SectionRecent | undefined,
  };
}
