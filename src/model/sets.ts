import { invalid, show } from '../base/errors.ts';
import { isDialable } from './address.ts';
import { parseName, type Uid, UID_MAX } from './ids.ts';

/** One entry of the set map. A set is a uid range with its own StoreSvrs and AllocSvrs; sets share nothing. */
export interface SetEntry {
  readonly name: string;
  readonly firstUid: bigint;
  /** Inclusive. */
  readonly lastUid: bigint;
  /** `host:port` of some of its nodes, at least one. */
  readonly seeds: readonly string[];
  /** 32 hex digits. */
  readonly clusterId: string;
  /**
   * Whether the id is enforced: only this cluster or one restored from it may serve the range. An entry from before
   * cluster level 3 is not confirmed, because its set may have been restored under another id without a lineage.
   */
  readonly isConfirmed?: boolean;
  /** The clusters that served the range before this one, newest first. */
  readonly formerClusterIds?: readonly string[];
  /**
   * Tells the set from a cluster founded anew under its id (model/identity.ts). NO_FOUNDING_ID if it has none; absent
   * if unknown.
   */
  readonly foundingId?: string;
}

/**
 * All sets, in uid order. Every set serves a copy to clients, but only the home set changes the map.
 * Invariant: the uid ranges never overlap (allocation rule 1).
 */
export interface SetMap {
  /** Incremented by each change. 0 means that the responding set is the only one. */
  readonly version: number;
  /** The name of the set that holds the authoritative map, or '' at version 0. */
  readonly home: string;
  readonly sets: readonly SetEntry[];
}

export const NO_SETS: SetMap = { version: 0, home: '', sets: [] };
/** The cluster level from which entries are confirmed and can pass to a successor. */
export const LINK_LEVEL = 3;
/** Records in an entry that its set has no founding id. An entry from below cluster level 3 records nothing. */
export const NO_FOUNDING_ID = '0'.repeat(32);
const SETS_MAX = 1_000;
export const SEEDS_MAX = 16;
/** Maximum predecessor clusters remembered. A client that missed more restores treats the cluster as foreign. */
export const LINEAGE_MAX = 16;

/** Returns the map with its sets sorted by uid. Throws INVALID_ARGUMENT if the map is invalid. */
export function parseSetMap({ version, home, sets }: SetMap): SetMap {
  if (!Number.isSafeInteger(version) || version < 1)
    throw invalid(`the version of a set map must be at least 1, got ${version}`);
  if (sets.length < 1 || sets.length > SETS_MAX)
    throw invalid(`a set map must have 1 to ${SETS_MAX} sets, got ${sets.length}`);
  for (const set of sets) checkEntry(set);
  const sorted = [...sets].sort((one, other) => (one.firstUid < other.firstUid ? -1 : 1));
  for (const [index, set] of sorted.entries()) {
    const before = sorted[index - 1];
    if (before !== undefined && before.lastUid >= set.firstUid)
      throw invalid(`the ranges of ${before.name} and ${set.name} overlap at uid ${set.firstUid}`);
  }
  for (const key of ['name', 'clusterId'] as const) {
    if (new Set(sets.map((set) => set[key])).size !== sets.length) throw invalid(`every ${key} must be unique`);
  }
  if (!sets.some(({ name }) => name === home)) throw invalid(`home must be one of the sets, got ${show(home)}`);
  return { version, home, sets: sorted };
}

/**
 * Throws INVALID_ARGUMENT if a set was removed or moved, or the home set changed, because clients cache the map. A
 * cluster id may change only to a successor, whose entry lists the old id.
 */
export function checkSetChange(before: SetMap, after: SetMap): void {
  for (const { name, firstUid, lastUid, clusterId } of before.sets) {
    const same = after.sets.find((set) => set.name === name);
    if (same === undefined) throw invalid(`set ${name} must stay in the map`);
    const isSameCluster = same.clusterId === clusterId || same.formerClusterIds?.includes(clusterId) === true;
    if (same.firstUid !== firstUid || same.lastUid !== lastUid || !isSameCluster)
      throw invalid(`set ${name} is ${firstUid}..${lastUid} of cluster ${clusterId} and must stay so`);
  }
  if (before.version > 0 && after.home !== before.home)
    throw invalid(`the home set is ${before.home} and must stay so, got ${show(after.home)}`);
}

/** Returns the set that contains the uid, or `undefined` if no set does. */
export function setOf({ sets }: SetMap, uid: Uid): SetEntry | undefined {
  let low = 0;
  let high = sets.length - 1;
  while (low <= high) {
    const middle = (low + high) >>> 1;
    const set = sets[middle];
    if (set === undefined) return undefined;
    if (uid < set.firstUid) high = middle - 1;
    else if (uid > set.lastUid) low = middle + 1;
    else return set;
  }
  return undefined;
}

/**
 * Returns the only set that may serve keys, or `undefined` if there is no map. It is the home set, which never changes,
 * so every copy of the map gives the same answer, however old it is.
 */
export function keySetOf({ home, sets }: SetMap): SetEntry | undefined {
  return sets.find(({ name }) => name === home);
}

function checkEntry({
  name,
  firstUid,
  lastUid,
  seeds,
  clusterId,
  formerClusterIds = [],
  foundingId = clusterId,
}: SetEntry): void {
  parseName(name, 'set name');
  if (firstUid < 0n || lastUid > UID_MAX || firstUid > lastUid)
    throw invalid(`set ${name} must have 0 <= firstUid <= lastUid <= ${UID_MAX}, got ${firstUid}..${lastUid}`);
  if (seeds.length < 1 || seeds.length > SEEDS_MAX)
    throw invalid(`set ${name} must have 1 to ${SEEDS_MAX} seeds, got ${seeds.length}`);
  for (const seed of seeds)
    if (!isDialable(seed)) throw invalid(`a seed of set ${name} must be host:port, got ${show(seed)}`);
  if (formerClusterIds.length > LINEAGE_MAX)
    throw invalid(`set ${name} must have at most ${LINEAGE_MAX} former cluster ids, got ${formerClusterIds.length}`);
  for (const id of [clusterId, foundingId, ...formerClusterIds]) {
    if (!/^[0-9a-f]{32}$/.test(id))
      throw invalid(`the cluster id of set ${name} must be 32 hex digits, got ${show(id)}`);
  }
}
