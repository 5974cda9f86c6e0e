import type { RecentRange } from '../../model/recent.ts';
import type { ErrorDetail } from '../gen/seqsvr/v1/common.ts';
import type { RecentNumbers, WatchEvent } from '../gen/seqsvr/v1/seq.ts';

export function recentToWire(ranges: readonly RecentRange[]): RecentNumbers {
  return { ranges: [...ranges] };
}

/** Returns the event that ends a watch. */
export function failedEvent(watchId: number, error: ErrorDetail): WatchEvent {
  return {
    watchId,
    stable: undefined,
    latest: 0n,
    latestStableInMs: 0,
    recent: undefined,
    token: 0n,
    epoch: 0n,
    error,
  };
}
