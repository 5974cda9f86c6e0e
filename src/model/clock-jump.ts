import type { Instant } from '../base/clock.ts';

/**
 * - `suspend`: the machine was suspended, which stops the monotonic clock.
 * - `wallForward`, `wallBack`: the wall clock was stepped.
 *
 * Some virtual machines pause all three clocks together. That cannot be detected, and only STRICT calls are safe then.
 */
export type ClockJumpKind = 'suspend' | 'wallForward' | 'wallBack';

export interface ClockJump {
  readonly kind: ClockJumpKind;
  /** The size of the jump, always positive. */
  readonly ms: number;
}

/** Uptime has a resolution of 10 ms, and the three clocks are not read at the same instant. */
const TOLERANCE_MS = 50;
/** Clock rates may differ by this fraction. Such a difference counts as drift, not as a jump. */
const RATE_TOLERANCE = 0.1;

/** Returns the jumps between two readings. Without a jump, all three clocks advance equally. */
export function clockJumps(from: Instant, to: Instant): ClockJump[] {
  const monoMs = to.monoMs - from.monoMs;
  const uptimeMs = to.uptimeMs - from.uptimeMs;
  const wallMs = to.wallMs - from.wallMs;
  const toleranceMs = TOLERANCE_MS + monoMs * RATE_TOLERANCE;
  const jumps: ClockJump[] = [];
  const suspendedMs = uptimeMs - monoMs;
  if (suspendedMs > toleranceMs) jumps.push({ kind: 'suspend', ms: suspendedMs });
  // The wall clock keeps running during a suspend, so only the movement beyond that is a step.
  const steppedMs = wallMs - Math.max(monoMs, uptimeMs);
  if (steppedMs > toleranceMs) jumps.push({ kind: 'wallForward', ms: steppedMs });
  if (steppedMs < -toleranceMs) jumps.push({ kind: 'wallBack', ms: -steppedMs });
  return jumps;
}
