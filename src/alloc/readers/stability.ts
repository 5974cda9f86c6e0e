import type { Instant } from '../../base/clock.ts';
import { UIDS_PER_SECTION_MAX } from '../../model/geometry.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import { longestMs } from '../../model/lease.ts';
import type { Reserved, Settled, SettleVerdict, StabilityResult } from '../../model/operation.ts';
import type { RecentRange } from '../../model/recent.ts';
import { SLOW_WRITE_MS } from '../../model/stable.ts';
import type { SectionAllocator } from '../counters/section-allocator.ts';
import type { CounterLocation } from '../types.ts';
import { DelayLog, type EndedReservation, type KnownReservation, type PastDelays } from './delay-log.ts';
import { PlainLog, SECTION_STRIDE } from './plain-log.ts';
import { RecentNumbers, type SectionRecent } from './recent-numbers.ts';
import { type ReservationName, SettledLog, type Verdict } from './settled-log.ts';
import { type Bucket, LONG_AGO, Timeline } from './timeline.ts';
import type { CallSource } from '../../base/caller.ts';

/** A counter stays tracked for this long after a reader last asked about it. */
export const TRACK_IDLE_MS = 60_000;
/** Tracked counters that one tick inspects, well under a millisecond of work. */
const TRACKS_PER_TICK = 1_000;
/** Above this share of `tracksMax`, idle counters with plain numbers make room too. */
const CROWDED_SHARE = 0.9;

/** The chains of the hash table of reservations. With random ids a full table has two reservations in each. */
const CHAIN_COUNT = 2 ** 16;
const FNV_PRIME = 0x0100_0193;

/** Reaching a limit never fails a call. It only makes readers wait for the write timeout. */
export const STABILITY_LIMITS = {
  /** Open reservations of one counter. A further one is treated as a plain number. */
  openPerCounterMax: 4_096,
  /**
   * Open reservations of all counters. A further one turns the OLDEST into a plain number, so that a writer which never
   * settles takes no room from those that do.
   */
  openMax: 100_000,
  /** Reservations with the same hash. A further one is treated as a plain number, so that lookups stay short. */
  chainMax: 32,
  /** Settled reservations that are remembered for repeated calls. As many expired ones are remembered too. */
  endedMax: 16_384,
  /** Counters tracked for readers. Further counters are answered from the log of plain numbers alone. */
  tracksMax: 200_000,
  /** Holds for plain numbers over all counters. At the limit, a counter that has two prolongs the later one instead. */
  plainHoldsMax: 200_000,
  /**
   * Recent calls for plain numbers that are remembered exactly, at 12 bytes each: 87,000 a second by default. It also
   * limits the counters with plain numbers that handoffs bring.
   */
  plainMax: 2 ** 20,
  /**
   * Entries for recent reservations, at 32 bytes each. A counter takes one for each eighth of the write timeout in
   * which it is written. Above the limit, all numbers of some counters count as recent.
   */
  recentMax: 2 ** 20,
};

export type StabilityLimits = Partial<typeof STABILITY_LIMITS>;

/** The counters of one section in one epoch. */
type CounterSource = Pick<SectionAllocator, 'section' | 'epoch' | 'isLost' | 'current'>;

/** Identifies a reservation within a section. */
interface Claim {
  readonly slot: Slot;
  readonly id: string;
  /** Who reserves the number. It is kept only to be shown to an operator. */
  readonly caller?: CallSource | undefined;
}

/** Ends a reservation. */
interface Settlement extends Claim {
  /** The number that the writer was given. `undefined` or 0 if it does not know. */
  readonly seq?: bigint | undefined;
  /** The writer has stored nothing under the number, and never will. */
  readonly cancel?: boolean | undefined;
}

/**
 * What held the stable numbers of a section back when it was sealed. Each wait is the time that was left then. The
 * successor counts it from the install, so no clocks are compared.
 */
export interface SectionHolds {
  /** The rest of the sender's own wait for the numbers of earlier owners. */
  readonly grantMs: number;
  /** The wait for plain numbers that `plain` omits, because there were too many. */
  readonly anyPlainMs: number;
  /** The holds of each tracked counter, in order. A hold with an id is the reservation of the number after `stable`. */
  readonly tracked: readonly {
    readonly slot: Slot;
    readonly stable: bigint | undefined;
    readonly waitMs: number;
    readonly id: string | undefined;
  }[];
  /** The counters with recent plain numbers, grouped by their wait. */
  readonly plain: readonly { readonly waitMs: number; readonly slots: readonly Slot[] }[];
  /** `undefined` if the sender has left them out. Every number then counts as recent for a full wait. */
  readonly recent?: SectionRecent | undefined;
}

