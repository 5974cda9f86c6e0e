/** The least numbers that old data jumps for each second of its age, unless the config sets another rate. */
export const DEFAULT_JUMP_RATE = 1_000;

/** A larger jump or bump would only waste the 2^63 available numbers. */
export const BUMP_MAX = 2n ** 48n;

/** The highest rate that a config may set. */
export const JUMP_RATE_MAX = 1_000_000;

/**
 * The highest rate that a jump estimates from the ceilings, where large seeds can look like traffic. A year at this
 * rate stays below BUMP_MAX.
 */
export const ESTIMATED_RATE_MAX = 8_000_000;
