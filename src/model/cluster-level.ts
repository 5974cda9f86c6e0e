import { SeqError } from '../base/errors.ts';

/**
 * The newest cluster level that this release supports. The cluster level determines which formats may be written to the
 * log, the state and files, so that different releases can run side by side. A new format is used only after all nodes
 * support it and the cluster level has been raised. Every change that an older release cannot read needs a new level.
 *
 * The compatibility page of the manual lists the formats of each level.
 */
export const NEWEST_LEVEL = 4;

/**
 * The lowest cluster level at which this release serves. A leader raises older data to it first, and nodes that do not
 * support it are rejected. Only the state machine knows lower levels, because old logs must replay to the same state.
 */
export const OLDEST_LEVEL = 3;

/** The cluster level that key slots and a committed write timeout require. */
export const KEYS_LEVEL = 2;

/** A cluster that is founded at this cluster level or above gets a founding id. */
export const FOUNDING_LEVEL = 3;

/** The cluster level that lowering the write timeout requires. */
export const LOWERING_LEVEL = 3;

/** The cluster level from which the state records its age, and old data jumps. */
export const AGE_LEVEL = 4;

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

/**
 * Returns the PERMISSION_DENIED error for a node that supports only `knownLevel`, or `undefined` if it can take part in
 * a cluster at `level`.
 */
export function outdatedNodeError(
  name: string,
  { knownLevel = 0, level }: { readonly knownLevel: number | undefined; readonly level: number },
): SeqError | undefined {
  if (knownLevel < OLDEST_LEVEL) return tooOldError(name);
  if (knownLevel >= level) return undefined;
  return new SeqError(
    'PERMISSION_DENIED',
    `the cluster has risen to level ${level}, and ${name} knows levels up to ${knownLevel}: ` +
      `start it with the program of the others ('seqctl cluster version')`,
  );
}

/** The error for a node from before the previous release. */
export function tooOldError(name: string): SeqError {
  return new SeqError(
    'PERMISSION_DENIED',
    `${name} is too old to run beside this release: stop the cluster, upgrade every node, and start it again`,
  );
}

/** Throws UnknownLevelError if this release does not support `level`. `what` names its source, such as a file. */
export function requireKnownLevel(level: number, what: string): void {
  if (level > NEWEST_LEVEL) throw new UnknownLevelError(level, what);
}
