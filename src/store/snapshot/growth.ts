import type { Steps } from '../../base/slices.ts';
import { ceilingOf, type Ceilings, slotsOf } from '../../model/ceilings.ts';
import { SECTIONS_PER_BLOCK } from '../state/frozen-block.ts';
import { ceilingIdOf, type Imports, NO_IMPORTS, spansOf } from '../state/imports.ts';

/** One raise covers about a minute of a section's traffic, so a shorter interval would measure only spikes. */
export const SAMPLE_EVERY_MS = 60_000;

/** The peak rate at which a node has seen numbers being used. */
export interface Growth {
  /** The growth of the busiest ceiling, shared or own, during its busiest minute, without recorded imports. */
  readonly maxSeqPerSecond: number;
  /** The length of the observation. */
  readonly observedMs: number;
}

/** The part of StoreState that GrowthMeter reads. */
interface SampledState {
  freezeSections(): readonly { readonly sections: readonly Ceilings[] }[];
  readonly imports: Imports;
}

interface GrowthSample {
  readonly blocks: ReturnType<SampledState['freezeSections']>;
  readonly imports: Imports;
  /** How much of a ceiling comes from imports, if more was recorded after the sample. */
  readonly importedLater: Map<number, bigint>;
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
  #isSampling = false;

  /** Takes a sample in its first step if one is due, and is cheap otherwise. */
  *sample(state: SampledState, nowMs: number): Steps<void> {
    const [start, end, { imports }] = [this.#start, this.#end, state];
    if (imports !== this.#imports)
      for (const sample of [start, end]) if (sample !== undefined) noteImports(sample, imports);
    this.#imports = imports;
    if (this.#isSampling || (end !== undefined && nowMs - end.atMs < SAMPLE_EVERY_MS)) return;
    const blocks = state.freezeSections();
    if (blocks.length === 0) return;
    if (end === undefined) this.#startedMs = nowMs;
    this.#isSampling = true;
    this.#peakPerSecond = (yield* this.peak())?.maxSeqPerSecond ?? 0;
    this.#isSampling = false;
    this.#start = end;
    this.#end = { blocks, imports, importedLater: new Map(), atMs: nowMs };
    // The new sample has missed any imports that were noted during the steps.
    this.#imports = imports;
  }

  /** Reads the blocks that changed in the last interval. Returns `undefined` until that interval is complete. */
  *peak(): Steps<Growth | undefined> {
    const [start, end] = [this.#start, this.#end];
    if (start === undefined || end === undefined) return undefined;
    let most = 0;
    for (let block = 0; block < end.blocks.length; block++) {
      if (start.blocks[block] === end.blocks[block]) continue;
      most = Math.max(most, largestGrowth(block, start, end));
      yield;
    }
    // Round up, because underestimating the rate is unsafe.
    const lastPerSecond = Math.ceil((most * 1000) / (end.atMs - start.atMs));
    return {
      maxSeqPerSecond: Math.max(this.#peakPerSecond, lastPerSecond),
      observedMs: Math.round(end.atMs - this.#startedMs),
    };
  }
}

function noteImports(sample: GrowthSample, imports: Imports): void {
  for (const { section: at, slot } of spansOf(imports)) {
    const id = ceilingIdOf(at, slot);
    if (imports.get(id) === sample.imports.get(id)) continue;
    const section = sample.blocks[Math.floor(at / SECTIONS_PER_BLOCK)]?.sections[at % SECTIONS_PER_BLOCK];
    if (section !== undefined)
      sample.importedLater.set(id, importedBelow({ ...sample, imports }, id, ceilingOf(section, slot)));
  }
}

/** Counts only the imported numbers at or below the sampled ceiling. */
function importedBelow({ imports, importedLater }: GrowthSample, id: number, ceiling: bigint): bigint {
  const { amount = 0n, upTo = 0n } = imports.get(id) ?? {};
  const [below, later = 0n] = [upTo > ceiling ? amount - (upTo - ceiling) : amount, importedLater.get(id)];
  return below > later ? below : later;
}

/** A ceiling without its imports. An own ceiling began at the shared one, so it inherits those imports. */
function usedOf(sample: GrowthSample, at: number, section: Ceilings, slot: number | undefined): bigint {
  const ceiling = ceilingOf(section, slot);
  const own = slot === undefined ? 0n : importedBelow(sample, ceilingIdOf(at, slot), ceiling);
  return ceiling - own - importedBelow(sample, at, section.maxSeq);
}

function largestGrowth(block: number, start: GrowthSample, end: GrowthSample): number {
  const earlier = start.blocks[block]?.sections ?? [];
  let most = 0n;
  for (const [index, section] of (end.blocks[block]?.sections ?? []).entries()) {
    const [at, before] = [block * SECTIONS_PER_BLOCK + index, earlier[index]];
    // New key sections have no earlier sample, and a release may lower maxSeq.
    if (before === undefined || before === section) continue;
    // Each ceiling counts by itself, because an idle one above it would hide its growth.
    for (const slot of slotsOf(section)) {
      const grown = usedOf(end, at, section, slot) - usedOf(start, at, before, slot);
      if (grown > most) most = grown;
    }
  }
  return Number(most);
}
