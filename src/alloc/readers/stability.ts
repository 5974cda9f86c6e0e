import type { Instant } from '../../base/clock.js';
import { UIDS_PER_SECTION_MAX } from '../../model/geometry.js';
import type { SectionId, Slot } from '../../model/ids.js';
import { longestMs } from '../../model/lease.js';
import type { Reserved, Settled, SettleOutcome, Stability } from '../../model/operation.js';
import type { SectionAllocator } from '../counters/section-allocator.js';
import type { CounterLocation } from '../types.js';
import { type ReservationName, SettledLog, type Verdict } from './settled-log.js';
import { type Bucket, LONG_AGO, Timeline } from './timeline.js';

/** A counter's stamp has the index (section x STAMP_STRIDE + slot) & STAMP_MASK. The stamps take 512 KiB. */
export const STAMP_MASK = 2 ** 17 - 1;
export const STAMP_STRIDE = 81_007;
/** A counter stays tracked for this long after a reader last asked about it. */
export const TRACK_IDLE_MS = 60_000;
/** Tracked counters that one tick inspects, well under a millisecond of work. */
const TRACKS_PER_TICK = 1_000;

/** The chains of the hash table of reservations. With random ids a full table has two reservations in each. */
const CHAIN_COUNT = 2 ** 16;
const FNV_PRIME = 0x0100_0193;

/** Reaching a limit never fails a call. It only makes readers wait for the write timeout. */
export const STABILITY_LIMITS = {
  /** Open reservations of one counter. At the limit all are forgotten, and the counter is held for the timeout. */
  openPerCounterMax: 4_096,
  /** Open reservations of all counters. A further one is treated as a plain number. */
  openMax: 100_000,
  /** Reservations with the same hash. A further one is treated as a plain number, so that lookups stay short. */
  chainMax: 32,
  /** Settled reservations that are remembered for repeated calls. As many expired ones are remembered too. */
  endedMax: 16_384,
  /** Counters tracked for readers. Further counters are answered from their stamps alone. */
  tracksMax: 200_000,
  /** Holds for plain numbers over all counters. At the limit, a counter prolongs its last hold instead. */
  plainHoldsMax: 200_000,
};

export type StabilityLimits = Partial<typeof STABILITY_LIMITS>;

/** The counters of one section in one epoch. */
type Source = Pick<SectionAllocator, 'section' | 'epoch' | 'isLost' | 'current'>;

/** Identifies a reservation within a section. */
interface Claim {
  readonly slot: Slot;
  readonly id: string;
}

/** Ends a reservation. */
interface Settlement extends Claim {
  /** The number that the writer was given. `undefined` or 0 if it does not know. */
  readonly seq?: bigint | undefined;
  /** The writer has stored nothing under the number, and never will. */
  readonly cancel?: boolean | undefined;
}

export interface StabilityStats {
  readonly openCount: number;
  /** The age of the oldest open reservation, or 0 if none is open. */
  readonly lagMs: number;
  readonly trackedCount: number;
  readonly writeTimeoutMs: number;
  /** The remaining fields count since the process started. A repeated call is not counted again. */
  readonly reservedCount: number;
  readonly expiredCount: number;
  /** Reservations that were forgotten at a limit. */
  readonly droppedCount: number;
  /** A cancel is not counted as a settle. */
  readonly cancelledCount: number;
  readonly settledCounts: Readonly<Record<SettleOutcome, number>>;
}

/**
 * Computes stable numbers: how far a reader may go without passing a record that can still appear in time. The class is
 * pure, and nothing in it is persisted or handed off. Three things hold a stable number back:
 *
 * - A reservation, until it is settled or expires.
 * - A plain number, until it expires. The hot path only stamps its counter with the current bucket. A tracked counter
 *   remembers its last value, so it can tell later which numbers were plain. For any other counter, a recent stamp
 *   means "not known". Counters share stamps, which can delay a reader but never lets it go too far.
 * - A recent grant of the section, because the numbers of earlier owners are unknown.
 */