/** What holds a counter's stable number back. */
export interface HoldExplanation {
  /** The oldest hold, or `undefined` if there is none. Advances and dropped reservations count as plain numbers. */
  readonly hold: 'takeover' | 'reservation' | 'plain' | undefined;
  /** Set if the oldest hold is a reservation. */
  readonly reservation: KnownReservation | undefined;
  /** The time after which all holds have ended. */
  readonly leftMs: number;
  readonly openCount: number;
}

export interface StabilityStats {
  readonly openCount: number;
  /** The age of the oldest open reservation, or 0 if none is open. */
  readonly lagMs: number;
  readonly trackedCount: number;
  /** The counters with recent readers that a plain number held back during the last sweep over all tracks. */
  readonly plainHeldCount: number;
  readonly writeTimeoutMs: number;
  /** The remaining fields count since the process started. A repeated call is not counted again. */
  readonly reservedCount: number;
  readonly expiredCount: number;
  /** Reservations that were treated as plain numbers at a limit. */
  readonly droppedCount: number;
  /** A cancel is not counted as a settle. */
  readonly cancelledCount: number;
  readonly settledCounts: Readonly<Record<SettleVerdict, number>>;
}

/**
 * Computes stable numbers: how far a reader may go without passing a record that can still appear in time. The class is
 * pure. Three things hold a stable number back:
 *
 * - A reservation, until it is settled or expires.
 * - A plain number, until it expires. The hot path only logs its counter. A tracked counter remembers its last value,
 *   so it can tell later which numbers were plain. For any other counter, a recent entry in the log means "not known".
 * - A recent grant of the section, because the numbers of earlier owners are unknown. A handoff replaces this wait by
 *   the holds of the previous owner.
 */
