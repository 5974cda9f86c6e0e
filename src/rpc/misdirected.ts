import type { Metadata } from '@grpc/grpc-js';
import { optional, SeqError } from '../base/errors.js';

/** These headers name the target of a call. Any other node rejects the call; release 0.1.0 ignores them. */
const CLUSTER_HEADER = 'seqsvr-cluster';
const NODE_HEADER = 'seqsvr-node';

/** The cluster and node that a call is intended for, as far as the caller knows them. */
export interface CallTarget {
  /** 32 hex digits. */
  readonly cluster?: string | undefined;
  /** The node name that the routing table lists for this address. */
  readonly node?: string | undefined;
}

/** The identity of the node that receives a call. */
export interface OwnName {
  /** `undefined` until the node has learned its cluster id. */
  readonly clusterId: string | undefined;
  /** The clusters that this one was restored from. Calls for them are accepted too. */
  readonly formerClusterIds: readonly string[];
  readonly node: string;
}

export function setTarget(metadata: Metadata, { cluster, node }: CallTarget): void {
  if (cluster !== undefined) metadata.set(CLUSTER_HEADER, cluster);
  if (node !== undefined) metadata.set(NODE_HEADER, node);
}

/**
 * Throws a definite UNAVAILABLE with `misdirected` set if the call targets another cluster or node, so that callers
 * treat a reassigned address like an unreachable one. A call without a target is always accepted.
 */
export function requireTarget(metadata: Pick<Metadata, 'get'>, { clusterId, formerClusterIds, node }: OwnName): void {
  const cluster = metadata.get(CLUSTER_HEADER)[0]?.toString();
  if (cluster !== undefined && clusterId !== undefined && !isSameCluster(cluster, { clusterId, formerClusterIds }))
    throw misdirected('cluster', `this is ${node} of cluster ${clusterId}, and the call is for cluster ${cluster.slice(0, 64)}`);
  const name = metadata.get(NODE_HEADER)[0]?.toString();
  if (name !== undefined && name !== node) throw misdirected('node', `this is ${node}, and the call is for ${name.slice(0, 64)}`);
}

/** Also matches former ids, because a restore gives a cluster a new id. */
export function isSameCluster(known: string, cluster: { readonly clusterId: string; readonly formerClusterIds: readonly string[] }): boolean {
  return known === cluster.clusterId || cluster.formerClusterIds.includes(known);
}

export function misdirected(mismatch: 'cluster' | 'node', message: string, endpoint?: string): SeqError {
  return new SeqError('UNAVAILABLE', message, { definite: true, misdirected: mismatch, ...optional('endpoint', endpoint) });
}
