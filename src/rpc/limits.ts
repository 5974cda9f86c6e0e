/** Request size limits, as documented in the .proto files. Servers reject larger requests; clients split them. */

/** Maximum uids in one NextMany. */
export const UIDS_PER_REQUEST_MAX = 10_000;
/** Maximum operations in one OpsFrame. */
export const OPS_PER_FRAME_MAX = 1_024;
/**
 * Maximum bytes of the keys and reservation ids in one OpsFrame.
 */
export const TEXT_BYTES_PER_FRAME_MAX = 30_000;
/** Maximum size of an encoded NextManyKeys request or Watch message. */
export const KEYS_REQUEST_BYTES_MAX = 1024 * 1024;
/** Maximum additions, removals or events in one message of a Watch stream. */
export const WATCHES_PER_MESSAGE_MAX = 1_024;
/** Maximum watches on one Watch stream. */
export const WATCHES_PER_STREAM_MAX = 100_000;
/** The same for the stream of a gateway, at which any one caller may watch WATCHES_PER_STREAM_MAX counters. */
export const WATCHES_PER_GATEWAY_MAX = 160_000;
/** A Watch stream gets a heartbeat at this interval, if its AllocSvr holds a lease. */
export const WATCH_HEARTBEAT_EVERY_MS = 1_000;
/** A client gives up a Watch stream after this much silence. */
export const WATCH_SILENCE_MAX_MS = 3_000;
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
/** Maximum size of a response. */
export const RESPONSE_BYTES_MAX = 16 * 1024 * 1024;
/** The sections of one block, the unit in which a store sends changed windows. It is part of the protocol. */
export const SECTIONS_PER_WINDOW_BLOCK = 256;