export class StabilityTracker {
  readonly timeline = new Timeline();
  /** A watched counter stays tracked, although nobody asks about it while it has no news. */
  isWatched: (counter: CounterLocation) => boolean = () => false;
  /** Called when a reservation expires, and when one is settled or cancelled late. */
  onOverdue: (counter: CounterLocation, overdue: EndedReservation) => void = () => undefined;
  readonly #limits: typeof STABILITY_LIMITS;
  readonly #plain: PlainLog;
  readonly #recent: RecentNumbers;
  /** A track without open reservations may be dropped at any time, because its plain numbers stay in the log. */
  readonly #sections = new Map<SectionId, SectionTracks>();
  #trackCount = 0;
  #sweepCursor = this.#sweep();
  readonly #reservations = new ReservationTable();
  /** `undefined` until the first reservation is settled. */
  #settled: SettledLog | undefined;
  /** Separate from #settled, so that punctual writers do not displace what a late one must be told. */
  readonly #expired: Ring<ReservationHold>;
  readonly #delays = new DelayLog();
  /** The time of the last tick, which is exact enough to date an expiry. */
  #tickedAtMs = 0;
  #plainHeldCounts = { last: 0, running: 0 };
  #plainHoldCount = 0;
  #inheritedPlainCount = 0;
  #lastSignal = 0;
  readonly #counts = {
    reservedCount: 0,
    expiredCount: 0,
    droppedCount: 0,
    cancelledCount: 0,
    settledCounts: { inTime: 0, late: 0, unknown: 0 },
  };

  constructor(limits: StabilityLimits = {}) {
    this.#limits = { ...STABILITY_LIMITS, ...limits };
    this.#plain = new PlainLog(this.timeline, { capacityMax: this.#limits.plainMax, chainMax: this.#limits.chainMax });
    this.#recent = new RecentNumbers(this.timeline, this.#limits.recentMax);
    this.#expired = new Ring(this.#limits.endedMax);
    this.timeline.onArrival = (arrival) => this.#delays.noteArrival(arrival);
  }

  /** Call in the turn in which a counter moves without a reservation. */
  stamp(section: SectionId, slot: Slot): void {
    this.#plain.add(section, slot);
  }

  /** Grows with each stamp(). */
  get plainCount(): number {
    return this.#plain.count;
  }

  /** Lists the stamps since `plainCount` had this value. Returns `undefined` if they are too many or too old. */
  stampedSince(plainCount: number, countMax: number): CounterLocation[] | undefined {
    return this.#plain.count - plainCount > countMax ? undefined : this.#plain.entriesAfter(plainCount);
  }

  /**
   * Reserves the number that `take` hands out, or repeats the answer for a known id without calling it. Returns
   * `undefined` if `take` does.
   */
  reserve(source: CounterSource, claim: Claim, now: Instant, take: () => bigint | undefined): Reserved | undefined {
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
    if (this.#reservations.openCount >= this.#limits.openMax) this.#makeOldestPlain();
    const track = this.#observe(source, claim.slot);
    const seq = take();
    const lastsMs = this.timeline.writeTimeoutMs;
    const { caller } = claim;
    if (seq !== undefined) {
      this.#add(track, new ReservationHold(name, { seq, bucket: this.timeline.current, at: now, lastsMs, caller }));
      this.#recent.noteReserved(section, claim.slot, seq, now);
    }
    this.#dropIfUnused(track);
    return seq === undefined ? undefined : { type: 'reserved', seq, lastsMs, epoch };
  }

  /** Settles or cancels a reservation. The first verdict is final. Read `now` AFTER the request has arrived. */
  settle(source: CounterSource, settlement: Settlement, now: Instant): Settled {
    const { section, epoch } = source;
    const { slot, seq = 0n, cancel = false } = settlement;
    const name = nameOf(section, settlement);
    const reservation = this.#reservations.find(name);
    const known = reservation ?? this.#settled?.find(name);
    // The number of a slow first attempt must not free that of its retry.
    const isOther = known !== undefined && known.seq !== 0n && seq !== 0n && known.seq !== seq;
    // The caller's own number is repeated only if the counter has reached it.
    const answeredSeq = known?.seq || (seq > 0n && seq <= source.current(slot).seq ? seq : 0n);
    if (known?.outcome !== undefined && !isOther)
      return { type: 'settled', outcome: known.outcome, seq: answeredSeq, epoch };
    let outcome: SettleVerdict = 'unknown';
    if (!isOther && reservation !== undefined) {
      outcome = this.#judge(reservation, { cancel, now });
      if (cancel) this.#recent.noteCancelled(section, slot, reservation.seq, now);
    }
    // Nothing vouches for the number of an unknown id, so a later reserve of that id must take its own.
    else if (!isOther && cancel) outcome = this.#remember(name, { seq: 0n, outcome: 'late' });
    if (cancel) this.#counts.cancelledCount += 1;
    else {
      this.#counts.settledCounts[outcome] += 1;
      this.#signal(source, slot, now);
    }
    return { type: 'settled', outcome, seq: outcome === 'unknown' ? 0n : answeredSeq, epoch };
  }

  /**
   * Returns a number that changes with each settle of the counter, whatever its outcome, because a record may have
   * become visible above the stable number. It is 0 if there was none, and may return to 0 once nothing holds the
   * counter.
   */
  signalOf({ section, slot }: CounterLocation): number {
    return this.#sections.get(section)?.tracks.get(slot)?.signal ?? 0;
  }

  stabilityOf(source: CounterSource, slot: Slot, now: Instant): StabilityResult {
    const { timeline } = this;
    if (timeline.expire(now)) this.#expireReservations();
    const track = this.#observe(source, slot);
    this.#keep(track, now);
    const { first, last, lastPlain, latest } = track;
    const held = first === undefined ? latest : first.stable;
    const grant = this.#grantOf(source.section);
    const stable = timeline.isExpired(grant) ? held : undefined;
    const latestStableInMs = timeline.leftMsOf(
      Math.max(grant, last?.bucket ?? LONG_AGO, lastPlain?.bucket ?? LONG_AGO),
      now,
    );
    this.#dropIfUnused(track);
    return { type: 'stability', stable, latest, latestStableInMs, epoch: source.epoch };
  }

  /** Returns the recent numbers up to `latest`. Call it in the turn of the stabilityOf() that returned `latest`. */
  recentOf({ section, slot }: CounterLocation, latest: bigint, now: Instant): RecentRange[] {
    return this.#recent.of(section, slot, { latest, unknown: this.#unknownRecentOf(section), now });
  }

  /** Changes nothing, so it does not make a counter tracked, as stabilityOf() does. */
  explain(source: CounterSource, slot: Slot, now: Instant): HoldExplanation {
    const { timeline } = this;
    const track = this.#sections.get(source.section)?.tracks.get(slot);
    const holds: { readonly kind: HoldExplanation['hold']; readonly bucket: Bucket; readonly of?: ReservationHold }[] =
      [{ kind: 'takeover', bucket: this.#grantOf(source.section) }];
    for (let hold = track?.first; hold !== undefined; hold = hold.next) {
      const { bucket } = hold;
      holds.push(
        hold instanceof ReservationHold ? { kind: 'reservation', bucket, of: hold } : { kind: 'plain', bucket },
      );
    }
    holds.push({ kind: 'plain', bucket: this.#unobservedPlainOf(source, slot, track) });
    const unexpired = holds.filter(({ bucket }) => !timeline.isExpired(bucket));
    return {
      hold: unexpired[0]?.kind,
      reservation: unexpired[0]?.of,
      leftMs: timeline.leftMsOf(Math.max(...holds.map(({ bucket }) => bucket)), now),
      openCount: unexpired.filter(({ kind }) => kind === 'reservation').length,
    };
  }

  /** Returns what has held a counter's readers back, even if its section has moved away since. */
  pastDelaysOf(counter: CounterLocation): PastDelays {
    return this.#delays.of(counter.section, addressOf(counter));
  }

  /** Returns a copy of a section's holds for its successor. Call it in the turn of the seal. */
  holdsOf(source: CounterSource, now: Instant): SectionHolds {
    const { timeline } = this;
    if (timeline.expire(now)) this.#expireReservations();
    const { slotsByBucket, anyPlain } = this.#recentPlainOf(source.section);
    const grant = this.#grantOf(source.section);
    const tracked: SectionHolds['tracked'][number][] = [];
    for (const slot of this.#sections.get(source.section)?.tracks.keys() ?? []) {
      const { first } = this.#observe(source, slot);
      for (let hold = first; hold !== undefined; hold = hold.next) {
        const id = hold instanceof ReservationHold ? hold.id : undefined;
        tracked.push({ slot, stable: hold.stable, waitMs: timeline.leftMsOf(hold.bucket, now), id });
      }
      // A hold without a wait shows that the counter has a reader, and none of the omitted plain numbers.
      if (first === undefined && !timeline.isExpired(Math.max(anyPlain, grant)))
        tracked.push({ slot, stable: undefined, waitMs: 0, id: undefined });
    }
    const plain = [...slotsByBucket].map(([bucket, slots]) => ({ waitMs: timeline.leftMsOf(bucket, now), slots }));
    const [grantMs, anyPlainMs] = [timeline.leftMsOf(grant, now), timeline.leftMsOf(anyPlain, now)];
    const latestOf = (slot: Slot): bigint => source.current(slot).seq;
    const unknown = this.#unknownRecentOf(source.section);
    const recent = this.#recent.export(source.section, { latestOf, unknown, now });
    return { grantMs, anyPlainMs, tracked, plain, recent };
  }

  /**
   * Takes over the holds of the previous epoch. Call it in the turn in which the section opens with the verified
   * counters of that epoch, BEFORE its first answer.
   */
  install(source: CounterSource, { grantMs, anyPlainMs, tracked, plain, recent }: SectionHolds, now: Instant): void {
    const bucketAfter = (waitMs: number): Bucket => this.timeline.bucketAfter(waitMs, now);
    const home = this.#sectionOf(source);
    const inherited: Inherited = {
      at: this.timeline.current,
      grant: bucketAfter(grantMs),
      anyPlain: bucketAfter(anyPlainMs),
      anyRecent: this.#recent.install(source.section, recent, now),
      plain: new Map(),
    };
    home.inherited = inherited;
    if (grantMs === 0) this.#delays.noteHandoff(source.section);
    for (const { waitMs, slots } of plain) this.#inheritPlain(inherited, slots, bucketAfter(waitMs));
    for (const { slot, stable, waitMs, id } of tracked) {
      const track = home.tracks.get(slot) ?? this.#newTrack(home, slot, source.current(slot).seq);
      this.#keep(track, now);
      // No hold may end before an earlier one, because the last decides `latestStableInMs`.
      const bucket = Math.max(bucketAfter(waitMs), track.last?.bucket ?? LONG_AGO);
      if (id !== undefined && stable !== undefined) {
        const name = nameOf(source.section, { slot, id });
        const inheritedTerms = { seq: stable + 1n, bucket, at: now, lastsMs: 0, caller: undefined };
        if (this.#tryOpen(track, new ReservationHold(name, inheritedTerms))) continue;
        this.#inheritPlain(inherited, [slot], bucket);
      }
      this.#holdPlain(track, stable, bucket);
    }
    for (const track of home.tracks.values()) this.#dropIfUnused(track);
  }

  /** Expires reservations and frees idle counters. Call several times a second with a fresh reading. */
  tick(now: Instant): void {
    this.#tickedAtMs = now.monoMs;
    this.timeline.tick(now);
    this.#expireReservations();
    for (let count = 0; count < TRACKS_PER_TICK; count++) {
      const { done, value: track } = this.#sweepCursor.next();
      if (done) {
        this.#sweepCursor = this.#sweep();
        this.#plainHeldCounts = { last: this.#plainHeldCounts.running, running: 0 };
        return;
      }
      if (track === undefined) continue;
      // Without its track, a counter with a steady flow of plain numbers would be unknown at each of a reader's rare
      // polls.
      const mayIdle = !track.hadPlain || this.#trackCount > CROWDED_SHARE * this.#limits.tracksMax;
      if (mayIdle && track.readAtMs !== undefined && now.monoMs - track.readAtMs >= TRACK_IDLE_MS)
        track.readAtMs = this.isWatched({ section: track.home.source.section, slot: track.slot })
          ? now.monoMs
          : undefined;
      this.#removeExpired(track);
      if (this.#delaysReadersByPlain(track, now)) {
        this.#plainHeldCounts.running += 1;
        this.#delays.notePlain(addressOf({ section: track.home.source.section, slot: track.slot }), now.monoMs);
      }
      this.#dropIfUnused(track);
    }
  }

  /** Forgets the counters and open reservations of epochs that have ended. Call it whenever a section is lost. */
  forgetLost(): void {
    for (const home of this.#sections.values()) {
      if (!home.source.isLost) continue;
      for (const track of home.tracks.values()) if (track.first !== undefined) this.#drop(track);
      this.#trackCount -= home.tracks.size;
      home.tracks.clear();
      this.#dropInherited(home);
      this.#sections.delete(home.source.section);
    }
  }

  statsAt(now: Instant): StabilityStats {
    const { oldest, openCount } = this.#reservations;
    const lagMs = oldest === undefined ? 0 : now.monoMs - oldest.at.monoMs;
    return {
      ...this.#counts,
      openCount,
      lagMs,
      trackedCount: this.#trackCount,
      plainHeldCount: this.#plainHeldCounts.last,
      writeTimeoutMs: this.timeline.writeTimeoutMs,
    };
  }

  /**
   * Hands out the number of a reservation whose cancel arrived first. Nothing holds it, because its writer has no time.
   */
  #takeCancelled(source: CounterSource, claim: Claim, take: () => bigint | undefined): bigint | undefined {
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
  #judge(
    reservation: ReservationHold,
    { cancel, now }: { readonly cancel: boolean; readonly now: Instant },
  ): SettleVerdict {
    const tookMs = longestMs(reservation.at, now);
    // An open reservation can be late too: a reader with a faster clock may have passed it by time alone.
    const outcome = !cancel && tookMs <= reservation.lastsMs ? 'inTime' : 'late';
    const wasOpen = this.#end(reservation);
    if (tookMs >= SLOW_WRITE_MS || outcome === 'late') this.#noteEnd(reservation, { cancel, tookMs, wasOpen, now });
    if (wasOpen) this.#reservations.delete(reservation);
    // Nobody knows how long the handoff took, so only the writer's clock can tell.
    if (reservation.isInherited && !cancel) return 'unknown';
    reservation.outcome = outcome;
    return wasOpen ? this.#remember(reservation, { seq: reservation.seq, outcome }) : outcome;
  }

  /** A quick rollback leaves no trace. */
  #noteEnd(
    reservation: ReservationHold,
    { cancel, tookMs, wasOpen, now }: { cancel: boolean; tookMs: number; wasOpen: boolean; now: Instant },
  ): void {
    const ended = { reservation, settledAfterMs: Math.round(tookMs), isCancelled: cancel, endedAtMs: now.monoMs };
    const isLate = reservation.isInherited ? !wasOpen : tookMs > reservation.lastsMs;
    if (isLate) this.#noteOverdue(ended);
    else if (tookMs >= SLOW_WRITE_MS) this.#delays.noteSlow(ended);
  }

  #noteOverdue(overdue: EndedReservation): void {
    this.#delays.noteOverdue(overdue);
    this.onOverdue(locationOf(overdue.reservation.address), overdue);
  }

  #delaysReadersByPlain(track: Track, now: Instant): boolean {
    const { home, slot, readAtMs, lastPlain } = track;
    if (readAtMs === undefined) return false;
    if (lastPlain === undefined && this.timeline.isExpired(this.#unobservedPlainOf(home.source, slot, track)))
      return false;
    return now.monoMs - readAtMs < TRACK_IDLE_MS || this.isWatched({ section: home.source.section, slot });
  }

  /** Returns the bucket of the hold that #observe() would add, or LONG_AGO. */
  #unobservedPlainOf(source: CounterSource, slot: Slot, track: Track | undefined): Bucket {
    const inherited = track === undefined ? this.#sections.get(source.section)?.inherited : undefined;
    const earlier = inherited === undefined ? LONG_AGO : inheritedBucketOf(inherited, slot);
    const bucket = Math.max(earlier, this.#plain.bucketOf(source.section, slot));
    if (bucket === LONG_AGO) return bucket;
    const { seq, exact } = source.current(slot);
    return exact && seq > (track?.latest ?? 0n) ? bucket : LONG_AGO;
  }

  #remember(name: ReservationName, verdict: Verdict): SettleVerdict {
    this.#settled ??= new SettledLog({
      capacity: this.#limits.endedMax,
      chainCount: CHAIN_COUNT,
      chainMax: this.#limits.chainMax,
    });
    this.#settled.add(name, verdict);
    return verdict.outcome;
  }

  #signal(source: CounterSource, slot: Slot, now: Instant): void {
    const isGrantOver = this.timeline.isExpired(this.#grantOf(source.section));
    const track = isGrantOver ? this.#sections.get(source.section)?.tracks.get(slot) : this.#observe(source, slot);
    if (track === undefined) return;
    this.#lastSignal += 1;
    track.signal = this.#lastSignal;
    // A reader that arrives during the wait must still learn of the record.
    if (!isGrantOver) this.#keep(track, now);
    this.#dropIfUnused(track);
  }

  /** Keeps a track as if a reader had just asked, unless there are too many. */
  #keep(track: Track, now: Instant): void {
    if (track.readAtMs !== undefined || this.#trackCount <= this.#limits.tracksMax) track.readAtMs = now.monoMs;
  }

  /** Returns the bucket until which unknown writers of earlier owners may be busy. */
  #grantOf(section: SectionId): Bucket {
    return this.#sections.get(section)?.inherited?.grant ?? this.timeline.grantOf(section);
  }

  /** Returns the bucket until which earlier owners may have reserved numbers that this one cannot name. */
  #unknownRecentOf(section: SectionId): Bucket {
    return Math.max(this.#grantOf(section), this.#sections.get(section)?.inherited?.anyRecent ?? LONG_AGO);
  }

  /** Returns a counter's track, with a hold for the plain numbers that were handed out since it was last observed. */
  #observe(source: CounterSource, slot: Slot): Track {
    const { seq, exact } = source.current(slot);
    const home = this.#sectionOf(source);
    let track = home.tracks.get(slot);
    if (track === undefined) {
      track = this.#newTrack(home, slot, seq);
      const inherited = home.inherited === undefined ? LONG_AGO : inheritedBucketOf(home.inherited, slot);
      // Any number of a used counter may be a recent plain one. What the log suspects of an unused counter is
      // another's.
      if (exact && seq > 0n)
        this.#holdPlain(track, undefined, Math.max(inherited, this.#plain.bucketOf(source.section, slot)));
    } else if (seq > track.latest) this.#holdPlain(track, track.latest, this.#plain.bucketOf(source.section, slot));
    track.latest = seq;
    this.#removeExpired(track);
    return track;
  }

  #sectionOf(source: CounterSource): SectionTracks {
    let home = this.#sections.get(source.section);
    if (home === undefined) {
      home = { source, tracks: new Map(), inherited: undefined };
      this.#sections.set(source.section, home);
    }
    return home;
  }

  #newTrack(home: SectionTracks, slot: Slot, latest: bigint): Track {
    const track = new Track(home, slot, latest);
    home.tracks.set(slot, track);
    this.#trackCount += 1;
    return track;
  }

  /** Holds a counter at `stable` until `bucket` expires. */
  #holdPlain(track: Track, stable: bigint | undefined, bucket: Bucket): void {
    if (this.timeline.isExpired(bucket)) return;
    this.#removeExpired(track);
    const { first, lastPlain } = track;
    // The first hold is never prolonged, or a steady flow of numbers would freeze the stable number.
    const mustMerge = lastPlain !== first && this.#plainHoldCount >= this.#limits.plainHoldsMax;
    if (lastPlain !== undefined && (lastPlain.bucket === bucket || mustMerge)) {
      lastPlain.prolong(bucket);
      return;
    }
    track.lastPlain = new Hold(stable, bucket);
    track.hadPlain = true;
    track.append(track.lastPlain);
    this.#plainHoldCount += 1;
  }

  /**
   * Groups a section's counters by the bucket of their last plain number. `anyPlain` covers those that are omitted.
   * A counter with an inherited number and one in the log is listed for both, and the successor keeps the longer wait.
   */
  #recentPlainOf(section: SectionId): {
    readonly slotsByBucket: ReadonlyMap<Bucket, Slot[]>;
    readonly anyPlain: Bucket;
  } {
    const inherited = this.#sections.get(section)?.inherited;
    const { slotsByBucket, omitted } = this.#plain.recentOf(section);
    inherited?.plain.forEach((slots, bucket) => {
      if (!this.timeline.isExpired(bucket)) slotsByBucket.set(bucket, slots.concat(slotsByBucket.get(bucket) ?? []));
    });
    return { slotsByBucket, anyPlain: Math.max(omitted, inherited?.anyPlain ?? LONG_AGO) };
  }

  #inheritPlain(inherited: Inherited, slots: readonly Slot[], bucket: Bucket): void {
    if (this.#inheritedPlainCount + slots.length > this.#limits.plainMax) {
      inherited.anyPlain = Math.max(inherited.anyPlain, bucket);
      return;
    }
    this.#inheritedPlainCount += slots.length;
    const known = inherited.plain.get(bucket);
    if (known === undefined) inherited.plain.set(bucket, slots.slice());
    else for (const slot of slots) known.push(slot);
  }

  #dropInherited(home: SectionTracks): void {
    for (const slots of home.inherited?.plain.values() ?? []) this.#inheritedPlainCount -= slots.length;
    home.inherited = undefined;
  }

  /** Yields every track, and `undefined` after each section, whose memory it frees when that is no longer needed. */
  *#sweep(): Generator<Track | undefined> {
    for (const home of this.#sections.values()) {
      if (home.inherited !== undefined && this.timeline.isExpired(home.inherited.at)) this.#dropInherited(home);
      if (home.tracks.size === 0 && home.inherited === undefined) this.#sections.delete(home.source.section);
      else yield* home.tracks.values();
      yield undefined;
    }
  }

  #expireReservations(): void {
    for (;;) {
      const next = this.#reservations.oldest;
      if (next?.track === undefined || !this.timeline.isExpired(next.bucket)) return;
      const { track } = next;
      this.#expire(track, next);
      this.#dropIfUnused(track);
    }
  }

  /** An inherited reservation may expire before older entries of the table, so this removes reservations too. */
  #removeExpired(track: Track): void {
    while (track.first !== undefined && this.timeline.isExpired(track.first.bucket)) this.#expire(track, track.first);
  }

  #expire(track: Track, hold: Hold): void {
    this.#remove(track, hold);
    if (!(hold instanceof ReservationHold)) return;
    this.#counts.expiredCount += 1;
    this.#noteOverdue({
      reservation: hold,
      settledAfterMs: undefined,
      isCancelled: false,
      endedAtMs: this.#tickedAtMs,
    });
    const displaced = this.#expired.push(hold);
    if (displaced !== undefined) this.#reservations.delete(displaced);
  }

  #add(track: Track, reservation: ReservationHold): void {
    this.#counts.reservedCount += 1;
    if (this.#tryOpen(track, reservation)) track.latest = reservation.seq;
    else this.stamp(track.home.source.section, track.slot);
  }

  /** Forgets the id of the oldest reservation. Its number stays held for as long as before. */
  #makeOldestPlain(): void {
    const { oldest } = this.#reservations;
    if (oldest?.track === undefined) return;
    const { track, previous, bucket } = oldest;
    const mustMerge = previous !== track.first && this.#plainHoldCount >= this.#limits.plainHoldsMax;
    if (previous !== undefined && (previous.bucket === bucket || mustMerge)) previous.prolong(bucket);
    else {
      track.insertBefore(oldest, new Hold(oldest.stable, bucket));
      this.#plainHoldCount += 1;
    }
    // A track without reservations may be dropped, and the log must then hold its number.
    this.stamp(track.home.source.section, track.slot);
    this.#counts.droppedCount += 1;
    this.#reservations.delete(oldest);
    this.#end(oldest);
  }

  /** Returns false at a limit. The caller must then hold the number as a plain one. */
  #tryOpen(track: Track, reservation: ReservationHold): boolean {
    const { openPerCounterMax, openMax, chainMax } = this.#limits;
    const table = this.#reservations;
    if (
      track.openCount >= openPerCounterMax ||
      table.openCount >= openMax ||
      table.lengthOf(reservation.chain) >= chainMax
    ) {
      this.#counts.droppedCount += 1;
      return false;
    }
    track.append(reservation);
    track.openCount += 1;
    table.open(reservation, track);
    return true;
  }

  /** Lets readers pass a reservation. Returns false if it had ended already. */
  #end(reservation: ReservationHold): boolean {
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
    for (let hold = track.first; hold !== undefined; hold = track.first) {
      if (hold instanceof ReservationHold) this.#reservations.delete(hold);
      this.#remove(track, hold);
    }
    track.home.tracks.delete(track.slot);
    this.#trackCount -= 1;
  }

  #remove(track: Track, hold: Hold): void {
    track.unlink(hold);
    if (hold instanceof ReservationHold) {
      track.openCount -= 1;
      this.#reservations.close(hold);
    } else this.#plainHoldCount -= 1;
  }
}

