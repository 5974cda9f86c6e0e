import type { Clock } from '../../base/clock.ts';
import type { RaftCore } from '../core.ts';

export interface TickerOptions {
  readonly core: RaftCore;
  readonly tickMs: number;
  readonly clock: Clock;
  /** Whether the driver is checking a timeout on each tick. If so, the ticker sleeps for at most one heartbeat. */
  readonly hasTimeouts: () => boolean;
  /** Called when the timer fired more than one tick late, because the process was paused or busy. */
  readonly onLate: (lateMs: number) => void;
  /** Calls core.tick(). */
  readonly onTick: () => void;
}

/**
 * Drives a RaftCore as if it ticked every `tickMs`. Most ticks only advance counters, and waking up for each would be
 * the main cost of an idle process. The ticker sleeps through those ticks and adds them before the core receives input.
 */
export class Ticker {
  readonly #options: TickerOptions;
  #count = 0;
  /** The time up to which ticks have been counted. */
  #countedMs = 0;
  /** When the timer is due, or `undefined` if it is not armed. */
  #dueMs: number | undefined;
  #cancel: () => void = () => undefined;
  #isRunning = false;

  constructor(options: TickerOptions) {
    this.#options = options;
  }

  /** Ticks so far. */
  get count(): number {
    return this.#count;
  }

  start(): void {
    this.#isRunning = true;
    this.#countedMs = this.#options.clock.nowMs();
    this.arm();
  }

  stop(): void {
    this.#isRunning = false;
    this.#cancel();
  }

  /** Adds the skipped ticks. Call this BEFORE giving the core input, or they would count against a fresh timeout. */
  catchUp(): void {
    const { core, tickMs, clock } = this.#options;
    if (this.#dueMs === undefined) return;
    const nowMs = clock.nowMs();
    // Leave the last tick to the timer.
    const sleptTicks = Math.min(
      Math.floor((nowMs - this.#countedMs) / tickMs),
      Math.round((this.#dueMs - this.#countedMs) / tickMs) - 1,
    );
    if (sleptTicks <= 0) return;
    const isLate = nowMs - this.#dueMs > tickMs;
    // A paused follower could not receive heartbeats, so it waits one more heartbeat interval (Raft hazard 10).
    const graceTicks = isLate && core.role !== 'leader' ? core.options.heartbeatTicks : 0;
    const ticks = Math.max(0, Math.min(sleptTicks, core.idleTicks - graceTicks));
    this.#countedMs += sleptTicks * tickMs;
    this.#count += ticks;
    core.idle(ticks);
  }

  /** Moves the timer earlier if needed. Call this after giving the core input. A timer that fires early re-arms. */
  arm(): void {
    const { core, tickMs, clock, hasTimeouts } = this.#options;
    const ticks = hasTimeouts() ? Math.min(core.idleTicks + 1, core.options.heartbeatTicks) : core.idleTicks + 1;
    const dueMs = this.#countedMs + ticks * tickMs;
    if (!this.#isRunning || (this.#dueMs !== undefined && this.#dueMs <= dueMs)) return;
    this.#cancel();
    this.#dueMs = dueMs;
    this.#cancel = clock.after(Math.max(0, dueMs - clock.nowMs()), () => this.#onTimer(dueMs));
  }

  #onTimer(dueMs: number): void {
    const { core, tickMs, clock, onLate } = this.#options;
    const lateMs = clock.nowMs() - dueMs;
    if (lateMs <= tickMs && core.role === 'leader') return this.#tick();
    // After a blocked event loop, timers fire before the sockets are read. Read waiting heartbeats first and skip the
    // missed ticks, or a pause would look like a dead leader. A follower always defers, because it cannot detect a
    // pause that ended just as its timer was due.
    if (lateMs > tickMs) onLate(lateMs);
    clock.defer(() => this.#tick());
  }

  #tick(): void {
    if (!this.#isRunning) return;
    this.catchUp();
    this.#dueMs = undefined;
    this.#countedMs = this.#options.clock.nowMs();
    this.#count += 1;
    this.#options.onTick();
    this.arm();
  }
}
