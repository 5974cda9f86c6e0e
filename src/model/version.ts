/**
 * A version of the routing table, or of other state that a restore must supersede. Versions compare as (generation,
 * value), so clients of the old cluster accept the restored one but never the reverse (allocation rule 7).
 */
export interface Version {
  /** The time of the bootstrap, restore or forced recovery that began this history, in Unix seconds; 0 if none. */
  readonly generation: number;
  /** Incremented by each committed change of the table within the generation; 0 before the first. */
  readonly value: number;
}

/** Older than every table. */
export const NO_VERSION: Version = { generation: 0, value: 0 };

export function isNewer(one: Version, other: Version): boolean {
  return one.generation > other.generation || (one.generation === other.generation && one.value > other.value);
}

export function isSame(one: Version, other: Version): boolean {
  return one.generation === other.generation && one.value === other.value;
}

/** Formats a version as `generation.value`. Also accepts the wire form, in which both parts are bigints. */
export function showVersion({ generation, value }: { readonly [Part in keyof Version]: number | bigint }): string {
  return `${generation}.${value}`;
}
