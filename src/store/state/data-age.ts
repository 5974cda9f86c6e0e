import { ceilingOf, type Ceilings, slotsOf } from '../../model/ceilings.ts';
import { DEFAULT_JUMP_RATE } from '../../model/jump.ts';
import { RAISE_AHEAD_MAX } from '../../model/window.ts';
import { ceilingIdOf, type Imports, importedInto } from './imports.ts';

/** Data up to this age is that of an ordinary restart: two minutes, plus the interval of the committed time. */
export const YOUNG_MAX_MS = 150_000;
/** The most age that counts for a jump, which limits the harm of a wrong clock. */
export const AGE_MAX_MS = 365 * 86_400_000;
/** Numbers may have been used this many times faster than before. */
export const SAFETY_FACTOR = 10;
/** The average covers at least this long, so that the first windows of a new cluster do not look like a high rate. */
const AVERAGE_MIN_MS = 86_400_000;
/** The most ceilings whose advances are remembered. Forgetting one only makes a jump larger. */
export const ADVANCED_MAX = 1_000;

/** What a cluster knows about the age of its data, from cluster level 4 on. Times are Unix ms. */
export interface DataAge {
  readonly foundedAtMs: number;
  /** When a leader last served, by its own clock. */
  readonly servedAtMs: number;
  /** The term of that leader, or 0 if the time is not that of a serving leader. */
  readonly servedInTerm: number;
  /** The rate that this leader was configured with. A restore uses at least as much. */
  readonly jumpRate: number;
  /** The sum of all jumps and bumps. */
  readonly liftedBy: bigint;
  /** How far large advances have lifted a ceiling, by `ceilingIdOf`. */
  readonly advanced: ReadonlyMap<number, { readonly amount: bigint }>;
  /** Has no effect. Stored data may have it set, and the state hash covers it. */
  readonly mayPassInt32: boolean;
}

/** The facts from which a DataAge begins. */
export type AgeOrigin = Pick<DataAge, 'foundedAtMs' | 'servedAtMs' | 'liftedBy'>;

interface AgedState {
  readonly sections: readonly Ceilings[];
  readonly imports: Imports;
}

export function firstAge({ foundedAtMs, servedAtMs, liftedBy }: AgeOrigin): DataAge {
  const rest = { servedInTerm: 0, jumpRate: DEFAULT_JUMP_RATE, advanced: new Map(), mayPassInt32: false };
  return { foundedAtMs, servedAtMs, liftedBy, ...rest };
}

/**
 * The numbers that each second of age adds: `leastRate`, or ten times the average of the busiest ceiling if that is
 * more. Jumps, bumps, imports and large advances are no traffic.
 */
export function jumpRateOf({ sections, imports }: AgedState, age: DataAge, leastRate: number): number {
  let most = 0n;
  for (const [at, section] of sections.entries())
    for (const slot of slotsOf(section)) {
      // An import advances its counters, so both may have recorded the same growth.
      const [imported, advanced] = [importedInto(imports, at, slot), importedInto(age.advanced, at, slot)];
      const traffic = ceilingOf(section, slot) - age.liftedBy - (imported > advanced ? imported : advanced);
      if (traffic > most) most = traffic;
    }
  const periodMs = Math.max(AVERAGE_MIN_MS, age.servedAtMs - age.foundedAtMs);
  return Math.max(leastRate, Math.ceil((SAFETY_FACTOR * Number(most) * 1000) / periodMs));
}

/** What a jump at `rate` adds for this age. */
export function jumpFor({ ageMs, rate }: { readonly ageMs: number; readonly rate: number }): bigint {
  return BigInt(rate) * BigInt(Math.ceil(Math.min(ageMs, AGE_MAX_MS) / 1000));
}

/** One section before and after a raise. `slots` are the own ceilings that the raise named. */
export interface RaisedSection {
  readonly section: number;
  readonly before: Ceilings;
  readonly after: Ceilings;
  readonly slots: readonly number[];
}

/**
 * Records each ceiling that a raise has lifted further than traffic can. Otherwise one advance would count as a high
 * rate, and make all other counters jump. Returns `age` itself if there is none.
 */
export function withAdvances(age: DataAge, raised: readonly RaisedSection[], raiseBy: bigint): DataAge {
  const trafficMax = 2n * (raiseBy > RAISE_AHEAD_MAX ? raiseBy : RAISE_AHEAD_MAX);
  let advanced: Map<number, { readonly amount: bigint }> | undefined;
  for (const { section, before, after, slots } of raised)
    for (const slot of [undefined, ...slots]) {
      const growth = ceilingOf(after, slot) - ceilingOf(before, slot);
      if (growth <= trafficMax) continue;
      advanced ??= new Map(age.advanced);
      const id = ceilingIdOf(section, slot);
      advanced.set(id, { amount: (advanced.get(id)?.amount ?? 0n) + growth });
    }
  if (advanced === undefined) return age;
  const largestFirst = [...advanced].sort(
    ([oneId, one], [otherId, other]) => Number(other.amount - one.amount) || oneId - otherId,
  );
  return { ...age, advanced: new Map(largestFirst.slice(0, ADVANCED_MAX)) };
}
