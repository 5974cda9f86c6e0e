import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

/** How much slower this machine is than the one for which the tests state their limits. Factors are at least 1. */
export interface Slowdown {
  /** The factor for elapsed time. It includes the effects of a CPU quota and of load from other programs. */
  readonly wall: number;
  /** The factor for CPU time, which depends only on the processor. */
  readonly cpu: number;
  /**
   * How long a CPU quota suspends all processes at a time, which delays even the cheapest call. It is 0 without a
   * quota.
   */
  readonly pauseMs: number;
}

/** This environment variable passes the measured slowdown to child processes. */
const VARIABLE = 'SEQSVR_TEST_SLOWDOWN';
/** A machine whose round trips take at most this long gets the limits as stated. A 2 GHz Xeon takes about 50. */
const REFERENCE_TRIP_US = 30;
/**
 * With a higher factor, a scaled limit of one second would no longer catch a reader that waits for the write timeout.
 */
const SLOWDOWN_MAX = 8;
/**
 * Pauses below `min` are ignored, because garbage collection or scheduling causes them. Pauses are capped at `max`,
 * which is the usual period of a CPU quota.
 */
const PAUSE_MS = { min: 25, max: 100 };
const CALIBRATION_LIMIT_MS = 60_000;

/**
 * The first import measures the slowdown, which takes about a second. That happens BEFORE a test starts any node, so a
 * node that wastes CPU time cannot raise its own limits.
 */
export const SLOWDOWN: Slowdown = JSON.parse((process.env[VARIABLE] ??= JSON.stringify(calibrate())));

/**
 * Returns a limit on elapsed time for this machine, in whole ms. It is never below `limitMs`.
 *
 * `timerMs` is the part of the limit that the product spends waiting for a timer, which is not scaled. `atMostMs` keeps
 * the limit below the timer that a faulty product would wait for, so that the test can still fail.
 */
export function scaled(limitMs: number, { timerMs = 0, atMostMs = Infinity, slowdown = SLOWDOWN } = {}): number {
  return Math.round(Math.min(atMostMs, timerMs + (limitMs - timerMs) * slowdown.wall + slowdown.pauseMs));
}

/** Returns the slowdown that the output of calibration.ts shows. */
export function slowdownOf({ wallUs, cpuUs, longestMs }: Record<'wallUs' | 'cpuUs' | 'longestMs', number>): Slowdown {
  const factorOf = (tripUs: number): number => Math.min(SLOWDOWN_MAX, Math.max(1, tripUs / REFERENCE_TRIP_US));
  const pauseMs = longestMs < PAUSE_MS.min ? 0 : Math.min(longestMs, PAUSE_MS.max);
  return { wall: factorOf(wallUs), cpu: factorOf(cpuUs), pauseMs };
}

function calibrate(): Slowdown {
  const program = join(projectRoot, 'test', 'harness', 'calibration.ts');
  // A preloaded module or a coverage tool would count as slowness.
  const env = { ...process.env, NODE_OPTIONS: '', NODE_V8_COVERAGE: '' };
  const output = execFileSync(process.execPath, [program], { encoding: 'utf8', env, timeout: CALIBRATION_LIMIT_MS });
  return slowdownOf(JSON.parse(output));
}
