import { UIDS_PER_SECTION_MAX } from '../../model/geometry.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import type { CounterLocation } from '../types.ts';
import { SECTION_STRIDE } from './chained-ring.ts';

/** The chains of the hash table of reservations. With random ids a full table has two reservations in each. */
export const CHAIN_COUNT = 2 ** 16;
const FNV_PRIME = 0x0100_0193;

/** Identifies a reservation within its set. */
export interface ReservationName {
  /** Identifies the counter; see addressOf(). */
  readonly address: number;
  /** Has one character per byte. */
  readonly id: string;
  /** A hash of the other fields, below CHAIN_COUNT. */
  readonly chain: number;
}

/** The chain is an FNV-1a hash. */
export function nameOf(
  section: SectionId,
  { slot, id }: { readonly slot: Slot; readonly id: string },
): ReservationName {
  let hash = Math.imul(Math.imul(section, SECTION_STRIDE) + slot, FNV_PRIME);
  for (let at = 0; at < id.length; at++) hash = Math.imul(hash ^ id.charCodeAt(at), FNV_PRIME);
  return { address: addressOf({ section, slot }), id, chain: (hash ^ (hash >>> 16)) & (CHAIN_COUNT - 1) };
}

/** Returns a number that identifies a counter within its set. */
export function addressOf({ section, slot }: CounterLocation): number {
  return section * UIDS_PER_SECTION_MAX + slot;
}

export function locationOf(address: number): CounterLocation {
  const section = Math.floor(address / UIDS_PER_SECTION_MAX) as SectionId;
  return { section, slot: (address % UIDS_PER_SECTION_MAX) as Slot };
}
