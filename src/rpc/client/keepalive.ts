import type { Clock } from '../../base/clock.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';

/** A connection is replaced when its calls get no reply for this long. This is less than one attempt's timeout. */
export const SILENT_MS = 900;
/**
 * The timeout for the second consecutive silent connection; it doubles for each further one. The real cause may be an
 * overloaded server or client, and reconnecting would make that worse.
 */
const BACKOFF_MS = 2_000;
const BACKOFF_MAX_MS = 16_000;

/** A timer that fires later than this shows that this process stalled, so replies may be waiting unread. */
const STALL_MS = 50;
/**
 * Multiplies the timeouts after a stall. Reconnecting is expensive, and a thousand clients that keep reconnecting at
 * once make no progress.
 */
const STALL_TIMEOUT_FACTOR = 5;

/** The factor for connection timeouts when a timer due at `dueMs` fires at `nowMs`. */
export function timeoutFactorAt(nowMs: number, dueMs: number): number {
  return nowMs - dueMs > STALL_MS ? STALL_TIMEOUT_FACTOR : 1;
}

/** Connecting with TLS and exchanging one message take about this many turns of the event loop. */
export const EXCHANGE_TURNS = 8;
/** How soon a timeout is checked again after wasTooBusy() has postponed it. */
export const BUSY_RECHECK_MS = 100;

/**
 * Whether this process, and not its peer, may be why no reply has been read since `sinceMs`. The lateness of a timer
 * that was due at `dueMs` shows how long a turn of the event loop takes.
 */
export function wasTooBusy({
  sinceMs,
  dueMs,
  nowMs,
}: Readonly<Record<'sinceMs' | 'dueMs' | 'nowMs', number>>): boolean {
  return (nowMs - dueMs) * EXCHANGE_TURNS > nowMs - sinceMs;
}

/**
 * Calls `fire` after `delayMs` and after the sockets have been read once more. Node runs timers before it reads, so a
 * plain timer in a busy process overtakes a reply that arrived in time. Returns a function that cancels the call.
 */
export function afterReading(clock: Clock, delayMs: number, fire: () => void): () => void {
  let isCancelled = false;
  const cancel = clock.after(delayMs, () => clock.defer(() => isCancelled || fire()));
  return () => {
    isCancelled = true;
    cancel();
  };
}

/**
 * Detects a connection that a firewall, NAT or load balancer has silently dropped. TCP takes minutes to notice, while a
 * new connection works immediately. All times are monotonic.
 */
export class SilenceDetector {
  #lastReplyMs = Number.NEGATIVE_INFINITY;
  /** The start of the first call that timed out since the last reply. */
  #silentSinceMs: number | undefined;
  /** Expires whenever a connection is replaced for silence. The first connection has its caller's timeout instead. */
  readonly #backoff = new GrowingTimeout({ firstMs: BACKOFF_MS, maxMs: BACKOFF_MAX_MS, shortAttempts: 2 });

  /** Records a reply from the server. */
  onReply(nowMs: number): void {
    this.#lastReplyMs = nowMs;
    this.#silentSinceMs = undefined;
    this.#backoff.reset();
  }

  /** Records that a call started at `beganMs` timed out at `dueMs`. Returns whether to replace the connection. */
  onTimeout(beganMs: number, dueMs: number, nowMs: number): boolean {
    if (beganMs <= this.#lastReplyMs) return false;
    this.#silentSinceMs ??= beganMs;
    return nowMs - this.#silentSinceMs >= this.timeoutMs(SILENT_MS) * timeoutFactorAt(nowMs, dueMs);
  }

  /** How long the current connection may stay silent: `firstMs`, or the backoff if its predecessors were silent too. */
  timeoutMs(firstMs: number): number {
    return this.#backoff.expiredCount === 0 ? firstMs : this.#backoff.ms;
  }

  /** Records that the connection was replaced. Timeouts of earlier calls no longer count. */
  onReplaced(nowMs: number): void {
    this.#lastReplyMs = nowMs;
    this.#silentSinceMs = undefined;
    this.#backoff.onExpired();
  }
}
