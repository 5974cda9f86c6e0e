import type { RoutingTable } from './routing.ts';
import { NO_FOUNDING_ID, type SetEntry, type SetMap } from './sets.ts';

/**
 * One history of a cluster id. Stores that all start on empty directories found the cluster anew under the id of their
 * config files, and its numbers start at 1 again. Only the founding id tells the two apart (allocation rule 35).
 */
export interface Founding {
  /** 32 hex digits. */
  readonly clusterId: string;
  /**
   * 32 random hex digits, committed with the first entry and kept by restores and forced recoveries. `undefined` for a
   * cluster that was founded below cluster level 3, which never gets one.
   */
  readonly foundingId?: string | undefined;
}

/** What a cluster says about itself. */
export interface ClusterIdentity extends Founding {
  /** The clusters that this one was restored from, newest first. */
  readonly formerClusterIds?: readonly string[] | undefined;
}

/** What a node says about its own cluster, and about the other sets of its set map. */
export interface NodeIdentity extends ClusterIdentity {
  readonly linked: readonly SetEntry[];
}

/** Returns `undefined` for a table that names no cluster, such as one that a test has built. */
export function identityOf({ clusterId, foundingId, formerClusterIds }: RoutingTable): ClusterIdentity | undefined {
  return clusterId === undefined ? undefined : { clusterId, foundingId, formerClusterIds };
}

/** Returns `undefined` like identityOf(). */
export function nodeIdentityOf(table: RoutingTable, { sets }: SetMap): NodeIdentity | undefined {
  const own = identityOf(table);
  return own && { ...own, linked: sets.filter(({ firstUid }) => firstUid !== table.geometry.firstUid) };
}

/** Returns `undefined` if the entry does not record its set's founding. */
export function foundingOf({ clusterId, foundingId }: SetEntry): Founding | undefined {
  return foundingId === undefined
    ? undefined
    : { clusterId, foundingId: foundingId === NO_FOUNDING_ID ? undefined : foundingId };
}

/** Also matches former ids, because a restore gives a cluster a new id. */
export function isSameCluster(known: string, { clusterId, formerClusterIds = [] }: ClusterIdentity): boolean {
  return known === clusterId || formerClusterIds.includes(known);
}

/** Explains the cause and the cure if `found` claims the cluster id of `known` without continuing its history. */
export function foundingMismatch(known: Founding, found: ClusterIdentity): string | undefined {
  if (known.foundingId === found.foundingId || !isSameCluster(known.clusterId, found)) return undefined;
  // A snapshot in a format below cluster level 3 has no founding id.
  if (found.foundingId === undefined && found.clusterId !== known.clusterId) return undefined;
  return (
    `cluster ${known.clusterId} was bootstrapped again on empty data directories, so its numbers would repeat. ` +
    "Start the stores on their former directories, or run 'seqctl snapshot restore' with a snapshot from before. " +
    "To let numbers start at 1 again, run 'seqsvr start-over --config FILE' for each AllocSvr and restart the clients"
  );
}

/**
 * Groups nodes by their history, largest group first. Linked sets share one, and so do a restored cluster and its
 * predecessor. Two clusters that claim one id otherwise never do, even if both are related to a third.
 */
export function groupByHistory<Item>(items: readonly Item[], identityOfItem: (item: Item) => NodeIdentity): Item[][] {
  const hasPair = (group: Item[], other: Item[], test: (one: NodeIdentity, two: NodeIdentity) => boolean): boolean =>
    group.some((one) => other.some((two) => test(identityOfItem(one), identityOfItem(two))));
  const groups = new Set(items.map((item) => [item]));
  for (const isRelated of [isSameLineage, areLinked])
    for (const group of groups)
      for (const other of groups) {
        if (other === group || !hasPair(group, other, isRelated) || hasPair(group, other, areRivals)) continue;
        group.push(...other);
        groups.delete(other);
      }
  return [...groups].sort((one, other) => other.length - one.length);
}

function isSameLineage(one: ClusterIdentity, other: ClusterIdentity): boolean {
  return continues(one, other) || continues(other, one);
}

function continues(known: Founding, found: ClusterIdentity): boolean {
  return isSameCluster(known.clusterId, found) && foundingMismatch(known, found) === undefined;
}

function areLinked(one: NodeIdentity, other: NodeIdentity): boolean {
  return one.linked.some((entry) => isEntryOf(entry, other)) || other.linked.some((entry) => isEntryOf(entry, one));
}

function isEntryOf(entry: SetEntry, found: ClusterIdentity): boolean {
  return continues(foundingOf(entry) ?? { ...found, clusterId: entry.clusterId }, found);
}

/** Whether they are two foundings of one id, or two restores of one cluster. */
function areRivals(one: ClusterIdentity, other: ClusterIdentity): boolean {
  const ids = [one.clusterId, ...(one.formerClusterIds ?? [])];
  return ids.some((id) => isSameCluster(id, other)) && !isSameLineage(one, other);
}