export class StabilityTracker {
  readonly timeline = new Timeline();
  /** The bucket of each counter's last plain number, or a later one. FrameServer writes to it directly. */
  readonly stamps = new Uint32Array(STAMP_MASK + 1);
  readonly #limits: typeof STABILITY_LIMITS;
  /** Keyed by addressOf(). A track without open reservations may be dropped at any time, because its stamp remains. */
  readonly #tracks = new Map<number, Track>();
  #sweepCursor = this.#tracks.values();
  readonly #reservations = new ReservationTable();
  /** `undefined` until the first reservation is settled. */
  #settled: SettledLog | undefined;
  /** Separate from #settled, so that punctual writers do not displace what a late one must be told. */
  readonly #expired: Ring<Reservation>;
  #plainHoldCount = 0;
  #lastSignal = 0;
  readonly #counts = { reservedCount: 0, expiredCount: 0, droppedCount: 0, cancelledCount: 0, settledCounts: { inTime: 0, late: 0, unknown: 0 } };

  constructor(limits: StabilityLimits = {}) {
    this.#limits = { ...STABILITY_LIMITS, ...limits };
    this.#expired = new Ring(this.#limits.endedMax);
  }

  /** Call in the turn in which a counter moves without a reservation. */
  stamp(section: SectionId, slot: Slot): void {
    this.stamps[stampIndexOf(section, slot)] = this.timeline.current;
  }

  /**
   * Reserves the number that `take` hands out, or repeats the answer for a known id without calling it. Returns
   * `undefined` if `take` does.
   */
  reserve(source: Source, claim: Claim, now: Instant, take: () => bigint | undefined): Reserved | undefined {
    const { section, epoch } = source;
    const name = nameOf(section, claim);
    const known = this.#reservations.find(name);
    if (known !== undefined) {
      const lastsMs = known.track === undefined ? 0 : Math.max(0, Math.floor(known.leftMsAt(now)));
      return { type: 'reserved', seq: known.seq, lastsMs, epoch };
    }
    const settled = this.#settled?.find(name);
    if (settled !== undefined) {
      const seq = settled.seq === 0n ? this.#takeCancelled(source, claim, take) : settled.seq;
      return seq === undefined ? undefined : { type: 'reserved', seq, lastsMs: 0, epoch };
    }
    const track = this.#observe(source, claim.slot);
    const seq = take();
    const lastsMs = this.timeline.writeTimeoutMs;
    if (seq !== undefined) this.#add(track, new Reservation(name, { seq, bucket: this.timeline.current, at: now, lastsMs }));
    this.#dropIfUnused(track);
    return seq === undefined ? undefined : { type: 'reserved', seq, lastsMs, epoch };
  }

  /** Settles or cancels a reservation. The first verdict is final. Read `now` AFTER the request has arrived. */
  settle(source: Source, settlement: Settlement, now: Instant): Settled {
    const { section, epoch } = source;
    const { slot, seq = 0n, cancel = false } = settlement;
    const name = nameOf(section, settlement);
    const reservation = this.#reservations.find(name);
    const known = reservation ?? this.#settled?.find(name);
    // The number of a slow first attempt must not free that of its retry.
    const isOther = known !== undefined && known.seq !== 0n && seq !== 0n && known.seq !== seq;
    if (known?.outcome !== undefined && !isOther) return { type: 'settled', outcome: known.outcome, seq: known.seq || seq, epoch };
    let outcome: SettleOutcome = 'unknown';
    if (!isOther && reservation !== undefined) outcome = this.#judge(reservation, { cancel, now });
    else if (!isOther && cancel) outcome = this.#remember(name, { seq, outcome: 'late' });
    if (cancel) this.#counts.cancelledCount += 1;
    else {
      this.#counts.settledCounts[outcome] += 1;
      this.#signal(source, slot, now);
    }
    return { type: 'settled', outcome, seq: outcome === 'unknown' ? 0n : (known?.seq ?? seq), epoch };
  }

  /**
   * Returns a number that changes with each settle of the counter, whatever its outcome, because a record may have become
   * visible above the stable number. It is 0 if there was none, and may return to 0 once nothing holds the counter.
   */
  signalOf(counter: CounterLocation): number {
    return this.#tracks.get(addressOf(counter))?.signal ?? 0;
  }

  stabilityOf(source: Source, slot: Slot, now: Instant): Stability {
    const { timeline } = this;
    if (timeline.expire(now)) this.#expireReservations();
    const track = this.#observe(source, slot);
    this.#keep(track, now);
    const { first, last, lastPlain, latest } = track;
    const held = first === undefined ? latest : first.stable;
    const grant = timeline.grantOf(source.section);
    const stable = timeline.isExpired(grant) ? held : undefined;
    const latestStableInMs = timeline.leftMsOf(Math.max(grant, last?.bucket ?? LONG_AGO, lastPlain?.bucket ?? LONG_AGO), now);
    this.#dropIfUnused(track);
    return { type: 'stability', stable, latest, latestStableInMs, epoch: source.epoch };
  }

