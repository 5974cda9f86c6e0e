import type { Metadata } from '@grpc/grpc-js';
import { optional, SeqError } from '../base/errors.ts';
import { type ClusterIdentity, type Founding, foundingMismatch, isSameCluster } from '../model/identity.ts';

/**
 * These headers name the target of a call. Any other node rejects the call; a release ignores those that it predates.
 */
const CLUSTER_HEADER = 'seqsvr-cluster';
const NODE_HEADER = 'seqsvr-node';
/** `CLUSTER/FOUNDING`, with nothing after the slash for a cluster that has no founding id. */
const FOUNDING_HEADER = 'seqsvr-founding';

/** The retry hint of a node that does not know its cluster yet. */
const STARTING_RETRY_AFTER_MS = 50;

/** The cluster and node that a call is intended for, as far as the caller knows them. */
export interface CallTarget {
  /** 32 hex digits. */
  readonly cluster?: string | undefined;
  readonly founding?: Founding | undefined;
  /** The node name that the routing table lists for this address. */
  readonly node?: string | undefined;
}

/** The identity of the node that receives a call. */
export interface OwnName {
  /** `undefined` until the node has learned its cluster id. */
  readonly cluster: ClusterIdentity | undefined;
  /** False while a store has only the id of its config file, because it has not applied the cluster's first entry. */
  readonly isFounded: boolean;
  readonly node: string;
}

export function setTarget(metadata: Metadata, { cluster, founding, node }: CallTarget): void {
  if (cluster !== undefined) metadata.set(CLUSTER_HEADER, cluster);
  if (founding !== undefined) metadata.set(FOUNDING_HEADER, `${founding.clusterId}/${founding.foundingId ?? ''}`);
  if (node !== undefined) metadata.set(NODE_HEADER, node);
}

/**
 * Throws a definite UNAVAILABLE with `misdirected` set if the call targets another cluster, founding or node, so that
 * callers treat a reassigned address like an unreachable one. A node that cannot tell yet throws a plain UNAVAILABLE:
 * a stream or a waiting call would outlive this check. A call without a target is always accepted.
 */
export function requireTarget(metadata: Pick<Metadata, 'get'>, { cluster: own, isFounded, node }: OwnName): void {
  const cluster = targetClusterOf(metadata);
  if (cluster !== undefined) {
    if (own === undefined) throw startingError(node);
    if (!isSameCluster(cluster, own))
      throw misdirected(
        'cluster',
        `this is ${node} of cluster ${own.clusterId}, and the call is for cluster ${cluster.slice(0, 64)}`,
      );
  }
  const founding = metadata.get(FOUNDING_HEADER)[0]?.toString();
  if (founding !== undefined) {
    if (own === undefined || !isFounded) throw startingError(node);
    const [clusterId = '', foundingId] = founding.split('/');
    const mismatch = foundingMismatch({ clusterId, foundingId: foundingId === '' ? undefined : foundingId }, own);
    if (mismatch !== undefined) throw misdirected('cluster', mismatch);
  }
  const name = metadata.get(NODE_HEADER)[0]?.toString();
  if (name !== undefined && name !== node)
    throw misdirected('node', `this is ${node}, and the call is for ${name.slice(0, 64)}`);
}

/** Returns the id of the cluster that a call is intended for, if it names one. */
export function targetClusterOf(metadata: Pick<Metadata, 'get'>): string | undefined {
  return metadata.get(CLUSTER_HEADER)[0]?.toString();
}

export function misdirected(mismatch: 'cluster' | 'node', message: string, endpoint?: string): SeqError {
  return new SeqError('UNAVAILABLE', message, {
    definite: true,
    misdirected: mismatch,
    ...optional('endpoint', endpoint),
  });
}

/** Ends the message of a node that refuses a call only because it has not registered or joined yet. */
export const IS_STARTING = 'is starting and does not know its cluster yet';

function startingError(node: string): SeqError {
  return new SeqError('UNAVAILABLE', `${node} ${IS_STARTING}`, {
    definite: true,
    retryAfterMs: STARTING_RETRY_AFTER_MS,
  });
}
