import type { Clock } from '../../base/clock.js';
import type { RaftCore } from '../core.js';

export interface TickerOptions {
  readonly core: RaftCore;
  readonly tickMs: number;
  readonly clock: Clock;
  /** Somebody looks at something with every tick, or nearly so: then no more than a heartbeat is slept through. */
  readonly isWatching: () => boolean;
  /** The timer came more than a tick too late: this process was paused, or busy. */
  readonly onLate: (lateMs: number) => void;
  /** Calls core.tick(). */
  readonly onTick: () => void;
}

/**
 * Time for a RaftCore, as if it ticked every `tickMs`. Most ticks do nothing but count, and a process that wakes up for each pays more for that than for
 * all else that it does while nobody calls. So those are slept through, and counted before the core takes anything in.
 */
export class Ticker {
  readonly #options: TickerOptions;
  #count = 0;
  /** Up to here time has become ticks. */
  #countedMs = 0;
  /** When the timer is due; undefined: there is none. */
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

  /** To be called BEFORE the core takes anything in: what it counts from there on has not passed yet. */
  catchUp(): void {
    const { core, tickMs, clock } = this.#options;
    if (this.#dueMs === undefined) return;
    const nowMs = clock.nowMs();
    // The last one is the timer's own.
    const sleptTicks = Math.min(Math.floor((nowMs - this.#countedMs) / tickMs), Math.round((this.#dueMs - this.#countedMs) / tickMs) - 1);
    if (sleptTicks <= 0) return;
    const isLate = nowMs - this.#dueMs > tickMs;
    // Whoever was paused could not hear its leader, which gets the time of another heartbeat (raft.md hazard 10).
    const sparedTicks = isLate && core.role !== 'leader' ? core.options.heartbeatTicks : 0;
    const ticks = Math.max(0, Math.min(sleptTicks, core.idleTicks - sparedTicks));
    this.#countedMs += sleptTicks * tickMs;
    this.#count += ticks;
    core.idle(ticks);
  }

  /** To be called after the core took something in: it may have something to do sooner now. What is due later now is found out by the timer. */
  arm(): void {
    const { core, tickMs, clock, isWatching } = this.#options;
    const ticks = isWatching() ? Math.min(core.idleTicks + 1, core.options.heartbeatTicks) : core.idleTicks + 1;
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
    // After a blocked loop timers run before the heartbeats that wait in the sockets: read those first, and make up for nothing, or a pause
    // looks like a dead leader. Whoever sleeps does not know of a pause that ended when its timer was due.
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