/** Returns a number that identifies a counter within its set. */
export function addressOf({ section, slot }: CounterLocation): number {
  return section * UIDS_PER_SECTION_MAX + slot;
}

function locationOf(address: number): CounterLocation {
  const section = Math.floor(address / UIDS_PER_SECTION_MAX) as SectionId;
  return { section, slot: (address % UIDS_PER_SECTION_MAX) as Slot };
}

/** The chain is an FNV-1a hash. */
function nameOf(section: SectionId, { slot, id }: Claim): ReservationName {
  let hash = Math.imul(Math.imul(section, SECTION_STRIDE) + slot, FNV_PRIME);
  for (let at = 0; at < id.length; at++) hash = Math.imul(hash ^ id.charCodeAt(at), FNV_PRIME);
  return { address: addressOf({ section, slot }), id, chain: (hash ^ (hash >>> 16)) & (CHAIN_COUNT - 1) };
}

/** What the tracker knows of one section in one epoch. */
interface SectionTracks {
  readonly source: CounterSource;
  readonly tracks: Map<Slot, Track>;
  /** Set from a handoff until all that it brought has expired, and the wait of the grant too. */
  inherited: Inherited | undefined;
}

/** The parts of SectionHolds that belong to no track. */
interface Inherited {
  /** The bucket of the install. */
  readonly at: Bucket;
  readonly grant: Bucket;
  anyPlain: Bucket;
  readonly anyRecent: Bucket;
  /** Only the install adds to these lists. */
  readonly plain: Map<Bucket, Slot[]>;
  /** An index of `plain`. The first reader or writer builds it, so that plain calls do not wait for it after a move. */
  bucketsBySlot?: ReadonlyMap<Slot, Bucket>;
}

