import type { Clock } from '../../base/clock.js';
import { SeqError, show } from '../../base/errors.js';
import type { Reader } from '../reading/reader.js';
import { showTarget, type Target } from '../routing/table.js';

/** How often a feed reads for an idle poll, although the owner says that there is nothing new. */
export const SAMPLE_EVERY_MS = 60_000;
/** How long a new follow must have had no news before it counts as an idle poll. */
export const FOLLOW_IDLE_AFTER_MS = 1_000;
/** How often a feed asks the owner about a row, and how long that row may wait for the answer. */
export const CONFIRM_EVERY_MS = 1_000;

interface CheckOptions {
  readonly clock: Clock;
  readonly reader: Reader;
  readonly warn: ((message: string) => void) | undefined;
}

/** Notices a feed whose rows got their numbers from another counter than the one that it follows. */
export class CounterCheck {
  readonly #options: CheckOptions;
  #sampledAtMs = Number.NEGATIVE_INFINITY;
  #confirmedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: CheckOptions) {
    this.#options = options;
  }

  /** Returns true if this idle poll must read. Rows above their counter would otherwise never be seen. */
  takeSample(): boolean {
    const nowMs = this.#options.clock.nowMs();
    if (nowMs - this.#sampledAtMs < SAMPLE_EVERY_MS) return false;
    this.#sampledAtMs = nowMs;
    return true;
  }

  /** Warns if a row is above its counter. Call it AFTER the read, because the row may be newer than the last answer. */
  async confirm({ id, target }: { readonly id: unknown; readonly target: Target }, seq: bigint): Promise<void> {
    const { clock, reader, warn } = this.#options;
    if (clock.nowMs() - this.#confirmedAtMs < CONFIRM_EVERY_MS) return;
    this.#confirmedAtMs = clock.nowMs();
    try {
      const { latest } = (await reader.ask(target, 0n, reader.termsOf({ timeoutMs: CONFIRM_EVERY_MS }))).answer;
      if (latest >= seq) return;
      warn?.(
        `the feed of ${show(id)} read a row with the number ${seq}, but the counter of ${showTarget(target)} stands ` +
          `at ${latest}, so devices will miss rows: give the feed the writers' counter, or advance this one`,
      );
    } catch (error) {
      // The row is delivered without an answer, and a later one is checked.
      if (!(error instanceof SeqError)) throw error;
    }
  }
}
