import type { Instant } from '../../base/clock.js';
import type { CallSource } from '../../base/caller.js';

/** A counter keeps only its last few entries, so that one faulty writer cannot displace those of all others. */
const ENTRIES_PER_COUNTER_MAX = 3;
/** A further counter displaces the one whose last entry is the oldest. */
const COUNTERS_MAX = 2_048;

/** What an owner knows about the writer of a reservation. */
export interface KnownReservation {
  /** Identifies the counter; see addressOf(). */
  readonly address: number;
  /** Begins with the key, if there is one. It has one character for each byte. */
  readonly id: string;
  readonly seq: bigint;
  /** When this owner allocated the number, or received it in a handoff. */
  readonly at: Instant;
  /** `undefined` after a handoff. */
  readonly caller: CallSource | undefined;
}

export interface Overdue {
  readonly reservation: KnownReservation;
  /** The time from the reserve to a late settle, or `undefined` if the reservation has only expired. */
  readonly settledAfterMs: number | undefined;
}

/** Remembers the reservations that expired or were settled late, for an operator who asks minutes later. */
export class OverdueLog {
  readonly #byCounter = new Map<number, readonly Overdue[]>();

  /** The late settle of an expired reservation replaces the entry of its expiry. */
  add(entry: Overdue): void {
    const { address } = entry.reservation;
    const others = this.of(address).filter(({ reservation }) => reservation !== entry.reservation);
    this.#byCounter.delete(address);
    this.#byCounter.set(address, [entry, ...others].slice(0, ENTRIES_PER_COUNTER_MAX));
    if (this.#byCounter.size <= COUNTERS_MAX) return;
    const [oldest = address] = this.#byCounter.keys();
    this.#byCounter.delete(oldest);
  }

  /** Returns a counter's entries, newest first. */
  of(address: number): readonly Overdue[] {
    return this.#byCounter.get(address) ?? [];
  }
}
