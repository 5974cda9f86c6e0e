import type { Clock, Instant } from '../../src/base/clock.ts';
import { nextTurn } from './until.ts';

type Timer = { readonly atMs: number; readonly fire: () => void };

/** If one flush runs more deferred calls than this, a call is assumed to be deferring itself endlessly. */
const FLUSH_MAX = 100_000;

/**
 * A clock that advances only when a test tells it to. Its monotonic, wall and uptime readings advance together unless
 * the test shifts them separately. Timers use the monotonic time, and simultaneous ones fire in creation order.
 */
export class VirtualClock implements Clock {
  #monoMs = 1_000;
  #wallMs = 1_750_000_000_000;
  #uptimeMs = 50_000;
  #timers: Timer[] = [];
  #deferred: (() => void)[] = [];

  nowMs(): number {
    return this.#monoMs;
  }

  now(): Instant {
    return { monoMs: this.#monoMs, wallMs: this.#wallMs, uptimeMs: this.#uptimeMs };
  }

  wallMs(): number {
    return this.#wallMs;
  }

  after(delayMs: number, fire: () => void): () => void {
    const timer = { atMs: this.#monoMs + Math.max(0, delayMs), fire };
    this.#timers.push(timer);
    return () => this.#forget(timer);
  }

  defer(fire: () => void): void {
    this.#deferred.push(fire);
  }

  /** Moves the wall clock forward, or back if `byMs` is negative, as when the date is set. No timer fires. */
  jumpWall(byMs: number): void {
    this.#wallMs += byMs;
  }

  /**
   * Simulates a suspended machine: the wall clock and uptime advance, but the monotonic clock and its timers do not.
   */
  suspend(forMs: number): void {
    this.#wallMs += forMs;
    this.#uptimeMs += forMs;
  }

  /**
   * Advances time without firing timers, like a paused process that resumes and reads its sockets before its timers
   * run.
   */
  stall(forMs: number): void {
    this.#moveTo(this.#monoMs + forMs);
  }

  /** Fires the timers that are due and runs no deferred call, as the timers phase of Node's event loop does. */
  fireDue(): void {
    for (const timer of this.#timers.filter(({ atMs }) => atMs <= this.#monoMs)) {
      this.#forget(timer);
      timer.fire();
    }
  }

  /** Runs the deferred calls, and fires every timer that becomes due within `byMs` at its due time. */
  advance(byMs: number): void {
    const untilMs = this.#monoMs + byMs;
    this.flushDeferred();
    for (let timer = this.#earliest(untilMs); timer !== undefined; timer = this.#earliest(untilMs)) {
      this.#fire(timer);
    }
    this.#moveTo(Math.max(untilMs, this.#monoMs));
  }

  /**
   * Works like advance(), but lets promises settle before, between and after the timers. Use it for code that awaits.
   */
  async elapse(byMs: number): Promise<void> {
    const untilMs = this.#monoMs + byMs;
    await this.settle();
    for (let timer = this.#earliest(untilMs); timer !== undefined; timer = this.#earliest(untilMs)) {
      this.#fire(timer);
      await this.settle();
    }
    this.#moveTo(Math.max(untilMs, this.#monoMs));
  }

  /** Runs all promise callbacks and deferred calls that are ready, without advancing time. */
  async settle(): Promise<void> {
    do {
      this.flushDeferred();
      await nextTurn();
    } while (this.#deferred.length > 0);
  }

  /** Runs the deferred calls in order, including any that they defer in turn. */
  flushDeferred(): void {
    let count = 0;
    for (let fire = this.#deferred.shift(); fire !== undefined; fire = this.#deferred.shift()) {
      if (++count > FLUSH_MAX) throw new Error(`more than ${FLUSH_MAX} deferred calls in one flush`);
      fire();
    }
  }

  /** The number of pending timers. Tests expect 0 to check that a closed component has cancelled all of its timers. */
  get timerCount(): number {
    return this.#timers.length;
  }

  #fire(timer: Timer): void {
    this.#forget(timer);
    this.#moveTo(Math.max(timer.atMs, this.#monoMs));
    timer.fire();
    this.flushDeferred();
  }

  #moveTo(monoMs: number): void {
    const byMs = monoMs - this.#monoMs;
    this.#monoMs += byMs;
    this.#wallMs += byMs;
    this.#uptimeMs += byMs;
  }

  #earliest(untilMs: number): Timer | undefined {
    let earliest: Timer | undefined;
    for (const timer of this.#timers) {
      if (timer.atMs <= untilMs && (earliest === undefined || timer.atMs < earliest.atMs)) earliest = timer;
    }
    return earliest;
  }

  #forget(timer: Timer): void {
    this.#timers = this.#timers.filter((other) => other !== timer);
  }
}
