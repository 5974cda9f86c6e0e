import type { CallSource } from '../../base/caller.ts';
import type { Instant } from '../../base/clock.ts';
import type { SectionId } from '../../model/ids.ts';
import { DELAYS_KEPT_MS } from '../../model/stable.ts';
import { rangeAt } from '../counters/owned-sections.ts';
import type { Arrival } from './timeline.ts';

/** A counter keeps only its last few overdue reservations, so that one faulty writer cannot displace all others. */
const OVERDUE_PER_COUNTER_MAX = 3;
/** The counters, or the arrivals, for each kind of delay. A further one displaces the one that was noted first. */
const ENTRIES_MAX = 4_096;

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

/** A reservation that held readers back for seconds. All times named `...AtMs` here are on the monotonic clock. */
export interface EndedReservation {
  readonly reservation: KnownReservation;
  /** The time from the reserve to the settle or cancel, or `undefined` if the reservation has only expired. */
  readonly settledAfterMs: number | undefined;
  readonly isCancelled: boolean;
  readonly endedAtMs: number;
}

interface PlainDelay {
  readonly beganAtMs: number;
  readonly endedAtMs: number;
}

/** What has held one counter's readers back at this node. */
export interface PastDelays {
  /** The reservations that expired or ended late, newest first. */
  readonly overdue: readonly EndedReservation[];
  /** The last reservation that took seconds, but ended in time. */
  readonly slow: EndedReservation | undefined;
  /** When plain numbers were first and last seen to hold a reader back. */
  readonly plain: PlainDelay | undefined;
  /** When the wait after the last takeover ends or has ended. */
  readonly takeoverAtMs: number | undefined;
  /** Earlier delays may be missing, because the section had another owner or the log was full. */
  readonly completeFromMs: number;
}

/** Remembers what delayed readers, for an operator who asks minutes later. No punctual call reaches it. */
export class DelayLog {
  readonly #overdue = new Map<number, readonly EndedReservation[]>();
  readonly #slow = new Map<number, EndedReservation>();
  readonly #plain = new Map<number, PlainDelay>();
  /** Oldest first. `handedOver` has the sections whose previous owner has ended the wait by a handoff. */
  #arrivals: (Arrival & { readonly handedOver: Set<SectionId> })[] = [];
  #displacedAtMs = Number.NEGATIVE_INFINITY;

  /** The late end of an expired reservation replaces the entry of its expiry. */
  noteOverdue(entry: EndedReservation): void {
    const { address } = entry.reservation;
    const others = this.#overdue.get(address)?.filter(({ reservation }) => reservation !== entry.reservation) ?? [];
    const entries = [entry, ...others].slice(0, OVERDUE_PER_COUNTER_MAX);
    this.#noteDisplaced(setNewest(this.#overdue, address, entries)?.[0]?.endedAtMs);
  }

  noteSlow(entry: EndedReservation): void {
    this.#noteDisplaced(setNewest(this.#slow, entry.reservation.address, entry)?.endedAtMs);
  }

  notePlain(address: number, nowMs: number): void {
    const known = this.#plain.get(address);
    const beganAtMs = known !== undefined && nowMs - known.endedAtMs < DELAYS_KEPT_MS ? known.beganAtMs : nowMs;
    this.#noteDisplaced(setNewest(this.#plain, address, { beganAtMs, endedAtMs: nowMs })?.endedAtMs);
  }

  noteArrival(arrival: Arrival): void {
    this.#arrivals = this.#arrivals.filter(({ heldUntilMs }) => arrival.atMs - heldUntilMs < DELAYS_KEPT_MS);
    this.#arrivals.push({ ...arrival, handedOver: new Set() });
    if (this.#arrivals.length > ENTRIES_MAX) this.#noteDisplaced(this.#arrivals.shift()?.atMs);
  }

  /** The section's last arrival was a planned move, which delayed nobody. */
  noteHandoff(section: SectionId): void {
    this.#lastArrivalOf(section)?.handedOver.add(section);
  }

  of(section: SectionId, address: number): PastDelays {
    const takeover = this.#arrivals.findLast(
      ({ heldRanges, handedOver }) => rangeAt(heldRanges, section) !== undefined && !handedOver.has(section),
    );
    return {
      overdue: this.#overdue.get(address) ?? [],
      slow: this.#slow.get(address),
      plain: this.#plain.get(address),
      takeoverAtMs: takeover?.heldUntilMs,
      completeFromMs: Math.max(this.#displacedAtMs, this.#lastArrivalOf(section)?.atMs ?? Number.NEGATIVE_INFINITY),
    };
  }

  #lastArrivalOf(section: SectionId) {
    return this.#arrivals.findLast(({ ranges }) => rangeAt(ranges, section) !== undefined);
  }

  #noteDisplaced(atMs: number | undefined): void {
    if (atMs !== undefined) this.#displacedAtMs = Math.max(this.#displacedAtMs, atMs);
  }
}

/** Returns the value that the new one has displaced, if any. */
function setNewest<Value>(byAddress: Map<number, Value>, address: number, value: Value): Value | undefined {
  byAddress.delete(address);
  byAddress.set(address, value);
  if (byAddress.size <= ENTRIES_MAX) return undefined;
  const [[oldest, displaced] = [address, value]] = byAddress;
  byAddress.delete(oldest);
  return displaced;
}
