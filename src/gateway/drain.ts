import { type Clock, sleep } from '../base/clock.ts';

export interface DrainLimits {
  /** A draining gateway assumes that load balancers have noticed once it receives no call for this long. */
  readonly quietMs: number;
  /** The longest wait for that quiet period. It covers three HAProxy health checks, which are 2 s apart. */
  readonly quietWaitMaxMs: number;
  /** The time for the calls in flight to end once the port is closed. It outlasts a takeover. */
  readonly drainMs: number;
}

export const DRAIN_LIMITS: DrainLimits = { quietMs: 1_000, quietWaitMaxMs: 8_000, drainMs: 5_000 };

/** Tells a gateway that is about to stop when its load balancers have stopped sending calls. */
export class GatewayDrain {
  readonly #clock: Clock;
  readonly #limits: DrainLimits;
  /** `undefined` unless the gateway is draining. */
  #sinceMs: number | undefined;
  #lastCallAtMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock, limits: DrainLimits = DRAIN_LIMITS) {
    this.#clock = clock;
    this.#limits = limits;
  }

  get isDraining(): boolean {
    return this.#sinceMs !== undefined;
  }

  /** The time since begin(), or 0 before it. */
  get elapsedMs(): number {
    return this.#sinceMs === undefined ? 0 : this.#clock.nowMs() - this.#sinceMs;
  }

  begin(): void {
    this.#sinceMs ??= this.#clock.nowMs();
  }

  /** Records the arrival of a call. Health checks must not count, because they never stop. */
  noteCall(atMs: number): void {
    this.#lastCallAtMs = atMs;
  }

  /** Waits until calls stop, or at most until `quietWaitMaxMs` after begin(). */
  async untilQuiet(): Promise<void> {
    const { quietMs, quietWaitMaxMs } = this.#limits;
    const latestMs = (this.#sinceMs ?? this.#clock.nowMs()) + quietWaitMaxMs;
    for (;;) {
      const leftMs = Math.min(this.#lastCallAtMs + quietMs, latestMs) - this.#clock.nowMs();
      if (leftMs <= 0) return;
      await sleep(this.#clock, leftMs);
    }
  }
}
