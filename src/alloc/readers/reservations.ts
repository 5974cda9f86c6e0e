import type { CallSource } from '../../base/caller.ts';
import type { Instant } from '../../base/clock.ts';
import type { Slot } from '../../model/ids.ts';
import { longestMs } from '../../model/lease.ts';
import type { Reserved, Settled, SettleVerdict } from '../../model/operation.ts';
import { SLOW_WRITE_MS } from '../../model/stable.ts';
import type { CounterLocation } from '../types.ts';
import type { DelayLog, EndedReservation } from './delay-log.ts';
import type { STABILITY_LIMITS } from './limits.ts';
import type { RecentNumbers } from './recent-numbers.ts';
import { CHAIN_COUNT, locationOf, nameOf, type ReservationName } from './reservation-name.ts';
import type { ReservationTable } from './reservation-table.ts';
import { SettledLog, type Verdict } from './settled-log.ts';
import type { Timeline } from './timeline.ts';
import { type CounterSource, ReservationHold, type Track } from './track.ts';
import type { Tracks } from './tracks.ts';

/** Identifies a reservation within a section. */
export interface Claim {
  readonly slot: Slot;
  readonly id: string;
  /** Who reserves the number. It is kept only to be shown to an operator. */
  readonly caller?: CallSource | undefined;
}

/** Ends a reservation. */
export interface Settlement extends Claim {
  /** The number that the writer was given. `undefined` or 0 if it does not know. */
  readonly seq?: bigint | undefined;
  /** The writer has stored nothing under the number, and never will. */
  readonly cancel?: boolean | undefined;
}

interface ReservationLedgerOptions {
  readonly tracks: Tracks;
  readonly recent: RecentNumbers;
  readonly delays: DelayLog;
  readonly limits: typeof STABILITY_LIMITS;
  /** Called when a reservation expires, and when one is settled or cancelled late. */
  readonly onOverdue: (counter: CounterLocation, overdue: EndedReservation) => void;
}

/** Serves the writers: it opens reservations, gives them their verdicts, and remembers both for repeated calls. */
export class ReservationLedger {
  readonly counts = {
    reservedCount: 0,
    expiredCount: 0,
    cancelledCount: 0,
    settledCounts: { inTime: 0, late: 0, unknown: 0 },
  };
  readonly #tracks: Tracks;
  readonly #table: ReservationTable;
  readonly #timeline: Timeline;
  readonly #recent: RecentNumbers;
  readonly #delays: DelayLog;
  readonly #limits: typeof STABILITY_LIMITS;
  readonly #onOverdue: ReservationLedgerOptions['onOverdue'];
  /** `undefined` until the first reservation is settled. */
  #settled: SettledLog | undefined;
  /** Separate from #settled, so that punctual writers do not displace what a late one must be told. */
  readonly #expired: ReservationHold[] = [];
  #lastSignal = 0;

  constructor({ tracks, recent, delays, limits, onOverdue }: ReservationLedgerOptions) {
    this.#tracks = tracks;
    this.#table = tracks.reservations;
    this.#timeline = tracks.timeline;
    this.#recent = recent;
    this.#delays = delays;
    this.#limits = limits;
    this.#onOverdue = onOverdue;
  }

  /**
   * Reserves the number that `take` hands out, or repeats the answer for a known id without calling it. Returns
   * `undefined` if `take` does.
   */
  reserve(source: CounterSource, claim: Claim, now: Instant, take: () => bigint | undefined): Reserved | undefined {
    const { section, epoch } = source;
    const name = nameOf(section, claim);
    const known = this.#table.find(name);
    if (known !== undefined) {
      const lastsMs = known.track === undefined ? 0 : Math.max(0, Math.floor(known.leftMsAt(now)));
      return { type: 'reserved', seq: known.seq, lastsMs, epoch };
    }
    const settled = this.#settled?.find(name);
    if (settled !== undefined) {
      const seq = settled.seq === 0n ? this.#takeCancelled(source, claim, take) : settled.seq;
      return seq === undefined ? undefined : { type: 'reserved', seq, lastsMs: 0, epoch };
    }
    if (this.#table.openCount >= this.#limits.openMax) this.#tracks.makeOldestPlain();
    const track = this.#tracks.observe(source, claim.slot);
    const seq = take();
    const lastsMs = this.#timeline.writeTimeoutMs;
    const { caller } = claim;
    if (seq !== undefined) {
      this.#add(track, new ReservationHold(name, { seq, bucket: this.#timeline.current, at: now, lastsMs, caller }));
      this.#recent.noteReserved(section, claim.slot, seq, now);
    }
    this.#tracks.dropIfUnused(track);
    return seq === undefined ? undefined : { type: 'reserved', seq, lastsMs, epoch };
  }

  /** Settles or cancels a reservation. The first verdict is final. Read `now` AFTER the request has arrived. */
  settle(source: CounterSource, settlement: Settlement, now: Instant): Settled {
    const { section, epoch } = source;
    const { slot, seq = 0n, cancel = false } = settlement;
    const name = nameOf(section, settlement);
    const reservation = this.#table.find(name);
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
    if (cancel) this.counts.cancelledCount += 1;
    else {
      this.counts.settledCounts[outcome] += 1;
      this.#signal(source, slot, now);
    }
    return { type: 'settled', outcome, seq: outcome === 'unknown' ? 0n : answeredSeq, epoch };
  }

  /** Reports a reservation that has expired, and keeps it for its writer in place of the oldest such one. */
  noteExpired(reservation: ReservationHold, nowMs: number): void {
    const at = this.counts.expiredCount % this.#limits.endedMax;
    this.counts.expiredCount += 1;
    this.#noteOverdue({ reservation, settledAfterMs: undefined, isCancelled: false, endedAtMs: nowMs });
    const displaced = this.#expired[at];
    this.#expired[at] = reservation;
    if (displaced !== undefined) this.#table.delete(displaced);
  }

  #add(track: Track, reservation: ReservationHold): void {
    this.counts.reservedCount += 1;
    if (this.#tracks.tryOpen(track, reservation)) track.latest = reservation.seq;
    else this.#tracks.plain.add(track.home.source.section, track.slot);
  }

  /**
   * Hands out the number of a reservation whose cancel arrived first. Nothing holds it, because its writer has no time.
   */
  #takeCancelled(source: CounterSource, claim: Claim, take: () => bigint | undefined): bigint | undefined {
    const track = this.#tracks.observe(source, claim.slot);
    const seq = take();
    if (seq !== undefined) {
      track.latest = seq;
      this.#remember(nameOf(source.section, claim), { seq, outcome: 'late' });
    }
    this.#tracks.dropIfUnused(track);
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
    const wasOpen = this.#tracks.end(reservation);
    if (tookMs >= SLOW_WRITE_MS || outcome === 'late') this.#noteEnd(reservation, { cancel, tookMs, wasOpen, now });
    if (wasOpen) this.#table.delete(reservation);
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
    this.#onOverdue(locationOf(overdue.reservation.address), overdue);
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
    const isGrantOver = this.#timeline.isExpired(this.#tracks.grantOf(source.section));
    const track = isGrantOver ? this.#tracks.find(source.section, slot) : this.#tracks.observe(source, slot);
    if (track === undefined) return;
    this.#lastSignal += 1;
    track.signal = this.#lastSignal;
    // A reader that arrives during the wait must still learn of the record.
    if (!isGrantOver) this.#tracks.keep(track, now);
    this.#tracks.dropIfUnused(track);
  }
}
