import { isNewer, type Version } from '../../../src/model/version.ts';

/** A call that returned a routing version. All times come from one clock. */
export interface RoutingRead {
  readonly method: string;
  readonly version: Version;
  /** Whether the store claims that the version was current during the call. Other reads may be stale. */
  readonly isConfirmed: boolean;
  readonly invokedAt: number;
  readonly returnedAt: number;
}

/**
 * Returns the first confirmed read whose version is older than one that had been returned before it began. A store
 * returns only committed versions, so that earlier read need not be confirmed.
 */
export function findStaleRead(
  reads: readonly RoutingRead[],
): { readonly stale: RoutingRead; readonly newer: RoutingRead } | undefined {
  // The last item is the next read to return.
  const pending = reads.toSorted((one, other) => other.returnedAt - one.returnedAt);
  const confirmed = reads.filter(({ isConfirmed }) => isConfirmed);
  let newest: RoutingRead | undefined;
  for (const read of confirmed.sort((one, other) => one.invokedAt - other.invokedAt)) {
    for (let next = pending.at(-1); next !== undefined && next.returnedAt < read.invokedAt; next = pending.at(-1)) {
      if (newest === undefined || isNewer(next.version, newest.version)) newest = next;
      pending.pop();
    }
    if (newest !== undefined && isNewer(newest.version, read.version)) return { stale: read, newer: newest };
  }
  return undefined;
}
