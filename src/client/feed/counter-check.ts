import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { showId } from '../delay-warnings.ts';
import { showTarget, type Target } from '../routing/table.ts';

/** How often a feed reads for an idle poll, although the owner says that there is nothing new. */
export const SAMPLE_EVERY_MS = 60_000;
/** How long a new follow must have had no news before it counts as an idle poll. */
export const FOLLOW_IDLE_AFTER_MS = 1_000;

/** Notices a feed whose rows got their numbers from another counter than the one that it follows. */
export class CounterCheck {
  readonly #clock: Clock;
  #sampledAtMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isDue(): boolean {
    return this.#clock.nowMs() - this.#sampledAtMs >= SAMPLE_EVERY_MS;
  }

  /** Returns true if this idle poll must read. Rows above their counter would otherwise never be seen. */
  takeSample(): boolean {
    if (!this.isDue) return false;
    this.#sampledAtMs = this.#clock.nowMs();
    return true;
  }
}

/** The error for a row above its counter. It blames no argument, because the device has done nothing wrong. */
export function rowAboveError(
  { id, target }: { readonly id: unknown; readonly target: Target },
  { seq, latest }: { readonly seq: bigint; readonly latest: bigint },
): SeqError {
  return new SeqError(
    'UNAVAILABLE',
    `the feed of ${showId(id)} read a row with the number ${seq}, but the counter of ${showTarget(target)} stands at ` +
      `${latest}: give the feed the writers' counter, or advance this one to the highest number of its rows`,
    { definite: true },
  );
}
