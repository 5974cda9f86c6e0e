import type { Incarnation, SectionId } from '../model/ids.js';
import type { LoadMap } from './cluster-view.js';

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
  readonly callsPerSecond: number;
  readonly atMs: number;
}

/**
 * The smoothed load of each section, as reported in renewals. It is not replicated, because placement works without it
 * and a new leader learns it from one renewal of each AllocSvr.
 */
export class LoadTracker {
  readonly #entries = new Map<SectionId, LoadEntry>();
  /** Sections by the incarnation that reported them last. */
  readonly #sectionsOf = new Map<Incarnation, Set<SectionId>>();

  /** Calls per second of each section that is not idle. */
  get map(): LoadMap {
    return new Map([...this.#entries].map(([section, { callsPerSecond }]) => [section, callsPerSecond]));
  }

  /** The total load of the sections that this incarnation reported. */
  callsPerSecond(incarnation: Incarnation): number {
    let sum = 0;
    for (const section of this.#sectionsOf.get(incarnation) ?? [])
      sum += this.#entries.get(section)?.callsPerSecond ?? 0;
    return sum;
  }

  /** Records an incarnation's full report. The load of a section that it no longer lists decays. */
  record(by: Incarnation, report: readonly SectionLoad[], nowMs: number): void {
    const named = new Map(
      report
        .slice(0, LOADS_PER_REPORT_MAX)
        .flatMap(({ section, callsPerSecond }) => (callsPerSecond > 0 ? [[section, callsPerSecond] as const] : [])),
    );
    for (const section of this.#sectionsOf.get(by) ?? []) if (!named.has(section)) this.#decay(section, nowMs);
    for (const [section, callsPerSecond] of named) this.#set(section, { by, callsPerSecond, atMs: nowMs });
  }

  /** Forgets the reports of all other incarnations. */
  keepOnly(incarnations: ReadonlySet<Incarnation>): void {
    for (const [incarnation, sections] of this.#sectionsOf) {
      if (incarnations.has(incarnation)) continue;
      for (const section of sections) this.#entries.delete(section);
      this.#sectionsOf.delete(incarnation);
    }
  }

  #set(section: SectionId, entry: LoadEntry): void {
    const known = this.#entries.get(section);
    if (known === undefined && this.#entries.size >= LOADED_SECTIONS_MAX) return;
    this.#entries.set(section, known === undefined ? entry : smoothed(known, entry));
    // A section keeps its load when it changes owner.
    if (known !== undefined && known.by !== entry.by) this.#sectionsOf.get(known.by)?.delete(section);
    const own = this.#sectionsOf.get(entry.by);
    if (own === undefined) this.#sectionsOf.set(entry.by, new Set([section]));
    else own.add(section);
  }

  #decay(section: SectionId, nowMs: number): void {
    const known = this.#entries.get(section);
    if (known === undefined) return;
    const entry = smoothed(known, { by: known.by, callsPerSecond: 0, atMs: nowMs });
    if (entry.callsPerSecond >= IDLE_BELOW) {
      this.#entries.set(section, entry);
      return;
    }
    this.#entries.delete(section);
    this.#sectionsOf.get(known.by)?.delete(section);
  }
}

function smoothed(before: LoadEntry, now: LoadEntry): LoadEntry {
  const kept = 2 ** (-Math.max(0, now.atMs - before.atMs) / HALF_LIFE_MS);
  return { ...now, callsPerSecond: before.callsPerSecond * kept + now.callsPerSecond * (1 - kept) };
}
