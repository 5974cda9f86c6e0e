/** One raise covers about a minute of a section's traffic, so a shorter interval would measure only spikes. */
export const SAMPLE_EVERY_MS = 60_000;

/** The peak rate at which a node has seen numbers being used. */
export interface Growth {
  /** The growth of maxSeq in the busiest section during its busiest minute. */
  readonly maxSeqPerSecond: number;
  /** The length of the observation. */
  readonly observedMs: number;
}

interface SectionSample {
  readonly maxSeq: bigint;
}

/**
 * Tracks the fastest growth of any section. The rate is stored in each backup, so that a restore can estimate how many
 * numbers were issued after it.
 */
export class GrowthMeter {
  #before: readonly SectionSample[] = [];
  #beforeMs = 0;
  #startedMs: number | undefined;
  #peakPerSecond = 0;

  /** Takes a sample if one is due, and is cheap otherwise. Sections are immutable, so a shallow copy is enough. */
  sample(sections: readonly SectionSample[], nowMs: number): void {
    const tookMs = nowMs - this.#beforeMs;
    if (this.#startedMs !== undefined) {
      if (tookMs < SAMPLE_EVERY_MS) return;
      // Round up, because underestimating the rate is unsafe.
      this.#peakPerSecond = Math.max(this.#peakPerSecond, Math.ceil((this.#largestGrowth(sections) * 1000) / tookMs));
    } else if (sections.length > 0) this.#startedMs = nowMs;
    this.#before = [...sections];
    this.#beforeMs = nowMs;
  }

  /** `undefined` until one full interval has been measured. */
  get peak(): Growth | undefined {
    if (this.#startedMs === undefined || this.#beforeMs === this.#startedMs) return undefined;
    return { maxSeqPerSecond: this.#peakPerSecond, observedMs: Math.round(this.#beforeMs - this.#startedMs) };
  }

  #largestGrowth(sections: readonly SectionSample[]): number {
    let most = 0n;
    for (const [at, section] of sections.entries()) {
      const before = this.#before[at];
      // New key sections have no earlier sample, and a release may lower maxSeq.
      if (before === undefined || before === section || section.maxSeq <= before.maxSeq) continue;
      const grown = section.maxSeq - before.maxSeq;
      if (grown > most) most = grown;
    }
    return Number(most);
  }
}
