/** The most addresses that one AllocSvr probes. It usually has two. */
export const PROBED_MAX = 64;

/** What an AllocSvr adds to a renewal, so that the arbiter can find owners that nobody reaches. */
export interface ProbeReport {
  /** Grows while the AllocSvr receives calls. */
  readonly callCount: bigint;
  /** Omits the addresses that the AllocSvr has never reached. `failingMs` is 0 if the last probe succeeded. */
  readonly results: readonly { readonly address: string; readonly failingMs: number }[];
}

/** What the arbiter asks of an AllocSvr in the reply to a renewal. */
export interface RenewalOrders {
  /** The `host:port` of the AllocSvrs to probe. */
  readonly probeAddresses: readonly string[];
  /** The AllocSvr must release its leaving sections even if their successors cannot pull the counters. */
  readonly mustRelease: boolean;
}
