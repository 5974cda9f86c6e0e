import type { Instant } from '../../base/clock.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import { Inherited } from './inherited.ts';
import type { RecentNumbers, SectionRecent } from './recent-numbers.ts';
import { nameOf } from './reservation-name.ts';
import { type Bucket, LONG_AGO } from './timeline.ts';
import { type CounterSource, ReservationHold } from './track.ts';
import type { Tracks } from './tracks.ts';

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

/** The parts of a StabilityTracker that a handoff reads and fills. */
interface Parts {
  readonly tracks: Tracks;
  readonly recent: RecentNumbers;
}

/** Returns a copy of a section's holds for its successor. */
export function exportHolds(parts: Parts, source: CounterSource, now: Instant): SectionHolds {
  const { tracks } = parts;
  const { timeline } = tracks;
  if (timeline.expire(now)) tracks.expireReservations();
  const { slotsByBucket, anyPlain } = recentPlainOf(tracks, source.section);
  const grant = tracks.grantOf(source.section);
  const tracked: SectionHolds['tracked'][number][] = [];
  for (const slot of tracks.findSection(source.section)?.tracks.keys() ?? []) {
    const { first } = tracks.observe(source, slot);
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
  const unknown = tracks.unknownRecentOf(source.section);
  const recent = parts.recent.export(source.section, { latestOf, unknown, now });
  return { grantMs, anyPlainMs, tracked, plain, recent };
}

/** Takes over the holds of the previous epoch. */
export function installHolds(parts: Parts, source: CounterSource, holds: SectionHolds, now: Instant): void {
  const { tracks } = parts;
  const { grantMs, anyPlainMs, tracked, plain, recent } = holds;
  const bucketAfter = (waitMs: number): Bucket => tracks.timeline.bucketAfter(waitMs, now);
  const home = tracks.sectionOf(source);
  const inherited = new Inherited({
    at: tracks.timeline.current,
    grant: bucketAfter(grantMs),
    anyPlain: bucketAfter(anyPlainMs),
    anyRecent: parts.recent.install(source.section, recent, now),
  });
  home.inherited = inherited;
  for (const { waitMs, slots } of plain) tracks.inheritPlain(inherited, slots, bucketAfter(waitMs));
  for (const { slot, stable, waitMs, id } of tracked) {
    const track = home.tracks.get(slot) ?? tracks.newTrack(home, slot, source.current(slot).seq);
    tracks.keep(track, now);
    // No hold may end before an earlier one, because the last decides `latestStableInMs`.
    const bucket = Math.max(bucketAfter(waitMs), track.last?.bucket ?? LONG_AGO);
    if (id !== undefined && stable !== undefined) {
      const name = nameOf(source.section, { slot, id });
      const inheritedTerms = { seq: stable + 1n, bucket, at: now, lastsMs: 0, caller: undefined };
      if (tracks.tryOpen(track, new ReservationHold(name, inheritedTerms))) continue;
      tracks.inheritPlain(inherited, [slot], bucket);
    }
    tracks.holdPlain(track, stable, bucket);
  }
  for (const track of home.tracks.values()) tracks.dropIfUnused(track);
}

/**
 * Groups a section's counters by the bucket of their last plain number. `anyPlain` covers those that are omitted.
 * A counter with an inherited number and one in the log is listed for both, and the successor keeps the longer wait.
 */
function recentPlainOf(
  tracks: Tracks,
  section: SectionId,
): {
  readonly slotsByBucket: ReadonlyMap<Bucket, Slot[]>;
  readonly anyPlain: Bucket;
} {
  const inherited = tracks.findSection(section)?.inherited;
  const { slotsByBucket, omitted } = tracks.plain.recentOf(section);
  inherited?.plain.forEach((slots, bucket) => {
    if (!tracks.timeline.isExpired(bucket)) slotsByBucket.set(bucket, slots.concat(slotsByBucket.get(bucket) ?? []));
  });
  return { slotsByBucket, anyPlain: Math.max(omitted, inherited?.anyPlain ?? LONG_AGO) };
}
