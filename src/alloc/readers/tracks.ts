import type { Instant } from '../../base/clock.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import type { Inherited } from './inherited.ts';
import type { STABILITY_LIMITS } from './limits.ts';
import { PlainLog } from './plain-log.ts';
import { ReservationTable } from './reservation-table.ts';
import { type Bucket, LONG_AGO, type Timeline } from './timeline.ts';
import { type CounterSource, Hold, ReservationHold, type SectionTracks, Track } from './track.ts';

/**
 * Keeps a track for each counter that has readers or open reservations, and removes the holds that expire. A track
 * without open reservations may be dropped at any time, because its plain numbers stay in the log.
 */
export class Tracks {
  readonly timeline: Timeline;
  readonly plain: PlainLog;
  readonly reservations = new ReservationTable();
  /** Called when a reservation expires. */
  onExpired: (reservation: ReservationHold) => void = () => undefined;
  readonly #limits: typeof STABILITY_LIMITS;
  readonly #sections = new Map<SectionId, SectionTracks>();
  #trackCount = 0;
  #plainHoldCount = 0;
  #inheritedPlainCount = 0;
  #droppedCount = 0;

  constructor(timeline: Timeline, limits: typeof STABILITY_LIMITS) {
    this.timeline = timeline;
    this.#limits = limits;
    this.plain = new PlainLog(timeline, { capacityMax: limits.plainMax, chainMax: limits.chainMax });
  }

  get count(): number {
    return this.#trackCount;
  }

  /** The reservations that were treated as plain numbers at a limit. */
  get droppedCount(): number {
    return this.#droppedCount;
  }

  find(section: SectionId, slot: Slot): Track | undefined {
    return this.#sections.get(section)?.tracks.get(slot);
  }

  findSection(section: SectionId): SectionTracks | undefined {
    return this.#sections.get(section);
  }

  /** Returns a counter's track, with a hold for the plain numbers that were handed out since it was last observed. */
  observe(source: CounterSource, slot: Slot): Track {
    const { seq, exact } = source.current(slot);
    const home = this.sectionOf(source);
    let track = home.tracks.get(slot);
    if (track === undefined) {
      track = this.newTrack(home, slot, seq);
      const inherited = home.inherited?.bucketOf(slot) ?? LONG_AGO;
      // Any number of a used counter may be a recent plain one. What the log suspects of an unused counter is
      // another's.
      if (exact && seq > 0n)
        this.holdPlain(track, undefined, Math.max(inherited, this.plain.bucketOf(source.section, slot)));
    } else if (seq > track.latest) this.holdPlain(track, track.latest, this.plain.bucketOf(source.section, slot));
    track.latest = seq;
    this.removeExpired(track);
    return track;
  }

  /** Returns the bucket of the hold that observe() would add, or LONG_AGO. */
  unobservedPlainOf(source: CounterSource, slot: Slot, track: Track | undefined): Bucket {
    const inherited = track === undefined ? this.#sections.get(source.section)?.inherited : undefined;
    const earlier = inherited?.bucketOf(slot) ?? LONG_AGO;
    const bucket = Math.max(earlier, this.plain.bucketOf(source.section, slot));
    if (bucket === LONG_AGO) return bucket;
    const { seq, exact } = source.current(slot);
    return exact && seq > (track?.latest ?? 0n) ? bucket : LONG_AGO;
  }

  /** Returns the bucket until which unknown writers of earlier owners may be busy. */
  grantOf(section: SectionId): Bucket {
    return this.#sections.get(section)?.inherited?.grant ?? this.timeline.grantOf(section);
  }

