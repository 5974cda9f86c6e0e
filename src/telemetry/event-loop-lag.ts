import { createHistogram } from 'node:perf_hooks';
import { backgroundClock } from '../base/clock.ts';
import { eventLoopActiveMs } from '../base/event-loop.ts';

/** The interval of samples while the process is busy. Every value includes it, as in Node's own monitor. */
const BUSY_EVERY_MS = 10;
/** An idle process would spend a fifth of its CPU time on waking up for the short interval. */
const IDLE_EVERY_MS = 1_000;
/**
 * The process is busy if its event loop ran for more than this share of the last long interval. On a slow machine, an
 * idle leader and the frequent samples together reach half of it.
 */
const BUSY_SHARE = 0.2;

/** The gauges that prom-client has under the same names. */
export const LAG_HELP = {
  nodejs_eventloop_lag_min_seconds: 'The minimum recorded event loop delay.',
  nodejs_eventloop_lag_max_seconds: 'The maximum recorded event loop delay.',
  nodejs_eventloop_lag_mean_seconds: 'The mean of the recorded event loop delays.',
  nodejs_eventloop_lag_stddev_seconds: 'The standard deviation of the recorded event loop delays.',
  nodejs_eventloop_lag_p50_seconds: 'The 50th percentile of the recorded event loop delays.',
  nodejs_eventloop_lag_p90_seconds: 'The 90th percentile of the recorded event loop delays.',
  nodejs_eventloop_lag_p99_seconds: 'The 99th percentile of the recorded event loop delays.',
} as const;

const PROCESS = { ...backgroundClock, activeMs: eventLoopActiveMs };

/** Samples how late a timer fires, for the life of the process: often while it is busy or late, and rarely at rest. */
export class EventLoopLag {
  readonly #process: typeof PROCESS;
  /** In µs. */
  readonly #delays = createHistogram();
  #everyMs = BUSY_EVERY_MS;
  #judged: { readonly atMs: number; readonly activeMs: number };

  constructor(process = PROCESS) {
    this.#process = process;
    this.#judged = { atMs: process.nowMs(), activeMs: process.activeMs() };
    this.#schedule();
  }

  /** Returns the statistics since the last call, in seconds. Without a sample they show no lag. */
  take(): Record<keyof typeof LAG_HELP, number> {
    const delays = this.#delays;
    if (delays.count === 0) this.#record(0);
    const lag = {
      nodejs_eventloop_lag_min_seconds: delays.min / 1e6,
      nodejs_eventloop_lag_max_seconds: delays.max / 1e6,
      nodejs_eventloop_lag_mean_seconds: delays.mean / 1e6,
      nodejs_eventloop_lag_stddev_seconds: delays.stddev / 1e6,
      nodejs_eventloop_lag_p50_seconds: delays.percentile(50) / 1e6,
      nodejs_eventloop_lag_p90_seconds: delays.percentile(90) / 1e6,
      nodejs_eventloop_lag_p99_seconds: delays.percentile(99) / 1e6,
    };
    delays.reset();
    return lag;
  }

  #schedule(): void {
    const dueMs = this.#process.nowMs() + this.#everyMs;
    this.#process.after(this.#everyMs, () => this.#sample(dueMs));
  }

  #sample(dueMs: number): void {
    const atMs = this.#process.nowMs();
    const lateMs = Math.max(0, atMs - dueMs);
    this.#record(lateMs);
    if (atMs - this.#judged.atMs >= IDLE_EVERY_MS) {
      const activeMs = this.#process.activeMs();
      const isBusy = activeMs - this.#judged.activeMs > (atMs - this.#judged.atMs) * BUSY_SHARE;
      this.#everyMs = isBusy || lateMs > BUSY_EVERY_MS ? BUSY_EVERY_MS : IDLE_EVERY_MS;
      this.#judged = { atMs, activeMs };
    }
    this.#schedule();
  }

  #record(lateMs: number): void {
    this.#delays.record(Math.round((BUSY_EVERY_MS + lateMs) * 1_000));
  }
}
