import type { RoutingTable } from './routing.js';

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

/** Returns `undefined` for a table of release 0.1.0, which names no cluster. */
export function identityOf({ clusterId, foundingId, formerClusterIds }: RoutingTable): ClusterIdentity | undefined {
  return clusterId === undefined ? undefined : { clusterId, foundingId, formerClusterIds };
}

/** Also matches former ids, because a restore gives a cluster a new id. */
export function isSameCluster(known: string, { clusterId, formerClusterIds = [] }: ClusterIdentity): boolean {
  return known === clusterId || formerClusterIds.includes(known);
}

/** Explains the cause and the cure if `found` claims the cluster id of `known` without continuing its history. */
export function foundingMismatch(known: Founding, found: ClusterIdentity): string | undefined {
  if (known.foundingId === found.foundingId || !isSameCluster(known.clusterId, found)) return undefined;
  // An older seqctl drops the founding id when it restores a snapshot.
  if (found.foundingId === undefined && found.clusterId !== known.clusterId) return undefined;
  return (
    `cluster ${known.clusterId} was bootstrapped again on empty data directories, so its numbers would repeat. ` +
    "Start the stores on their former directories, or run 'seqctl snapshot restore' with a snapshot from before. " +
    "To let numbers start at 1 again, run 'seqsvr start-over --config FILE' for each AllocSvr and restart the clients"
  );
}
