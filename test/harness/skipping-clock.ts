import { type Clock, type Instant, systemClock } from '../../src/base/clock.ts';

interface Timer {
  readonly atMs: number;
  readonly fire: () => void;
  readonly cancel: () => void;
}

/**
 * A real-time clock for tests with real sockets. A test can skip ahead instead of waiting, and can count the timers.
 */
export class SkippingClock implements Clock {
  #skippedMs = 0;
  readonly #timers = new Set<Timer>();

  nowMs(): number {
    return systemClock.nowMs() + this.#skippedMs;
  }

  now(): Instant {
    const { monoMs, wallMs, uptimeMs } = systemClock.now();
    return { monoMs: monoMs + this.#skippedMs, wallMs: wallMs + this.#skippedMs, uptimeMs: uptimeMs + this.#skippedMs };
  }

  /** Returns the real time without any skips, because gRPC compares deadlines with the system clock. */
  wallMs(): number {
    return systemClock.wallMs();
  }

  after(delayMs: number, fire: () => void): () => void {
    const cancelReal = systemClock.after(delayMs, () => this.#fire(timer));
    const cancel = (): void => {
      cancelReal();
      this.#timers.delete(timer);
    };
    const timer: Timer = { atMs: this.nowMs() + delayMs, fire, cancel };
    this.#timers.add(timer);
    return cancel;
  }

  defer(fire: () => void): void {
    systemClock.defer(fire);
  }

  get timerCount(): number {
    return this.#timers.size;
  }

  /** Skips ahead by `byMs`. The timers that become due fire in order, each in its own turn of the event loop. */
  async elapse(byMs: number): Promise<void> {
    const untilMs = this.nowMs() + byMs;
    for (;;) {
      const [next] = [...this.#timers]
        .filter(({ atMs }) => atMs <= untilMs)
        .sort((one, other) => one.atMs - other.atMs);
      if (next === undefined) break;
      this.#skippedMs += Math.max(0, next.atMs - this.nowMs());
      this.#fire(next);
      await new Promise<void>((resolve) => systemClock.defer(resolve));
    }
    this.#skippedMs += Math.max(0, untilMs - this.nowMs());
  }

  #fire(timer: Timer): void {
    timer.cancel();
    timer.fire();
  }
}