  /** Expires reservations and frees idle counters. Call several times a second with a fresh reading. */
  tick(now: Instant): void {
    this.timeline.tick(now);
    this.#expireReservations();
    for (let count = 0; count < TRACKS_PER_TICK; count++) {
      const { value: track } = this.#sweepCursor.next();
      if (track === undefined) {
        this.#sweepCursor = this.#tracks.values();
        return;
      }
      if (track.readAtMs !== undefined && now.monoMs - track.readAtMs >= TRACK_IDLE_MS) track.readAtMs = undefined;
      this.#removeExpiredPlain(track);
      this.#dropIfUnused(track);
    }
  }

  /** Forgets the counters and open reservations of epochs that have ended. Call it whenever a section is lost. */
  forgetLost(): void {
    for (const track of this.#tracks.values()) if (track.source.isLost) this.#drop(track);
  }

  statsAt(now: Instant): StabilityStats {
    const { oldest, openCount } = this.#reservations;
    const lagMs = oldest === undefined ? 0 : now.monoMs - oldest.at.monoMs;
    return { ...this.#counts, openCount, lagMs, trackedCount: this.#tracks.size, writeTimeoutMs: this.timeline.writeTimeoutMs };
  }

  /** Hands out the number of a reservation whose cancel arrived first. Nothing holds it, because its writer has no time. */
  #takeCancelled(source: Source, claim: Claim, take: () => bigint | undefined): bigint | undefined {
    const track = this.#observe(source, claim.slot);
    const seq = take();
    if (seq !== undefined) {
      track.latest = seq;
      this.#remember(nameOf(source.section, claim), { seq, outcome: 'late' });
    }
    this.#dropIfUnused(track);
    return seq;
  }

  /** Gives a reservation its verdict and lets readers pass it. */
  #judge(reservation: Reservation, { cancel, now }: { readonly cancel: boolean; readonly now: Instant }): SettleOutcome {
    // An open reservation can be late too: a reader with a faster clock may have passed it by time alone.
    const outcome = !cancel && reservation.leftMsAt(now) >= 0 ? 'inTime' : 'late';
    reservation.outcome = outcome;
    if (!this.#end(reservation)) return outcome;
    this.#reservations.delete(reservation);
    return this.#remember(reservation, { seq: reservation.seq, outcome });
  }

  #remember(name: ReservationName, verdict: Verdict): SettleOutcome {
    this.#settled ??= new SettledLog({ capacity: this.#limits.endedMax, chainCount: CHAIN_COUNT, chainMax: this.#limits.chainMax });
    this.#settled.add(name, verdict);
    return verdict.outcome;
  }

