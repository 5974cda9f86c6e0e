import { parseDurationMs } from '../../base/duration.ts';
import { SeqError } from '../../base/errors.ts';
import { parseInteger } from './connection.ts';

const DURATION_MAX_MS = 24 * 3_600_000;

/** Parses the length of a run, which is at most 24 hours. Throws INVALID_ARGUMENT. */
export function parseTime(flag: string, text: string, minMs: number): number {
  const ms = parseDurationMs(text);
  if (ms < minMs || ms > DURATION_MAX_MS)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${flag} must be ${minMs}ms to ${DURATION_MAX_MS / 3_600_000}h, got ${text}`,
    );
  return ms;
}

/** Throws INVALID_ARGUMENT unless the flag is an integer in [min, max]. */
export function parseInRange(flag: string, text: string, min: number, max: number): number {
  const value = parseInteger(flag, text);
  if (value < min || value > max)
    throw new SeqError('INVALID_ARGUMENT', `${flag} must be in [${min}, ${max}], got ${value}`);
  return value;
}
