import type { Clock } from '../../base/clock.ts';
import type { Steps } from '../../base/slices.ts';
import { ceilingOf, type Ceilings, slotsOf } from '../../model/ceilings.ts';
import { toSeq } from '../../model/ids.ts';
import { RAISE_AHEAD_MAX } from '../../model/window.ts';

/** How often a schedule asks the leader whether a backup is due. */
export const CHECK_EVERY_MS = 10_000;
/** A schedule counts as stopped once it has not checked for this long. */
export const SCHEDULE_SILENT_MS = 4 * CHECK_EVERY_MS;
/** A ceiling may grow by this much since a backup, besides its usual traffic. Any `--bump auto` is far above it. */
export const LEAD_MAX = 1_000_000n;
/** Usual traffic is up to this many times the peak that the backup records. `--bump auto` allows for twice as much. */
const PEAK_FACTOR = 5;
/** Traffic raises a ceiling by one window at a time. More than this between two checks is due, whatever the peak. */
export const LEAP_MAX = 2n * RAISE_AHEAD_MAX;
/** How many snapshots are remembered. A schedule whose snapshot is forgotten saves another. */
export const SENT_MAX = 16;

const NO_CEILINGS: Ceilings = { maxSeq: toSeq(0n) };

type CeilingBlocks = readonly { readonly sections: readonly Ceilings[] }[];

/** The ceilings at one log index. */
export interface CeilingsAt {
  readonly index: number;
  readonly blocks: CeilingBlocks;
}

interface SentSnapshot extends CeilingsAt {
  readonly peakPerSecond: number;
  readonly atMs: number;
}

/** Decides when a backup cannot wait for its interval, because a restore of the last one could repeat numbers. */
export class BackupWatch {
  readonly #clock: Clock;
  /** By state hash, oldest first. */
  readonly #sent = new Map<string, SentSnapshot>();
  /** Every backup below this log index is due. */
  #wantedIndex = 0;
  /** The highest log index that a schedule has stored. */
  #savedIndex = 0;
  #lastCheck: { readonly blocks: CeilingBlocks; readonly atMs: number } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Remembers a snapshot that this leader has sent. */
  onSent(stateHash: string, snapshot: Omit<SentSnapshot, 'atMs'>): void {
    this.#sent.delete(stateHash);
    this.#sent.set(stateHash, { ...snapshot, atMs: this.#clock.nowMs() });
    const [oldest = ''] = this.#sent.keys();
    if (this.#sent.size > SENT_MAX) this.#sent.delete(oldest);
  }

  /** Returns whether a schedule whose newest snapshot has this state hash should save another now. */
  *check(stateHash: string, now: CeilingsAt): Steps<boolean> {
    const [saved, previous, atMs] = [this.#sent.get(stateHash), this.#lastCheck, this.#clock.nowMs()];
    this.#lastCheck = { blocks: now.blocks, atMs };
    this.#savedIndex = Math.max(this.#savedIndex, saved?.index ?? 0);
    if (previous !== undefined && (yield* largestGrowth(previous.blocks, now.blocks)) > LEAP_MAX)
      this.#wantedIndex = Math.max(this.#wantedIndex, now.index);
    if (saved === undefined || saved.index < this.#wantedIndex) return true;
    const traffic = Math.ceil((PEAK_FACTOR * saved.peakPerSecond * (atMs - saved.atMs)) / 1_000);
    return (yield* largestGrowth(saved.blocks, now.blocks)) > LEAD_MAX + BigInt(traffic);
  }

  /** Makes every backup below a log index due. */
  request(index: number): { readonly isSaved: boolean; readonly hasSchedule: boolean } {
    this.#wantedIndex = Math.max(this.#wantedIndex, index);
    const silentMs = this.#clock.nowMs() - (this.#lastCheck?.atMs ?? Number.NEGATIVE_INFINITY);
    return { isSaved: this.#savedIndex >= index, hasSchedule: silentMs < SCHEDULE_SILENT_MS };
  }
}

/** A section that did not exist before, as before keys were enabled, has grown from 0. */
function* largestGrowth(before: CeilingBlocks, after: CeilingBlocks): Steps<bigint> {
  let most = 0n;
  for (const [at, block] of after.entries()) {
    if (block === before[at]) continue;
    const earlier = before[at]?.sections ?? [];
    for (const [index, section] of block.sections.entries())
      for (const slot of slotsOf(section)) {
        const grown = ceilingOf(section, slot) - ceilingOf(earlier[index] ?? NO_CEILINGS, slot);
        if (grown > most) most = grown;
      }
    yield;
  }
  return most;
}