  #signal(source: Source, slot: Slot, now: Instant): void {
    const { timeline } = this;
    const isGrantOver = timeline.isExpired(timeline.grantOf(source.section));
    const track = isGrantOver ? this.#tracks.get(addressOf({ section: source.section, slot })) : this.#observe(source, slot);
    if (track === undefined) return;
    track.signal = ++this.#lastSignal;
    // A reader that arrives during the wait must still learn of the record.
    if (!isGrantOver) this.#keep(track, now);
    this.#dropIfUnused(track);
  }

  /** Keeps a track as if a reader had just asked, unless there are too many. */
  #keep(track: Track, now: Instant): void {
    if (track.readAtMs !== undefined || this.#tracks.size <= this.#limits.tracksMax) track.readAtMs = now.monoMs;
  }

  /** Returns a counter's track, with a hold for the plain numbers that were handed out since it was last observed. */
  #observe(source: Source, slot: Slot): Track {
    const { seq, exact } = source.current(slot);
    const address = addressOf({ section: source.section, slot });
    let track = this.#tracks.get(address);
    if (track === undefined) {
      track = new Track(source, slot, seq);
      this.#tracks.set(address, track);
      // Any number of a used counter may be a recent plain one. The stamp of an unused counter is another counter's.
      if (exact && seq > 0n) this.#holdPlain(track, undefined);
    } else if (seq > track.latest) this.#holdPlain(track, track.latest);
    track.latest = seq;
    this.#removeExpiredPlain(track);
    return track;
  }

  /** Holds a counter at `stable` until the bucket of its stamp expires. */
  #holdPlain(track: Track, stable: bigint | undefined): void {
    const bucket = this.stamps[stampIndexOf(track.source.section, track.slot)] ?? LONG_AGO;
    if (this.timeline.isExpired(bucket)) return;
    this.#removeExpiredPlain(track);
    const { lastPlain } = track;
    if (lastPlain !== undefined && (lastPlain.bucket === bucket || this.#plainHoldCount >= this.#limits.plainHoldsMax)) {
      lastPlain.bucket = bucket;
      return;
    }
    track.lastPlain = new Hold(stable, bucket);
    track.append(track.lastPlain);
    this.#plainHoldCount += 1;
  }

  #expireReservations(): void {
    const table = this.#reservations;
    while (table.oldest !== undefined && this.timeline.isExpired(table.oldest.bucket)) {
      this.#counts.expiredCount += 1;
      const displaced = this.#expired.push(table.oldest);
      this.#end(table.oldest);
      if (displaced !== undefined) table.delete(displaced);
    }
  }

  #removeExpiredPlain(track: Track): void {
    for (let hold = track.first; hold !== undefined && !(hold instanceof Reservation) && this.timeline.isExpired(hold.bucket); hold = track.first)
      this.#remove(track, hold);
  }

  #add(track: Track, reservation: Reservation): void {
    this.#counts.reservedCount += 1;
    if (track.openCount >= this.#limits.openPerCounterMax) this.#collapse(track);
    if (this.#reservations.openCount >= this.#limits.openMax || this.#reservations.lengthOf(reservation.chain) >= this.#limits.chainMax) {
      this.#counts.droppedCount += 1;
      return this.stamp(track.source.section, track.slot);
    }
    track.append(reservation);
    track.openCount += 1;
    track.latest = reservation.seq;
    this.#reservations.open(reservation, track);
  }

  /** Replaces all holds of a counter by one that keeps it where it is for the write timeout. */
  #collapse(track: Track): void {
    const stable = track.first?.stable;
    this.#counts.droppedCount += track.openCount;
    this.#clear(track);
    this.stamp(track.source.section, track.slot);
    this.#holdPlain(track, stable);
  }

  /** Lets readers pass a reservation. Returns false if it had ended already. */
  #end(reservation: Reservation): boolean {
    const { track } = reservation;
    if (track === undefined) return false;
    this.#remove(track, reservation);
    this.#dropIfUnused(track);
    return true;
  }

  #dropIfUnused(track: Track): void {
    if (track.openCount === 0 && track.readAtMs === undefined) this.#drop(track);
  }

  #drop(track: Track): void {
    this.#clear(track);
    this.#tracks.delete(addressOf({ section: track.source.section, slot: track.slot }));
  }

  #clear(track: Track): void {
    for (let hold = track.first; hold !== undefined; hold = track.first) {
      if (hold instanceof Reservation) this.#reservations.delete(hold);
      this.#remove(track, hold);
    }
  }

  #remove(track: Track, hold: Hold): void {
    track.unlink(hold);
    if (hold instanceof Reservation) {
      track.openCount -= 1;
      this.#reservations.close(hold);
    } else this.#plainHoldCount -= 1;
  }
}

/** Returns a number that identifies a counter within its set. */
export function addressOf({ section, slot }: CounterLocation): number {
  return section * UIDS_PER_SECTION_MAX + slot;
}

/** The chain is an FNV-1a hash. */
function nameOf(section: SectionId, { slot, id }: Claim): ReservationName {
  let hash = Math.imul(Math.imul(section, STAMP_STRIDE) + slot, FNV_PRIME);
  for (let at = 0; at < id.length; at++) hash = Math.imul(hash ^ id.charCodeAt(at), FNV_PRIME);
  return { address: addressOf({ section, slot }), id, chain: (hash ^ (hash >>> 16)) & (CHAIN_COUNT - 1) };
}

function stampIndexOf(section: SectionId, slot: Slot): number {
  return (Math.imul(section, STAMP_STRIDE) + slot) & STAMP_MASK;
}

/** Keeps a counter's stable number at `stable`, or unknown, until `bucket` expires. */
class Hold {
  readonly stable: bigint | undefined;
  bucket: Bucket;
  previous: Hold | undefined;
  next: Hold | undefined;

  constructor(stable: bigint | undefined, bucket: Bucket) {
    this.stable = stable;
    this.bucket = bucket;
  }
}

