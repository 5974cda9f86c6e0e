import { ceilingOf, type Ceilings, slotsOf } from '../../model/ceilings.js';
import { ceilingIdOf, importedInto, type Imports, NO_IMPORTS, spansOf } from '../state/imports.js';

/** One raise covers about a minute of a section's traffic, so a shorter interval would measure only spikes. */
export const SAMPLE_EVERY_MS = 60_000;

/** The peak rate at which a node has seen numbers being used. */
export interface Growth {
  /** The growth of the busiest ceiling, shared or own, during its busiest minute, without recorded imports. */
  readonly maxSeqPerSecond: number;
  /** The length of the observation. */
  readonly observedMs: number;
}

interface GrowthSample {
  readonly sections: readonly Ceilings[];
  /** How much of each ceiling comes from imports. It grows when an import is recorded after the sample. */
  readonly imported: Map<number, { readonly amount: bigint }>;
  readonly atMs: number;
}

/**
 * Tracks the fastest growth of any ceiling. The rate is stored in each backup, so that a restore can estimate how many
 * numbers were issued after it. An import is recorded just after its growth, so an interval is final only when the next
 * one ends.
 */
export class GrowthMeter {
  /** The start and the end of the last interval. */
  #start: GrowthSample | undefined;
  #end: GrowthSample | undefined;
  #imports = NO_IMPORTS;
  #startedMs = 0;
  /** The peak of all intervals but the last. */
  #peakPerSecond = 0;

  /** Takes a sample if one is due, and is cheap otherwise. Sections are immutable, so a shallow copy is enough. */
  sample(sections: GrowthSample['sections'], nowMs: number, imports = NO_IMPORTS): void {
    if (imports !== this.#imports)
      for (const sample of [this.#start, this.#end]) if (sample !== undefined) noteImports(sample, imports);
    this.#imports = imports;
    if (sections.length === 0 || (this.#end !== undefined && nowMs - this.#end.atMs < SAMPLE_EVERY_MS)) return;
    if (this.#end === undefined) this.#startedMs = nowMs;
    this.#peakPerSecond = this.peak?.maxSeqPerSecond ?? 0;
    this.#start = this.#end;
    this.#end = { sections: [...sections], imported: new Map(), atMs: nowMs };
    noteImports(this.#end, imports);
  }

  /** `undefined` until one full interval has been measured. */
  get peak(): Growth | undefined {
    const [start, end] = [this.#start, this.#end];
    if (start === undefined || end === undefined) return undefined;
    // Round up, because underestimating the rate is unsafe.
    const lastPerSecond = Math.ceil((largestGrowth(start, end) * 1000) / (end.atMs - start.atMs));
    return {
      maxSeqPerSecond: Math.max(this.#peakPerSecond, lastPerSecond),
      observedMs: Math.round(end.atMs - this.#startedMs),
    };
  }
}

/** Counts only the imported numbers at or below the sampled ceiling. */
function noteImports({ sections, imported }: GrowthSample, imports: Imports): void {
  for (const { section: at, slot, from, to } of spansOf(imports)) {
    const [section, id] = [sections[at], ceilingIdOf(at, slot)];
    const ceiling = section === undefined ? 0n : ceilingOf(section, slot);
    const amount = (to > ceiling ? ceiling : to) - from;
    if (amount > (imported.get(id)?.amount ?? 0n)) imported.set(id, { amount });
  }
}

function largestGrowth(start: GrowthSample, end: GrowthSample): number {
  let most = 0n;
  for (const [at, section] of end.sections.entries()) {
    const before = start.sections[at];
    // New key sections have no earlier sample, and a release may lower maxSeq.
    if (before === undefined || before === section) continue;
    // Each ceiling counts by itself, because an idle one above it would hide its growth.
    for (const slot of slotsOf(section)) {
      const imported = importedInto(end.imported, at, slot) - importedInto(start.imported, at, slot);
      const grown = ceilingOf(section, slot) - ceilingOf(before, slot) - imported;
      if (grown > most) most = grown;
    }
  }
  return Number(most);
}
