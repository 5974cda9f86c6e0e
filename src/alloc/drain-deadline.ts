import { type Clock, sleep } from '../base/clock.ts';

/** How long a drain continues after a section last left, however much time its stop allows. */
export const DRAIN_STALL_LIMIT_MS = 20_000;

interface DrainDeadlineOptions {
  readonly clock: Clock;
  /** The most time that the drain may take, even while it makes progress. */
  readonly withinMs: number;
  readonly sections: { readonly count: number };
}

/** The end of a drain. It is postponed whenever fewer sections are left than ever before. */
export class DrainDeadline {
  readonly #options: DrainDeadlineOptions;
  readonly #latestMs: number;
  #progressAtMs: number;
  #fewestCount: number;

  constructor(options: DrainDeadlineOptions) {
    this.#options = options;
    this.#progressAtMs = options.clock.nowMs();
    this.#latestMs = this.#progressAtMs + options.withinMs;
    this.#fewestCount = options.sections.count;
  }

  /** Checks for progress, and returns the time at which the drain ends without more of it. */
  update(): number {
    const { clock, sections } = this.#options;
    if (sections.count < this.#fewestCount) {
      this.#fewestCount = sections.count;
      this.#progressAtMs = clock.nowMs();
    }
    return Math.min(this.#latestMs, this.#progressAtMs + DRAIN_STALL_LIMIT_MS);
  }

  /** Resolves at the deadline, or when `signal` aborts. */
  async wait(signal: AbortSignal): Promise<void> {
    const { clock } = this.#options;
    let endMs: number;
    do {
      endMs = this.update();
      await sleep(clock, Math.max(0, endMs - clock.nowMs()), signal);
    } while (!signal.aborted && this.update() > endMs);
  }
}
