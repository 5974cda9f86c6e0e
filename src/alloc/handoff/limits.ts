import type { TurnBudget } from '../../base/scheduler.ts';

/**
 * The most sections that are sealed, released and granted together. Each batch costs a commit and a routing table, and
 * pauses its sections until both are done. `npm run scale -- --stop` shows the effect of another size.
 */
export const BATCH_SECTIONS_MAX = 512;
/**
 * A release takes no further range once it has this many unused sections. The stores apply it in one turn, during which
 * they renew no lease.
 */
export const BATCH_IDLE_SECTIONS = 2_048;
/** A batch has at least this many sections, however many counters they have. */
export const BATCH_SECTIONS_MIN = 32;
/** A batch ends early at this many bytes of counters, because its sections pause while they may all be hashed again. */
export const BATCH_BYTES = 1024 * 1024;
/**
 * A batch also ends at this many watchers, and the next one pauses for each of them. Their clients must subscribe
 * again, and would be without news for seconds if all sections moved together. A full node takes 6 s.
 */
export const BATCH_WATCHERS = 16_384;
export const PAUSE_MS_PER_WATCHER = 0.03;
/**
 * How long a batch is sealed before the sections sealed so far are released. They pause from their seal on, so on a
 * busy machine they must not wait for the rest of the batch.
 */
export const SEALING_MAX_MS = 50;

/** How long copying, sealing or installing counters may run before calls and renewals get their turn. */
export const WORK_PER_TURN: TurnBudget = { msPerTurn: 1 };

/** Timeout of one stream, so that a hanging owner cannot block other handoffs for ever. */
export const PULL_LIMIT_MS = 10_000;
/** A draining owner with a live successor releases its sections after this long without an open pull. */
export const FORCE_RELEASE_AFTER_MS = 5_000;
