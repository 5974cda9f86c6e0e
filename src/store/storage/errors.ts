/**
 * The data on disk differs from what was written. It is never repaired silently. The node leaves the quorum until it is
 * removed and added again with an empty data directory (allocation rule 26).
 */
export class CorruptionError extends Error {
  /** Logs and command output show this name, so it must not change. */
  override readonly name = 'DamageError';
}

/** The data is intact, but has entries that the other stores have lost. They may repeat its numbers (rule 48). */
export class NewerDataError extends CorruptionError {
  /** The data has granted no number above this. */
  readonly highestCeiling: bigint;

  constructor(message: string, highestCeiling: bigint) {
    super(message);
    this.highestCeiling = highestCeiling;
  }
}

/** A snapshot file is truncated or altered, and no part of it can be trusted. */
export class SnapshotCorruptionError extends Error {
  /** Logs and command output show this name, so it must not change. */
  override readonly name = 'SnapshotDamageError';
}
