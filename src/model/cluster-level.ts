import { SeqError } from '../base/errors.js';

/**
 * The newest cluster level that this release supports. The cluster level determines which formats may be written to the
 * log, the state and files, so that different releases can run side by side. A new format is used only after all nodes
 * support it and the cluster level has been raised. Every change that an older release cannot read needs a new level.
 *
 * - 0: the formats of release 0.1.0, whose nodes do not report a cluster level.
 * - 1: the cluster level itself is part of the state.
 * - 2: key slots and the write timeout are part of the state. This is the level of release 0.2.0.
 * - 3: the formats that release 0.3.0 adds. docs/reference/compatibility.md lists them.
 */
export const NEWEST_LEVEL = 3;

/** The cluster level that key slots and a committed write timeout require. */
export const KEYS_LEVEL = 2;

/** A cluster that is founded at this cluster level or above gets a founding id. */
export const FOUNDING_LEVEL = 3;

/** The cluster level from which a release may mark sections as quiet. */
export const QUIET_LEVEL = 3;

/**
 * The cluster level that lowering the write timeout requires. An older AllocSvr would go on granting the longer one.
 */
export const LOWERING_LEVEL = 3;

/** The data is intact but requires a newer release. This must never be treated as corruption. */
export class UnknownLevelError extends SeqError {
  constructor(level: number, what: string) {
    super(
      'INVALID_ARGUMENT',
      `${what} is of a cluster at level ${level}, ` +
        `and this program knows levels up to ${NEWEST_LEVEL}: start a newer one`,
    );
  }
}

/** Throws UnknownLevelError if this release does not support `level`. `what` names its source, such as a file. */
export function requireKnownLevel(level: number, what: string): void {
  if (level > NEWEST_LEVEL) throw new UnknownLevelError(level, what);
}
