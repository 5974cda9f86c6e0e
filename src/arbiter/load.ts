import type { Incarnation, SectionId } from '../model/ids.ts';
import type { LoadMap } from './cluster-view.ts';

/** How often a section is called, as its owner measured it. */
export interface SectionLoad {
  readonly section: SectionId;
  readonly callsPerSecond: number;
}

/** Maximum sections read from one report. The sender lists its hottest sections. */
export const LOADS_PER_REPORT_MAX = 1_000;
/** Maximum sections whose load is tracked. Further sections count as idle. */
export const LOADED_SECTIONS_MAX = 100_000;
/** The half-life of the smoothing. Placement should follow trends and ignore bursts. */
const HALF_LIFE_MS = 20_000;
/** A section that is no longer reported becomes idle below this many calls per second. */
const IDLE_BELOW = 1;

interface LoadEntry {
  readonly by: Incarnation;
  readonly atMs: number;
}

/**
 * The smoothed load of each section, as reported in renewals. It is not replicated, because placement works without it
 * and a new leader learns it from one renewal of each AllocSvr.
 */
export class LoadTracker {
  readonly #entries = new Map<SectionId, LoadEntry>();
  /** Has the same keys as `#entries`. It is separate so that the planner needs no copy for each new table. */
  readonly #rates = new Map<SectionId, number>();
  /** Sections by the incarnation that reported them last. */
  readonly #sectionsOf = new Map<Incarnation, Set<SectionId>>();

  /** Calls per second of each section that is not idle. It is a live view. */
  get map(): LoadMap {
    return this.#rates;
  }

  /** The total load of the sections that this incarnation reported. */
  callsPerSecond(incarnation: Incarnation): number {
    let sum = 0;
    for (const section of this.#sectionsOf.get(incarnation) ?? []) sum += this.#rates.get(section) ?? 0;
    return sum;
  }

  /** Records an incarnation's full report. The load of a section that it no longer lists decays. */
  record(by: Incarnation, report: readonly SectionLoad[], nowMs: number): void {
    const entry = { by, atMs: nowMs };
    const named = new Map<SectionId, number>();
    for (const { section, callsPerSecond } of report.slice(0, LOADS_PER_REPORT_MAX))
      if (callsPerSecond > 0) named.set(section, callsPerSecond);
    for (const section of this.#sectionsOf.get(by) ?? []) if (!named.has(section)) this.#decay(section, entry);
    named.forEach((callsPerSecond, section) => this.#set(section, callsPerSecond, entry));
  }

  /** Forgets the reports of all other incarnations. */
  keepOnly(incarnations: ReadonlySet<Incarnation>): void {
    for (const [incarnation, sections] of this.#sectionsOf) {
      if (incarnations.has(incarnation)) continue;
      for (const section of sections) this.#forget(section, incarnation);
      this.#sectionsOf.delete(incarnation);
    }
  }

  #set(section: SectionId, callsPerSecond: number, entry: LoadEntry): void {
    const known = this.#entries.get(section);
    if (known === undefined && this.#entries.size >= LOADED_SECTIONS_MAX) return;
    this.#smooth(section, callsPerSecond, entry);
    // A section keeps its load when it changes owner.
    if (known !== undefined && known.by !== entry.by) this.#sectionsOf.get(known.by)?.delete(section);
    this.#sectionsOf.getOrInsertComputed(entry.by, () => new Set()).add(section);
  }

  #decay(section: SectionId, entry: LoadEntry): void {
    if (this.#smooth(section, 0, entry) < IDLE_BELOW) this.#forget(section, entry.by);
  }

  /** Blends a report into the section's load, and returns the result. */
  #smooth(section: SectionId, callsPerSecond: number, entry: LoadEntry): number {
    const known = this.#entries.get(section);
    const kept = known === undefined ? 0 : 2 ** (-Math.max(0, entry.atMs - known.atMs) / HALF_LIFE_MS);
    const rate = (this.#rates.get(section) ?? 0) * kept + callsPerSecond * (1 - kept);
    this.#entries.set(section, entry);
    this.#rates.set(section, rate);
    return rate;
  }

  #forget(section: SectionId, by: Incarnation): void {
    this.#entries.delete(section);
    this.#rates.delete(section);
    this.#sectionsOf.get(by)?.delete(section);
  }
}
