import { formatDuration, parseDurationMs } from '../base/duration.ts';
import { SeqError } from '../base/errors.ts';

/** How long a graceful stop may take by default before the process exits anyway. Even kill -9 loses no data. */
export const STOP_LIMIT_MS = 25_000;
/** The default of a process with a store and an AllocSvr, which usually hands off all sections of its cluster. */
export const COMBINED_STOP_LIMIT_MS = 110_000;
/** A gateway may need this long to close its ports. */
const PORTS_CLOSED_MS = 13_000;
/** What a process keeps of its stop limit to exit once its ports are closed. */
const EXIT_MS = 2_000;
const STOP_LIMIT_MIN_MS = PORTS_CLOSED_MS + EXIT_MS;
const STOP_LIMIT_MAX_MS = 3_600_000;
/** What an AllocSvr keeps of its stop limit to close its ports. */
const CLOSE_MS = 5_000;
/** How much of CLOSE_MS a store in the same process may use to hand over its leadership. */
export const HAND_OVER_MS = 2_000;
/** How long a stop waits for an AllocSvr that is starting beside a store, because it may already own sections. */
export const STARTING_GRACE_MS = 1_000;
/** The time between the limits of a child, of its kill and of its supervisor, so that they expire in this order. */
const SUPERVISOR_STEP_MS = 2_000;

export interface StopLimits {
  /** How long an AllocSvr may hand off its sections. */
  readonly drainMs: number;
  /** How long a supervisor waits for a stopping child before killing it. */
  readonly killAfterMs: number;
  /** The stop limit of a supervisor, whose children stop in parallel. */
  readonly supervisorMs: number;
}

/** Returns the limits that follow from the stop limit of one node. */
export function stopLimitsOf(stopLimitMs = STOP_LIMIT_MS): StopLimits {
  return {
    drainMs: stopLimitMs - CLOSE_MS,
    killAfterMs: stopLimitMs + SUPERVISOR_STEP_MS,
    supervisorMs: stopLimitMs + 2 * SUPERVISOR_STEP_MS,
  };
}

/** Returns how long after the start of its stop a node may still be closing the connections of Redis subscribers. */
export function releasedWithinMsOf(stopLimitMs = STOP_LIMIT_MS): number {
  return Math.max(PORTS_CLOSED_MS, stopLimitMs - CLOSE_MS - EXIT_MS);
}

/** Parses `--stop-timeout`. Throws INVALID_ARGUMENT unless it is a duration of 15s to 1h. */
export function parseStopLimitMs(text: string): number {
  const range = `${formatDuration(STOP_LIMIT_MIN_MS)} to ${formatDuration(STOP_LIMIT_MAX_MS)}`;
  const message = `--stop-timeout must be a duration of ${range} with its unit, got '${text}'`;
  let limitMs: number;
  try {
    limitMs = parseDurationMs(text);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', message, { cause });
  }
  if (limitMs < STOP_LIMIT_MIN_MS || limitMs > STOP_LIMIT_MAX_MS) throw new SeqError('INVALID_ARGUMENT', message);
  return limitMs;
}
