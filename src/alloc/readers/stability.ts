import type { Instant } from '../../base/clock.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import type { Reserved, Settled, SettleVerdict, StabilityResult } from '../../model/operation.ts';
import type { RecentRange } from '../../model/recent.ts';
import type { CounterLocation } from '../types.ts';
import { DelayLog, type EndedReservation, type KnownReservation, type PastDelays } from './delay-log.ts';
import { STABILITY_LIMITS, type StabilityLimits } from './limits.ts';
import { RecentNumbers } from './recent-numbers.ts';
import { addressOf } from './reservation-name.ts';
import { type Claim, ReservationLedger, type Settlement } from './reservations.ts';
import { exportHolds, installHolds, type SectionHolds } from './section-holds.ts';
import { type Bucket, LONG_AGO, Timeline } from './timeline.ts';
import { type CounterSource, ReservationHold, type Track } from './track.ts';
import { Tracks } from './tracks.ts';

/** A counter stays tracked for this long after a reader last asked about it. */
export const TRACK_IDLE_MS = 60_000;
/** Tracked counters that one tick inspects, well under a millisecond of work. */
const TRACKS_PER_TICK = 1_000;
/** Above this share of `tracksMax`, idle counters with plain numbers make room too. */
const CROWDED_SHARE = 0.9;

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
  readonly #tracks: Tracks;
  readonly #recent: RecentNumbers;
  readonly #reservations: ReservationLedger;
  readonly #delays = new DelayLog();
  #sweepCursor: Generator<Track | undefined>;
  /** The time of the last tick, which is exact enough to date an expiry. */
  #tickedAtMs = 0;
  #plainHeldCounts = { last: 0, running: 0 };

  constructor(limits: StabilityLimits = {}) {
    this.#limits = { ...STABILITY_LIMITS, ...limits };
    this.#tracks = new Tracks(this.timeline, this.#limits);
    this.#recent = new RecentNumbers(this.timeline, this.#limits.recentMax);
    this.#reservations = new ReservationLedger({
      tracks: this.#tracks,
      recent: this.#recent,
      delays: this.#delays,
      limits: this.#limits,
      onOverdue: (counter, overdue) => this.onOverdue(counter, overdue),
    });
    this.#sweepCursor = this.#tracks.sweep();
    this.#tracks.onExpired = (reservation) => this.#reservations.noteExpired(reservation, this.#tickedAtMs);
    this.timeline.onArrival = (arrival) => this.#delays.noteArrival(arrival);
  }

  /** Call in the turn in which a counter moves without a reservation. */
  stamp(section: SectionId, slot: Slot): void {
    this.#tracks.plain.add(section, slot);
  }

  /** Grows with each stamp(). */
  get plainCount(): number {
    return this.#tracks.plain.count;
  }

  /** Lists the stamps since `plainCount` had this value. Returns `undefined` if they are too many or too old. */
  stampedSince(plainCount: number, countMax: number): CounterLocation[] | undefined {
    return this.#tracks.plain.count - plainCount > countMax ? undefined : this.#tracks.plain.entriesAfter(plainCount);
  }

  /** See ReservationLedger.reserve(). */
  reserve(source: CounterSource, claim: Claim, now: Instant, take: () => bigint | undefined): Reserved | undefined {
    return this.#reservations.reserve(source, claim, now, take);
  }

  /** See ReservationLedger.settle(). */
  settle(source: CounterSource, settlement: Settlement, now: Instant): Settled {
    return this.#reservations.settle(source, settlement, now);
  }

  /**
   * Returns a number that changes with each settle of the counter, whatever its outcome, because a record may have
   * become visible above the stable number. It is 0 if there was none, and may return to 0 once nothing holds the
   * counter.
   */
  signalOf({ section, slot }: CounterLocation): number {
    return this.#tracks.find(section, slot)?.signal ?? 0;
  }

  stabilityOf(source: CounterSource, slot: Slot, now: Instant): Omit<StabilityResult, 'recent'> {
    const { timeline } = this;
    if (timeline.expire(now)) this.#tracks.expireReservations();
    const track = this.#tracks.observe(source, slot);
    this.#tracks.keep(track, now);
    const { first, last, lastPlain, latest } = track;
    const held = first === undefined ? latest : first.stable;
    const grant = this.#tracks.grantOf(source.section);
    const stable = timeline.isExpired(grant) ? held : undefined;
    const latestStableInMs = timeline.leftMsOf(
      Math.max(grant, last?.bucket ?? LONG_AGO, lastPlain?.bucket ?? LONG_AGO),
      now,
    );
    this.#tracks.dropIfUnused(track);
    return { type: 'stability', stable, latest, latestStableInMs, epoch: source.epoch };
  }

  /** Returns the recent numbers up to `latest`. Call it in the turn of the stabilityOf() that returned `latest`. */
  recentOf({ section, slot }: CounterLocation, latest: bigint, now: Instant): RecentRange[] {
    return this.#recent.of(section, slot, { latest, unknown: this.#tracks.unknownRecentOf(section), now });
  }

  /** Changes nothing, so it does not make a counter tracked, as stabilityOf() does. */
  explain(source: CounterSource, slot: Slot, now: Instant): HoldExplanation {
    const { timeline } = this;
    const track = this.#tracks.find(source.section, slot);
    const holds: { readonly kind: HoldExplanation['hold']; readonly bucket: Bucket; readonly of?: ReservationHold }[] =
      [{ kind: 'takeover', bucket: this.#tracks.grantOf(source.section) }];
    for (let hold = track?.first; hold !== undefined; hold = hold.next) {
      const { bucket } = hold;
      holds.push(
        hold instanceof ReservationHold ? { kind: 'reservation', bucket, of: hold } : { kind: 'plain', bucket },
      );
    }
    holds.push({ kind: 'plain', bucket: this.#tracks.unobservedPlainOf(source, slot, track) });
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
    return exportHolds({ tracks: this.#tracks, recent: this.#recent }, source, now);
  }

  /**
   * Takes over the holds of the previous epoch. Call it in the turn in which the section opens with the verified
   * counters of that epoch, BEFORE its first answer.
   */
  install(source: CounterSource, holds: SectionHolds, now: Instant): void {
    if (holds.grantMs === 0) this.#delays.noteHandoff(source.section);
    installHolds({ tracks: this.#tracks, recent: this.#recent }, source, holds, now);
  }

  /** Expires reservations and frees idle counters. Call several times a second with a fresh reading. */
  tick(now: Instant): void {
    this.#tickedAtMs = now.monoMs;
    this.timeline.tick(now);
    this.#tracks.expireReservations();
    for (let count = 0; count < TRACKS_PER_TICK; count++) {
      const { done, value: track } = this.#sweepCursor.next();
      if (done) {
        this.#sweepCursor = this.#tracks.sweep();
        this.#plainHeldCounts = { last: this.#plainHeldCounts.running, running: 0 };
        return;
      }
      if (track === undefined) continue;
      // Without its track, a counter with a steady flow of plain numbers would be unknown at each of a reader's rare
      // polls.
      const mayIdle = !track.hadPlain || this.#tracks.count > CROWDED_SHARE * this.#limits.tracksMax;
      if (mayIdle && track.readAtMs !== undefined && now.monoMs - track.readAtMs >= TRACK_IDLE_MS)
        track.readAtMs = this.isWatched({ section: track.home.source.section, slot: track.slot })
          ? now.monoMs
          : undefined;
      this.#tracks.removeExpired(track);
      if (this.#delaysReadersByPlain(track, now)) {
        this.#plainHeldCounts.running += 1;
        this.#delays.notePlain(addressOf({ section: track.home.source.section, slot: track.slot }), now.monoMs);
      }
      this.#tracks.dropIfUnused(track);
    }
  }

  /** Forgets the counters and open reservations of epochs that have ended. Call it whenever a section is lost. */
  forgetLost(): void {
    this.#tracks.forgetLost();
  }

  statsAt(now: Instant): StabilityStats {
    const { oldest, openCount } = this.#tracks.reservations;
    const lagMs = oldest === undefined ? 0 : now.monoMs - oldest.at.monoMs;
    return {
      ...this.#reservations.counts,
      droppedCount: this.#tracks.droppedCount,
      openCount,
      lagMs,
      trackedCount: this.#tracks.count,
      plainHeldCount: this.#plainHeldCounts.last,
      writeTimeoutMs: this.timeline.writeTimeoutMs,
    };
  }

  #delaysReadersByPlain(track: Track, now: Instant): boolean {
    const { home, slot, readAtMs, lastPlain } = track;
    if (readAtMs === undefined) return false;
    if (lastPlain === undefined && this.timeline.isExpired(this.#tracks.unobservedPlainOf(home.source, slot, track)))
      return false;
    return now.monoMs - readAtMs < TRACK_IDLE_MS || this.isWatched({ section: home.source.section, slot });
  }
}