/** A hold for one number, which its writer can end early. */
class Reservation extends Hold implements ReservationName {
  readonly address: number;
  readonly id: string;
  readonly chain: number;
  readonly seq: bigint;
  readonly at: Instant;
  /** The write timeout that came with the number. Readers rely on it, so a later table does not prolong it. */
  readonly lastsMs: number;
  /** `undefined` until the writer settles. */
  outcome: 'inTime' | 'late' | undefined;
  /** Set while the reservation is open. ReservationTable owns this field and the following ones. */
  track: Track | undefined;
  older: Reservation | undefined;
  newer: Reservation | undefined;
  nextInChain: Reservation | undefined;

  constructor(name: ReservationName, { seq, bucket, at, lastsMs }: Pick<Reservation, 'seq' | 'bucket' | 'at' | 'lastsMs'>) {
    super(seq - 1n, bucket);
    this.address = name.address;
    this.id = name.id;
    this.chain = name.chain;
    this.seq = seq;
    this.at = at;
    this.lastsMs = lastsMs;
  }

  /** The writer's remaining time, which is negative as soon as ANY clock says that it is over. */
  leftMsAt(now: Instant): number {
    return this.lastsMs - longestMs(this.at, now);
  }
}

/**
 * Finds open and recently expired reservations by name, and lists the open ones by age. The links are in the reservations
 * themselves, because Maps with string keys would be most of the cost of a write.
 */
class ReservationTable {
  openCount = 0;
  oldest: Reservation | undefined;
  #newest: Reservation | undefined;
  /** Empty until the first reservation. */
  readonly #chains: (Reservation | undefined)[] = [];

  find({ address, id, chain }: ReservationName): Reservation | undefined {
    let found = this.#chains[chain];
    while (found !== undefined && (found.address !== address || found.id !== id)) found = found.nextInChain;
    return found;
  }

  lengthOf(chain: number): number {
    let length = 0;
    for (let link = this.#chains[chain]; link !== undefined; link = link.nextInChain) length += 1;
    return length;
  }

  open(reservation: Reservation, track: Track): void {
    if (this.#chains.length === 0) this.#chains.length = CHAIN_COUNT;
    reservation.nextInChain = this.#chains[reservation.chain];
    this.#chains[reservation.chain] = reservation;
    reservation.track = track;
    reservation.older = this.#newest;
    if (this.#newest === undefined) this.oldest = reservation;
    else this.#newest.newer = reservation;
    this.#newest = reservation;
    this.openCount += 1;
  }

  /** A closed reservation can be found until it is deleted. */
  close(reservation: Reservation): void {
    const { older, newer } = reservation;
    if (older === undefined) this.oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
    reservation.track = undefined;
    reservation.older = undefined;
    reservation.newer = undefined;
    this.openCount -= 1;
  }

  delete(reservation: Reservation): void {
    const { chain, nextInChain } = reservation;
    if (this.#chains[chain] === reservation) this.#chains[chain] = nextInChain;
    for (let link = this.#chains[chain]; link !== undefined; link = link.nextInChain) {
      if (link.nextInChain === reservation) link.nextInChain = nextInChain;
    }
  }
}

/** A counter that has readers or open reservations. Its holds form a linked list in the order of their numbers. */
class Track {
  readonly source: Source;
  readonly slot: Slot;
  /** The holds account for every number up to this one. */
  latest: bigint;
  first: Hold | undefined;
  last: Hold | undefined;
  lastPlain: Hold | undefined;
  openCount = 0;
  /** `undefined` if no reader has asked recently. */
  readAtMs: number | undefined;
  /** See StabilityTracker.signalOf(). */
  signal = 0;

  constructor(source: Source, slot: Slot, latest: bigint) {
    this.source = source;
    this.slot = slot;
    this.latest = latest;
  }

  append(hold: Hold): void {
    hold.previous = this.last;
    if (this.last === undefined) this.first = hold;
    else this.last.next = hold;
    this.last = hold;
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

/** Keeps the most recent values. */
class Ring<Value> {
  readonly #values: Value[] = [];
  readonly #capacity: number;
  #at = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** Returns the value that the new one displaced, if any. */
  push(value: Value): Value | undefined {
    const displaced = this.#values[this.#at];
    this.#values[this.#at] = value;
    this.#at = (this.#at + 1) % this.#capacity;
    return displaced;
  }
}
