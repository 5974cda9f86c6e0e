import type { CallSource } from '../../base/caller.ts';
import type { Instant } from '../../base/clock.ts';
import type { Slot } from '../../model/ids.ts';
import { longestMs } from '../../model/lease.ts';
import type { SectionAllocator } from '../counters/section-allocator.ts';
import type { KnownReservation } from './delay-log.ts';
import type { Inherited } from './inherited.ts';
import type { ReservationName } from './reservation-name.ts';
import type { Bucket } from './timeline.ts';

/** The counters of one section in one epoch. */
export type CounterSource = Pick<SectionAllocator, 'section' | 'epoch' | 'isLost' | 'current'>;

/** What the tracker knows of one section in one epoch. */
export interface SectionTracks {
  readonly source: CounterSource;
  readonly tracks: Map<Slot, Track>;
  /** Set from a handoff until all that it brought has expired, and the wait of the grant too. */
  inherited: Inherited | undefined;
}

/** A counter that has readers or open reservations. Its holds form a linked list in the order of their numbers. */
export class Track {
  readonly home: SectionTracks;
  readonly slot: Slot;
  /** The holds account for every number up to this one. */
  latest: bigint;
  first: Hold | undefined;
  last: Hold | undefined;
  lastPlain: Hold | undefined;
  hadPlain = false;
  openCount = 0;
  /** `undefined` if no reader has asked recently. */
  readAtMs: number | undefined;
  /** See StabilityTracker.signalOf(). */
  signal = 0;

  constructor(home: SectionTracks, slot: Slot, latest: bigint) {
    this.home = home;
    this.slot = slot;
    this.latest = latest;
  }

  append(hold: Hold): void {
    hold.previous = this.last;
    if (this.last === undefined) this.first = hold;
    else this.last.next = hold;
    this.last = hold;
  }

  insertBefore(next: Hold, hold: Hold): void {
    if (next.previous === undefined) this.first = hold;
    else next.previous.next = hold;
    hold.previous = next.previous;
    hold.next = next;
    next.previous = hold;
  }

  unlink(hold: Hold): void {
    const { previous, next } = hold;
    if (previous === undefined) this.first = next;
    else previous.next = next;
    if (next === undefined) this.last = previous;
    else next.previous = previous;
    if (hold === this.lastPlain) this.lastPlain = undefined;
    // A remembered reservation must not keep its former neighbours alive.
    hold.previous = undefined;
    hold.next = undefined;
  }
}

/** Keeps a counter's stable number at `stable`, or unknown, until `bucket` expires. */
export class Hold {
  readonly stable: bigint | undefined;
  bucket: Bucket;
  previous: Hold | undefined;
  next: Hold | undefined;

  constructor(stable: bigint | undefined, bucket: Bucket) {
    this.stable = stable;
    this.bucket = bucket;
  }

  /** Never shortens the hold, which may already stand in for a later number. */
  prolong(bucket: Bucket): void {
    this.bucket = Math.max(this.bucket, bucket);
  }
}

/** A hold for one number, which its writer can end early. */
export class ReservationHold extends Hold implements ReservationName, KnownReservation {
  readonly address: number;
  readonly id: string;
  readonly chain: number;
  readonly seq: bigint;
  readonly at: Instant;
  /** The write timeout that came with the number. Readers rely on it, so a later table does not prolong it. */
  readonly lastsMs: number;
  readonly caller: CallSource | undefined;
  /** `undefined` until the writer settles. */
  outcome: 'inTime' | 'late' | undefined;
  /** Set while the reservation is open. ReservationTable owns this field and the following ones. */
  track: Track | undefined;
  older: ReservationHold | undefined;
  newer: ReservationHold | undefined;
  nextInChain: ReservationHold | undefined;

  constructor(
    name: ReservationName,
    { seq, bucket, at, lastsMs, caller }: Pick<ReservationHold, 'seq' | 'bucket' | 'at' | 'lastsMs' | 'caller'>,
  ) {
    super(seq - 1n, bucket);
    this.address = name.address;
    this.id = name.id;
    this.chain = name.chain;
    this.seq = seq;
    this.at = at;
    this.lastsMs = lastsMs;
    this.caller = caller;
  }

  /** Whether an earlier owner handed out the number. This owner then promises the writer no time. */
  get isInherited(): boolean {
    return this.lastsMs === 0;
  }

  /** The writer's remaining time, which is negative as soon as ANY clock says that it is over. */
  leftMsAt(now: Instant): number {
    return this.lastsMs - longestMs(this.at, now);
  }
}
