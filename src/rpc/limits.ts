/** Request size limits, as documented in the .proto files. Servers reject larger requests; clients split them. */

/** Maximum numbers for one uid in one Next. */
export const RANGE_COUNT_MAX = 1_000_000;
/** Maximum uids in one NextMany. */
export const UIDS_PER_REQUEST_MAX = 10_000;
/** Maximum operations in one OpsFrame. */
export const OPS_PER_FRAME_MAX = 1_024;
/** How long an operation may wait if its frame sets no timeout. */
export const OPS_TIMEOUT_DEFAULT_MS = 1_000;
/** The longest timeout that a frame may set. */
export const OPS_TIMEOUT_MAX_MS = 10_000;
/** Maximum raises in one Raise. */
export const RAISES_PER_REQUEST_MAX = 10_000;
/** Maximum sections in the load report of one Renew. */
export const LOADS_MAX = 1_000;
/** Maximum section ranges in one Release. */
export const RELEASES_PER_REQUEST_MAX = 50_000;