  /** Returns the bucket until which earlier owners may have reserved numbers that this one cannot name. */
  unknownRecentOf(section: SectionId): Bucket {
    return Math.max(this.grantOf(section), this.#sections.get(section)?.inherited?.anyRecent ?? LONG_AGO);
  }

  /** Keeps a track as if a reader had just asked, unless there are too many. */
  keep(track: Track, now: Instant): void {
    if (track.readAtMs !== undefined || this.#trackCount <= this.#limits.tracksMax) track.readAtMs = now.monoMs;
  }

  /** Holds a counter at `stable` until `bucket` expires. */
  holdPlain(track: Track, stable: bigint | undefined, bucket: Bucket): void {
    if (this.timeline.isExpired(bucket)) return;
    this.removeExpired(track);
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

  /** Returns false at a limit. The caller must then hold the number as a plain one. */
  tryOpen(track: Track, reservation: ReservationHold): boolean {
    const { openPerCounterMax, openMax, chainMax } = this.#limits;
    const table = this.reservations;
    if (
      track.openCount >= openPerCounterMax ||
      table.openCount >= openMax ||
      table.lengthOf(reservation.chain) >= chainMax
    ) {
      this.#droppedCount += 1;
      return false;
    }
    track.append(reservation);
    track.openCount += 1;
    table.open(reservation, track);
    return true;
  }

  /** Lets readers pass a reservation. Returns false if it had ended already. */
  end(reservation: ReservationHold): boolean {
    const { track } = reservation;
    if (track === undefined) return false;
    this.#remove(track, reservation);
    this.dropIfUnused(track);
    return true;
  }

  /** Forgets the id of the oldest reservation. Its number stays held for as long as before. */
  makeOldestPlain(): void {
    const { oldest } = this.reservations;
    if (oldest?.track === undefined) return;
    const { track, previous, bucket } = oldest;
    const mustMerge = previous !== track.first && this.#plainHoldCount >= this.#limits.plainHoldsMax;
    if (previous !== undefined && (previous.bucket === bucket || mustMerge)) previous.prolong(bucket);
    else {
      track.insertBefore(oldest, new Hold(oldest.stable, bucket));
      this.#plainHoldCount += 1;
    }
    // A track without reservations may be dropped, and the log must then hold its number.
    this.plain.add(track.home.source.section, track.slot);
    this.#droppedCount += 1;
    this.reservations.delete(oldest);
    this.end(oldest);
  }

  expireReservations(): void {
    for (;;) {
      const next = this.reservations.oldest;
      if (next?.track === undefined || !this.timeline.isExpired(next.bucket)) return;
      const { track } = next;
      this.#expire(track, next);
      this.dropIfUnused(track);
    }
  }

  /** An inherited reservation may expire before older entries of the table, so this removes reservations too. */
  removeExpired(track: Track): void {
    while (track.first !== undefined && this.timeline.isExpired(track.first.bucket)) this.#expire(track, track.first);
  }

  dropIfUnused(track: Track): void {
    if (track.openCount === 0 && track.readAtMs === undefined) this.#drop(track);
  }

  /** Yields every track, and `undefined` after each section, whose memory it frees when that is no longer needed. */
  *sweep(): Generator<Track | undefined> {
    for (const home of this.#sections.values()) {
      if (home.inherited !== undefined && this.timeline.isExpired(home.inherited.at)) this.#dropInherited(home);
      if (home.tracks.size === 0 && home.inherited === undefined) this.#sections.delete(home.source.section);
      else yield* home.tracks.values();
      yield undefined;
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

  sectionOf(source: CounterSource): SectionTracks {
    return this.#sections.getOrInsertComputed(source.section, () => ({
      source,
      tracks: new Map(),
      inherited: undefined,
    }));
  }

  newTrack(home: SectionTracks, slot: Slot, latest: bigint): Track {
    const track = new Track(home, slot, latest);
    home.tracks.set(slot, track);
    this.#trackCount += 1;
    return track;
  }

  inheritPlain(inherited: Inherited, slots: readonly Slot[], bucket: Bucket): void {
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

  #expire(track: Track, hold: Hold): void {
    this.#remove(track, hold);
    if (hold instanceof ReservationHold) this.onExpired(hold);
  }

  #drop(track: Track): void {
    for (let hold = track.first; hold !== undefined; hold = track.first) {
      if (hold instanceof ReservationHold) this.reservations.delete(hold);
      this.#remove(track, hold);
    }
    track.home.tracks.delete(track.slot);
    this.#trackCount -= 1;
  }

  #remove(track: Track, hold: Hold): void {
    track.unlink(hold);
    if (hold instanceof ReservationHold) {
      track.openCount -= 1;
      this.reservations.close(hold);
    } else this.#plainHoldCount -= 1;
  }
}