/** Returns the bucket of a counter's last plain number at earlier owners, or a later one. */
function inheritedBucketOf(inherited: Inherited, slot: Slot): Bucket {
  inherited.bucketsBySlot ??= lastBucketsOf(inherited.plain);
  return Math.max(inherited.anyPlain, inherited.bucketsBySlot.get(slot) ?? LONG_AGO);
}

function lastBucketsOf(slotsByBucket: ReadonlyMap<Bucket, readonly Slot[]>): Map<Slot, Bucket> {
  const last = new Map<Slot, Bucket>();
  for (const [bucket, slots] of slotsByBucket)
    for (const slot of slots) last.set(slot, Math.max(bucket, last.get(slot) ?? LONG_AGO));
  return last;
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

  /** Never shortens the hold, which may already stand in for a later number. */
  prolong(bucket: Bucket): void {
    this.bucket = Math.max(this.bucket, bucket);
  }
}

/** A hold for one number, which its writer can end early. */
class ReservationHold extends Hold implements ReservationName, KnownReservation {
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

/**
 * Finds open and recently expired reservations by name, and lists the open ones by age. The links are in the
 * reservations themselves, because Maps with string keys would be most of the cost of a write.
 */
class ReservationTable {
  openCount = 0;
  oldest: ReservationHold | undefined;
  #newest: ReservationHold | undefined;
  /** Empty until the first reservation. */
  readonly #chains: (ReservationHold | undefined)[] = [];

  find({ address, id, chain }: ReservationName): ReservationHold | undefined {
    let found = this.#chains[chain];
    while (found !== undefined && (found.address !== address || found.id !== id)) found = found.nextInChain;
    return found;
  }

  lengthOf(chain: number): number {
    let length = 0;
    for (let link = this.#chains[chain]; link !== undefined; link = link.nextInChain) length += 1;
    return length;
  }

  open(reservation: ReservationHold, track: Track): void {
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
  close(reservation: ReservationHold): void {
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

  delete(reservation: ReservationHold): void {
    const { chain, nextInChain } = reservation;
    if (this.#chains[chain] === reservation) this.#chains[chain] = nextInChain;
    for (let link = this.#chains[chain]; link !== undefined; link = link.nextInChain) {
      if (link.nextInChain === reservation) link.nextInChain = nextInChain;
    }
  }
}

/** A counter that has readers or open reservations. Its holds form a linked list in the order of their numbers. */
class Track {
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
