import { SeqError } from '../base/errors.ts';
import { DEFAULT_LEASE_TERMS, waitMsOf } from './lease.ts';

/** The write timeout of a set that has committed none. */
export const DEFAULT_WRITE_TIMEOUT_MS = 10_000;
export const WRITE_TIMEOUT_MIN_MS = 100;
export const WRITE_TIMEOUT_MAX_MS = 3_600_000;
/** An owner can explain the delays of readers for this long afterwards. */
export const DELAYS_KEPT_MS = 600_000;
/** A reservation that stays open for this long counts as a delay of its readers. */
export const SLOW_WRITE_MS = 1_000;

/**
 * The timing on which writers and readers agree. A record becomes visible within the write timeout of the moment when
 * its writer ASKED for the number, or it is late. A routing table is a WriteTerms. Absent fields have their defaults.
 */
export interface WriteTerms {
  /** The longest time that any writer may still have. Every wait of a reader follows from it. */
  readonly writeTimeoutMs?: number | undefined;
  /** The shorter time that new writers get while the write timeout is being lowered to it. */
  readonly grantMs?: number | undefined;
  /** The drift bound of the lease terms, in parts per million. */
  readonly driftPpm?: number | undefined;
  /** The margin of the lease terms. */
  readonly marginMs?: number | undefined;
}

/** Returns how long a writer may take, on the clock of its own that advances most. */
export function writeTimeoutMsOf({ writeTimeoutMs = DEFAULT_WRITE_TIMEOUT_MS }: WriteTerms): number {
  return writeTimeoutMs;
}

/** Returns how long a writer may take that gets its number now. */
export function grantMsOf(terms: WriteTerms): number {
  return terms.grantMs ?? writeTimeoutMsOf(terms);
}

/**
 * Returns how long after a number was handed out it becomes stable by time alone, on the waiting node's clock that
 * advances least: timeout x (1 + drift) / (1 - drift) + margin. A writer holds its number like a lease, so this is the
 * arithmetic of the arbiter's wait.
 */
export function stableAfterMsOf(terms: WriteTerms): number {
  const { driftPpm = DEFAULT_LEASE_TERMS.driftPpm, marginMs = DEFAULT_LEASE_TERMS.marginMs } = terms;
  return waitMsOf({ leaseMs: writeTimeoutMsOf(terms), driftPpm, marginMs });
}

export function isSameWriteTerms(one: WriteTerms, other: WriteTerms): boolean {
  return (
    one.writeTimeoutMs === other.writeTimeoutMs &&
    one.grantMs === other.grantMs &&
    one.driftPpm === other.driftPpm &&
    one.marginMs === other.marginMs
  );
}

/** Throws INVALID_ARGUMENT unless the timeout is a whole number of milliseconds from 100 ms to 1 h. */
export function checkWriteTimeout(writeTimeoutMs: number): void {
  if (
    !Number.isInteger(writeTimeoutMs) ||
    writeTimeoutMs < WRITE_TIMEOUT_MIN_MS ||
    writeTimeoutMs > WRITE_TIMEOUT_MAX_MS
  )
    throw new SeqError('INVALID_ARGUMENT', `the write timeout must be 100ms to 1h, got ${writeTimeoutMs}ms`);
}
